//! permessage-deflate (RFC 7692): negotiated parameters, and compressors with and without context takeover.
//!
//! Messages are compressed when they are handed to the driver, after the last point at which one can be
//! dropped, because with context takeover the peer needs every message. Without it all connections of a shard
//! share one compressor, and a message for several receivers is compressed once.

use crate::conn::Conn;
use crate::conn::conns::Conns;
use crate::conn::mqtt::websocket;
use codec::transport::deflate::{self, DEFLATER_BYTES_MAX, Deflater, INFLATER_BYTES_MAX, Inflater, Params};
use codec::transport::{FrameError, batch};
use identity::Slot;
use model::config::Compression;
use model::metrics::Counter;
use router::env::ShardEnv;
use router::env::pool::{Pool, SendBuf};

/// Fraction of a shard's memory available to compression contexts; further connections get none.
const CONTEXT_MEMORY_PART: u64 = 8;
/// Capacity kept in the buffer for inflated messages.
const INFLATED_KEEP_BYTES_MAX: usize = 1 << 16;

/// Two compressors without context produce the same output if their keys are equal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Key {
    level: u8,
    window_bits: u8,
    /// Compresses every message, however short.
    is_thorough: bool,
}

impl Key {
    fn deflater(self) -> Deflater {
        let mut deflater = Deflater::new(self.level, self.window_bits);
        if self.is_thorough {
            deflater.be_thorough();
        }
        deflater
    }
}

/// Shared codecs without context, created on first use.
#[derive(Debug, Default)]
pub(crate) struct Codecs {
    /// At most 126: 9 levels, 7 window sizes, thorough or not.
    deflaters: Vec<(Key, Deflater)>,
    /// Has the largest window, which can read the output of all others.
    inflater: Option<Inflater>,
    /// Reused buffer for inflated messages.
    inflated: Vec<u8>,
}

impl Codecs {
    /// Takes the buffer for an inflated message; return it with [`Codecs::keep_buffer`].
    pub fn take_buffer(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.inflated)
    }

    pub fn keep_buffer(&mut self, mut message: Vec<u8>) {
        message.clear();
        message.shrink_to(INFLATED_KEEP_BYTES_MAX);
        self.inflated = message;
    }

    fn inflater(&mut self) -> &mut Inflater {
        let inflater = self.inflater.get_or_insert_with(|| Inflater::new(15));
        inflater.reset();
        inflater
    }

    /// Inflates a message that this shard compressed without context.
    pub fn decompress(&mut self, payload: &[u8]) -> Option<Vec<u8>> {
        let mut message = Vec::new();
        self.inflater().inflate(payload, usize::MAX / 2, &mut message).ok().map(|()| message)
    }

    /// A compressor without context. Reset it before each message, as [`Deflater::compress_frames`] does.
    pub fn deflater(&mut self, key: Key) -> &mut Deflater {
        let at = self.deflaters.iter().position(|(made, _)| *made == key).unwrap_or_else(|| {
            self.deflaters.push((key, key.deflater()));
            self.deflaters.len() - 1
        });
        &mut self.deflaters[at].1
    }
}

/// Compression state of one connection.
#[derive(Debug)]
pub(crate) struct ConnDeflate {
    params: Params,
    key: Key,
    /// Has the context; created for the first message.
    deflater: Option<Deflater>,
    inflater: Option<Inflater>,
}

/// Memory for the contexts that `params` require.
fn context_bytes(params: Params) -> usize {
    let server = if params.server_no_context_takeover { 0 } else { DEFLATER_BYTES_MAX };
    let client = if params.client_no_context_takeover { 0 } else { INFLATER_BYTES_MAX };
    server + client
}

impl Conn {
    /// The client compresses each message independently.
    pub fn inflates_alone(&self) -> bool {
        self.deflate.as_ref().is_some_and(|deflate| deflate.params.client_no_context_takeover)
    }

    /// Memory reserved for this connection's contexts.
    pub fn context_bytes(&self) -> usize {
        self.deflate.as_ref().map_or(0, |deflate| context_bytes(deflate.params))
    }

    /// The compressor key if messages to this connection are compressed independently.
    #[inline]
    pub fn compresses_alone(&self) -> Option<Key> {
        let deflate = self.deflate.as_ref().filter(|deflate| deflate.params.server_no_context_takeover)?;
        Some(deflate.key)
    }

    /// Queued messages are batched, compressed or encrypted before they are sent.
    #[inline]
    pub fn is_rewritten(&self) -> bool {
        self.deflate.is_some() || self.tls.is_some() || self.framing.is_batched()
    }

    /// Takes everything queued for the driver, batched and compressed as negotiated.
    pub fn pack(&mut self, codecs: &mut Codecs, pool: &mut Pool) -> SendBuf {
        match (&mut self.deflate, self.framing.is_batched()) {
            (None, false) => self.out.take(pool),
            (None, true) if self.mqtt.is_some() => self.out.take_rewritten(pool, true, websocket::frame),
            (None, true) => self.out.take_rewritten(pool, false, batch::coalesce),
            (Some(deflate), is_batched) => {
                let key = deflate.key;
                let keeps_context = !deflate.params.server_no_context_takeover;
                let deflater = match keeps_context {
                    true => deflate.deflater.get_or_insert_with(|| key.deflater()),
                    false => codecs.deflater(key),
                };
                // Without context, shared frames are already compressed.
                self.out.take_rewritten(pool, keeps_context, |frames, out| {
                    if is_batched {
                        let mut joined = Vec::with_capacity(frames.len());
                        batch::coalesce(frames, &mut joined);
                        deflater.compress_frames(&joined, keeps_context, out);
                    } else {
                        deflater.compress_frames(frames, keeps_context, out);
                    }
                })
            }
        }
    }
}

impl Conns {
    /// Compression that a listener can currently accept.
    pub(crate) fn deflate_accepts(&self, env: &ShardEnv, listener: usize) -> Option<deflate::Accepts> {
        let context_takeover = match self.config.listeners[listener].compression {
            Compression::Off => return None,
            Compression::NoTakeover => false,
            Compression::Takeover => self.has_room_for_context(env),
        };
        Some(deflate::Accepts { context_takeover })
    }

    fn has_room_for_context(&self, env: &ShardEnv) -> bool {
        let needed = self.context_bytes + DEFLATER_BYTES_MAX + INFLATER_BYTES_MAX;
        needed as u64 <= env.config.memory_max / CONTEXT_MEMORY_PART
    }

    /// Sets up the compression that the upgrade negotiated. The connection must have its framing already.
    pub(crate) fn set_up_compression(&mut self, env: &mut ShardEnv, slot: Slot, params: Option<Params>) {
        let Some(params) = params else { return };
        let listener = self.listener(slot);
        let (level, window_bits) = (listener.compression_level, params.server_window_bits());
        let key = Key { level, window_bits, is_thorough: listener.echo };
        if listener.compression == Compression::Takeover && !self.has_room_for_context(env) {
            env.metrics.count(Counter::ContextsRefused);
        }
        self.context_bytes += context_bytes(params);
        let conn = self.at(slot);
        conn.deflate = Some(Box::new(ConnDeflate { params, key, deflater: None, inflater: None }));
        if let Some(framer) = &mut conn.framer {
            framer.accept_compressed();
        }
    }

    pub(crate) fn inflate(
        &mut self,
        slot: Slot,
        payload: &[u8],
        message_bytes_max: usize,
        message: &mut Vec<u8>,
    ) -> Result<(), FrameError> {
        let conn = self.slots[slot.index()].as_mut().expect("the slot is occupied");
        let deflate = conn.deflate.as_mut().expect("compressed frames are accepted only after negotiation");
        let bits = deflate.params.client_window_bits();
        let inflater = match deflate.params.client_no_context_takeover {
            true => self.scratch.codecs.inflater(),
            false => deflate.inflater.get_or_insert_with(|| Inflater::new(bits)),
        };
        inflater.inflate(payload, message_bytes_max, message)?;
        if conn.serializer.is_text() && std::str::from_utf8(message).is_err() {
            return Err(FrameError::Utf8);
        }
        Ok(())
    }
}

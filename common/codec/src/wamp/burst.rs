//! Writes a burst of EVENT, INVOCATION or RESULT messages. Their common parts are encoded once.

use super::cbor::Cbor;
use super::json::Json;
use super::msgpack::MsgPack;
use super::serializer::Serializer;
use super::traffic::Plain;
use super::writer::Format;

/// Messages `[code, before?, id, after?, details, args?, kwargs?]`.
#[derive(Clone, Copy, Debug)]
pub struct Burst<'a> {
    pub serializer: Serializer,
    pub code: u64,
    pub before: Option<u64>,
    pub after: Option<u64>,
    /// The details have the URI of each message as `topic`. Otherwise they are empty.
    pub names_topics: bool,
    /// Either all have `args` or none, and so with `kwargs`.
    pub messages: &'a [Plain<'a>],
}

impl Burst<'_> {
    /// Most bytes of a message beside its payload and its topic.
    pub const HEAD_BYTES_MAX: usize = 64;

    /// Appends each message behind `ROOM` free bytes, and calls `finish` with the place of these.
    #[inline]
    pub fn write<const ROOM: usize>(&self, out: &mut Vec<u8>, finish: impl Fn(usize, &mut Vec<u8>)) {
        match self.serializer {
            Serializer::Json => self.put::<Json, ROOM>(out, finish),
            Serializer::MsgPack => self.put::<MsgPack, ROOM>(out, finish),
            Serializer::Cbor => self.put::<Cbor, ROOM>(out, finish),
        }
    }

    fn put<F: Format, const ROOM: usize>(&self, out: &mut Vec<u8>, finish: impl Fn(usize, &mut Vec<u8>)) {
        let Some(Plain { payload: first, .. }) = self.messages.first() else { return };
        let parts = if first.kwargs.is_some() { 2 } else { usize::from(first.args.is_some()) };
        let comma = |out: &mut Vec<u8>| F::separate(out, false, 1);
        let before = Piece::new(out, |out| {
            out.extend_from_slice(&[0; ROOM]);
            F::begin(out, false, 3 + self.before.iter().len() + self.after.iter().len() + parts);
            for number in [self.code].into_iter().chain(self.before) {
                F::uint(out, number);
                comma(out);
            }
        });
        let begin_details = |out: &mut Vec<u8>| {
            comma(out);
            if let Some(id) = self.after {
                F::uint(out, id);
                comma(out);
            }
            F::begin(out, true, self.names_topics.into());
        };
        let before_topic = self.names_topics.then(|| {
            Piece::new(out, |out| {
                begin_details(out);
                F::str(out, "topic");
                F::separate(out, true, 1);
            })
        });
        let after = Piece::new(out, |out| {
            if !self.names_topics {
                begin_details(out);
            }
            F::end(out, true);
            if parts > 0 {
                comma(out);
            }
            if parts > 0 && first.args.is_none() {
                F::list(out, &[], |_, ()| {});
            }
        });
        let pieces = (&before, &after);
        match before_topic {
            None => self.put_each::<F>(pieces, out, |_, _| {}, finish),
            Some(before_topic) => {
                let topic = |uri: &str, out: &mut Vec<u8>| {
                    before_topic.put(out);
                    F::str(out, uri);
                };
                self.put_each::<F>(pieces, out, topic, finish);
            }
        }
    }

    #[inline(always)]
    fn put_each<F: Format>(
        &self,
        (before, after): (&Piece, &Piece),
        out: &mut Vec<u8>,
        topic: impl Fn(&str, &mut Vec<u8>),
        finish: impl Fn(usize, &mut Vec<u8>),
    ) {
        for Plain { id, uri, payload } in self.messages {
            let start = out.len();
            before.put(out);
            F::uint(out, *id);
            topic(uri, out);
            after.put(out);
            if let Some(args) = payload.args {
                out.extend_from_slice(args);
            }
            if let Some(kwargs) = payload.kwargs {
                F::separate(out, false, 1);
                out.extend_from_slice(kwargs);
            }
            F::end(out, false);
            finish(start, out);
        }
    }
}

/// A few bytes that are copied at a fixed length, which takes two instructions.
struct Piece {
    bytes: [u8; 32],
    len: usize,
}

impl Piece {
    /// Captures the bytes that `write` appends to `out`, and removes them from `out`.
    #[inline(always)]
    fn new(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        let (start, mut bytes) = (out.len(), [0; 32]);
        write(out);
        let len = out.len() - start;
        bytes[..len].copy_from_slice(&out[start..]);
        out.truncate(start);
        Self { bytes, len }
    }

    #[inline(always)]
    fn put(&self, out: &mut Vec<u8>) {
        let end = out.len() + self.len;
        out.extend_from_slice(&self.bytes);
        out.truncate(end);
    }
}

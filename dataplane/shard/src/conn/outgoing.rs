//! Reads the messages in a connection's queue again, for a trace.
//!
//! A trace sees messages when they leave the queue. So delivery needs no check for traces, and a message
//! that is dropped for a slow receiver does not appear.

use crate::conn::Conn;
use crate::conn::conns::Conns;
use crate::conn::dropping::is_message;
use crate::conn::encryption::SEAL_BYTES;
use base::ids::RouteKind;
use codec::mqtt::{Frame, Kind, Publish, PublishProperties};
use codec::transport::{Framing, batch, is_compressed, walk_own_frame};
use codec::wamp::{Dict, Message, Serializer, decode};
use identity::Slot;
use router::meta::traces::About;

pub(crate) struct Outgoing {
    pub kind: &'static str,
    pub about: About,
    pub bytes: usize,
}

impl Conn {
    /// Whether its client writes topics as levels, and not as URIs.
    pub fn has_levels(&self) -> bool {
        self.mqtt.is_some()
    }

    /// The frames that the next send takes from the queue.
    pub fn next_send(&self) -> impl Iterator<Item = &[u8]> {
        self.out.frames(if self.tls.is_some() { SEAL_BYTES } else { usize::MAX })
    }
}

impl Conns {
    /// The messages of the next send, or those in RawSocket frames that were `taken` from the queue.
    pub(crate) fn outgoing(&mut self, slot: Slot, taken: Option<&[u8]>) -> Vec<Outgoing> {
        let mut found = Vec::new();
        let Some(Some(conn)) = self.slots.get(slot.index()) else { return found };
        let framing = if taken.is_some() { Framing::RawSocket } else { conn.framing };
        for mut frames in taken.into_iter().chain(conn.next_send().filter(|_| taken.is_none())) {
            if conn.mqtt.is_some() {
                read_packets(conn, frames, &mut found);
                continue;
            }
            while let Some((frame_bytes, payload_at)) = walk_own_frame(framing, frames) {
                let (frame, rest) = frames.split_at(frame_bytes);
                frames = rest;
                if !is_message(framing, frame) {
                    continue;
                }
                let (codecs, payload) = (&mut self.scratch.codecs, &frame[payload_at..]);
                let inflated = is_compressed(framing, frame).then(|| codecs.decompress(payload)).flatten();
                let (payload, serializer) = (inflated.as_deref().unwrap_or(payload), conn.serializer);
                if framing.is_batched() {
                    let messages = batch::split(framing, serializer, payload).flatten();
                    found.extend(messages.filter_map(|message| read_message(serializer, message)));
                } else {
                    found.extend(read_message(serializer, payload));
                }
            }
        }
        found
    }
}

fn read_message(serializer: Serializer, bytes: &[u8]) -> Option<Outgoing> {
    let message = decode(serializer, bytes).ok()?;
    // Only the messages of a pattern name their URI.
    let named = |details: &Dict<'_>, key: &str, route: About| {
        let uri = details.get(key);
        uri.as_ref().and_then(|uri| uri.as_str()).map_or(route, |uri| About::Uri(uri.to_owned()))
    };
    let about = match &message {
        Message::Event { subscription, details, .. } => {
            named(details, "topic", About::Route(RouteKind::Topic, *subscription))
        }
        Message::Invocation { registration, details, .. } => {
            named(details, "procedure", About::Route(RouteKind::Procedure, *registration))
        }
        Message::Subscribed { subscription, .. } => About::Route(RouteKind::Topic, *subscription),
        Message::Registered { registration, .. } => About::Route(RouteKind::Procedure, *registration),
        Message::Error { error, .. } => About::Uri(error.to_string()),
        _ => About::Nothing,
    };
    Some(Outgoing { kind: message.name(), about, bytes: bytes.len() })
}

fn read_packets(conn: &Conn, mut packets: &[u8], found: &mut Vec<Outgoing>) {
    loop {
        // A control frame of WebSocket waits as a packet of type 0.
        while let [0, bytes, rest @ ..] = packets {
            packets = rest.get(usize::from(*bytes)..).unwrap_or_default();
        }
        let Ok(Some((frame, bytes))) = Frame::read(packets, usize::MAX) else { return };
        let about = topic(conn, frame).map_or(About::Nothing, About::Topic);
        found.push(Outgoing { kind: frame.kind().name(), about, bytes: frame.body.len() });
        packets = &packets[bytes..];
    }
}

fn topic(conn: &Conn, frame: Frame<'_>) -> Option<String> {
    let client = conn.mqtt.as_ref().filter(|_| frame.kind() == Kind::Publish)?;
    let publish = Publish::read(frame, client.version).ok()?;
    if !publish.topic.is_empty() {
        return String::from_utf8(publish.topic.to_vec()).ok();
    }
    let alias = PublishProperties::read(publish.properties).ok()?.topic_alias?;
    client.aliased_topic(alias).map(str::to_owned)
}

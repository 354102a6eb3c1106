//! Messages that wait for room in a client's window or in its connection's queue, in order.
//!
//! They become packets only when they leave: id, alias and remaining lifetime are not known before.

use crate::conn::mqtt::outlet::Sending;
use router::env::pool::Pool;
use router::env::timers::Tick;
use router::values::delivery::{Delivery, Message, Run};
use std::collections::VecDeque;

/// A buffer of at least this length takes no further messages.
const FULL_BYTES: usize = 32 << 10;
/// Entries whose memory an empty backlog keeps.
const KEPT_ENTRIES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    entries: VecDeque<Entry>,
    /// The parts of each entry, one after another and all in one buffer.
    buffers: VecDeque<Vec<u8>>,
    /// Where the first entry begins in the first buffer.
    start: usize,
    bytes: usize,
    /// When a message last left, or the first one came.
    pub moved: Tick,
}

#[derive(Debug)]
struct Entry {
    /// Without its identifiers.
    sending: Sending<'static>,
    expires_ms: u64,
    /// Bytes of topic, properties, payload and identifiers.
    parts: [u32; 4],
}

impl Entry {
    fn bytes(&self) -> usize {
        self.parts.iter().sum::<u32>() as usize
    }
}

impl Backlog {
    #[inline]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn push(&mut self, pool: &mut Pool, run: &Run<'_>, payload: &[u8], sending: &Sending<'_>) {
        let parts = [run.topic.as_bytes(), run.delivery.properties, payload];
        let [topic, properties, payload] = parts.map(|part| part.len() as u32);
        let entry = Entry {
            sending: Sending { identifiers: &[], ..*sending },
            expires_ms: run.delivery.expires_ms,
            parts: [topic, properties, payload, size_of_val(sending.identifiers) as u32],
        };
        if self.buffers.back().is_none_or(|last| last.len() >= FULL_BYTES) {
            self.buffers.push_back(pool.buffer());
        }
        let buffer = self.buffers.back_mut().expect("a buffer has just been added");
        buffer.reserve(entry.bytes());
        parts.iter().for_each(|part| buffer.extend_from_slice(part));
        buffer.extend(sending.identifiers.iter().flat_map(|identifier| identifier.to_le_bytes()));
        self.bytes += size_of::<Entry>() + entry.bytes();
        self.entries.push_back(entry);
    }

    /// How the oldest message is to be sent, but for its identifiers.
    pub fn next(&self) -> Option<&Sending<'static>> {
        self.entries.front().map(|entry| &entry.sending)
    }

    /// The oldest message. `identifiers` is a buffer.
    pub fn front<'a>(&'a self, identifiers: &'a mut Vec<u32>) -> Option<(Message<'a>, Sending<'a>)> {
        let (entry, mut rest) = (self.entries.front()?, &self.buffers.front()?[self.start..]);
        let [topic, properties, payload, packed] =
            entry.parts.map(|bytes| rest.split_off(..bytes as usize).unwrap_or_default());
        identifiers.clear();
        identifiers.extend(packed.as_chunks().0.iter().copied().map(u32::from_le_bytes));
        let delivery = Delivery { expires_ms: entry.expires_ms, properties, ..Delivery::default() };
        let topic = std::str::from_utf8(topic).expect("it was pushed as text");
        Some((Message { topic, delivery, payload }, Sending { identifiers, ..entry.sending }))
    }

    pub fn pop(&mut self, pool: &mut Pool) {
        let Some(entry) = self.entries.pop_front() else { return };
        self.bytes -= size_of::<Entry>() + entry.bytes();
        self.start += entry.bytes();
        if self.buffers.front().is_some_and(|first| first.len() == self.start) {
            pool.put_back(self.buffers.pop_front().unwrap_or_default());
            self.start = 0;
        }
        if self.entries.is_empty() {
            self.entries.shrink_to(KEPT_ENTRIES_MAX);
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }
}

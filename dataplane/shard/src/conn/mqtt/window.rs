//! The messages that a client has been sent and has not acknowledged.
//!
//! Ids from [`LIVE_IDS`] up are given in turn, so a message needs one byte here. Lower ids belong to the
//! queue of a persistent session, which keeps them across connections. It keeps its higher ones too, so all
//! its messages are among the stored.

use codec::mqtt::{Kind, Qos};
use std::collections::{BTreeMap, VecDeque};

const LIVE_IDS: u16 = model::inbox::PACKET_ID_MAX + 1;

#[derive(Debug, Default)]
pub(super) struct Window {
    /// The acknowledgement that each id from `first` on awaits. The first one awaits one.
    awaited: VecDeque<Option<Kind>>,
    first: u16,
    /// Entries of `awaited` that were acknowledged ahead of their turn.
    gaps: usize,
    stored: BTreeMap<u16, Kind>,
    /// Ids from [`LIVE_IDS`] up that earlier connections have left open, ascending.
    pub inherited: Box<[u16]>,
    /// The tokens of the messages that have one, by id.
    pub tokens: BTreeMap<u16, u64>,
}

/// The id that is given `count` messages after `id`.
#[inline]
pub(super) const fn id_after(id: u16, count: usize) -> u16 {
    id.wrapping_add(count as u16) | LIVE_IDS
}

/// The first acknowledgement of a message.
pub(crate) const fn first_ack(qos: Qos) -> Kind {
    if matches!(qos, Qos::Two) { Kind::Pubrec } else { Kind::Puback }
}

impl Window {
    pub fn is_empty(&self) -> bool {
        self.awaited.is_empty() && self.stored.is_empty() && self.inherited.is_empty()
    }

    /// How many more messages a client with this receive maximum may be sent.
    #[inline]
    pub fn room(&self, receive_max: u16) -> usize {
        let open = self.awaited.len() - self.gaps + self.stored.len();
        usize::from(receive_max).saturating_sub(open).min(usize::from(LIVE_IDS) - self.awaited.len())
    }

    /// Adds messages and returns the id of the first. That is `wish` if no id is in use: receivers with equal
    /// ids share their packets.
    #[inline]
    pub fn open(&mut self, qos: Qos, count: usize, wish: Option<u16>) -> u16 {
        self.first = wish.filter(|_| self.awaited.is_empty()).unwrap_or(self.first);
        let id = id_after(self.first, self.awaited.len());
        self.awaited.extend(std::iter::repeat_n(Some(first_ack(qos)), count));
        id
    }

    /// The first free id from `start` on, for a persistent session's message that comes from no queue.
    pub fn spare_id(&self, start: u16) -> u16 {
        let is_free = |id: &u16| !self.stored.contains_key(id) && self.inherited.binary_search(id).is_err();
        (0..LIVE_IDS.into()).map(|step| id_after(start, step)).find(is_free).unwrap_or(LIVE_IDS)
    }

    /// The ids of the queue's QoS 2 messages that were sent and are not complete.
    pub fn unfinished(&self) -> impl Iterator<Item = u16> {
        self.stored.range(..LIVE_IDS).filter(|(_, awaited)| **awaited != Kind::Puback).map(|(id, _)| *id)
    }

    pub fn open_stored(&mut self, id: u16, awaited: Kind) {
        self.stored.insert(id, awaited);
    }

    /// Takes the plain PUBACKs at the start of `bytes` that come in their turn. Returns how many they are.
    #[inline]
    pub fn take_pubacks(&mut self, bytes: &[u8]) -> usize {
        if !self.tokens.is_empty() {
            return 0;
        }
        let mut count = 0;
        for (packet, awaited) in bytes.as_chunks().0.iter().zip(self.awaited.as_slices().0) {
            if *packet != puback(id_after(self.first, count)) || *awaited != Some(Kind::Puback) {
                break;
            }
            count += 1;
        }
        self.awaited.drain(..count);
        self.first = id_after(self.first, count);
        self.close_gaps();
        count
    }

    pub fn awaited(&self, id: u16) -> Option<Kind> {
        if self.is_stored(id) { self.stored.get(&id).copied() } else { *self.awaited.get(self.place(id))? }
    }

    /// Sets the next acknowledgement of an id that awaits one.
    pub fn advance(&mut self, id: u16, next: Option<Kind>) {
        if !self.is_stored(id) {
            let place = self.place(id);
            self.awaited[place] = next;
            self.gaps += usize::from(next.is_none());
            self.close_gaps();
        } else if let Some(next) = next {
            self.stored.insert(id, next);
        } else {
            self.stored.remove(&id);
        }
    }

    fn is_stored(&self, id: u16) -> bool {
        id < LIVE_IDS || self.awaited.is_empty()
    }

    fn place(&self, id: u16) -> usize {
        (id.wrapping_sub(self.first) & !LIVE_IDS).into()
    }

    fn close_gaps(&mut self) {
        while self.awaited.front() == Some(&None) {
            self.awaited.pop_front();
            (self.first, self.gaps) = (id_after(self.first, 1), self.gaps - 1);
        }
    }
}

/// A PUBACK that reports success, in all versions.
#[inline]
pub(crate) const fn puback(id: u16) -> [u8; 4] {
    ((Kind::Puback as u32) << 28 | 2 << 16 | id as u32).to_be_bytes()
}

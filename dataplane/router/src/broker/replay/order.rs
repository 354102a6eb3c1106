//! Keeps retained events ahead of live ones for a subscriber without options, and drops duplicates.
//!
//! The broker holds its live events until the replay has finished. Once they fill half of
//! `slow_receiver.queue_max`, or those of all sessions an eighth of the shard's memory, both kinds are sent
//! as they come. So the order costs no event.
//!
//! A page may overtake older live events from a third shard. So found events wait until every shard has
//! answered one more message, which arrives behind those. An event that came both ways is delivered as a live
//! one.

use crate::broker::Table;
use crate::broker::kept::Kept;
use crate::broker::replay::{Key, OwnedEvent, Replays, SEEN_MAX, Seen};
use crate::context::{Clients, Context};
use crate::values::extra::Extra;
use crate::values::{Event, Published};
use base::ids::Match;
use identity::Slot;
use std::collections::VecDeque;

/// Memory of a held event besides its bytes.
const HELD_EVENT_BYTES: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Held {
    /// The retained events of the current round that have not been sent.
    found: VecDeque<OwnedEvent>,
    live: Vec<OwnedEvent>,
    /// Its part of the subscriber's `held_bytes`.
    live_bytes: usize,
    /// Live events are delivered at once.
    is_released: bool,
}

impl Held {
    pub fn add_found(&mut self, found: &Published<'_>) {
        self.found.push_back((found.topic.into(), Kept::of(found, 0, None)));
    }

    pub fn has_found(&self) -> bool {
        !self.found.is_empty()
    }

    pub fn next_found(&mut self) -> Option<OwnedEvent> {
        self.found.pop_front()
    }

    /// Drops the unsent value of a topic that has a newer one.
    pub fn forget_found(&mut self, topic: &str) {
        self.found.retain(|(other, _)| **other != *topic);
    }

    pub fn take_live(&mut self) -> Self {
        let (live, live_bytes) = (std::mem::take(&mut self.live), std::mem::take(&mut self.live_bytes));
        Self { live, live_bytes, ..Self::default() }
    }

    pub fn live_ids(&self) -> impl Iterator<Item = u64> {
        self.live.iter().map(|(_, kept)| kept.publication)
    }

    pub fn live_bytes(&self) -> usize {
        self.live_bytes
    }
}

impl Replays {
    /// Holds a live event back if the subscriber still waits for retained ones, or drops it if it was among
    /// them. Returns false if it is to be delivered now.
    #[cold]
    pub fn hold_back(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        key: Key,
        live: &Published<'_>,
    ) -> bool {
        let Some(replay) = self.all.get_mut(&key) else { return false };
        let Some(held) = &mut replay.held else { return false };
        let id = live.publication;
        // An older event may have followed a late value. The subscriber must not end on that one.
        let is_latest = || {
            !replay.seen.contains(&Seen::topic(cx, live.topic))
                && held.live.iter().all(|(topic, _)| **topic != *live.topic)
        };
        if replay.seen.contains(&Seen::Publication(id))
            || replay.seen.contains(&Seen::Late(id)) && is_latest()
        {
            return true;
        }
        if !held.is_released {
            let bytes = HELD_EVENT_BYTES + live.topic.len() + live.extra.len() + live.payload.bytes_len();
            let held_bytes = &mut table.subscriber(key.1).held_bytes;
            if *held_bytes + bytes <= cx.env.config.slow_receiver.queue_max as usize / 2
                && self.held_bytes + bytes <= cx.env.kept_bytes_max() / 2
            {
                held.live.push((live.topic.into(), Kept::of(live, 0, None)));
                held.live_bytes += bytes;
                *held_bytes += bytes;
                self.held_bytes += bytes;
                self.seen += usize::from(replay.seen.insert(Seen::Publication(id)));
                return true;
            }
            self.release_live(cx, table, key);
        }
        self.note_delivered(cx, key, live.topic);
        false
    }

    /// Delivers the live events that are held, and holds no further ones.
    pub(super) fn release_live(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, key: Key) {
        let Some(held) = self.all.get_mut(&key).and_then(|replay| replay.held.as_mut()) else { return };
        held.is_released = true;
        held.found.shrink_to_fit();
        let Held { live, live_bytes, .. } = held.take_live();
        table.subscriber(key.1).held_bytes -= live_bytes;
        self.held_bytes -= live_bytes;
        for (topic, kept) in live {
            self.note_delivered(cx, key, &topic);
            send_event(cx, table, key, &kept.published(&topic), false);
        }
    }

    /// Events do not say whether they are retained, so each live one supersedes the value of its topic.
    fn note_delivered(&mut self, cx: &Context<impl Clients>, key: Key, topic: &str) {
        if let Some(replay) = self.all.get_mut(&key).filter(|_| self.seen < SEEN_MAX) {
            self.seen += usize::from(replay.seen.insert(Seen::topic(cx, topic)));
        }
    }
}

pub(super) fn send_event(
    cx: &mut Context<impl Clients>,
    table: &Table,
    (index, slot): Key,
    held: &Published<'_>,
    retained: bool,
) {
    let Published { topic: uri, publication, extra, from, payload, .. } = *held;
    if table.may_get(cx, slot, index, uri)
        && let Some(extra) = &Extra::parse(extra)
    {
        let topic = &table.topics[index as usize];
        let (subscription, topic) = (topic.id, (topic.policy != Match::Exact).then_some(uri));
        let extra = Some(extra);
        let event = Event { subscription, publication, topic, extra, retained, from, payload, encoded: None };
        cx.clients.event(&mut cx.env, &event, &[slot], Slot::NONE);
    }
}

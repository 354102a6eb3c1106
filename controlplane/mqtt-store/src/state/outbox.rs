//! Messages that a partition has promised to pass on to others, and wills that wait for a shard.
//!
//! A target remembers the last sequence that it has taken from each source. So the front of a tray can be
//! offered again at any time, and none of it is taken twice.

use crate::command::Envelope;
use crate::state::queue::{Item, Usage};
use base::ids::RealmId;
use partitions::PartitionId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

#[derive(Default, Serialize, Deserialize)]
pub struct Outbox {
    pub sequence_last: u64,
    /// By the target's id XOR that of the own set, so that they still hold in a restored backup.
    trays: BTreeMap<u64, VecDeque<Letter>>,
    /// By the key of their session, and sequence.
    pub wills: BTreeMap<(u64, u64), (RealmId, Item)>,
    /// The names of these sessions, which may have ended. Snapshots do not have them.
    #[serde(skip)]
    pub will_names: BTreeMap<(u64, u64), String>,
}

#[derive(Serialize, Deserialize)]
pub struct Letter {
    pub sequence: u64,
    pub envelope: Envelope<String>,
    pub item: Item,
}

fn relative(own: PartitionId, target: u64) -> u64 {
    own.set().partition(0).0 ^ target
}

impl Outbox {
    /// The item counts in the usage already.
    pub fn push(
        &mut self,
        (own, target): (PartitionId, PartitionId),
        envelope: Envelope<String>,
        item: Item,
    ) {
        self.sequence_last += 1;
        let letter = Letter { sequence: self.sequence_last, envelope, item };
        self.trays.entry(relative(own, target.0)).or_default().push_back(letter);
    }

    pub fn push_will(&mut self, (realm, key): (RealmId, u64), name: Option<String>, item: Item) {
        self.sequence_last += 1;
        let place = (key, self.sequence_last);
        self.wills.insert(place, (realm, item));
        self.will_names.extend(name.map(|name| (place, name)));
    }

    pub fn wills_of(&self, key: u64) -> impl Iterator<Item = (u64, u64)> {
        self.wills.range((key, 0)..=(key, u64::MAX)).map(|(place, _)| *place)
    }

    pub fn remove_wills(&mut self, usage: &mut Usage, places: impl IntoIterator<Item = (u64, u64)>) {
        for place in places {
            self.will_names.remove(&place);
            if let Some((_, item)) = self.wills.remove(&place) {
                usage.remove(&item);
            }
        }
    }

    pub fn trays(&self, own: PartitionId) -> impl Iterator<Item = (PartitionId, &VecDeque<Letter>)> {
        self.trays.iter().map(move |(target, tray)| (PartitionId(relative(own, *target)), tray))
    }

    pub fn remove_through(
        &mut self,
        usage: &mut Usage,
        (own, target): (PartitionId, PartitionId),
        sequence: u64,
    ) {
        let Some(tray) = self.trays.get_mut(&relative(own, target.0)) else { return };
        tray.drain(..tray.partition_point(|it| it.sequence <= sequence))
            .for_each(|it| usage.remove(&it.item));
        if tray.is_empty() {
            self.trays.remove(&relative(own, target.0));
        }
    }

    /// Whether a message up to this sequence may still wait.
    pub fn has_through(&self, sequence: u64) -> bool {
        self.trays.values().filter_map(VecDeque::front).any(|letter| letter.sequence <= sequence)
    }

    /// Drops what nobody has taken in time. Returns how much.
    pub fn expire(&mut self, usage: &mut Usage, now_ms: u64) -> u64 {
        let before = usage.messages;
        let mut stays = |item: &Item| {
            if item.expires_ms <= now_ms {
                usage.remove(item);
            }
            item.expires_ms > now_ms
        };
        self.trays.retain(|_, tray| {
            tray.retain(|letter| stays(&letter.item));
            !tray.is_empty()
        });
        self.wills.retain(|_, (_, item)| stays(item));
        self.will_names.retain(|place, _| self.wills.contains_key(place));
        before - usage.messages
    }

    pub fn items(&self) -> impl Iterator<Item = &Item> {
        self.trays
            .values()
            .flatten()
            .map(|letter| &letter.item)
            .chain(self.wills.values().map(|(_, item)| item))
    }

    pub fn letters(&self) -> usize {
        self.trays.values().map(VecDeque::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.trays.is_empty() && self.wills.is_empty()
    }
}

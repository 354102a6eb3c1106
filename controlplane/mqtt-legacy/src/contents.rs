//! The stored part of a mailbox. Owner, copy and loading all build it by [`Contents::apply`].

use crate::record::{Change, Head, Id, Item, Key, Record};
use crate::store::Store;
use model::inbox::Will;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Contents {
    pub head: Head,
    /// By tray and sequence.
    items: BTreeMap<(Id, u64), Item>,
    taken: BTreeMap<Id, u64>,
    held: BTreeSet<u16>,
    will: Option<Will>,
    /// Trays that have items.
    trays: BTreeMap<Id, Fill>,
    /// The sequences of the items that were sent to the client.
    packets: BTreeMap<u16, u64>,
    /// All other items, by expiry.
    expiries: BTreeSet<(u64, Id, u64)>,
}

#[derive(Clone, Copy, Default)]
pub struct Fill {
    pub messages: usize,
    pub bytes: u64,
}

impl Fill {
    pub fn add(&mut self, item: &Item) {
        self.messages += 1;
        self.bytes += u64::from(item.bytes);
    }

    pub fn subtract(&mut self, item: &Item) {
        self.messages = self.messages.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(item.bytes.into());
    }
}

impl Contents {
    /// Changes the contents of mailbox `id`, in memory and on disk. Returns the item that was there.
    pub fn apply(&mut self, store: &mut Store, id: Id, change: Change) -> Option<Item> {
        if change == change.deletion() {
            store.delete(Key::row(id, &change));
        } else {
            store.put(Record::Row(id, change.clone()));
        }
        match change {
            Change::Item(tray, sequence, item) => {
                let old = self.remove(store, tray, sequence);
                if let Some(item) = item {
                    self.insert(store, tray, sequence, item);
                }
                return old;
            }
            Change::Taken(source, Some(sequence)) => _ = self.taken.insert(source, sequence),
            Change::Taken(source, None) => _ = self.taken.remove(&source),
            Change::Held(packet, true) => _ = self.held.insert(packet),
            Change::Held(packet, false) => _ = self.held.remove(&packet),
            Change::Will(will) => {
                store.replace_will(self.will.as_ref(), will.as_ref());
                self.will = will;
            }
        }
        None
    }

    fn insert(&mut self, store: &mut Store, tray: Id, sequence: u64, item: Item) {
        store.claim(item.body);
        self.trays.entry(tray).or_default().add(&item);
        match item.packet {
            Some(packet) => _ = self.packets.insert(packet, sequence),
            None => _ = self.expiries.insert((item.expires_ms, tray, sequence)),
        }
        self.items.insert((tray, sequence), item);
    }

    fn remove(&mut self, store: &mut Store, tray: Id, sequence: u64) -> Option<Item> {
        let item = self.items.remove(&(tray, sequence))?;
        store.release(item.body);
        let fill = self.trays.entry(tray).or_default();
        fill.subtract(&item);
        if fill.messages == 0 {
            self.trays.remove(&tray);
        }
        match item.packet {
            Some(packet) => _ = self.packets.remove(&packet),
            None => _ = self.expiries.remove(&(item.expires_ms, tray, sequence)),
        }
        if self.items.is_empty() {
            // An emptied tree keeps its root, which most idle sessions would pay for.
            (self.items, self.trays, self.packets, self.expiries) = Default::default();
        }
        Some(item)
    }

    pub fn clear(&mut self, store: &mut Store, id: Id) {
        for row in self.rows() {
            self.apply(store, id, row.deletion());
        }
        self.head = Head::default();
        store.delete(Key::head(id));
    }

    /// The changes that build these contents from nothing.
    pub fn rows(&self) -> Vec<Change> {
        (self.items.iter())
            .map(|(&(tray, sequence), item)| Change::Item(tray, sequence, Some(item.clone())))
            .chain(self.taken.iter().map(|(&source, &sequence)| Change::Taken(source, Some(sequence))))
            .chain(self.held.iter().map(|&packet| Change::Held(packet, true)))
            .chain(self.will.iter().map(|will| Change::Will(Some(will.clone()))))
            .collect()
    }

    pub fn row_count(&self) -> u64 {
        (self.items.len() + self.taken.len() + self.held.len() + usize::from(self.will.is_some())) as u64
    }

    pub fn items(&self, tray: Id) -> impl Iterator<Item = (u64, &Item)> {
        self.items_after(tray, 0)
    }

    pub fn items_after(&self, tray: Id, sequence: u64) -> impl Iterator<Item = (u64, &Item)> {
        let range = (tray, sequence.saturating_add(1))..=(tray, u64::MAX);
        self.items.range(range).map(|(&(_, sequence), item)| (sequence, item))
    }

    pub fn item(&self, tray: Id, sequence: u64) -> Option<&Item> {
        self.items.get(&(tray, sequence))
    }

    pub fn fill(&self, tray: Id) -> Fill {
        self.trays.get(&tray).copied().unwrap_or_default()
    }

    /// The mailboxes for which items wait.
    pub fn targets(&self) -> impl Iterator<Item = Id> {
        self.trays.range(Id::FIRST..).map(|(&tray, _)| tray)
    }

    pub fn item_count(&self) -> usize {
        self.items.len()
    }

    /// Time, tray and sequence of the item that expires first.
    pub fn next_expiry(&self) -> Option<(u64, Id, u64)> {
        self.expiries.first().copied()
    }

    pub fn packets(&self) -> &BTreeMap<u16, u64> {
        &self.packets
    }

    pub fn taken(&self) -> &BTreeMap<Id, u64> {
        &self.taken
    }

    pub fn held(&self) -> &BTreeSet<u16> {
        &self.held
    }

    pub fn will(&self) -> Option<&Will> {
        self.will.as_ref()
    }

    /// The end of the session, unless it is connected.
    pub fn expires_ms(&self) -> Option<u64> {
        self.after_leaving(self.head.expiry_s)
    }

    pub fn will_ms(&self) -> Option<u64> {
        self.after_leaving(self.will.as_ref()?.delay_s)
    }

    fn after_leaving(&self, seconds: u32) -> Option<u64> {
        self.head.holder.is_none().then(|| self.head.left_ms.saturating_add(u64::from(seconds) * 1_000))
    }
}

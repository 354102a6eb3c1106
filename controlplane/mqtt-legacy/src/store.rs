//! The next write to disk, and the bodies of messages, each kept once however many items name it.

use crate::Write;
use crate::record::{BodyId, Key, Record, encode};
use model::inbox::{Body, Will};
use std::collections::{BTreeMap, HashMap};
use std::mem::take;

#[derive(Default)]
pub struct Store {
    pending: BTreeMap<Key, Option<Record>>,
    /// Numbers of writes given out and of those on disk.
    written: u64,
    flushed: u64,
    bodies: HashMap<BodyId, Counted>,
    /// Bodies that may have no item. They stay until the end of the turn, so an item can move between trays.
    unused: Vec<BodyId>,
    bytes: u64,
    will_bytes: u64,
}

struct Counted {
    body: Body,
    items: usize,
    is_stored: bool,
}

impl Store {
    pub fn put(&mut self, record: Record) {
        self.pending.insert(record.key(), Some(record));
    }

    pub fn delete(&mut self, key: Key) {
        self.pending.insert(key, None);
    }

    /// The number of the write after which all changes so far are on disk.
    pub fn barrier(&self) -> u64 {
        self.written + u64::from(!self.pending.is_empty())
    }

    pub fn flushed(&self) -> u64 {
        self.flushed
    }

    pub fn set_flushed(&mut self) {
        self.flushed = self.written;
    }

    /// Forgets the puts that loading has caused: the disk has them already.
    pub fn set_loaded(&mut self) {
        self.pending.retain(|_, record| record.is_none());
        self.bodies.values_mut().for_each(|counted| counted.is_stored = true);
    }

    /// Ends the turn. Returns the changes, unless an earlier write is still under way.
    pub fn poll_write(&mut self) -> Option<Write> {
        for id in take(&mut self.unused) {
            if self.bodies.get(&id).is_some_and(|counted| counted.items == 0)
                && self.bodies.remove(&id).is_some_and(|counted| counted.is_stored)
            {
                self.delete(Key::body(id));
            }
        }
        if self.pending.is_empty() || self.flushed < self.written {
            return None;
        }
        self.written += 1;
        let changes = take(&mut self.pending).into_iter();
        Some(changes.map(|(key, record)| (key.encode(), record.as_ref().map(encode))).collect())
    }

    /// Makes a body known for this turn, and for as long as an item names it.
    pub fn introduce(&mut self, id: BodyId, body: Body) {
        self.bodies.entry(id).or_insert(Counted { body, items: 0, is_stored: false });
        self.unused.push(id);
    }

    pub fn has(&self, id: BodyId) -> bool {
        self.bodies.contains_key(&id)
    }

    pub fn body(&self, id: BodyId) -> Body {
        self.bodies.get(&id).expect("items name known bodies").body.clone()
    }

    pub fn claim(&mut self, id: BodyId) {
        self.bytes += self.cost(id);
        let counted = self.bodies.get_mut(&id).expect("items name known bodies");
        counted.items += 1;
        if !std::mem::replace(&mut counted.is_stored, true) {
            let record = Record::Body(id, counted.body.clone());
            self.put(record);
        }
    }

    pub fn release(&mut self, id: BodyId) {
        let counted = self.bodies.get_mut(&id).expect("items name known bodies");
        counted.items -= 1;
        if counted.items == 0 {
            self.unused.push(id);
        }
        self.bytes -= self.cost(id);
    }

    /// The growth of [`Self::bytes`] by one more item with this body.
    pub fn cost(&self, id: BodyId) -> u64 {
        let unused = self.bodies.get(&id).filter(|counted| counted.items == 0);
        ITEM_BYTES + unused.map_or(0, |counted| counted.body.0.len() as u64)
    }

    pub fn replace_will(&mut self, old: Option<&Will>, new: Option<&Will>) {
        let bytes = |will: Option<&Will>| will.map_or(0, |will| will.body.0.len() as u64);
        self.will_bytes = self.will_bytes + bytes(new) - bytes(old);
    }

    pub fn will_bytes(&self) -> u64 {
        self.will_bytes
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The most that [`Self::bytes`] can become in so many partitions, each with its own copy of a body.
    pub fn bytes_in(&self, partitions: usize) -> u64 {
        let copies = |it: &Counted| it.items.min(partitions).saturating_sub(1) * it.body.0.len();
        self.bytes + self.bodies.values().map(copies).sum::<usize>() as u64
    }
}

/// The charge for an item and its places in the indexes.
const ITEM_BYTES: u64 = 256;

//! A mailbox on this node: its stored contents, and the work that its owner has under way.

use crate::contents::{Contents, Fill};
use crate::record::{Change, Id, Item, Placement, Revision};
use crate::shards::Address;
use crate::store::Store;
use crate::wire::Letter;
use base::ids::NodeId;
use model::inbox::{Down, Handed, Request};
use std::collections::{BTreeSet, VecDeque};

pub struct Mailbox {
    pub id: Id,
    pub contents: Contents,
    /// The placement under which `work` was begun.
    pub placement: Placement,
    pub work: Work,
    pub wake_ms: Option<u64>,
    /// Contents that the placement does not ask for are kept until then: a hand-over may be under way.
    pub kept_until_ms: u64,
}

/// Never stored, and void when another node places the mailbox.
#[derive(Default)]
pub struct Work {
    pub line: Option<Line>,
    pub requests: VecDeque<(u64, Request)>,
    /// Changes and effects since the last commit.
    pub changes: Vec<Change>,
    pub effects: Vec<Effect>,
    pub is_changed: bool,
    pub commits: VecDeque<Commit>,
    /// The announcement that carries the latest entry.
    pub announcement: u64,
    pub copying: Copying,
    /// The last revision that is on the copy's disk.
    pub copied: Option<Revision>,
    pub leaving: Option<Leaving>,
    /// Trays that may have something to offer.
    pub due: BTreeSet<Id>,
    pub hand: Option<Box<Hand>>,
    /// After a shard took nothing: the time of the next try.
    pub hand_again_ms: Option<u64>,
    pub is_removed: bool,
    pub blocked_since_ms: Option<u64>,
    /// The number of sources that were left after the last sweep.
    pub sources_swept: usize,
}

/// The way to the connection that holds the mailbox.
pub struct Line {
    pub address: Address,
    pub connection: u64,
    /// The last sequence sent on this connection.
    pub delivered: u64,
    pub unacknowledged: Fill,
    pub progress_ms: u64,
    /// The update that the shard must confirm before another connection takes over.
    pub last_call: Option<u64>,
}

impl Line {
    pub fn new(now: u64, address: Address, connection: u64) -> Self {
        Self {
            address,
            connection,
            delivered: 0,
            unacknowledged: Fill::default(),
            progress_ms: now,
            last_call: None,
        }
    }
}

pub enum Effect {
    Shard(Address, Down),
    Node(NodeId, Letter),
}

/// Effects that wait for the copy and for an announcement.
pub struct Commit {
    pub revision: Revision,
    pub announcement: u64,
    pub effects: Vec<Effect>,
}

/// The state of the copy, with the serial of the link on which it holds.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub enum Copying {
    #[default]
    Unknown,
    Comparing(u64),
    Streaming(u64),
}

/// A hand-over. The mailbox does not change meanwhile.
#[derive(Clone, Copy)]
pub struct Leaving {
    pub to: NodeId,
    pub link: u64,
    pub until_ms: u64,
    pub is_sent: bool,
    pub is_stored: bool,
}

/// Items that a shard was asked to take.
pub struct Hand {
    pub ticket: u64,
    pub address: Address,
    pub sequences: Vec<u64>,
    pub outcomes: Option<Vec<Handed>>,
}

impl Mailbox {
    pub fn new(id: Id) -> Box<Self> {
        let (contents, placement, work) = Default::default();
        Box::new(Self { id, contents, placement, work, wake_ms: None, kept_until_ms: 0 })
    }

    pub fn revision(&self) -> Revision {
        self.contents.head.revision
    }

    /// False after the loss of a disk or of a record, and for a copy that is still to be made.
    pub fn is_whole(&self) -> bool {
        self.revision() >= self.placement.since
    }

    pub fn change(&mut self, store: &mut Store, change: Change) -> Option<Item> {
        self.work.is_changed = true;
        if self.placement.copy.is_some() {
            self.work.changes.push(change.clone());
        }
        self.contents.apply(store, self.id, change)
    }

    /// Sequences follow the clock, so that a node with an old disk gives none out twice.
    pub fn append(&mut self, store: &mut Store, now: u64, tray: Id, item: Item) {
        let sequence = self.contents.head.sequence_last.saturating_add(1).max(first_sequence(now));
        self.contents.head.sequence_last = sequence;
        self.change(store, Change::Item(tray, sequence, Some(item)));
        if tray >= Id::FIRST {
            self.work.due.insert(tray);
        }
    }

    pub fn remove(&mut self, store: &mut Store, tray: Id, sequence: u64) -> Option<Item> {
        let item = self.change(store, Change::Item(tray, sequence, None))?;
        if tray >= Id::FIRST {
            self.work.due.insert(tray);
        } else if let Some(line) = &mut self.work.line
            && tray == Id::CLIENT
            && sequence <= line.delivered
            && !self.contents.head.holder.is_some_and(|holder| holder.has_sent(sequence, &item))
        {
            line.unacknowledged.subtract(&item);
        }
        Some(item)
    }

    pub fn remove_if(&mut self, store: &mut Store, tray: Id, goes: impl Fn(&Item) -> bool) -> Vec<Item> {
        let items = self.contents.items(tray).filter(|(_, item)| goes(item));
        let sequences: Vec<u64> = items.map(|(sequence, _)| sequence).collect();
        sequences.into_iter().filter_map(|sequence| self.remove(store, tray, sequence)).collect()
    }

    /// Queues a message about the connection, if there is one.
    pub fn tell(&mut self, down: impl FnOnce(u64) -> Down) {
        if let Some(line) = &self.work.line {
            self.work.effects.push(Effect::Shard(line.address, down(line.connection)));
        }
    }
}

/// The lowest sequence that an item gets at this time.
pub fn first_sequence(time_ms: u64) -> u64 {
    time_ms << 12
}

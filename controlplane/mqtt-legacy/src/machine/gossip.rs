//! Keeps the directory equal on all nodes.
//!
//! An owner announces its changes to every linked node. A node pulls the ranges that differ when a link comes
//! or goes, and again and again while a voter is absent, which also carries entries around a broken link.

use crate::directory::Sums;
use crate::machine::Inbox;
use crate::mailbox::Mailbox;
use crate::record::{Entry, Id, Key, Kind, Placement, Record, Stage};
use crate::wire::{Letter, Note};
use base::ids::NodeId;
use mqtt_store::ms;
use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};
use std::mem::take;
use std::sync::Arc;

pub struct Gossip {
    /// Entries for the next announcement.
    changed: BTreeSet<Id>,
    /// The last announcement that was made, that this node's shards have, and that all have.
    last: u64,
    in_force: u64,
    spread: u64,
    waiting: BTreeSet<(u64, Id)>,
    /// Announcements heard in this turn, and older ones with the update that the shards must confirm first.
    heard: Vec<Heard>,
    unconfirmed: VecDeque<(u64, Heard)>,
    pulled_ms: u64,
}

struct Heard {
    from: NodeId,
    link: Option<u64>,
    number: u64,
}

impl Default for Gossip {
    /// The first announcement stands for all entries on disk.
    fn default() -> Self {
        let (changed, waiting, heard, unconfirmed) = Default::default();
        Self { changed, last: 1, in_force: 1, spread: 0, waiting, heard, unconfirmed, pulled_ms: 0 }
    }
}

impl Gossip {
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Adds an entry to the next announcement, and returns the number of that.
    pub fn announce(&mut self, id: Id) -> u64 {
        self.changed.insert(id);
        self.last + 1
    }

    /// Whether all changes have spread.
    pub fn is_quiet(&self) -> bool {
        self.changed.is_empty() && self.spread >= self.last
    }

    /// If it has not, `waiter` is touched when it has.
    pub fn has_spread(&mut self, announcement: u64, waiter: Id) -> bool {
        if announcement > self.spread {
            self.waiting.insert((announcement, waiter));
        }
        announcement <= self.spread
    }
}

impl Inbox {
    pub(super) fn entry(&self, mailbox: &Mailbox) -> Arc<Entry> {
        self.directory.get(mailbox.id).expect("a placed mailbox has an entry").clone()
    }

    /// Changes the entry of a mailbox. Its later effects wait until the other nodes know.
    pub(super) fn amend(&mut self, mailbox: &mut Mailbox, change: impl FnOnce(&mut Entry)) {
        let mut entry = Entry::clone(&self.entry(mailbox));
        entry.version = entry.version.saturating_add(1);
        change(&mut entry);
        mailbox.work.announcement = self.gossip.announce(entry.id);
        self.put_entry(entry);
    }

    pub(super) fn put_entry(&mut self, entry: Entry) {
        let id = entry.id;
        let way = |entry: &Entry| (entry.placement, entry.stage);
        if self.directory.get(id).is_none_or(|old| way(old) != way(&entry)) {
            self.offer_again(id);
        }
        self.touched.insert(id);
        self.store.put(Record::Entry(entry.clone()));
        if let Some(replaced) = self.directory.put(entry) {
            self.offer_again(replaced);
            self.touched.insert(replaced);
        }
    }

    /// Merges an entry if it is newer. The sender of an outdated one is notified, which fences a former
    /// owner.
    pub(super) fn merge(&mut self, from: NodeId, entry: Entry) {
        let is_old = matches!(entry.stage, Stage::Gone(since) if self.tombstone_end_ms(since) <= self.now);
        match (self.directory.rank(&entry), self.directory.get(entry.id)) {
            (_, None) if is_old || entry.id < Id::FIRST => {}
            (Ordering::Greater, _) => self.put_entry(entry),
            (Ordering::Less, Some(known)) => self.send(from, Note::Entries(vec![Entry::clone(known)])),
            _ => {}
        }
    }

    pub(super) fn meet(&mut self, node: NodeId) {
        self.peers.link(self.now, node).receipts.ask(self.now, self.gossip.last, PATIENCE_MS);
        self.pull();
    }

    pub(super) fn pull(&mut self) {
        self.gossip.pulled_ms = self.now;
        for link in self.peers.links_mut().filter(|link| !link.is_pulling) {
            link.is_pulling = true;
            let note = Note::Pull { sums: self.directory.sums().clone(), asked_ms: self.now };
            link.wire.send(0, Letter::new(note, &self.store));
        }
    }

    pub(super) fn on_pull(&mut self, from: NodeId, sums: &Sums, asked_ms: u64) {
        let absent = self.peers.absent_for(self.now, ms(self.settings.stand_in_after)).collect();
        let Some(link) = self.peers.get_mut(from) else { return };
        let is_first = !std::mem::replace(&mut link.has_pulled, true);
        (self.directory.differences(sums).map(Note::Entries))
            .chain([Note::Pulled { absent, asked_ms }])
            .chain(is_first.then_some(Note::Announced(self.gossip.last)))
            .for_each(|note| link.wire.send(self.store.barrier(), Letter::new(note, &self.store)));
    }

    pub(super) fn on_pulled(&mut self, from: NodeId, absent: Vec<NodeId>, asked_ms: u64) {
        if let Some(link) = self.peers.get_mut(from) {
            (link.is_pulling, link.report) = (false, Some((asked_ms, absent)));
        }
    }

    pub(super) fn on_announced(&mut self, from: NodeId, number: u64) {
        self.gossip.heard.push(Heard { from, link: self.peers.serial(from), number });
    }

    pub(super) fn on_noted(&mut self, from: NodeId, number: u64) {
        if let Some(link) = self.peers.get_mut(from) {
            link.receipts.confirm(self.now, number, PATIENCE_MS);
        }
    }

    /// Tells nodes and shards about changed entries, and touches the mailboxes whose entries have arrived.
    pub(super) fn spread(&mut self) {
        if !self.gossip.changed.is_empty() {
            self.make_announcement();
        }
        let update = self.shards.update(self.now, &mut self.directory, self.is_ready);
        self.gossip.unconfirmed.extend(self.gossip.heard.drain(..).map(|heard| (update, heard)));
        while let Some(&(update, Heard { from, link, number })) = self.gossip.unconfirmed.front()
            && self.shards.have_confirmed(self.now, update)
        {
            self.gossip.unconfirmed.pop_front();
            if from == self.node {
                self.gossip.in_force = number;
            } else if self.peers.serial(from) == link {
                self.send(from, Note::Noted(number));
            }
        }
        if self.is_ready && self.gossip.spread < self.gossip.in_force {
            let noted = self.peers.noted(self.now, self.wants_copies());
            let gossip = &mut self.gossip;
            gossip.spread = noted.clamp(gossip.spread, gossip.in_force);
            let later = gossip.waiting.split_off(&(gossip.spread + 1, Id(0)));
            self.touched.extend(std::mem::replace(&mut gossip.waiting, later).into_iter().map(|(_, id)| id));
        }
    }

    fn make_announcement(&mut self) {
        self.gossip.last += 1;
        let (number, changed) = (self.gossip.last, take(&mut self.gossip.changed));
        let entries: Vec<&Entry> =
            changed.iter().filter_map(|&id| Some(&**self.directory.get(id)?)).collect();
        for link in self.peers.links_mut() {
            link.receipts.ask(self.now, number, PATIENCE_MS);
            if link.has_pulled {
                (entries.chunks(NOTE_ENTRIES_MAX))
                    .map(|chunk| Note::Entries(chunk.iter().copied().cloned().collect()))
                    .chain([Note::Announced(number)])
                    .for_each(|note| link.wire.send(self.store.barrier(), Letter::new(note, &self.store)));
            }
        }
        self.on_announced(self.node, number);
    }

    pub(super) fn tend_directory(&mut self) {
        while let Some(&(since, id)) = self.directory.tombstones().first()
            && self.is_ready
            && (self.tombstone_end_ms(since) <= self.now
                || self.directory.tombstones().len() > TOMBSTONES_MAX)
        {
            self.directory.forget(id);
            self.store.delete(Key::entry(id));
        }
        if self.next_pull_ms().is_some_and(|due| due <= self.now) {
            self.pull();
            self.bury_abandoned();
        }
    }

    /// Ends the mailboxes of nodes that have been absent for longer than anything in them can live.
    fn bury_abandoned(&mut self) {
        let settings = &self.settings;
        let life = ms(settings.expiry_max.max(settings.queue_age_max)) + ms(settings.owner_wait);
        let is_lost = |node| self.peers.is_absent_for(self.now, node, life);
        if self.peers.is_minority(false) || !self.directory.nodes().any(is_lost) {
            return;
        }
        let lost: Vec<NodeId> = self.directory.nodes().filter(|&node| is_lost(node)).collect();
        self.bury(|placement| lost.contains(&placement.owner));
    }

    /// Ends the mailboxes of a node that is gone for good, unless a copy can stand in. A minority ends none:
    /// the node may be serving them on the other side.
    pub fn forget(&mut self, now: u64, node: NodeId) {
        self.now = now;
        let wants_copies = self.wants_copies();
        if self.is_ready && !self.reaches(node) && !self.peers.is_minority(true) {
            self.bury(|placement| placement.owner == node && !(wants_copies && placement.copy.is_some()));
        }
    }

    fn bury(&mut self, is_lost: impl Fn(Placement) -> bool) {
        let abandoned: Vec<Entry> = (self.directory.entries())
            .filter(|entry| !matches!(entry.stage, Stage::Gone(_)) && is_lost(entry.placement))
            .map(|entry| Entry::clone(entry))
            .collect();
        for entry in abandoned {
            let is_session = entry.kind == Kind::Session && self.directory.receives(entry.id);
            self.counters.sessions_lost += u64::from(is_session);
            self.gossip.announce(entry.id);
            let version = entry.version.saturating_add(1);
            self.put_entry(Entry { version, stage: Stage::Gone(self.now), filters: Vec::new(), ..entry });
        }
    }

    pub(super) fn gossip_deadline(&self) -> Option<u64> {
        let tombstone = self.directory.tombstones().first().filter(|_| self.is_ready);
        tombstone.map(|&(since, _)| self.tombstone_end_ms(since)).into_iter().chain(self.next_pull_ms()).min()
    }

    fn next_pull_ms(&self) -> Option<u64> {
        self.directory.nodes().next()?;
        self.peers.absent_for(self.now, 0).next().map(|_| self.gossip.pulled_ms + self.poll_interval_ms())
    }

    pub(super) fn poll_interval_ms(&self) -> u64 {
        (ms(self.settings.stand_in_after) / 4).clamp(10, 1_000)
    }

    fn tombstone_end_ms(&self, since: u64) -> u64 {
        let life = if self.peers.voters() > 1 { ms(self.settings.expiry_max) } else { 0 };
        since.saturating_add(life.max(TOMBSTONE_MS_MIN))
    }
}

/// The longest wait for a linked node to note an announcement.
const PATIENCE_MS: u64 = 10_000;
const NOTE_ENTRIES_MAX: usize = 64;
const TOMBSTONES_MAX: usize = 100_000;
const TOMBSTONE_MS_MIN: u64 = 60_000;

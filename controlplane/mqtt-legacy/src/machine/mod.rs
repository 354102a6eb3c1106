//! [`Inbox`]: its state, inputs and outputs.
//!
//! Most inputs only note a fact and touch the mailboxes it concerns. The turn (`turn.rs`) then compares each
//! of them with its entry, the links and the clock, so the same code serves after a message, a restart and a
//! failure.

mod connections;
mod copies;
mod departure;
mod forwarding;
mod gossip;
mod groups;
mod loading;
mod placing;
mod queues;
mod sessions;
mod turn;
mod view;

use crate::directory::Directory;
use crate::mailbox::Mailbox;
use crate::peers::Peers;
use crate::record::{Group, Id};
use crate::shards::{Address, Shards};
use crate::store::Store;
use crate::wire::{Letter, Note, Unreadable};
use base::ids::{NodeId, RealmId, ShardId};
use model::inbox::{Down, Up, client_key};
use mqtt_store::{Counters, Settings};
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use tracing::warn;

/// The persistent sessions of one node. Times are milliseconds since 1970 and never go back.
///
/// After any inputs the driver calls [`Self::poll_write`], then the other polls, then [`Self::deadline`].
#[derive(Default)]
pub struct Inbox {
    node: NodeId,
    settings: Settings,
    now: u64,
    /// How far `now` is ahead of the wall clock.
    lead_ms: u64,
    seed: u64,
    number_last: u64,
    has_joined: bool,
    is_ready: bool,
    departure: departure::Departure,
    store: Store,
    directory: Directory,
    peers: Peers,
    shards: Shards,
    gossip: gossip::Gossip,
    mailboxes: HashMap<Id, Box<Mailbox>>,
    /// Mailboxes that the turn must look at.
    touched: BTreeSet<Id>,
    turn: turn::Turn,
    timers: BTreeSet<(u64, Timer)>,
    /// Notes between mailboxes of this node.
    loopback: VecDeque<Letter>,
    connections: BTreeMap<(ShardId, u64), Id>,
    /// Connections whose shard has not said hello by then have ended.
    hello_due_ms: Option<u64>,
    /// Take-overs, by the update that shards must confirm first.
    last_calls: BTreeSet<(u64, Id)>,
    /// By client key.
    openings: BTreeMap<u64, sessions::Opening>,
    /// By target and source.
    offers: BTreeMap<(Id, Id), forwarding::Offer>,
    /// By ticket.
    hands: BTreeMap<u64, Id>,
    groups: BTreeMap<Group, Id>,
    counters: Counters,
    /// Drops are not logged before this time.
    quiet_until_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Mailbox(Id),
    Opening(u64),
    Offer { target: Id, source: Id },
}

impl Inbox {
    pub fn configure(&mut self, now: u64, settings: Settings) {
        self.now = now;
        if self.settings != settings {
            self.settings = settings;
            self.touch_all();
        }
    }

    /// The node has its links to the live members, or is in no cluster. Nothing is served before.
    pub fn joined(&mut self, now: u64) {
        (self.now, self.has_joined) = (now, true);
    }

    /// The other members, alive or down.
    pub fn members(&mut self, now: u64, others: &[NodeId]) {
        self.now = now;
        self.peers.set_members(others.iter().copied().filter(|&node| node != self.node));
        self.count_voters();
    }

    /// A link has come up, or has replaced another. Within a link no frame is lost or overtaken.
    pub fn linked(&mut self, now: u64, node: NodeId) {
        self.now = now;
        self.meet(node);
        if self.departure != departure::Departure::None {
            self.send(node, Note::Leaving);
        }
        self.offer_again_to(node);
        self.touch_shared_with(node);
    }

    pub fn unlinked(&mut self, now: u64, node: NodeId) {
        self.now = now;
        self.peers.unlink(node);
        self.count_voters();
        // Others may have entries that the node could not send here any more.
        self.pull();
        self.touch_shared_with(node);
    }

    pub fn frame(&mut self, now: u64, from: NodeId, frame: &[u8]) {
        self.now = now;
        let Some(link) = self.peers.get_mut(from) else { return };
        match link.wire.receive(frame, self.settings.total_bytes_max) {
            Ok(None) => {}
            Ok(Some(bundle)) => {
                bundle.bodies.into_iter().for_each(|(id, body)| self.store.introduce(id, body));
                bundle.notes.into_iter().for_each(|note| self.note(from, note));
            }
            Err(Unreadable) => {
                self.counters.frames_refused += 1;
                if self.counters.frames_refused.is_power_of_two() {
                    warn!(node = %from, "refused an unreadable frame about lasting sessions");
                }
            }
        }
    }

    fn note(&mut self, from: NodeId, note: Note) {
        match note {
            Note::Pull { sums, asked_ms } => self.on_pull(from, &sums, asked_ms),
            Note::Pulled { absent, asked_ms } => self.on_pulled(from, absent, asked_ms),
            Note::Entries(entries) => entries.into_iter().for_each(|entry| self.merge(from, entry)),
            Note::Announced(number) => self.on_announced(from, number),
            Note::Noted(number) => self.on_noted(from, number),
            Note::Offer { source, target, ticket, items } => {
                self.on_offer(from, source, target, ticket, items)
            }
            Note::Taken { source, target, ticket, through } => self.on_taken(source, target, ticket, through),
            Note::Leaving => self.on_leaving(from),
            Note::Room(bytes) => self.on_room(from, bytes),
            Note::Want(id) => _ = self.with(id, |inbox, mailbox| inbox.on_want(mailbox, from)),
            Note::Remove(id) => _ = self.with(id, |_, mailbox| mailbox.work.is_removed = true),
            Note::Compare { entry, revision } => self.on_compare(from, *entry, revision),
            Note::Has { id, placement, revision } => self.on_has(from, id, placement, revision),
            Note::Whole { entry, head, rows } => self.on_whole(from, *entry, *head, rows),
            Note::Changes { id, base, entry, head, changes } => {
                entry.into_iter().for_each(|entry| self.merge(from, *entry));
                self.on_changes(from, id, base, *head, changes);
            }
            Note::Stored { id, placement, revision } => self.on_stored(from, id, placement, revision),
        }
    }

    pub fn up(&mut self, now: u64, shard: ShardId, up: Up) {
        self.now = now;
        match (up, self.shards.address(shard)) {
            (Up::Hello { epoch, connections }, _) => self.on_hello(shard, epoch, &connections),
            (_, None) => {}
            (Up::Synced(number), _) => self.shards.confirm(now, shard, number),
            (Up::Open { connection, open }, Some(address)) => self.on_open(address, connection, *open),
            (Up::Request { connection, number, request }, _) => {
                self.on_request(shard, connection, number, request);
            }
            (Up::Returned(_), _) => {}
            (Up::Handed { ticket, outcomes }, _) => self.on_handed(ticket, outcomes),
        }
    }

    pub fn uplink_lost(&mut self, now: u64) {
        self.now = now;
        self.shards.clear();
        self.openings.clear();
        self.await_hellos();
    }

    /// The last write is on disk.
    pub fn flushed(&mut self, now: u64) {
        self.now = now;
        self.store.set_flushed();
    }

    /// Moves the clock on. The next turn handles the timers.
    pub fn timeout(&mut self, now: u64) {
        self.now = now;
    }

    /// Tells how far the given times are ahead of the wall clock, after that was set back.
    pub fn set_lead(&mut self, lead_ms: u64) {
        if std::mem::replace(&mut self.lead_ms, lead_ms) != lead_ms {
            self.touch_all();
        }
    }

    /// The time by which messages, sessions and wills are due, because shards and other nodes share it.
    fn wall_ms(&self) -> u64 {
        self.now.saturating_sub(self.lead_ms)
    }

    /// Ends this node's sessions whose realm and user `keep` rejects.
    pub fn retain(&mut self, now: u64, keep: impl Fn(RealmId, &str) -> bool) {
        self.now = now;
        let rejected = self.directory.sessions(None).filter(|entry| !keep(entry.realm, &entry.user));
        for id in rejected.map(|entry| entry.id).collect::<Vec<_>>() {
            self.note(self.node, Note::Remove(id));
        }
    }

    /// Has the owner end a session. False: there is none, or its owner cannot be reached.
    pub fn remove(&mut self, now: u64, realm: RealmId, client: &str) -> bool {
        self.now = now;
        let Some(entry) = self.directory.session(client_key(realm, client)) else { return false };
        let (id, owner) = (entry.id, entry.placement.owner);
        self.send(owner, Note::Remove(id));
        self.reaches(owner)
    }

    pub fn poll_down(&mut self) -> Option<(ShardId, Down)> {
        self.shards.poll(self.store.flushed())
    }

    pub fn poll_frame(&mut self, to: NodeId) -> Option<Vec<u8>> {
        self.peers.get_mut(to)?.wire.poll_frame(self.store.flushed())
    }

    pub fn deadline(&self) -> Option<u64> {
        if self.is_ready && !self.touched.is_empty() {
            return Some(self.now);
        }
        let timer = self.timers.first().map(|&(due, _)| due);
        let receipts = [self.peers.deadline(self.now), self.shards.deadline(self.now)];
        [timer, self.hello_due_ms, self.gossip_deadline()].into_iter().chain(receipts).flatten().min()
    }

    /// Lends a mailbox out of its table and touches it. None: it is not here, or is lent already.
    fn with<T>(&mut self, id: Id, action: impl FnOnce(&mut Self, &mut Mailbox) -> T) -> Option<T> {
        let mut mailbox = self.mailboxes.remove(&id)?;
        self.follow_entry(&mut mailbox);
        let result = action(self, &mut mailbox);
        if mailbox.work.is_changed {
            self.turn.changed.insert(id);
        }
        self.mailboxes.insert(id, mailbox);
        self.touched.insert(id);
        Some(result)
    }

    fn touch_all(&mut self) {
        self.touched.extend(self.mailboxes.keys());
    }

    fn touch_shared_with(&mut self, node: NodeId) {
        let wants_copy = self.wants_copies();
        let shared = self.mailboxes.values().filter(|mailbox| {
            mailbox.placement.nodes().any(|named| named == node)
                || (wants_copy && mailbox.placement.copy.is_none())
        });
        self.touched.extend(shared.map(|mailbox| mailbox.id));
    }

    fn count_voters(&mut self) {
        self.peers.count_voters(self.now, self.directory.nodes().filter(|&node| node != self.node));
    }

    fn wants_copies(&self) -> bool {
        self.settings.copies > 1
    }

    fn reaches(&self, node: NodeId) -> bool {
        node == self.node || self.peers.serial(node).is_some()
    }

    fn next_number(&mut self) -> u64 {
        self.number_last += 1;
        self.number_last
    }

    fn send(&mut self, to: NodeId, note: Note) {
        self.post(to, Letter::new(note, &self.store));
    }

    /// Letters for a node without a link are dropped. A new link repeats whatever is unanswered.
    fn post(&mut self, to: NodeId, letter: Letter) {
        if to == self.node {
            self.loopback.push_back(letter);
        } else if let Some(link) = self.peers.get_mut(to) {
            link.wire.send(self.store.barrier(), letter);
        }
    }

    fn answer(&mut self, address: Address, down: Down) {
        self.shards.send(self.store.barrier(), address, down);
    }
}

/// The pause before a refused or blocked step is tried again.
const RETRY_MS: u64 = 250;
/// The most that is unacknowledged towards one client, or in one offer. The last message may exceed the
/// bytes.
const WINDOW_MESSAGES_MAX: usize = 1_024;
const WINDOW_BYTES_MAX: u64 = 1 << 20;
/// The longest hand-over. The receiver keeps unclaimed contents for twice as long.
const HAND_OVER_MS: u64 = 30_000;

//! [`Partition`]: the state machine of the sessions whose keys fall into one partition.

mod connections;
mod core;
mod deposits;
mod effects;
mod index;
mod leading;
mod lifecycle;
mod migration;
mod moves;
mod outbox;
mod queue;
mod session;
mod view;

pub use leading::{Alive, Facts, TRANSIT_WAIT_MAX};
pub use view::Leaver;

use crate::command::{Command, Line, Options, Step, Upkeep};
use crate::event::{Event, Version};
use crate::state::core::Core;
use crate::state::leading::Leading;
use crate::state::queue::Item;
use crate::state::session::{Session, Watermark};
use base::compact::{append, decode};
use base::ids::{NodeId, RealmId};
use model::inbox::Reason;
use partitions::log::Span;
use partitions::{Entry, Leader, Machine, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// This is also the form of a snapshot, format 1. The parts that are skipped follow from the others.
#[derive(Serialize, Deserialize)]
pub struct Partition {
    core: Core,
    sessions: BTreeMap<u64, Box<Session>>,
    /// Of the nodes that have lines here.
    data_planes: BTreeMap<NodeId, DataPlane>,
    /// By [`Sender::id`](crate::command::Sender).
    senders: BTreeMap<u64, deposits::SenderState>,
    /// The last sequence that was taken from each other partition.
    taken: BTreeMap<PartitionId, u64>,
    /// When senders and the outbox were last swept.
    swept_ms: u64,
    migration: migration::Migration,
    /// Of the clients' sessions.
    #[serde(skip)]
    names: BTreeSet<(RealmId, String)>,
    #[serde(skip)]
    leading: Leading,
    /// Kept for its memory.
    #[serde(skip)]
    receivers: Vec<(u64, Options)>,
}

#[derive(Default, Serialize, Deserialize)]
struct DataPlane {
    epoch: u64,
    commons: BTreeMap<Line, Watermark>,
    /// When it was given up. It may only be cut off, and must not have its deposits taken twice when it
    /// returns.
    gone_ms: Option<u64>,
    /// See [`Event::Unflushed`]. It lasts until the node's gateway describes its data plane again.
    is_unflushed: bool,
}

impl Machine for Partition {
    type Facts = Facts;

    fn new(id: PartitionId) -> Self {
        let (sessions, data_planes, senders, taken, swept_ms, migration) = Default::default();
        let (core, (names, leading, receivers)) = (Core::new(id), Default::default());
        Self { core, sessions, data_planes, senders, taken, swept_ms, migration, names, leading, receivers }
    }

    fn load(id: PartitionId, mut state: &[u8]) -> Option<Self> {
        let mut this: Self = decode(&mut state)?;
        this.core.id = id;
        this.core.outbox.items().for_each(|item| this.core.usage.add(item));
        for session in std::mem::take(&mut this.sessions).into_values() {
            session.items().for_each(|item| this.core.usage.add(item));
            this.insert(session);
        }
        this.core.index.news = Vec::new();
        Some(this)
    }

    fn save(&self, state: &mut Vec<u8>) {
        append(state, self);
    }

    fn live(&self) -> Vec<Span> {
        let items =
            self.sessions.values().flat_map(|session| session.items()).chain(self.core.outbox.items());
        let wills = self.sessions.values().filter_map(|session| Some(session.will?.1));
        let spans = items.map(|item| item.span).chain(wills).chain(self.migration.payloads());
        spans.filter(|span| span.bytes > 0).collect()
    }

    fn live_bytes(&self) -> u64 {
        self.core.usage.payload_bytes
    }

    fn apply(&mut self, entry: &mut Entry<'_>) -> usize {
        // Only a later release could have written a command that cannot be read, and none joins this one.
        let Some(command) = decode(&mut entry.commands) else { return 1 };
        self.core.now_ms = entry.wall_ms;
        let work = self.carry_out(entry, command);
        self.migration.note_weight(self.core.usage.weight());
        self.publish_news();
        work + COMMAND_WORK
    }

    fn recovered(&mut self, wall_ms: u64, salt: u64) {
        (self.core.now_ms, self.core.version.era) = (wall_ms, salt);
        // Other partitions may have taken sequences that this one has forgotten.
        self.core.outbox.sequence_last += 1 << 40;
        self.data_planes
            .keys()
            .copied()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|it| _ = self.end_data_plane(it));
        self.cancel_moves();
        self.publish_news();
    }

    fn set_leading(&mut self, is_leading: bool) {
        if is_leading || self.core.effects.is_leading {
            self.begin_or_end_leading(is_leading);
        }
    }

    fn set_attached(&mut self, node: NodeId, is_attached: bool) {
        self.attach_or_detach(node, is_attached);
    }

    fn hear(&mut self, node: NodeId, mut message: &[u8]) {
        match decode(&mut message) {
            Some(tell) => self.take_tell(node, tell),
            None => self.core.effects.counters.frames_refused += 1,
        }
    }

    fn serve(&mut self, facts: &Facts, leader: &mut Leader<'_>) -> Option<Instant> {
        self.serve_gateways(facts, leader)
    }
}

impl Partition {
    /// Returns the work beyond that of any command.
    fn carry_out(&mut self, entry: &Entry<'_>, command: Command<'_>) -> usize {
        let origin = entry.origin;
        match command {
            Command::Deposit { line, number, sender, refused_last, is_promised, envelope, payload } => {
                let request = deposits::Request { origin, line, number, sender, refused_last, is_promised };
                return self.deposit(request, &envelope, entry.span(payload));
            }
            Command::Request { key, line, number, refused_last, step } => {
                return self.request(entry, (key, line), (number, refused_last), step);
            }
            Command::Abandon { key, line, expiry_s, with_will } => {
                self.request(entry, (key, line), (0, 0), Step::Close { expiry_s, with_will });
                self.core.effects.emit(origin, &Event::Abandoned(line));
            }
            Command::Passed { key, line, packet } => self.passed(key, (origin, line), packet),
            Command::Confirm { key, line, sequence } => self.confirm(key, (origin, line), sequence),
            Command::Open(opening) => self.open(entry, *opening),
            Command::Common(line) => {
                _ = self.data_planes.entry(origin).or_default().commons.entry(line).or_default()
            }
            Command::DataPlane(epoch) => return self.set_data_plane(origin, epoch),
            Command::Resume { shard, serial, lines } => return self.resume(origin, (shard, serial), lines),
            Command::Offer { source, sequence, envelope, payload, is_last } => {
                let work = self.take_offer((source, sequence), &envelope, entry.span(payload));
                if is_last {
                    let version = Version { count: self.changes(), ..self.core.version };
                    self.core.effects.emit(origin, &Event::Taken(source, self.taken[&source], version));
                }
                return work;
            }
            Command::Remove { key, ticket } => {
                self.remove(key);
                self.core.effects.emit(origin, &Event::Removed(ticket));
            }
            Command::Purge { ticket, owners } => {
                self.purge(&owners);
                self.core.effects.emit(origin, &Event::Removed(ticket));
                return self.sessions.len();
            }
            Command::Trim { level, bytes } => {
                self.trim(level, bytes);
                self.core.effects.emit(origin, &Event::Trimmed);
                return self.sessions.len();
            }
            Command::Move { key, heir } => return self.advance_move(key, heir),
            Command::Proceed { key, from } => return self.proceed_with_move(key, from),
            Command::Unflushed(nodes) => self.note_unflushed(&nodes),
            Command::Import(import) => self.import(origin, import.map(|payload| entry.span(payload))),
            Command::Upkeep(upkeep) => return self.keep_up(entry, upkeep),
        }
        0
    }

    fn keep_up(&mut self, entry: &Entry<'_>, upkeep: Upkeep) -> usize {
        let core = &mut self.core;
        match upkeep {
            Upkeep::Tick => return self.tick(),
            Upkeep::Configure(limits) => core.limits = limits,
            Upkeep::NodeGone(node) => return self.end_data_plane(node),
            Upkeep::Forwarded(target, through, version) => {
                core.floors.extend((target.set() != core.id.set()).then_some((target, version)));
                core.outbox.remove_through(&mut core.usage, (core.id, target), through)
            }
            Upkeep::WillsDone(places) => core.outbox.remove_wills(&mut core.usage, places),
            Upkeep::Handed { key, outcomes, is_over } => self.handed(key, outcomes, is_over),
            Upkeep::Pack { key, first, last, count, page } => {
                if let Some(session) = self.sessions.get_mut(&key) {
                    session.queue.pack(&mut core.usage, (first, last, count as usize), entry.span(page));
                    session.deliver(core);
                    self.review(key, Reason::Asked);
                }
                return count as usize;
            }
            Upkeep::Unpack { key, page, items } => {
                let items =
                    items.into_iter().map(|(options, it)| Item::new(it.within(page), options, None, false));
                if let Some(session) = self.sessions.get_mut(&key) {
                    let lost = session.queue.unpack(&mut core.usage, page, items.collect()) as u64;
                    session.dropped += lost;
                    core.effects.count(|it| &mut it.records_damaged, lost);
                    session.deliver(core);
                    self.review(key, Reason::Asked);
                }
                return session::WINDOW_MESSAGES_MAX / 4;
            }
            Upkeep::Withdraw(key, generation) => {
                let session = self
                    .sessions
                    .get_mut(&key)
                    .filter(|it| it.holder.as_ref().is_some_and(|it| it.generation == generation));
                session.into_iter().for_each(|session| session.set_will(core, None));
            }
            Upkeep::NoImport(node) => self.migration.give_up(node),
        }
        0
    }

    /// Counts the changes of the interests, and tells the gateways that watch them.
    fn publish_news(&mut self) {
        for (holding, exists) in self.core.index.news.drain(..) {
            self.core.version.count += 1;
            let event = Event::Holding(holding, exists);
            self.leading.watchers().for_each(|node| self.core.effects.emit(node, &event));
        }
    }
}

const COMMAND_WORK: usize = 4;

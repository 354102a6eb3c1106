//! [`Gateway`]: a node's shards as clients of the partitions.

mod attachments;
mod bindings;
mod events;
mod exporting;
mod flushes;
mod lines;
mod opening;
mod operators;
mod requests;
mod returns;
mod room;
mod routes;
mod shards;
mod tenants;
mod waits;

pub use operators::Answer;

use crate::command::Line;
use crate::event::Tell;
use crate::state::{Alive, Facts, Partition};
use crate::values::{Counters, Settings};
use attachments::Attachments;
use base::deadlines::Deadlines;
use base::ids::{NodeId, ShardId};
use lines::LineState;
use model::inbox::{Down, Open, Up};
use partitions::{Intent, Partitions};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// After any inputs, also those of its [partitions](Self::partitions), the driver calls [`Self::turn`] and
/// then takes the outputs of both.
pub struct Gateway {
    partitions: Partitions<Partition>,
    settings: Settings,
    presence: Presence,
    joined_at: Option<Instant>,
    facts: Facts,
    attachments: Attachments,
    bindings: bindings::Bindings,
    tenants: tenants::Tenancy,
    waits: waits::Waits,
    flushes: flushes::Flushes,
    routes: routes::Routes,
    shards: shards::Shards,
    lines: BTreeMap<Line, LineState>,
    /// That of the data plane whose lines these are.
    lines_epoch: Option<u64>,
    /// Shards that have said hello in this turn.
    to_resume: BTreeSet<ShardId>,
    /// Lines with new requests or answers in this turn.
    touched: Vec<Line>,
    /// Lines whose next request waits for the interests of a partition.
    blocked: BTreeSet<Line>,
    openings: Deadlines<Line>,
    /// Openings that a shard has repeated on a new uplink, while the first try is still being closed.
    reopenings: BTreeMap<Line, Open>,
    hands: events::Hands,
    returns: returns::Returns,
    operators: operators::Operators,
    exporting: Option<exporting::Exporting>,
    wants_set: bool,
    /// See [`Tell::Orphans`].
    orphans: Vec<(NodeId, u64)>,
    trim_at: Option<Instant>,
    counters: Counters,
}

/// The state of the node around the gateway.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Presence {
    /// The node has its links to the live members, or is in no cluster. Nothing is served before.
    pub has_joined: bool,
    /// It has no seeds or has met another node, and no node needs the sessions of release 0.1.0 any more.
    pub allows_set: bool,
    /// The shards still use `mqtt-legacy`. An [export](Gateway::export) follows.
    pub is_legacy: bool,
    pub is_stopping: bool,
    pub is_leaving: bool,
    pub is_short_of_room: bool,
    /// Its roles need none.
    pub runs_no_data_plane: bool,
    /// The other control planes that are alive.
    pub alive: BTreeSet<NodeId>,
    /// The data planes that this node's reaches, with their epochs.
    pub reached: BTreeSet<(NodeId, u64)>,
}

/// In [`Intent::flags`].
const LEGACY_FLAG: u8 = 1;

impl Gateway {
    pub fn new(partitions: Partitions<Partition>, settings: Settings) -> Self {
        let (presence, routes, shards, lines, blocked, openings, hands, operators) = Default::default();
        let (attachments, counters) = Default::default();
        Self {
            facts: room::first_facts(&settings),
            partitions,
            settings,
            presence,
            joined_at: None,
            attachments,
            bindings: bindings::Bindings::default(),
            tenants: tenants::Tenancy::default(),
            waits: waits::Waits::default(),
            flushes: flushes::Flushes::default(),
            routes,
            shards,
            lines,
            lines_epoch: None,
            to_resume: BTreeSet::new(),
            touched: Vec::new(),
            blocked,
            openings,
            reopenings: BTreeMap::new(),
            hands,
            returns: returns::Returns::default(),
            operators,
            exporting: None,
            wants_set: false,
            orphans: Vec::new(),
            trim_at: None,
            counters,
        }
    }

    pub fn partitions(&mut self) -> &mut Partitions<Partition> {
        &mut self.partitions
    }

    pub fn configure(&mut self, settings: Settings) {
        self.settings = settings;
    }

    pub fn set_presence(&mut self, presence: Presence) {
        self.presence = presence;
        self.joined_at = self.joined_at.or(self.presence.has_joined.then_some(self.now()));
        self.follow_alive();
    }

    /// Our data plane is the witness for the others.
    fn follow_alive(&mut self) {
        let Presence { has_joined, runs_no_data_plane, ref alive, ref reached, .. } = self.presence;
        let orphans: Vec<_> = reached.iter().copied().filter(|(node, _)| !alive.contains(node)).collect();
        let control_planes = alive.iter().copied().chain([self.partitions.node()]).collect();
        let alive = Alive { control_planes, data_planes: (!runs_no_data_plane).then(|| reached.clone()) };
        let alive = (has_joined && (runs_no_data_plane || self.shards.epoch().is_some())).then_some(alive);
        if orphans != self.orphans {
            self.attachments.places().for_each(|place| self.tell(place, &Tell::Orphans(orphans.clone())));
            self.orphans = orphans;
        }
        if std::mem::replace(&mut self.facts.alive, alive) != self.facts.alive {
            self.partitions.wake_leaders();
        }
    }

    /// The other nodes that are up and use `mqtt-legacy`.
    pub fn legacy_nodes(&self) -> Vec<NodeId> {
        self.partitions
            .intents()
            .filter(|(_, it)| it.flags & LEGACY_FLAG != 0)
            .map(|(node, _)| node)
            .collect()
    }

    pub fn now(&self) -> Instant {
        self.partitions.now()
    }

    /// After the node has left its cluster. True: it had no replica left, and its shards must say hello
    /// again.
    pub fn forget_sets(&mut self) -> bool {
        let forgets = self.exporting.is_none() && self.partitions.forget_sets();
        if forgets {
            (self.attachments, self.routes, self.lines, self.blocked, self.operators) = Default::default();
            (self.waits, self.flushes, self.wants_set) = Default::default();
            self.tenants.mark_stale();
        }
        forgets
    }

    /// Replaces the uplink. `is_current`: the new data plane speaks uplink 9 or later.
    pub fn set_uplink(&mut self, is_current: bool) {
        self.shards.reset(self.now(), is_current);
        self.hands.clear();
        self.flushes.restart();
        self.drop_openings();
        self.follow_alive();
    }

    pub fn up(&mut self, shard: ShardId, up: Up) {
        let line = |connection| Line { shard: shard.0, connection };
        if !matches!(up, Up::Request { .. }) {
            self.advance_touched();
        }
        match up {
            Up::Hello { epoch, connections } => {
                self.greet(shard, epoch, &connections);
                self.follow_alive();
            }
            _ if !self.shards.is_greeted(shard) => {}
            Up::Synced(number) => self.shards.confirm(shard, number),
            Up::Open { connection, open } => self.open(line(connection), *open),
            Up::Request { connection, number, request } => self.request(line(connection), number, request),
            Up::Returned(key) => self.returns.push(self.partitions.now(), key),
            Up::Handed { ticket, outcomes } => self.handed(ticket, &outcomes),
        }
    }

    /// Does the work of the inputs and timers so far, up to a bound.
    pub fn turn(&mut self) {
        self.take_events();
        self.tend_openings();
        self.tell_returns(&[]);
        self.tend_room();
        self.tend_export();
        self.tend_operators();
        self.tend_bindings();
        let Presence { allows_set, is_legacy, is_stopping, is_leaving, is_short_of_room, .. } = self.presence;
        let wants_set =
            (self.wants_set || is_legacy || self.exporting.is_some()) && self.attachments.primary().is_none();
        // A node that neither stores nor has sessions to move holds nobody up.
        let allows_set = allows_set || !(is_legacy || self.partitions.settings().stores);
        let flags = if is_legacy { LEGACY_FLAG } else { 0 };
        self.partitions.set_intent(Intent {
            wants_set,
            allows_set,
            is_stopping,
            is_leaving,
            is_short_of_room,
            flags,
        });
        self.attachments.send_batches(&mut self.partitions);
        self.partitions.turn(&self.facts);
        self.take_events();
    }

    pub fn poll_down(&mut self) -> Option<(ShardId, Down)> {
        self.shards.poll()
    }

    /// Whether the shard has confirmed the stored interests on this uplink.
    pub fn is_in_force(&self, shard: ShardId) -> bool {
        self.shards.is_in_force(shard)
    }

    pub fn deadline(&self) -> Option<Instant> {
        let has_events = self.partitions.has_events() && !self.shards.is_crowded();
        let own = [
            has_events.then_some(self.now()),
            self.attachments.deadline(),
            self.patience_deadline(),
            self.openings.earliest(),
            self.trim_at,
            self.bindings.look_at,
            self.exporting.as_ref().and_then(exporting::Exporting::deadline),
            self.operators.deadline(),
            self.partitions.deadline(),
        ];
        own.into_iter().flatten().min()
    }
}

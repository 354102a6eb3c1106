//! Routes events between membership, broadcast, claims, exchanges and the store.

use crate::broadcast::{self, Broadcast, IdKey};
use crate::clocks::Clocks;
use crate::exchanges::{Action, Exchanges};
use crate::joining::{Joining, Progress, Waiting};
use crate::links::Channel;
use crate::members::{Change, Members, Row};
use crate::output::{Notice, Output};
use crate::reachability::{Known, Reach};
use crate::routes::claims::{self, About, Claims, RouteKey, Wanted};
use crate::swim::Member;
use crate::swim::identity::BRIEFS_PROTOCOL;
use base::binary::RecordError;
use base::ids::{BootEpoch, NodeId};
use bytes::Bytes;
use model::config;
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};
use store::db::task::{StoreDone, StoreTask, Token};
use store::db::{Changes, Heard, Upkeep};
use store::hlc::Hlc;
use store::record::Object;
use store::replica::announcement::Encoded;
use store::value::Kind;
use tracing::{error, info, warn};

#[derive(Clone, Debug)]
pub struct Settings {
    pub node: NodeId,
    /// The epoch of this control plane: greater than at any earlier start.
    pub epoch: u64,
    pub env: String,
    /// False: the node is in no cluster and waits for nobody.
    pub clustered: bool,
    pub join_wait: Duration,
    pub lazy_tick: Duration,
    pub edge_tick: Duration,
    pub aae: config::Aae,
    /// Seeds all random choices.
    pub seed: u64,
}

pub struct Coordinator {
    pub(super) settings: Settings,
    pub(super) members: Members,
    pub(super) reach: Reach,
    /// A node has another data plane, so the choice of usable routes is outdated.
    reach_is_stale: bool,
    /// The [`Claims::owners_revision`] of the data plane's lists of nodes; none: they are outdated.
    peers_revision: Option<u64>,
    pub(super) broadcast: Broadcast,
    pub(super) claims: Claims,
    pub(super) exchanges: Exchanges,
    pub(super) joining: Joining,
    pub(super) counts: Counts,
    clock: Hlc,
    /// When the claims of a data plane end whose uplink broke.
    claims_end_at: Option<Instant>,
    /// The first event was handled. Loading the store comes before, and may take long.
    is_started: bool,
    /// The store has discarded its objects, and no exchange has brought them back yet.
    is_refetching: bool,
    /// The cluster is full and refuses this node.
    is_refused: bool,
    /// More changed routes are to be processed, after other events had their turn.
    again_at: Option<Instant>,
    /// When the store's next upkeep is due; none: it runs now.
    upkeep_at: Option<Instant>,
    /// The log has said that the clocks differ.
    clocks_differ: bool,
    pending: BTreeSet<Token>,
    tokens_last: u64,
    pub(super) outputs: VecDeque<Output>,
}

/// Counters since the start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts {
    /// Broadcast records that changed something, were refused, or were dropped because the store was busy.
    pub merged: u64,
    pub refused: u64,
    pub dropped: u64,
    /// Records changed here by exchanges, whoever began them.
    pub repaired: u64,
    /// Healed partitions between this node and others, and their total duration.
    pub partitions: u64,
    pub partition_time: Duration,
}

impl Coordinator {
    pub fn new(now: Instant, settings: Settings) -> Self {
        let key = IdKey::of(settings.env.as_bytes());
        let broadcast = broadcast::Settings::new(key, settings.lazy_tick, settings.edge_tick);
        let claims =
            claims::Settings { node: settings.node, epoch: settings.epoch, tick: settings.lazy_tick };
        let joining =
            if settings.clustered { Joining::new(now, settings.join_wait) } else { Joining::none(now) };
        Self {
            members: Members::default(),
            reach: Reach::new(settings.clustered),
            reach_is_stale: false,
            peers_revision: None,
            broadcast: Broadcast::new(now, broadcast),
            claims: Claims::new(claims),
            exchanges: Exchanges::new(now, settings.aae.clone(), settings.seed),
            joining,
            counts: Counts::default(),
            clock: Hlc::default(),
            claims_end_at: None,
            is_started: false,
            is_refetching: false,
            is_refused: false,
            again_at: None,
            upkeep_at: Some(now + UPKEEP_PERIOD),
            clocks_differ: false,
            pending: BTreeSet::new(),
            tokens_last: 0,
            outputs: VecDeque::new(),
            settings,
        }
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.settings.node
    }

    // Membership and links.

    /// Takes the current list of other nodes.
    pub fn members(&mut self, now: Instant, members: &[Member]) {
        let changes = self.members.set(now, members);
        if changes.iter().any(|change| matches!(change, Change::Up(_))) {
            // A deletion is forgotten only once every node that was ever alive has seen it.
            let alive = self.members.alive().map(|(node, _)| node).collect();
            self.store(StoreTask::Members(alive));
        }
        for change in changes {
            match change {
                Change::Up(node) => self.claims.node_up(node),
                // Its data plane may still be reachable.
                Change::Down(_) => {}
                Change::Left(node) => {
                    self.claims.node_left(node);
                    self.reach.forget(node);
                }
            }
        }
        self.follow_reach(now);
        self.settle(now);
    }

    /// Takes [`View::is_refused`](crate::swim::View::is_refused).
    pub fn set_refused(&mut self, is_refused: bool) {
        self.is_refused = is_refused;
    }

    /// A link to `node` has come up.
    pub fn peer_up(&mut self, now: Instant, node: NodeId) {
        self.members.link_up(now, node);
        self.broadcast.up(node);
        self.claims.peer_up(now, node);
        self.exchanges.up(now, node, !self.joining.is_done());
        self.store(StoreTask::Announce { peer: node });
        self.settle(now);
    }

    /// The link to `node` is down; frames queued for it are lost.
    pub fn peer_down(&mut self, now: Instant, node: NodeId) {
        self.members.link_down(node);
        self.broadcast.down(node);
        self.claims.peer_down(node);
        self.exchanges.down(now, node);
        self.settle(now);
    }

    /// Takes a measured round-trip time to `node`.
    pub fn rtt(&mut self, node: NodeId, rtt: Duration) {
        if self.members.rtt(node, rtt) {
            self.broadcast.rtt(node, rtt);
        }
    }

    /// How far the clock of `node` is ahead of this node's, milliseconds.
    pub fn clock(&mut self, node: NodeId, ahead_ms: i64) {
        self.members.clock(node, ahead_ms);
    }

    /// A frame of `node` has come.
    pub fn frame(&mut self, now: Instant, node: NodeId, channel: Channel, body: &[u8]) {
        let taken = match channel {
            Channel::Broadcast => self.broadcast.frame(now, node, body),
            Channel::Claims => self.claims.receive(now, node, body),
            Channel::Exchange => self.exchanges.frame(now, node, body),
            // A dropped announcement is repeated.
            Channel::Horizon if self.pending.len() < STORE_TASKS_MAX => {
                self.store(StoreTask::Hear { peer: node, announcement: body.to_vec() });
                Ok(())
            }
            Channel::Horizon => Ok(()),
            // These have tasks of their own.
            Channel::Swim
            | Channel::Coordination
            | Channel::Inbox
            | Channel::Partitions
            | Channel::Profile
            | Channel::Detour => Ok(()),
        };
        if let Err(reason) = taken {
            self.violation(node, channel, reason);
        }
        self.settle(now);
    }

    fn violation(&mut self, peer: NodeId, channel: Channel, reason: RecordError) {
        error!(%peer, channel = channel.name(), reason = reason.to_string(), "closed the link to a node");
        self.outputs.push_back(Output::Close { peer });
    }

    // Objects.

    /// Stores an object's value, or its deletion if there are no bytes, and replicates it. [`Output::Put`]
    /// reports when it is durable.
    pub fn put(&mut self, kind: Kind, key: &str, bytes: Option<Vec<u8>>) -> Token {
        self.store(StoreTask::Put { kind, key: key.to_owned(), bytes })
    }

    /// Handles a result of the store.
    pub fn stored(&mut self, now: Instant, token: Token, done: StoreDone) {
        if !self.pending.remove(&token) {
            return;
        }
        match done {
            StoreDone::Put(result) => {
                let result = result.map(|record| {
                    self.outputs.extend(Object::decode(&record).map(Output::Object));
                    self.broadcast.send(now, record);
                });
                self.outputs.push_back(Output::Put { token, result });
            }
            StoreDone::Merge(Ok(Some(object))) => {
                self.counts.merged += 1;
                self.outputs.push_back(Output::Object(object));
            }
            StoreDone::Merge(Ok(None)) | StoreDone::Nothing => {}
            StoreDone::Merge(Err(error)) => self.refused(error.to_string()),
            StoreDone::Step(round, Some((exchange, stepped))) => {
                self.repaired(now, stepped.changes);
                self.exchanges.stepped(now, round, Some((exchange, stepped.next)));
            }
            StoreDone::Step(round, None) => self.exchanges.stepped(now, round, None),
            StoreDone::Answer(peer, answered) => {
                self.repaired(now, answered.changes);
                self.exchanges.answered(now, peer, answered.reply);
            }
            StoreDone::Announce(peer, announcement) => self.announce(peer, &announcement),
            StoreDone::Hear(_, Ok(Heard { changes, sends })) => {
                self.repaired(now, changes);
                sends.into_iter().for_each(|(to, bytes)| self.send(to, Channel::Horizon, bytes.into()));
            }
            StoreDone::Hear(peer, Err(error)) => self.violation(peer, Channel::Horizon, error),
            StoreDone::Upkeep(upkeep) => self.upkeep_done(now, upkeep),
        }
        self.settle(now);
    }

    /// Handles the result of the store's upkeep.
    fn upkeep_done(&mut self, now: Instant, upkeep: Upkeep) {
        self.upkeep_at = Some(now + if upkeep.has_more { UPKEEP_PAUSE } else { UPKEEP_PERIOD });
        let Changes { reset, changed } = upkeep.changes;
        if reset {
            self.outputs.push_back(Output::Reset);
        }
        for object in changed {
            self.broadcast.send(now, object.encode());
            self.outputs.push_back(Output::Object(object));
        }
        if let Some(announcement) = upkeep.announcement {
            let linked: Vec<_> = self.members.linked().collect();
            linked.into_iter().for_each(|peer| self.announce(peer, &announcement));
        }
        if let Some((to, question)) = upkeep.question {
            self.send(to, Channel::Horizon, question.into());
        }
    }

    fn announce(&mut self, to: NodeId, announcement: &Encoded) {
        let member = self.members.get(to).and_then(|row| row.member.as_ref());
        let is_current = member.is_some_and(|it| it.identity.about.protocol.1 >= BRIEFS_PROTOCOL);
        let bytes = if is_current { &announcement.current } else { &announcement.released };
        self.send(to, Channel::Horizon, Bytes::copy_from_slice(bytes));
    }

    fn send(&mut self, to: NodeId, channel: Channel, bytes: Bytes) {
        self.outputs.push_back(Output::Send { to, channel, bytes });
    }

    // This node's data plane.

    /// The data planes that this node's data plane is connected to now.
    pub fn reached(&mut self, now: Instant, data_planes: &[(NodeId, BootEpoch)]) {
        self.reach.set(now, data_planes);
        self.joining.data_plane_reported();
        self.follow_reach(now);
        self.settle(now);
    }

    /// A data plane is linked and its relay is known. True when all its claims must be sent again.
    pub fn data_plane(&mut self, now: Instant, epoch: BootEpoch, about: About) -> bool {
        (self.claims_end_at, self.is_started) = (None, true);
        let is_new = self.claims.begin(now, epoch, about);
        self.settle(now);
        is_new
    }

    /// The uplink is down. `expected`: the data plane had announced that it would leave.
    pub fn data_plane_lost(&mut self, now: Instant, expected: bool) {
        if expected {
            self.claims.end();
        } else {
            self.claims_end_at = Some(now + DATA_PLANE_GRACE);
        }
        self.settle(now);
    }

    /// Takes changed routes of the data plane. `wall_ms`: milliseconds since 1970. Repeating a known route
    /// has no effect.
    pub fn claimed(
        &mut self,
        now: Instant,
        wall_ms: u64,
        changes: impl IntoIterator<Item = (RouteKey, impl Into<Wanted>)>,
    ) {
        // A clock that was ahead and has been corrected must not rank new registrations any longer.
        if self.clock.check(wall_ms).is_err() {
            self.clock = Hlc::default();
        }
        for (key, wanted) in changes {
            let stamp = self.clock.tick(wall_ms);
            self.claims.set(key, wanted, stamp);
        }
        self.settle(now);
    }

    /// The data plane has sent its complete set of claims.
    pub fn claims_complete(&mut self, now: Instant) {
        self.claims.whole();
        self.settle(now);
    }

    /// Repeats revocations that a data plane may have missed while it was not linked.
    pub fn resend_revocations(&mut self) {
        for RouteKey { realm, policy, uri, .. } in self.claims.revoked() {
            let (realm, policy, uri) = (*realm, *policy, uri.as_ref().into());
            self.outputs.push_back(Output::Revoke { realm, policy, uri });
        }
    }

    // Time.

    pub fn timeout(&mut self, now: Instant) {
        if self.claims_end_at.is_some_and(|at| at <= now) {
            self.claims_end_at = None;
            self.claims.end();
            self.outputs.push_back(Output::Notice(Notice::ClaimsEnded));
        }
        if self.upkeep_at.is_some_and(|at| at <= now) {
            self.upkeep_at = None;
            let clocks = self.clocks();
            match (std::mem::replace(&mut self.clocks_differ, clocks.differ()), clocks.differ()) {
                (false, true) => warn!("{clocks}; is NTP running everywhere?"),
                (true, false) => info!("{clocks}"),
                _ => {}
            }
            self.store(StoreTask::Upkeep { cluster_ms: clocks.cluster_ms });
            self.admit_late_peers(now);
        }
        self.broadcast.timeout(now);
        self.claims.timeout(now);
        self.exchanges.timeout(now);
        self.settle(now);
    }

    /// In a full cluster, a new node may be linked before the routes of the member that it replaces are
    /// dropped. Claims have no room for it until then.
    fn admit_late_peers(&mut self, now: Instant) {
        for (node, row) in self.members.alive() {
            if row.link.is_some() && !self.claims.is_peer(node) {
                self.claims.peer_up(now, node);
                self.claims.ask_about(node);
            }
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let rows = [
            self.broadcast.deadline(),
            self.claims.deadline(),
            self.exchanges.deadline(),
            self.joining.deadline(),
            self.claims_end_at,
            self.again_at,
            self.upkeep_at,
        ];
        rows.into_iter().flatten().min()
    }

    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    // Status.

    /// Readiness waits until the data plane has reported which nodes it reaches.
    pub fn await_data_plane(&mut self) {
        self.joining.await_data_plane();
    }

    /// The condition that still keeps the node from serving.
    pub fn waiting(&self) -> Option<Waiting> {
        self.joining.waiting()
    }

    /// The node was away for too long, and lacks its objects until an exchange has ended.
    pub fn is_refetching(&self) -> bool {
        self.is_refetching
    }

    /// The cluster is full and refuses this node, so its clients would miss those of the cluster.
    pub fn is_refused(&self) -> bool {
        self.is_refused
    }

    pub fn clocks(&self) -> Clocks {
        let links = self.members.iter().filter_map(|(_, row)| row.link?.clock_ms);
        // Stamps must not fall below a horizon of deletions.
        Clocks::of(links, self.settings.aae.tombstone_grace / 2)
    }

    pub fn claims(&self) -> &Claims {
        &self.claims
    }

    /// Passes outputs between the parts until none is left.
    pub(super) fn settle(&mut self, now: Instant) {
        if !std::mem::replace(&mut self.is_started, true) && self.settings.clustered {
            // An earlier control plane may have announced a data plane that is gone.
            self.claims_end_at.get_or_insert(now + self.settings.join_wait + DATA_PLANE_GRACE);
        }
        self.again_at = None;
        let mut room = ROUTES_OUTPUTS_MAX;
        loop {
            let mut idle = true;
            while let Some(output) = self.broadcast.poll() {
                idle = false;
                self.on_broadcast(now, output);
            }
            while room > 0
                && let Some(output) = self.claims.poll()
            {
                idle = false;
                room -= usize::from(matches!(output, claims::Output::Routes(_)));
                self.on_claims(output);
            }
            while let Some(action) = self.exchanges.poll() {
                idle = false;
                self.on_exchange(action);
            }
            if std::mem::take(&mut self.reach_is_stale) {
                idle = false;
                self.follow_reach(now);
            }
            if idle {
                break;
            }
        }
        if room == 0 {
            // A node with many routes came or went; other events are handled in between.
            self.again_at = Some(now);
        }
        self.join(now);
        if self.joining.is_done() {
            self.send_peers();
        }
    }

    pub fn reached_data_planes(&self) -> impl Iterator<Item = (NodeId, BootEpoch)> {
        self.reach.data_planes()
    }

    fn known(&self) -> Known<'_> {
        Known { own: self.settings.node, members: &self.members, claims: &self.claims }
    }

    /// The data plane of another node is connected to this node's.
    pub(super) fn reaches(&self, node: NodeId) -> bool {
        self.reach.reaches(self.known(), node)
    }

    /// Decides which nodes' routes are used.
    fn follow_reach(&mut self, now: Instant) {
        self.peers_revision = None;
        let is_joined = self.joining.is_done();
        let healed = self.reach.apply(now, self.settings.node, &self.members, &mut self.claims, is_joined);
        for (node, apart) in healed {
            self.counts.partitions += 1;
            self.counts.partition_time += apart;
            warn!(%node, ?apart, "a node is back that was cut off: events published meanwhile did not cross");
        }
    }

    /// Sends the data plane its lists of usable and watched nodes if they changed.
    fn send_peers(&mut self) {
        let revision = self.claims.owners_revision();
        if self.peers_revision.replace(revision) == Some(revision) {
            return;
        }
        let known = Known { own: self.settings.node, members: &self.members, claims: &self.claims };
        self.outputs.extend(self.reach.new_used(known).map(Output::Peers));
        self.outputs.extend(self.reach.new_watched(known).map(Output::Watch));
    }

    fn on_broadcast(&mut self, now: Instant, output: broadcast::Output) {
        match output {
            broadcast::Output::Send { to, bytes } => self.send(to, Channel::Broadcast, bytes),
            broadcast::Output::Deliver { from, payload } => match Object::decode(&payload) {
                Ok(_) if self.pending.len() >= STORE_TASKS_MAX => {
                    self.counts.dropped += 1;
                    self.exchanges.owe(now, from);
                }
                Ok(object) => _ = self.store(StoreTask::Merge(object)),
                Err(error) => self.refused(error.to_string()),
            },
            broadcast::Output::Owes(peer) => self.exchanges.owe(now, peer),
        }
    }

    fn on_claims(&mut self, output: claims::Output) {
        match output {
            claims::Output::Send { to, bytes } => self.send(to, Channel::Claims, bytes),
            claims::Output::Routes(changes) => self.outputs.push_back(Output::Routes(changes)),
            // The lists of usable nodes depend on it.
            claims::Output::Owner { .. } => self.reach_is_stale = true,
            claims::Output::OwnerGone { .. } => {}
            claims::Output::Revoke { realm, policy, uri } => {
                self.outputs.push_back(Output::Revoke { realm, policy, uri });
            }
        }
    }

    fn on_exchange(&mut self, action: Action) {
        match action {
            Action::Store(StoreTask::Answer { peer, message }) if self.pending.len() >= STORE_TASKS_MAX => {
                self.exchanges.unanswered(peer, message.round);
            }
            Action::Store(task) => _ = self.store(task),
            Action::Send(to, bytes) => self.send(to, Channel::Exchange, bytes),
            Action::Ended(peer) => {
                self.is_refetching = false;
                self.broadcast.exchanged(peer);
            }
        }
    }

    fn join(&mut self, now: Instant) {
        if self.joining.is_done() {
            return;
        }
        let awaited = self.joining.awaited().and_then(|node| Some((node, self.members.get(node)?)));
        let awaited =
            awaited.filter(|(_, row)| row.is_alive()).map(|(node, row)| self.progress(now, node, row));
        if awaited.is_some_and(|progress| self.joining.still_waits(now, &progress)) {
            return;
        }
        let alive = self.members.alive().map(|(node, row)| self.progress(now, node, row));
        let progress: Vec<_> = alive.chain(self.reach.progress(self.known())).collect();
        if self.joining.look(now, &progress) {
            let notice = Notice::Joined {
                after: self.joining.took(now),
                members: progress.len(),
                without: self.joining.without().to_vec(),
            };
            self.outputs.push_back(Output::Notice(notice));
        }
    }

    fn progress(&self, now: Instant, node: NodeId, row: &Row) -> Progress {
        Progress {
            node,
            lives_since: row.lives_since.unwrap_or(now),
            linked_since: row.link.map(|link| link.since),
            objects: !self.settings.aae.enabled || self.exchanges.synced(node).is_some(),
            claims: self.claims.is_synced_with(node),
        }
    }

    fn repaired(&mut self, now: Instant, changes: Changes) {
        if changes.reset {
            self.outputs.push_back(Output::Reset);
            self.is_refetching = self.settings.aae.enabled;
            self.members.linked().for_each(|peer| self.exchanges.owe(now, peer));
        }
        if !changes.changed.is_empty() {
            self.joining.received_objects(now);
        }
        self.counts.repaired += changes.changed.len() as u64;
        self.outputs.extend(changes.changed.into_iter().map(Output::Object));
    }

    fn refused(&mut self, reason: String) {
        self.counts.refused += 1;
        self.outputs.push_back(Output::Notice(Notice::Refused { reason }));
    }

    fn store(&mut self, task: StoreTask) -> Token {
        self.tokens_last += 1;
        let token = Token(self.tokens_last);
        self.pending.insert(token);
        self.outputs.push_back(Output::Store { token, task });
        token
    }
}

/// Most batches of changed routes per event; each has some hundreds.
const ROUTES_OUTPUTS_MAX: usize = 8;
/// Pending store tasks beyond which broadcasts are dropped (an exchange repairs that) and exchanges refused.
pub const STORE_TASKS_MAX: usize = 1_024;
/// How long the claims of a data plane survive its uplink.
pub const DATA_PLANE_GRACE: Duration = Duration::from_secs(2);
/// Interval of the store's upkeep: it settles competing values and advances the collection horizon.
pub const UPKEEP_PERIOD: Duration = Duration::from_secs(1);
/// Pause between two slices of deletions that are due, for other writes.
const UPKEEP_PAUSE: Duration = Duration::from_millis(100);

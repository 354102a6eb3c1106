//! The control plane: connects this node ([`LocalNode`]) with the cluster ([`Coordinator`]). Sans-IO.
//!
//! ```text
//! data plane ◀─ uplink ─▶ node ── local routes, linked, lost ──▶ cluster ◀─ links ─▶ other control planes
//!                        ◀── routes, peers, revocations, realms ──┘ └──▶ store
//! ```
//! Invariants: realms are put in force only once stored, in the order of the store; while the node joins, its
//! data plane keeps its last snapshot.

mod output;

pub use output::{NotReady, Output};

use crate::node::{LocalNode, Output as FromNode, UplinkId};
use base::ids::{BootEpoch, RealmId, ShardId, ShardSet};
use cluster::routes::claims::About;
use cluster::routes::marks::{MarkChange, Marks};
use cluster::routes::registry::LocalChange;
use cluster::swim::Member;
use cluster::{Coordinator, Notice, Output as FromCluster};
use model::config::RealmConfig;
use model::security::order::{ADMIN_REALM, Order};
use model::uplink::{Down, Request, Up};
use security::password::Outcome;
use security::plan::Write;
use security::{OrderId, Security};
use std::collections::{BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use store::catalog::{Origin, RealmError};
use store::db::StoreError;
use store::db::task::Token;
use store::entries::{Entries, EntryNews};
use store::realm;
use store::record::Object;
use store::retained::{Put, Retain, Retained};
use store::value::Kind;

/// How other nodes reach this node's relay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RelayAddress {
    /// `relay.advertise`
    pub advertise: Option<SocketAddr>,
    /// The address of `cluster.advertise`, used with the port that the relay is bound to.
    pub ip: IpAddr,
}

pub struct ControlPlane {
    node: LocalNode,
    cluster: Coordinator,
    relay: RelayAddress,
    data: DataPlaneState,
    security: Security,
    /// The security files are not loaded yet, so the data plane gets neither rules nor a snapshot.
    awaits_files: bool,
    /// The node serves clients, stores nothing, and has not met a node that does. Losing those nodes later
    /// leaves it ready: all such nodes would leave their load balancer together.
    awaits_storage: bool,
    /// When rules and users are sent next.
    security_at: Option<Instant>,
    /// The last change of realms that the data plane has.
    realm_seq: u64,
    marks: Marks,
    entries: Entries,
    retained: Retained,
    /// When retained events are handled next.
    retained_at: Option<Instant>,
    /// Retained events are not stored before this time, because the store refused some.
    retained_paused_until: Option<Instant>,
    retained_refusal_logged: bool,
    /// The control plane is stopping: it stores pending events and takes no new ones.
    stopping: bool,
    has_left: bool,
    /// Realms that are being stored and take a place already.
    realms_pending: BTreeSet<Token>,
    /// The wall clock as last passed in, in milliseconds since 1970.
    wall_ms: u64,
    outputs: VecDeque<Output>,
}

/// State of the linked data plane towards other nodes.
#[derive(Debug, Default)]
struct DataPlaneState {
    epoch: BootEpoch,
    /// It had been linked before.
    known: bool,
    /// It announced that it would leave.
    draining: bool,
    /// Shards that have sent their complete claims since it was linked.
    resynced: ShardSet,
    /// The last advertisement to other nodes; none: it does not listen yet, or has stalled.
    about: Option<About>,
    is_complete_sent: bool,
    /// Retained topics to send before the first snapshot, because clients may connect after it.
    unsent: usize,
    /// The filters of persistent MQTT sessions, which go before it too, are not sent yet.
    lacks_filters: bool,
}

impl ControlPlane {
    pub fn new(node: LocalNode, cluster: Coordinator, relay: RelayAddress) -> Self {
        let mut plane = Self {
            awaits_storage: node.roles().serves_clients() && !node.roles().stores(),
            node,
            security: Security::default(),
            awaits_files: false,
            security_at: None,
            realm_seq: 0,
            retained: Retained::new(cluster.node()),
            retained_at: None,
            marks: Marks::default(),
            entries: Entries::default(),
            retained_paused_until: None,
            retained_refusal_logged: false,
            stopping: false,
            has_left: false,
            cluster,
            relay,
            data: DataPlaneState::default(),
            realms_pending: BTreeSet::new(),
            wall_ms: 0,
            outputs: VecDeque::new(),
        };
        if plane.cluster.waiting().is_some() {
            if plane.node.roles().has_data_plane() {
                plane.cluster.await_data_plane();
            }
            plane.node.hold(true);
        }
        plane
    }

    // The data plane: see `LocalNode`.

    pub fn frame(&mut self, now: Instant, wall_ms: u64, uplink: UplinkId, frame: Up) {
        self.node.frame(now, uplink, frame);
        self.follow(now, wall_ms);
    }

    /// Handles a request of the linked data plane, or returns it if it is for another task.
    pub fn request(&mut self, wall_ms: u64, shard: ShardId, request: Request) -> Option<Request> {
        let Request::Store { id, topic, published_ms, ttl_ms } = request else { return Some(request) };
        self.node.count_frame();
        // The data plane repeats unanswered requests to the next control plane.
        if !self.stopping {
            let waiter = (id != 0).then_some((shard, id));
            self.retained.put(Retain { topic: *topic, published_ms, ttl_ms, waiter }, wall_ms);
        }
        None
    }

    pub fn violation(&mut self, now: Instant, wall_ms: u64, uplink: UplinkId, reason: String) {
        self.node.violation(uplink, reason);
        self.follow(now, wall_ms);
    }

    pub fn closed(&mut self, now: Instant, wall_ms: u64, uplink: UplinkId) {
        self.node.closed(uplink);
        self.follow(now, wall_ms);
    }

    /// For changes that need not be announced to other nodes.
    pub fn node_mut(&mut self) -> &mut LocalNode {
        &mut self.node
    }

    /// Takes the current list of other nodes.
    pub fn members(&mut self, now: Instant, members: &[Member]) {
        self.cluster.members(now, members);
        self.node.follow_domain(members);
        let stores = |member: &Member| member.state.is_alive() && member.identity.about.roles.stores();
        self.awaits_storage = self.awaits_storage && !members.iter().any(stores);
    }

    // Realms.

    /// Stores and replicates a realm; [`Output::Realm`] reports when it is in force here.
    ///
    /// # Errors
    /// The realm is invalid or cannot be changed; nothing was changed.
    pub fn realm_put(&mut self, config: &RealmConfig) -> Result<Token, RealmError> {
        self.node.catalog().check_put(config, self.realms_pending.len())?;
        let token = self.cluster.put(Kind::Realm, &config.name, Some(realm::encode(config)));
        if config.name != ADMIN_REALM {
            self.realms_pending.insert(token);
        }
        Ok(token)
    }

    /// As [`ControlPlane::realm_put`].
    pub fn realm_remove(&mut self, name: &str) -> Result<Token, RealmError> {
        self.node.catalog().check_remove(name)?;
        self.retained.delete_realm(RealmId::of(name));
        self.entries.remove_realm(name);
        let token = self.cluster.put(Kind::Realm, name, None);
        self.security.remove_realm(name);
        Ok(token)
    }

    /// Carries out an administrative procedure; [`Output::Security`] has the answer.
    pub fn order(&mut self, wall_ms: u64, order: Order) -> OrderId {
        self.security.order((self.node.catalog(), wall_ms), order)
    }

    /// The work for an order is done: see [`security::Output::Work`].
    pub fn worked(&mut self, wall_ms: u64, order: OrderId, outcomes: Vec<(String, Outcome)>) {
        self.security.worked((self.node.catalog(), wall_ms), order, outcomes);
    }

    /// Loads what was found in the store at start. The catalog has its realms already.
    pub fn load<'a>(&mut self, now: Instant, objects: impl Iterator<Item = &'a Object> + Clone) {
        self.security.end_removals(objects.clone());
        for object in objects {
            match object.kind {
                Kind::Realm => self.security.follow_realm(now, object, 0),
                _ => self.follow_object(now, object),
            }
        }
    }

    /// Keeps clients out until [`ControlPlane::files_loaded`]. Call it before a data plane links.
    pub fn await_files(&mut self) {
        self.awaits_files = true;
        self.hold();
    }

    /// The security files are stored.
    pub fn files_loaded(&mut self, now: Instant) {
        if std::mem::take(&mut self.awaits_files) {
            self.restart_security(now);
        }
    }

    /// Sends all rules and users to the linked data plane, once the security files are loaded.
    fn restart_security(&mut self, now: Instant) {
        match self.node.data_plane().filter(|_| !self.awaits_files) {
            Some(data) => self.security.linked(now, data.protocol),
            None => self.security.lost(now),
        }
        self.hold();
    }

    /// Keeps clients out of the linked data plane while it lacks the filters of persistent MQTT sessions.
    pub fn await_filters(&mut self, lacks_filters: bool) {
        self.data.lacks_filters = lacks_filters;
        self.hold();
    }

    pub fn security(&self) -> &Security {
        &self.security
    }

    /// For the keys of issuers. Call [`ControlPlane::poll`] afterwards.
    pub fn security_mut(&mut self) -> &mut Security {
        &mut self.security
    }

    pub fn retained(&self) -> &Retained {
        &self.retained
    }

    /// Sets the minimum interval between writes of retained events that no publisher waits for.
    pub const fn set_retained_flush_interval(&mut self, interval: Duration) {
        self.retained.set_flush_interval(interval);
    }

    /// The control plane is about to stop.
    pub fn stop(&mut self) {
        self.stopping = true;
    }

    /// The node is leaving the cluster. It serves by itself, and is not ready until it restarts.
    pub fn leave(&mut self) {
        self.has_left = true;
    }

    /// Retained events still to be stored; 0 if the store refuses them, so that nobody waits for it.
    pub fn unstored(&self) -> usize {
        if self.retained_refusal_logged { 0 } else { self.retained.unstored() }
    }

    // Groups and the `crdt` store.

    /// Stores and replicates a batch of entries; `EntryNews::saved` has the result.
    pub fn put_entries(&mut self, entries: Vec<(String, Vec<u8>)>) {
        for (key, bytes) in entries {
            self.entries.began(self.cluster.put(Kind::Entry, &key, Some(bytes)));
        }
    }

    pub fn has_news(&self) -> bool {
        self.marks.has_changes() || self.entries.has_news()
    }

    /// The changes of marks and entries since the last call.
    pub fn take_news(&mut self) -> (Vec<MarkChange>, EntryNews) {
        (self.marks.take(), self.entries.take())
    }

    // Time.

    pub fn timeout(&mut self, now: Instant) {
        if self.node.timeout(now) {
            // As for a broken uplink: its routes end unless it resumes soon.
            self.data.about = None;
            self.cluster.data_plane_lost(now, false);
        }
        if self.cluster.deadline().is_some_and(|at| at <= now) {
            self.cluster.timeout(now);
        }
    }

    /// When to call [`ControlPlane::timeout`] and [`ControlPlane::poll`] at the latest.
    pub fn deadline(&self) -> Option<Instant> {
        let own = [self.retained_at, self.security_at, self.security.deadline()];
        [self.node.deadline(), self.cluster.deadline()].into_iter().chain(own).flatten().min()
    }

    /// The next output; call it until there is none. `wall_us`: the wall clock in microseconds since 1970.
    pub fn poll(&mut self, now: Instant, wall_us: u64) -> Option<Output> {
        self.wall_ms = wall_us / 1_000;
        while let Some(output) = self.cluster.poll() {
            self.on_cluster(now, output);
        }
        if let Some(output) = self.outputs.pop_front() {
            return Some(output);
        }
        // The rest goes last: `Welcome` must be the first frame.
        let Some(output) = self.node.poll(now, wall_us) else {
            return self.poll_security(now).or_else(|| self.poll_retained(now, wall_us / 1_000));
        };
        match output {
            FromNode::RealmsTaken { realm_seq } => self.realm_seq = realm_seq,
            FromNode::Resynced { shard } => {
                self.data.resynced = self.data.resynced.with(shard);
                self.report_complete_claims(now);
            }
            _ => {}
        }
        Some(Output::Node(output))
    }

    // Queries.

    pub fn node(&self) -> &LocalNode {
        &self.node
    }

    pub fn cluster(&self) -> &Coordinator {
        &self.cluster
    }

    /// For events of the cluster and the store. Call [`ControlPlane::poll`] afterwards.
    pub fn cluster_mut(&mut self) -> &mut Coordinator {
        &mut self.cluster
    }

    pub fn ready(&self) -> Result<(), NotReady> {
        if self.has_left {
            return Err(NotReady::Left);
        }
        if self.cluster.is_refused() {
            return Err(NotReady::Refused);
        }
        if let Some(waiting) = self.cluster.waiting() {
            return Err(waiting.into());
        }
        if self.cluster.is_refetching() {
            return Err(NotReady::Refetching);
        }
        if self.awaits_files {
            return Err(NotReady::Files);
        }
        self.node.ready()?;
        if self.awaits_storage { Err(NotReady::NoStorage) } else { Ok(()) }
    }

    /// Forwards changes of the data plane and its routes to the cluster.
    fn follow(&mut self, now: Instant, wall_ms: u64) {
        if let Some(reached) = self.node.reached.take() {
            self.cluster.reached(now, &reached);
        }
        if let Some(number) = self.node.confirmed.take() {
            self.security.confirmed(now, number);
        }
        let mut routes = Vec::new();
        for change in self.node.take_local() {
            if let LocalChange::Route(key, wanted) = change {
                self.marks.route(self.cluster.node(), key.realm, &key.uri, wanted.wanted);
                routes.push((key, wanted));
                continue;
            }
            self.cluster.claimed(now, wall_ms, routes.drain(..));
            match change {
                LocalChange::Linked { epoch, known } => {
                    if !known {
                        self.marks.forget(self.cluster.node());
                    }
                    self.marks.use_node(self.cluster.node(), true);
                    self.retained.forget_waiters();
                    self.retained.resend_all();
                    let unsent = self.retained.unsent();
                    self.data = DataPlaneState { epoch, known, unsent, ..DataPlaneState::default() };
                    self.realm_seq = 0;
                    self.restart_security(now);
                }
                LocalChange::Lost => {
                    self.security.lost(now);
                    if self.data.draining {
                        self.marks.use_node(self.cluster.node(), false);
                    }
                    self.cluster.data_plane_lost(now, self.data.draining);
                }
                LocalChange::Route(..) => {}
            }
        }
        if !routes.is_empty() {
            self.cluster.claimed(now, wall_ms, routes);
        }
        let Some(data) = self.node.data_plane() else { return };
        self.data.draining = data.draining;
        // Other nodes cancel their calls to a data plane without a relay, so it is advertised only once it
        // listens.
        if !data.listeners.is_empty() && data.liveness.stalled.is_empty() {
            self.advertise_data_plane(now, wall_ms);
            self.report_complete_claims(now);
        }
    }

    /// Advertises the data plane and its relay to other nodes if they changed.
    fn advertise_data_plane(&mut self, now: Instant, wall_ms: u64) {
        let about = self.about();
        if self.data.about.as_ref() == Some(&about) {
            return;
        }
        self.marks.use_node(self.cluster.node(), true);
        let is_first = self.data.about.replace(about.clone()).is_none();
        if self.cluster.data_plane(now, self.data.epoch, about) {
            self.cluster.claimed(now, wall_ms, self.node.registry().told());
            self.data.is_complete_sent = false;
        }
        if is_first && self.data.known {
            self.cluster.resend_revocations();
        }
    }

    /// Passes the changes of admin orders to the store, and rules and users to the data plane.
    fn poll_security(&mut self, now: Instant) -> Option<Output> {
        let realm_seq = self.node.data_plane().filter(|_| !self.awaits_files).map(|_| self.realm_seq);
        let output = self.security.poll(now, realm_seq);
        // A node whose clock is ahead must not end bans early for all.
        let cluster_ms = || self.wall_ms.saturating_add_signed(self.cluster.clocks().cluster_ms.unwrap_or(0));
        self.security.sweep_bans(now, self.cluster.node().0[15], cluster_ms);
        while let Some((order, Write { kind, key, bytes })) = self.security.take_write() {
            if kind == Kind::Realm && bytes.is_none() {
                self.retained.delete_realm(RealmId::of(&key));
                self.entries.remove_realm(&key);
            }
            let token = self.cluster.put(kind, &key, bytes);
            self.security.began(token, order, kind, key);
        }
        if let Some(output) = output {
            return Some(Output::Security(output));
        }
        self.security_at = self.security.frame_at();
        // While the node joins, other nodes may know of revocations that it lacks.
        if self.cluster.waiting().is_some() {
            self.security_at = None;
        } else if self.security.has_frame(now) {
            let Some(uplink) = self.node.spare_room() else {
                self.security_at = Some(now + ROOM_RETRY);
                return None;
            };
            let was_complete = self.security.is_complete();
            let frame = self.security.frame(now)?;
            if !was_complete {
                self.hold();
            }
            return Some(Output::Node(FromNode::Send { uplink, frame }));
        }
        None
    }

    /// Passes retained events to the store and to the data plane.
    fn poll_retained(&mut self, now: Instant, wall_ms: u64) -> Option<Output> {
        self.retained.sweep(wall_ms);
        self.retained_paused_until = self.retained_paused_until.filter(|until| *until > now);
        let is_serving = !self.stopping && self.node.data_plane().is_some_and(|data| !data.draining);
        let held_until = self.retained.hold_puts(now, is_serving);
        while self.retained_paused_until.is_none()
            && let Some(put) = self.retained.take_put()
        {
            let token = self.cluster.put(Kind::Retained, &put.name, put.bytes.clone());
            self.retained.began(token, put);
        }
        let sweep = (!self.retained.is_empty()).then(|| now + RETAINED_SWEEP);
        self.retained_at = self.retained_paused_until.into_iter().chain(sweep).chain(held_until).min();
        if self.retained.has_answer() || self.retained.unsent() > 0 && self.cluster.waiting().is_none() {
            if let Some(uplink) = self.node.spare_room() {
                let frame = self.retained.answer_frame().or_else(|| self.retained_frame(wall_ms));
                if let Some(frame) = frame {
                    return Some(Output::Node(FromNode::Send { uplink, frame }));
                }
            } else if self.node.data_plane().is_some() {
                self.retained_at = Some(now + ROOM_RETRY);
            }
        }
        // Outputs caused by the puts above.
        let output = self.cluster.poll()?;
        self.on_cluster(now, output);
        self.outputs.pop_front()
    }

    /// The next frame with retained events. The last one needed before the first snapshot releases it.
    fn retained_frame(&mut self, wall_ms: u64) -> Option<Down> {
        let before = self.retained.unsent();
        let frame = self.retained.frame(wall_ms);
        if self.data.unsent > 0 {
            let sent = before - self.retained.unsent();
            self.data.unsent = self.data.unsent.saturating_sub(sent).min(self.retained.unsent());
            self.hold();
        }
        frame
    }

    /// Delays snapshots while the node joins, and while users, rules and retained events are sent first.
    fn hold(&mut self) {
        let is_ready = self.cluster.waiting().is_none() && self.security.is_complete();
        self.node.hold(!is_ready || self.awaits_files || self.data.unsent > 0 || self.data.lacks_filters);
    }

    /// Handles the result of storing retained events.
    fn retained_put(&mut self, now: Instant, put: Put, result: Result<(), StoreError>) {
        let Err(error) = result else {
            self.retained_refusal_logged = false;
            return self.retained.flushed(put);
        };
        if matches!(error, StoreError::Object(_)) {
            self.retained.give_up(put, &error.to_string());
        } else {
            self.retained.retry(put, &error.to_string());
            self.retained_paused_until = Some(now + RETAINED_PAUSE);
            if std::mem::replace(&mut self.retained_refusal_logged, true) {
                return;
            }
        }
        self.log_refusal(format!("retained events are not stored: {error}"));
    }

    /// Applies a stored object that is not a realm.
    fn follow_object(&mut self, now: Instant, object: &Object) {
        let key = &object.key;
        match object.kind {
            Kind::Entry => self.entries.follow(object),
            Kind::Retained => {
                let bytes = object.resolved().and_then(|value| value.bytes);
                if let Err(error) = self.retained.stored(key, bytes.as_deref(), self.wall_ms) {
                    self.log_refusal(format!("retained events {key} are stored and not used: {error}"));
                }
            }
            kind => {
                if let Err(error) = self.security.follow(now, object) {
                    self.log_refusal(format!("{} {key:?} is stored and not used: {error}", kind.name()));
                }
            }
        }
    }

    fn log_refusal(&mut self, reason: String) {
        self.outputs.push_back(Output::Notice(Notice::Refused { reason }));
    }

    fn report_complete_claims(&mut self, now: Instant) {
        let Some(shards) = self.node.data_plane().map(|data| data.stats.len()) else { return };
        let named = self.data.resynced.len() >= shards && self.node.registry().is_settled();
        if named && !self.data.is_complete_sent {
            self.data.is_complete_sent = true;
            self.cluster.claims_complete(now);
        }
    }

    /// The advertisement of this node's data plane.
    pub fn about(&self) -> About {
        let Some(data) = self.node.data_plane() else { return About::default() };
        let relay = data.listeners.iter().find(|(name, _)| name == RELAY);
        let bound = relay.and_then(|(_, address)| address.parse::<SocketAddr>().ok());
        let RelayAddress { advertise, ip } = self.relay;
        let reached = bound.map(|bound| advertise.unwrap_or(SocketAddr::new(ip, bound.port())));
        About { relay: reached.map(|at| at.to_string()).unwrap_or_default(), shards: data.shards }
    }

    fn on_cluster(&mut self, now: Instant, output: FromCluster) {
        let output = match output {
            FromCluster::Send { to, channel, bytes } => Output::Send { to, channel, bytes },
            FromCluster::Close { peer } => Output::Close { peer },
            FromCluster::Store { token, task } => Output::Store { token, task },
            FromCluster::Put { token, result } => {
                if let Some(put) = self.retained.ended(token) {
                    return self.retained_put(now, put, result);
                }
                if self.entries.ended(token, &result) {
                    return;
                }
                let realm_seq = self.node.publisher().realm_seq();
                let context = (self.node.catalog(), self.wall_ms);
                if self.security.stored(now, context, token, &result, realm_seq) {
                    return;
                }
                self.realms_pending.remove(&token);
                Output::Realm { token, result: result.map(|()| realm_seq) }
            }
            FromCluster::Reset => {
                self.retained.reset();
                self.entries.reset();
                self.security.reset(now);
                return self.forget_realms(now);
            }
            FromCluster::Object(object) if object.kind == Kind::Realm => {
                self.put_in_force(now, &object);
                self.security.follow_realm(now, &object, self.node.publisher().realm_seq());
                return self.hold();
            }
            FromCluster::Object(object) => return self.follow_object(now, &object),
            FromCluster::Peers(peers) => {
                self.marks.use_others(self.cluster.node(), &peers.iter().map(|peer| peer.node).collect());
                return self.node.peers(peers);
            }
            FromCluster::Watch(peers) => return self.node.watch(peers),
            FromCluster::Routes(changes) => {
                changes.iter().for_each(|it| self.marks.route(it.node, it.realm, &it.uri, it.wanted));
                return self.node.remote_routes(now, changes);
            }
            FromCluster::Revoke { realm, policy, uri } => return self.node.revoke(realm, policy, uri),
            FromCluster::Notice(notice) => {
                if let Notice::ClaimsEnded = notice {
                    self.marks.use_node(self.cluster.node(), false);
                }
                if let Notice::Joined { .. } = notice {
                    // Retained topics received while joining are sent before the snapshot too.
                    if self.node.data_plane().is_some() {
                        self.data.unsent = self.retained.unsent();
                    }
                    self.hold();
                }
                Output::Notice(notice)
            }
        };
        self.outputs.push_back(output);
    }

    /// The store was emptied.
    fn forget_realms(&mut self, now: Instant) {
        let stored = self.node.catalog().iter().filter(|entry| entry.origin == Origin::Store);
        let names: Vec<_> = stored.map(|entry| entry.config.name.clone()).collect();
        for name in names {
            self.node.realm_remove(now, &name);
        }
    }

    /// Updates the catalog from a stored object.
    fn put_in_force(&mut self, now: Instant, object: &Object) {
        let bytes = object.resolved().and_then(|value| value.bytes);
        let reason = match bytes.map(|bytes| realm::decode(&object.key, &bytes)) {
            None if self.node.catalog().check_remove(&object.key).is_err() => return,
            None => return self.node.realm_remove(now, &object.key),
            Some(Ok(config)) => match self.node.catalog().check_load(&config) {
                Ok(()) => return self.node.realm_put(now, config),
                // A realm of this node's configuration hides it.
                Err(RealmError::Configured { .. }) => return,
                Err(reason) => reason.to_string(),
            },
            Some(Err(reason)) => reason.to_string(),
        };
        self.log_refusal(format!("realm {:?} is stored and not used: {reason}", object.key));
    }
}

/// How often expired retained events are looked for.
const RETAINED_SWEEP: Duration = Duration::from_secs(10);
/// Pause after the store has refused retained events.
const RETAINED_PAUSE: Duration = Duration::from_secs(1);
/// How soon an uplink without room is looked at again.
const ROOM_RETRY: Duration = Duration::from_millis(2);

/// The relay's name among the listeners of a data plane.
pub const RELAY: &str = "relay";

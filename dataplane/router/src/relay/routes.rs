//! Tells other nodes about this shard's routes directly, ahead of the control planes, and waits until they
//! are in force there. [`crate::routes::provisional`] is the other end.
//!
//! ```text
//! shard ─ mesh ─▶ witness ─ Route ─▶ guest ─ mesh ─▶ every shard of its node
//!       ◀ RouteConfirmed ◀ RouteAck ──────◀ RouteAck
//! ```
//! Only nodes with an open connection and a version that has these frames are waited for. One that takes
//! longer than [`CONFIRM_TIME`] is not waited for again until it has answered.
//!
//! Invariants: all updates for a node take its witness, so those of a shard arrive in order, or that node
//! learns that some are missing. Routes are confirmed in the order of their tokens.

use crate::env::ShardEnv;
use crate::env::nodes::NodeSet;
use crate::mesh::{Item, RouteSource, WitnessItem};
use crate::relay::Relay;
use crate::relay::carry::put;
use crate::relay::frames::Frames;
use crate::relay::lanes::Queued;
use base::ids::{RealmId, ShardId, ShardSet};
use base::log_limiter::LogLimiter;
use identity::Slot;
use model::metrics::Counter;
use model::relay::{BARE_BYTES, Kind, ROUTES_VERSION, RouteUpdate, put_bare};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct RouteExchange {
    /// This shard's routes that are not confirmed yet, by token: the shards whose witnesses wait for nodes.
    awaited: BTreeMap<u64, ShardSet>,
    /// The routes of any shard for which witnesses of this one wait, by the id of the frame.
    sent: BTreeMap<u64, Sent>,
    /// Other nodes' routes that other shards have yet to apply, by token.
    received: BTreeMap<u64, Received>,
    last_id: u64,
    /// Nodes that are not waited for.
    late: NodeSet,
    /// Nodes that were sent [`Kind::RoutesVoid`] and no route since.
    voided: NodeSet,
    log_limiter: LogLimiter<1>,
}

#[derive(Debug)]
struct Sent {
    shard: ShardId,
    token: u64,
    missing: NodeSet,
    deadline: Instant,
}

#[derive(Debug)]
struct Received {
    slot: Slot,
    circuit: u64,
    id: u64,
    missing: ShardSet,
}

impl Relay {
    /// Sends a route to the live nodes. If it wants an acknowledgement, `token` stands for it until
    /// [`Relay::next_confirmed`] returns it.
    pub(crate) fn send_route(
        &mut self,
        env: &mut ShardEnv,
        realm: RealmId,
        update: &RouteUpdate<'_>,
        token: u64,
    ) {
        if self.witnesses.is_empty() {
            return;
        }
        let (packed, token, me) = (update.pack(), update.wants_ack.then_some(token), env.me);
        let mut awaited = self.witnesses.without(me);
        for shard in awaited.iter() {
            let batch = env.mesh(shard);
            let update = batch.put(&packed);
            batch.push(Item::Witness(WitnessItem::Route { realm, update, token }));
        }
        if self.witnesses.contains(me) && self.send_on_witnesses(env, (me, token), realm, &packed) {
            awaited = awaited.with(me);
        }
        if let Some(token) = token.filter(|_| !awaited.is_empty()) {
            self.routes.awaited.insert(token, awaited);
        }
    }

    /// Sends the route of another shard, which waits for an answer if there is a `token`.
    pub(super) fn carry_route(
        &mut self,
        env: &mut ShardEnv,
        (from, token): (ShardId, Option<u64>),
        realm: RealmId,
        packed: &[u8],
    ) {
        if !self.send_on_witnesses(env, (from, token), realm, packed)
            && let Some(token) = token
        {
            env.mesh(from).push(Item::Witness(WitnessItem::RouteConfirmed { token }));
        }
    }

    /// Returns whether a node is waited for.
    fn send_on_witnesses(
        &mut self,
        env: &mut ShardEnv,
        (shard, token): (ShardId, Option<u64>),
        realm: RealmId,
        packed: &[u8],
    ) -> bool {
        self.routes.last_id += 1;
        let (id, mut missing) = (self.routes.last_id, NodeSet::EMPTY);
        for node in env.nodes.connected().iter() {
            // A node that is taken for dead may still use earlier routes, so it gets all updates.
            if self.send_route_to(env, node, (realm, id), shard, packed) && env.nodes.live().contains(node) {
                missing.insert(node);
            }
        }
        let missing = missing.minus(self.routes.late);
        let Some(token) = token.filter(|_| !missing.is_empty()) else { return false };
        let deadline = env.now + CONFIRM_TIME;
        self.routes.sent.insert(id, Sent { shard, token, missing, deadline });
        self.schedule(deadline);
        true
    }

    fn send_route_to(
        &mut self,
        env: &mut ShardEnv,
        node: u16,
        head: (RealmId, u64),
        shard: ShardId,
        packed: &[u8],
    ) -> bool {
        let Some(at) = self.witness_of(node) else { return false };
        if self.open_circuit(at).is_none_or(|(_, circuit)| circuit.version < ROUTES_VERSION) {
            return false;
        }
        let write = |out: &mut Vec<u8>| put(Kind::Route, head, &[shard.0], packed, out);
        if self.lane_send(env, at, BARE_BYTES + 1 + packed.len(), 0, write) == Queued::Yes {
            self.routes.voided.remove(node);
            return true;
        }
        if !self.routes.voided.contains(node) {
            self.routes.voided.insert(node);
            self.lane_send(env, at, 0, 0, |out| put_bare(out, Kind::RoutesVoid, head.1));
        }
        false
    }

    /// Whether no node is waited for to confirm the route of this token.
    pub(crate) fn is_confirmed(&self, token: u64) -> bool {
        !self.routes.awaited.contains_key(&token)
    }

    /// The token of the oldest route, if it waits no longer.
    pub(crate) fn next_confirmed(&mut self) -> Option<u64> {
        let oldest = self.routes.awaited.first_entry().filter(|oldest| oldest.get().is_empty())?;
        Some(oldest.remove_entry().0)
    }

    /// Tells the shards for whose routes this one's witnesses wait no longer.
    pub(crate) fn report_confirmed(&mut self, env: &mut ShardEnv) {
        while let Some(oldest) = self.routes.sent.first_entry().filter(|it| it.get().missing.is_empty()) {
            let Sent { shard, token, .. } = oldest.remove();
            if shard == env.me {
                self.routes.confirmed_by(shard, token);
            } else {
                env.mesh(shard).push(Item::Witness(WitnessItem::RouteConfirmed { token }));
            }
        }
    }

    /// Handles [`Kind::RouteAck`].
    pub(crate) fn route_confirmed(&mut self, lane: usize, id: u64) {
        let Some(node) = self.node_of(lane) else { return };
        self.routes.late.remove(node);
        if let Some(sent) = self.routes.sent.get_mut(&id) {
            sent.missing.remove(node);
        }
    }

    /// Stops waiting for nodes that are late. Returns when to call this and [`Relay::next_confirmed`] again.
    pub(super) fn routes_timeout(&mut self, env: &mut ShardEnv) -> Option<Instant> {
        let routes = &mut self.routes;
        let Sent { missing, deadline, .. } = *routes.sent.first_key_value()?.1;
        if !missing.is_empty() && env.now < deadline {
            return Some(deadline);
        }
        for node in missing.iter() {
            routes.late.insert(node);
            routes.sent.values_mut().for_each(|sent| sent.missing.remove(node));
            env.metrics.count(Counter::RelayRoutesLate);
            if let Some(node) = env.nodes.get(node)
                && routes.log_limiter.admit(env.now, 0).is_some()
            {
                tracing::warn!(
                    node = %node.id,
                    "a node does not confirm new subscriptions and registrations in time, so its first \
                     messages may miss them; check its load and the network"
                );
            }
        }
        Some(env.now)
    }

    /// Notes that a guest has sent the route frame `id`. Returns the shard at its other end.
    pub(crate) fn route_source(&mut self, slot: Slot, id: u64) -> Option<RouteSource> {
        let guest = self.circuits.get_mut(slot)?;
        guest.last_route = id;
        guest.route_source()
    }

    /// Acknowledges a guest's route once the other shards have acknowledged `token`.
    pub(crate) fn confirm_route(&mut self, env: &mut ShardEnv, guest: &Frames, id: u64, token: u64) {
        let received = Received { slot: guest.slot, circuit: guest.id, id, missing: env.others() };
        self.routes.received.insert(token, received);
        self.route_applied(env, token, env.me);
    }

    /// A shard has applied the route of another node. Returns false if `token` stands for none.
    pub(crate) fn route_applied(&mut self, env: &mut ShardEnv, token: u64, shard: ShardId) -> bool {
        let Some(received) = self.routes.received.get_mut(&token) else { return false };
        received.missing = received.missing.without(shard);
        if received.missing.is_empty()
            && let Some(Received { slot, circuit, id, .. }) = self.routes.received.remove(&token)
            && self.circuits.get(slot).is_some_and(|guest| guest.id == circuit)
        {
            self.circuit_reply(env, slot, |out| put_bare(out, Kind::RouteAck, id));
        }
        true
    }
}

impl RouteExchange {
    pub fn unconfirmed(&self) -> usize {
        self.awaited.len() + self.sent.len()
    }

    /// The witnesses of a shard wait no longer for the route of `token`.
    pub fn confirmed_by(&mut self, shard: ShardId, token: u64) {
        if let Some(awaited) = self.awaited.get_mut(&token) {
            *awaited = awaited.without(shard);
        }
    }

    /// The witness of a node has lost its frames, so their acknowledgements will not come.
    pub fn lost(&mut self, node: u16) {
        self.late.remove(node);
        self.sent.values_mut().for_each(|sent| sent.missing.remove(node));
    }
}

/// How long the answer to a SUBSCRIBE, REGISTER or UNREGISTER waits for another node.
const CONFIRM_TIME: Duration = Duration::from_secs(1);

//! Witnesses: of all lanes of this node to another one, one is always connected.
//!
//! It tells the other shards whether the node is reachable, so their idle lanes need not find out. It also
//! carries what every shard tells every node: [routes](super::routes) and MQTT's client ids.
//!
//! Invariants: all shards compute the same witness for a node. A shard that has heard nothing from it takes
//! the node for reachable.

use crate::env::ShardEnv;
use crate::mesh::{Batch, Item, Sighting, WitnessItem};
use crate::relay::carry::put;
use crate::relay::lanes::{LaneState, Queued};
use crate::relay::{Relay, WAKE_HOLD_TIME};
use base::ids::{BootEpoch, NodeId, RealmId, ShardId};
use model::relay::{BARE_BYTES, Kind};

/// The id of a frame with client ids is a token, followed by so many bits for the shard that it is of.
const SHARD_BITS: u32 = 8;

/// The shard that has the witness of a node. Node ids are random, so the witnesses spread over the shards.
pub(super) fn witness_shard(env: &ShardEnv, node: NodeId) -> ShardId {
    ShardId((u128::from_be_bytes(node.0) % env.config.shards as u128) as u8)
}

impl Relay {
    /// The witness of a node, if this shard has it.
    pub(super) fn witness_of(&self, node: u16) -> Option<usize> {
        let at = self.lane_of(node, 0);
        self.lanes.get(at)?.as_ref()?.is_witness.then_some(at)
    }

    /// If a lane that has connected is a witness, tells all shards.
    pub(super) fn report_open(&mut self, env: &mut ShardEnv, at: usize) {
        self.report_sighting(env, at, Sighting::default());
    }

    /// If a lane without a connection is a witness, tells all shards what is new.
    pub(super) fn report_loss(&mut self, env: &mut ShardEnv, at: usize) {
        let Some(lane) = &self.lanes[at] else { return };
        let sighting = Sighting { is_down: !lane.holds(env.now), has_ended: lane.has_ended };
        if sighting != lane.sighting && sighting != Sighting::default() {
            self.report_sighting(env, at, sighting);
        }
    }

    fn report_sighting(&mut self, env: &mut ShardEnv, at: usize, sighting: Sighting) {
        let Some(lane) = self.lanes[at].as_ref().filter(|lane| lane.is_witness) else { return };
        let (epoch, Some(node)) = (lane.epoch, env.nodes.get(lane.node).map(|node| node.id)) else { return };
        for shard in env.others().iter() {
            env.mesh(shard).push(Item::Witness(WitnessItem::Sighted { node, epoch, sighting }));
        }
        self.sighted(env, node, epoch, sighting);
    }

    /// Applies the report of a witness to this shard's lanes.
    fn sighted(&mut self, env: &mut ShardEnv, node: NodeId, epoch: BootEpoch, sighting: Sighting) {
        let (Some(config), Some(node)) = (&self.config, env.nodes.known(node)) else { return };
        let (first, is_open) = (self.lane_of(node, 0), sighting == Sighting::default());
        if is_open {
            self.uninformed.insert(node);
        }
        for at in first..first + config.connections {
            let lane = self.lanes.get_mut(at).and_then(Option::as_mut);
            let Some(lane) = lane.filter(|lane| lane.epoch == epoch) else { continue };
            lane.sighting = sighting;
            if lane.is_standing || lane.is_open() || lane.state == LaneState::Idle {
                continue;
            }
            if is_open {
                (lane.holds_until, lane.has_ended) = (env.now + WAKE_HOLD_TIME, false);
                if let LaneState::Waiting { until } = &mut lane.state {
                    *until = env.now;
                }
            } else if sighting.is_down {
                lane.holds_until = env.now;
            }
            self.schedule_check(env.now);
        }
    }

    #[cold]
    pub(crate) fn witness_item(
        &mut self,
        env: &mut ShardEnv,
        from: ShardId,
        batch: &Batch,
        item: WitnessItem,
    ) {
        match item {
            WitnessItem::Sighted { node, epoch, sighting } => self.sighted(env, node, epoch, sighting),
            WitnessItem::Route { realm, update, token } => {
                self.carry_route(env, (from, token), realm, batch.bytes(update));
            }
            WitnessItem::RouteConfirmed { token } => self.routes.confirmed_by(from, token),
            WitnessItem::ClientIds { node, token, id_claims } => {
                let (index, packed) = (env.nodes.known(node), batch.bytes(id_claims));
                let outcome = index.map(|index| self.carry_client_ids(env, index, (from, token), packed));
                if outcome == Some(Queued::Full) {
                    env.mesh(from).push(Item::Witness(WitnessItem::ClientIdsRefused { node }));
                }
                if outcome != Some(Queued::Yes) {
                    pass_answer(env, node, (from, token), &[]);
                }
            }
            WitnessItem::ClientIdsRefused { node } => {
                env.nodes.known(node).into_iter().for_each(|node| self.uninformed.insert(node));
            }
            WitnessItem::Hold { node, name, on } => self.hold_over_guest(env, node, name, on),
        }
    }

    /// Sends client ids to a node, if its witness is connected now. Unless that is refused here, an answer
    /// comes from the node or from the shard of its witness.
    pub fn send_client_ids(&mut self, env: &mut ShardEnv, node: u16, token: u64, packed: &[u8]) -> Queued {
        let has_lane = self.node_of(self.lane_of(node, 0)).is_some();
        let Some(id) = env.nodes.get(node).filter(|_| has_lane).map(|node| node.id) else {
            return Queued::Down;
        };
        let (witness, me) = (witness_shard(env, id), env.me);
        if witness == me {
            return self.carry_client_ids(env, node, (me, token), packed);
        }
        let batch = env.mesh(witness);
        let id_claims = batch.put(packed);
        batch.push(Item::Witness(WitnessItem::ClientIds { node: id, token, id_claims }));
        Queued::Yes
    }

    fn carry_client_ids(
        &mut self,
        env: &mut ShardEnv,
        node: u16,
        (shard, token): (ShardId, u64),
        packed: &[u8],
    ) -> Queued {
        let Some(at) = self.witness_of(node).filter(|at| self.open_circuit(*at).is_some()) else {
            return Queued::Down;
        };
        let id = token << SHARD_BITS | u64::from(shard.0);
        let put = |out: &mut Vec<u8>| put(Kind::ClientIds, (RealmId(0), id), &[], packed, out);
        self.lane_send(env, at, BARE_BYTES + packed.len(), 0, put)
    }

    /// Handles a node's answer to client ids. Returns the node and the token if they were of this shard, and
    /// passes it on otherwise.
    pub fn client_ids_answered(
        &self,
        env: &mut ShardEnv,
        at: usize,
        id: u64,
        packed: &[u8],
    ) -> Option<(u16, u64)> {
        let (node, shard, token) = (self.node_of(at)?, ShardId(id as u8), id >> SHARD_BITS);
        if shard != env.me && shard.index() < env.config.shards {
            let node = env.nodes.get(node)?.id;
            pass_answer(env, node, (shard, token), packed);
        }
        (shard == env.me).then_some((node, token))
    }
}

fn pass_answer(env: &mut ShardEnv, node: NodeId, (shard, token): (ShardId, u64), packed: &[u8]) {
    if token != 0 || !packed.is_empty() {
        let batch = env.mesh(shard);
        let id_claims = batch.put(packed);
        batch.push(Item::NodeClientIds { node, token, id_claims });
    }
}

//! Requests to pause a connection of another node, because its receiver here reads slowly.
//!
//! A request goes back the way that the messages came. So it needs no new circuit, and no shard can delay it
//! without also delaying those messages.

use crate::env::ShardEnv;
use crate::mesh::{Feeder, Item, LaneName, WitnessItem};
use crate::relay::Relay;
use base::ids::NodeId;
use identity::Slot;
use model::relay::{IDLE_VERSION, Kind, put_with_extra};

impl Relay {
    /// Asks the node of a lane to hold a connection back or release it.
    pub fn hold(&mut self, env: &mut ShardEnv, lane: u32, name: u64, on: bool) {
        self.lane_send(env, lane as usize, 0, 0, |out| put_with_extra(out, Kind::Hold, name, &[on.into()]));
    }

    /// As [`Relay::hold`] for a publisher, whose messages come in over a guest of any shard.
    pub fn hold_publisher(&mut self, env: &mut ShardEnv, lane: u32, name: u64, on: bool) {
        let Some(index) = self.node_of(lane as usize) else { return };
        let Some(node) = env.nodes.get(index).map(|node| node.id) else { return };
        match self.publishers_lane(env, index, name).and_then(|lane| self.hosts.get(lane)) {
            Some(host) if host != env.me => {
                env.mesh(host).push(Item::Witness(WitnessItem::Hold { node, name, on }));
            }
            _ => self.hold_over_guest(env, node, name, on),
        }
    }

    /// Uses the guest that brings the publisher's messages, or this shard's own lane if there is none.
    pub(super) fn hold_over_guest(&mut self, env: &mut ShardEnv, node: NodeId, name: u64, on: bool) {
        let Some(node) = env.nodes.known(node) else { return };
        match self.publishers_lane(env, node, name).and_then(|lane| self.guest_of(lane)) {
            Some(slot) => {
                self.circuit_reply(env, slot, |out| put_with_extra(out, Kind::Hold, name, &[on.into()]));
            }
            None => self.hold(env, self.lane_of(node, 0) as u32, name, on),
        }
    }

    /// The lane that a publisher of another node uses, if both nodes have the same `relay.connections`.
    fn publishers_lane(&self, env: &ShardEnv, node: u16, name: u64) -> Option<LaneName> {
        let Feeder::Here { shard, slot, .. } = Feeder::named(name)? else { return None };
        let lane = self.lane_of(0, slot.0) as u8;
        Some(LaneName { epoch: env.nodes.get(node)?.epoch, shard: shard.0, lane })
    }

    fn guest_of(&self, lane: LaneName) -> Option<Slot> {
        let mut usable = self.circuits.iter().filter(|(_, it)| it.is_open() && it.version >= IDLE_VERSION);
        usable.find(|(_, it)| it.lane.is_some_and(|(name, _)| name == lane)).map(|(slot, _)| slot)
    }
}

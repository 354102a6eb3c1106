//! Frames that carry something for other parts of the shard: queries of the meta API, sessions on connections
//! of other nodes, and answers about MQTT's client ids.
//!
//! For a session, the id of a frame is the number of the tunnel at its node; the extra is one byte,
//! the operation.

use crate::env::ShardEnv;
use crate::mesh::{ToHolder, ToTunnel};
use crate::relay::Relay;
use crate::relay::circuit::Circuit;
use crate::relay::frames::BadFrame;
use crate::relay::lanes::Queued;
use base::ids::RealmId;
use codec::wamp::{Payload, Serializer};
use identity::Slot;
use model::relay::{BARE_BYTES, Content, Frame, Kind};

/// A circuit whose queue exceeds this fraction (one half) carries no frames of sessions. Their connections
/// are closed, and the clients reconnect when there is room.
const CARRIED_QUEUE_PART: usize = 2;

/// A request of another node: the slot and the id of its circuit, and its own number of the request.
pub type GuestRequest = (Slot, u64, u64);

pub(super) fn put(kind: Kind, (realm, id): (RealmId, u64), extra: &[u8], bytes: &[u8], out: &mut Vec<u8>) {
    let payload = Payload { args: Some(bytes), kwargs: None };
    let serializer = Serializer::MsgPack;
    Content { kind, realm, id, uri: "", extra: &[extra], progress: false, serializer, payload }.put(out);
}

pub fn unpack<'a, T>(frame: &Frame<'a>, op: fn(u8) -> Option<T>) -> Result<(T, &'a [u8]), BadFrame> {
    let &[number] = frame.extra else { return Err(BadFrame::Extra) };
    Ok((op(number).ok_or(BadFrame::Extra)?, frame.payload.args.ok_or(BadFrame::Extra)?))
}

impl Relay {
    /// Sends a query to one shard of a node. Returns false if that is impossible.
    pub fn ask(&mut self, env: &mut ShardEnv, node: u16, realm: RealmId, token: u64, packed: &[u8]) -> bool {
        let (at, bytes) = (self.lane_of(node, token as u32), BARE_BYTES + packed.len());
        self.lane_send(env, at, bytes, 0, |out| put(Kind::Ask, (realm, token), &[], packed, out))
            == Queued::Yes
    }

    /// Answers a request of another node if its circuit still exists.
    pub(crate) fn tell(&mut self, env: &mut ShardEnv, kind: Kind, to: GuestRequest, packed: &[u8]) {
        let (slot, circuit, token) = to;
        if self.circuits.get(slot).is_some_and(|guest| guest.id == circuit) {
            self.circuit_reply(env, slot, |out| put(kind, (RealmId(0), token), &[], packed, out));
        }
    }

    /// The circuit of a lane and its slot, if it has an open one.
    pub(super) fn open_circuit(&self, lane: usize) -> Option<(Slot, &Circuit)> {
        let slot = self.lanes.get(lane)?.as_ref()?.open_slot()?;
        Some((slot, self.circuits.get(slot).filter(|circuit| circuit.is_open())?))
    }

    pub fn answer_client_ids(&mut self, env: &mut ShardEnv, to: GuestRequest, packed: &[u8]) {
        self.tell(env, Kind::ClientIds, to, packed);
    }

    /// Sends an operation to a session of another node. Returns false if that is impossible.
    pub fn send_to_holder(
        &mut self,
        env: &mut ShardEnv,
        at: usize,
        tunnel: u64,
        op: ToHolder,
        bytes: &[u8],
    ) -> bool {
        // `Gone` is never refused: its session must learn that the connection is lost.
        let bytes_max = if op == ToHolder::Gone { 0 } else { BARE_BYTES + 1 + bytes.len() };
        let put = |out: &mut Vec<u8>| put(Kind::ToHolder, (RealmId(0), tunnel), &[op as u8], bytes, out);
        self.lane_send(env, at, bytes_max, 0, put) == Queued::Yes
    }

    /// Sends an operation to a connection of another node, by circuit and tunnel. False: that is impossible.
    pub fn send_to_tunnel(
        &mut self,
        env: &mut ShardEnv,
        (slot, circuit, tunnel): (Slot, u64, u64),
        op: ToTunnel,
        bytes: &[u8],
    ) -> bool {
        let queue_max = self.config.as_ref().map_or(0, |config| config.queue_max);
        let Some(guest) = self.circuits.get(slot).filter(|guest| guest.id == circuit) else { return false };
        let waits = guest.queued_bytes();
        if op == ToTunnel::Frames && waits > 0 && waits + bytes.len() > queue_max / CARRIED_QUEUE_PART {
            return false;
        }
        self.circuit_reply(env, slot, |out| {
            put(Kind::ToTunnel, (RealmId(0), tunnel), &[op as u8], bytes, out)
        });
        true
    }
}

//! Hands input from other shards and nodes to its part of the shard.

use crate::Shard;
use crate::conn::away::Carrier;
use crate::mqtt::takeover;
use crate::output::Flow;
use crate::resume::tunnel::Far;
use crate::service::Sessions;
use base::ids::ShardId;
use identity::ConnId;
use model::metrics::Counter;
use model::relay::{self, Kind};
use router::Gathered;
use router::dealer::lost::LostCalls;
use router::mesh::{Batch, Feeder, Item, ToHolder, ToTunnel};
use router::meta::gather::Asker;
use router::relay::Loss;
use router::relay::carry::unpack;
use router::relay::circuit::Role;
use router::relay::frames::{BadFrame, Frames};

impl Shard {
    /// Bytes came on a connection that is no client's.
    #[inline]
    pub(crate) fn receive_from_node(&mut self, conn: ConnId, bytes: &[u8]) -> Flow {
        let cx = self.cx();
        let was_waking = cx.relay.is_waking();
        let frames = cx.relay.receive(&mut cx.env, conn, bytes);
        if !frames.is_empty()
            && let Some(mut circuit) = cx.relay.take_frames(conn.slot)
        {
            let done = circuit.each(&frames, |circuit, frame, rest| self.node_frame(circuit, frame, rest));
            let cx = self.cx();
            cx.relay.put_frames(&mut cx.env, circuit, done);
        }
        let cx = self.cx();
        cx.relay.hold_partial(&mut cx.env, conn);
        if was_waking && !cx.relay.is_waking() {
            takeover::lift_barriers(&mut self.sessions);
        }
        self.end_input();
        self.flow(conn)
    }

    #[inline]
    fn node_frame<'a>(
        &mut self,
        circuit: &mut Frames,
        bytes: &'a [u8],
        rest: &mut &'a [u8],
    ) -> Result<(), BadFrame> {
        let frame = relay::Frame::check(bytes)?;
        let Sessions { router, meta, pushback, .. } = &mut self.sessions;
        router.cx.env.metrics.count(Counter::RelayFramesReceived);
        match (frame.kind, circuit.role) {
            (Kind::Publish, Role::Guest)
                if !rest.is_empty() && router.guest_events(circuit, &frame, rest) => {}
            (Kind::ToHolder, Role::Guest) => {
                let (op, bytes) = unpack(&frame, ToHolder::from_number)?;
                let from = (circuit.slot, circuit.id, frame.id);
                let is_known = self.resumption().guest_to_holder(from, op, bytes);
                // The next frame has another sender.
                self.cx().env.feeder = Feeder::Nobody;
                known(is_known)?;
            }
            (Kind::ToTunnel, Role::Lane(at)) => {
                let (op, bytes) = unpack(&frame, ToTunnel::from_number)?;
                self.resumption().handle_tunnel_message(Far::Lane(at), frame.id, op, bytes);
            }
            (Kind::ClientIds, _) => takeover::claims_from_node(&mut self.sessions, circuit, &frame)?,
            (Kind::Ask, Role::Guest) => {
                let asker = Asker::Node { slot: circuit.slot, circuit: circuit.id, token: frame.id };
                let query = frame.payload.args.ok_or(BadFrame::Extra)?;
                known(meta.asked_by_node(router, asker, frame.realm, query))?;
            }
            // An answer that comes too late finds nobody.
            (Kind::Tell, Role::Lane(at)) => {
                let part = frame.payload.args.ok_or(BadFrame::Extra)?;
                let node = router.cx.relay.node_of(at);
                known(node.is_none_or(|node| meta.answer_from_node(router, node, frame.id, part)))?;
            }
            (Kind::Hold, _) => {
                let &[on] = frame.extra else { return Err(BadFrame::Extra) };
                let shards = router.cx.env.config.shards;
                let is_ours =
                    |it: &Feeder| matches!(it, Feeder::Here { shard, .. } if shard.index() < shards);
                let feeder = Feeder::named(frame.id).filter(is_ours).ok_or(BadFrame::Extra)?;
                pushback.hold_feeder(&mut router.cx, feeder, on != 0);
            }
            _ => router.node_frame(circuit, &frame)?,
        }
        self.sessions.settle();
        Ok(())
    }

    /// Connections to other nodes are gone: whoever waits for something that they carried is told.
    #[cold]
    pub(super) fn handle_losses(&mut self) {
        for loss in std::mem::take(&mut self.cx().relay.losses) {
            let Sessions { router, meta, pushback, .. } = &mut self.sessions;
            match loss {
                Loss::Lane { node, at, calls, error, text } => {
                    let lost = LostCalls::Callee(calls.into_iter(), error, text);
                    router.dealer.lose_calls(&mut router.cx, lost);
                    router.broker.acks_lost(&mut router.cx, node, at);
                    meta.queries_lost(router, node, at);
                    self.resumption().tunnels_lost(at);
                }
                Loss::Guest { slot, circuit, calls } => {
                    pushback.clear_congestion(&mut router.cx, slot);
                    router.abandon_guest(slot, circuit, calls);
                    self.resumption().guest_tunnels_lost(circuit);
                }
                Loss::Circuit { slot } => pushback.clear_congestion(&mut router.cx, slot),
                Loss::Routes(source) => router.void_routes(source),
            }
        }
        self.sessions.router.answer_confirmed();
        self.sessions.settle();
    }

    #[inline]
    pub(crate) fn mesh_batch(&mut self, from: ShardId, batch: &Batch) {
        let mut items = batch.items();
        while !items.is_empty() {
            let Gathered { count, done } = self.sessions.router.mesh_burst(batch, items);
            if done > 0 {
                self.sessions.settle();
            }
            for item in &items[done..count] {
                self.mesh_item(from, batch, item);
                self.sessions.settle();
            }
            items = &items[count..];
        }
    }

    #[inline]
    fn mesh_item(&mut self, from: ShardId, batch: &Batch, item: &Item) {
        let Sessions { router, meta, pushback, .. } = &mut self.sessions;
        match *item {
            Item::ClientIds { token, is_answer, id_claims } => {
                takeover::claims_from_shard(
                    &mut self.sessions,
                    from,
                    token,
                    is_answer,
                    batch.bytes(id_claims),
                );
            }
            Item::NodeClientIds { node, token, id_claims } => {
                let node = router.cx.env.nodes.known(node);
                takeover::answer_from_node(&mut self.sessions, node, token, batch.bytes(id_claims));
            }
            Item::ClientId { token, lookup, id_claim } => {
                takeover::lookup_from_shard(&mut self.sessions, from, token, lookup, batch.bytes(id_claim));
            }
            Item::ToHolder { tunnel, op, bytes } => {
                let carrier = Carrier { shard: from, tunnel };
                self.resumption().handle_for_holder(carrier, op, batch.bytes(bytes));
                self.cx().env.feeder = Feeder::Nobody;
            }
            Item::ToTunnel { tunnel, op, bytes } => {
                let bytes = batch.bytes(bytes);
                self.resumption().handle_tunnel_message(Far::Shard(from), tunnel, op, bytes);
            }
            Item::TransportRequest { .. } | Item::TransportAnswer { .. } => {
                self.transports().mesh_http(from, batch, item);
            }
            Item::Hold { feeder, on } => pushback.hold_feeder(&mut router.cx, feeder, on),
            Item::Ask { realm, token, query } => {
                meta.asked_by_shard(router, from, realm, token, batch.bytes(query));
            }
            Item::Tell { token, part } => meta.answer_from_shard(router, from, token, batch.bytes(part)),
            _ => router.mesh_item(from, batch, item),
        }
    }
}

/// Another node has sent what no node packs, unless `is_known`.
fn known(is_known: bool) -> Result<(), BadFrame> {
    if is_known { Ok(()) } else { Err(BadFrame::Extra) }
}

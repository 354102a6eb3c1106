//! Queries of the meta API and requests to pause, from other shards, other nodes and the control plane.

use crate::service::Sessions;
use base::ids::ShardId;
use identity::Slot;
use model::relay::{Frame, Kind};
use model::security::order::Order;
use model::uplink::ReplyTo;
use router::mesh::{Batch, Feeder, Item};
use router::meta::gather::Asker;
use router::relay::circuit::Role;
use router::relay::frames::{BadFrame, Frames};

/// Handles a frame of another node, or passes it to the router.
#[inline]
pub(crate) fn node_frame<F>(
    sessions: &mut Sessions<F>,
    circuit: &mut Frames,
    frame: &Frame<'_>,
) -> Result<(), BadFrame> {
    let Sessions { router, meta, pushback, .. } = sessions;
    match (frame.kind, circuit.role) {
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
        (Kind::Hold, Role::Guest) => {
            let &[on] = frame.extra else { return Err(BadFrame::Extra) };
            let shards = router.cx.env.config.shards;
            let is_ours =
                |feeder: &Feeder| matches!(feeder, Feeder::Here { shard, .. } if shard.index() < shards);
            let feeder = Feeder::named(frame.id).filter(is_ours).ok_or(BadFrame::Extra)?;
            pushback.hold_feeder(&mut router.cx, feeder, on != 0);
        }
        _ => router.node_frame(circuit, frame)?,
    }
    Ok(())
}

/// Handles an item of another shard, or passes it to the router.
#[inline]
pub(crate) fn mesh_item<F>(sessions: &mut Sessions<F>, from: ShardId, batch: &Batch, item: &Item) {
    let Sessions { router, meta, pushback, .. } = sessions;
    match *item {
        Item::Hold { feeder, on } => pushback.hold_feeder(&mut router.cx, feeder, on),
        Item::Ask { realm, token, query } => {
            meta.asked_by_shard(router, from, realm, token, batch.bytes(query));
        }
        Item::Tell { token, part } => meta.answer_from_shard(router, from, token, batch.bytes(part)),
        _ => router.mesh_item(from, batch, item),
    }
}

pub(crate) fn asked_by_control<F>(sessions: &mut Sessions<F>, to: ReplyTo, order: &Order) {
    sessions.meta.asked_by_control(&mut sessions.router, to, order);
}

pub(crate) fn has_searches<F>(sessions: &Sessions<F>) -> bool {
    !sessions.meta.searches.is_empty()
}

pub(crate) fn continue_searches<F>(sessions: &mut Sessions<F>) {
    sessions.meta.continue_searches(&mut sessions.router);
}

/// Ends the queries that wait for a broken lane.
pub(crate) fn lane_lost<F>(sessions: &mut Sessions<F>, node: u16, lane: usize) {
    sessions.meta.queries_lost(&mut sessions.router, node, lane);
}

/// Resumes those who were paused for a broken connection to another node.
pub(crate) fn circuit_lost<F>(sessions: &mut Sessions<F>, slot: Slot) {
    sessions.pushback.clear_congestion(&mut sessions.router.cx, slot);
}

/// Another node has sent what no node packs, unless `is_known`.
pub(crate) fn known(is_known: bool) -> Result<(), BadFrame> {
    if is_known { Ok(()) } else { Err(BadFrame::Extra) }
}

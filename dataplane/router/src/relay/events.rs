//! Events to other nodes.

use crate::env::ShardEnv;
use crate::env::nodes::NodeSet;
use crate::relay::lanes::Queued;
use crate::relay::{Relay, SCRATCH_KEEP_BYTES_MAX};
use crate::values::extra::Extra;
use crate::values::{Publication, Published};
use bytes::Bytes;
use identity::Slot;
use model::metrics::Counter;
use model::relay::{Kind, Publish, put_bare};

/// Longer frames are shared by several lanes instead of copied to each.
const SHARE_BYTES_MIN: usize = 4_096;

impl Relay {
    /// Sends an event of the session in `slot` to `nodes`. Returns the nodes that accepted it, and one that
    /// did not.
    pub fn publish(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        nodes: NodeSet,
        event: &Publication<'_>,
    ) -> (NodeSet, Option<u16>) {
        let Published { topic, publication, extra, from, payload, .. } = *event.published;
        let frame = Publish {
            realm: event.realm,
            topic,
            subscription: event.subscription,
            publication,
            wants_ack: event.wants_ack,
            extra,
            has_details: !extra.is_empty() && Extra::parse(extra).is_some_and(|extra| extra.has_details()),
            serializer: from,
            payload,
        };
        let one = nodes.only().filter(|_| payload.bytes_len() < SHARE_BYTES_MIN);
        let Some(node) = one else { return self.publish_to_many(env, slot, nodes, &frame) };
        let at = self.lane_of(node, slot.0);
        let outcome = self.lane_send(env, at, frame.bytes_max(), 1, |out| frame.put(out));
        if count_outcome(env, outcome) { (nodes, None) } else { (NodeSet::EMPTY, Some(node)) }
    }

    /// Encodes an event once and sends it to several nodes.
    fn publish_to_many(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        nodes: NodeSet,
        frame: &Publish<'_>,
    ) -> (NodeSet, Option<u16>) {
        let mut scratch = std::mem::take(&mut self.scratch);
        scratch.clear();
        frame.put(&mut scratch);
        let shared = (scratch.len() >= SHARE_BYTES_MIN).then(|| Bytes::from(std::mem::take(&mut scratch)));
        let (mut taken, mut refused) = (NodeSet::EMPTY, None);
        for node in nodes.iter() {
            let at = self.lane_of(node, slot.0);
            let outcome = match &shared {
                Some(frame) => self.lane_share(env, at, frame, nodes.len()),
                None => self.lane_send(env, at, scratch.len(), 1, |out| out.extend_from_slice(&scratch)),
            };
            if count_outcome(env, outcome) {
                taken.insert(node);
            } else {
                refused = Some(node);
            }
        }
        scratch.shrink_to(SCRATCH_KEEP_BYTES_MAX);
        self.scratch = scratch;
        (taken, refused)
    }

    pub fn acknowledge(&mut self, env: &mut ShardEnv, slot: Slot, publication: u64) {
        self.circuit_reply(env, slot, |out| put_bare(out, Kind::PublishAck, publication));
    }
}

/// Counts the result of sending an event. Returns whether it was sent.
#[inline]
fn count_outcome(env: &mut ShardEnv, outcome: Queued) -> bool {
    env.metrics.count(match outcome {
        Queued::Yes => Counter::RelayHops,
        Queued::Full => Counter::DroppedRelayFull,
        Queued::Down => Counter::DroppedRelayDown,
    });
    outcome == Queued::Yes
}

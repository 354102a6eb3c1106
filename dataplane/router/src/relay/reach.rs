//! Tells the control plane which data planes this shard can reach.
//!
//! If only the control plane of a node is down, the others keep sending to its data plane as long as they
//! reach it. So a connection that breaks and reopens at once must not count, while the loss of a data plane
//! must show within moments. Only lanes that are always connected count, and the control plane joins the
//! reports of all shards.
//! ```text
//! open ── broken ──▶ still reachable ── open again ──▶ reachable
//!   └ silent for SILENCE_MAX   └ refused, or HOLD_TIME over
//!        └───────────────────────┴──▶ unreachable ── open ──▶ reachable
//! ```

use crate::env::ShardEnv;
use crate::relay::Relay;
use crate::uplink::FeedUp;

impl Relay {
    /// Whether the lane to a node for a key has lost its connection, or failed to get one, and tries again.
    #[inline]
    pub(crate) fn is_reconnecting(&self, node: u16, key: u32) -> bool {
        let lane = self.lanes.get(self.lane_of(node, key)).and_then(Option::as_ref);
        lane.is_some_and(|lane| lane.failures > 0)
    }

    /// Whether that lane has no connection, and the node's port is closed or its witness has given up.
    #[inline]
    pub(crate) fn is_unreachable(&self, node: u16, key: u32) -> bool {
        let lane = self.lanes.get(self.lane_of(node, key)).and_then(Option::as_ref);
        lane.is_some_and(|it| !it.is_open() && (it.has_ended || it.sighting.has_ended || it.sighting.is_down))
    }

    /// Starts over with a new circuit to the control plane, which will send a new list of nodes to watch.
    pub(crate) fn restart_reach_reports(&mut self, env: &mut ShardEnv) {
        env.nodes.watch(&[]);
        self.reach_changed = self.config.is_some();
    }

    /// The reachable data planes, if they have changed.
    pub(crate) fn next_reach_report(&mut self, env: &mut ShardEnv) -> Option<FeedUp> {
        if !std::mem::take(&mut self.reach_changed) {
            return None;
        }
        let lanes = self.lanes.iter().flatten().filter(|lane| lane.is_reachable);
        let mut nodes: Vec<_> =
            lanes.filter_map(|lane| Some((env.nodes.get(lane.node)?.id, lane.epoch))).collect();
        // The lanes to a node are adjacent.
        nodes.dedup();
        Some(FeedUp::Reached { shard: env.me, nodes })
    }
}

//! Measures how long live nodes were out of reach. Pure.

use base::ids::NodeId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The nodes that are out of reach.
#[derive(Debug, Default)]
pub struct Partitions {
    /// Since when, and the epoch of its control plane at that time.
    rows: BTreeMap<NodeId, (Instant, u64)>,
}

impl Partitions {
    /// Takes whether a node is out of reach. Returns for how long it was, when it has just come back without
    /// a restart.
    pub fn look(&mut self, now: Instant, node: NodeId, life: u64, is_away: bool) -> Option<Duration> {
        if is_away {
            self.rows.entry(node).or_insert((now, life));
            return None;
        }
        let (since, before) = self.rows.remove(&node)?;
        (before == life).then(|| now.saturating_duration_since(since))
    }

    pub fn forget(&mut self, node: NodeId) {
        self.rows.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_was_not_started_again_was_cut_off() {
        let (mut cuts, start, node) = (Partitions::default(), Instant::now(), NodeId([1; 16]));
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(cuts.look(at(0), node, 1, false), None, "a new node");
        assert_eq!((cuts.look(at(1), node, 1, true), cuts.look(at(2), node, 1, true)), (None, None));
        assert_eq!(cuts.look(at(9), node, 1, false), Some(Duration::from_secs(8)));
        assert_eq!(cuts.look(at(9), node, 1, false), None, "told once");
        cuts.look(at(10), node, 1, true);
        assert_eq!(cuts.look(at(20), node, 2, false), None, "it had crashed");
        cuts.look(at(21), node, 2, true);
        cuts.forget(node);
        assert_eq!(cuts.look(at(22), node, 2, false), None);
    }
}

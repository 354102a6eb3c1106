//! `[consensus]`: the few nodes that decide over locks, consistent names and keys.

use super::kind::Kind::{Boolean, Integer, Time};
use super::kind::{HOUR, MINUTE, ms};
use super::reader::Source;
use super::table::table;
use super::units;
use std::time::Duration;

table! {
    /// The consensus core: the Raft group behind locks, consistent names and the `raft` store.
    ///
    /// A cluster has no consensus core until you set `bootstrap_expect`. Calls and events never wait for it.
    "[consensus]" Consensus {
        /// Number of nodes that form the consensus core once they see each other; set the same value on each.
        /// Use 3 for a cluster of three, and 1 for a standalone node. With 0, the node only joins an existing
        /// consensus core.
        ///
        /// The value must be more than half the number of nodes that set it. Otherwise each side of a network
        /// split could form its own consensus core.
        bootstrap_expect: u8 = 0, Integer(0, 9), Control;
        /// Whether this node may become a voter or a standby; `roles` must have `"voter"` too. Its clients
        /// can use locks, names and the `raft` store either way.
        eligible: bool = true, Boolean, Control;
        /// Nodes with a lower number become voters first, within the spread over `cluster.failure_domain`.
        priority: u32 = 100, Integer(0, 1_000_000), Control;
        /// Maximum number of voters: 1, 3 or 5. The leader's value applies.
        ///
        /// Five survive two failures at once. An even number survives no more than the odd one below it.
        voters_max: u8 = 5, Integer(1, 5), Control;
        /// Maximum number of standbys, which keep the log without voting and can replace a voter. The
        /// leader's value applies.
        standbys_max: u8 = 4, Integer(0, 4), Control;
        /// Time between two heartbeats of the leader. At most a third of `election_timeout`.
        heartbeat: Duration = "250ms", Time(ms(10), MINUTE), Control;
        /// A voter that does not hear from a leader for this long, plus a random delay, starts an election.
        ///
        /// Raise it between sites, and on disks that take long to flush.
        election_timeout: Duration = "1s", Time(ms(50), MINUTE), Control;
        /// How long the expected nodes must see the same set of nodes before they form the consensus core.
        bootstrap_window: Duration = "2s", Time(ms(10), HOUR), Control;
        /// How long the leader waits after a node joins or leaves before it changes voters and standbys.
        reconcile_debounce: Duration = "2s", Time(ms(10), HOUR), Control;
        /// How long a request waits for a majority before it fails.
        ///
        /// Long enough for two elections.
        request_timeout: Duration = "5s", Time(ms(100), MINUTE), Control;
        /// Number of Raft log entries after which the log is compacted into a snapshot.
        snapshot_entries: u32 = 8192, Integer(16, 1_000_000), Control;
    }
}

impl Consensus {
    /// Records the broken rules between its values.
    pub(super) fn check(&self, is_clustered: bool, source: &Source<'_>) {
        let section = source.section(Self::TABLE);
        let expected = self.bootstrap_expect.to_string();
        if self.bootstrap_expect > 0 && !self.eligible {
            section.refuse("bootstrap_expect", expected, "0 while consensus.eligible is false");
        } else if self.bootstrap_expect > 1 && !is_clustered {
            section.refuse("bootstrap_expect", expected, "0 or 1 while cluster.discovery is \"none\"");
        }
        if self.voters_max.is_multiple_of(2) {
            section.refuse("voters_max", self.voters_max.to_string(), "1, 3 or 5");
        }
        if self.heartbeat * 3 > self.election_timeout {
            let (found, timeout) = (units::Time(self.heartbeat), units::Time(self.election_timeout));
            let allowed = format!("at most a third of consensus.election_timeout, which is {timeout}");
            section.refuse_beside("heartbeat", &[(section, "election_timeout")], found.to_string(), allowed);
        }
    }
}

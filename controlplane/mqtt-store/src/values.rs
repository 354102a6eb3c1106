//! Settings and reports of the inbox.

use base::ids::{NodeId, RealmId};
pub use model::config::WhenFull;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// 1 or 2, and equal on all nodes.
    pub copies: u8,
    /// In the cluster.
    pub sessions_max: usize,
    pub filters_max: usize,
    pub queue_messages_max: usize,
    pub queue_bytes_max: u64,
    /// All messages on this node, copies included. Names with filters, and wills, may each take as much
    /// again.
    pub total_bytes_max: u64,
    pub queue_age_max: Duration,
    /// The maximum lifetime of a session without a connection.
    pub expiry_max: Duration,
    pub when_full: WhenFull,
    /// Absence of a node before others take its place as owner or copy.
    pub stand_in_after: Duration,
    /// Absence of an owner before its clients get new sessions.
    pub owner_wait: Duration,
}

impl Settings {
    /// The bound of the directory, and that of this node's wills.
    pub(super) fn table_bytes_max(&self) -> u64 {
        self.total_bytes_max.max(1 << 20)
    }
}

impl Default for Settings {
    fn default() -> Self {
        const WEEK: Duration = Duration::from_secs(7 * 24 * 3_600);
        Self {
            copies: 1,
            sessions_max: 1_000_000,
            filters_max: 10_000,
            queue_messages_max: 100_000,
            queue_bytes_max: 64 << 20,
            total_bytes_max: 1 << 30,
            queue_age_max: WEEK,
            expiry_max: WEEK,
            when_full: WhenFull::DropOldest,
            stand_in_after: Duration::from_secs(4),
            owner_wait: Duration::from_secs(300),
        }
    }
}

/// One transaction: keys with their new values. None deletes.
pub type Write = Vec<(Vec<u8>, Option<Vec<u8>>)>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    pub realm: RealmId,
    pub client: String,
    pub user: String,
    pub owner: NodeId,
    pub copy: Option<NodeId>,
    /// Each with its QoS.
    pub filters: Vec<(String, u8)>,
    /// Known on the owner only.
    pub queue: Option<Queue>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct Queue {
    pub is_connected: bool,
    pub messages: usize,
    pub bytes: u64,
    pub unacknowledged: usize,
    pub dropped: u64,
    pub expires_ms: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Status {
    /// In the cluster. All other figures are of this node.
    pub sessions: u64,
    pub owned: u64,
    pub connected: u64,
    /// Mailboxes held for other nodes.
    pub copies: u64,
    /// Own mailboxes that lack the second copy that the settings ask for.
    pub short_of_copies: u64,
    /// Connected sessions that have messages and have acknowledged none for a minute.
    pub stalled: u64,
    /// Messages that wait for clients and groups.
    pub queued: u64,
    /// Messages on their way to another mailbox.
    pub forwarding: u64,
    /// Counts against [`Settings::total_bytes_max`].
    pub bytes: u64,
    pub counters: Counters,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Counters {
    pub deposited: u64,
    pub delivered: u64,
    pub refused: u64,
    pub dropped_full: u64,
    pub dropped_expired: u64,
    /// Their session or group has ended.
    pub dropped_ended: u64,
    /// Too large for their client, or not permitted.
    pub dropped_skipped: u64,
    pub sessions_expired: u64,
    /// No node had their data any more.
    pub sessions_lost: u64,
    pub handed_over: u64,
    pub stood_in: u64,
    pub wills: u64,
    pub records_damaged: u64,
    pub frames_refused: u64,
}

/// Milliseconds, capped so that sums of times cannot overflow.
pub fn ms(duration: Duration) -> u64 {
    duration.as_millis().min(1 << 48) as u64
}

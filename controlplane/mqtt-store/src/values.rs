//! Settings and reports of the persistent sessions.

use base::ids::{NodeId, RealmId};
pub use model::config::WhenFull;
use model::inbox::Body;
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// For `mqtt-legacy`: 1 or 2, and equal on all nodes.
    pub copies: u8,
    /// In the cluster.
    pub sessions_max: usize,
    pub filters_max: usize,
    pub queue_messages_max: usize,
    pub queue_bytes_max: u64,
    /// This node's share of all messages. Names, filters and wills may take as much again.
    pub total_bytes_max: u64,
    pub queue_age_max: Duration,
    /// The maximum lifetime of a session without a connection.
    pub expiry_max: Duration,
    pub when_full: WhenFull,
    /// Absence of a node before its connections count as broken.
    pub stand_in_after: Duration,
    /// Absence of a node before the others go on without its data.
    pub owner_wait: Duration,
}

impl Settings {
    /// The bound of names, filters and wills.
    pub fn table_bytes_max(&self) -> u64 {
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

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Listed {
    pub realm: RealmId,
    pub client: String,
    pub user: String,
    /// The leader of its partition, and another voter.
    pub owner: NodeId,
    pub copy: Option<NodeId>,
    /// Each with its QoS.
    pub filters: Vec<(String, u8)>,
    /// None: the leader does not answer.
    pub queue: Option<Queue>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Queue {
    pub is_connected: bool,
    pub messages: usize,
    pub bytes: u64,
    pub unacknowledged: usize,
    pub dropped: u64,
    pub expires_ms: Option<u64>,
}

/// A message that waits for a session, as operators see it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Queued {
    /// It has a packet id, and waits for its acknowledgement.
    pub is_sent: bool,
    pub qos: u8,
    pub expires_ms: u64,
    /// The length of the whole body.
    pub bytes: u32,
    /// Only the beginning of a long one; empty if it cannot be read.
    pub body: Body,
}

/// Consecutive messages of a session.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct QueuePage {
    pub messages: Vec<Queued>,
    pub has_more: bool,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Status {
    /// In the cluster. All other figures are of the partitions that this node leads, unless they say
    /// otherwise.
    pub sessions: u64,
    pub owned: u64,
    pub connected: u64,
    /// Sessions in the replicas that this node does not lead.
    pub copies: u64,
    /// Sessions whose partition lacks a working replica.
    pub short_of_copies: u64,
    /// Connected sessions that have messages and have acknowledged none for a minute.
    pub stalled: u64,
    /// Messages that wait for clients and groups.
    pub queued: u64,
    /// Messages on their way to another partition.
    pub forwarding: u64,
    /// Of all replicas; counts against [`Settings::total_bytes_max`].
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

impl Counters {
    pub fn add(&mut self, more: &Self) {
        self.deposited += more.deposited;
        self.delivered += more.delivered;
        self.refused += more.refused;
        self.dropped_full += more.dropped_full;
        self.dropped_expired += more.dropped_expired;
        self.dropped_ended += more.dropped_ended;
        self.dropped_skipped += more.dropped_skipped;
        self.sessions_expired += more.sessions_expired;
        self.sessions_lost += more.sessions_lost;
        self.handed_over += more.handed_over;
        self.stood_in += more.stood_in;
        self.wills += more.wills;
        self.records_damaged += more.records_damaged;
        self.frames_refused += more.frames_refused;
    }
}

/// Milliseconds, capped so that sums of times cannot overflow.
pub fn ms(duration: Duration) -> u64 {
    duration.as_millis().min(1 << 48) as u64
}

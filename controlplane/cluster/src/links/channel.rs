//! The channels that share a link between control planes.

use base::labels;

labels! {
    /// The purpose of a frame. Frames of one channel arrive in order; [`Channel::Swim`] overtakes the others.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
    #[repr(u8)]
    pub enum Channel {
        /// Broadcast of stored objects.
        Broadcast = "broadcast" as 1,
        /// Routes of nodes.
        Claims = "claims" as 2,
        /// Anti-entropy of stored objects.
        Exchange = "exchange" as 3,
        /// Membership packets that UDP may lose.
        Swim = "swim" as 4,
        /// Announcements of the horizon before which tombstones are collected.
        Horizon = "floor" as 5,
        /// The Raft group, names, locks and stores.
        Coordination = "coordination" as 6,
        /// Persistent MQTT sessions, while the cluster has a node of release 0.1.0.
        Inbox = "mqtt" as 7,
        /// The Raft partitions and their clients.
        Partitions = "partitions" as 8,
        /// Frames of two other nodes that have no working link.
        Detour = "detour" as 9,
        /// The roles and tags of the sender.
        Profile = "profile" as 10,
    }
}

impl Channel {
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|channel| *channel as u8 == number)
    }

    /// Index into tables of counters.
    pub const fn index(self) -> usize {
        self as usize - 1
    }

    /// Its frames are small and overtake others.
    pub const fn is_urgent(self) -> bool {
        matches!(self, Self::Swim)
    }
}

/// Longest frame of any channel.
pub const FRAME_BYTES_MAX: usize = 1 << 20;

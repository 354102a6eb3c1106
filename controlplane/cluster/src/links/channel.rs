//! The channels that share a link between control planes.

use base::labels;

labels! {
    /// The purpose of a frame. Frames of one channel arrive in order; [`Channel::Swim`] overtakes the others.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
    #[repr(u8)]
    pub enum Channel {
        /// Broadcast of stored objects.
        Broadcast(1) = "broadcast",
        /// Routes of nodes.
        Claims(2) = "claims",
        /// Anti-entropy of stored objects.
        Exchange(3) = "exchange",
        /// Membership packets that UDP may lose.
        Swim(4) = "swim",
        /// Announcements of the horizon before which tombstones are collected.
        Horizon(5) = "floor",
        /// The Raft group, names, locks and stores.
        Coordination(6) = "coordination",
        /// Persistent MQTT sessions and their messages.
        Inbox(7) = "mqtt",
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

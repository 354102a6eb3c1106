//! Why a membership packet is dropped.

use base::labels;

labels! {
    /// Why a packet was dropped.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum DropReason {
        /// Not a packet of a Signalbox node.
        Foreign = "foreign",
        Version = "version",
        Env = "env",
        Key = "key",
        Malformed = "malformed",
        Replayed = "replayed",
        /// No common protocol version.
        Incompatible = "incompatible",
        /// Sent by another process with our node id.
        Own = "own",
        /// There are [`super::member::MEMBERS_MAX`] members, and none can make room.
        Full = "full",
    }
}

impl DropReason {
    /// Explanation and advice for the log.
    pub const fn advice(self) -> &'static str {
        match self {
            Self::Foreign => "it is no packet of a Signalbox node; keep strangers away from cluster.address",
            Self::Version => "its packet version is not ours; run versions of Signalbox that go together",
            Self::Env => "it belongs to another cluster.env; set the same env on all nodes of a cluster",
            Self::Key => "no key opens it; put the same keys into cluster.key_file on all nodes",
            Self::Malformed => "its content makes no sense; is a node of the cluster damaged?",
            Self::Replayed => "it was seen before or is too old; somebody may be sending recorded packets",
            Self::Incompatible => {
                "it speaks no protocol version that this node speaks; upgrade the older one"
            }
            Self::Own => "it has our own node id; a data folder must not be used by two nodes",
            Self::Full => "the cluster is full; stop a node, or forget nodes that are down for good",
        }
    }
}

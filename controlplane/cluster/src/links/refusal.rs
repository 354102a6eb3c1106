//! Why a connection between control planes is refused, and why a link goes down.

use base::labels;
use model::noise::NoiseError;

labels! {
    /// Why a connection was refused, by us or by the peer.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Refusal {
        /// It does not speak this protocol.
        Foreign = "foreign",
        /// Another format of the handshake.
        Format = "format",
        Env = "env",
        Key = "key",
        /// No protocol version in common.
        Incompatible = "incompatible",
        /// It has our node id.
        Own = "own",
        /// Another node than the one that was dialled answered.
        Stranger = "stranger",
        /// The wrong side dialled.
        Turn = "turn",
        /// It belongs to an earlier epoch of the node, or a later connection exists.
        Stale = "stale",
        /// The node is not a live member.
        Unknown = "unknown",
        /// The handshake took too long.
        Slow = "slow",
        /// Too many handshakes, or too many nodes.
        Full = "full",
        Malformed = "malformed",
    }
}

impl Refusal {
    /// Explanation and advice for the log.
    pub const fn advice(self) -> &'static str {
        match self {
            Self::Foreign => "it speaks another protocol; keep strangers away from cluster.address",
            Self::Format => "its handshake has another format; run versions of Signalbox that go together",
            Self::Env => "it belongs to another cluster.env; set the same env on all nodes of a cluster",
            Self::Key => {
                "the first key of the one that dials is not a key of the other; put the same keys into \
                 cluster.key_file on all nodes"
            }
            Self::Incompatible => "the two have no protocol version in common; upgrade the older one",
            Self::Own => "it has our own node id; a data folder must not be used by two nodes",
            Self::Stranger => {
                "another node answers at the address of a member; check cluster.advertise and \
                 address translation"
            }
            Self::Turn => "the node with the smaller id dials; is a node of the cluster damaged?",
            Self::Stale => "a later life of the node or a later connection is known; it goes away by itself",
            Self::Unknown => {
                "membership does not know it as living; can UDP packets pass between the two in \
                 both directions?"
            }
            Self::Slow => "the handshake took too long; is the network or the node overloaded?",
            Self::Full => "there are too many at a time; forget nodes that are gone for good",
            Self::Malformed => "what it sent makes no sense; is a node of the cluster damaged?",
        }
    }
}

impl From<NoiseError> for Refusal {
    fn from(error: NoiseError) -> Self {
        use model::noise::Refusal as Sent;
        match error {
            NoiseError::Foreign => Self::Foreign,
            NoiseError::Format(_) | NoiseError::Refused(Sent::Format) => Self::Format,
            NoiseError::Env | NoiseError::Refused(Sent::Env) => Self::Env,
            NoiseError::UnknownKey | NoiseError::Refused(Sent::Key) => Self::Key,
            NoiseError::Refused(Sent::Version) => Self::Incompatible,
            NoiseError::Refused(Sent::Identity) => Self::Stranger,
            NoiseError::Refused(Sent::Other) => Self::Unknown,
            NoiseError::Authentic | NoiseError::Length | NoiseError::Turn => Self::Malformed,
        }
    }
}

/// Why a link is down.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DownReason {
    #[error("the peer closed it")]
    Closed,
    #[error("the connection failed")]
    Failed,
    #[error("the peer was silent for too long")]
    Silent,
    #[error("the peer sent what makes no sense: {0}")]
    Violation(&'static str),
    #[error("a later connection takes its place")]
    Replaced,
    #[error("membership says that the node is gone")]
    Gone,
    #[error("the node was started again")]
    Renewed,
    #[error("it was asked for")]
    Asked,
}

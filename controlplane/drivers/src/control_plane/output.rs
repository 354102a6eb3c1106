//! Outputs of the control plane, and the reasons why a node is not ready.

use crate::node::{Output as FromNode, Unready};
use base::ids::NodeId;
use bytes::Bytes;
use cluster::links::Channel;
use cluster::{Notice, Waiting};
use store::db::StoreError;
use store::db::task::{StoreTask, Token};

#[derive(Debug)]
pub enum Output {
    /// An output of the node.
    Node(FromNode),
    /// Send a frame over the link to another node.
    Send { to: NodeId, channel: Channel, bytes: Bytes },
    /// Close the link to another node.
    Close { peer: NodeId },
    /// Give the store a task.
    Store { token: Token, task: StoreTask },
    /// The result of a realm change by this node, with its number once in force.
    Realm { token: Token, result: Result<u64, StoreError> },
    /// About an order: see [`super::ControlPlane::order`].
    Security(security::Output),
    /// An event for the log.
    Notice(Notice),
}

/// Why the node is not ready.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotReady {
    #[error(transparent)]
    Joining(#[from] Waiting),
    #[error("the node has left the cluster")]
    Left,
    #[error("the cluster is full and refuses this node")]
    Refused,
    #[error("the node was away for too long and is fetching all objects again")]
    Refetching,
    #[error("loading the security files")]
    Files,
    #[error("no node with the role \"storage\" has been found yet; start one, or check cluster.seeds")]
    NoStorage,
    #[error(transparent)]
    Node(#[from] Unready),
}

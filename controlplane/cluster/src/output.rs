//! The coordinator's commands to its driver.

use crate::links::Channel;
use base::ids::{Match, NodeId, RealmId};
use bytes::Bytes;
use model::uplink::{Peer, RouteChange};
use std::time::Duration;
use store::db::StoreError;
use store::db::task::{StoreTask, Token};
use store::record::Object;

#[derive(Debug)]
pub enum Output {
    /// Sends a frame to a linked peer. A frame that cannot be queued is lost; the protocols recover.
    Send {
        to: NodeId,
        channel: Channel,
        bytes: Bytes,
    },
    /// Closes the link of a peer that violates the protocol.
    Close {
        peer: NodeId,
    },
    /// Work for the store, to be done in order and answered in order with
    /// [`Coordinator::stored`](super::Coordinator::stored).
    Store {
        token: Token,
        task: StoreTask,
    },
    /// The outcome of a put or deletion by this node.
    Put {
        token: Token,
        result: Result<(), StoreError>,
    },
    /// All objects were discarded because this node had been away for too long. They come back one by one.
    Reset,
    /// An object changed; the node puts it in force.
    Object(Object),
    /// All nodes that the data plane may send to.
    Peers(Vec<Peer>),
    /// All nodes that are down; the data plane probes whether their data planes are alive.
    Watch(Vec<Peer>),
    /// Changed routes of other nodes, for the data plane.
    Routes(Vec<RouteChange>),
    /// Another node's registration takes precedence over this one.
    Revoke {
        realm: RealmId,
        policy: Match,
        uri: String,
    },
    Notice(Notice),
}

/// An event that the control plane acts on or logs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notice {
    /// The node may serve, `after` this time and `without` the state of some nodes.
    Joined { after: Duration, members: usize, without: Vec<NodeId> },
    /// The data plane did not come back in time; its claims have ended.
    ClaimsEnded,
    /// The store refused a record of another node.
    Refused { reason: String },
}

//! The cluster and its consensus core, as one node sees them.

use model::roles::Roles;
use serde::{Deserialize, Serialize};

/// The roles of a node of release 0.1.0, which names none.
pub(super) fn all_roles() -> Vec<String> {
    Roles::NAMES.map(str::to_owned).into()
}

json_types! {
    [derive(Default, Serialize, Deserialize), serde(default), schemars(!default)]

    struct Cluster: Component {
        configured: bool,
        nodes: Vec<Node>,
        note?: String,
        #[serde(flatten)] membership: Option<Membership>,
        #[serde(skip_deserializing)] #[schemars(!skip_deserializing)]
        consensus: Consensus,
    }
    struct Membership {
        env: String,
        local: String,
        health_score: u32,
        waiting_for: Option<String>,
        waiting_seconds: Option<u64>,
        without: Vec<String>,
        clock_ahead_ms: Option<i64>,
        clocks: String,
        objects: Objects,
        claims: Routes,
        cuts: u64,
        cut_seconds: u64,
        exchange: Exchanges,
        broadcast: Broadcasts,
        relays: Relays,
    }
    struct Objects { records: u64, digest: String }
    struct Routes {
        version: u64,
        routes: usize,
        remote_routes: usize,
        digest: String,
        messages_sent: u64,
        bytes_sent: u64,
        changes: u64,
        pulls: u64,
        gaps: u64,
        revoked: u64,
    }
    struct Exchanges {
        enabled: bool,
        running_with: Option<String>,
        queued: usize,
        inbound: usize,
        begun: u64,
        ended: u64,
        aborted: u64,
        divergent: u64,
        repaired: u64,
        sent: u64,
        refused: u64,
        bytes_in: u64,
        bytes_out: u64,
        held: u64,
        too_busy: u64,
    }
    struct Broadcasts {
        peers: usize,
        eager: usize,
        missing: usize,
        sent: u64,
        delivered: u64,
        duplicates: u64,
        merged: u64,
        refused: u64,
        dropped: u64,
    }
    /// Connections of the data plane to other nodes: those that are open, and those that cannot be made.
    struct Relays { open: u64, missing: u64 }

    struct Node: Component {
        id: String,
        address: String,
        state: NodeState,
        pid: u32,
        protocol: Vec<u16>,
        version: String,
        failure_domain: String,
        /// Empty for a seed.
        #[serde(default = "all_roles")] roles: Vec<String>,
        tags: Vec<String>,
        boot_epoch: String,
        store_epoch: String,
        generation: u32,
        relay: Option<String>,
        data_epoch: Option<String>,
        shards: Option<u8>,
        routes: usize,
        #[serde(flatten)] peer: Option<Peer>,
        #[serde(flatten, skip_deserializing)] #[schemars(!skip_deserializing)]
        consensus: Option<NodeRole>,
    }
    enum NodeState { Alive, Suspect, Down, Left }
    struct Peer {
        state_seconds: u64,
        relay_connected: bool,
        link_seconds: Option<u64>,
        rtt_ms: Option<f64>,
        clock_ms: Option<i64>,
        synced_seconds: Option<u64>,
        exchange_owed: bool,
        routes_whole: bool,
        /// The link does not work, and Raft traffic goes through this node.
        detour_through: Option<String>,
    }

    struct Conflicts { conflicts: Vec<Conflict>, total: u64, competing: u64 }
    struct Conflict: Component {
        r#type: String,
        name: String,
        found_ms: u64,
        siblings: Vec<Sibling>,
        rule: String,
        used: Wrote,
    }
    struct Sibling { node: String, store_epoch: String, stamp_ms: u64, wrote: Wrote }
    enum Wrote { Value, Deletion }

    struct Joining { asked: Vec<String> }
    /// `left` is false while replicas are still moving; ask again to wait for them.
    struct Left { left: bool, kept_sessions: u64, kept_messages: u64 }
    struct Forgotten { forgotten: String }
}

json_types! {
    [derive(Default, Serialize)]

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct JoinTarget {
        /// Host and port of the other node's `cluster.address`.
        target: String,
    }
    struct Member { id: String, state: NodeState }

    struct Consensus: Component {
        node: String,
        role: ConsensusRole,
        note?: &'static str,
        #[serde(flatten)] raft_group: Option<RaftGroup>,
    }
    enum ConsensusRole { Off, Leader, Voter, Standby, Client }
    struct RaftGroup {
        core: Option<String>,
        leader: Option<String>,
        term: u64,
        commit_index: u64,
        applied_index: u64,
        last_index: u64,
        snapshot_index: u64,
        snapshot_bytes: u64,
        lag: u64,
        last_contact_ms: Option<u64>,
        voters: usize,
        members: Vec<RaftMember>,
        problem: Option<String>,
        disk_error: Option<String>,
    }
    struct RaftMember { node: String, role: ConsensusRole, linked: bool, lag: Option<u64> }
    struct NodeRole { consensus_role: ConsensusRole, consensus_lag: Option<u64> }
}

json_types! {
    [derive(Default, Serialize, Deserialize), serde(default), schemars(!default)]

    struct Rebalancing {
        /// The nodes differ by at most a twentieth of their mean, or none is above the rounded-up mean.
        even: bool,
        /// Nodes with more sessions send some away.
        keep: u64,
        /// How long this step takes.
        step_ms: u64,
        /// The nodes of the pool.
        nodes: Vec<NodeSessions>,
        /// All pools of tagged nodes. A pool is named by those tags of its nodes that realms are bound to.
        pools: Vec<String>,
    }
    struct NodeSessions {
        /// Names the node, as in `/cluster`.
        data_epoch: String,
        sessions: u64,
        /// The sessions that it ends in this step.
        leaving: u64,
    }
}

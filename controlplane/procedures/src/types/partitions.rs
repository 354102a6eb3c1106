//! The partitions of a cluster, as one node sees them.

use serde::{Deserialize, Serialize};

json_types! {
    [derive(Default, Serialize, Deserialize), serde(default), schemars(!default)]

    struct Partitions: Component {
        node: String,
        /// The balancer is paused.
        paused: bool,
        /// This node has MQTT sessions of release 0.1.0 that have not moved yet.
        migrating: bool,
        disk_error: Option<String>,
        partitions: Vec<Partition>,
    }
    struct Partition {
        id: String,
        /// Its replicas belong on the nodes with this tag.
        tag: Option<String>,
        health: PartitionHealth,
        leader: Option<String>,
        replicas: Vec<PartitionReplica>,
        moving_from: Option<String>,
        moving_to: Option<String>,
        /// Of the stored messages.
        bytes: u64,
    }
    enum PartitionHealth { Healthy, Degraded, Unavailable }
    struct PartitionReplica {
        node: String,
        voter: bool,
        /// Its node answers, has the replica and can write.
        working: bool,
        /// Committed entries that it lacks.
        lag: Option<u64>,
    }
}

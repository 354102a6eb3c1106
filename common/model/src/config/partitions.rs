//! `[partitions]`: the Raft groups that store persistent MQTT sessions.

use super::cores::Cores;
use super::kind::Kind::{Integer, Size, Text};
use super::table::table;

table! {
    /// The Raft groups that store persistent MQTT sessions. They form by themselves.
    "[partitions]" Partitions {
        /// Number of partitions. It is fixed when the cluster stores its first session or will.
        ///
        /// Each has three replicas, so 16 partitions can use up to 48 nodes. A message is stored once for
        /// each partition that has a subscriber.
        count: u16 = 16, Integer(1, 256), Control;
        /// Number of threads that run this node's replicas.
        threads: u16 = 1, Integer(1, 64), Control;
        /// CPUs of these threads, written like `cores`. `"auto"` is those of `control.cpus`.
        cpus: Cores = "auto",
            Text("\"auto\" or CPUs from 0 to 1023, such as \"0-3,6\"", |text| text.parse::<Cores>().is_ok()),
            Control;
        /// Bytes a second that a node fetches for replicas that are new or far behind.
        move_rate: u64 = "64MiB", Size(64 << 10, 1 << 36), Now;
    }
}

//! The state of one node. Commands read these types, also from nodes of other releases, which may lack keys.

use crate::types::cluster::all_roles;
use crate::types::realms::Realm;
use serde::{Deserialize, Serialize};

json_types! {
    [derive(Default, Serialize, Deserialize), serde(default), schemars(!default)]

    struct Status: Component {
        version: String,
        ready: bool,
        not_ready_because: Option<String>,
        uptime_seconds: u64,
        data_dir: String,
        /// Empty for a seed.
        #[serde(default = "all_roles")] roles: Vec<String>,
        tags: Vec<String>,
        control_plane: ControlPlane,
        data_plane: Option<DataPlane>,
        #[serde(skip_deserializing)] #[schemars(!skip_deserializing)]
        realms: Vec<Realm>,
        realms_total: usize,
        sessions: usize,
        routes: usize,
        claims: Claims,
        snapshot: Snapshots,
        store: StoreStatus,
        warnings: Vec<Warning>,
        needs_restart: NeedsRestart,
    }
    struct ControlPlane {
        pid: u32,
        cpus: Vec<u32>,
        supervises: bool,
        memory_bytes: Option<u64>,
        admin: String,
    }
    struct DataPlane: Component {
        pid: u32,
        version: String,
        epoch: String,
        linked_seconds: u64,
        draining: bool,
        memory_bytes: Option<u64>,
        listeners: Vec<Listener>,
        shards: u8,
        cpus: Vec<Option<u32>>,
        connections: u64,
        sessions: Vec<u64>,
        queued_bytes: u64,
    }
    struct Listener { transport: String, address: String }
    struct Claims { epoch: Option<String>, folded: Vec<u64>, settled: bool, received: u64, resyncs: u64 }
    struct Snapshots {
        version: u64,
        taken: Option<u64>,
        full: u64,
        deltas: u64,
        refused: u64,
        bytes: u64,
        build_seconds: f64,
    }
    struct StoreStatus {
        node: String,
        epoch: String,
        poisoned: bool,
        commits: u64,
        corrupt_records: u64,
        map_bytes: u64,
        used_bytes: u64,
    }
    struct Warning { code: String, subject: String, text: String }

    struct Reloaded {
        changed: Vec<Setting>,
        needs_restart: NeedsRestart,
        note: Option<String>,
        no_longer_in_files: Leftovers,
    }
    struct Setting: Component { key: String, in_use: String, configured: String }
    struct NeedsRestart: Component { data_plane: Vec<Setting>, control_plane: Vec<Setting> }
    /// Stored objects that were taken out of the security files. `names` has the first few.
    #[derive(Clone, Debug)]
    struct Leftovers { count: usize, names: Vec<String>, removed: bool }
    struct Restarting { epoch: String, supervised: bool }

    #[derive(Debug)]
    struct Cores {
        /// The data plane's; its counters begin anew with another one.
        pid: Option<u32>,
        /// The upper bounds of the buckets in `inside`.
        inside_us: Vec<u64>,
        cores: Vec<Core>,
    }
    #[derive(Debug)]
    struct Core: Component {
        shard: usize,
        cpu: u32,
        busy_us: u64,
        idle_us: u64,
        sessions: u64,
        received: u64,
        sent: u64,
        /// Messages passed to other shards.
        crossed: u64,
        dropped: u64,
        /// Bytes that wait for clients, other shards and other nodes.
        queued_bytes: u64,
        /// Messages by the time that they spent in the shard.
        inside: Vec<u64>,
    }
}

impl Core {
    /// The time of the report, counted from the shard's start.
    pub fn at_us(&self) -> u64 {
        self.busy_us + self.idle_us
    }
}

/// The bucket of [`Core::inside`] with the 99th percentile of the messages between two reports, if any.
pub fn p99_bucket(old: &[u64], new: &[u64]) -> Option<usize> {
    let up_to = |buckets: usize| {
        let [old, new] = [old, new].map(|counts| counts.iter().take(buckets).sum::<u64>());
        new.saturating_sub(old)
    };
    let all = up_to(new.len());
    (0..new.len()).find(|at| all > 0 && up_to(at + 1) >= all - all / 100)
}

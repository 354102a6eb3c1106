//! The thread that runs this node's partitions and the [`Gateway`] of persistent MQTT sessions. The driver
//! uses an [`InboxFeed`], other tasks an [`InboxHandle`].
//!
//! ```text
//! shards ◀─ pipes ─▶ gateway, partitions ◀─ links ─▶ other nodes
//!                             ▲ └▶ flush ─▶ disk, on another thread
//!                             └─── flushed ◀──┘
//! ```
//! A turn takes all waiting inputs before any output, so that they share packets and one flush. The thread
//! never waits for a receiver: outputs stay in the machine while their pipe is full.

mod feed;
mod handle;
mod legacy;
mod log_disk;
mod migration;
mod nodes;
mod operators;
mod shards;
mod task;

pub use feed::InboxFeed;
pub use handle::{InboxHandle, Kept, Report};

use crate::io::cluster_events::ClusterEvents;
use crate::io::driver::{Driver, Handle, spawn_vital_thread};
use crate::io::inbox::log_disk::LogDisk;
use crate::io::inbox::migration::Migration;
use crate::io::inbox::nodes::Nodes;
use crate::io::inbox::shards::Shards;
use crate::io::inbox::task::{Task, partition_settings, session_settings};
use crate::io::placement;
use base::ids::NodeId;
use local::clock::wall_us;
use model::config::{Config, Cores};
use mqtt_store::Gateway;
use partitions::Partitions;
use partitions::log::Folder;
use std::io;
use std::path::PathBuf;
use std::time::Instant;
use store::db::{self, OpenError};
use tokio::sync::mpsc;

/// The stored sessions before their thread runs.
pub struct Loaded {
    gateway: Gateway,
    disk: LogDisk,
    migration: Migration,
    config: Config,
    cpus: Vec<u32>,
}

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error(transparent)]
    Legacy(#[from] OpenError),
    #[error("cannot open the log of the partitions in {}", path.display())]
    Log { path: PathBuf, source: io::Error },
    #[error("partitions.cpus: cannot run on CPUs {cpus}")]
    Cpus { cpus: String, source: io::Error },
}

/// Blocks while it reads the log, so call it before the timers of membership start.
pub fn load(config: &Config, (node, epoch): (NodeId, u64)) -> Result<Loaded, LoadError> {
    let (folder, seed) = (config.data_dir.join(db::FOLDER), uuid::Uuid::new_v4().as_u64_pair().0);
    let path = folder.join(db::partitions_table::FOLDER);
    let failed = |source| LoadError::Log { path: path.clone(), source };
    let disk = LogDisk::start(&path).map_err(failed)?;
    let (time, settings) = ((Instant::now(), wall_us() / 1_000), partition_settings(config, &disk));
    let log = (Box::new(Folder::new(&path)) as _, disk.segment_bytes());
    let partitions = Partitions::open(time, (node, epoch), settings, log, seed).map_err(failed)?;
    let gateway = Gateway::new(partitions, session_settings(config));
    let migration = Migration::open(folder, node, session_settings(config))?;
    Ok(Loaded {
        gateway,
        disk,
        migration,
        config: config.clone(),
        cpus: checked_cpus(&config.partitions.cpus)?,
    })
}

fn checked_cpus(cores: &Cores) -> Result<Vec<u32>, LoadError> {
    let (Cores::Quota(cpus) | Cores::List(cpus)) = cores else { return Ok(Vec::new()) };
    let tried =
        placement::allowed().and_then(|own| placement::bind(cpus).and_then(|()| placement::bind(&own)));
    tried.map(|()| cpus.clone()).map_err(|source| LoadError::Cpus { cpus: placement::show(cpus), source })
}

pub fn start(
    Loaded { gateway, disk, migration, config, cpus }: Loaded,
    cluster: Option<ClusterEvents>,
    driver: &mut Driver,
    handle: Handle,
) -> io::Result<InboxHandle> {
    let (sender, inputs) = mpsc::unbounded_channel();
    let (shards, sender_to_shards) = Shards::new(handle);
    let ends = (shards, Nodes::new(cluster, &config.cluster));
    let mut task = Task::new(gateway, migration, disk, ends, config.mqtt.owner_wait);
    task.presence().runs_no_data_plane = !config.roles.has_data_plane();
    spawn_vital_thread("partitions", async move {
        if !cpus.is_empty() {
            placement::bind(&cpus).expect("these CPUs were tried at the start");
            task.disk.bind(cpus);
        }
        tokio::spawn(sender_to_shards);
        task.run(inputs).await;
    })?;
    let inbox = InboxHandle::new(sender);
    driver.inbox = Some(InboxFeed::new(inbox.clone()));
    Ok(inbox)
}

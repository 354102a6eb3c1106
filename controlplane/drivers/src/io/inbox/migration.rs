//! Takes a node from the sessions of release 0.1.0 to the partitions.
//!
//! ```text
//! Legacy ─ all nodes allow it, and one founds the partitions ─▶ Exporting ─ all is committed ─▶ Done
//!        the file is renamed, and never served from again                   the file is deleted
//! ```
//! A start finds its stage by the file's name. An export can be repeated, so a crash at any step loses
//! nothing.

use crate::io::inbox::legacy::Legacy;
use crate::io::inbox::log_disk::LogDisk;
use crate::io::inbox::nodes::Nodes;
use base::ids::NodeId;
use local::clock::wall_us;
use model::process::{chain, status};
use mqtt_legacy::Inbox;
use mqtt_store::{Gateway, Settings};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use store::db::table_file::Records;
use store::db::{OpenError, inbox_file};
use tracing::{error, info, warn};

pub struct Migration {
    folder: PathBuf,
    node: NodeId,
    settings: Settings,
    stage: Stage,
    /// Nodes that an operator has declared gone for good.
    forgotten: BTreeSet<NodeId>,
    has_warned: bool,
    /// The revision of the partitions at which the other nodes were last searched for the old inbox.
    searched: Option<u64>,
    /// Of the file, at this start.
    pub records_damaged: u64,
    pub was_damaged: bool,
}

enum Stage {
    Legacy(Box<Legacy>),
    /// Read at the start from a file that was renamed before.
    Frozen(Records),
    Exporting,
    Done,
}

impl Migration {
    pub fn open(folder: PathBuf, node: NodeId, settings: Settings) -> Result<Self, OpenError> {
        let (forgotten, has_warned, records_damaged, was_damaged) = Default::default();
        let mut this = Self {
            folder,
            node,
            settings,
            stage: Stage::Done,
            forgotten,
            has_warned,
            searched: None,
            records_damaged,
            was_damaged,
        };
        if let Some((records, damaged)) = inbox_file::read_frozen(&this.folder)? {
            (this.stage, this.records_damaged) = (Stage::Frozen(records), damaged as u64);
        } else if inbox_file::exists(&this.folder) {
            this.open_legacy()?;
        }
        Ok(this)
    }

    fn open_legacy(&mut self) -> Result<(), OpenError> {
        let (file, records, damaged) = inbox_file::open(&self.folder)?;
        (self.records_damaged, self.was_damaged) = (damaged as u64, file.was_damaged());
        self.stage = Stage::Legacy(Box::new(Legacy::new(self.node, self.settings.clone(), file, records)));
        Ok(())
    }

    /// While the shards use it.
    pub fn legacy(&mut self) -> Option<&mut Legacy> {
        match &mut self.stage {
            Stage::Legacy(legacy) => Some(legacy),
            _ => None,
        }
    }

    pub fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    pub fn configure(&mut self, settings: Settings) {
        self.legacy().into_iter().for_each(|legacy| legacy.machine.configure(legacy.now, settings.clone()));
        self.settings = settings;
    }

    pub fn set_joined(&mut self, has_joined: bool) {
        self.legacy().filter(|_| has_joined).into_iter().for_each(Legacy::joined);
    }

    pub fn forget(&mut self, node: NodeId) {
        self.legacy().into_iter().for_each(|legacy| legacy.machine.forget(legacy.now, node));
        self.forgotten.insert(node);
    }

    /// Cancel-safe.
    pub async fn written(&mut self) {
        match self.legacy() {
            Some(legacy) => legacy.written().await,
            None => std::future::pending().await,
        }
    }

    /// The other nodes whose sessions are worth waiting for.
    fn awaited(&self, inbox: &Inbox, nodes: &Nodes, wait: Duration) -> BTreeSet<NodeId> {
        let counts =
            |it: &NodeId| *it != self.node && !self.forgotten.contains(it) && nodes.may_return(*it, wait);
        inbox.nodes().filter(counts).collect()
    }

    /// Whether a node is still of release 0.1.0, or has sessions and is away.
    pub fn is_held_up(&self, nodes: &Nodes, wait: Duration) -> bool {
        let Stage::Legacy(legacy) = &self.stage else { return nodes.has_old_member(wait) };
        nodes.has_old_member(wait)
            || !self.awaited(&legacy.machine, nodes, wait).iter().all(|it| nodes.reaches(*it))
    }

    /// Whether the disk can take the replicas beside the old file, if all nodes have as much as this one.
    pub fn fits(&mut self, disk: &LogDisk, nodes: &Nodes, partitions: u16) -> bool {
        let Some(legacy) = self.legacy() else { return true };
        let replicas = (1 + nodes.alive().len()).min(partitions::REPLICAS) as u64;
        let bytes = legacy.machine.bytes_in(partitions.into()) * replicas;
        let fits = disk.has_room_for(bytes);
        if !fits && !std::mem::replace(&mut self.has_warned, true) {
            warn!(bytes, "the MQTT sessions move into the partitions once this disk has room for them");
        }
        fits
    }

    /// True: the shards must begin again, with the other machine.
    pub async fn advance(&mut self, gateway: &mut Gateway, nodes: &Nodes, wait: Duration) -> bool {
        let has_partitions = !gateway.partitions().sets().is_empty();
        let revision = Some(gateway.partitions().revision());
        let may_need_legacy = std::mem::replace(&mut self.searched, revision) != revision && !has_partitions;
        let switched = match &mut self.stage {
            Stage::Done
                if may_need_legacy && (nodes.has_old_member(wait) || !gateway.legacy_nodes().is_empty()) =>
            {
                self.open_legacy()
                    .map(|()| self.legacy().into_iter().for_each(|legacy| legacy.begin_late(nodes)))
            }
            Stage::Legacy(_) if has_partitions => self.cut_over(gateway, nodes, wait).await,
            Stage::Frozen(records) => {
                let records = std::mem::take(records);
                let inbox =
                    Inbox::new(wall_us() / 1_000, self.node, 0, self.settings.clone(), records.clone());
                self.export(gateway, self.awaited(&inbox, nodes, wait), records);
                return false;
            }
            Stage::Exporting if !gateway.is_exporting() => {
                self.stage = Stage::Done;
                match inbox_file::remove_frozen(&self.folder) {
                    Ok(()) => info!("this node's MQTT sessions have moved into the partitions"),
                    Err(error) => warn!(%error, "cannot delete the old file of MQTT sessions"),
                }
                return false;
            }
            _ => return false,
        };
        if let Err(error) = switched {
            error!(
                error = chain(&error),
                "the control plane ends because it cannot use the file of MQTT sessions"
            );
            std::process::exit(status::FAILED.into());
        }
        true
    }

    /// Changes that are not on disk were never acknowledged, and the shards repeat them.
    async fn cut_over(
        &mut self,
        gateway: &mut Gateway,
        nodes: &Nodes,
        wait: Duration,
    ) -> Result<(), OpenError> {
        let Stage::Legacy(legacy) = std::mem::replace(&mut self.stage, Stage::Done) else { return Ok(()) };
        let mut awaited = self.awaited(&legacy.machine, nodes, wait);
        awaited.extend(gateway.legacy_nodes());
        legacy.close().await;
        inbox_file::freeze(&self.folder)?;
        let (records, _) = inbox_file::read_frozen(&self.folder)?.unwrap_or_default();
        self.export(gateway, awaited, records);
        Ok(())
    }

    fn export(&mut self, gateway: &mut Gateway, awaited: BTreeSet<NodeId>, records: Records) {
        info!(records = records.len(), "moving the MQTT sessions of release 0.1.0 into the partitions");
        gateway.export(mqtt_legacy::export((self.node, awaited), wall_us() / 1_000, records));
        self.stage = Stage::Exporting;
    }
}

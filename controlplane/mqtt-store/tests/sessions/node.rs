//! One node: its disks, its shard, and its control plane, which does here what the real driver does.

use crate::script::{OTHER_REALM, REALM};
use crate::shard::Shard;
use base::ids::{NodeId, ShardId};
use model::inbox::Up;
use mqtt_legacy::{Inbox, Write};
use mqtt_store::{Gateway, Presence, Settings, Status};
use partitions::Partitions;
use partitions::log::Flush;
use partitions::log::testing::SimDisk;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

pub type Records = BTreeMap<Vec<u8>, Vec<u8>>;

pub struct Node {
    pub id: NodeId,
    pub process: Option<Process>,
    pub shard: Shard,
    pub is_data_plane_up: bool,
    pub log: SimDisk,
    pub is_disk_stuck: bool,
    pub clock_ahead_ms: i64,
    pub paused_until: u64,
    /// It runs release 0.1.0.
    pub is_old: bool,
    /// The file of that release, and whether it was renamed for the export.
    pub file: Option<Records>,
    pub is_frozen: bool,
    /// It has no seeds, so it does not wait for another node.
    pub is_apart: bool,
    /// It has left the cluster, or has not joined yet.
    pub is_outside: bool,
    /// It has the storage role.
    pub stores: bool,
    pub runs_data_plane: bool,
    pub tags: Vec<String>,
    /// The tag that the realm is bound to, as far as this node knows.
    pub binding: String,
}

pub struct Process {
    pub gateway: Gateway,
    pub legacy: Option<Inbox>,
    pub presence: Presence,
    pub linked: BTreeSet<NodeId>,
    pub has_met_another: bool,
    pub joins_ms: u64,
    pub has_input: bool,
    /// The gateway's deadline after its last turn, until which the real driver sleeps.
    pub wake_at: Option<Instant>,
    pub flush: Option<Flush>,
    pub write: Option<Write>,
}

impl Node {
    pub fn new(id: NodeId, seed: u64) -> Self {
        let (process, shard, is_data_plane_up, is_disk_stuck, clock_ahead_ms, paused_until) =
            Default::default();
        let (is_old, file, is_frozen, is_apart, is_outside) = Default::default();
        let log = SimDisk::new(seed);
        Self {
            id,
            process,
            shard,
            is_data_plane_up,
            log,
            is_disk_stuck,
            clock_ahead_ms,
            paused_until,
            is_old,
            file,
            is_frozen,
            is_apart,
            is_outside,
            stores: true,
            runs_data_plane: true,
            tags: Vec::new(),
            binding: String::new(),
        }
    }

    pub fn wall_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_add_signed(self.clock_ahead_ms)
    }

    /// A disk that fails may keep it from starting.
    pub fn start(
        &mut self,
        (now, now_ms): (Instant, u64),
        settings: (&Settings, &partitions::Settings),
        seed: u64,
    ) {
        let (time, disk) = ((now, self.wall_ms(now_ms)), (Box::new(self.log.clone()) as _, SEGMENT_BYTES));
        let own = partitions::Settings { stores: self.stores, tags: self.tags.clone(), ..settings.1.clone() };
        let Ok(partitions) = Partitions::open(time, (self.id, now_ms), own, disk, seed) else {
            return;
        };
        let mut gateway = Gateway::new(partitions, settings.0.clone());
        gateway.set_uplink(true);
        gateway.set_bindings(vec![(REALM, self.binding.clone()), (OTHER_REALM, String::new())]);
        if self.is_old {
            self.file.get_or_insert_default();
        }
        let legacy =
            self.file.clone().map(|records| Inbox::new(now_ms, self.id, seed, settings.0.clone(), records));
        let (presence, linked, has_met_another, flush, write) = Default::default();
        let joins_ms = now_ms + 400;
        self.process = Some(Process {
            gateway,
            legacy,
            presence,
            linked,
            has_met_another,
            joins_ms,
            has_input: true,
            wake_at: None,
            flush,
            write,
        });
        self.is_data_plane_up = self.runs_data_plane;
        if self.runs_data_plane {
            self.shard.hello();
        }
    }

    pub fn migrate(&mut self, now_ms: u64, members: &[NodeId]) {
        let Some(process) = &mut self.process else { return };
        let is_due = self.is_frozen || !process.gateway.partitions().sets().is_empty();
        if let Some(legacy) = process.legacy.take_if(|_| is_due) {
            let others = legacy
                .nodes()
                .chain(process.gateway.legacy_nodes())
                .filter(|node| *node != self.id && members.contains(node));
            let records = self.file.clone().unwrap_or_default();
            process.gateway.export(mqtt_legacy::export((self.id, others.collect()), now_ms, records));
            process.gateway.set_uplink(true);
            (self.is_frozen, process.write, process.has_input) = (true, None, true);
            self.shard.hello();
        } else if self.is_frozen && !process.gateway.is_exporting() {
            (self.file, self.is_frozen) = (None, false);
        }
    }

    /// Ends the writes under way.
    pub fn flush(&mut self, now_ms: u64) {
        let Some(process) = self.process.as_mut().filter(|_| !self.is_disk_stuck) else { return };
        if let Some(flush) = process.flush.take() {
            process.gateway.partitions().flushed(flush.run(&mut self.log));
            process.has_input = true;
        }
        if let Some((write, (legacy, file))) =
            process.write.take().zip(process.legacy.as_mut().zip(self.file.as_mut()))
        {
            for (key, value) in write {
                match value {
                    Some(value) => file.insert(key, value),
                    None => file.remove(&key),
                };
            }
            legacy.flushed(now_ms);
            process.has_input = true;
        }
    }
}

impl Process {
    pub fn up(&mut self, now_ms: u64, up: Up) {
        match &mut self.legacy {
            Some(legacy) => legacy.up(now_ms, ShardId(0), up),
            None => self.gateway.up(ShardId(0), up),
        }
    }

    pub fn set_linked(&mut self, now_ms: u64, (node, has_partitions): (NodeId, bool), is_linked: bool) {
        let _ = if is_linked { self.linked.insert(node) } else { self.linked.remove(&node) };
        if has_partitions {
            self.gateway.partitions().set_reachable(node, is_linked);
            self.has_met_another |= is_linked;
        }
        match &mut self.legacy {
            Some(legacy) if is_linked => legacy.linked(now_ms, node),
            Some(legacy) => legacy.unlinked(now_ms, node),
            None => {}
        }
    }

    pub fn status(&mut self) -> Status {
        self.legacy.as_ref().map_or_else(|| self.gateway.status(), Inbox::status)
    }
}

pub const SEGMENT_BYTES: u64 = 32 << 10;

//! Drives the [`Inbox`] of release 0.1.0, for as long as the cluster has a node that needs it.

mod clock;
mod nodes;

use crate::io::cluster_events::ClusterEvent;
use crate::io::disk::Disk;
use crate::io::inbox::nodes::Nodes;
use crate::io::links::Links;
use base::ids::NodeId;
use clock::Clock;
use local::clock::wall_us;
use mqtt_legacy::{Inbox, Write};
use mqtt_store::Settings;
use nodes::Peers;
use std::sync::Arc;
use std::time::Instant;
use store::db::inbox_file;
use store::db::table_file::{Records, TableFile};

pub struct Legacy {
    pub machine: Inbox,
    /// The time of the present input.
    pub now: u64,
    pub peers: Peers,
    pub disk: Disk<Write>,
    pub flushes: u64,
    clock: Clock,
    /// A write that has failed, and when it is repeated.
    failed: Option<(Arc<Write>, u64)>,
    has_joined: bool,
}

impl Legacy {
    pub fn new(node: NodeId, settings: Settings, file: TableFile, records: Records) -> Self {
        let (clock, seed) =
            (Clock::new(Instant::now(), wall_us() / 1_000), uuid::Uuid::new_v4().as_u64_pair().0);
        let (now, disk) =
            (clock.now(), Disk::new(file, |file, write: &Write| inbox_file::commit(file, write)));
        let (machine, peers) = (Inbox::new(now, node, seed, settings, records), Peers::default());
        Self { machine, now, peers, disk, flushes: 0, clock, failed: None, has_joined: false }
    }

    /// Pipes begin with their link, so links that exist already are made again.
    pub fn begin_late(&mut self, nodes: &Nodes) {
        let Some(links) = nodes.cluster.as_ref().map(|cluster| &cluster.links) else { return };
        self.take(links, ClusterEvent::Members(Arc::clone(&nodes.members)));
        links.links().iter().for_each(|link| links.close(link.node));
    }

    pub fn joined(&mut self) {
        if !std::mem::replace(&mut self.has_joined, true) {
            self.machine.joined(self.now);
        }
    }

    pub fn set_time(&mut self) {
        self.machine.set_lead(self.clock.follow(Instant::now(), wall_us() / 1_000));
        self.now = self.clock.now();
        self.machine.timeout(self.now);
    }

    pub fn take(&mut self, links: &Links, event: ClusterEvent) {
        self.peers.take(&mut self.machine, (self.now, links), event);
    }

    /// Takes the outputs, except those for the shards.
    pub fn turn(&mut self, links: Option<&Links>) {
        let repeated = self.failed.take_if(|(_, at)| *at <= self.now).map(|(write, _)| write);
        if let Some(write) = self.machine.poll_write().map(Arc::new).or(repeated) {
            self.disk.write(write);
        }
        links.into_iter().for_each(|links| self.peers.send(&mut self.machine, (self.now, links)));
    }

    /// Cancel-safe.
    pub async fn written(&mut self) {
        match self.disk.written().await {
            (_, true) => {
                self.flushes += 1;
                self.machine.flushed(self.clock.now());
            }
            (write, false) => self.failed = Some((write, self.clock.now() + WRITE_RETRY_MS)),
        }
    }

    pub fn is_flushed(&self) -> bool {
        self.disk.is_idle() && self.failed.is_none()
    }

    pub async fn close(mut self) {
        if !self.disk.is_idle() {
            self.disk.written().await;
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let repeat_at = self.failed.as_ref().map(|(_, at)| *at);
        let earliest = [self.machine.deadline(), self.peers.retry_at, repeat_at].into_iter().flatten().min();
        // Later than the turn, so that the thread also takes the results of the disk.
        earliest.map(|at| self.clock.wake_at(at).max(Instant::now()))
    }
}

const WRITE_RETRY_MS: u64 = 500;

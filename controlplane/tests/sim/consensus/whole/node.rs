//! One node: its machine, its disk, and its view of the members.

use base::ids::NodeId;
use consensus::{Consensus, Settings, Status, Stored, Write};
use coordination::{Coordination, State};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub struct Node {
    pub id: NodeId,
    pub settings: Settings,
    /// `None` while the control plane is down.
    pub machine: Option<Coordination>,
    pub is_paused: bool,
    /// The data plane's epoch.
    pub epoch: u64,
    pub disk: Disk,
    /// The live members, and the last time that gossip brought news of each.
    pub members: BTreeMap<NodeId, Duration>,
}

#[derive(Default)]
pub struct Disk {
    pub stored: Stored,
    /// A write and the time at which its flush ends.
    pub flushing: Option<(Duration, Write)>,
    /// Writes that a lying disk has confirmed and not stored.
    pub cached: Vec<Write>,
    pub is_full: bool,
    pub delay_max: Duration,
}

impl Node {
    pub fn new(settings: Settings, random: &mut fastrand::Rng) -> Self {
        let (id, disk, members) = (NodeId(random.u128(..).to_be_bytes()), Disk::default(), BTreeMap::new());
        Self { id, settings, machine: None, is_paused: false, epoch: 1, disk, members }
    }

    pub fn start(&mut self, now: Instant, sessions: Vec<(String, u64)>, random: &mut fastrand::Rng) {
        let (settings, stored) = (self.settings.clone(), self.disk.stored.clone());
        let raft_group = Consensus::new(now, self.id, settings, random.u64(..), stored, State::default());
        let mut machine = Coordination::new(now, self.id, random.u64(..), Some(raft_group));
        machine.data_plane(now, self.epoch, sessions);
        self.machine = Some(machine);
    }

    /// A write that is being flushed survives or not.
    pub fn crash(&mut self, random: &mut fastrand::Rng) {
        (self.machine, self.is_paused) = (None, false);
        self.members.clear();
        let Disk { stored, flushing, cached, is_full, .. } = &mut self.disk;
        if let Some((_, write)) = flushing.take().filter(|_| cached.is_empty() && !*is_full && random.bool())
        {
            write.apply_to(stored);
        }
        cached.clear();
    }

    pub fn is_running(&self) -> bool {
        self.machine.is_some() && !self.is_paused
    }

    pub fn running(&mut self) -> Option<&mut Coordination> {
        self.machine.as_mut().filter(|_| !self.is_paused)
    }

    pub fn status(&self, now: Instant) -> Option<Status> {
        Some(self.machine.as_ref()?.raft_group()?.status(now))
    }
}

impl Disk {
    /// Ends a flush that is due: the write's number, and whether it succeeded.
    pub fn flush(&mut self, now: Duration, is_lying: bool) -> Option<(u64, bool)> {
        let (_, write) = self.flushing.take_if(|(end, _)| *end <= now)?;
        let number = write.number;
        if !self.is_full {
            self.cached.push(write);
        }
        if !is_lying || self.cached.len() > CACHED_WRITES_MAX {
            self.cached.drain(..).for_each(|write| write.apply_to(&mut self.stored));
        }
        Some((number, !self.is_full))
    }
}

const CACHED_WRITES_MAX: usize = 64;

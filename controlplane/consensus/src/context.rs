//! The context shared by all parts of the crate: time, randomness, disk and the other nodes.

use crate::disk::Disk;
use crate::peers::Peers;
use crate::roster::SeatId;
use crate::status::Counters;
use crate::values::{Output, Settings};
use crate::wire::{Body, CoreId, Frame, Mark, Profile, Report, encode};
use base::ids::NodeId;
use rand::RngExt;
use rand::rngs::SmallRng;
use std::collections::VecDeque;
use std::time::Instant;

pub struct Context {
    pub now: Instant,
    pub node: NodeId,
    /// Drawn at each start.
    pub life: u64,
    pub settings: Settings,
    pub is_stopping: bool,
    pub random: SmallRng,
    pub disk: Disk,
    pub peers: Peers,
    pub counters: Counters,
    pub outputs: VecDeque<Output>,
}

impl Context {
    pub fn seat(&self) -> SeatId {
        self.disk.header().seat
    }

    pub fn core(&self) -> Option<CoreId> {
        self.disk.header().core
    }

    pub fn draw_id(&mut self) -> u64 {
        self.random.random_range(1..=u64::MAX)
    }

    pub fn profile(&self) -> Profile {
        Profile {
            bootstrap_expect: self.settings.bootstrap_expect,
            is_eligible: self.settings.eligible,
            priority: self.settings.priority,
            failure_domain: self.settings.failure_domain.clone(),
        }
    }

    /// The reports of the linked nodes that hold a replica of our Raft group.
    pub fn replicas(&self) -> impl Iterator<Item = (NodeId, &Report)> {
        self.peers
            .reports()
            .filter(|(_, report)| report.standing.core == self.core() && report.roster.index > 0)
    }

    pub fn send(&mut self, to: NodeId, body: Body) {
        if self.peers.is_linked(to) {
            let mark = Mark { seat: self.seat(), life: self.life, writes: self.disk.flushed() };
            let frame = encode(&Frame { core: self.core(), mark, body });
            self.outputs.push_back(Output::Send { to, frame });
        }
    }
}

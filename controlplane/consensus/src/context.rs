//! The context shared by all parts of the crate: time, randomness, disk and the other nodes.

use crate::disk::Disk;
use crate::peers::Peers;
use crate::roster::MemberId;
use crate::status::Counters;
use crate::values::{Output, Settings};
use crate::wire::{Body, Frame, Mark, Profile, RaftGroupId, Report, encode};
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
    pub fn member_id(&self) -> MemberId {
        self.disk.header().member
    }

    pub fn raft_group(&self) -> Option<RaftGroupId> {
        self.disk.header().raft_group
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
            .filter(|(_, report)| report.standing.raft_group == self.raft_group() && report.roster.index > 0)
    }

    pub fn send(&mut self, to: NodeId, body: Body) {
        if self.peers.is_linked(to) {
            let mark = Mark { member: self.member_id(), life: self.life, writes: self.disk.flushed() };
            let frame = encode(&Frame { raft_group: self.raft_group(), mark, body });
            self.outputs.push_back(Output::Send { to, frame });
        }
    }
}

//! The faults, and their repair.

use super::node::{Disk, Node};
use super::world::World;
use consensus::Operation;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    Crash,
    CrashControlPlane,
    RestartControlPlane,
    PowerFailure,
    Pause,
    Isolate,
    Split,
    SplitOneWay,
    BreakOneLink,
    ResetLinks,
    LoseAndDouble,
    SlowNetwork,
    FullDisk,
    SlowDisk,
    Transfer,
    /// The node returns with its id and without its log.
    WipeLog,
    /// The node returns with a new id.
    ReplaceDisk,
}

impl Fault {
    /// Any number of these at once must be safe.
    pub const PASSING: &[Self] = &[
        Self::Crash,
        Self::CrashControlPlane,
        Self::RestartControlPlane,
        Self::PowerFailure,
        Self::Pause,
        Self::Isolate,
        Self::Split,
        Self::SplitOneWay,
        Self::BreakOneLink,
        Self::ResetLinks,
        Self::LoseAndDouble,
        Self::SlowNetwork,
        Self::FullDisk,
        Self::SlowDisk,
        Self::Transfer,
    ];

    /// These destroy a replica, so they strike only a Raft group that is complete.
    pub const DESTRUCTIVE: &[Self] = &[Self::WipeLog, Self::ReplaceDisk];

    pub fn strike(self, world: &mut World, node: usize) {
        let (count, instant) = (world.nodes.len(), world.instant());
        let others = (0..count).filter(|other| *other != node);
        let both_ways = |other| [(node, other), (other, node)];
        match self {
            Self::Crash => crash(world, node, false),
            Self::CrashControlPlane => crash(world, node, true),
            Self::RestartControlPlane => {
                crash(world, node, true);
                revive(world, node);
            }
            Self::PowerFailure => {
                (0..count).for_each(|node| crash(world, node, false));
                others.for_each(|other| revive(world, other));
            }
            Self::Pause => {
                world.nodes[node].is_paused = true;
                world.clients.pause(world.now, node);
            }
            Self::Isolate => world.network.cuts.extend(others.flat_map(both_ways)),
            Self::Split => {
                let (left, right): (Vec<_>, Vec<_>) = (0..count).partition(|_| world.random.bool());
                for one in left {
                    world.network.cuts.extend(right.iter().flat_map(|other| [(one, *other), (*other, one)]));
                }
            }
            Self::SplitOneWay => {
                let way = world.random.usize(..2);
                world.network.cuts.extend(others.map(|other| both_ways(other)[way]));
            }
            Self::BreakOneLink => {
                world.network.cuts.extend(both_ways((node + world.random.usize(1..count)) % count))
            }
            Self::ResetLinks => others.for_each(|other| world.break_link(other, node)),
            Self::LoseAndDouble => {
                world.network.loss_percent = world.random.u8(1..30);
                world.network.double_percent = world.random.u8(1..30);
            }
            Self::SlowNetwork => world.network.delay_max = Duration::from_millis(world.random.u64(5..400)),
            Self::FullDisk => world.nodes[node].disk.is_full = true,
            Self::SlowDisk => {
                world.nodes[node].disk.delay_max = Duration::from_millis(world.random.u64(5..3_000))
            }
            Self::Transfer => {
                if let Some(machine) = world.nodes[node].running() {
                    machine.operate(instant, world.random.u64(1 << 40..1 << 60), Operation::Transfer(None));
                }
            }
            Self::WipeLog => {
                crash(world, node, false);
                world.nodes[node].disk = Disk::default();
                revive(world, node);
            }
            Self::ReplaceDisk => {
                crash(world, node, false);
                others.for_each(|other| world.break_link(node, other));
                world.nodes[node] = Node::new(world.nodes[node].settings.clone(), &mut world.random);
                revive(world, node);
            }
        }
    }
}

pub fn heal(world: &mut World) {
    world.network.heal();
    (0..world.nodes.len()).for_each(|node| revive(world, node));
}

/// Repairs a node's disk, and starts or continues its processes.
pub fn revive(world: &mut World, index: usize) {
    let instant = world.instant();
    let node = &mut world.nodes[index];
    (node.disk.is_full, node.disk.delay_max) = (false, Duration::ZERO);
    if std::mem::take(&mut node.is_paused) {
        world.clients.resume(world.now, index);
    }
    if node.machine.is_none() {
        node.start(instant, world.clients.sessions(index), &mut world.random);
    }
}

fn crash(world: &mut World, node: usize, has_data_plane: bool) {
    world.nodes[node].crash(&mut world.random);
    world.nodes[node].epoch += u64::from(!has_data_plane);
    world.network.ends.retain(|(_, to), _| *to != node);
    world.clients.crash(world.now, node, has_data_plane);
}

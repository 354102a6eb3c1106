//! Kills, network splits, bad disks and bad frames.

use super::seeds;
use super::world::{Disk, World, id};
use consensus::{COMMAND_BYTES_MAX, Failure, Operation, Output, REQUESTS_MAX, Read, Role};
use std::time::Duration;

fn storm(world: &mut World) {
    let count = world.nodes.len();
    world.noise = world.random.u32(..15);
    for _ in 0..30 {
        let leader = world.having(Role::Leader).pop().filter(|_| world.random.u8(..3) == 0);
        let (at, other) = (leader.unwrap_or(world.random.usize(..count)), world.random.usize(..count));
        match world.random.u8(..13) {
            0 | 1 => world.kill(at),
            2 => world.power_off(at),
            3 => world.cut(&[at, other]),
            4 => _ = world.cuts.insert((at, other)),
            5 => world.nodes[at].disk = if world.random.bool() { Disk::Full } else { Disk::Hanging },
            6 => _ = world.order(other, Operation::Transfer(None)),
            7 | 8 => {
                world.kill(at);
                world.nodes[at].settings.priority = world.random.u32(..200);
                world.start(at);
            }
            9 => (0..count).for_each(|at| world.start(at)),
            _ => {
                world.cuts.clear();
                world.nodes.iter_mut().for_each(|node| node.disk = Disk::Sound);
                world.start(other);
            }
        }
        for _ in 0..world.random.u8(..25) {
            let (at, pause) = (world.random.usize(..count), world.random.u64(..20).pow(2));
            _ = if world.random.bool() { world.propose(at, 0) } else { world.query(at, Read::Linearizable) };
            world.run(pause);
        }
    }
}

#[test]
fn no_storm_loses_or_doubles_a_write() {
    let mut acknowledged = 0;
    for seed in seeds(6) {
        let mut world = World::formed(seed, [1, 3, 4, 5, 7, 11][seed as usize % 6]);
        storm(&mut world);
        world.heal();
        assert_eq!(world.acknowledged, world.commands.len() as u64);
        acknowledged += world.acknowledged;
    }
    assert!(acknowledged > 300, "only {acknowledged} writes got through");
}

#[test]
fn a_seed_replays() {
    let run = || {
        let mut world = World::formed(7, 5);
        storm(&mut world);
        (world.frames, world.commands.clone())
    };
    assert_eq!(run(), run());
}

#[test]
fn garbled_frames_reach_no_panic() {
    for seed in seeds(6) {
        let mut world = World::formed(seed, 3 + seed as usize % 3);
        world.garbles = true;
        storm(&mut world);
    }
}

#[test]
fn a_dead_leader_has_a_successor_within_two_seconds() {
    for (count, links_break) in [(3, true), (3, false), (5, true), (5, false)] {
        let mut world = World::formed(1, count);
        let mut longest = Duration::ZERO;
        for _ in seeds(50) {
            let (leader, start) = (world.leader(), world.now);
            world.propose(leader, 0);
            if links_break {
                world.kill(leader)
            } else {
                world.power_off(leader)
            }
            world.write((leader + 1) % count).unwrap();
            longest = longest.max(world.now - start);
            world.start(leader);
            world.run(1_100);
        }
        assert!(
            longest < Duration::from_secs(if links_break { 1 } else { 2 }),
            "{longest:?} with {count} nodes"
        );
    }
}

#[test]
fn an_acknowledged_write_survives_a_power_cut_of_all_nodes() {
    let mut world = World::formed(1, 3);
    for round in 0..60 {
        assert_eq!(world.write(round % 3), Ok(round as u64 + 4));
        (0..3).for_each(|at| world.power_off(at));
        (1..3).for_each(|step| world.start((round + step) % 3));
    }
}

#[test]
fn a_voter_with_an_empty_damaged_or_older_disk_does_not_vote() {
    for seed in seeds(6) {
        let mut world = World::formed(seed, 3);
        let leader = world.leader();
        let [victim, behind] = world.having(Role::Voter)[..] else { panic!("two followers") };
        let copy = world.nodes[victim].stored.clone();
        world.cuts.insert((leader, behind));
        world.write(leader).unwrap();
        world.run(600);
        [leader, victim].into_iter().for_each(|at| world.kill(at));
        let stored = &mut world.nodes[victim].stored;
        match seed % 6 {
            0 => stored.clear(),
            1 => *stored = copy,
            2 => _ = stored.pop_last(),
            record => stored.values_mut().nth(record as usize - 3).unwrap()[9] ^= 1,
        }
        world.start(victim);
        world.run(10_000);
        assert_eq!((world.having(Role::Leader), world.having(Role::Client)), (vec![], vec![victim]));
        world.heal();
    }
}

#[test]
fn a_leader_whose_disk_fails_or_hangs_steps_down_and_heals() {
    for (count, disk) in [(3, Disk::Full), (3, Disk::Hanging), (1, Disk::Full), (1, Disk::Hanging)] {
        let mut world = World::formed(1, count);
        let leader = world.leader();
        world.nodes[leader].disk = disk;
        assert_eq!(world.write(leader), if count == 3 { Ok(4) } else { Err(Failure::Unknown) });
        assert!(world.status(leader).is_disk_failing && !world.raft_group(leader).is_leader());
        world.heal();
        assert_eq!(world.status(leader).problem, None);
    }
}

#[test]
fn a_large_snapshot_crosses_a_lossy_link_in_pieces() {
    let mut world = World::formed(1, 3);
    world.kill(2);
    for round in 0..80 {
        world.answer(|world| world.propose(0, if round < 6 { COMMAND_BYTES_MAX - 8 } else { 0 })).unwrap();
    }
    world.noise = 15;
    world.start(2);
    world.until("the snapshot", |world| world.status(2).counters.snapshots_installed == 1);
    world.run(200);
    world.kill(2);
    world.start(2);
    assert!(world.raft_group(2).machine().ballast == world.raft_group(0).machine().ballast);
    assert!(world.nodes[0].stored.len() < 50, "the log is cut");
}

#[test]
fn a_replica_that_differs_is_replaced() {
    let mut world = World::formed(1, 3);
    world.with(1, |raft_group, _| raft_group.machine_mut().ballast.push(1));
    world.until("the check", |world| world.status(1).counters.replicas_discarded == 1);
    world.heal();
    assert_eq!(world.status(1).counters.checksum_mismatches, 1);
    assert!(
        (0..3).all(|n| world.raft_group(n).machine().ballast.is_empty() && world.status(n).problem.is_none())
    );
}

#[test]
fn requests_share_flushes_keep_their_order_and_are_bounded() {
    let mut world = World::formed(1, 3);
    let (follower, writes) = (world.having(Role::Voter)[0], world.status(0).counters.writes);
    assert!(matches!(
        world.answer(|world| world.propose(follower, COMMAND_BYTES_MAX)),
        Err(Failure::Refused(_))
    ));
    let ids: Vec<_> = (0..REQUESTS_MAX).map(|_| world.propose(follower, 0)).collect();
    assert!(matches!(world.write(follower), Err(Failure::Refused(_))));
    world.run(50);
    assert!(ids.iter().zip(4..).all(|(id, count)| world.answers[id] == Ok(count)));
    assert!(world.status(0).counters.writes - writes < 10);
}

#[test]
fn late_doubles_are_not_applied_after_the_ledger_forgot_their_origin() {
    let mut world = World::new(1, 2);
    (world.nodes[0].settings.bootstrap_expect, world.nodes[0].settings.snapshot_entries) = (1, 2_000);
    world.nodes[1].settings.eligible = false;
    (0..2).for_each(|at| world.start(at));
    world.write(1).unwrap();
    let mut sent = None;
    world.with(1, |raft_group, now| {
        raft_group.propose(now, 0, vec![0xff; 8]);
        sent = raft_group.poll();
    });
    let Some(Output::Send { frame, .. }) = sent else { panic!("a client forwards") };
    world.kill(1);
    world.with(0, |raft_group, now| raft_group.frame(now, id(1), &frame));
    for count in 3..4_200 {
        world.start(1);
        assert_eq!(world.write(1), Ok(count));
        world.kill(1);
    }
    world.with(0, |raft_group, now| raft_group.frame(now, id(1), &frame));
    assert_eq!(world.write(0), Ok(4_200));
}

//! Bootstrap, the choice of members, and the operator's commands.

use super::seeds;
use super::world::{World, id};
use consensus::{Failure, Operation, Read, Role};
use std::collections::BTreeSet;

fn cores(world: &World) -> usize {
    world.running().into_iter().filter_map(|at| world.status(at).raft_group).collect::<BTreeSet<_>>().len()
}

#[test]
fn nodes_that_start_and_crash_in_any_order_form_one_raft_group() {
    for seed in seeds(10) {
        let count = 3 + seed as usize % 5;
        let mut world = World::new(seed, count);
        world.noise = 20;
        for _ in 0..12 {
            let (at, pause) = (world.random.usize(..count), world.random.u64(..2_500));
            world.kill(at);
            world.start(at);
            world.run(pause);
        }
        world.heal();
        assert_eq!(cores(&world), 1);
    }
}

#[test]
fn a_node_that_changes_sides_during_a_bootstrap_helps_only_one() {
    for moment in 0..25 {
        let mut world = World::new(moment, 5);
        world.cut(&[0, 1, 4]);
        (0..5).for_each(|at| world.start(at));
        world.run(2_000 + moment);
        world.kill(4);
        world.cuts.clear();
        world.cut(&[2, 3, 4]);
        world.run(5);
        world.start(4);
        world.run(6_000);
        assert!(cores(&world) <= 1);
        world.heal();
    }
}

#[test]
fn too_few_nodes_or_differing_expectations_form_nothing_and_say_why() {
    let mut world = World::new(1, 3);
    world.nodes[2].settings.bootstrap_expect = 1;
    (0..2).for_each(|at| world.start(at));
    assert_eq!(world.write(0), Err(Failure::NotDone));
    assert!(world.status(0).problem.unwrap().contains("2 of the 3"));
    world.start(2);
    world.run(10_000);
    assert!(world.status(0).problem.unwrap().contains("3 here and 1 on"));
    assert_eq!(cores(&world), 0);
}

#[test]
fn wiped_nodes_form_no_second_raft_group_beside_a_survivor() {
    let mut world = World::formed(1, 5);
    (0..4).for_each(|at| world.kill(at));
    for at in 0..4 {
        world.nodes[at].stored.clear();
        world.start(at);
    }
    world.run(20_000);
    assert_eq!((cores(&world), world.having(Role::Leader)), (1, vec![]));
    let recover = Operation::Recover { wall_ms: 0 };
    assert!(matches!(world.operate(0, recover), Err(Failure::Refused(why)) if why.contains("longer log")));
    world.operate(4, recover).unwrap();
    world.heal();
}

#[test]
fn a_raft_group_grows_to_five_voters_and_four_standbys_and_refills() {
    let mut world = World::new(1, 12);
    (0..3).for_each(|at| world.start(at));
    world.await_roles([3, 0, 0]);
    world.heal();
    world.await_roles([5, 4, 3]);
    let leader = world.leader();
    world.having(Role::Voter)[..2].iter().for_each(|at| world.kill(*at));
    for _ in 0..100 {
        world.write(leader).unwrap();
        assert!(world.status(leader).members.iter().filter(|member| member.is_voter).count() <= 5);
        world.run(90);
    }
    assert_eq!(world.having(Role::Voter).len(), 4);
    world.await_roles([5, 4, 1]);
    assert_eq!(world.status(leader).counters.voter_evictions, 2);
    world.heal();
}

#[test]
fn an_idle_raft_group_writes_nothing_and_never_wakes_its_clients() {
    let idle_frames = |count| {
        let mut world = World::formed(1, count);
        world.run(70_000);
        let (frames, writes) = (world.frames, world.status(0).counters.writes);
        world.nodes.iter_mut().for_each(|node| node.wake_ups = 0);
        world.run(10_000);
        assert_eq!(world.status(0).counters.writes, writes);
        assert!(world.having(Role::Client).iter().all(|at| world.nodes[*at].wake_ups == 0));
        assert!(world.having(Role::Voter).iter().all(|at| world.nodes[*at].wake_ups == 40));
        world.frames - frames
    };
    assert_eq!(idle_frames(12), idle_frames(20));
}

#[test]
fn voters_follow_failure_domains_then_priorities() {
    let mut world = World::new(1, 7);
    let places = [("a", 9), ("a", 1), ("a", 2), ("b", 50), ("b", 40), ("c", 99), ("c", 0)];
    for (node, (domain, priority)) in world.nodes.iter_mut().zip(places) {
        let settings = &mut node.settings;
        (settings.failure_domain, settings.priority) = (domain.to_owned(), priority);
        (settings.voters_max, settings.eligible) = (3, priority > 0);
    }
    [0, 2, 3].into_iter().for_each(|at| world.start(at));
    world.leader();
    (0..7).for_each(|at| world.start(at));
    world.until("the best of each domain", |world| world.having(Role::Standby) == [0, 2, 3]);
    world.await_roles([3, 3, 1]);
    assert_eq!(world.having(Role::Client), [6]);
}

#[test]
fn a_silent_voter_that_membership_lists_keeps_its_vote_and_topples_nobody() {
    let mut world = World::formed(1, 6);
    let leader = world.leader();
    let term = world.raft_group(leader).term();
    world.cut(&world.having(Role::Voter)[..1]);
    world.run(30_000);
    world.heal();
    assert_eq!((world.raft_group(leader).term(), world.status(leader).counters.voter_operations), (term, 0));
}

#[test]
fn a_dead_one_of_three_voters_stays_until_the_operator_removes_it() {
    let mut world = World::formed(1, 3);
    let [dead, other] = world.having(Role::Voter)[..] else { panic!("two followers") };
    world.kill(dead);
    world.run(30_000);
    assert_eq!(world.status(other).members.len(), 3);
    assert!(matches!(world.operate(other, Operation::Remove(id(other))), Err(Failure::Refused(_))));
    world.operate(other, Operation::Remove(id(dead))).unwrap();
    world.await_roles([2, 0, 0]);
    world.heal();
}

#[test]
fn a_removed_leader_is_a_client_until_it_restarts() {
    let mut world = World::formed(1, 4);
    let leader = world.leader();
    world.operate(leader, Operation::Remove(id(leader))).unwrap();
    world.run(20_000);
    assert_eq!(world.having(Role::Client), [leader]);
    world.write(leader).unwrap();
    world.kill(leader);
    world.heal();
}

#[test]
fn leadership_moves_on_request_and_before_a_shutdown() {
    let mut world = World::formed(1, 10);
    let [heir, standby, client] =
        [Role::Voter, Role::Standby, Role::Client].map(|role| world.having(role)[0]);
    assert!(matches!(
        world.operate(client, Operation::Transfer(Some(id(standby)))),
        Err(Failure::Refused(_))
    ));
    world.operate(client, Operation::Transfer(Some(id(heir)))).unwrap();
    assert_eq!(world.leader(), heir);
    world.with(heir, |raft_group, now| raft_group.stop(now));
    let write = world.propose(client, 0);
    world.run(100);
    assert!(world.answers[&write].is_ok());
    assert_ne!(world.leader(), heir);
}

#[test]
fn after_a_recovery_indexes_rise_and_the_old_majority_starts_over() {
    for seed in seeds(6) {
        let mut world = World::formed(seed, 3);
        let recover = Operation::Recover { wall_ms: seed % 2 * 1_800_000_000_000 };
        assert!(matches!(world.operate(0, recover), Err(Failure::Refused(_))));
        world.cut(&[0]);
        world.notice();
        (0..50).for_each(|_| _ = world.write(1).unwrap());
        let highest = world.raft_group(1).applied();
        world.run(3_000);
        assert_eq!(world.write(0), Err(Failure::NotDone));
        assert_eq!(world.answer(|world| world.query(0, Read::Linearizable)), Err(Failure::NotDone));
        assert!(world.answer(|world| world.query(0, Read::Local)).is_ok());
        world.operate(0, recover).unwrap();
        // The operator has given up the writes that the survivor never saw.
        world.acknowledged = 0;
        world.kill(0);
        world.start(0);
        assert_eq!(world.write(0), Ok(4));
        assert!((highest + 1..1 << 53).contains(&world.raft_group(0).applied()));
        world.heal();
        assert_eq!((cores(&world), world.write(1)), (1, Ok(8)));
    }
}

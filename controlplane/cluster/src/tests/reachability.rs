//! Nodes whose control planes are away, or are back without their data planes.

use super::*;

#[test]
fn only_a_split_that_events_did_not_cross_is_counted() {
    let mut world = World::joined(14, 2);
    for reached in [vec![], vec![(id(1), life(1, 1))]] {
        world.reach(0, &reached);
        world.tell_members(&[State::Alive, State::Down]);
        world.run(secs(20));
        world.tell_members(&[State::Alive, State::Alive]);
        assert_eq!((world.status(0).partitions, world.status(0).partition_time), (1, secs(20)));
    }
}

#[test]
fn a_node_whose_control_plane_is_away_is_used_while_its_data_plane_is_reached() {
    let mut world = World::joined(12, 3);
    world.claim(2, RouteKind::Procedure, "p", true);
    world.run(ms(10));
    let used = |world: &World| (world.nodes[0].peers.contains(&id(2)), world.nodes[0].routes.len());
    let all = [(id(1), life(1, 1)), (id(2), life(2, 1))];
    world.reach(0, &all);
    world.unlink(0, 2);
    world.unlink(1, 2);
    world.tell_members(&[State::Alive, State::Alive, State::Down]);
    world.run(secs(600));
    assert_eq!(used(&world), (true, 1), "its data plane lives");
    assert_eq!(world.nodes[1].peers, [id(0)], "who does not reach it does not use it");
    world.reach(0, &all[..1]);
    assert_eq!(used(&world), (false, 0), "it died too");
    assert_eq!(world.nodes[0].watched, [id(2)]);
    world.reach(0, &[all[0], (id(2), life(2, 9))]);
    assert_eq!(used(&world), (false, 0), "another data plane, of whose claims nobody knows");
    world.reach(0, &all);
    assert_eq!(used(&world), (true, 1), "only the network was away for a moment");
    world.tell_members(&[State::Alive, State::Alive, State::Left]);
    world.run(ms(10));
    assert_eq!(used(&world), (false, 0), "it said good-bye");
    assert!(world.nodes[0].watched.is_empty());
}

#[test]
fn a_data_plane_that_restarts_uses_a_node_whose_control_plane_is_away_once_it_reaches_it() {
    let mut world = World::joined(17, 2);
    world.claim(1, RouteKind::Procedure, "p", true);
    world.reach(0, &[(id(1), life(1, 1))]);
    world.unlink(0, 1);
    world.tell_members(&[State::Alive, State::Down]);
    world.nodes[0].machine.data_plane_lost(world.now, false);
    world.reach(0, &[]);
    world.data_plane(0, 2);
    world.run(secs(5));
    let state = |world: &World| (world.nodes[0].peers.clone(), world.nodes[0].routes.len());
    assert_eq!((state(&world), &world.nodes[0].watched[..]), ((vec![], 0), &[id(1)][..]));
    world.reach(0, &[(id(1), life(1, 1))]);
    assert_eq!(state(&world), (vec![id(1)], 1));
}

#[test]
fn a_machine_that_comes_back_takes_nothing_from_those_who_stood_in_for_it() {
    let mut world = World::joined(16, 3);
    let [first, second, third] = [0, 1, 2].map(|node| (id(node), life(node, 1)));
    world.reach(0, &[second, third]);
    world.reach(1, &[first, third]);
    world.claim(2, RouteKind::Procedure, "p", true);
    world.run(ms(10));
    world.unlink(0, 2);
    world.unlink(1, 2);
    world.reach(0, &[second]);
    world.reach(1, &[first]);
    world.tell_members(&[State::Alive, State::Alive, State::Down]);
    // The callee has gone to another node.
    world.claim(1, RouteKind::Procedure, "p", true);
    world.run(ms(10));
    for (node, other) in [(0, 2), (1, 1)] {
        let members = [member(other, 1, State::Alive, world.now), member(3, 2, State::Alive, world.now)];
        world.nodes[node].machine.members(world.now, &members);
        world.drain(node);
    }
    world.run(secs(1));
    assert!(world.nodes[1].revoked.is_empty(), "its control plane is back, and nothing of what it had");
    assert_eq!((&world.nodes[0].peers[..], world.nodes[0].routes.len()), (&[id(1)][..], 1));
    world.nodes[2].machine = Coordinator::new(world.now, Settings { epoch: 2, ..settings(2, 16) });
    world.data_plane(2, 2);
    world.link(0, 2);
    world.link(1, 2);
    world.run(secs(5));
    assert_eq!((&world.nodes[0].peers[..], world.nodes[0].routes.len()), (&[id(1), id(2)][..], 1));
    assert!(world.nodes[1].revoked.is_empty());
}

#[test]
fn a_control_plane_that_starts_takes_over_data_planes_whose_control_planes_are_away() {
    for known in [true, false] {
        let mut world = World::joined(13, 3);
        world.claim(2, RouteKind::Procedure, "p", true);
        world.run(ms(10));
        // The control plane of the last node is away when that of the first starts again.
        world.unlink(0, 1);
        world.unlink(0, 2);
        world.unlink(1, 2);
        world.tell_members(&[State::Alive, State::Alive, State::Down]);
        world.nodes[0].machine = Coordinator::new(world.now, Settings { epoch: 2, ..settings(0, 13) });
        (world.nodes[0].peers, world.nodes[0].routes) = (vec![], BTreeSet::new());
        world.reach(0, &[(id(1), life(1, 1)), (id(2), life(2, 1))]);
        world.data_plane(0, 1);
        assert!(matches!(world.nodes[0].machine.waiting(), Some(Waiting::Link(_))));
        // Its membership need not have heard of the node that is down.
        let members = [member(2, 1, State::Alive, world.now), member(3, 1, State::Down, world.now)];
        world.nodes[0].machine.members(world.now, &members[..1 + usize::from(known)]);
        world.drain(0);
        world.link(0, 1);
        world.run(secs(3));
        assert_eq!(world.nodes[0].machine.waiting(), None);
        assert_eq!((&world.nodes[0].peers[..], world.nodes[0].routes.len()), (&[id(1), id(2)][..], 1));
        world.reach(0, &[(id(1), life(1, 1))]);
        assert_eq!((&world.nodes[0].peers[..], world.nodes[0].routes.len()), (&[id(1)][..], 0));
    }
}

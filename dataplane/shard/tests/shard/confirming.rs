//! SUBSCRIBED and REGISTERED hold on all nodes, whatever the control planes do.

use super::clients::World;
use super::frames;
use super::places::{PLACES, Place, named};
use model::metrics::Counter;
use serde_json::{Value, json};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Runs a history on two nodes whose control planes pass nothing on, with a session on each.
fn apart(history: impl Fn(&mut World, usize, usize)) {
    for place in PLACES.iter().filter(|place| place.is_apart()) {
        named(place, || {
            let mut world = World::new(place, "realm1");
            world.rig.routes_stall = true;
            let (near, far) = (world.join(false), world.join(true));
            history(&mut world, near, far);
            world.end();
        });
    }
}

fn codes(world: &mut World, who: usize) -> Vec<Value> {
    world.hears(who).iter().map(|message| message[0].clone()).collect()
}

/// Sends a message while nothing passes between the nodes.
fn say_apart(world: &mut World, who: usize, message: &Value) {
    world.rig.receive(world.links[who], &frames(&[&message.to_string()]));
    world.rig.run_apart();
}

fn pass_seconds(world: &mut World, seconds: usize) {
    for _ in 0..seconds {
        world.rig.pass(SECOND);
        world.rig.run();
    }
}

#[test]
fn what_is_sent_after_the_answer_finds_its_receiver() {
    apart(|world, near, far| {
        for (request, uri, options, sent, received) in [
            (32, "t.exact", json!({}), 16, 36),
            (32, "t.pre", json!({"match": "prefix"}), 16, 36),
            (64, "p.single", json!({}), 48, 68),
            (64, "p.shared", json!({"invoke": "roundrobin"}), 48, 68),
        ] {
            assert_eq!(world.hurries(near, json!([request, null, options, uri]))[0], request + 1);
            world.asks(far, json!([sent, null, {}, uri]));
            assert_eq!(codes(world, near), [received], "{uri}");
        }
    });
}

#[test]
fn the_last_callee_gets_the_next_call_from_any_node() {
    apart(|world, near, far| {
        for callee in [near, far, world.join(false), world.join(true)] {
            assert_eq!(world.hurries(callee, json!([64, null, {"invoke": "last"}, "p.last"]))[0], 65);
            world.asks(if callee % 2 == 0 { far } else { near }, json!([48, null, {}, "p.last"]));
            assert_eq!(codes(world, callee), [68]);
        }
    });
}

#[test]
fn a_route_lasts_without_control_planes_until_it_is_removed() {
    apart(|world, near, far| {
        let registration = world.register(near, "p.a", json!({}));
        pass_seconds(world, 30);
        world.asks(far, json!([48, null, {}, "p.a"]));
        assert_eq!(codes(world, near), [68]);
        world.asks(near, json!([66, null, registration]));
        world.register(far, "p.a", json!({}));
    });
}

/// As [`apart`], but the control planes stall only after `near` has registered `p.a`.
fn listed(options: &Value, history: impl Fn(&mut World, usize, usize, u64)) {
    apart(|world, near, far| {
        world.rig.routes_stall = false;
        let registration = world.register(near, "p.a", options.clone());
        pass_seconds(world, 12);
        world.rig.routes_stall = true;
        history(world, near, far, registration);
    });
}

#[test]
fn a_procedure_is_free_on_all_nodes_after_unregistered() {
    for options in [json!({}), json!({"invoke": "roundrobin"})] {
        listed(&options, |world, near, far, registration| {
            say_apart(world, near, &json!([66, 2, registration]));
            assert!(world.hears(near).is_empty(), "the other node does not know yet");
            world.rig.run();
            assert_eq!(codes(world, near), [67]);
            pass_seconds(world, 12);
            // The control planes still list the old callee, and decide between the two.
            world.rig.routes_stall = false;
            world.register(far, "p.a", json!({}));
            let caller = world.join(false);
            world.asks(caller, json!([48, null, {}, "p.a"]));
            assert_eq!(codes(world, far), [68]);
        });
    }
}

#[test]
fn the_late_claim_of_a_short_registration_does_not_revoke_its_successor() {
    apart(|world, near, far| {
        let registration = world.register(near, "p.a", json!({}));
        world.asks(near, json!([66, null, registration]));
        world.register(far, "p.a", json!({}));
        world.rig.routes_stall = false;
        // The first claim meets the second one before its own removal arrives.
        for shard in [world.place.first, world.place.second, world.place.first] {
            world.rig.spread_late(shard);
        }
        pass_seconds(world, 12);
        let caller = world.join(false);
        world.asks(caller, json!([48, null, {}, "p.a"]));
        assert_eq!(codes(world, far), [68]);
    });
}

#[test]
fn a_shared_registration_waits_for_the_control_planes_to_drop_a_single_one() {
    listed(&json!({}), |world, near, far, registration| {
        world.asks(near, json!([66, null, registration]));
        world.asks(far, json!([64, null, {"invoke": "roundrobin"}, "p.a"]));
        assert_eq!(codes(world, far), [8]);
    });
}

#[test]
fn a_slow_node_delays_unregistered_by_a_second() {
    listed(&json!({}), |world, near, _, registration| {
        say_apart(world, near, &json!([66, 2, registration]));
        world.rig.pass(SECOND);
        world.rig.run_apart();
        assert_eq!(codes(world, near), [67]);
    });
}

#[test]
fn a_procedure_that_is_registered_again_is_not_free() {
    listed(&json!({}), |world, near, far, _| {
        world.close(near);
        let next = world.join(false);
        world.register(next, "p.a", json!({}));
        pass_seconds(world, 12);
        world.asks(far, json!([64, null, {}, "p.a"]));
        assert_eq!(codes(world, far), [8]);
    });
}

#[test]
fn the_procedure_of_a_dead_callee_is_free_without_control_planes() {
    listed(&json!({}), |world, near, far, _| {
        world.close(near);
        world.register(far, "p.a", json!({}));
    });
    listed(&json!({}), |world, _, far, _| {
        world.rig.kill_unnoticed(world.place.first);
        pass_seconds(world, 2);
        world.rig.routes_stall = false;
        world.register(far, "p.a", json!({}));
        let caller = world.join(true);
        world.asks(caller, json!([48, null, {}, "p.a"]));
        assert_eq!(codes(world, far), [68]);
        world.rig.kill(world.place.first);
    });
}

#[test]
fn a_route_whose_removal_may_be_lost_does_not_stay() {
    apart(|world, near, far| {
        let registration = world.register(near, "p.a", json!({}));
        say_apart(world, near, &json!([66, 2, registration]));
        world.rig.cut();
        world.register(far, "p.a", json!({}));
    });
}

#[test]
fn the_control_plane_takes_a_route_over() {
    let mut world = World::new(&PLACES[4], "realm1");
    let (near, far) = (world.join(false), world.join(true));
    world.subscribe(near, "t.a", "exact");
    pass_seconds(&mut world, 12);
    // Only a provisional route would be removed now.
    world.rig.routes_stall = true;
    world.close(near);
    world.asks(far, json!([16, null, {}, "t.a"]));
    assert_eq!(world.rig.counter(PLACES[4].second, Counter::RelayHops), 1);
    world.end();
}

#[test]
fn a_slow_node_delays_one_answer_by_a_second_and_is_waited_for_again_once_it_answers() {
    apart(|world, near, _| {
        say_apart(world, near, &json!([32, 1, {}, "t.a"]));
        say_apart(world, near, &json!([64, 2, {}, "p.a"]));
        assert!(world.hears(near).is_empty());
        world.rig.pass(SECOND);
        world.rig.run_apart();
        assert_eq!(codes(world, near), [33, 65]);
        say_apart(world, near, &json!([32, 3, {}, "t.b"]));
        assert_eq!(codes(world, near), [33]);
        assert_eq!(world.rig.counter(world.place.first, Counter::RelayRoutesLate), 1);
        world.rig.run();
        say_apart(world, near, &json!([32, 4, {}, "t.c"]));
        assert!(world.hears(near).is_empty());
        world.rig.kill(world.place.second);
        assert_eq!(codes(world, near), [33], "a dead node is not waited for");
    });
}

#[test]
fn a_wave_of_requests_shares_one_round_trip() {
    const COUNT: u64 = 600;
    let mut world = World::new(&Place { nodes: &[2, 1], first: 0, second: 2 }, "strict");
    let near = world.join(false);
    let request = |n: u64| match n % 3 {
        0 => json!([32, n, {}, format!("t.n{n}")]),
        1 => json!([64, n, {}, format!("p.n{n}")]),
        _ => json!([64, n, {"invoke": "random"}, format!("p.n{n}")]),
    };
    let wave: Vec<String> = (1..=COUNT).map(|n| request(n).to_string()).collect();
    world.rig.receive(world.links[near], &frames(&wave.iter().map(String::as_str).collect::<Vec<_>>()));
    world.rig.run_apart();
    (0..8).for_each(|_| world.rig.carry());
    world.rig.run_apart();
    let answered: Vec<_> = world.hears(near).iter().filter_map(|answer| answer[1].as_u64()).collect();
    assert_eq!(answered, (1..=COUNT).collect::<Vec<_>>());
    world.end();
}

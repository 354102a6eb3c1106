//! Lanes beside the witnesses connect on first use, and close when they are unused.

use super::clients::World;
use super::places::Place;
use codec::mqtt::Version::V5;
use codec::mqtt::{Connect, Message, Packet, Properties, Qos, Reason, Subscribe};
use model::config::{Listener, Transport};
use model::metrics::{Counter, Gauge};
use rig::Rig;
use rig::mqtt::{begin, decoded, encoded, hello, numbered, reasons};
use serde_json::{Value, json};
use shard::ShardConfig;
use std::ops::Range;
use std::time::Duration;

/// The witnesses are on shards 2 and 4, and end on shards 5 and 1.
const PLACE: Place = Place { nodes: &[3, 3], first: 0, second: 3 };
const SECOND: Duration = Duration::from_secs(1);
const IDLE_S: u32 = 3;

fn idle_after(seconds: u32) -> impl Fn(&mut ShardConfig) {
    move |config| config.relay.as_mut().expect("a cluster").idle_timeout = SECOND * seconds
}

/// A session on each node. Neither shard has a witness.
fn world() -> (World, usize, usize) {
    let mut world = World::with(&PLACE, "realm1", idle_after(IDLE_S));
    let (near, far) = (world.join(false), world.join(true));
    (world, near, far)
}

fn pass_seconds(rig: &mut Rig, seconds: u32) {
    for _ in 0..seconds {
        rig.pass(SECOND);
        rig.run();
    }
}

fn counts(rig: &mut Rig, shards: Range<usize>, counter: Counter) -> Vec<u64> {
    shards.map(|shard| rig.counter(shard, counter)).collect()
}

fn total(rig: &mut Rig, counter: Counter) -> u64 {
    counts(rig, 0..rig.shards(), counter).iter().sum()
}

fn subscribe(filter: &str) -> Vec<u8> {
    let filters = vec![(filter.to_owned(), Qos::One.into())];
    encoded(&[Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() })])
}

#[test]
fn only_witnesses_connect_at_once_and_they_are_spread_over_the_shards() {
    for (seconds, dials) in [(IDLE_S, 1), (0, 3)] {
        let mut rig = Rig::cluster(&[3, 1, 1, 1], idle_after(seconds));
        pass_seconds(&mut rig, 2 * IDLE_S);
        assert_eq!(counts(&mut rig, 0..3, Counter::RelayDials), [dials; 3]);
        assert_eq!(total(&mut rig, Counter::RelayIdleClosed), 0);
        assert!((0..3).all(|shard| rig.gauge(shard, Gauge::RelayConnectionsMissing) == 0));
    }
}

#[test]
fn an_idle_witness_costs_a_ping_and_a_pong_a_second() {
    let mut rig = Rig::cluster(PLACE.nodes, |_| {});
    let before = total(&mut rig, Counter::RelayFramesSent);
    pass_seconds(&mut rig, 10);
    assert_eq!(total(&mut rig, Counter::RelayFramesSent) - before, 2 * 2 * 10);
    assert_eq!(total(&mut rig, Counter::RelayLost), 0);
}

#[test]
fn routes_take_the_witness_and_outlast_idle_lanes() {
    let (mut world, near, far) = world();
    world.rig.routes_stall = true;
    world.subscribe(near, "t.a", "exact");
    world.subscribe(far, "t.a", "exact");
    assert_eq!(total(&mut world.rig, Counter::RelayDials), 2);
    for round in 1..=2 {
        for (from, to) in [(near, far), (far, near)] {
            world.asks(from, json!([16, null, {}, "t.a"]));
            assert_eq!(world.events(to).len(), 1);
        }
        pass_seconds(&mut world.rig, 12);
        assert_eq!(total(&mut world.rig, Counter::RelayIdleClosed), round * 4, "both ends of two lanes");
    }
    assert_eq!(total(&mut world.rig, Counter::RelayLost), 0);
    world.end();
}

#[test]
fn events_keep_their_order_at_every_step_of_a_close_and_a_dial() {
    let (mut world, near, far) = world();
    world.subscribe(far, "t.a", "exact");
    let mut sent: Vec<Value> = Vec::new();
    for steps in 0..8 {
        world.asks(near, json!([16, null, {}, "t.a", [sent.len()]]));
        sent.push(json!([[sent.len()], null]));
        pass_seconds(&mut world.rig, IDLE_S);
        // The lane closes with this beat.
        world.rig.pass(SECOND);
        (0..steps % 4).for_each(|_| world.rig.carry());
        for _ in 0..steps {
            world.last_request[near] += 1;
            let publish = json!([16, world.last_request[near], {}, "t.a", [sent.len()]]).to_string();
            world.rig.receive(world.links[near], &super::frames(&[&publish]));
            sent.push(json!([[sent.len()], null]));
            world.rig.carry();
        }
        world.rig.run();
        assert_eq!(world.rig.counter(PLACE.first, Counter::RelayIdleClosed), steps + 1);
    }
    assert_eq!(world.events(far), sent);
    assert_eq!(world.rig.counter(PLACE.first, Counter::RelayLost), 0);
    world.end();
}

#[test]
fn an_open_call_keeps_its_lane() {
    let (mut world, near, far) = world();
    world.register(far, "p.a", json!({}));
    world.asks(near, json!([48, null, {}, "p.a"]));
    let invocation = world.hears(far)[0][1].clone();
    pass_seconds(&mut world.rig, 3 * IDLE_S);
    world.says(far, &json!([70, invocation, {}]));
    assert_eq!(world.hears(near)[0][0], 50);
    assert_eq!(total(&mut world.rig, Counter::RelayIdleClosed), 0);
    world.end();
}

#[test]
fn a_call_fails_at_once_without_a_dial_while_the_witness_is_down() {
    let (mut world, near, far) = world();
    world.register(far, "p.a", json!({}));
    world.rig.kill_unnoticed(PLACE.second);
    pass_seconds(&mut world.rig, 1);
    assert_eq!(world.ask(near, "p.a", json!([])), "wamp.error.unavailable");
    assert_eq!(world.rig.counter(PLACE.first, Counter::RelayDials), 0);
}

#[test]
fn a_call_on_an_idle_lane_to_a_node_that_just_died_fails_with_the_witness() {
    let (mut world, near, far) = world();
    world.register(far, "p.a", json!({}));
    world.rig.kill_unnoticed(PLACE.second);
    world.asks(near, json!([48, null, {}, "p.a"]));
    pass_seconds(&mut world.rig, 1);
    world.rig.pass(Duration::ZERO);
    world.rig.run();
    assert_eq!(world.hears(near)[0][4], "wamp.error.unavailable");
}

#[test]
fn a_drain_waits_for_a_lane_that_is_connecting() {
    let (mut world, near, far) = world();
    world.subscribe(far, "t.a", "exact");
    world.rig.receive(world.links[near], &super::frames(&[r#"[16,1,{},"t.a"]"#]));
    world.rig.close(world.links[near]);
    world.rig.drain_node(0);
    world.rig.run();
    assert_eq!(world.events(far).len(), 1);
}

#[test]
fn a_take_over_takes_the_witness_and_waits_for_the_lane_of_the_will() {
    let mut rig = rig::mqtt::rig(PLACE.nodes);
    let will = Some(Message::new("state", "", Qos::Zero));
    let old = begin(&mut rig, PLACE.first, Connect { will, ..hello(V5, "pump") });
    let watcher = begin(&mut rig, PLACE.second, hello(V5, "watcher"));
    rig.run();
    rig.receive(watcher, &subscribe("state"));
    rig.run();
    assert_eq!(total(&mut rig, Counter::RelayDials), 2);
    let new = begin(&mut rig, PLACE.second, hello(V5, "pump"));
    let is_accepted = (0..20).any(|_| {
        rig.carry();
        rig.run_apart();
        !reasons(&rig, new).is_empty()
    });
    assert!(is_accepted);
    assert_eq!(rig.counter(PLACE.first, Counter::RelayHandshakes), 1, "the will is on its way");
    rig.run();
    assert_eq!(reasons(&rig, old), [Reason::SUCCESS, Reason::SESSION_TAKEN_OVER]);
    assert!(matches!(decoded(&rig.links[watcher].got).last(), Some(Packet::Publish(_))));
}

#[test]
fn a_publisher_is_paused_over_its_own_lane() {
    let mut rig = Rig::cluster(PLACE.nodes, |config| {
        config.listeners = vec![Listener::of(Transport::Mqtt); 2];
        (config.slow_receiver.queue_max, config.slow_receiver.reply_reserve) = (40_000, 20_000);
    });
    let properties = Properties { receive_maximum: Some(1), ..Properties::default() };
    // The publisher's lane ends on the shard before the subscriber's.
    let frozen = begin(&mut rig, PLACE.second + 1, Connect { properties, ..hello(V5, "") });
    let publisher = begin(&mut rig, PLACE.first, hello(V5, ""));
    rig.run();
    rig.receive(frozen, &subscribe("#"));
    let is_paused = (1..20).any(|id| {
        rig.run();
        rig.receive(publisher, &encoded(&[numbered("a", Qos::One, id, 20_000)]));
        rig.links[publisher].paused
    });
    assert!(is_paused);
    assert_eq!(counts(&mut rig, 0..6, Counter::RelayDials), [1, 0, 1, 0, 1, 0]);
    let received = counts(&mut rig, 0..6, Counter::RelayFramesReceived);
    assert!(received[PLACE.first] > 0, "no other shard of its node is needed");
}

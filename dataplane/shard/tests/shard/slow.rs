//! Clients that are slow, silent or gone: what is on its way to them, who is held back for them, and who is
//! closed.

use super::clients::World;
use super::places::{PLACES, everywhere};
use super::{HELLO, connect, frames, messages};
use codec::transport::{FrameKind, Framing, upgrade, write_client_frame};
use codec::wamp::Serializer;
use model::metrics::Counter;
use rig::Rig;
use serde_json::{Value, json};
use shard::{Acknowledged, ShardConfig, Vitals};
use std::time::Duration;

const WEBSOCKET: usize = 1;
const SECOND: Duration = Duration::from_secs(1);

fn web(rig: &mut Rig, shard: usize) -> usize {
    let (framing, serializer) = (Framing::WebSocket, Serializer::Json);
    let mut login = Vec::new();
    upgrade::write_request("localhost", "/ws", serializer, [5; 16], &mut login);
    write_client_frame(framing, serializer, FrameKind::Message, HELLO.as_bytes(), [0; 4], &mut login);
    let at = rig.connect(shard, WEBSOCKET).expect("there is room");
    rig.receive(at, &login);
    rig.run();
    rig.links[at].got.clear();
    at
}

/// The other end of a TCP connection is there, has acknowledged so many bytes, and others are on their way.
fn acknowledges(bytes: u64, waiting: u32) -> Option<Vitals> {
    let silence = Duration::from_millis(300);
    Some(Vitals { waiting, unread: false, tcp: Some(Acknowledged { bytes, silence }) })
}

/// Seconds, of so many, after which a connection is closed.
fn closed_after(rig: &mut Rig, at: usize, seconds: u64, mut each: impl FnMut(&mut Rig, u64)) -> Option<u64> {
    (1..=seconds).find(|second| {
        each(rig, *second);
        rig.pass(SECOND);
        rig.run();
        !rig.links[at].open
    })
}

#[test]
fn bytes_that_are_taken_are_a_sign_of_life() {
    let mut rig = Rig::new(1, |_| {});
    let slow = web(&mut rig, 0);
    // The ping waits behind a megabyte, of which little leaves at a time.
    let steady = |rig: &mut Rig, second| rig.links[slow].vitals = acknowledges(second * 1_000, 1 << 20);
    assert_eq!(closed_after(&mut rig, slow, 600, steady), None);
    // Now nothing more is taken.
    let still = closed_after(&mut rig, slow, 600, |_, _| {}).expect("it is closed");
    assert!((15..=25).contains(&still), "after {still} s");
    rig.check_empty();
}

#[test]
fn who_has_the_ping_and_does_not_answer_is_closed() {
    for (waiting, expected) in [(0, 50..=71), (5_000, 50..=95)] {
        let mut rig = Rig::new(1, |_| {});
        let hung = web(&mut rig, 0);
        // Its kernel takes what is published, and that goes on.
        let taken = |rig: &mut Rig, second| rig.links[hung].vitals = acknowledges(second * 1_000, waiting);
        let closed = closed_after(&mut rig, hung, 200, taken).expect("it is closed");
        assert!(expected.contains(&closed), "{waiting}: after {closed} s");
        assert_eq!(rig.counter(0, Counter::PingTimeouts), 1);
        rig.check_empty();
    }
}

#[test]
fn rawsocket_clients_are_not_pinged() {
    let mut rig = Rig::new(1, |_| {});
    let idle = connect(&mut rig, 0, &[HELLO]);
    rig.run();
    messages(&mut rig, idle);
    assert_eq!(closed_after(&mut rig, idle, 3_600, |_, _| {}), None, "it may be idle for an hour");
    assert!(rig.links[idle].got.is_empty(), "and nothing is said to it");
    assert_eq!(rig.links[idle].examined, 1, "once, for it has been welcomed");
    // Its kernel answers, but it takes nothing of what it asked for.
    rig.links[idle].stuck = true;
    rig.links[idle].vitals = acknowledges(0, 1_000);
    rig.receive(idle, &frames(&[r#"[48,1,{},"wamp.session.count"]"#]));
    let closed = closed_after(&mut rig, idle, 200, |_, _| {}).expect("it is closed");
    assert!((50..=95).contains(&closed), "after {closed} s");
    rig.check_empty();
}

/// TCP does not probe while something is on its way.
#[test]
fn a_rawsocket_client_that_vanishes_with_something_on_its_way_is_noticed() {
    let mut rig = Rig::new(1, |_| {});
    let [gone, idle] = [0; 2].map(|shard| connect(&mut rig, shard, &[HELLO]));
    rig.run();
    rig.receive(gone, &frames(&[r#"[48,1,{},"wamp.session.count"]"#]));
    rig.run();
    let away = |rig: &mut Rig, second| {
        let tcp = Some(Acknowledged { bytes: 0, silence: second as u32 * SECOND });
        rig.links[gone].vitals = Some(Vitals { waiting: 60, unread: false, tcp });
    };
    let closed = closed_after(&mut rig, gone, 200, away).expect("it is closed");
    assert!((50..=75).contains(&closed), "after {closed} s");
    // Whoever has all is looked at once.
    assert_eq!(closed_after(&mut rig, idle, 3_600, |_, _| {}), None);
    assert!(rig.links[idle].examined <= 1);
    rig.check_empty();
}

#[test]
fn a_slow_client_that_has_caught_up_has_to_answer_its_ping() {
    let mut rig = Rig::new(1, |_| {});
    let slow = web(&mut rig, 0);
    // Less was on its way than it seemed.
    let waiting = |second| if second < 60 { 1 << 20 } else { 0 };
    let reads = |rig: &mut Rig, second: u64| {
        rig.links[slow].vitals = acknowledges(second.min(60) * 1_000, waiting(second));
    };
    let closed = closed_after(&mut rig, slow, 300, reads).expect("it is closed");
    assert!((75..=95).contains(&closed), "after {closed} s");
    rig.check_empty();
}

#[test]
fn what_was_not_read_is_no_silence() {
    let mut rig = Rig::new(1, |_| {});
    let starved = web(&mut rig, 0);
    rig.links[starved].vitals = Some(Vitals { unread: true, ..Vitals::default() });
    assert_eq!(closed_after(&mut rig, starved, 300, |_, _| {}), None);
    rig.check_empty();
}

/// Queues of a few results.
fn narrow(config: &mut ShardConfig) {
    (config.slow_receiver.queue_max, config.slow_receiver.reply_reserve) = (40_000, 20_000);
    config.memory_max = 16 << 20;
}

const RESULT_BYTES: usize = 10_000;

/// A caller at the first place with so many open calls of a callee at the second, which another caller there
/// calls too.
fn calls(world: &mut World, count: u64) -> [usize; 3] {
    let (caller, callee, other) = (world.join(false), world.join(true), world.join(true));
    world.register(callee, "com.example.page", json!({}));
    for _ in 0..count {
        world.asks(caller, json!([48, null, {}, "com.example.page"]));
    }
    [caller, callee, other]
}

fn answer(world: &mut World, callee: usize) {
    let text = "x".repeat(RESULT_BYTES);
    for invocation in world.hears(callee) {
        let result = json!([70, invocation[1], {}, [text]]).to_string();
        world.rig.receive(world.links[callee], &frames(&[&result]));
        world.rig.run();
    }
}

fn results(world: &mut World, who: usize) -> Vec<u64> {
    let results = world.hears(who).into_iter().filter(|message| message[0] == 50);
    results.map(|result: Value| result[1].as_u64().expect("a request")).collect()
}

#[test]
fn a_callee_is_held_back_while_its_caller_reads() {
    const CALLS: u64 = 100;
    everywhere(|place, realm| {
        let mut world = World::with(place, realm, narrow);
        let [caller, callee, _] = calls(&mut world, CALLS);
        world.rig.links[world.links[caller]].stuck = true;
        answer(&mut world, callee);
        assert!(world.rig.links[world.links[callee]].paused, "it waits for its caller");
        let queued: u64 = (0..place.shards()).map(|at| world.queued(at)).sum();
        assert!(queued < 300_000, "{queued} bytes of {CALLS} results wait");
        world.rig.links[world.links[caller]].stuck = false;
        world.rig.run();
        assert!(!world.rig.links[world.links[callee]].paused);
        assert_eq!(results(&mut world, caller), (1..=CALLS).collect::<Vec<_>>(), "all came, in order");
        world.end();
    });
}

#[test]
fn one_slow_caller_does_not_stop_the_others_of_its_callee() {
    everywhere(|place, realm| {
        let mut world = World::with(place, realm, narrow);
        let [caller, callee, other] = calls(&mut world, 60);
        world.rig.links[world.links[caller]].stuck = true;
        answer(&mut world, callee);
        assert!(world.rig.links[world.links[callee]].paused);
        world.asks(other, json!([48, null, {}, "com.example.page"]));
        for _ in 0..2 {
            world.rig.pass(SECOND);
            world.rig.run();
        }
        answer(&mut world, callee);
        assert_eq!(results(&mut world, other).len(), 1, "it is served a moment later");
        assert!(world.rig.links[world.links[caller]].open, "and the slow one has time");
        // A client that reads nothing is closed in the end.
        let link = world.links[caller];
        let closed = closed_after(&mut world.rig, link, 100, |_, _| {}).expect("it is closed");
        assert!((10..=30).contains(&closed), "after {closed} s");
        assert!(!world.rig.links[world.links[callee]].paused);
        world.end();
    });
}

#[test]
fn a_slow_download_is_ended_before_it_delays_other_callers_for_long() {
    for place in &PLACES {
        for (hold_s, is_ended) in [(1, true), (3_600, false)] {
            let mut world = World::with(place, "realm1", |config| {
                narrow(config);
                (config.memory_max, config.slow_receiver.hold_max) = (4 << 20, hold_s * SECOND);
            });
            let features = json!({"features": {"progressive_call_results": true, "call_canceling": true}});
            let roles = json!({"caller": features, "callee": features});
            let (caller, callee) = (world.join_as(false, &roles), world.join_as(true, &roles));
            let (slow, fast) = (world.links[caller], world.links[callee]);
            world.register(callee, "com.example.file", json!({}));
            world.asks(caller, json!([48, null, {"receive_progress": true}, "com.example.file"]));
            let part = json!([70, world.hears(callee)[0][1], {"progress": true}, ["x".repeat(RESULT_BYTES)]]);
            world.rig.links[slow].stuck = true;
            let (mut paused, mut paused_max) = (0, 0);
            // In tenths of a second. The caller's kernel takes a little all the time.
            for step in 0..40 {
                (0..3).for_each(|_| world.says(callee, &part));
                world.rig.links[slow].vitals = acknowledges(step, 1_000);
                paused = if world.rig.links[fast].paused { paused + 1 } else { 0 };
                paused_max = paused.max(paused_max);
                world.rig.pass(SECOND / 10);
            }
            assert_eq!(paused_max <= 11, is_ended, "{place:?}: paused for {paused_max} tenths");
            assert!(world.rig.links[slow].open, "{place:?}, {hold_s} s: the session stays");
            world.rig.links[slow].stuck = false;
            world.rig.run();
            let last = world.hears(caller).pop().expect("results");
            assert_eq!(last[4] == "wamp.error.unavailable", is_ended);
            assert_eq!(world.hears(callee).iter().any(|message| message[0] == 69), is_ended);
            world.end();
        }
    }
}

#[test]
fn a_client_that_asks_without_reading_is_read_no_further() {
    let mut world = World::with(&PLACES[0], "realm1", narrow);
    let asker = world.join(false);
    world.rig.links[world.links[asker]].stuck = true;
    let count = 20_000_u64;
    let publish = |n| json!([16, n, {"acknowledge": true}, "com.example.a"]).to_string();
    let all: Vec<String> = (1..=count).map(publish).collect();
    for part in all.chunks(100) {
        let part: Vec<&str> = part.iter().map(String::as_str).collect();
        world.rig.receive(world.links[asker], &frames(&part));
        world.rig.run();
    }
    assert!(world.rig.links[world.links[asker]].paused);
    assert!(world.queued(0) < 150_000);
    world.rig.links[world.links[asker]].stuck = false;
    world.rig.run();
    assert_eq!(world.hears(asker).len() as u64, count, "each is acknowledged");
    world.end();
}

#[test]
fn the_next_event_tells_how_many_were_lost() {
    let count = 3_000;
    for (place, bytes) in PLACES.iter().flat_map(|place| [(place, 100), (place, 3_000)]) {
        let mut world = World::with(place, "realm1", |config| config.slow_receiver.queue_max = 50_000);
        let (slow, publisher) = (world.join(false), world.join(true));
        world.subscribe(slow, "com.example.flood", "exact");
        world.rig.links[world.links[slow]].stuck = true;
        let text = "x".repeat(bytes);
        for number in 0..count {
            let event = json!([16, number + 1, {}, "com.example.flood", [number, text]]).to_string();
            world.rig.receive(world.links[publisher], &frames(&[&event]));
            if number % 50 == 0 {
                world.rig.run();
            }
        }
        world.rig.run();
        world.last_request[publisher] = count;
        world.asks(publisher, json!([16, null, {}, "com.example.flood", [count]]));
        world.rig.links[world.links[slow]].stuck = false;
        world.rig.run();
        let came: Vec<Value> = world.hears(slow);
        let (mut next, mut told) = (0, 0);
        for event in &came {
            let number = event[4][0].as_u64().expect("its number");
            let lost = event[3]["_dropped"].as_u64().unwrap_or_default();
            assert_eq!(lost, number - next, "{place:?} {bytes}: those between it and the one before");
            (next, told) = (number + 1, told + lost);
        }
        assert_eq!(next, count + 1, "the last one came");
        assert!(told > 1_000);
        world.end();
    }
}

//! A session that does not wait for answers gets what a router with one thread would give it.

use super::clients::World;
use super::frames;
use super::places::everywhere;
use serde_json::{Value, json};

/// Sends messages in one piece. Those with `null` as their id get the next one.
fn send(world: &mut World, who: usize, messages: impl IntoIterator<Item = Value>) {
    let number = |mut message: Value| {
        if message[1].is_null() {
            world.last_request[who] += 1;
            message[1] = world.last_request[who].into();
        }
        message.to_string()
    };
    let texts: Vec<String> = messages.into_iter().map(number).collect();
    world.rig.receive(world.links[who], &frames(&texts.iter().map(String::as_str).collect::<Vec<_>>()));
}

/// The codes of what a session gets, once all has arrived.
fn codes(world: &mut World, who: usize) -> Vec<u64> {
    world.rig.run();
    world.hears(who).iter().filter_map(|message| message[0].as_u64()).collect()
}

#[test]
fn later_requests_find_earlier_ones_in_force() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        let client = world.join(false);
        let publish = json!([16, null, {"exclude_me": false}, "t.a"]);
        send(&mut world, client, [json!([32, null, {}, "t.a"]), publish]);
        send(&mut world, client, [json!([64, null, {}, "p.a"]), json!([48, null, {}, "p.a"])]);
        assert_eq!(codes(&mut world, client), [33, 36, 65, 68]);
        world.end();
    });
}

#[test]
fn calls_and_results_do_not_overtake_a_subscription() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        let (client, service) = (world.join(false), world.join(true));
        world.register(service, "p.start", json!({}));
        world.register(client, "p.own", json!({}));
        world.asks(service, json!([48, null, {}, "p.own"]));
        let invocation = world.hears(client)[0][1].clone();
        for (topic, trigger) in
            [("t.a", json!([48, null, {}, "p.start"])), ("t.b", json!([70, invocation, {}]))]
        {
            send(&mut world, client, [json!([32, null, {}, topic]), trigger]);
            // The service publishes as early as it can.
            let is_told = (0..100).any(|step| {
                match step % (place.shards() + 1) {
                    0 => world.rig.carry(),
                    shard => world.rig.turn(shard - 1),
                }
                world.rig.finish_send(world.links[service], true);
                !world.hears(service).is_empty()
            });
            assert!(is_told);
            send(&mut world, service, [json!([16, null, {}, topic])]);
            assert_eq!(codes(&mut world, client), [33, 36]);
        }
        world.end();
    });
}

#[test]
fn answers_keep_the_order_of_their_requests() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        let (client, monitor) = (world.join(false), world.join(true));
        world.subscribe(monitor, "wamp.", "prefix");
        let subscription = world.subscribe(client, "t.a", "exact");
        let shared = json!({"invoke": "roundrobin"});
        let registration = world.register(client, "p.a", shared.clone());
        let requests = [
            json!([32, null, {}, "t.new"]),
            json!([32, null, {}, "t.a"]),
            json!([64, null, {}, "no uri"]),
            json!([64, null, {}, "p.new"]),
            json!([34, null, subscription]),
            json!([34, null, 1]),
            json!([66, null, registration]),
            json!([32, null, {}, "t.a"]),
            json!([64, null, shared, "p.a"]),
            json!([16, null, {"acknowledge": true}, "t.none"]),
            json!([6, {}, "wamp.close.close_realm"]),
        ];
        send(&mut world, client, requests);
        assert_eq!(codes(&mut world, client), [33, 33, 8, 65, 35, 8, 67, 33, 65, 17, 6]);
        world.end();
    });
}

#[test]
fn a_call_waits_for_a_shared_callee_whose_answer_waits() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        let (first, second, caller) = (world.join(false), world.join(false), world.join(false));
        for uri in ["p.a", "p.b", "p.c", "p.d"] {
            world.register(first, uri, json!({"invoke": "last"}));
            let subscribe = json!([32, null, {}, format!("topic.{uri}")]);
            send(&mut world, second, [subscribe, json!([64, null, {"invoke": "last"}, uri])]);
            world.rig.run_apart();
            send(&mut world, caller, [json!([48, null, {}, uri])]);
            world.rig.run_apart();
            assert_eq!(codes(&mut world, second), [33, 65, 68]);
        }
        world.end();
    });
}

#[test]
fn what_waits_is_not_lost_when_the_client_closes() {
    everywhere(|place, realm| {
        let mut world = World::new(place, realm);
        let (client, subscriber) = (world.join(false), world.join(true));
        world.subscribe(subscriber, "t.a", "exact");
        world.subscribe(client, "t.known", "exact");
        let subscribe = |topic| json!([32, null, {}, topic]);
        let publish = || json!([16, null, {}, "t.a"]);
        let messages = [subscribe("t.b"), subscribe("t.known"), publish(), subscribe("t.c"), publish()];
        send(&mut world, client, messages);
        world.close(client);
        assert_eq!(codes(&mut world, subscriber), [36, 36]);
        world.end();
    });
}

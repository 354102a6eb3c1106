//! Presence events and the statistics below `$SYS`.

use crate::mqtt::fixture::{node, tcp};
use crate::mqtt::permissions::{grant, secured};
use codec::mqtt::Version::{V5, V311};
use codec::mqtt::{Connect, Message, Packet, Qos, Reason, Subscribe};
use model::config::{Listener, Transport};
use model::metrics::Counter;
use rig::Rig;
use rig::mqtt::{begin, decoded, encoded, pass, rig};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use testkit::Wire;
use testkit::console::operate;
use testkit::mqtt::{Client, hello};

const CLIENTS: &str = "$SYS/brokers/+/clients/#";

/// A subscriber whose subscription is in force everywhere.
fn watch(rig: &mut Rig, shard: usize, client_id: &str, filter: &str) -> usize {
    let link = begin(rig, shard, hello(V5, client_id));
    let filters = vec![(filter.into(), Qos::Zero.into())];
    rig.receive(link, &encoded(&[Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() })]));
    pass(rig, 200);
    link
}

fn take_messages(rig: &mut Rig, link: usize) -> Vec<Message> {
    let message = |packet| if let Packet::Publish(message) = packet { Some(message) } else { None };
    decoded(&std::mem::take(&mut rig.links[link].got)).into_iter().filter_map(message).collect()
}

fn json_of(message: &Message) -> Value {
    serde_json::from_slice(&message.payload).expect("JSON")
}

/// The topic of the next event from the client id on, and its payload.
#[track_caller]
pub fn next_event(watcher: &mut Client) -> (String, Value) {
    let message = watcher.message();
    let event = json_of(&message);
    let head = format!("$SYS/brokers/{}/clients/", event["node"].as_str().expect("a node"));
    (message.topic.strip_prefix(&head).expect("a presence topic").to_owned(), event)
}

#[test]
fn takeovers_have_one_order_on_all_shards_and_nodes_whatever_the_clocks_say() {
    let mut rig = rig(&[2, 2]);
    let watchers = [0, 3].map(|shard| watch(&mut rig, shard, "", "$SYS/brokers/+/clients/pump/+"));
    let shards = [0, 0, 1, 2, 0, 3, 1, 3, 2];
    for (step, shard) in (0..).zip(shards) {
        rig.set_clocks(Duration::from_secs(1_000_000 - step / 2 * 60));
        begin(&mut rig, shard, hello(V5, "pump"));
        pass(&mut rig, 100);
    }
    for watcher in watchers {
        let events: Vec<_> = take_messages(&mut rig, watcher).iter().map(json_of).collect();
        let (ends, starts): (Vec<_>, Vec<_>) = events.iter().partition(|it| it.get("reason").is_some());
        let orders = |events: &[&Value]| events.iter().map(|it| it["order"].as_u64()).collect::<Vec<_>>();
        assert_eq!(starts.len(), shards.len());
        assert!(orders(&starts).is_sorted_by(|one, other| one < other), "{starts:?}");
        assert_eq!(orders(&ends), orders(&starts)[..shards.len() - 1]);
        assert!(ends.iter().all(|end| end["reason"] == "takenover"));
    }
    rig.check_empty();
}

#[test]
fn a_group_gets_each_event_once_and_nothing_is_made_without_subscribers() {
    let mut rig = rig(&[2, 1]);
    let everything = watch(&mut rig, 1, "", "#");
    let wave = |rig: &mut Rig| {
        let connect = |number: usize| begin(rig, number % 3, hello(V5, &format!("pump{number}")));
        let links: Vec<_> = (0..30).map(connect).collect();
        pass(rig, 100);
        links.into_iter().for_each(|link| rig.close(link));
        pass(rig, 100);
        (0..3).map(|shard| rig.counter(shard, Counter::MetaEvents)).sum::<u64>()
    };
    assert_eq!(wave(&mut rig), 0);
    let members = [0, 1, 2].map(|shard| watch(&mut rig, shard, "", &format!("$share/g/{CLIENTS}")));
    members.iter().for_each(|member| _ = take_messages(&mut rig, *member));
    wave(&mut rig);
    let shares = members.map(|member| take_messages(&mut rig, member));
    assert_eq!(shares.iter().map(Vec::len).sum::<usize>(), 60);
    for share in &shares {
        let clients: BTreeSet<_> = share.iter().map(|it| json_of(it)["clientid"].to_string()).collect();
        assert_eq!(share.len(), 2 * clients.len(), "both events of a client go to one member");
    }
    assert_eq!(take_messages(&mut rig, everything), []);
    members.into_iter().for_each(|member| rig.close(member));
    assert_eq!(wave(&mut rig), wave(&mut rig));
    rig.check_empty();
}

#[test]
fn averages_appear_when_their_time_has_passed_and_a_dead_node_leaves_the_list() {
    let mut rig = rig(&[1, 1]);
    (0..2).for_each(|_| _ = begin(&mut rig, 0, hello(V5, "")));
    let reader = watch(&mut rig, 0, "", "$SYS/#");
    let latest = |rig: &mut Rig| -> BTreeMap<_, _> {
        let messages = take_messages(rig, reader).into_iter();
        messages.map(|it| (it.topic, String::from_utf8(it.payload).expect("text"))).collect()
    };
    let first = latest(&mut rig);
    assert_eq!(first["$SYS/brokers"].split(',').count(), 2);
    // The rig has several realms, and none of them is `mqtt.sys_realm`.
    assert_eq!((first.len(), &*first["$SYS/broker/clients/connected"]), (4, "3"), "{first:?}");
    rig.kill(1);
    pass(&mut rig, 100);
    assert_eq!(latest(&mut rig)["$SYS/brokers"].split(',').count(), 1, "without waiting for the interval");
    pass(&mut rig, 10_000);
    assert_eq!(latest(&mut rig)["$SYS/brokers"].split(',').count(), 1);

    let mut rig = Rig::new(2, |config| {
        config.listeners = vec![Listener::of(Transport::Mqtt)];
        config.mqtt.sys_realm.clone_from(&config.mqtt.realm);
    });
    let reader = watch(&mut rig, 0, "", "$SYS/broker/load/connections/+");
    (0..30).for_each(|_| _ = begin(&mut rig, 1, hello(V5, "")));
    pass(&mut rig, 50_000);
    assert_eq!(take_messages(&mut rig, reader), []);
    pass(&mut rig, 11_000);
    let [average] = &take_messages(&mut rig, reader)[..] else { panic!("one average") };
    assert_eq!(average.topic, "$SYS/broker/load/connections/1min");
    assert!((29.5..=30.0).contains(&json_of(average).as_f64().expect("a number")));
}

#[test]
fn clients_of_both_protocols_are_announced_to_subscribers_of_both() {
    let node = node("[[realm]]\nname = \"realm1\"\n[[realm]]\nname = \"other\"\n");
    let mut everything = testkit::Client::join(&node, Wire::PLAIN);
    everything.ask(json!([32, 0, {"match": "prefix"}, ""]));
    let mut wamp = testkit::Client::join(&node, Wire::PLAIN);
    let mut watcher = Client::connect(tcp(&node), V311, "watcher");
    watcher.subscribe(CLIENTS, Qos::One);
    wamp.ask(json!([32, 0, {"match": "wildcard"}, "$SYS.brokers..clients..connected"]));
    let stranger = Connect { user_name: Some("other/".into()), ..hello(V5, "stranger") };
    Client::connect_with(tcp(&node), stranger).0.disconnect();

    let (mut pump, _) = Client::connect_with(tcp(&node), Connect { keep_alive: 600, ..hello(V5, "a/b") });
    let (topic, event) = next_event(&mut watcher);
    assert_eq!((&*topic, &event), ("a%2Fb/connected", &wamp.event()[4][0]));
    let fields = ["clientid", "username", "ipaddress", "proto_name", "proto_ver", "keepalive", "clean_start"];
    assert_eq!(json!(fields.map(|it| &event[it])), json!(["a/b", null, "127.0.0.1", "MQTT", 5, 600, true]));
    for forged in ["$SYS/brokers/x/clients/y/connected", "$SYS/broker/uptime", "$SYS/brokers"] {
        assert!(pump.publish(forged, "{}", Qos::One).is_error(), "{forged}");
    }
    let forged = json!([16, 0, {"acknowledge": true}, "$SYS.brokers.x.clients.y.connected"]);
    assert_eq!(everything.ask_error(forged), "wamp.error.invalid_uri");
    assert!(!pump.publish("$SYS/broker/connection/edge/state", "1", Qos::One).is_error());
    pump.disconnect();
    let (topic, end) = next_event(&mut watcher);
    assert_eq!((&*topic, &end["reason"]), ("a%2Fb/disconnected", &json!("normal")));
    assert_eq!((&end["connected_at"], &end["session"]), (&event["connected_at"], &event["session"]));

    drop(Client::connect(tcp(&node), V311, "lost"));
    assert_eq!([(); 2].map(|()| next_event(&mut watcher).1)[1]["reason"], "tcp_closed");
    operate(&node, &format!("DELETE /realms/realm1/sessions?session={}", wamp.session), &Value::Null);
    let (topic, end) = next_event(&mut watcher);
    assert_eq!(topic, format!("{}/disconnected", wamp.session));
    assert_eq!([&end["proto_name"], &end["reason"]], ["WAMP", "kicked"]);
    let topics = everything.arrived().into_iter().map(|event| event[3]["topic"].to_string());
    assert_eq!(topics.filter(|topic| topic.contains("$SYS.brokers")).count(), 0);
}

#[test]
fn only_a_grant_that_names_sys_brings_events_and_statistics() {
    let node = secured(&[grant("", &["wamp.subscribe", "wamp.publish"], false)]);
    let mut reader = Client::connect(tcp(&node), V5, "reader");
    assert_eq!(reader.subscribe("$SYS/broker/uptime", Qos::Zero), Reason::NOT_AUTHORIZED);
    reader.subscribe(CLIENTS, Qos::Zero);
    let mut unseen = Client::connect(tcp(&node), V5, "unseen");
    reader.subscribe("after", Qos::Zero);
    unseen.publish("after", "", Qos::Zero);
    assert_eq!(reader.message().topic, "after");

    operate(&node, "POST /realms/realm1/grants", &grant("$SYS.", &["wamp.subscribe"], false));
    let _seen = Client::connect(tcp(&node), V5, "seen");
    assert_eq!(next_event(&mut reader).0, "seen/connected");
    reader.subscribe("$SYS/broker/#", Qos::Zero);
    let mut values = BTreeMap::new();
    while !values.contains_key("publish/messages/dropped") {
        let Message { topic, payload, retain, .. } = reader.message();
        assert!(retain, "{topic} comes at once");
        values.insert(topic["$SYS/broker/".len()..].to_owned(), String::from_utf8(payload).expect("text"));
    }
    assert_eq!(values["version"], format!("signalbox version {}", env!("CARGO_PKG_VERSION")));
    assert!(values["uptime"].strip_suffix(" seconds").is_some_and(|it| it.parse::<u32>().is_ok()));
    let names = ["clients/connected", "subscriptions/count", "retained messages/count"];
    assert_eq!(names.map(|name| &*values[name]), ["3", "3", "0"]);
    assert_eq!(values["publish/messages/received"], "1");
    let mut wamp = testkit::Client::join(&node, Wire::PLAIN);
    wamp.subscribe("$SYS.broker.clients.connected");
    assert_eq!(wamp.event()[4], json!([4]));
}

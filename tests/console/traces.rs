//! Traces of sessions: in both directions, across nodes, bounded in size and time, for administrators only.

use crate::mqtt::fixture;
use codec::mqtt::{Connect, Properties, Qos, Version};
use serde_json::{Value, json};
use testkit::cluster::Cluster;
use testkit::console::{ask, list, new_token, operate};
use testkit::endpoint::Endpoint;
use testkit::{Client, Node, Wire, eventually, mqtt};

fn start(session: u64) -> String {
    format!("POST /realms/realm1/sessions/{session}/trace")
}

fn trace(session: u64) -> String {
    format!("sessions/{session}/trace?realm=realm1")
}

fn publish(client: &mut Client, topic: &str) {
    assert_eq!(client.ask(json!([16, 0, {"acknowledge": true}, topic, ["secret".repeat(100)]]))[0], 17);
}

/// Direction, kind and the column `name` of each message, the oldest first.
fn lines(page: &Value, name: &str) -> Vec<String> {
    let line = |row: &Value| ["direction", "kind", name].map(|it| row[it].as_str().unwrap_or("-")).join(" ");
    page["rows"].as_array().unwrap().iter().rev().map(line).collect()
}

#[test]
fn a_trace_on_another_node_keeps_the_latest_messages_and_ends_by_itself() {
    let cluster = Cluster::start(2, "");
    let node = &cluster.nodes[0];
    let [mut client, mut other] = [(); 2].map(|()| Client::join(&cluster.nodes[1], Wire::PLAIN));
    let (start, trace) = (start(client.session), trace(client.session));
    let read = |after: &str| {
        let page = || Some(list(node, &format!("{trace}&after={after}")));
        eventually("the node answers", || page().filter(|page| page["partial"] == false))
    };
    publish(&mut client, "before");
    eventually("it starts", || (ask(node, &node.operator_token(), &start, &json!({})).0 < 300).then_some(()));
    client.subscribe("news");
    publish(&mut client, "during");
    publish(&mut other, "other");
    let page = read("");
    let expected = ["in SUBSCRIBE news", "out SUBSCRIBED news", "in PUBLISH during", "out PUBLISHED -"];
    assert_eq!(lines(&page, "uri"), expected);
    assert!((600..700).contains(&page["rows"][1]["bytes"].as_u64().unwrap()));
    assert!(!page.to_string().contains("secret"));

    (0..600).for_each(|_| _ = client.request(json!([16, 0, {}, "burst"])));
    publish(&mut client, "last");
    let pages = std::iter::successors(Some(read("")), |page| page["next"].as_str().map(read));
    let rows = pages.flat_map(|page| page["rows"].as_array().unwrap().clone());
    let numbers: Vec<_> = rows.filter_map(|row| row["number"].as_u64()).collect();
    assert_eq!(numbers, (107..=606).rev().collect::<Vec<u64>>());

    operate(node, &start, &json!({"seconds": 1}));
    eventually("it ends", || (read("")["trace"]["left_ms"] == 0).then_some(()));
    (0..2).for_each(|_| publish(&mut client, "after"));
    assert_eq!(read("")["trace"]["total"], 0);
}

#[test]
fn a_trace_names_what_the_session_gets_on_every_wire() {
    let node = fixture::node("");
    let mut other = Client::join(&node, Wire::PLAIN);
    let properties = Properties { topic_alias_maximum: Some(4), ..Properties::default() };
    let connect = Connect { properties, ..mqtt::hello(Version::V5, "device") };
    let (mut device, _) = mqtt::Client::connect_with(fixture::tcp(&node), connect);
    let session = list(&node, "sessions?realm=realm1&search=device")["rows"][0]["session"].as_u64().unwrap();
    operate(&node, &start(session), &json!({}));
    device.subscribe("room/+/temp", Qos::One);
    for _ in 0..2 {
        other.publish("room.1.temp", &json!([20]));
        device.receive();
    }
    device.publish("cmd/v1.2", "on", Qos::One);
    let (subscribed, sent) = (["in SUBSCRIBE room/+/temp", "out SUBACK -"], ["out PUBLISH room/1/temp"; 2]);
    let expected = [subscribed, sent, ["in PUBLISH cmd/v1.2", "out PUBACK -"]].concat();
    assert_eq!(lines(&list(&node, &trace(session)), "mqtt"), expected);

    for (number, wire) in Wire::all().enumerate() {
        let (mut client, name) = (Client::join(&node, wire), format!("shop.p{number}"));
        client.ask(json!([32, 0, {"match": "prefix"}, "news."]));
        client.register(&name);
        operate(&node, &start(client.session), &json!({}));
        other.publish("news.long", &json!(["x".repeat(2_000)]));
        client.event();
        other.request(json!([48, 0, {}, name]));
        client.invocation();
        client.ask_error(json!([48, 0, {}, "none"]));
        let error = "out ERROR wamp.error.no_such_procedure";
        let expected = ["out EVENT news.long", &format!("out INVOCATION {name}"), "in CALL none", error];
        assert_eq!(lines(&list(&node, &trace(client.session)), "uri"), expected, "{wire:?}");
        client.goodbye();
    }
}

#[test]
fn traces_are_few_audited_and_for_administrators_of_the_realm() {
    let node = Node::start();
    operate(&node, "PUT /realms/shop", &json!({}));
    let mut client = Client::join(&node, Wire::PLAIN);
    let session = client.session;
    let state = Endpoint::of(&node).done(&start(session), json!({"seconds": 999}));
    assert_eq!(state["left_ms"], 60_000);
    publish(&mut client, "last.words");
    drop(client);
    eventually("it ends", || (list(&node, &trace(session))["trace"]["left_ms"] == 0).then_some(()));
    assert_eq!(
        Endpoint::of(&node).get(&format!("/console/{}", trace(session)))["rows"][1]["uri"],
        "last.words"
    );
    assert!(list(&node, &trace(session).replace("realm1", "shop"))["trace"].is_null());
    for wanted in [json!({"name": "vic", "role": "viewer"}), json!({"name": "tim", "realm": "shop"})] {
        let token = new_token(&node, &wanted);
        assert_eq!(ask(&node, &token, &start(session), &json!({})).0, 403);
        assert_eq!(ask(&node, &token, &format!("GET /console/{}", trace(session)), &Value::Null).0, 403);
    }
    let audit = std::fs::read_to_string(node.data_dir().join("audit.log")).unwrap();
    let parts = ["session.trace", &session.to_string(), "done"];
    assert!(audit.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{audit}");

    let status = |session| ask(&node, &node.operator_token(), &start(session), &json!({})).0;
    assert_eq!(status(session), 404);
    let crowd: Vec<_> = (0..=8 * node.setup.shards()).map(|_| Client::join(&node, Wire::PLAIN)).collect();
    assert!(crowd.iter().position(|client| status(client.session) == 503) >= Some(8));
}

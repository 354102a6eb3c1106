//! Traces of sessions: across nodes, bounded, ending by themselves, and for administrators only.

use serde_json::{Value, json};
use testkit::cluster::Cluster;
use testkit::console::{ask, list, new_token, operate};
use testkit::endpoint::Endpoint;
use testkit::{Client, Node, Wire, eventually};

fn start(session: u64) -> String {
    format!("POST /realms/realm1/sessions/{session}/trace")
}

fn trace(session: u64) -> String {
    format!("sessions/{session}/trace?realm=realm1")
}

fn publish(client: &mut Client, topic: &str) {
    assert_eq!(client.ask(json!([16, 0, {"acknowledge": true}, topic, ["secret".repeat(100)]]))[0], 17);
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
    let rows: Value =
        page["rows"].as_array().unwrap().iter().map(|row| json!([row["kind"], row["uri"]])).collect();
    assert_eq!(rows, json!([["PUBLISH", "during"], ["SUBSCRIBE", "news"]]));
    assert!((600..700).contains(&page["rows"][0]["bytes"].as_u64().unwrap()));
    assert!(!page.to_string().contains("secret"));

    (0..600).for_each(|_| _ = client.request(json!([16, 0, {}, "burst"])));
    publish(&mut client, "last");
    let pages = std::iter::successors(Some(read("")), |page| page["next"].as_str().map(read));
    let rows = pages.flat_map(|page| page["rows"].as_array().unwrap().clone());
    let numbers: Vec<_> = rows.filter_map(|row| row["number"].as_u64()).collect();
    assert_eq!(numbers, (104..=603).rev().collect::<Vec<u64>>());

    operate(node, &start, &json!({"seconds": 1}));
    eventually("it ends", || (read("")["trace"]["left_ms"] == 0).then_some(()));
    (0..2).for_each(|_| publish(&mut client, "after"));
    assert_eq!(read("")["trace"]["total"], 0);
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
        Endpoint::of(&node).get(&format!("/console/{}", trace(session)))["rows"][0]["uri"],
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

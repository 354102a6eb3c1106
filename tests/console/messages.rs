//! Retained messages, the queue of a session, and the test client.

use crate::mqtt::fixture;
use codec::mqtt::{Message, Packet, Qos, Reason, Version};
use serde_json::{Value, json};
use testkit::endpoint::{Endpoint, column, run};
use testkit::web::{Web, serve_echo};
use testkit::{Client, Node, Wire, eventually, mqtt};

const RETAINED: &str = "/realms/realm1/retained";

fn device(node: &Node) -> mqtt::Client {
    mqtt::Client::connect(fixture::tcp(node), Version::V5, "")
}

fn retained(topic: &str, payload: impl AsRef<[u8]>, qos: Qos) -> Message {
    Message { retain: true, ..Message::new(topic, payload, qos) }
}

/// The entries of all pages of a list.
fn all(endpoint: &Endpoint, path: &str, key: &str) -> Vec<Value> {
    let next = |page: &Value| {
        let after =
            page["next"].as_u64().map(|at| at.to_string()).or(page["next"].as_str().map(str::to_owned))?;
        Some(endpoint.get(&format!("{path}&after={after}")))
    };
    let pages = std::iter::successors(Some(endpoint.get(path)), next);
    pages.flat_map(|page| page[key].as_array().expect("a list").clone()).collect()
}

/// A viewer, the administrator of `realm1`, and that of another realm.
fn others(endpoint: &Endpoint) -> [Endpoint; 3] {
    endpoint.done("PUT /realms/other", json!({}));
    [("v", "role", "viewer"), ("own", "realm", "realm1"), ("foreign", "realm", "other")]
        .map(|(name, key, value)| endpoint.with_token(json!({"name": name, key: value})))
}

fn audit(node: &Node) -> String {
    std::fs::read_to_string(node.data_dir().join("audit.log")).expect("the audit log")
}

#[test]
fn retained_messages_are_listed_shown_and_removed_on_all_nodes() {
    let cluster = fixture::cluster(2, "");
    let (node, other) = (&cluster.nodes[0], &cluster.nodes[1]);
    let (endpoint, mut device) = (Endpoint::of(node), device(node));
    let long: Vec<u8> = (0..300_000).map(|at| (at % 251) as u8).collect();
    for (topic, payload) in [("a/v1.2", &b"secret\x1b"[..]), ("a/long", &long[..]), ("v1.2", &b"one"[..])] {
        assert_eq!(device.publish_message(retained(topic, payload, Qos::One)), Reason::SUCCESS);
    }
    let options = json!({"retain": true, "acknowledge": true, "eligible_authid": ["ann"]});
    Client::join(node, Wire::PLAIN).ask(json!([16, 0, options, "a.wamp", [1, 2], {"k": true}]));

    let rows = endpoint.get(RETAINED)["rows"].take();
    assert_eq!(column(&rows, "topic"), ["a/long", "a/v1.2", "a.wamp", "v1.2"]);
    assert_eq!(
        rows[0],
        json!({"topic": "a/long", "mqtt": true, "uri": "a.long", "bytes": 300_000, "qos": 1})
    );
    assert_eq!((&rows[1]["payload"], &rows[2]["args"]), (&json!("secret\x1b"), &json!([1, 2])));
    assert_eq!(rows[2]["restricted"], true);
    for (query, topics) in [
        ("topic=a/%2B&limit=1", &["a/long", "a/v1.2", "a/wamp"][..]),
        ("uri=a.v&match=prefix", &["a.v1%2E2"]),
        ("search=A/V1.", &["a/v1.2"]),
    ] {
        assert_eq!(column(&all(&endpoint, &format!("{RETAINED}?{query}"), "rows").into(), "topic"), topics);
    }
    assert!(node.command(&["retained", "get", "a/long"]).output().unwrap().stdout == long);
    assert_eq!(run(node, &["retained", "get", "v1.2"]).unwrap(), "one");
    assert!(run(node, &["retained", "get", "a/none"]).unwrap_err().contains("retains no message"));
    assert!(run(node, &["retained", "list", "a.>"]).unwrap().contains("a.wamp"));
    assert_eq!(run(node, &["retained", "remove", "a."]).unwrap(), "0 retained messages removed\n");
    let listed = run(node, &["retained", "list", "a/#"]).unwrap();
    assert!(listed.contains("a/v1.2") && listed.contains("secret") && !listed.contains('\x1b'), "{listed}");

    let [viewer, own, foreign] = others(&endpoint);
    let (show, remove) =
        (format!("GET {RETAINED}/message?uri=a.wamp"), format!("DELETE {RETAINED}?topic=a/%23"));
    let seen = viewer.get(RETAINED).to_string();
    assert!(seen.contains("a/v1.2") && !seen.contains("secret") && !seen.contains("args"), "{seen}");
    for (asker, request, status) in [
        (&viewer, show.clone(), 403),
        (&viewer, remove.clone(), 403),
        (&foreign, format!("GET {RETAINED}"), 403),
        (&own, show, 200),
        (&own, format!("DELETE {RETAINED}"), 400),
        (&own, format!("GET {RETAINED}/message?topic=a/%23"), 400),
        (&endpoint, "GET /realms/none/retained".to_owned(), 404),
    ] {
        assert_eq!(asker.ask(&request, Value::Null).0, status, "{request}");
    }
    let count_there = || Endpoint::of(other).get(RETAINED)["rows"].as_array().unwrap().len();
    eventually("the other node has them", || (count_there() == 4).then_some(()));
    assert_eq!(own.done(&remove, Value::Null), json!({"removed": 3, "next": null}));
    eventually("the other node has removed them", || (count_there() == 1).then_some(()));
    assert!(audit(node).contains(r#""on":["realm1",{"topic":"a/#"}],"result":"done""#), "{}", audit(node));
}

#[test]
fn more_retained_messages_than_one_slice_are_paged_and_stay_removed() {
    const COUNT: usize = 2_300;
    let mut node = fixture::node("[limits]\nretained_flush_interval = '1m'");
    let mut device = device(&node);
    (0..COUNT).for_each(|at| device.send(&Packet::Publish(retained(&format!("n/{at:04}"), "x", Qos::Zero))));
    node.await_metric("signalbox_retained_topics", |count| count == COUNT as f64);
    device.publish_message(retained("z", "stays", Qos::One));
    let listed: Value =
        serde_json::from_str(&run(&node, &["retained", "list", "n/+", "--json"]).unwrap()).unwrap();
    assert_eq!(column(&listed, "topic"), Vec::from_iter((0..COUNT).map(|at| format!("n/{at:04}"))));
    let found = all(&Endpoint::of(&node), &format!("{RETAINED}?search=2299"), "rows");
    assert_eq!(column(&found.into(), "topic"), ["n/2299"]);
    assert_eq!(
        run(&node, &["retained", "remove", "n/#"]).unwrap(),
        format!("{COUNT} retained messages removed\n")
    );
    node.kill_control();
    node.kill_data();
    node.start_control();
    let left = eventually("it serves", || run(&node, &["retained", "list"]).ok());
    assert_eq!(left, "TOPIC       SIZE  PAYLOAD\nz            5 B  stays\n");
}

#[test]
fn a_queue_is_shown_in_order_and_still_delivered() {
    let node = fixture::node("");
    let connect = || {
        eventually("the session is available", || {
            let answer = mqtt::Client::connect_with(fixture::tcp(&node), mqtt::persistent(Version::V5, "c"));
            (answer.1.reason == Reason::SUCCESS).then_some(answer.0)
        })
    };
    let (mut client, mut publisher) = (connect(), device(&node));
    client.subscribe("q/#", Qos::One);
    publisher.publish("q/sent", "0", Qos::One);
    client.unacknowledged();
    client.disconnect();
    // So many are packed into pages.
    let payloads: Vec<_> = (1..600).map(|at| at.to_string()).chain(["x".repeat(9_000)]).collect();
    for (id, payload) in (1..).zip(&payloads) {
        publisher.send(&Packet::Publish(Message { id, ..Message::new("q/v1.2", payload, Qos::One) }));
        if id % 20 == 0 {
            (id - 19..=id).for_each(|id| _ = publisher.wait_for_ack(codec::mqtt::Kind::Puback, id));
        }
    }
    let (endpoint, path) = (Endpoint::of(&node), "/realms/realm1/mqtt_sessions/c/queue?limit=170");
    let items = all(&endpoint, path, "items");
    assert_eq!(items.len(), 601);
    for (at, item) in items[..600].iter().enumerate() {
        let shown = json!([item["position"], item["payload"], item["sent"], item["topic"]]);
        assert_eq!(
            shown,
            json!([at + 1, at.to_string(), at == 0, if at == 0 { "q/sent" } else { "q/v1.2" }])
        );
    }
    assert!(items[600]["payload"].is_null() && items[600]["bytes"].as_u64() >= Some(9_000), "{}", items[600]);
    let [viewer, own, foreign] = others(&endpoint);
    assert_eq!([viewer, own].map(|it| it.get(path)["items"][0]["payload"].take()), [Value::Null, json!("0")]);
    assert_eq!(foreign.ask(&format!("GET {path}"), Value::Null).0, 403);
    assert_eq!(endpoint.ask("GET /realms/realm1/mqtt_sessions/none/queue", Value::Null).0, 404);
    let mut client = connect();
    assert_eq!(client.message().payload, b"0");
    assert!(payloads.iter().all(|payload| client.message().payload == payload.as_bytes()));
}

/// Opens a stream of the test client.
fn watch(endpoint: &Endpoint, query: &str) -> Web {
    let mut web = Web::at(endpoint.address);
    let token = &endpoint.token;
    web.write(format!(
        "GET /client/subscribe?realm=realm1&{query} HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n"
    ));
    web.until("event: subscribed\ndata: {}\n\n");
    web
}

/// The data of the next event with this name.
fn next(web: &mut Web, name: &str) -> Value {
    web.until(&format!("event: {name}\n"));
    serde_json::from_str(&web.until("\n\n")["data: ".len()..]).expect("JSON")
}

#[test]
fn the_test_client_publishes_calls_and_subscribes_for_administrators() {
    let node = fixture::node("[[realm]]\nname = 'realm1'\ndegree = 'strict'");
    serve_echo(Client::join(&node, Wire::PLAIN));
    let (endpoint, mut device) = (Endpoint::of(&node), device(&node));
    device.subscribe("a/#", Qos::Zero);
    let [viewer, own, foreign] = others(&endpoint);
    let message = json!({"realm": "realm1", "topic": "a/v1.2", "payload": "secret", "retain": true});
    own.done("POST /client/publish", message.clone());
    assert_eq!(device.message().payload, b"secret");
    let (mut filter, mut prefix) =
        (watch(&own, "topic=a/%2B&retained=true"), watch(&endpoint, "uri=a.&match=prefix"));
    let expected = json!({"topic": "a/v1.2", "mqtt": true, "uri": "a.v1%2E2", "bytes": 6, "payload": "secret",
        "retained": true});
    assert_eq!(next(&mut filter, "message"), expected);
    own.done("POST /client/publish", json!({"realm": "realm1", "uri": "a.b", "kwargs": {"k": 1}}));
    let event = next(&mut prefix, "message");
    assert_eq!((&event["topic"], &event["kwargs"]), (&json!("a.b"), &json!({"k": 1})));

    let call = |procedure: &str| json!({"realm": "realm1", "procedure": procedure, "args": ["a.b"]});
    let result = own.done("POST /client/call", call("com.example.echo"));
    assert_eq!((&result["args"], &result["error"]), (&json!(["a.b"]), &Value::Null));
    let failed = own.done("POST /client/call", call("com.example.fail"));
    assert_eq!((&failed["error"], &failed["kwargs"]), (&json!("a.b"), &json!({"why": 1})));
    for procedure in ["none", "wamp.bridge.forward"] {
        assert_eq!(own.done("POST /client/call", call(procedure))["error"], "wamp.error.no_such_procedure");
    }
    for asker in [&viewer, &foreign] {
        assert_eq!(asker.ask("POST /client/publish", message.clone()).0, 403);
        assert_eq!(asker.ask("POST /client/call", call("com.example.echo")).0, 403);
        assert_eq!(asker.ask("GET /client/subscribe?realm=realm1&uri=a", Value::Null).0, 403);
    }
    for (body, status) in [
        (json!({"realm": "signalbox.admin", "uri": "a"}), 403),
        (json!({"realm": "none", "uri": "a"}), 404),
        (json!({"realm": "realm1", "uri": "a..b"}), 400),
        (json!({"realm": "realm1", "topic": "a/#"}), 400),
        (json!({"realm": "realm1", "uri": "a", "payload": "", "args": []}), 400),
    ] {
        assert_eq!(endpoint.ask("POST /client/publish", body.clone()).0, status, "{body}");
    }
    let log = audit(&node);
    for action in ["publish", "call", "subscribe"] {
        let lines = || log.lines().filter(|line| line.contains(&format!(r#""action":"client.{action}""#)));
        assert!(["done", "refused"].iter().all(|result| lines().any(|line| line.contains(result))), "{log}");
    }
    assert!(!log.contains("secret"));

    endpoint.done("DELETE /tokens/own", Value::Null);
    assert_eq!(next(&mut filter, "end")["reconnect"], false);
    drop(prefix);
    let sessions = || endpoint.get("/realms/realm1/sessions").to_string();
    eventually("nothing runs while nobody looks", || {
        (!sessions().contains("signalbox-bridge")).then_some(())
    });
}

//! WAMP procedures answer MQTT requests.

use crate::mqtt::fixture::{cluster, node};
use crate::mqtt::permissions::{grant, secured};
use crate::mqtt::retained::connect;
use codec::mqtt::{Message, Qos, Reason};
use serde_json::{Value, json};
use testkit::console::operate;
use testkit::mqtt::Client;
use testkit::{Wire, eventually};

fn request(topic: &str, payload: &str, qos: Qos) -> Message {
    let mut message = Message::new(topic, payload, qos);
    message.properties.response_topic = Some("reply/1".into());
    message.properties.correlation_data = Some(payload.into());
    message
}

fn answer(callee: &mut testkit::Client, result: Value) -> Value {
    let call = callee.invocation();
    callee.send(&json!([70, call[1], {}, [result]]));
    call[4].clone()
}

fn error(device: &mut Client) -> String {
    let (name, uri) = device.message().properties.user.remove(0);
    assert_eq!(name, "wamp_error");
    uri
}

#[test]
fn results_errors_and_time_outs_come_from_a_callee_on_another_node() {
    let cluster = cluster(2, "[[realm]]\nname = \"realm1\"\nmqtt_payloads = [\"arguments:math.\"]");
    let [mut near, mut callee] = [0, 1].map(|at| testkit::Client::join(&cluster.nodes[at], Wire::PLAIN));
    callee.register("math.add");
    eventually("the procedure is known", || {
        (near.ask_error(json!([48, 0, {"timeout": 50}, "math.add"])) == "wamp.error.timeout").then_some(())
    });
    callee.invocation();
    let mut device = connect(&cluster.nodes[0]);
    device.subscribe("reply/+", Qos::Two);
    for qos in [Qos::Zero, Qos::One, Qos::Two] {
        assert_eq!(device.publish_message(request("math/add", "[2, 3]\n", qos)), Reason::SUCCESS);
        assert_eq!(answer(&mut callee, json!(5)), json!([2, 3]));
        let response = device.message();
        assert_eq!((&*response.topic, &*response.payload, response.qos), ("reply/1", &b"[5]"[..], qos));
        assert_eq!(response.properties.correlation_data.unwrap(), b"[2, 3]\n");
    }
    let mut brief = request("math/add", r#"{"a": 1}"#, Qos::One);
    device.publish_message(brief.clone());
    let call = callee.invocation();
    assert_eq!(call[5], json!({"a": 1}));
    callee.send(&json!([8, 68, call[1], {}, "math.error"]));
    assert_eq!(error(&mut device), "math.error");
    brief.properties.message_expiry = Some(1);
    device.publish_message(brief);
    assert_eq!(error(&mut device), "wamp.error.timeout");
    device.publish_message(request("math/add", "[0]", Qos::One));
    callee.take("the last call", |call| call[4] == json!([0]));
    drop(callee);
    assert_eq!(error(&mut device), "wamp.error.canceled");
}

#[test]
fn subscribers_get_requests_whether_or_not_a_procedure_does() {
    let node = node("");
    let (mut device, mut responder) = (connect(&node), connect(&node));
    let mut callee = testkit::Client::join(&node, Wire::PLAIN);
    callee.register("ask.both");
    responder.subscribe("#", Qos::Zero);
    for topic in ["ask/mqtt", "wamp/session/count", "ask/both"] {
        device.publish_message(request(topic, "A", Qos::Zero));
        assert_eq!(responder.message(), request(topic, "A", Qos::Zero));
    }
    assert_eq!(answer(&mut callee, json!("done")), json!(["\0QQ=="]));
    assert_eq!(responder.message().payload, b"done");
}

#[test]
fn a_request_needs_the_right_to_call_and_its_response_reaches_no_forbidden_topic() {
    let node = secured(&[
        grant("", &["wamp.register", "wamp.subscribe"], false),
        grant("open", &["wamp.call"], false),
    ]);
    let (mut device, mut other) = (connect(&node), connect(&node));
    let mut callee = testkit::Client::join(&node, Wire::PLAIN);
    callee.ask(json!([64, 0, {"match": "prefix"}, "open"]));
    callee.register("closed");
    other.subscribe("#", Qos::Zero);
    assert_eq!(device.publish_message(request("open", "B", Qos::One)), Reason::NOT_AUTHORIZED);
    device.subscribe("reply/#", Qos::One);
    assert_eq!(device.publish_message(request("closed", "B", Qos::One)), Reason::NOT_AUTHORIZED);
    assert_eq!(device.publish_message(request("open", "A", Qos::Two)), Reason::SUCCESS);
    assert_eq!(answer(&mut callee, json!("granted")), json!(["\0QQ=="]));
    assert_eq!(device.message().payload, b"granted");

    let mut callback = testkit::Client::join(&node, Wire::PLAIN);
    callback.register("decide");
    operate(
        &node,
        "PUT /realms/realm1/security",
        &json!({"authorizer": {"procedure": "decide", "roles": ["all"]}}),
    );
    for (payload, may_call) in [("A", true), ("B", false)] {
        device.publish_message(request("closed", payload, Qos::Zero));
        assert_eq!(answer(&mut callback, json!(may_call))[2], "call");
        assert_eq!(answer(&mut callback, json!(!may_call))[2], "publish");
    }
    assert_eq!(answer(&mut callee, json!("approved")), json!(["\0QQ=="]));
    assert_eq!(device.message().payload, b"approved");
    assert_eq!(other.message(), request("closed", "B", Qos::Zero));
    assert!(callee.arrived().is_empty());
}

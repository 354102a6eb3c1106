//! Wills, and connections that the router ends.

use crate::mqtt::fixture::{node, tcp};
use crate::mqtt::logins::{PASSWORD, admitted, call, login, refusal, secured};
use codec::mqtt::Version::{V5, V311};
use codec::mqtt::{Connect, Message, Packet, Qos, Reason};
use serde_json::{Value, json};
use testkit::console::operate;
use testkit::mqtt::{Client, hello};
use testkit::{Wire, eventually};

/// Adds a will whose payload is the client id.
pub fn with_will(connect: Connect, topic: &str) -> Connect {
    Connect { will: Some(Message::new(topic, &connect.client_id, Qos::One)), ..connect }
}

#[track_caller]
pub fn assert_ended(client: &mut Client, reason: Reason, words: &str) {
    let notice = client.ended().expect("DISCONNECT");
    let has_words = notice.properties.reason_string.as_ref().is_some_and(|text| text.contains(words));
    assert!(notice.reason == reason && has_words, "{notice:?}");
}

#[test]
fn each_end_has_its_code_and_reason() {
    let node = secured("", &json!({}));
    let mut watcher = admitted(&node, login("bob", PASSWORD));
    watcher.subscribe("open/gone", Qos::One);
    let mut killed = admitted(&node, with_will(login("ann", PASSWORD), "open/gone"));
    operate(&node, "DELETE /realms/realm1/sessions?user=ann", &Value::Null);
    assert_ended(&mut killed, Reason::ADMINISTRATIVE_ACTION, "");
    assert_eq!(watcher.message().payload, b"pump");

    let mut disabled = admitted(&node, login("ann", PASSWORD));
    call(&node, "user.disable", &json!(["realm1", "ann"]));
    assert_ended(&mut disabled, Reason::NOT_AUTHORIZED, "disabled");

    operate(&node, "PUT /realms/shop", &json!({"anonymous": "loopback"}));
    let mut homeless = admitted(&node, login("shop/", ""));
    operate(&node, "DELETE /realms/shop", &Value::Null);
    assert_ended(&mut homeless, Reason::ADMINISTRATIVE_ACTION, "realm");

    node.terminate();
    assert_ended(&mut watcher, Reason::SERVER_SHUTTING_DOWN, "shutting down");
}

#[test]
fn a_node_that_drains_names_another() {
    let mut node = node("[mqtt]\nredirect = \"other.example:1883\"");
    let mut client = Client::connect(tcp(&node), V5, "pump");
    node.terminate();
    let notice = client.ended().expect("DISCONNECT");
    assert_eq!(notice.reason, Reason::USE_ANOTHER_SERVER);
    assert_eq!(notice.properties.server_reference.as_deref(), Some("other.example:1883"));
    drop(client);
    assert!(node.wait().success() && !node.log().contains("still holds"));
}

#[test]
fn a_will_needs_a_permission_at_both_ends_of_its_connection() {
    let node = secured("", &json!({}));
    let mut watcher = admitted(&node, login("bob", PASSWORD));
    watcher.subscribe("open/#", Qos::One);
    let mut holder = admitted(&node, with_will(login("ann", PASSWORD), "open/denied"));
    assert_eq!(refusal(&node, with_will(login("ann", PASSWORD), "closed")), Reason::NOT_AUTHORIZED);
    holder.ping();
    let denial = json!({"roles": ["ann"], "permissions": ["wamp.publish"], "uri": "open.denied", "match": "exact", "deny": true});
    call(&node, "grant.create", &json!(["realm1", denial]));
    drop(admitted(&node, with_will(login("ann", PASSWORD), "open/allowed")));
    assert_eq!(watcher.message().topic, "open/allowed");
}

#[test]
fn wamp_clients_see_the_session_and_get_its_will() {
    let node = node("");
    let mut observer = testkit::Client::join(&node, Wire::raw(codec::wamp::Serializer::Json));
    observer.subscribe("wamp.session.on_join");
    let gone = observer.subscribe("pumps.gone");
    let client = admitted(&node, with_will(hello(codec::mqtt::Version::V31, "pump"), "pumps/gone"));
    let transport = &observer.event()[4][0]["transport"];
    assert_eq!([&transport["type"], &transport["version"], &transport["client_id"]], ["mqtt", "3.1", "pump"]);
    drop(client);
    assert_eq!(observer.event()[1], gone);
}

#[test]
fn the_log_names_client_and_cause_at_a_limited_rate() {
    let node = node("message_max = 4096");
    let old = |id| Client::connect(tcp(&node), V311, id);
    let _sleeper = Client::connect_with(tcp(&node), Connect { keep_alive: 1, ..hello(V311, "sleeper") });
    let (mut large, mut wild, mut reader) = (old("large"), old("wild"), old("reader"));
    let _twins: Vec<_> = (0..100).map(|_| old("twin")).collect();
    large.send(&Packet::Publish(Message::new("a", [0; 5_000], Qos::Zero)));
    wild.send_bytes(b"\x30\x03\0\x01+");
    let deep = "a/".repeat(200);
    reader.subscribe(&deep, Qos::Zero);
    reader.send(&Packet::Publish(Message::new(&deep, "", Qos::Zero)));
    for words in [
        ["closed", "sleeper", "keep-alive"],
        ["closed", "large", "the limit is 4096"],
        ["closed", "wild", "wildcard"],
        ["closed", "twin", "taken this client id"],
        ["refused an MQTT filter", "reader", "a/a/a"],
        ["refused an MQTT message", "reader", "a/a/a"],
    ] {
        let names_all = |line: &str| words.iter().all(|word| line.contains(word));
        eventually(&words.join(" "), || node.log().lines().any(names_all).then_some(()));
    }
    assert!(node.log().matches("taken this client id").count() < 99);
}

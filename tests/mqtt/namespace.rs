//! MQTT and WAMP clients on the same topics, and the settings of a realm for that.

use crate::mqtt::fixture::{node, tcp};
use crate::mqtt::retained::connect;
use codec::mqtt::{Qos, Reason, Version};
use serde_json::json;
use testkit::console::operate;
use testkit::mqtt::{Client, hello};
use testkit::{Wire, cluster::get};

#[test]
fn wildcards_and_payload_rules_work_in_both_directions() {
    let node =
        node("[[realm]]\nname = \"realm1\"\nmqtt_payloads = [\"json:s.\", \"cbor:s.c\", \"bytes:s.raw\"]");
    let mut device = connect(&node);
    device.subscribe("#", Qos::Zero);
    let mut service = testkit::Client::join(&node, Wire::PLAIN);
    service.ask(json!([32, 0, {"match": "wildcard"}, "s."]));
    for (topic, payload, uri, argument) in [
        ("s/v1.2", &b" {\"t\": 1.50}\n"[..], "s.v1%2E2", json!({"t": 1.5})),
        ("s/", b"A", "s.%", json!("\0QQ==")),
        ("s/c", b"\x82\x01\x02", "s.c", json!([1, 2])),
        ("s/raw", b"1", "s.raw", json!("\0MQ==")),
    ] {
        device.publish(topic, payload, Qos::Zero);
        let (event, message) = (service.event(), device.message());
        assert_eq!([&event[3], &event[4]], [&json!({"topic": uri}), &json!([argument])]);
        assert_eq!((&*message.topic, &*message.payload), (topic, payload));
        service.publish(uri, &json!([argument]));
        assert_eq!(device.message().topic, topic);
    }
    assert_eq!(service.ask_error(json!([32, 0, {"match": "wildcard"}, "s.#"])), "wamp.error.invalid_uri");
}

#[test]
fn wamp_clients_set_and_read_properties() {
    let node = node("");
    let (mut device, mut service) = (connect(&node), testkit::Client::join(&node, Wire::PLAIN));
    device.subscribe("a", Qos::Two);
    service.subscribe("a");
    let all = json!({
        "qos": 2, "utf8": true, "content_type": "text/plain", "response_topic": "r/1",
        "correlation_data": "\0QQ==", "user_properties": [["k", "1"], ["k", "2"]],
    });
    service.request(json!([16, 0, {"_mqtt": all}, "a", ["on"]]));
    let message = device.message();
    assert_eq!((message.qos, message.properties.correlation_data.as_deref()), (Qos::Two, Some(&b"A"[..])));
    device.publish_message(message);
    assert_eq!(service.event()[3], json!({"_mqtt": all}));
    for bad in [
        json!(1),
        json!({"qos": 3}),
        json!({"response_topic": "#"}),
        json!({"content_type": "x".repeat(30_000)}),
    ] {
        let error = service.ask_error(json!([16, 0, {"_mqtt": bad, "acknowledge": true}, "a"]));
        assert_eq!(error, "wamp.error.invalid_argument");
    }
}

#[test]
fn a_strict_realm_refuses_what_its_wamp_clients_could_not_name() {
    let node = node("[[realm]]\nname = \"realm1\"\nuri = \"strict\"");
    let mut device = connect(&node);
    assert_eq!(device.subscribe("+/b/#", Qos::Zero), Reason::SUCCESS);
    assert_eq!(device.subscribe("A/#", Qos::Zero), Reason::TOPIC_FILTER_INVALID);
    assert_eq!(device.publish("A/b", "", Qos::One), Reason::TOPIC_NAME_INVALID);
    device.publish("a/b", "", Qos::One);
    assert_eq!(device.message().topic, "a/b");
}

#[test]
fn a_stored_realm_moves_its_topics_and_switches_mqtt_off() {
    let mut node = node("mqtt_realm = \"plant\"");
    let file = node.data_dir().join("rules.toml");
    std::fs::write(&file, "mqtt_prefix = \"iot\"\nmqtt_payloads = [\"arguments\"]").unwrap();
    let added = node.command(&["realm", "add", "plant", "--rules", file.to_str().unwrap()]).output().unwrap();
    assert!(added.status.success(), "{added:?}");
    node.kill_control();
    node.start_control();
    node.wait_ready();
    let shown = get(&node, "/realms/plant");
    assert_eq!(
        json!([shown["mqtt_prefix"], shown["mqtt_payloads"], shown["roles"]]),
        json!(["iot.", ["arguments:"], []])
    );

    let (mut device, mut service) =
        (connect(&node), testkit::Client::join_realm(&node, Wire::PLAIN, "plant"));
    device.subscribe("#", Qos::Zero);
    ["other", "iot", "iot.a.b"].into_iter().for_each(|uri| service.publish(uri, &json!([1])));
    let message = device.message();
    assert_eq!((&*message.topic, &*message.payload), ("a/b", &b"[1]"[..]));

    operate(&node, "PUT /realms/plant", &json!({"mqtt": false}));
    assert_eq!(device.ended().unwrap().reason, Reason::ADMINISTRATIVE_ACTION);
    assert_eq!(Client::connect_with(tcp(&node), hello(Version::V5, "")).1.reason, Reason::NOT_AUTHORIZED);
    service.subscribe("still.there");
}

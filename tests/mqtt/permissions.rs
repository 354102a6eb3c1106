//! Grants, the authoriser, rates and rules of a realm hold for MQTT's messages and filters.

use crate::mqtt::fixture::{node, tcp};
use crate::mqtt::flow::{next_ack, pipeline};
use codec::mqtt::Version::{V5, V311};
use codec::mqtt::{Message, Notice, Packet, Qos, Reason, Subscribe};
use rig::mqtt::{number, numbered};
use serde_json::{Value, json};
use testkit::console::operate;
use testkit::mqtt::Client;
use testkit::{Node, Wire};

pub fn grant(prefix: &str, permissions: &[&str], deny: bool) -> Value {
    json!({ "roles": "all", "permissions": permissions, "uri": prefix, "match": "prefix", "deny": deny })
}

/// A node whose anonymous clients may do only what is granted.
pub fn secured(grants: &[Value]) -> Node {
    let node = node("");
    let source = json!({ "usernames": ["anonymous"], "cidr": "127.0.0.0/8", "authmethod": "anonymous" });
    operate(&node, "POST /realms/realm1/sources", &source);
    grants.iter().for_each(|grant| _ = operate(&node, "POST /realms/realm1/grants", grant));
    operate(
        &node,
        "PUT /realms/realm1/security",
        &json!({ "security_enabled": true, "authmethods": ["anonymous"] }),
    );
    node
}

#[test]
pub fn grants_and_denials_hold_within_runs_and_a_revoked_subscription_ends_the_connection() {
    let reading = grant("a.", &["wamp.subscribe"], false);
    let node = secured(&[
        reading.clone(),
        grant("a.", &["wamp.publish"], false),
        grant("a.secret", &["wamp.subscribe"], true),
    ]);
    let (mut publisher, mut receiver) =
        (Client::connect(tcp(&node), V5, ""), Client::connect(tcp(&node), V5, ""));
    assert_eq!(receiver.subscribe("b/#", Qos::One), Reason::NOT_AUTHORIZED);
    assert_eq!(receiver.subscribe("a/+", Qos::One), Reason::GRANTED_QOS_1);
    let topics = ["a/x", "b/x", "a/secret", "a/secret", "a.x", "a/x"];
    pipeline(&mut publisher, (1..).zip(topics).map(|(n, topic)| numbered(topic, Qos::One, n, 0)));
    assert_eq!(topics.map(|_| next_ack(&mut publisher).2.0), [0, 0x87, 0, 0, 0x87, 0]);
    assert_eq!([number(&receiver.message()), number(&receiver.message())], [1, 6]);
    assert_eq!(Client::connect(tcp(&node), V311, "").publish("b/x", "", Qos::Two), Reason::SUCCESS);

    operate(&node, "PUT /realms/realm1/grants", &reading);
    assert_eq!(receiver.ended().unwrap().reason, Reason::NOT_AUTHORIZED);
}

#[test]
fn the_authoriser_decides_each_filter_and_message_even_of_a_client_that_has_left() {
    let node =
        secured(&[grant("decide", &["wamp.register"], false), grant("a.", &["wamp.subscribe"], false)]);
    let mut callback = testkit::Client::join(&node, Wire::PLAIN);
    callback.register("decide");
    let authorizer = json!({ "authorizer": { "procedure": "decide", "roles": ["all"] } });
    operate(&node, "PUT /realms/realm1/security", &authorizer);
    let mut watcher = testkit::Client::join(&node, Wire::PLAIN);
    watcher.subscribe("a.yes");
    let mut decide = |uri: &str, action: &str, verdict: Value| {
        let call = callback.invocation();
        assert_eq!([&call[4][1], &call[4][2]], [uri, action]);
        callback.send(&json!([70, call[1], {}, [verdict]]));
    };
    let mut receiver = Client::connect(tcp(&node), V5, "");
    let filters = ["no", "a/+", "b/+"].map(|filter| (filter.into(), Qos::One.into())).into();
    receiver.send(&Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() }));
    decide("no", "subscribe", json!(false));
    decide("b.", "subscribe", json!(true));
    let Packet::Suback(answer) = receiver.receive() else { panic!("expected SUBACK") };
    assert_eq!(answer.reasons, [0x87, 1, 1].map(Reason));

    let mut publisher = Client::connect(tcp(&node), V311, "");
    let packets =
        (1..).zip(["b/x", "b/x", "a/yes", "a/yes"]).map(|(n, topic)| numbered(topic, Qos::Zero, n, 0));
    pipeline(&mut publisher, packets.chain([Packet::Disconnect(Notice::default())]));
    drop(publisher);
    decide("b.x", "publish", json!(true));
    decide("b.x", "publish", json!(false));
    decide("a.yes", "publish", json!({ "allow": true, "cache": true, "disclose": true }));
    assert_eq!([(); 3].map(|()| number(&receiver.message())), [1, 3, 4]);
    assert!(watcher.event()[3]["publisher"].is_u64());
}

#[test]
fn rules_and_rates_refuse_with_their_own_codes() {
    let off = "features_off = [\"pattern_based_subscription\", \"event_retention\"]";
    let node = node(&format!(
        "[[realm]]\nname = \"realm1\"\n{off}\npayload_max = \"1KiB\"\nsubscriptions_max = 1\n"
    ));
    let mut client = Client::connect(tcp(&node), V5, "");
    assert_eq!(
        ["a/+", "a", "a", "b"].map(|filter| client.subscribe(filter, Qos::Zero).0),
        [0xA2, 0, 0, 0x97]
    );
    assert_eq!([1_024, 1_025].map(|bytes| client.publish("b", vec![0; bytes], Qos::Two).0), [0, 0x97]);
    client.send(&Packet::Publish(Message { retain: true, ..Message::new("b", "x", Qos::Zero) }));
    assert_eq!(client.ended().unwrap().reason, Reason::RETAIN_NOT_SUPPORTED);

    operate(&node, "PUT /realms/realm1/security", &json!({ "limits": { "message_rate_max": 2 } }));
    let [mut new, mut old] = [V5, V311].map(|version| Client::connect(tcp(&node), version, ""));
    for client in [&mut new, &mut old] {
        pipeline(client, (1..=100).map(|n| numbered("b", Qos::One, n, 0)));
    }
    assert!((0..100).filter(|_| next_ack(&mut new).2 == Reason::QUOTA_EXCEEDED).count() > 50);
    assert_eq!(old.ended(), None);
}

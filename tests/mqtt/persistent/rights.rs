//! Stored sessions in a realm with users and grants.

use super::{attach, begin, expect, publish};
use crate::mqtt::fixture::{node, tcp};
use crate::mqtt::logins::call;
use crate::mqtt::permissions::{grant, secured};
use codec::mqtt::{Connect, Packet, Qos, Reason, Version};
use serde_json::json;
use testkit::console::operate;
use testkit::mqtt::{Client, persistent};
use testkit::{Node, Wire, eventually};

#[test]
fn a_session_is_its_users_and_gets_only_what_todays_grants_allow() {
    let node = node("");
    let file = node.config_path().with_file_name("password");
    std::fs::write(&file, PASSWORD).unwrap();
    run(&node, "realm secure realm1 --methods password");
    for user in ["ann", "bob"] {
        run(&node, &format!("user add {user} --password-file {}", file.display()));
        run(&node, &format!("grant add {user} all open"));
        run(&node, &format!("grant add {user} all secret"));
    }
    let (mut ann, _) = log_in(&node, "ann");
    assert_eq!(["secret", "open"].map(|filter| ann.subscribe(filter, Qos::One)), [Reason::GRANTED_QOS_1; 2]);
    ann.disconnect();
    let (mut bob, is_present) = log_in(&node, "bob");
    assert!(!is_present, "the same client id of another user");
    let mut publish_both = || ["secret", "open"].map(|topic| bob.publish(topic, topic, Qos::One));
    publish_both();

    run(&node, "grant remove ann all secret");
    let (mut ann, is_present) = log_in(&node, "ann");
    assert!(is_present);
    publish_both();
    expect(&mut ann, &["open", "open"]);
    assert_eq!(ann.unsubscribe("secret"), Reason::NO_SUBSCRIPTION_EXISTED);
}

#[test]
fn a_failing_authoriser_refuses_the_connection_and_keeps_the_queue() {
    let reading = grant("a.", &["wamp.subscribe"], false);
    let node = secured(&[
        reading.clone(),
        grant("a.", &["wamp.publish"], false),
        grant("decide", &["wamp.register"], false),
    ]);
    begin(&node, "meter", "a/+").disconnect();
    publish(&node, "a/b", &["queued"]);
    let mut callback = testkit::Client::join(&node, Wire::PLAIN);
    callback.register("decide");
    operate(&node, "PUT /realms/realm1/grants", &reading);
    let authorizer = json!({ "authorizer": { "procedure": "decide", "roles": ["all"] } });
    operate(&node, "PUT /realms/realm1/security", &authorizer);
    let mut connect = |verdict, reason| {
        let mut meter = Client::open(tcp(&node), Version::V5);
        meter.send(&Packet::Connect(Box::new(persistent(Version::V5, "meter"))));
        let call = callback.invocation();
        callback.send(&json!([70, call[1], {}, [verdict]]));
        assert!(matches!(meter.receive(), Packet::Connack(connack) if connack.reason == reason));
        meter
    };
    connect(json!("no verdict"), Reason::SERVER_UNAVAILABLE);
    expect(&mut connect(json!(true), Reason::SUCCESS), &["queued"]);
}

#[test]
fn stored_sessions_end_in_every_realm_that_no_longer_admits_their_user() {
    let node = node("");
    let users = ["ann", "bob", "eve"].map(|name| json!({ "username": name, "password": PASSWORD }));
    call(&node, "realm.create", &json!([{ "uri": "people", "is_sso_realm": true, "users": users }]));
    call(
        &node,
        "realm.create",
        &json!([{ "uri": "app", "sso_realm_uri": "people", "security_enabled": false }]),
    );
    for user in ["app/ann", "app/bob", "app/eve"] {
        log_in(&node, user).0.disconnect();
    }
    begin(&node, "stranger", "a").disconnect();
    let await_count = |realm: &str, count: usize| {
        let stored = || call(&node, "mqtt_session.list", &json!([realm]));
        eventually("the sessions end", || (stored().as_array().map(Vec::len) == Some(count)).then_some(()));
    };
    await_count("app", 3);
    call(&node, "user.delete", &json!(["people", "ann"]));
    await_count("app", 2);
    call(&node, "user.disable", &json!(["people", "bob"]));
    await_count("app", 1);
    call(&node, "realm.update", &json!(["app", { "sso_realm_uri": null }]));
    await_count("app", 0);
    await_count("realm1", 1);
    run(&node, "realm secure realm1 --methods password");
    await_count("realm1", 0);
}

fn log_in(node: &Node, user: &str) -> (Client, bool) {
    let (user_name, password) = (Some(user.to_owned()), Some(PASSWORD.into()));
    attach(node, &Connect { user_name, password, ..persistent(Version::V5, "meter") })
}

fn run(node: &Node, line: &str) {
    let output = node.command(&line.split(' ').collect::<Vec<_>>()).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

const PASSWORD: &str = "correct horse battery";

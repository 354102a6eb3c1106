//! The files of mosquitto. `mosquitto_passwd` made the hashes but the last two.

use super::{import, sample, skipped};
use crate::mqtt::fixture::{node, tcp};
use codec::mqtt::{Qos, Reason, Version};
use serde_json::{Value, json};
use testkit::Node;
use testkit::console::operate;
use testkit::mqtt::{Client, hello};

const TOPICS: [&str; 16] = [
    "public",
    "public/news",
    "public/secret/plan",
    "home/hall/light",
    "home/hall/door",
    "alarms",
    "$app/state",
    "a room/${user}",
    "devices/ann/temperature",
    "devices/ann/locked",
    "devices/Bob",
    "devices/bob",
    "devices/a.b/c",
    "orders/id-x",
    "inbox/to-x",
    "inbox/to-Bob",
];

/// What each client may read and write, as mosquitto 2.0 decides it.
const DECISIONS: [(&str, &[&str], &[&str]); 6] = [
    ("", &["public", "public/news", "public/secret/plan"], &[]),
    (
        "ann",
        &["public", "public/news", "home/hall/light"],
        &["home/hall/light", "alarms", "devices/ann/temperature"],
    ),
    ("Bob", &["a room/${user}", "inbox/to-Bob"], &["devices/Bob", "inbox/to-Bob"]),
    ("x", &["orders/id-x", "inbox/to-x"], &["inbox/to-x"]),
    ("a.b", &[], &["devices/a.b/c"]),
    ("w+", &["alarms"], &["alarms"]),
];

#[test]
fn users_keep_their_passwords_and_their_topics() {
    let node = node("");
    let (passwords, acl) = (sample("passwords"), sample("acl"));
    let files = ["mosquitto", "--passwords", &passwords, "--acl", &acl];
    let trial = import(&node, &[&files[..], &["--dry-run"]].concat()).unwrap();
    assert_eq!(operate(&node, "GET /realms/realm1/users", &Value::Null), json!([]));
    let report = import(&node, &files).unwrap();
    assert_eq!((&trial["realms"], &trial["skipped"]), (&report["realms"], &report["skipped"]));
    assert_eq!(skipped(&report), ["passwords:5", "passwords:10", "acl:14", "acl:23", "acl:30", "acl:11"]);
    assert!(!report.to_string().contains("secret of"), "{report}");
    assert_eq!(import(&node, &files).unwrap()["changed"], 0);

    for (user, password, is_right) in [
        ("new", "secret of new", true),
        ("new", "secret of ann", false),
        ("x", "secret of", false),
        ("bob", "secret of bob", false),
        ("plain", "secret of plain", false),
    ] {
        assert_eq!(connect(&node, user, password).is_some(), is_right, "{user}");
    }

    let all = json!({"roles": ["new"], "permissions": ["wamp.publish"], "uri": "any"});
    operate(&node, "POST /realms/realm1/grants", &all);
    let log_in = |user: &str| connect(&node, user, &format!("secret of {user}")).expect(user);
    let mut publisher = log_in("new");
    for (user, readable, writable) in DECISIONS {
        let mut client = log_in(user);
        let may_write = |topic: &&str| !client.publish(topic, "", Qos::One).is_error();
        assert_eq!(TOPICS.into_iter().filter(may_write).collect::<Vec<_>>(), writable, "{user} writes");
        for filter in ["#", "$app/#"] {
            assert!(!client.subscribe(filter, Qos::Zero).is_error(), "{user} subscribes");
        }
        TOPICS.into_iter().for_each(|topic| assert!(!publisher.publish(topic, "", Qos::One).is_error()));
        // One publisher's messages keep their order, so the last one shows that all others have arrived.
        let last = format!("orders/id-{user}");
        publisher.publish(if user == "w+" { "alarms" } else { &last }, "last", Qos::One);
        let messages = std::iter::repeat_with(|| client.message()).take_while(|it| it.payload.is_empty());
        assert_eq!(messages.map(|it| it.topic.to_string()).collect::<Vec<_>>(), readable, "{user} reads");
    }
    let mut ops = log_in("ops");
    let mut may_write = |topic| !ops.publish(topic, "", Qos::One).is_error();
    assert!(may_write("any/thing") && !may_write("$app/state"));

    // Passwords alone leave the permissions of a secured realm as they are.
    let permissions =
        || ["grants", "users"].map(|it| operate(&node, &format!("GET /realms/realm1/{it}"), &Value::Null));
    let before = permissions();
    let alone = import(&node, &files[..3]).unwrap();
    assert!(alone["remarks"].to_string().contains("adds no grant"), "{alone}");
    assert_eq!(permissions(), before);
    let fresh = import(&node, &[&files[..3], &["--realm", "fresh"]].concat()).unwrap();
    assert_eq!(fresh["realms"][0]["grants"], 2);

    // Files as Windows saves them are the same files, and a line that cannot be read stops everything.
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("acl").display().to_string();
    let text = std::fs::read_to_string(&acl).unwrap();
    let saved = format!("\u{feff}{}", text.trim_end().replace('\n', "\r\n").replace("topic ", "topic\t"));
    std::fs::write(&file, saved.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    let files = ["mosquitto", "--passwords", &passwords, "--acl", &file];
    let again = import(&node, &files).unwrap();
    assert_eq!((&again["realms"], &again["changed"]), (&report["realms"], &json!(0)));
    for (text, cause) in [
        ("user x\nusr ann\ntopic #", "acl:2: a line"),
        ("topic deny any", "acl:1: without"),
        ("topic deny\u{a0}a", "acl:1: found a no-break"),
    ] {
        std::fs::write(&file, text).unwrap();
        let error = import(&node, &files).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

/// An empty name is an anonymous client.
fn connect(node: &Node, user: &str, password: &str) -> Option<Client> {
    let mut connect = hello(Version::V5, &format!("id-{user}"));
    if !user.is_empty() {
        (connect.user_name, connect.password) = (Some(user.into()), Some(password.into()));
    }
    let (client, connack) = Client::connect_with(tcp(node), connect);
    (connack.reason == Reason::SUCCESS).then_some(client)
}

//! Bans, and the warning about clients that flap.

use crate::mqtt::endings::with_will;
use crate::mqtt::fixture::{cluster, tcp, websocket};
use crate::mqtt::logins::{PASSWORD, admitted, login, refusal, secured};
use crate::mqtt::presence::next_event;
use base64::prelude::{BASE64_STANDARD, Engine};
use codec::mqtt::Version::{V5, V311};
use codec::mqtt::{Connect, Qos, Reason};
use model::metrics::Counter;
use rig::mqtt::{begin, pass, rig};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use testkit::console::{ask, list, new_token, operate};
use testkit::endpoint::{column, run};
use testkit::mqtt::{Client, hello, persistent};
use testkit::{Node, Wire, eventually, http};

const BANS: &str = "/realms/realm1/bans";

fn ban(node: &Node, ban: &Value) -> Value {
    operate(node, &format!("POST {BANS}"), ban)
}

fn connack(node: &Node, client_id: &str) -> Reason {
    Client::connect_with(tcp(node), hello(V5, client_id)).1.reason
}

#[test]
fn a_banned_user_is_ended_and_refused_by_every_name_and_protocol() {
    let node = secured("", &json!({}));
    operate(&node, "PUT /realms/realm1/users/ann/aliases/annie", &Value::Null);
    let ticket = run(&node, &["ticket", "issue", "ann"]).unwrap();
    let wamp = |user| testkit::Client::with_password(node.address(Wire::PLAIN), "realm1", user, PASSWORD);
    let (mut device, mut browser) = (admitted(&node, login("ann", PASSWORD)), wamp("ann").unwrap());
    let mut bob = admitted(&node, login("bob", PASSWORD));
    for topic in ["gone", "$SYS/brokers/+/clients/late/disconnected"] {
        let grant =
            json!({ "roles": "all", "permissions": ["wamp.publish", "wamp.subscribe"], "topic": topic });
        operate(&node, "POST /realms/realm1/grants", &grant);
        assert!(!bob.subscribe(topic, Qos::Zero).is_error());
    }
    let mut late = with_will(persistent(V5, "late"), "gone");
    (late.user_name, late.password) = (Some("ann".into()), Some(PASSWORD.into()));
    late.will.as_mut().unwrap().properties.will_delay = Some(3);
    let (late, left) = (admitted(&node, late), Instant::now());
    drop(late);
    next_event(&mut bob);

    let said = run(&node, &["ban", "add", "--user", "Annie", "--for", "10m", "--reason", "floods"]).unwrap();
    // On a busy machine the will may have been due before the ban.
    if left.elapsed() < Duration::from_secs(2) {
        node.await_metric("signalbox_forbidden_total", |count| count == 1.0);
        assert_eq!(bob.arrived(), []);
    } else {
        bob.unsubscribe("gone");
        bob.arrived();
    }
    assert!(said.starts_with("user ann is banned until 2"), "{said}");
    assert_eq!(device.ended().expect("DISCONNECT").reason, Reason::NOT_AUTHORIZED);
    assert_eq!(browser.take("GOODBYE", |message| message[0] == 6)[1]["message"], "this client is banned");
    bob.ping();
    let answer = run(&node, &["grant", "check", "annie", "publish", "gone"]);
    assert!(answer.unwrap_err().contains("is banned"));
    // A wrong password gets the same answer, because it is never looked at.
    for (user, secret) in [("ANN", PASSWORD), ("annie", "wrong"), ("bob", ticket.trim())] {
        assert_eq!(refusal(&node, login(user, secret)), Reason::BANNED, "{user}");
    }
    assert_eq!(refusal(&node, Connect { version: V311, ..login("ann", PASSWORD) }), Reason::NOT_AUTHORIZED);
    assert_eq!(wamp("annie").err().as_deref(), Some("wamp.error.not_authorized"));
    let basic = format!("Basic {}", BASE64_STANDARD.encode("Annie:wrong"));
    let gateway = websocket(&node);
    for credentials in [&basic, ticket.trim()] {
        let answer = http::request_as(gateway, credentials, "POST", "/publish/open", "[]").unwrap();
        assert_eq!((answer.status, answer.body.contains("banned")), (403, true), "{}", answer.body);
    }
    assert!(run(&node, &["ban", "list"]).unwrap().contains("floods"));
    let audit = std::fs::read_to_string(node.data_dir().join("audit.log")).unwrap();
    assert!(audit.contains(r#"{"reason":"floods","seconds":600,"user":"Annie"}"#), "{audit}");
    run(&node, &["ban", "remove", "--user", "ann"]).unwrap();
    admitted(&node, login("annie", PASSWORD));

    // The operator's own address, written as IPv6.
    assert_eq!(ban(&node, &json!({ "address": "::ffff:127.0.0.9/104" }))["value"], "127.0.0.0/8");
    assert_eq!(bob.ended().expect("DISCONNECT").reason, Reason::NOT_AUTHORIZED);
    assert_eq!(refusal(&node, login("bob", "wrong")), Reason::BANNED);
    let viewer = new_token(&node, &json!({ "name": "viewer", "role": "viewer" }));
    assert_eq!(ask(&node, &viewer, &format!("DELETE {BANS}?address=127.0.0.0/8"), &Value::Null).0, 403);
    operate(&node, &format!("DELETE {BANS}?address=127.0.0.0/8"), &Value::Null);
    admitted(&node, login("bob", PASSWORD));
    node.await_metric("signalbox_sessions_killed_total", |count| count == 3.0);
}

#[test]
fn a_flapping_client_is_listed_and_its_ban_holds_on_all_nodes_and_after_a_restart() {
    let mut cluster = cluster(2, "[mqtt]\nflapping_connects = 4\nflapping_window = \"1h\"\n");
    let mut watcher = Client::connect(tcp(&cluster.nodes[0]), V5, "watcher");
    let connect = |at: usize| Client::connect(tcp(&cluster.nodes[at % 2]), V5, "pump");
    let mut pumps: Vec<_> = (0..8).map(connect).collect();
    let rows = list(&cluster.nodes[0], "flapping")["rows"].take();
    assert_eq!(column(&rows, "client_id"), ["pump"]);
    assert!(run(&cluster.nodes[1], &["ban", "flapping"]).unwrap().contains("realm1  pump"));
    assert!(cluster.nodes[1].log().contains("an MQTT client is flapping"));

    watcher.subscribe("$SYS/brokers/+/clients/pump/disconnected", Qos::Zero);
    ban(&cluster.nodes[0], &json!({ "client_id": "pump" }));
    assert!(pumps[7].ended().is_some());
    while next_event(&mut watcher).1["reason"] != "banned" {}
    let node = &mut cluster.nodes[1];
    assert_eq!([connack(node, "pump"), connack(node, "Pump")], [Reason::BANNED, Reason::SUCCESS]);
    node.terminate();
    node.wait();
    node.start_control();
    assert_eq!(connack(node, "pump"), Reason::BANNED);
    // A shorter ban replaces it.
    ban(node, &json!({ "client_id": "pump", "seconds": 1 }));
    for node in &cluster.nodes {
        eventually("the ban ends", || (connack(node, "pump") == Reason::SUCCESS).then_some(()));
        assert_eq!(operate(node, &format!("GET {BANS}"), &Value::Null), json!([]));
    }
}

#[test]
fn connections_of_a_client_id_are_counted_together_wherever_they_land() {
    let mut rig = rig(&[2, 1]);
    for (pause_ms, flapping) in [(4_500, 0), (100, 6)] {
        for number in 0..20 {
            let link = begin(&mut rig, number % 3, hello(V5, &format!("pump{pause_ms}")));
            pass(&mut rig, pause_ms);
            rig.close(link);
        }
        assert_eq!((0..3).map(|shard| rig.counter(shard, Counter::MqttFlapping)).sum::<u64>(), flapping);
    }
    rig.check_empty();
}

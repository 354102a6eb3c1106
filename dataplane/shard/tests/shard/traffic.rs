//! Traffic rules: realms that are bound to tagged nodes, and the preference for near receivers.

use super::switches::put_on;
use super::{HELLO, connect, frames, messages};
use base::ids::NodeId;
use codec::mqtt::Version::{V5, V311};
use codec::mqtt::{Packet, Qos, Reason, Subscribe};
use model::config::{Config, Listener, Outbound, Transport};
use model::metrics::Counter;
use model::roles::Tags;
use model::rules::{Rules, Traffic};
use rig::Rig;
use rig::mqtt::{decoded, encoded, hello, numbered, reasons};
use serde_json::Value;
use shard::Renewal;
use shard::feed::FeedDown;
use std::sync::Arc;
use std::time::Duration;

const WEB: usize = 1;
/// It takes RawSocket too.
const MQTT: usize = 0;
const REDIRECT: &str = "eu.example.com";

/// Nodes of one shard each, with the tag `eu`.
fn cluster(nodes: usize) -> Rig {
    Rig::cluster(&vec![1; nodes], |config| {
        config.listeners[MQTT] = Listener { mqtt: true, ..Listener::of(Transport::Auto) };
        (config.mqtt.realm, config.mqtt.redirect) = ("realm1".into(), REDIRECT.into());
        (config.hosted_max, config.gateway.realm) = (4, "realm1".into());
        config.tags = Tags::new(["eu"]).expect("a tag");
    })
}

fn settle(rig: &mut Rig) {
    for _ in 0..5 {
        rig.pass(Duration::ZERO);
        rig.run();
    }
}

fn rule(rig: &mut Rig, change: u64, realm: &str, tag: &str, prefer_local: bool) {
    let rules = Rules::default().with_traffic(Traffic { node_tag: tag.into(), prefer_local });
    put_on(rig, realm, change, &rules.expect("a tag"));
    settle(rig);
}

/// Reloads a node without its tag.
fn untag(rig: &mut Rig, node: usize) {
    let renewal = Renewal { config: Config::default(), secrets: None, tls: Default::default() };
    rig.feed_node(node, &FeedDown::Renewal(Arc::new(renewal)));
    settle(rig);
}

fn heard(rig: &mut Rig, link: usize) -> Vec<Value> {
    settle(rig);
    messages(rig, link).iter().map(|text| serde_json::from_str(text).expect("JSON")).collect()
}

/// A connection, and the answer to its last message.
fn wamp(rig: &mut Rig, node: usize, says: &[&str]) -> (usize, Value) {
    let link = connect(rig, node, says);
    (link, heard(rig, link).pop().expect("an answer"))
}

fn send(rig: &mut Rig, link: usize, packets: &[Packet]) {
    rig.receive(link, &encoded(packets));
    settle(rig);
}

fn mqtt(rig: &mut Rig, node: usize) -> usize {
    let link = rig.connect(node, MQTT).expect("room");
    send(rig, link, &[Packet::Connect(Box::new(hello(V5, "")))]);
    link
}

/// The server that the last packet names.
fn redirect(rig: &Rig, link: usize) -> Option<String> {
    match decoded(&rig.links[link].got).pop()? {
        Packet::Connack(connack) => connack.properties.server_reference,
        Packet::Disconnect(notice) => notice.properties.server_reference,
        _ => None,
    }
}

/// The status of a publication by HTTP.
fn post(rig: &mut Rig, link: usize) -> String {
    rig.receive(link, b"POST /publish/a.b HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n");
    settle(rig);
    String::from_utf8_lossy(&std::mem::take(&mut rig.links[link].got)[9..12]).into_owned()
}

#[test]
fn a_node_without_the_tag_sends_away_and_refuses_the_clients_of_every_protocol() {
    let mut rig = cluster(1);
    rule(&mut rig, 1, "realm1", "eu", false);
    let strict = HELLO.replace("realm1", "strict");
    let (plain, other) = (wamp(&mut rig, 0, &[HELLO]).0, wamp(&mut rig, 0, &[&strict]).0);
    let (device, web) = (mqtt(&mut rig, 0), rig.connect(0, WEB).expect("room"));
    assert!(post(&mut rig, web).starts_with('2'));

    rule(&mut rig, 2, "realm1", "us", false);
    assert!(heard(&mut rig, plain).is_empty() && rig.links[plain].shut);
    assert_eq!(reasons(&rig, device), [Reason::SUCCESS, Reason::USE_ANOTHER_SERVER]);
    assert_eq!(redirect(&rig, device).as_deref(), Some(REDIRECT));
    assert!(heard(&mut rig, other).is_empty() && !rig.links[other].shut);
    assert_eq!(rig.counter(0, Counter::KilledWrongNode), 3);

    let (_, abort) = wamp(&mut rig, 0, &[HELLO]);
    assert!(abort[0] == 3 && abort[2] == "wamp.error.unavailable", "{abort}");
    assert!(abort[1]["message"].as_str().is_some_and(|text| text.contains("the tag us")), "{abort}");
    assert_eq!(post(&mut rig, web), "503");
    let device = mqtt(&mut rig, 0);
    assert_eq!(reasons(&rig, device), [Reason::USE_ANOTHER_SERVER]);
    assert_eq!(redirect(&rig, device).as_deref(), Some(REDIRECT));
    let (old, mut bytes) = (rig.connect(0, MQTT).expect("room"), Vec::new());
    Packet::Connect(Box::new(hello(V311, "old"))).write(V311, &mut bytes).expect("a packet");
    rig.receive(old, &bytes);
    settle(&mut rig);
    assert_eq!(rig.links[old].got, [0x20, 2, 0, 3], "server unavailable");
    assert_eq!(rig.counter(0, Counter::WrongNodeLogins), 4);

    rule(&mut rig, 3, "strict", "us", false);
    assert_eq!(heard(&mut rig, other)[0][0], 6, "a strict realm says GOODBYE");
    rule(&mut rig, 4, "realm1", "", false);
    assert_eq!(wamp(&mut rig, 0, &[HELLO]).1[0], 2);
    rig.close_all();
    rig.check_empty();
}

#[test]
fn the_bridge_of_a_node_stays_in_a_realm_that_the_node_does_not_serve() {
    let mut rig = Rig::new(1, |config| config.listeners[0].path = Outbound::SOCKET.into());
    let (bridge, _) = wamp(&mut rig, 0, &[HELLO]);
    rule(&mut rig, 1, "realm1", "us", false);
    assert!(heard(&mut rig, bridge).is_empty() && !rig.links[bridge].shut);
    assert_eq!(wamp(&mut rig, 0, &[HELLO]).1[0], 2);
}

#[test]
fn a_node_that_loses_its_tag_ends_its_sessions_in_slices() {
    const MANY: usize = 400;
    let mut rig = cluster(1);
    rule(&mut rig, 1, "realm1", "eu", false);
    (0..MANY).for_each(|_| _ = connect(&mut rig, 0, &[HELLO]));
    rig.run();
    let renewal = Renewal { config: Config::default(), secrets: None, tls: Default::default() };
    rig.turn_lasts = true;
    rig.feed(&FeedDown::Renewal(Arc::new(renewal)));
    assert!(rig.counter(0, Counter::KilledWrongNode) < MANY as u64);
    rig.turn_lasts = false;
    (0..20).for_each(|_| settle(&mut rig));
    assert_eq!(rig.counter(0, Counter::KilledWrongNode), MANY as u64);
    rig.close_all();
    rig.check_empty();
}

#[test]
fn a_node_without_the_tag_neither_carries_nor_resumes_a_session_of_another() {
    let mut rig = cluster(2);
    rule(&mut rig, 1, "realm1", "eu", false);
    let (first, welcome) = wamp(&mut rig, 0, &[r#"[1,"realm1",{"roles":{"caller":{}},"resumable":true}]"#]);
    let back = |welcome: &Value| {
        let (session, token) = (&welcome[1], &welcome[2]["resume_token"]);
        format!(
            r#"[1,"realm1",{{"roles":{{"caller":{{}}}},"resume_session":{session},"resume_token":{token}}}]"#
        )
    };
    rig.close(first);
    let (carrier, welcome) = wamp(&mut rig, 1, &[&back(&welcome)]);
    assert_eq!(welcome[2]["resumed"], true);
    untag(&mut rig, 1);
    assert!(rig.links[carrier].shut);
    assert_eq!(wamp(&mut rig, 1, &[&back(&welcome)]).1[2], "wamp.error.unavailable");
    assert_eq!(wamp(&mut rig, 0, &[&back(&welcome)]).1[2]["resumed"], true);
}

/// Three nodes that prefer near receivers. Nodes 0 and 2 share a failure domain.
fn domains() -> Rig {
    let mut rig = cluster(3);
    rig.feed_node(0, &FeedDown::Domain([NodeId([3; 16])].into()));
    rig.feed_node(2, &FeedDown::Domain([NodeId([1; 16])].into()));
    rule(&mut rig, 1, "realm1", "", true);
    rig
}

fn callee(rig: &mut Rig, node: usize, options: &str) -> usize {
    let (link, registered) = wamp(rig, node, &[HELLO, &format!(r#"[64,1,{options},"a.p"]"#)]);
    assert_eq!(registered[0], 65, "{registered}");
    link
}

/// How many of some calls from a new session each callee gets.
fn calls<const N: usize>(rig: &mut Rig, node: usize, options: &str, callees: [usize; N]) -> [usize; N] {
    let (caller, _) = wamp(rig, node, &[HELLO]);
    for request in 1..=12 {
        let options = options.replace("KEY", &request.to_string());
        rig.receive(caller, &frames(&[&format!(r#"[48,{request},{options},"a.p"]"#)]));
        rig.run();
    }
    callees.map(|link| heard(rig, link).iter().filter(|message| message[0] == 68).count())
}

#[test]
fn calls_go_to_the_node_then_to_its_domain_then_anywhere() {
    let mut rig = domains();
    let options = r#"{"invoke":"roundrobin","_prefer_local":false}"#;
    let callees = [0, 0, 1, 2, 2].map(|node| callee(&mut rig, node, options));
    assert_eq!(calls(&mut rig, 0, "{}", callees), [6, 6, 0, 0, 0]);
    callees[..2].iter().for_each(|link| rig.close(*link));
    assert_eq!(calls(&mut rig, 0, "{}", callees), [0, 0, 0, 6, 6]);
    rule(&mut rig, 2, "realm1", "", false);
    assert_eq!(calls(&mut rig, 0, "{}", callees), [0, 0, 4, 4, 4]);
    rule(&mut rig, 3, "realm1", "", true);
    rig.kill_unnoticed(2);
    // A lane keeps calls for a while, in the hope of a new connection.
    rig::mqtt::pass(&mut rig, 6_000);
    assert_eq!(calls(&mut rig, 0, "{}", callees), [0, 0, 12, 0, 0]);
}

#[test]
fn calls_overflow_from_near_callees_that_are_at_their_limit() {
    let mut rig = domains();
    let callees = [0, 1, 2].map(|node| callee(&mut rig, node, r#"{"invoke":"random","concurrency":5}"#));
    assert_eq!(calls(&mut rig, 0, "{}", callees), [5, 2, 5]);
}

#[test]
fn first_last_and_routing_keys_choose_the_same_callee_on_every_node() {
    for (invoke, options) in [
        ("first", "{}"),
        ("last", "{}"),
        ("jch", r#"{"rkey":KEY}"#),
        ("roundrobin", r#"{"runmode":"partition","rkey":KEY}"#),
    ] {
        let mut rig = domains();
        let callees = [0, 1, 2].map(|node| callee(&mut rig, node, &format!(r#"{{"invoke":"{invoke}"}}"#)));
        let parts = [0, 1, 2].map(|node| calls(&mut rig, node, options, callees));
        assert_eq!((parts, parts[0].iter().sum()), ([parts[0]; 3], 12), "{invoke}");
    }
}

fn member(rig: &mut Rig, node: usize, filter: &str) -> usize {
    let (link, filters) = (mqtt(rig, node), vec![(filter.into(), Qos::One.into())]);
    send(rig, link, &[Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() })]);
    rig.links[link].got.clear();
    link
}

/// How many messages each member has got since it was last asked.
fn parts<const N: usize>(rig: &mut Rig, members: [usize; N]) -> [usize; N] {
    settle(rig);
    members.map(|link| decoded(&std::mem::take(&mut rig.links[link].got)).len())
}

fn publish(rig: &mut Rig, publisher: usize) {
    send(rig, publisher, &Vec::from_iter((0..60).map(|n| numbered(&format!("a/{n}"), Qos::Zero, n, 0))));
}

#[test]
fn messages_go_to_the_node_then_to_its_domain_then_anywhere() {
    for filter in ["$share/g/a/+", "$oshare/g/a/+"] {
        let mut rig = domains();
        let members = [0, 0, 2, 2, 1].map(|node| member(&mut rig, node, filter));
        let publisher = mqtt(&mut rig, 0);
        for nearest in members.chunks(2) {
            publish(&mut rig, publisher);
            let got = parts(&mut rig, members);
            assert_eq!(got.map(|count| count > 0), members.map(|link| nearest.contains(&link)), "{filter}");
            assert_eq!(got.iter().sum::<usize>(), 60, "{filter}");
            publish(&mut rig, publisher);
            assert_eq!(parts(&mut rig, members), got, "{filter}");
            nearest.iter().for_each(|link| rig.close(*link));
            settle(&mut rig);
        }
        rig.close_all();
        rig.check_empty();
    }
}

#[test]
fn the_far_members_of_a_group_share_its_messages_as_soon_as_the_near_node_dies() {
    let mut rig = domains();
    let members = [2, 1, 1].map(|node| member(&mut rig, node, "$share/g/a/+"));
    let publisher = mqtt(&mut rig, 0);
    rig.kill_unnoticed(2);
    publish(&mut rig, publisher);
    assert_eq!(parts(&mut rig, members), [0, 30, 30]);
}

#[test]
fn a_message_that_near_members_cannot_take_reaches_a_far_one() {
    for filter in ["$share/g/a/+", "$oshare/g/a/+"] {
        let mut rig = domains();
        let (publisher, _) = wamp(&mut rig, 0, &[HELLO]);
        let near = [0, 0, 2].map(|node| member(&mut rig, node, filter));
        let ask = |request: u32| format!(r#"[48,{request},{{}},"wamp.session.list"]"#);
        rig.receive(publisher, &frames(&[&ask(1)]));
        let excluded = heard(&mut rig, publisher)[0][3][0].clone();
        let far = member(&mut rig, 1, filter);
        for request in 2..32 {
            let event = format!(r#"[16,{request},{{"exclude":{excluded}}},"a.t{request}",["x"]]"#);
            rig.receive(publisher, &frames(&[&event]));
        }
        assert_eq!((parts(&mut rig, near), parts(&mut rig, [far])), ([0; 3], [30]), "{filter}");
    }
}

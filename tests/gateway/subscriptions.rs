//! `GET /subscribe`, raw bodies, and the options of `/publish` and `/call`.

use crate::mqtt::fixture;
use codec::mqtt::{Message, Qos, Version};
use serde_json::{Value, json};
use std::io::BufRead;
use testkit::console::{ask as administer, new_token};
use testkit::web::*;
use testkit::{Client, Node, Setup, Wire, mqtt};

const PAYLOADS: &str = "[[realm]]\nname = 'realm1'\ndegree = 'strict'\nmqtt_payloads = ['json:j.']";
const BINARY: &str = "Content-Type: application/octet-stream";

/// An open subscription. HTTP/1.0 has no chunks.
struct Stream(Web);

impl Stream {
    fn open(node: &Node, target: &str, header: &str) -> Self {
        let mut web = Web::to(node);
        let header = if header.is_empty() { "Accept: text/event-stream" } else { header };
        web.write(format!("GET /subscribe/{target} HTTP/1.0\r\n{header}\r\n\r\n"));
        assert_eq!(web.head().header("content-type"), "text/event-stream", "{target}");
        Self(web)
    }

    /// The type and the data of the next event; both are empty at the end of the stream.
    fn event(&mut self) -> (String, String) {
        let (mut name, mut data) = (String::new(), Vec::new());
        for line in (&mut self.0.0).lines().map(|line| line.expect("a line in time")) {
            match line.split_once(": ") {
                Some(("event", text)) => text.clone_into(&mut name),
                Some(("data", text)) => data.push(text.to_owned()),
                _ if line.is_empty() && !name.is_empty() => break,
                _ => {}
            }
        }
        (name, data.join("\n"))
    }

    #[track_caller]
    fn json(&mut self, expected: &str) -> Value {
        let (name, data) = self.event();
        assert_eq!(name, expected, "{data}");
        serde_json::from_str(&data).expect("JSON")
    }
}

fn retain(device: &mut mqtt::Client, topic: &str, payload: &[u8]) {
    device.publish_message(Message { retain: true, ..Message::new(topic, payload, Qos::One) });
}

#[test]
fn subscribers_get_events_by_uri_pattern_and_filter() {
    let mut node = fixture::node(PAYLOADS);
    let mut device = mqtt::Client::connect(fixture::tcp(&node), Version::V5, "device");
    retain(&mut device, "s/v1.2//t", b"21.5");
    let [mut exact, mut prefix, mut filter, mut raw] =
        ["s.a?count=1", "s.?match=prefix", "s/%23", "s/+?raw"].map(|target| Stream::open(&node, target, ""));
    let event = filter.json("message");
    assert_eq!([&event["topic"], &event["payload"]], ["s/v1.2//t", "21.5"]);
    assert_eq!(event["details"], json!({"retained": true}));

    let id = ask(&node, "POST /publish/s.a?envelope", &[], r#"{"args":[1],"kwargs":{"k":2}}"#).json(200);
    let expected = json!({"topic": "s.a", "args": [1], "kwargs": {"k": 2}, "details": {},
        "publication_id": id["publication_id"]});
    assert_eq!(exact.json("message"), expected);
    assert_eq!(exact.event(), Default::default(), "the count is reached");
    assert_eq!(prefix.json("message")["topic"], "s.a", "it has not asked for retained events");
    let both = r#"{"args":[1],"kwargs":{"k":2}}"#;
    assert_eq!((filter.json("message")["payload"].as_str(), raw.event().1.as_str()), (Some(both), both));

    for (payload, name, data) in [
        (&b"two\n\nevent: lines"[..], "message", "two\n\nevent: lines"),
        (b"\xff\0", "base64", "/wA="),
        (b"a\rb", "base64", "YQ1i"),
    ] {
        device.publish("s/b", payload, Qos::One);
        assert_eq!(raw.event(), (name.to_owned(), data.to_owned()));
    }
    filter.event();
    assert_eq!(filter.json("message")["payload_base64"], "/wA=");

    let mut web = Web::to(&node);
    for (line, status) in [
        ("GET /subscribe/a..b", 400),
        ("GET /subscribe/a/%23/b", 400),
        ("GET /subscribe/a.%23?mqtt=false", 400),
        ("GET /subscribe/a?match=near", 400),
        ("GET /subscribe/a?mqtt&match=prefix", 400),
        ("GET /subscribe/$share/g/a", 400),
        ("GET /subscribe/a?count=0", 400),
        ("GET /subscribe/a?retain", 400),
        ("GET /subscribe/a?realm=none", 502),
        ("POST /subscribe/a", 405),
    ] {
        web.ask(line, &[], "").error(status);
    }
    // The connection serves other requests after a refusal and after a stream.
    web.send("GET /subscribe/s/%23?count=1", &[], "").until("\r\n0\r\n\r\n");
    web.ask("POST /publish/t", &[], "").json(200);
    if has("curl", "-V") {
        assert_eq!(
            curl(&node, &["-N"], "/subscribe/s/%23?raw&count=1"),
            ":\n\nevent: message\ndata: 21.5\n\n"
        );
    }

    // The paths of a specification come first, and tenants cannot take this one.
    let spec = json!({"id": "s", "host": "_", "realm_uri": "realm1", "defaults": {"security": {}}, "versions":
        {"1": {"base_path": "/subscribe", "paths": {"/news": {"get": {"action": {"type": "static"},
            "response": {"on_result": {"body": {"own": true}}}}}}}}});
    let tenant = new_token(&node, &json!({"name": "tenant", "realm": "realm1"}));
    assert_eq!(administer(&node, &tenant, "POST /api_specs", &spec).0, 403);
    admin(&node, "POST", "/api_specs", &spec);
    assert_eq!(administer(&node, &tenant, "POST /api_specs", &spec).0, 200, "the realm has it already");
    assert_eq!(web.ask("GET /subscribe/news", &[], "").json(200), json!({"own": true}));

    node.terminate();
    assert_eq!(raw.json("error")["code"], "wamp.close.system_shutdown");
    drop((exact, prefix, filter, raw, web, device));
    assert!(node.wait().success() && !node.log().contains("still holds"), "{}", node.log());
}

#[test]
fn raw_bodies_and_options_reach_mqtt_and_wamp() {
    let node = echoing(fixture::setup(PAYLOADS));
    let mut device = mqtt::Client::connect(fixture::tcp(&node), Version::V5, "device");
    device.subscribe("#", Qos::Two);
    let (mut web, mut subscriber) = (Web::to(&node), Client::join(&node, Wire::PLAIN));
    subscriber.subscribe("j.a");
    let all: Vec<u8> = (0..=255).collect();
    for (target, header, topic, body) in [
        ("a//b.c?raw", "Content-Type: text/plain", "a//b.c", &b" text\r\n"[..]),
        ("a/b", BINARY, "a/b", &all[..]),
        ("v1.2?mqtt", BINARY, "v1.2", &b""[..]),
        ("j/a?raw", "Accept: text/plain", "j/a", &b" { \"t\": 1.50 }"[..]),
    ] {
        web.ask(&format!("POST /publish/{target}"), &[header], body).json(200);
        let message = device.message();
        assert_eq!((message.topic.as_str(), &message.payload[..]), (topic, body));
        let echoed = web.ask(&format!("{ECHO}?raw"), &[header], body);
        assert_eq!((echoed.status, &echoed.body[..]), (200, body));
        assert!(body.is_empty() || echoed.header("content-type") == "application/octet-stream");
    }
    assert_eq!(subscriber.event()[4], json!([{"t": 1.5}]), "mqtt_payloads applies");
    web.ask("POST /publish/a/b", &[], "[1]").json(200);
    assert_eq!(device.message().topic, "a%2Fb", "as in release 0.1.0");

    let options = "qos=2&content_type=text%2Fplain&property=unit:kPa&property=unit:a:b&expiry=60&retain";
    web.ask(&format!("POST /publish/a/b?raw&{options}"), &[], "on").json(200);
    let Message { qos, properties, .. } = device.message();
    assert_eq!((qos, properties.content_type.as_deref()), (Qos::Two, Some("text/plain")));
    assert_eq!(properties.user, [("unit".into(), "kPa".into()), ("unit".into(), "a:b".into())]);
    let retained = || admin(&node, "GET", "/realms/realm1/retained", &Value::Null)["rows"].take();
    assert!(retained()[0]["expires_ms"].is_u64(), "{}", retained());
    web.ask("POST /publish/a/b?raw&retain", &[], "").json(200);
    assert_eq!(retained(), json!([]), "an empty body clears the topic");

    let session = subscriber.session;
    web.ask(&format!("POST /publish/j.a?exclude=1&exclude={session}"), &[], "[1]").json(200);
    web.ask("POST /publish/j.a?eligible_authrole=staff", &[], "[2]").json(200);
    web.ask(&format!("POST /publish/j.a?eligible={session}&disclose_me"), &[], "[3]").json(200);
    let event = subscriber.event();
    assert_eq!((&event[4], &event[3]["publisher_authrole"]), (&json!([3]), &json!("anonymous")));
    let mut callee = slow_callee(&node);
    let mut caller = Web::to(&node);
    caller.send(&format!("{SLOW}?disclose_me&rkey=a"), &[], "");
    assert!(callee.invocation()[3]["caller"].is_u64());
    for target in ["a?qos=3", "a?expiry=soon", "a?property=x", "a?raw&envelope", "a/+?raw", "a?count=1"] {
        web.ask(&format!("POST /publish/{target}"), &[], "").error(400);
    }
    web.ask(&format!("{ECHO}?qos=1"), &[], "").error(400);
}

#[test]
fn a_subscription_needs_its_login_and_its_grant_for_as_long_as_it_lasts() {
    let node = secured("");
    let grant =
        json!({"roles": ["ann"], "permissions": ["wamp.subscribe"], "uri": "com.", "match": "prefix"});
    admin(&node, "POST", "/realms/realm1/grants", &grant);
    for (query, header, status) in [("", "A: b", 401), ("", BOB, 403), ("?access_token=x", "A: b", 401)] {
        ask(&node, &format!("GET /subscribe/com.example.a{query}"), &[header], "").error(status);
    }
    let mut exact = Stream::open(&node, "com.example.a", ANN);
    let mut filter = Stream::open(&node, &format!("com/example/%23?access_token={}", ticket(&node)), "");
    let denial =
        json!({"roles": ["ann"], "permissions": ["wamp.subscribe"], "uri": "com.example.a", "deny": true});
    admin(&node, "POST", "/realms/realm1/grants", &denial);
    assert_eq!(exact.json("error")["code"], "wamp.error.not_authorized");
    for topic in ["a", "b"] {
        ask(&node, &format!("POST /publish/com.example.{topic}"), &[ANN], "[1]").json(200);
    }
    assert_eq!(filter.json("message")["topic"], "com/example/b");
    admin(&node, "DELETE", "/realms/realm1/users/ann/enabled", &Value::Null);
    assert_eq!(filter.json("error")["code"], "wamp.close.killed");
    assert_eq!(filter.event(), Default::default());
}

#[test]
fn a_slow_reader_is_told_its_losses_and_gets_all_retained_messages() {
    let node = fixture::node("[slow_receiver]\nqueue_max = '2MiB'\n[gateway]\nping_interval = '100ms'");
    let (mut slow, mut idle) = (Stream::open(&node, "t?raw", ""), Stream::open(&node, "quiet", ""));
    (0..2).for_each(|_| _ = idle.0.until(":\n\n"));
    let (mut publisher, payload, mut sent) = (Client::join(&node, Wire::PLAIN), "x".repeat(60_000), 0);
    while node.metric("signalbox_events_dropped_total") == 0.0 {
        assert!(sent < 2_000, "nothing is dropped");
        (0..40).for_each(|_| _ = publisher.publish_acknowledged("t", &json!([payload])));
        sent += 40;
    }
    let (mut read, mut dropped) = (0, 0);
    while read + dropped < sent {
        match slow.event() {
            (name, count) if name == "dropped" => dropped += count.parse::<u32>().expect("a number"),
            (name, data) => {
                assert_eq!((name.as_str(), data.len()), ("message", payload.len()));
                read += 1;
            }
        }
    }
    assert!(dropped > 0 && read + dropped == sent, "{read} read and {dropped} dropped of {sent}");

    let mut device = mqtt::Client::connect(fixture::tcp(&node), Version::V5, "device");
    // Together they are longer than the queue.
    (0..40).for_each(|number| retain(&mut device, &format!("r/{number}"), payload.as_bytes()));
    let mut replayed = Stream::open(&node, "r/+?raw&count=40", "");
    assert!((0..40).all(|_| replayed.event().1 == payload));
}

#[test]
fn a_stream_ends_if_its_reader_stalls_or_its_topics_change_their_names() {
    let node = Node::with(Setup::tables("[gateway]\ntimeout = '2s'\nping_interval = '100ms'"));
    admin(&node, "PUT", "/realms/other", &json!({}));
    let (_stalled, mut remapped) = (Stream::open(&node, "t", ""), Stream::open(&node, "a/b?realm=other", ""));
    let (mut publisher, payload) = (Client::join(&node, Wire::PLAIN), json!(["x".repeat(500_000)]));
    // More than the sockets hold.
    (0..24).for_each(|_| _ = publisher.publish_acknowledged("t", &payload));
    node.await_metric("signalbox_sessions_killed_total", |count| count == 1.0);
    assert!(node.log().contains("has not read its events"), "{}", node.log());
    admin(&node, "PUT", "/realms/other", &json!({"mqtt_prefix": "iot."}));
    assert!(remapped.json("error")["message"].to_string().contains("prefix"));
}

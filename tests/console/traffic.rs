//! Sampled traffic and live topics: of the whole cluster, true to a known load, and closed to others.

use crate::mqtt::fixture;
use codec::mqtt::{Message, Packet, Qos, Version};
use serde_json::{Value, json};
use testkit::client::encode;
use testkit::console::{ask, list, new_token, operate};
use testkit::endpoint::Endpoint;
use testkit::web::Web;
use testkit::{Client, Node, Wire, eventually, mqtt};

const VALUES: &str = "POST /realms/realm1/topics/values";

/// A page to which all nodes have answered.
fn page(node: &Node, query: &str) -> Value {
    eventually("all nodes answer", || Some(list(node, query)).filter(|page| page["partial"] == false))
}

/// Some fields of each row, by their JSON pointers.
fn table(page: &Value, fields: &[&str]) -> Value {
    let of_row =
        |row: &Value| fields.iter().map(|at| json!(row.pointer(&format!("/{at}")))).collect::<Value>();
    page["rows"].as_array().unwrap().iter().map(of_row).collect()
}

/// Sends requests with one write, so that they arrive as bursts.
fn send_together(client: &mut Client, messages: impl Iterator<Item = Value>) {
    let mut bytes = Vec::new();
    for message in messages {
        let (Wire { framing, serializer }, mask) = (Wire::PLAIN, [0; 4]);
        let message = encode(serializer, &message);
        codec::transport::write_client_message(framing, serializer, &message, mask, &mut bytes);
    }
    client.send_raw(&bytes);
}

fn publish_together(device: &mut mqtt::Client, topics: impl Iterator<Item = String>) {
    let mut bytes = Vec::new();
    for topic in topics {
        let packet = Packet::Publish(Message::new(&topic, "21.5", Qos::Zero));
        assert!(packet.write_within(Version::V311, usize::MAX, &mut bytes));
    }
    device.send_bytes(&bytes);
    device.ping();
}

fn device(node: &Node, client_id: &str) -> mqtt::Client {
    mqtt::Client::connect(fixture::tcp(node), Version::V311, client_id)
}

#[test]
fn the_traffic_of_all_protocols_and_nodes_adds_up_and_sorts() {
    let cluster = fixture::cluster(2, "");
    let (node, far) = (&cluster.nodes[0], &cluster.nodes[1]);
    let (mut caller, mut callee) = (Client::join(node, Wire::PLAIN), Client::join(far, Wire::PLAIN));
    let mut sensor = device(far, "sensor");
    callee.register("shop.add");
    caller.publish_acknowledged("unseen", &json!([]));
    assert_eq!(page(node, "traffic?by=topic&realm=realm1")["rows"], json!([]));

    send_together(&mut caller, (100..130).map(|id| json!([16, id, {}, "room.1.temp", [20]])));
    caller.ask_error(json!([16, 0, {"acknowledge": true}, "not..valid"]));
    publish_together(&mut sensor, (0..60).map(|at| format!("room/{}/temp", at / 10 % 3)));
    assert_eq!(Web::to(far).ask("POST /publish/room.1.temp", &[], "[22]").status, 200);
    send_together(&mut caller, (200..210).map(|id| json!([48, id, {}, "shop.add", []])));
    let invocations: Vec<_> = (0..10).map(|_| callee.invocation()[1].clone()).collect();
    // The latency that is to be measured.
    std::thread::sleep(std::time::Duration::from_millis(50));
    for (at, id) in invocations.iter().enumerate() {
        callee.send(&if at < 3 { json!([8, 68, id, {}, "shop.failed"]) } else { json!([70, id, {}]) });
    }
    (200..210).for_each(|id| _ = caller.reply(id));
    caller.ask_error(json!([48, 0, {}, "shop.none"]));

    let topics = page(far, "traffic?by=topic&realm=realm1&limit=1");
    assert_eq!(table(&topics, &["mqtt", "messages"]), json!([["room/1/temp", 51]]));
    let last = page(node, "traffic?by=topic&realm=realm1&after=3");
    assert_eq!(
        (&topics["next"], table(&last, &["uri", "errors"])),
        (&json!("1"), json!([["not..valid", 1]]))
    );
    let found = page(node, "traffic?by=topic&realm=realm1&search=room/%2B/temp");
    assert_eq!(table(&found, &["messages"]), json!([[51], [20], [20]]));

    let calls = page(far, "traffic?by=procedure&realm=realm1&sort=latency_us");
    let counts = table(&calls, &["uri", "messages", "errors"]);
    assert_eq!(counts, json!([["shop.add", 10, 3], ["shop.none", 1, 1]]));
    let latencies = ["latency_us", "p50_us", "p99_us"].map(|name| calls["rows"][0][name].as_u64().unwrap());
    assert!(
        latencies.iter().all(|micros| *micros > 40_000) && calls["rows"][1]["p50_us"].is_null(),
        "{calls}"
    );

    let sessions = page(node, "traffic?by=session&realm=realm1");
    let counts = table(&sessions, &["transport/client_id", "messages", "errors"]);
    assert_eq!(counts, json!([["sensor", 60, 0], [null, 42, 5], [null, 1, 0], [null, 0, 0]]));
    assert!(
        sessions["rows"][3]["session"] == callee.session && sessions["rows"][3]["sent_bytes_rate"] != 0.0
    );
    let realms = Endpoint::of(node).get("/console/traffic?by=realm");
    assert_eq!(table(&realms, &["realm", "messages", "errors"]), json!([["realm1", 103, 5]]));

    let level = page(node, "topics?realm=realm1&under=room&limit=2");
    assert_eq!(
        table(&level, &["mqtt", "messages", "last"]),
        json!([["room/0", 20, null], ["room/1", 51, null]])
    );
    let rest =
        page(node, &format!("topics?realm=realm1&under=room&after={}", level["next"].as_str().unwrap()));
    assert_eq!(table(&rest, &["level", "has_children"]), json!([["2", true]]));

    callee.subscribe("b.all");
    caller.subscribe("b.all");
    caller.subscribe("a.one");
    sensor.subscribe("c/+", Qos::Zero);
    let by =
        |sort: &str| table(&page(node, &format!("subscriptions?realm=realm1&{sort}")), &["uri", "holders"]);
    assert_eq!(by("sort=holders"), json!([["b.all", 2], ["a.one", 1], ["c.", 1]]));
    assert_eq!(by("descending=true&limit=1&after=c.+wildcard"), json!([["b.all", 2]]));
    let (mut held, mut after) = (Vec::new(), Some(String::new()));
    while let Some(cursor) = after {
        let query = "sessions?realm=realm1&sort=subscriptions&descending=true&limit=1";
        let page = page(far, &format!("{query}&after={}", cursor.replace('\u{1}', "%01")));
        held.extend(page["rows"][0]["subscriptions"].as_u64().filter(|held| *held > 0));
        after = page["next"].as_str().map(str::to_owned);
    }
    assert_eq!(held, [2, 1, 1]);
}

#[test]
fn a_slow_device_shows_beside_a_flood_and_its_payload_only_to_audited_administrators() {
    let node = fixture::node("");
    operate(&node, "PUT /realms/shop", &json!({}));
    let [other, viewer, tenant] = [
        json!({"name": "ann"}),
        json!({"name": "vic", "role": "viewer"}),
        json!({"name": "tim", "realm": "shop"}),
    ]
    .map(|wanted| new_token(&node, &wanted));
    let (mut slow, mut flood) = (device(&node, "slow"), device(&node, "flood"));
    let mut client = Client::join(&node, Wire::PLAIN);
    assert_eq!([&viewer, &tenant].map(|token| ask(&node, token, VALUES, &json!({})).0), [403, 403]);
    assert_eq!(Endpoint::of(&node).done(VALUES, json!({"seconds": 9_999}))["left_ms"], 600_000);

    slow.publish("home/v1.2", "secret", Qos::One);
    slow.publish("home/binary", [0, 255], Qos::One);
    slow.publish("home/long", "€".repeat(200), Qos::One);
    client.publish_acknowledged("home.wamp", &json!([{"a": 1}]));
    publish_together(&mut flood, (0..8_000).map(|number| format!("flood/{}/{number}", number % 2)));
    let home = Endpoint::of(&node).get("/console/topics?realm=realm1&under=home");
    let expected = json!([
        ["binary", "00ff", "hex", false],
        ["long", "€".repeat(170), "text", true],
        ["v1.2", "secret", "text", false],
        ["wamp", "{\"a\":1}", "text", false],
    ]);
    assert_eq!(table(&home, &["level", "last/value", "last/encoding", "last/cut"]), expected);

    // The flood has more topics than a shard keeps, yet each half of it has half of the rate.
    let halves = page(&node, "topics?realm=realm1&under=flood");
    let [one, two] = [0, 1].map(|at| halves["rows"][at]["rate"].as_f64().unwrap());
    let kept = [0, 1].map(|at| halves["rows"][at]["messages"].as_u64().unwrap());
    assert!((one / (one + two) - 0.5).abs() < 0.1 && kept[0] + kept[1] < 3_000, "{halves}");
    assert_eq!(page(&node, "traffic?by=topic&realm=realm1")["truncated"], true);

    let get = |token: &str, query: &str| ask(&node, token, &format!("GET /console/{query}"), &Value::Null);
    for token in [&other, &viewer] {
        let (_, found) = get(token, "topics?realm=realm1&search=home/v1.2");
        assert_eq!(table(&found, &["mqtt", "last/bytes", "last/value"]), json!([["home/v1.2", 6, null]]));
    }
    assert_eq!(["topics?realm=realm1", "traffic?realm=realm1"].map(|it| get(&tenant, it).0), [403, 403]);
    assert_eq!(table(&get(&tenant, "traffic?by=realm").1, &["realm"]), json!([["shop"]]));
    assert_eq!(["traffic?by=x", "traffic?sort=x", "traffic?after=x"].map(|it| get(&other, it).0), [400; 3]);
    operate(&node, VALUES, &json!({"seconds": 0}));
    assert!(!page(&node, "topics?realm=realm1&under=home").to_string().contains("secret"));
    let audit = std::fs::read_to_string(node.data_dir().join("audit.log")).unwrap();
    assert!(audit.contains("topic.show_values") && !audit.contains("secret"), "{audit}");
}

//! Trace contexts between all protocols and nodes, and the spans that the bridge exports.

use super::server::{Act, Seen, Server, answer};
use super::spans::{Collector, Span};
use super::{edit, reload, service, start};
use crate::mqtt::fixture;
use codec::mqtt::{Message, Properties, Qos, Version};
use serde_json::{Value, json};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use testkit::cluster::free_ports;
use testkit::tls::Folder;
use testkit::web::{Web, address, ask, load};
use testkit::{Client, Node, Wire, eventually, http, mqtt, openapi};

const STATE: &str = "shop=1,a@b=2";
/// The sender's span in all contexts.
const SENDER: &str = "00f067aa0ba902b7";

/// A sampled context of the trace with this number.
fn parent(trace: u32) -> String {
    format!("00-{trace:032x}-{SENDER}-01")
}

fn options(parent: &str) -> Value {
    json!({"_traceparent": parent, "_tracestate": STATE})
}

fn user_properties(parent: &str) -> Vec<(String, String)> {
    vec![("traceparent".into(), parent.into()), ("tracestate".into(), STATE.into())]
}

fn message(topic: &str, parent: &str) -> Message {
    let properties = Properties { user: user_properties(parent), ..Properties::default() };
    Message { properties, ..Message::new(topic, "1", Qos::One) }
}

fn publish(client: &mut Client, topic: &str, mut options: Value) {
    options["acknowledge"] = true.into();
    assert_eq!(client.ask(json!([16, 0, options, topic, [1]]))[0], 17);
}

/// Answers the next call, and returns its details.
fn serve(callee: &mut Client) -> Value {
    let call = callee.invocation();
    callee.send(&json!([70, call[1], {}, [1]]));
    call[3].clone()
}

#[track_caller]
fn assert_context(details: &Value, parent: &str) {
    assert_eq!([&details["_traceparent"], &details["_tracestate"]], [parent, STATE], "{details}");
}

#[track_caller]
fn assert_headers(seen: &Seen, parent: &str) {
    assert_eq!([&seen.headers["traceparent"], &seen.headers["tracestate"]], [parent, STATE]);
}

fn dropped(node: &Node, reason: &str) -> f64 {
    let page = http::get(node.admin().unwrap(), "/metrics").unwrap().body;
    let lines = page.lines().filter(|it| it.starts_with("signalbox_spans_dropped") && it.contains(reason));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

/// Two nodes. Senders use the first, and receivers the second.
struct Site<'a> {
    nodes: &'a [Node],
    server: &'a Server,
    client: Client,
    device: mqtt::Client,
    /// Of `shop.add`.
    callee: Client,
}

#[test]
fn contexts_cross_protocols_and_nodes_and_give_spans_after_a_reload() {
    let server = Server::start(|_| answer(200, "{}"));
    let url = &server.url;
    let webhook = format!("[[webhook]]\nname = 'a'\ntopic = 'order.paid'\nurl = '{url}'\n");
    let tables = format!("[[upstream]]\nurl = '{url}'\n{webhook}{}", service("web", url, ""));
    let cluster = fixture::cluster(2, &tables);
    let nodes = &cluster.nodes[..];
    let [client, mut callee] = [0, 1].map(|at| Client::join(&nodes[at], Wire::PLAIN));
    callee.register("shop.add");
    let device = mqtt::Client::connect(fixture::tcp(&nodes[0]), Version::V5, "device");
    let mut site = Site { nodes, server: &server, client, device, callee };
    site.events_keep_their_context();
    site.calls_keep_their_context();
    site.queues_keep_contexts();
    site.bad_contexts_are_dropped();
    site.requests_to_servers_have_the_context();

    let (collector, folder) = (Collector::start(), Folder::new());
    let key = folder.write("key", "sesame\n");
    let keys = format!("headers = ['X-Key: ${{file:{}}}']\nservice_name = 'router'", key.display());
    for node in nodes {
        reload(node, |text| format!("{text}[tracing]\nendpoint = '{}'\n{keys}\n", collector.url()));
    }
    site.events_have_a_span_on_each_node(&collector);
    site.calls_have_a_span_between_caller_and_callee(&collector);
    reload(&nodes[0], |text| text + "start_one_in = 1\n");
    site.mqtt_3_starts_a_trace_that_reaches_the_webhook(&collector);
    assert!(!nodes[0].log().contains("sesame"));
}

impl Site<'_> {
    fn events_keep_their_context(&mut self) {
        // Enough for all shards of both nodes, and for all serializers.
        let places = Wire::all().flat_map(|wire| self.nodes.iter().map(move |node| (node, wire)));
        let mut subscribers: Vec<_> = places.map(|(node, wire)| Client::join(node, wire)).collect();
        subscribers.iter_mut().for_each(|subscriber| _ = subscriber.subscribe("news.a"));
        let mut reader = mqtt::Client::connect(fixture::tcp(&self.nodes[1]), Version::V5, "reader");
        reader.subscribe("news/a", Qos::One);

        publish(&mut self.client, "news.a", options(&parent(1)));
        subscribers.iter_mut().for_each(|subscriber| assert_eq!(subscriber.event()[3], options(&parent(1))));
        let received = reader.message();
        assert_eq!((received.qos, received.properties.user), (Qos::One, user_properties(&parent(1))));

        self.device.publish_message(message("news/a", &parent(2)));
        subscribers.iter_mut().for_each(|subscriber| assert_context(&subscriber.event()[3], &parent(2)));
        assert_eq!(reader.message().properties.user, user_properties(&parent(2)));

        let headers = [&*format!("TraceParent: {}", parent(3)), "tracestate: shop=1", "tracestate: a@b=2"];
        assert!(ask(&self.nodes[0], "POST /publish/news.a", &headers, "[1]").status < 300);
        subscribers.iter_mut().for_each(|subscriber| assert_eq!(subscriber.event()[3], options(&parent(3))));
        assert_eq!(reader.message().properties.user, user_properties(&parent(3)));
    }

    fn calls_keep_their_context(&mut self) {
        for (node, wire) in self.nodes.iter().cycle().zip(Wire::all()) {
            let mut caller = Client::join(node, wire);
            let request = caller.request(json!([48, 0, options(&parent(4)), "shop.add"]));
            assert_eq!(serve(&mut self.callee), options(&parent(4)));
            assert_eq!(caller.reply(request)[0], 50);
        }

        let (mut web, header) = (Web::to(&self.nodes[0]), format!("traceparent: {}", parent(5)));
        web.send(
            "POST /call/shop.add",
            &[&header, &format!("tracestate: {STATE}"), "Idempotency-Key: k"],
            "",
        );
        let details = serve(&mut self.callee);
        assert_context(&details, &parent(5));
        assert_eq!((&details["_idempotency_key"], web.response().status), (&json!("k"), 200));

        assert_context(&self.request(&parent(6)), &parent(6));
    }

    /// Returns the details of the call that an MQTT request becomes.
    fn request(&mut self, parent: &str) -> Value {
        self.device.subscribe("replies/device", Qos::One);
        let mut request = message("shop/add", parent);
        request.properties.response_topic = Some("replies/device".into());
        self.device.publish_message(request);
        let details = serve(&mut self.callee);
        assert_eq!(self.device.message().topic, "replies/device");
        details
    }

    fn queues_keep_contexts(&mut self) {
        let at = fixture::tcp(&self.nodes[1]);
        let connect = || {
            eventually("the session's partition serves", || {
                let (client, connack) =
                    mqtt::Client::try_connect(at, mqtt::persistent(Version::V5, "away")).ok()?;
                (!connack.reason.is_error()).then_some(client)
            })
        };
        let mut away = connect();
        away.subscribe("queue/a", Qos::One);
        away.disconnect();
        publish(&mut self.client, "queue.a", options(&parent(7)));
        self.device.publish_message(message("queue/a", &parent(8)));
        let mut back = connect();
        for trace in [7, 8] {
            assert_eq!(back.message().properties.user, user_properties(&parent(trace)));
        }
    }

    fn bad_contexts_are_dropped(&mut self) {
        self.callee.subscribe("news.b");
        let good = parent(0xa);
        for (given, passed) in [
            (options(&good.to_uppercase()), json!({})),
            (options(&parent(0)), json!({})),
            (json!({"_traceparent": 7}), json!({})),
            (json!({"_traceparent": good, "_tracestate": "a=1\r\nX-Key: b"}), json!({"_traceparent": good})),
            (
                json!({"_traceparent": good, "_tracestate": format!("{STATE},c={}", "x".repeat(70_000))}),
                options(&good),
            ),
        ] {
            publish(&mut self.client, "news.b", given.clone());
            assert_eq!(self.callee.event()[3], passed);
            let request = self.client.request(json!([48, 0, given, "shop.add"]));
            assert_eq!(serve(&mut self.callee), passed);
            self.client.reply(request);
        }
        let header = format!("traceparent: {good}");
        assert!(ask(&self.nodes[0], "POST /publish/news.b", &[&header, &header], "").status < 300);
        assert_eq!(self.callee.event()[3], json!({}));
        // MQTT's user properties are passed on whatever they say.
        self.device.publish_message(message("news/b", "none"));
        let details = &self.callee.event()[3];
        assert!(details["_traceparent"].is_null() && details["_mqtt"]["user_properties"][0][1] == "none");
        self.nodes[0].await_metric("signalbox_trace_contexts_dropped_total", |count| count == 11.0);
        assert!(self.nodes[0].log().contains("does not follow W3C Trace Context"));
    }

    fn requests_to_servers_have_the_context(&mut self) {
        eventually("the bridge registers", || {
            (self.client.ask(json!([48, 0, options(&parent(11)), "web.get", [], {"path": "a"}]))[0] == 50)
                .then_some(())
        });
        assert_headers(&self.server.take(1)[0], &parent(11));

        let action = json!({"type": "forward", "host": self.server.url, "headers": {"x-only": "this"}});
        load(&self.nodes[0], &json!({"/to": {"get": {"action": action}}}));
        let headers = [&*format!("traceparent: {}", parent(12)), &format!("tracestate: {STATE}")];
        eventually("it forwards", || {
            (ask(&self.nodes[0], "GET /v1/to", &headers, "").status == 200).then_some(())
        });
        assert_headers(&self.server.take(1)[0], &parent(12));

        eventually("a webhook sends", || {
            let state =
                |node| testkit::web::admin(node, "GET", "/webhooks", &Value::Null)["webhooks"][0].clone();
            self.nodes.iter().any(|node| state(node)["state"] == "sending").then_some(())
        });
        self.device.publish_message(message("order/paid", &parent(13)));
        assert_headers(&self.server.take(1)[0], &parent(13));
    }

    fn events_have_a_span_on_each_node(&mut self, collector: &Collector) {
        let unsampled = parent(20).replace("-01", "-00");
        for parent in [unsampled, parent(21)] {
            publish(&mut self.client, "news.b", options(&parent));
            assert_context(&self.callee.event()[3], &parent);
        }
        let [deliver, publish] = collector.trace(&parent(21));
        assert_eq!(
            [&publish.name, &publish.parent, &deliver.name, &deliver.parent],
            ["publish", SENDER, "deliver", SENDER]
        );
        assert_eq!(
            [publish.get("signalbox.receivers.nodes"), publish.get("signalbox.realm")],
            ["1", "realm1"]
        );
        assert_eq!(
            [deliver.get("messaging.destination.name"), deliver.get("service.name")],
            ["news.b", "router"]
        );
        assert_ne!(publish.get("service.instance.id"), deliver.get("service.instance.id"));
        assert_eq!(publish.request.headers["x-key"], "sesame");
        let []: [Span; 0] = collector.trace(&parent(20));
    }

    fn calls_have_a_span_between_caller_and_callee(&mut self, collector: &Collector) {
        let request = self.client.request(json!([48, 0, options(&parent(22)), "shop.add"]));
        let details = serve(&mut self.callee);
        self.client.reply(request);
        let of_request = self.request(&parent(23));
        let late = json!({"_traceparent": parent(24), "timeout": 30});
        assert_eq!(self.client.ask_error(json!([48, 0, late, "shop.add"])), "wamp.error.timeout");
        self.callee.invocation();
        let mut leaving = Client::join(&self.nodes[0], Wire::PLAIN);
        leaving.request(json!([48, 0, options(&parent(25)), "shop.add"]));
        self.callee.invocation();
        drop(leaving);

        let [call] = collector.trace(&parent(22));
        assert_context(&details, &parent(22).replace(SENDER, &call.id));
        assert_eq!([&call.name, &call.parent, call.get("error.type")], ["shop.add", SENDER, ""]);
        let [_, call] = collector.trace(&parent(23));
        assert_context(&of_request, &parent(23).replace(SENDER, &call.id));
        assert_eq!(call.get("network.protocol.name"), "mqtt");
        let [late] = collector.trace(&parent(24));
        assert!(late.get("error.type") == "wamp.error.timeout" && late.duration_ns >= 30_000_000, "{late:?}");
        let [left] = collector.trace(&parent(25));
        assert_eq!(left.get("error.type"), "wamp.error.canceled");
    }

    fn mqtt_3_starts_a_trace_that_reaches_the_webhook(&mut self, collector: &Collector) {
        self.callee.subscribe("order.paid");
        let mut old = mqtt::Client::connect(fixture::tcp(&self.nodes[0]), Version::V311, "old");
        old.publish("order/paid", "1", Qos::One);
        let started = self.server.take(1)[0].headers["traceparent"].clone();
        assert_eq!(self.callee.event()[3]["_traceparent"], started);
        let [deliver, root] = collector.trace(&started);
        assert_eq!([&root.id, &root.parent, &deliver.parent], [&started[36..52], "", &root.id]);
        assert_eq!([&root, &deliver].map(|span| span.get("messaging.destination.name")), ["order/paid"; 2]);

        self.client.request(json!([48, 0, {}, "shop.add"]));
        let [root] = collector.trace(serve(&mut self.callee)["_traceparent"].as_str().unwrap());
        assert_eq!([&root.name, &root.parent], ["shop.add", ""]);
    }
}

/// Publishes in one write, which makes bursts.
fn flood(client: &mut Client, options: &Value, count: usize) {
    let message = testkit::client::encode(Wire::PLAIN.serializer, &json!([16, 1, options, "flood"]));
    client.send_raw(&[&(message.len() as u32).to_be_bytes()[..], &message].concat().repeat(count));
}

#[test]
fn sampling_is_limited_and_a_dead_collector_delays_nobody() {
    let is_dead = Arc::new(AtomicBool::new(false));
    let hangs = Arc::clone(&is_dead);
    let server = Server::start(move |_| if hangs.load(SeqCst) { Act::Hang } else { answer(200, "") });
    let (node, mut client) = start(&format!("[tracing]\nendpoint = '{}'\nstart_one_in = 20\n", server.url));
    let mut subscriber = Client::join(&node, Wire::PLAIN);
    subscriber.subscribe("flood");
    // Returns how many of the events have a context.
    let mut traced = |options: &Value, count| {
        flood(&mut client, options, count);
        (0..count).filter(|_| subscriber.event()[3]["_traceparent"].is_string()).count() as f64
    };
    let exported = "signalbox_spans_exported_total";
    // Bursts do not lower the share. The last one may be owed its traces.
    let started = traced(&json!({}), 2_000);
    assert!((50.0..150.0).contains(&started), "{started}");
    node.await_metric(exported, |count| count == started);

    is_dead.store(true, SeqCst);
    reload(&node, |text| text + "spans_max = 50\ntimeout = '200ms'\n");
    assert_eq!(traced(&options(&parent(1)), 2_000), 2_000.0);
    node.await_metric("signalbox_spans_dropped_total", |count| count == 2_000.0);
    assert!(dropped(&node, "rate_limit") > 0.0 && dropped(&node, "export_failed") >= 1.0);

    // Without a bridge, spans wait up to a limit. Long states reach it soon.
    reload(&node, |text| text.replace("spans_max = 50", "spans_max = 100000\nrealm = 'none'"));
    let state: Vec<_> = (0..4).map(|n| format!("k{n}={}", "v".repeat(250))).collect();
    traced(&json!({"_traceparent": parent(2), "_tracestate": state.join(",")}), 1_800);
    let lost = eventually("the queue is full", || Some(dropped(&node, "queue_full")).filter(|it| *it > 0.0));
    is_dead.store(false, SeqCst);
    reload(&node, |text| text.replace("realm = 'none'", "").replace("200ms", "30s"));
    node.await_metric(exported, |count| count + dropped(&node, "queue_full") == started + 1_800.0);
    assert!(lost < 900.0, "{lost}");
    for remedy in ["raise tracing.spans_max", "did not reach the collector", "that tracing.realm exists"] {
        assert!(node.log().contains(remedy), "{remedy}");
    }

    let check = |is_valid: bool, words: &str| {
        let output = node.command(&["config", "check"]).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() == is_valid && said.contains(words), "{said}");
    };
    edit(&node, |text| text + "headers = ['X-Key: ${env:SIGNALBOX_NO_SUCH_KEY}']\n");
    check(true, "tracing: the environment variable SIGNALBOX_NO_SUCH_KEY is not set");
    edit(&node, |text| text.replace(&server.url, "grpc://collector:4317"));
    check(false, "tracing.endpoint: found");
    edit(&node, |text| text.replace("grpc://collector:4317", ""));
    check(true, "tracing.endpoint: no spans are recorded");
}

#[test]
fn the_python_sdk_joins_caller_router_and_callee_in_one_trace() {
    let named = std::env::var("AUTOBAHN_PYTHON").unwrap_or_else(|_| "venv/bin/python".into());
    let Some(python) = openapi::installed(&named) else { return };
    let port = free_ports(1)[0];
    let (node, _) = start(&format!("[tracing]\nendpoint = 'http://127.0.0.1:{port}'"));
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interop/python/traced.py");
    let url = format!("ws://{}/ws", address(&node));
    openapi::run(Command::new(python).args(["-B", script, &url, &port.to_string()]));
    // Its collector rejects one of the four spans.
    node.await_metric("signalbox_spans_exported_total", |count| count == 3.0);
    assert_eq!(dropped(&node, "export_failed"), 1.0);
}

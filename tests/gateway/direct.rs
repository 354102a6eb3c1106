//! Calls and publications without a specification, and the life of connections.

use codec::http::media_type;
use codec::wamp::Serializer;
use serde_json::json;
use std::io::Write;
use testkit::client::{decode, encode};
use testkit::cluster::Cluster;
use testkit::tls::{Authority, Folder, plain_client, tunnel};
use testkit::web::*;
use testkit::{Client, Node, Setup, Wire, eventually};

#[test]
fn curl_calls_and_publishes_on_a_default_node() {
    if !has("curl", "-V") {
        return;
    }
    let node = echoing(Setup::default());
    for (body, query, result) in [
        ("[2,3]", "", r#"{"args":[2,3],"kwargs":{}}"#),
        ("\u{feff} {\"a\":1}\r\n", "?realm=realm%31", r#"{"args":[],"kwargs":{"a":1}}"#),
        ("a=b+c", "", r#"{"args":[],"kwargs":{"a":"b c"}}"#),
        ("", "", r#"{"args":[],"kwargs":{}}"#),
        (r#"{"args":[1],"kwargs":{"a":2}}"#, "?envelope", r#"{"args":[1],"kwargs":{"a":2}}"#),
    ] {
        for way in ["--http1.1", "--http1.0", "-HTransfer-Encoding: chunked", "-HExpect: 100-continue"] {
            assert_eq!(curl(&node, &[way, "-d", body], &format!("/call/com.example.echo{query}")), result);
        }
    }
    let published = curl(&node, &["-d", "[7]"], "/publish/com.example.news?retain");
    let mut subscriber = Client::join(&node, Wire::PLAIN);
    subscriber.ask(json!([32, 0, {"get_retained": true}, "com.example.news"]));
    let event = subscriber.event();
    assert_eq!((published, &event[4]), (json!({"publication_id": event[2]}).to_string(), &json!([7])));
    node.await_metric("signalbox_gateway_responses_total", |count| count == 21.0);
    node.await_metric("signalbox_gateway_connections", |count| count == 0.0);
}

#[test]
fn each_format_goes_in_and_out_of_a_strict_realm() {
    let node = echoing(Setup::tables("[[realm]]\nname = \"realm1\"\ndegree = \"strict\""));
    let mut web = Web::to(&node);
    for (from, to) in Serializer::ALL.into_iter().flat_map(|from| Serializer::ALL.map(|to| (from, to))) {
        let (content, accept) =
            (format!("Content-Type: {}", media_type(from)), format!("Accept: {}", media_type(to)));
        for (part, value) in [("args", json!([1, "é", [null]])), ("kwargs", json!({"a": 1.5}))] {
            let response = web.ask(ECHO, &[&content, &accept, "Idempotency-Key: 1"], encode(from, &value));
            assert_eq!(response.header("content-type"), media_type(to));
            assert_eq!(decode(to, &response.body)[part], value);
        }
        web.ask(ECHO, &[&content], "7").error(400);
        web.ask("POST /call/a..b", &[&content], "").error(400);
    }
}

#[test]
fn errors_have_one_shape_and_the_status_of_the_table() {
    let node = echoing(Setup::default());
    let mut web = Web::to(&node);
    for (uri, status) in apispec::STATUSES.iter().chain(&[("com.example.other", 500)]) {
        // With this one a callee asks the dealer to try another.
        if *uri != "wamp.error.unavailable" {
            assert_eq!(
                web.ask("POST /call/com.example.fail", &[], json!([uri]).to_string()).error(*status),
                *uri
            );
        }
    }
    let error = json!({"code": "a.b", "message": "it failed", "args": ["it failed"], "kwargs": {"why": 1}});
    assert_eq!(web.ask("POST /call/com.example.fail", &[], r#"["a.b"]"#).json(500), error);
    for body in ["[1", "\"text\"", r#"[1],{"a":1}"#, "[1]]", &"[".repeat(9_999)] {
        assert_eq!(web.ask(ECHO, &[], body).error(400), "invalid_body");
    }
    for (line, header, status) in [
        ("POST /call/com.example.none", "A: b", 501),
        ("POST /call/", "A: b", 400),
        ("POST /call/a?realm=none", "A: b", 502),
        ("POST /call/a?timeout=soon", "A: b", 400),
        ("POST /publish/wamp.session.on_join", "A: b", 400),
        ("GET /call/com.example.echo", "A: b", 405),
        ("GET /other", "A: b", 404),
        (ECHO, "Accept: text/html", 406),
        (ECHO, "Content-Type: image/png", 415),
    ] {
        web.ask(line, &[header], "").error(status);
    }
}

#[test]
fn a_call_is_cancelled_when_its_client_leaves_or_its_time_is_over() {
    let node = echoing(Setup::default());
    let (mut callee, mut web) = (slow_callee(&node), Web::to(&node));
    assert_eq!(web.ask(&format!("{SLOW}?timeout=100"), &[], "").error(504), "wamp.error.timeout");
    let late = callee.invocation()[1].clone();
    callee.take("INTERRUPT", |message| message[0] == 69 && message[1] == late);
    web.send(SLOW, &[], "");
    let next = callee.invocation()[1].clone();
    callee.send(&json!([70, late, {}, ["late"]]));
    callee.send(&json!([70, next, {}, ["next"]]));
    assert_eq!(web.response().json(200)["args"][0], "next");
    web.send(SLOW, &[], "");
    let left = callee.invocation()[1].clone();
    drop(web);
    callee.take("INTERRUPT", |message| message[0] == 69 && message[1] == left);
}

#[test]
fn a_killed_session_fails_its_request_and_is_replaced() {
    let node = echoing(Setup::default());
    let (mut callee, mut web) = (Client::join(&node, Wire::PLAIN), Web::to(&node));
    callee.ask(json!([64, 0, {"disclose_caller": true}, "com.example.slow"]));
    web.send(SLOW, &[], "");
    let session = callee.invocation()[3]["caller"].clone();
    assert_eq!(
        callee.ask(json!([48, 0, {}, "wamp.session.get", [session]]))[3][0]["transport"]["type"],
        "gateway"
    );
    admin(&node, "DELETE", &format!("/realms/realm1/sessions?session={session}"), &json!(null));
    web.response().error(503);
    web.ask(ECHO, &[], "").json(200);
}

#[test]
fn pipelined_requests_of_any_size_are_answered_in_order_also_with_tls() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let websocket = authority.sign("api.test").write(folder.path(), "node");
    let (plain, encrypted) = (echoing(Setup::default()), echoing(Setup { websocket, ..Setup::default() }));
    for at in [address(&plain), tunnel(address(&encrypted), &plain_client(&authority), "api.test")] {
        let mut web = Web::at(at);
        let args = |n: usize| json!([n, "x".repeat(if n.is_multiple_of(50) { 300_000 } else { n })]);
        let all: Vec<u8> =
            (0..200).flat_map(|n| request(ECHO, &[], args(n).to_string().as_bytes())).collect();
        let mut stream = web.0.get_ref().try_clone().expect("a socket");
        std::thread::spawn(move || stream.write_all(&all));
        assert!((0..200).all(|n| web.response().json(200)["args"] == args(n)));
        assert!(web.ask(ECHO, &["Connection: close"], args(0).to_string()).json(200)["args"] == args(0));
        assert!(web.is_closed());
    }
}

#[test]
fn one_connection_serves_the_gateway_long_poll_and_websocket() {
    let node = echoing(Setup { websocket: "http = true".into(), ..Setup::default() });
    assert_eq!(ask(&node, "GET /other", &[], "").body, b"There is no such path here.\n");
    let mut web = Web::to(&node);
    for _ in 0..2 {
        let opened = web.ask("POST /wamp/longpoll/open", &[], r#"{"protocols":["wamp.2.json"]}"#);
        assert_eq!(opened.json(200)["protocol"], "wamp.2.json");
        assert_eq!(web.ask(ECHO, &[], "[1]").json(200)["args"][0], 1);
    }
    let mut upgrade = vec!["Connection: upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13"];
    upgrade.extend(["Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==", "Sec-WebSocket-Protocol: wamp.2.json"]);
    assert_eq!(web.ask("GET /ws", &upgrade, "").status, 101);
}

#[test]
fn the_configuration_chooses_the_realm_or_switches_the_paths_off() {
    let realms = "[[realm]]\nname = \"first\"\n[[realm]]\nname = \"realm1\"\n[gateway]\n";
    for (key, status) in [("", 501), ("realm = \"realm1\"", 200), ("direct = false", 404)] {
        assert_eq!(ask(&echoing(Setup::tables(&format!("{realms}{key}"))), ECHO, &[], "").status, status);
    }
}

#[test]
fn a_call_to_another_node_has_its_key_and_outlives_the_start_of_a_drain() {
    let mut cluster = Cluster::start(2, "[timeouts]\ndrain = \"20s\"");
    let mut callee = slow_callee(&cluster.nodes[1]);
    serve_echo(Client::join(&cluster.nodes[1], Wire::PLAIN));
    let node: &mut Node = &mut cluster.nodes[0];
    let [mut busy, mut idle] = [(); 2].map(|()| Web::to(node));
    for web in [&mut busy, &mut idle] {
        eventually("the callee is known", || (web.ask(ECHO, &[], "").status == 200).then_some(()));
    }
    busy.send(SLOW, &["Idempotency-Key: order-7"], "");
    let call = callee.invocation();
    assert_eq!(call[3], json!({"_idempotency_key": "order-7"}));
    node.terminate();
    assert!(idle.is_closed());
    callee.send(&json!([70, call[1], {}, ["done"]]));
    assert_eq!(busy.response().json(200)["args"][0], "done");
    assert!(busy.is_closed() && node.wait().success());
    assert!(!node.log().contains("still holds"), "{}", node.log());
}

#[test]
fn mistakes_in_body_and_query_are_named_and_no_value_is_dropped() {
    let node = echoing(Setup::default());
    let post = |query: &str, body| {
        ask(&node, &format!("{ECHO}{query}"), &["Content-Type: application/x-www-form-urlencoded"], body)
    };
    assert_eq!(post("", "a=1&b=2&a=3&a=4").json(200)["kwargs"], json!({"a": ["1", "3", "4"], "b": "2"}));
    for (query, body, words) in [
        ("", "5", "a list or a dictionary"),
        ("", "\"a=b\"", "a list or a dictionary"),
        ("", "[1,x]", "JSON at byte 3"),
        ("?envelope", "{x}", "JSON at byte 1"),
        ("?envelope", "[1]", "args and kwargs"),
        ("?relm=x", "", "not relm"),
    ] {
        let error = post(query, body).json(400);
        assert!(error["message"].to_string().contains(words), "{body}: {error}");
    }
}

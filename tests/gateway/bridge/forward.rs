//! The gateway's `forward` action.

use super::server::{Act, Server, by_path};
use super::{run, signal_bridge, start};
use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::web::{ANN, BOB, Web, admin, ask, load, secured_with, user};
use testkit::{Node, eventually};

/// A path that forwards GET and POST, with further keys of the action.
fn forwarding(server: &Server, mut action: Value) -> Value {
    action["type"] = "forward".into();
    action["host"] = server.url.as_str().into();
    json!({ "get": { "action": action }, "post": { "action": action } })
}

/// A node that may forward to `/v1` of the server, and does so for `/v1/to/*`.
fn node(server: &Server, mut paths: Value) -> Node {
    let (node, _) = start(&format!("[[upstream]]\nurl = '{}/v1'", server.url));
    paths["/to/:how"] = forwarding(server, json!({}));
    load(&node, &paths);
    await_bridge(&node, server);
    node
}

fn await_bridge(node: &Node, server: &Server) {
    eventually("the bridge serves", || (ask(node, "GET /v1/to/a", &[], "").status != 503).then_some(()));
    server.take(1);
}

#[test]
fn an_answer_keeps_its_caching_but_that_of_a_user_is_private() {
    const DATE: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
    let server = Server::start(|seen| {
        let (status, lines) = match seen.target.rsplit('/').next().unwrap() {
            "unchanged" => (304, String::new()),
            "public" => (200, "cache-control: public\r\netag: \"1\"\r\n".to_owned()),
            name => (200, format!("{name}: {DATE}\r\n")),
        };
        Act::Answer(status, lines, String::new())
    });
    let open = node(&server, json!({}));
    for (path, caching) in
        [("expires", ""), ("last-modified", ""), ("unchanged", ""), ("public", "public"), ("a", "no-store")]
    {
        assert_eq!(
            ask(&open, &format!("GET /v1/to/{path}"), &[], "").header("cache-control"),
            caching,
            "{path}"
        );
    }
    let dated = ask(&open, "GET /v1/to/date", &[], "");
    assert_eq!((dated.header("date"), dated.head.matches("date: ").count()), (DATE, 1));

    let secured = secured_with("", &format!("[[upstream]]\nurl = '{}/v1'", server.url));
    admin(&secured, "DELETE", "/realms/realm1/security_enabled", &Value::Null);
    let mut path = forwarding(&server, json!({}));
    path["security"] = json!({ "type": "basic" });
    load(&secured, &json!({ "/:name": path }));
    let served = eventually("the bridge serves", || {
        Some(ask(&secured, "GET /v1/expires", &[ANN], "")).filter(|it| it.status != 503)
    });
    assert_eq!((served.status, served.header("cache-control")), (200, "private"));
}

#[test]
fn requests_pass_without_login_hop_by_hop_and_forged_headers() {
    let lines = "set-cookie: a=1\r\nset-cookie: b=2\r\nconnection: x-hop\r\nx-hop: 1\r\nlocation: /x\r\n";
    let server = Server::start(|_| Act::Answer(302, lines.into(), "x".repeat(100_000)));
    let trusted = forwarding(&server, json!({ "forward_credentials": true, "body": { "n": 1 } }));
    let node = node(&server, json!({ "/trusted": trusted }));
    let headers = [
        "Authorization: Bearer t",
        "Cookie: c=1",
        "Connection: x-hop",
        "X-Hop: 1",
        "Proxy-Authorization: p",
        "X-Forwarded-For: forged",
        "X-Forwarded-For: twice",
        "Forwarded: for=forged",
        "Idempotency-Key: 7",
        "Content-Type: text/plain",
    ];
    let response = ask(&node, "POST /v1/x/%2e%2e/to/a?q=1", &headers, "as it is");
    assert_eq!((response.status, response.header("location"), response.body.len()), (302, "/x", 100_000));
    assert!(
        response.head.contains("a=1") && response.head.contains("b=2") && !response.head.contains("x-hop")
    );
    let seen = &server.take(1)[0];
    assert_eq!([&seen.method, &seen.target, &seen.body], ["POST", "/v1/to/a?q=1", "as it is"]);
    for name in ["authorization", "cookie", "connection", "x-hop", "proxy-authorization", "forwarded"] {
        assert!(!seen.headers.contains_key(name), "{seen:?}");
    }
    assert_eq!([&seen.headers["x-forwarded-for"], &seen.headers["idempotency-key"]], ["127.0.0.1", "7"]);

    ask(&node, "POST /v1/trusted", &headers, "replaced");
    let seen = &server.take(1)[0];
    assert_eq!([&seen.headers["authorization"], &seen.headers["cookie"]], ["Bearer t", "c=1"]);
    assert_eq!([&seen.headers["content-type"], &seen.body], ["application/json", r#"{"n":1}"#]);
    assert_eq!(Web::to(&node).send("HEAD /v1/to/a", &[], "").head().header("content-length"), "100000");
}

#[test]
fn refused_targets_and_failures_have_their_statuses() {
    let (server, other) = (Server::start(by_path), Server::start(by_path));
    let paths = json!({
        "/other": forwarding(&other, json!({})),
        "/outside": forwarding(&server, json!({ "path": "/v10" })),
        "/hang": forwarding(&server, json!({ "timeout": 50 })),
        "/503": forwarding(&server, json!({ "retries": 2, "retry_timeout": 1 })),
    });
    let node = node(&server, paths);
    for line in ["GET /v1/other", "GET /v1/outside"] {
        assert!(ask(&node, line, &[], "").json(502)["message"].to_string().contains("upstream.url"));
    }
    assert!(matches!(ask(&node, "GET /v1/to/..%2F..%2Fx", &[], "").status, 400 | 404));
    assert!(other.take(0).is_empty() && server.take(0).is_empty());
    for (line, attempts) in [("GET /v1/503", 3), ("POST /v1/503", 1)] {
        assert_eq!(ask(&node, line, &[], "").json(503), json!({ "n": 1 }));
        assert_eq!(server.take(1).len(), attempts);
    }
    let mut waiting = Web::to(&node);
    waiting.send("POST /v1/to/hang", &[], "");
    server.take(1);
    signal_bridge(&node, Signal::KILL);
    assert_eq!(waiting.response().error(502), "bad_gateway");
    await_bridge(&node, &server);
    assert_eq!(ask(&node, "GET /v1/hang", &[], "").status, 504);
}

#[test]
fn no_client_can_call_or_serve_the_procedure_behind_it() {
    const FORWARD: &str = model::config::Outbound::FORWARD;
    let server = Server::start(by_path);
    let (node, mut client) = start("");
    load(&node, &json!({ "/to/:how": forwarding(&server, json!({})) }));
    assert_eq!(client.ask_error(json!([64, 0, {}, FORWARD])), "wamp.error.invalid_uri");
    assert_eq!(client.ask(json!([64, 0, { "match": "wildcard" }, "..forward"]))[0], 65);
    assert!(ask(&node, "GET /v1/to/a", &[], "").json(503)["message"].to_string().contains("upstream.realm"));
    super::reload(&node, |text| format!("{text}[[upstream]]\nurl = '{}'", server.url));
    await_bridge(&node, &server);
    assert_eq!(client.ask_error(json!([48, 0, {}, FORWARD, []])), "wamp.error.no_such_procedure");
}

#[test]
fn forwarding_takes_a_session_a_grant_and_room_in_the_limits() {
    let server = Server::start(by_path);
    let node = secured_with("", &format!("[[upstream]]\nurl = '{}'", server.url));
    let mut closed = forwarding(&server, json!({}));
    closed["security"] = json!({ "type": "basic" });
    load(&node, &json!({ "/open": forwarding(&server, json!({})), "/closed": closed }));
    let post = |login| ask(&node, "POST /v1/closed", &[login], "body");
    ask(&node, "GET /v1/open", &[], "").error(401);
    assert_eq!(post(ANN).json(403)["message"], "this session may not call \"wamp.forward.test\"");
    assert!(server.take(0).is_empty());

    run(&node, &["grant", "add", "ann", "call", "wamp.forward.test"]);
    eventually("the bridge serves", || (post(ANN).status == 200).then_some(()));
    let mut web = Web::to(&node);
    web.ask("GET /v1/closed", &[ANN], "").json(200);
    web.ask("GET /v1/closed", &[BOB], "").error(403);
    assert_eq!(server.take(2).len(), 2);

    let mut authorizer = user(&node, "ann");
    authorizer.register("com.example.authorize");
    let set = |settings| admin(&node, "PUT", "/realms/realm1/security", &settings);
    set(json!({ "authorizer": { "procedure": "com.example.authorize", "roles": ["all"] } }));
    for (verdict, status) in [(true, 200), (false, 403)] {
        web.send("POST /v1/closed", &[BOB], "body");
        let question = authorizer.invocation();
        assert_eq!(question[4][1], "wamp.forward.test");
        authorizer.send(&json!([70, question[1], {}, [verdict]]));
        web.response().json(status);
    }
    assert_eq!(Vec::from_iter(server.take(1).iter().map(|seen| &seen.body)), ["body"]);

    set(json!({ "limits": { "user_message_rate_max": 1 } }));
    let mut web = Web::to(&node);
    let passed = (0..100).position(|_| web.ask("GET /v1/closed", &[ANN], "").status == 429);
    assert_eq!(passed, Some(server.take(0).len()));
}

#[test]
fn final_slashes_codings_and_headers_beyond_ascii_pass() {
    let server = Server::start(|_| Act::Bytes(b"x-latin: caf\xe9\r\nx-utf: caf\xc3\xa9\r\n", Vec::new()));
    let paths = json!({
        "/files/[...]": forwarding(&server, json!({ "path": "/v1/{{request.bindings.rest}}", "headers": {} })),
        "/replaced": forwarding(&server, json!({ "body": "plain" })),
        "/read": forwarding(&server, json!({ "body": "{{request.body.a}}" })),
    });
    let node = node(&server, paths);
    let post = |path: &str| ask(&node, &format!("POST {path}"), &["Content-Encoding: gzip"], "opaque");
    for rest in ["a/b/", "a/b", ""] {
        let response = post(&format!("/v1/files/{rest}"));
        assert_eq!([response.header("x-latin"), response.header("x-utf")], ["café"; 2]);
        let seen = &server.take(1)[0];
        assert_eq!(seen.target, format!("/v1/{rest}"));
        assert_eq!([&seen.headers["content-encoding"], &seen.body], ["gzip", "opaque"]);
    }
    post("/v1/replaced");
    assert!(!server.take(1)[0].headers.contains_key("content-encoding"));
    for path in ["/v1/read", "/call/a"] {
        assert!(post(path).json(415)["message"].to_string().contains("Content-Encoding"));
    }
}

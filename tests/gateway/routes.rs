//! The routes of specifications.

use codec::wamp::Serializer;
use serde_json::{Value, json};
use testkit::client::{decode, encode};
use testkit::web::*;
use testkit::{Client, Node, Setup, Wire};

fn call(procedure: &str, argument: &str) -> Value {
    json!({"type": "wamp_call", "procedure": format!("com.example.{procedure}"), "args": [argument]})
}

fn fixed(body: &str) -> Value {
    json!({"action": {"type": "static", "body": body}})
}

#[test]
fn static_answers_have_tags_heads_and_options() {
    let node = Node::start();
    load(&node, &json!({"/hello/:name": {"get": fixed("{{request.bindings.name}}")}}));
    let mut web = Web::to(&node);
    let first = web.ask("GET /v1/hello/a%20b", &[], "");
    assert_eq!(first.json(200), "a b");
    assert_eq!(web.send("HEAD /v1/hello/a%20b", &[], "").head().head, first.head);
    assert_eq!(web.send("HEAD /v1/none", &[], "").head().status, 404);
    let known = format!("If-None-Match: \"other\", W/{}", first.header("etag"));
    assert_eq!(web.ask("GET /v1/hello/a%20b", &[&known], "").status, 304);
    assert_eq!(web.ask("GET /v1/hello/c", &[&known], "").json(200), "c");
    for (method, status) in [("OPTIONS", 204), ("DELETE", 405), ("TRACE", 405)] {
        let response = web.ask(&format!("{method} /v1/hello/c"), &[], "");
        assert_eq!((response.status, response.header("allow")), (status, "GET, HEAD, OPTIONS"));
    }
    assert!(web.ask("GET /v1/openapi.json", &[], "").json(200)["paths"].is_object());
    assert_eq!(ask(&node, "GET /ws", &[], "").status, 426);
}

#[test]
fn actions_call_and_publish() {
    let node = echoing(Setup::default());
    let created =
        json!({"body": "{{action.result.args |> head}}", "uri": "\"/v1/things/{{request.body.id}}\""});
    let publish =
        json!({"type": "wamp_publish", "topic": "com.example.news", "args": ["{{request.query_params.n}}"]});
    let fail = call("fail", "{{request.bindings.uri}}");
    load(
        &node,
        &json!({
            "/things": {"is_collection": true, "body_max_bytes": 99,
                "post": {"action": call("echo", "{{request.body}}"), "response": {"on_result": created}}},
            "/fail/:uri": {"get": {"action": fail},
                "put": {"action": fail, "response": {"on_error": {"body": "{{action.error.kwargs}}"}}}},
            "/news": {"post": {"action": publish}},
            "/slow": {"timeout": 100, "get": {"action": call("slow", "")}},
        }),
    );
    let (mut web, thing) = (Web::to(&node), json!({"id": "7"}));
    for (media, body) in [
        ("json", encode(Serializer::Json, &thing)),
        ("msgpack", encode(Serializer::MsgPack, &thing)),
        ("cbor", encode(Serializer::Cbor, &thing)),
        ("x-www-form-urlencoded", b"id=7".to_vec()),
    ] {
        for to in Serializer::ALL {
            let accept = format!("Accept: {}", codec::http::media_type(to));
            let response =
                web.ask("POST /v1/things", &[&format!("Content-Type: application/{media}"), &accept], &body);
            assert_eq!((response.status, response.header("location")), (201, "/v1/things/7"));
            assert_eq!(decode(to, &response.body), thing);
        }
    }
    web.send("POST /v1/things", &["Accept: text/event-stream"], thing.to_string());
    assert!(web.until("\r\n0\r\n\r\n").contains("event: result\ndata: {\"id\":\"7\"}"));
    assert_eq!(web.ask("GET /v1/fail/com.example.teapot", &[], "").error(418), "com.example.teapot");
    assert_eq!(web.ask("PUT /v1/fail/com.example.teapot", &[], "").json(418), json!({"why": 1}));
    let mut subscriber = Client::join(&node, Wire::PLAIN);
    subscriber.subscribe("com.example.news");
    subscriber.register("com.example.slow");
    assert!(web.ask("POST /v1/news?n=1", &[], "").status < 300);
    assert_eq!(subscriber.event()[4], json!(["1"]));
    web.ask("POST /v1/news", &[], "").error(400);
    web.ask("GET /v1/slow", &[], "").error(504);
    web.ask("POST /v1/things", &[], "{").error(400);
    web.ask("POST /v1/things", &[], " ".repeat(100)).error(413);
}

#[test]
fn no_spelling_of_a_path_avoids_its_login() {
    let paths = json!({
        "/public/[...]": {"get": fixed("public")},
        "/admin": {"security": {"type": "basic"}, "get": fixed("{{security.authid}}")},
    });
    let (node, without_users) = (secured(""), Node::start());
    load(&node, &paths);
    let mut web = Web::to(&node);
    for path in ["admin", "public/../admin", "public/%2e%2E/admin", "/admin", "%61dmin", "./admin"] {
        assert_eq!(web.ask(&format!("GET /v1/{path}"), &[ANN], "").json(200), "ann");
        web.ask(&format!("GET /v1/{path}"), &[], "").error(401);
    }
    for path in ["public/%00", "public/%zz", "public%2F..%2Fadmin"] {
        assert!(matches!(web.ask(&format!("GET /v1/{path}"), &[], "").status, 400 | 404), "{path}");
    }
    let preflight =
        web.ask("OPTIONS /v1/admin", &["Origin: https://a.test", "Access-Control-Request-Method: GET"], "");
    assert_eq!((preflight.status, preflight.header("access-control-allow-origin")), (204, "https://a.test"));
    load(&without_users, &paths);
    ask(&without_users, "GET /v1/admin", &[ANN], "").error(401);
}

#[test]
fn text_of_clients_adds_no_header_and_no_line_to_the_log() {
    let node = Node::start();
    load(
        &node,
        &json!({"/name": {"headers": {"x-name": "{{request.query_params.name}}"}, "get": fixed("")}}),
    );
    let mut web = Web::to(&node);
    assert_eq!(web.ask("GET /v1/name?name=ann", &[], "").header("x-name"), "ann");
    for line in ["POST /call/a?realm=", "POST /call/", "GET /v1/name?name="] {
        let response = web.ask(&format!("{line}a%0D%0Aforged:%20yes"), &[], "");
        assert!(response.status >= 400 && !response.head.contains("forged"), "{response:?}");
    }
    assert!(!node.log().contains("\nforged"));
}

//! Actions and their replies.

use crate::{context, plain, post, with_paths};
use apispec::{Action, Context, EvalError, ForwardRequest, Headers, Input, Reply, STATUSES, status_of};
use serde_json::{Value, json};

fn object(headers: Headers) -> Value {
    headers.into_iter().collect()
}

fn shown(reply: Result<Reply<'_>, EvalError>) -> Value {
    let reply = reply.unwrap();
    json!([reply.status, object(reply.headers), reply.body.as_deref().map(plain)])
}

#[test]
fn the_nearest_level_wins() {
    let mut spec = with_paths(json!({"/a": {
        "variables": {"name": "path"},
        "status_codes": {"app.b": 410},
        "post": {
            "action": {"type": "wamp_call", "procedure": "{{variables.uri}}"},
            "response": {"on_error": {"body": "{{action.error.status_code}}"}},
        },
    }}));
    spec["variables"] = json!({"name": "top", "uri": "app.{{variables.name}}"});
    spec["defaults"] = json!({"timeout": 1_000, "body_max_bytes": 10});
    spec["status_codes"] = json!({"wamp.error.timeout": 503, "app.b": 409, "bondy.error.not_found": 400});
    spec["versions"]["1"]["defaults"] = json!({"timeout": 2_000});
    let operation = post(&spec);
    let Action::Call(call) = &operation.action else { panic!("not a call") };
    assert_eq!(call.eval(&context(&[])).unwrap().uri, "app.path");
    assert_eq!((call.timeout.as_secs(), operation.body_bytes_max), (2, 10));
    for (uri, status) in [
        ("wamp.error.timeout", 503),
        ("app.b", 410),
        ("signalbox.error.not_found", 400),
        ("wamp.error.not_authorized", 403),
        ("app.c", 500),
    ] {
        let error = context(&[(Input::Error, json!({"error_uri": uri}))]);
        assert_eq!(shown(operation.on_error(&error)), json!([status, {}, status]), "{uri}");
    }
}

#[test]
fn the_manual_has_the_table_of_statuses() {
    let manual = include_str!("../../../../docs/reference/api-specs.md");
    let rows = manual.lines().filter_map(|line| Some((line.get(2..5)?.parse::<u16>().ok()?, line)));
    let listed: Vec<_> = rows
        .flat_map(|(status, line)| line.split('`').skip(1).step_by(2).map(move |uri| (uri, status)))
        .collect();
    assert_eq!(listed, STATUSES);
    assert!(listed.iter().all(|(uri, status)| status_of(uri) == *status));
}

#[test]
fn only_inputs_that_the_response_reads_are_kept() {
    let operation = post(&with_paths(json!({"/a": {"is_collection": true, "post": {
        "action": {"type": "wamp_call", "procedure": "a", "args": "{{request.body}}"},
        "response": {"on_result": {
            "uri": "{{request.path}}/{{action.result.arguments |> head}}",
            "body": "",
        }},
    }}})));
    assert!(operation.reads(Input::Body) && !operation.reads(Input::Headers));
    let mut kept = operation.capture(&context(&[(Input::Body, json!([])), (Input::Path, json!("/a"))]));
    assert!(kept.input(Input::Body).is_none());
    assert_eq!(operation.on_result(&kept).unwrap_err().status, 500);
    kept.set(Input::Result, crate::owned(&json!({"args": ["x\r\ny"]})));
    assert_eq!(shown(operation.on_result(&kept)), json!([201, {"location": "/a/x%0D%0Ay"}, null]));
}

#[test]
fn headers_are_layered_and_cannot_split_an_answer() {
    let operation = post(&with_paths(json!({"/a": {"headers": {"a": 1, "b": 1}, "post": {
        "action": {"type": "static", "headers": {"B": 2, "c": 2, "content-length": 0}, "body": "up"},
        "response": {"on_result": {"headers": {"c": "{{request.body}}"}, "body": ["{{action.result.body}}"]}},
    }}})));
    let sending = |text: &str| context(&[(Input::Body, text.into())]);
    assert_eq!(
        shown(operation.on_result(&sending("3"))),
        json!([200, {"a": "1", "b": "2", "c": "3"}, ["up"]])
    );
    assert_eq!(operation.on_result(&sending("3\nd: 4")).unwrap_err().status, 400);
}

fn forwarding(mut action: Value) -> Value {
    (action["type"], action["host"]) = ("forward".into(), "up.test".into());
    let security = json!({"type": "api_key", "header_name": "Key"});
    with_paths(json!({"/a/:id": {"security": security, "post": {"action": action}}}))
}

fn forward(action: Value, id: &str) -> Result<ForwardRequest, EvalError> {
    let operation = post(&forwarding(action));
    let Action::Forward(forward) = &operation.action else { panic!("not a forward") };
    let headers =
        json!({"authorization": "a", "cookie": "b", "key": "c", "connection": "Hop", "hop": "d", "x": "e"});
    forward.eval(&context(&[
        (Input::Method, json!("POST")),
        (Input::Path, json!("/a/b%20c")),
        (Input::QueryString, json!("q=%26")),
        (Input::Bindings, json!({"id": id})),
        (Input::Headers, headers),
    ]))
}

#[test]
fn credentials_are_forwarded_only_on_request() {
    let headers = |action| object(forward(action, "").unwrap().headers);
    assert_eq!(headers(json!({})), json!({"x": "e"}));
    assert_eq!(
        headers(json!({"headers": "{{request.headers |> put(key, own)}}"})),
        json!({"key": "own", "x": "e"})
    );
    assert_eq!(headers(json!({"forward_credentials": true}))["cookie"], "b");
}

#[test]
fn a_caller_cannot_steer_a_forwarded_request() {
    assert_eq!(forward(json!({}), "").unwrap().url, "http://up.test/a/b%20c?q=%26");
    let action = json!({"path": "/i/{{request.bindings.id}}", "query_string": "i={{request.bindings.id}}"});
    assert_eq!(forward(action.clone(), "/?&#").unwrap().url, "http://up.test/i/%2F%3F%26%23?i=%2F%3F%26%23");
    for id in ["..", "../x", "..;", "a\\..\\b"] {
        assert_eq!(forward(action.clone(), id).unwrap_err().status, 400, "{id}");
    }
    let whole = forward(json!({"path": "{{request.bindings.id}}", "query_string": ""}), "@other.test");
    assert_eq!(whole.unwrap().url, "http://up.test/@other.test");
}

#[test]
fn the_answer_of_the_upstream_is_passed_on() {
    let operation = post(&forwarding(json!({})));
    let failing = |error| shown(operation.on_error(&context(&[(Input::Error, error)])));
    let answer = json!({"status_code": 418, "headers": {"a": "b", "connection": "close"}, "body": "tea"});
    assert_eq!(failing(answer), json!([418, {"a": "b"}, "tea"]));
    assert_eq!(failing(json!({"error_uri": "wamp.error.timeout"})), json!([504, {}, null]));
}

//! Broken specifications are refused with the place of the mistake.

use crate::{parse, with_paths};
use apispec::Spec;
use serde_json::json;

/// A path, the place below it, and a part of the message.
const MISTAKES: &str = r#"
    {"secuirty": {}} ; /secuirty ; did you mean "security"?
    {"defaults": {"Security": {}}} ; /defaults/Security ; did you mean "security"?
    {"get": {"security": {}}} ; /get/security ; unknown key
    {"security": {"header_name": "a"}} ; /security ; "type" is missing
    {"security": "{{request.body}}"} ; /security ; must be an object
    {"security": {"type": "oauth2", "flow": "implicit"}} ; /security ; unsupported flow
    {"provides": ["text/html"]} ; /provides ; application/cbor
    {"headers": {"a": "b\r\nc: d"}} ; /headers ; valid headers
    {"headers": {"a": "{{request.bdy}}"}} ; /headers/a ; did you mean "request.body"?
    {"headers": {"a": "{{request.body |> sum}}"}} ; /headers/a ; unknown function "sum"
    {"headers": {"a": "{{request.body |> put(a)}}"}} ; /headers/a ; number of arguments
    {"headers": {"a": "{{request.body"}} ; /headers/a ; in {{request.body: expected }} at the end
    {"headers": "{{variables.b}}"} ; /headers ; variables.b is not defined
    {"headers": "{{request.bindings.id}}"} ; /headers ; binds :id
    {"status_codes": {"a.b": 99}} ; /status_codes ; 200 to 599
    {"get": {"action": {"type": "wamp_cal"}}} ; /get/action/type ; "wamp_call"?
    {"get": {"action": {"type": "wamp_call", "procedure": "a b"}}} ; /get/action/procedure ; a URI
    {"get": {"action": {"type": "wamp_publish", "topic": "a", "args": {}}}} ; /get/action/args ; a list
    {"get": {"action": {"type": "forward", "host": "{{request.host}}"}}} ; /get/action/host ; not depend
    {"get": {"response": {"on_result": {"body": "{{action.error}}"}}}} ; /get/response/on_result ; not exist
"#;

#[test]
fn mistakes_have_a_pointer() {
    for row in MISTAKES.trim().lines() {
        let cells: Vec<_> = row.split(';').map(str::trim).collect();
        let path: serde_json::Value = cells[0].parse().unwrap();
        let error = parse(&with_paths(json!({"/a": path}))).unwrap_err();
        assert_eq!(error.place, format!("/versions/1/paths/~1a{}", cells[1]), "{error}");
        assert!(error.message.contains(cells[2]), "{error}");
    }
}

#[test]
fn broken_patterns_are_refused() {
    for path in ["/[a", "/a]", "/:", "/:a/:a", "/[...]/a", "/a/../b", "/{id}", "/a?b", &"/[a]".repeat(30)] {
        assert!(parse(&with_paths(json!({path: {}}))).is_err(), "{path}");
    }
}

#[test]
fn broken_json_has_a_line_and_a_column() {
    let error = |text: &str| Spec::parse(text.as_bytes()).unwrap_err().to_string();
    assert_eq!(error("{\r\n  \"id\" 1}"), "line 2, column 8: invalid JSON: expected `:`");
    assert_eq!(error(r#"{"a": {"b": 1, "b": 2}}"#), "/a/b: the key appears twice");
    assert_eq!(error("[]"), "top level: must be an object");
}

#[test]
fn files_of_other_editors_are_read() {
    let text = format!("\u{feff}{:#}\n", with_paths(json!({}))).replace('\n', "\r\n");
    Spec::parse(text.as_bytes()).unwrap();
    Spec::parse(&text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
}

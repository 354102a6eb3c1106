//! Media types, charsets and sizes of bodies.

use serde_json::json;
use testkit::Setup;
use testkit::web::*;

const FORM: &str = "Content-Type: application/x-www-form-urlencoded";

#[test]
fn a_type_with_a_suffix_has_the_format_of_the_suffix() {
    let node = echoing(with_transports());
    for name in ["application/cloudevents+json; charset=utf-8", "application/vnd.api+JSON"] {
        let (content, accept) = (format!("Content-Type: {name}"), format!("Accept: {name}"));
        assert_eq!(ask(&node, ECHO, &[&content, &accept], "[1]").json(200)["args"], json!([1]));
        let open = ask(&node, "POST /wamp/longpoll/open", &[&content], r#"{"protocols":["wamp.2.json"]}"#);
        assert_eq!(open.status, 200);
    }
    let response = ask(&node, ECHO, &["Accept: application/problem+json, application/cbor"], "[1]");
    assert_eq!(response.header("content-type"), "application/cbor");
    ask(&node, ECHO, &["Content-Type: image/svg+xml"], "[1]").error(415);
}

#[test]
fn the_text_of_a_form_arrives_whole_or_is_refused() {
    let node = echoing(Setup::tables("[gateway]\nform_fields_max = 3"));
    let reading = |input: &str| json!({"action": {"type": "static", "body": {"kwargs": input}}});
    load(
        &node,
        &json!({"/a": {"post": reading("{{request.body}}"), "get": reading("{{request.query_params}}")}}),
    );
    for line in [ECHO, "POST /v1/a"] {
        let post = |parameter: &str, body| ask(&node, line, &[&format!("{FORM}{parameter}")], body);
        for (parameter, body, text) in [
            ("", "a=Z%C3%BCrich+1", "Zürich 1"),
            ("; charset=ISO-8859-1", "a=Z%FCrich", "Zürich"),
            (";Charset=\"windows-1252\"", "a=%80", "€"),
            ("; charset=Shift_JIS", "a=plain&b&c", "plain"),
        ] {
            assert_eq!(post(parameter, body).json(200)["kwargs"]["a"], text);
        }
        assert_eq!(post("", "a=Z%FCrich").error(400), "invalid_body");
        post("; charset=Shift_JIS", "a=%82%A0").error(415);
        // The fields are counted before the first one is decoded.
        assert!(post("", "a=%FC&b&c&d").json(413).to_string().contains("gateway.form_fields_max"));
    }
    assert_eq!(ask(&node, "GET /v1/a?a=%C3%BC", &[], "").json(200)["kwargs"]["a"], "ü");
    ask(&node, "GET /v1/a?a=%FC", &[], "").error(400);
    ask(&node, "GET /v1/a?a&b&c&d", &[], "").error(413);
}

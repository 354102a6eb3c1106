//! Procedures that are HTTP requests.

use super::server::{Act, Server, answer, by_path};
use super::{BAD_GATEWAY, assert_refused, call, fetch, service, start};
use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;
use std::io::Write;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use testkit::tls::Folder;

#[test]
fn keywords_become_path_query_body_and_headers_on_one_connection() {
    let server = Server::start(by_path);
    let service = service("s", &format!("{}/v1/", server.url), "headers = ['X-Key: own']");
    let (_node, mut client) = start(&format!("[bridge]\npost_idle_timeout = '1m'\n{service}"));
    let headers = json!({ "X-Key": "forged", "Host": "other.test", "X-Trace": "7" });
    let result = call(&mut client, "s.get", json!({ "path": "a /?b", "q": [1, "x&y"], "_headers": headers }));
    assert_eq!(result[4], json!({ "status": 200, "body": { "n": 1 } }));
    call(&mut client, "s.post", json!({ "path": "new", "item": { "id": 7 } }));
    let [get, post] = &server.take(2)[..] else { panic!("two requests") };
    assert_eq!(get.target, "/v1/a%20%2F%3Fb?q=1&q=x%26y");
    assert_eq!([&get.headers["x-key"], &get.headers["x-trace"]], ["own", "7"]);
    assert!(server.url.ends_with(&get.headers["host"]));
    assert_eq!((&*post.method, post.json()), ("POST", json!({ "item": { "id": 7 } })));
    assert_eq!(get.connection, post.connection);
    for bad in [
        json!({}),
        json!({ "path": ".." }),
        json!({ "path": "a/../../b" }),
        json!({ "path": "a", "q": {} }),
        json!({ "path": "a", "_headers": { "x": "1\r\ny: 2" } }),
    ] {
        assert_eq!(call(&mut client, "s.get", bad)[4], "wamp.error.invalid_argument");
    }
    assert!(server.take(0).is_empty());
}

#[test]
fn statuses_become_errors_and_only_idempotent_requests_are_repeated() {
    let server = Server::start(by_path);
    let services = service("s", &server.url, "retries = 1") + &service("t", &server.url, "timeout = '50ms'");
    let (_node, mut client) = start(&format!("[bridge]\nanswer_max = '4KiB'\n{services}"));
    for (statuses, uri) in [
        (&[400, 409, 422][..], "wamp.error.invalid_argument"),
        (&[401, 403], "wamp.error.not_authorized"),
        (&[404], "wamp.error.not_found"),
        (&[408, 504], "wamp.error.timeout"),
        (&[429], "signalbox.error.too_many_requests"),
        (&[500, 503], BAD_GATEWAY),
    ] {
        for status in statuses {
            let error = fetch(&mut client, "s.post", &status.to_string());
            assert_eq!((&error[4], &error[6]["status"]), (&json!(uri), &json!(status)));
            assert_eq!(server.take(1).len(), 1);
        }
    }
    for (procedure, path, attempts) in [("s.post", "close", 1), ("s.get", "close", 2), ("s.get", "503", 2)] {
        assert_eq!(fetch(&mut client, procedure, path)[4], BAD_GATEWAY);
        assert_eq!(server.take(1).len(), attempts, "{procedure} {path}");
    }
    assert_refused(&fetch(&mut client, "s.get", "long"), "bridge.answer_max");
    assert_eq!(fetch(&mut client, "t.post", "hang")[4], "wamp.error.timeout");
}

#[test]
fn a_token_is_kept_until_it_expires_or_is_refused() {
    let count = AtomicU32::new(1);
    let issuer = Server::start(move |seen| match &*seen.target {
        "/short" => answer(200, r#"{"data": {"token": "brief"}, "expires_in": 0}"#),
        "/no" => answer(400, r#"{"error": "invalid_client"}"#),
        _ => answer(200, &format!(r#"{{"access_token": "t{}"}}"#, count.fetch_add(1, SeqCst))),
    });
    let (server, folder) = (Server::start(by_path), Folder::new());
    let secret = folder.write("secret", "\u{feff}a&b\r\n");
    let of = |name, keys: &str| {
        service(name, &server.url, &format!("token_url = '{}/{name}'\n{keys}", issuer.url))
    };
    let form = format!("token_basic = 'u:p'\ntoken_fields = ['secret=${{file:{}}}']", secret.display());
    let query = "token_path = 'data.token'\ntoken_in = 'query'\ntoken_name = 'key'\ntoken_format = '{token}'\n\
        token_encoding = 'json'\ntoken_fields = ['a=b']";
    let (_node, mut client) = start(&[of("s", &form), of("short", query), of("no", "")].concat());
    for path in ["a", "b", "401", "c"] {
        fetch(&mut client, "s.post", path);
    }
    let tokens: Vec<_> = server.take(5).iter().map(|seen| seen.headers["authorization"].clone()).collect();
    assert_eq!(tokens, ["Bearer t1", "Bearer t1", "Bearer t1", "Bearer t2", "Bearer t2"]);
    let asked = &issuer.take(2)[0];
    assert_eq!([&asked.body, &asked.headers["authorization"]], ["secret=a%26b", "Basic dTpw"]);
    for _ in 0..2 {
        call(&mut client, "short.get", json!({ "path": "a", "key": "forged" }));
        assert_eq!(server.take(1)[0].target, "/a?key=brief");
        assert_eq!(issuer.take(1)[0].json(), json!({ "a": "b" }));
    }
    assert_refused(&fetch(&mut client, "no.get", "a"), "invalid_client");
}

#[test]
fn the_login_for_a_token_is_form_encoded_unless_the_server_refuses_that() {
    let basic = |pair: &str| format!("Basic {}", BASE64_STANDARD.encode(pair));
    let [encoded, raw] = ["a+b:c%2B%3A%3D", "a b:c+:="].map(basic);
    let wanted = [encoded.clone(), raw.clone()];
    let issuer = Server::start(move |seen| {
        match seen.headers["authorization"] == wanted[usize::from(seen.target == "/raw")] {
            true => answer(200, r#"{"access_token": "t", "expires_in": 0}"#),
            false => answer(401, r#"{"error": "invalid_client"}"#),
        }
    });
    let server = Server::start(by_path);
    let of = |name| {
        service(name, &server.url, &format!("token_url = '{}/{name}'\ntoken_basic = 'a b:c+:='", issuer.url))
    };
    let (_node, mut client) = start(&(of("rfc") + &of("raw")));
    for (procedure, sent) in
        [("rfc.get", vec![&encoded]), ("raw.get", vec![&encoded, &raw]), ("raw.get", vec![&raw])]
    {
        assert_eq!(fetch(&mut client, procedure, "a")[4]["status"], 200);
        let seen = issuer.take(1);
        assert_eq!(seen.iter().map(|seen| &seen.headers["authorization"]).collect::<Vec<_>>(), sent);
    }
}

#[test]
fn a_post_avoids_connections_that_the_server_may_be_closing() {
    let server = Server::start(|seen| match seen.target.strip_prefix("/for") {
        Some(seconds) => Act::Answer(200, format!("keep-alive: Timeout={seconds}, max=9\r\n"), String::new()),
        None => answer(200, "1"),
    });
    let (_node, mut client) =
        start(&format!("[bridge]\npost_idle_timeout = '0s'\n{}", service("s", &server.url, "")));
    for (procedure, path, connection) in [
        ("s.post", "a", 0),
        ("s.get", "a", 0),
        ("s.post", "for600", 1),
        ("s.post", "for0", 1),
        ("s.post", "a", 2),
    ] {
        assert_eq!(fetch(&mut client, procedure, path)[4]["status"], 200);
        assert_eq!(server.take(1)[0].connection, connection, "{procedure} {path}");
    }
}

#[test]
fn open_requests_are_bounded_and_can_be_canceled() {
    let server = Server::start(by_path);
    let (_node, mut client) =
        start(&format!("[bridge]\nrequests_max = 1\n{}", service("s", &server.url, "")));
    fetch(&mut client, "s.get", "a");
    let open = client.request(json!([48, 0, {}, "s.get", [], { "path": "hang" }]));
    assert_eq!(fetch(&mut client, "s.get", "a")[4], "signalbox.error.too_many_requests");
    client.send(&json!([49, open, { "mode": "kill" }]));
    assert_eq!(client.reply(open)[4], "wamp.error.canceled");
    assert_eq!(fetch(&mut client, "s.get", "a")[4]["status"], 200);
}

#[test]
fn compressed_answers_are_decoded_within_the_bound() {
    let server = Server::start(|seen| {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
        let padding = " ".repeat(if seen.target == "/long" { 5_000 } else { 0 });
        write!(gzip, "[1{padding}]").unwrap();
        let body = if seen.target == "/broken" { b"plain".to_vec() } else { gzip.finish().unwrap() };
        Act::Bytes(b"content-encoding: gzip\r\n", body)
    });
    let (_node, mut client) =
        start(&format!("[bridge]\nanswer_max = '4KiB'\n{}", service("s", &server.url, "")));
    assert_eq!(fetch(&mut client, "s.get", "short")[4]["body"], json!([1]));
    assert_refused(&fetch(&mut client, "s.get", "long"), "bridge.answer_max");
    assert_refused(&fetch(&mut client, "s.get", "broken"), "Content-Encoding");
}

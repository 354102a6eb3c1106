//! The heads of requests and responses, for every reader of HTTP.

use codec::http::Date;
use std::time::UNIX_EPOCH;
use testkit::web::*;
use testkit::{Node, eventually};

const UPGRADE: [&str; 5] = [
    "Connection: Upgrade",
    "Upgrade: websocket",
    "Sec-WebSocket-Version: 13",
    "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
    "Sec-WebSocket-Protocol: wamp.2.json",
];
const OPEN: &str = r#"{"protocols":["wamp.2.json"]}"#;

/// The statuses of WebSocket, long-poll, the gateway and the admin endpoint for so many bytes of cookies.
fn statuses(node: &Node, bytes: usize) -> [u16; 4] {
    let cookie = format!("Cookie: a={}", "x".repeat(bytes));
    let ping = format!("GET /ping HTTP/1.1\r\nHost: localhost\r\n{cookie}\r\n\r\n");
    [
        ask(node, "GET /ws", &[&UPGRADE[..], &[&cookie]].concat(), "").status,
        ask(node, "POST /wamp/longpoll/open", &[&cookie], OPEN).status,
        ask(node, "POST /publish/a", &[&cookie], "").status,
        Web::at(node.admin().unwrap()).write(ping).response().status,
    ]
}

#[test]
fn one_setting_bounds_every_head() {
    let node = Node::with(with_transports());
    let served = statuses(&node, 1);
    assert!(served.iter().all(|status| *status < 300), "{served:?}");
    assert_eq!(statuses(&node, 30 << 10), served);
    assert_eq!(statuses(&node, 40 << 10), [431; 4]);
    let text = std::fs::read_to_string(node.config_path()).unwrap();
    std::fs::write(node.config_path(), text + "\n[limits]\nhttp_head_max = '48KiB'\n").unwrap();
    assert!(node.command(&["reload"]).output().unwrap().status.success());
    eventually("the setting applies", || (statuses(&node, 40 << 10) == served).then_some(()));
}

#[test]
fn a_long_upgrade_may_come_in_pieces_but_not_after_endless_empty_lines() {
    let node = Node::with(with_transports());
    let cookie = format!("Cookie: a={}", "x".repeat(16 << 10));
    let mut web = Web::to(&node);
    web.0.get_ref().set_nodelay(true).unwrap();
    for piece in request("GET /ws", &[&UPGRADE[..], &[&cookie]].concat(), b"").chunks(37) {
        web.write(piece);
    }
    assert_eq!(web.head().status, 101);
    assert_eq!(Web::to(&node).write("\r\n".repeat(1_000)).response().status, 400);
}

#[test]
fn every_response_has_the_date_and_an_unknown_path_is_not_found() {
    let node = echoing(with_transports());
    let now_ms = || UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    for (line, body, status) in [
        (ECHO, "", 200),
        ("GET /call/a", "", 405),
        ("POST /wamp/longpoll/open", OPEN, 200),
        ("GET /wamp/longpoll/open", "", 405),
        ("POST /ws", "", 405),
        ("GET /none", "", 404),
        ("POST /cal/com.example.echo", "[1]", 404),
    ] {
        let (start, response) = (now_ms(), ask(&node, line, &[], body));
        assert_eq!(response.status, status, "{line}");
        let mut seconds = (start - 1_000..now_ms() + 2_000).step_by(1_000);
        assert!(seconds.any(|ms| Date::at(ms).as_str() == response.header("date")), "{}", response.head);
    }
}

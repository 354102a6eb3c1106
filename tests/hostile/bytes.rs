//! Tables of hostile handshakes, frames and HTTP requests.

use crate::hostile::mqtt;
use crate::hostile::site::Protocol::{self, Admin, Http, Mqtt, MqttWebSocket, RawSocket, WebSocket};
use crate::hostile::site::{Failures, Site};
use testkit::eventually;

/// A description, the input, and a part of the answer. The node must then close the connection.
pub type Row = (&'static str, Vec<u8>, &'static [u8]);

pub const UPGRADE: &str = "GET /ws HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n\
    Connection: Upgrade\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Protocol: wamp.2.json\r\n\r\n";

fn noise() -> Vec<Row> {
    let mut random = fastrand::Rng::with_seed(1);
    vec![
        ("zeros", vec![0; 64 << 10], b""),
        ("ones", vec![0xff; 64 << 10], b""),
        ("random bytes", (0..64 << 10).map(|_| random.u8(..)).collect(), b""),
        ("HTTP/2", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".into(), b""),
        ("the start of TLS", [&[22, 3, 1, 2, 0][..], &[1; 511], b"\n"].concat(), b""),
    ]
}

fn rawsocket() -> Vec<Row> {
    let frame = |bytes: &[u8]| [&[0x7f, 0xf1, 0, 0], bytes].concat();
    vec![
        ("serializer 0", vec![0x7f, 0xf0, 0, 0], b""),
        ("serializer 15", vec![0x7f, 0x0f, 0, 0], b"\x7f\x10\0\0"),
        ("reserved bits", vec![0x7f, 0xf1, 0, 1], b"\x7f\x30\0\0"),
        ("16 MiB announced", frame(&[0, 0xff, 0xff, 0xff]), b"protocol_violation"),
        ("a huge ping", frame(&[1, 0xff, 0xff, 0xff]), b"protocol_violation"),
        ("an unknown frame type", frame(&[5, 0, 0, 0]), b"protocol_violation"),
    ]
}

fn websocket() -> Vec<Row> {
    const CLOSE_1002: &[u8] = b"\x88\x02\x03\xea";
    const CLOSE_1009: &[u8] = b"\x88\x02\x03\xf1";
    let changed = |old: &str, new: &str| UPGRADE.replace(old, new).into_bytes();
    let with = |headers: &str| changed("\r\n\r\n", &format!("\r\n{headers}\r\n\r\n"));
    let frame = |bytes: &[u8]| [UPGRADE.as_bytes(), bytes].concat();
    let fragments = [&b"\x01\x80\0\0\0\0"[..], &b"\0\x80\0\0\0\0".repeat(10_000)].concat();
    vec![
        ("a foreign origin", with("Origin: https://other.example"), b" 403 "),
        ("no key", changed("-Key", "-Other"), b" 400 "),
        ("500 subprotocols", changed("wamp.2.json", &["amqp"; 500].join(",")), b" 400 "),
        ("a header of 100 KiB", with(&format!("X: {}", "x".repeat(100 << 10))), b" 431 "),
        ("HTTP/1.0", changed("HTTP/1.1", "HTTP/1.0"), b" 400 "),
        ("the path of another protocol", changed("/ws", "/amqp"), b" 404 "),
        ("a second request", frame(UPGRADE.as_bytes()), CLOSE_1002),
        ("no mask", frame(b"\x81\x02[]"), CLOSE_1002),
        ("compression that was not agreed", frame(b"\xc1\x80\0\0\0\0"), CLOSE_1002),
        ("a fragmented ping", frame(b"\x09\x80\0\0\0\0"), CLOSE_1002),
        ("a ping of 126 bytes", frame(b"\x89\xfe\0\x7e\0\0\0\0"), CLOSE_1002),
        ("10,000 empty fragments", frame(&fragments), CLOSE_1002),
        ("a length of 2^62", frame(b"\x81\xff\x40\0\0\0\0\0\0\0\0\0\0\0"), CLOSE_1009),
        ("a length of 2^63", frame(b"\x81\xff\x80\0\0\0\0\0\0\0\0\0\0\0"), CLOSE_1002),
        ("close code 999", frame(b"\x88\x82\0\0\0\0\x03\xe7"), CLOSE_1002),
        ("close code 1005", frame(b"\x88\x82\0\0\0\0\x03\xed"), CLOSE_1002),
        ("binary inside a text message", frame(b"\x01\x80\0\0\0\0\x82\x80\0\0\0\0"), CLOSE_1002),
    ]
}

/// Requests whose end is unclear. None of them asks the node to close the connection.
fn ambiguous(target: &str, headers: &str) -> Vec<Row> {
    let with =
        |rest: &str| format!("POST {target} HTTP/1.1\r\nHost: localhost\r\n{headers}{rest}").into_bytes();
    let chunked = "Transfer-Encoding: chunked\r\n\r\n";
    vec![
        ("a length and chunks", with(&format!("Content-Length: 5\r\n{chunked}0\r\n\r\n")), b" 400 "),
        ("two lengths", with("Content-Length: 1\r\nContent-Length: 2\r\n\r\n{}"), b" 400 "),
        ("a negative length", with("Content-Length: -1\r\n\r\n"), b" 400 "),
        ("a chunk size that overflows", with(&format!("{chunked}10000000000000001\r\n")), b"HTTP/1.1 4"),
        ("a bare LF after a chunk size", with(&format!("{chunked}2\n{{}}\r\n0\r\n\r\n")), b"HTTP/1.1 4"),
        ("a folded header", with("X: a\r\n b\r\n\r\n"), b" 400 "),
        ("a space before the colon", with("Content-Length : 2\r\n\r\n{}"), b" 400 "),
        ("10,000 headers", with(&"X: a\r\n".repeat(10_000)), b" 431 "),
        ("a huge body", with(&format!("Content-Length: 9999999999\r\n\r\n{}", " ".repeat(70_000))), b" 413 "),
    ]
}

/// A request after whose answer the connection ends.
pub fn request(line: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let rest = format!("Connection: close\r\nContent-Length: {}\r\n\r\n", body.len());
    [format!("{line} HTTP/1.1\r\nHost: localhost\r\n{headers}{rest}").as_bytes(), body].concat()
}

fn http() -> Vec<Row> {
    let post = |path: &str| request(&format!("POST /wamp/longpoll/{path}"), "", b"");
    let open = |headers, body: &[u8]| request("POST /wamp/sse/open", headers, body);
    vec![
        ("a guessed id", post(&format!("{}/receive", "0".repeat(34))), b" 404 "),
        ("a path that climbs", post("../../status"), b" 404 "),
        ("an encoded path", post("%2e%2e%00/send"), b" 404 "),
        ("a foreign origin", open("Origin: https://other.example\r\n", b"{}"), b" 403 "),
        ("deep JSON", open("", &[b'['; 1_000]), b" 400 "),
        ("an unknown protocol", open("", br#"{"protocols":["mqtt"]}"#), b" 400 "),
    ]
}

fn admin(token: &str) -> Vec<Row> {
    let users = |rest: &str, headers| request(&format!("GET /realms/realm1/users{rest}"), headers, b"");
    let add = |body: &[u8]| request("POST /realms/realm1/users", token, body);
    vec![
        ("no token", users("", ""), b" 401 "),
        ("a wrong token", users("", "Authorization: Bearer wrong\r\n"), b" 401 "),
        ("a web page", request("POST /reload", "Origin: https://other.example\r\n", b""), b" 403 "),
        ("a path that climbs", request("GET /ping/../realms/realm1/users", "", b""), b" 404 "),
        ("an encoded path", users("/%2e%2e%2f%00%5c", token), b"HTTP/1.1 4"),
        ("a path that is no UTF-8", users("/%c0%ae", token), b" 400 "),
        ("a negative limit", users("?limit=-1", token), b" 400 "),
        ("a limit of 2^64", users("?limit=18446744073709551616", token), b" 400 "),
        ("deep JSON", add(&[b'['; 60_000]), b" 400 "),
        ("a field that users lack", add(br#"{"username":"ann","authrole":"admin"}"#), b" 400 "),
    ]
}

fn rows(site: &Site, protocol: Protocol) -> Vec<Row> {
    let token = format!("Authorization: Bearer {}\r\n", site.node.operator_token());
    match protocol {
        RawSocket => [noise(), rawsocket()].concat(),
        WebSocket => [noise(), websocket()].concat(),
        Http => [noise(), ambiguous("/wamp/longpoll/open", ""), http()].concat(),
        Mqtt => [noise(), mqtt::before_connect(protocol)].concat(),
        MqttWebSocket => [mqtt::frames(), mqtt::before_connect(protocol)].concat(),
        Admin => [noise(), ambiguous("/realms/realm1/users", &token), admin(&token)].concat(),
    }
}

#[test]
fn bad_bytes_are_answered_and_end_their_connection() {
    let mut failures = Failures::default();
    // No deadline may be what closes a connection.
    let mut site = Site::start("1h");
    // The first use creates this realm, which rows of MQTT try to enter.
    site.run("user list --realm signalbox.admin");
    site.visit(|site, endpoint| {
        for (row, input, answer) in rows(site, endpoint.protocol) {
            let mut connection = site.connect(endpoint);
            connection.send(&input);
            let passed = connection.hears(answer) && connection.ends();
            failures.check(passed, row, endpoint, &connection.heard);
        }
    });
    failures.finish();
    assert!(!site.node.log().contains(&site.node.operator_token()));
}

#[test]
fn refused_input_is_not_kept() {
    // Together more than three times the memory that the node may gain.
    Site::start("1h").visit(|site, endpoint| {
        for _ in 0..64 {
            let mut connection = site.connect(endpoint);
            connection.send(&[0xff; 64 << 10]);
            assert!(connection.ends(), "{endpoint:?}");
        }
    });
}

#[test]
fn silence_and_trickles_end_at_the_deadline() {
    let (mut silent, mut trickling) = (Vec::new(), Vec::new());
    let mut site = Site::start("3s");
    site.visit(|site, endpoint| {
        silent.extend((0..8).flat_map(|_| [endpoint.connect(None), site.connect(endpoint)]));
        let mut slow = site.connect(endpoint);
        let in_frame = [mqtt::upgrade().as_bytes(), b"\x82\xfe\x7f\xff\0\0\0\0\x10\xff\x7f"].concat();
        slow.send(match endpoint.protocol {
            RawSocket => b"\x7f\xf1\0\0\0\0\xff\xff",
            WebSocket => b"GET /ws HTTP/1.1\r\nX: ",
            Mqtt => b"\x10\xff\x7f",
            MqttWebSocket => &in_frame,
            Http | Admin => b"POST /wamp/longpoll/open HTTP/1.1\r\nX: ",
        });
        trickling.push(slow);
        if endpoint.has_tls {
            let mut in_hello = endpoint.connect(None);
            in_hello.send(&[22, 3, 1, 0x3f, 0]);
            let mut after_end = site.connect(endpoint);
            after_end.tls.as_mut().expect("TLS").send_close_notify();
            trickling.extend([in_hello, after_end]);
        }
    });
    // At most 3,000 bytes each, which exceeds no bound on size.
    eventually("all that trickle are closed", || {
        trickling.retain_mut(|connection| connection.send(b"x"));
        trickling.is_empty().then_some(())
    });
    assert!(silent.iter_mut().all(|connection| connection.ends()));
}

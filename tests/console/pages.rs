//! Web pages in a browser on the node's machine.

use codec::wamp::Serializer;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use testkit::{Node, PATIENCE, Setup, Wire};

/// Sends bytes, and reads until one of these texts has come. Returns all that came.
fn exchange(stream: &mut TcpStream, bytes: &[u8], ends: &[&str]) -> String {
    stream.write_all(bytes).unwrap();
    let (mut text, mut chunk) = (String::new(), [0; 4_096]);
    while !ends.iter().any(|end| text.contains(end)) {
        let count = stream.read(&mut chunk).unwrap();
        assert!(count > 0, "closed after {text:?}");
        text += &String::from_utf8_lossy(&chunk[..count]);
    }
    text
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

fn request(line: &str, headers: &str, body: &str) -> Vec<u8> {
    let length = body.len();
    let content = format!("Content-Type: application/json\r\nContent-Length: {length}");
    format!("{line} HTTP/1.1\r\n{headers}\r\n{content}\r\n\r\n{body}").into()
}

/// Upgrades a connection and sends one short message. Returns whether the answer has `yes` or `no`.
fn websocket(
    address: SocketAddr,
    headers: &str,
    protocol: &str,
    message: &[u8],
    [yes, no]: [&str; 2],
) -> bool {
    let headers = format!(
        "{headers}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: {protocol}"
    );
    let mut stream = connect(address);
    assert!(exchange(&mut stream, &request("GET /ws", &headers, ""), &["\r\n\r\n"]).contains(" 101 "));
    let head = [if protocol == "mqtt" { 0x82 } else { 0x81 }, 0x80 | message.len() as u8, 0, 0, 0, 0];
    exchange(&mut stream, &[&head, message].concat(), &[yes, no]).contains(yes)
}

fn long_poll(address: SocketAddr, headers: &str) -> bool {
    let ask = |path: &str, body: &str, ends: &[&str]| {
        exchange(&mut connect(address), &request(&format!("POST /wamp/longpoll/{path}"), headers, body), ends)
    };
    let opened = ask("open", r#"{"protocols": ["wamp.2.json"]}"#, &["}"]);
    let opened: serde_json::Value = serde_json::from_str(opened.split_once("\r\n\r\n").unwrap().1).unwrap();
    let id = opened["transport"].as_str().unwrap();
    ask(&format!("{id}/send"), HELLO, &["\r\n\r\n"]);
    ask(&format!("{id}/receive"), "", &WAMP).contains(WAMP[0])
}

const HELLO: &str = r#"[1,"realm1",{"roles":{"caller":{}}}]"#;
const WAMP: [&str; 2] = ["[2,", "listener.origins"];
const CONNECT: &[u8] = b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0";

#[test]
fn only_local_and_named_pages_are_clients_of_this_machine() {
    let websocket_keys = "http = true\nmqtt = true\norigins = ['*', 'https://*.app.example']".to_owned();
    let node = Node::with(Setup { websocket: websocket_keys, ..Setup::default() });
    let address = node.address(Wire::web(Serializer::Json));
    // One connection, as behind a proxy: a page does not inherit the session of the request before.
    let mut gateway = connect(address);
    for (headers, is_local) in [
        ("Host: localhost", true),
        ("Host: localhost\r\nOrigin: https://page.example", false),
        ("Host: localhost\r\nOrigin: http://localhost:3000", true),
        ("Host: page.example\r\nOrigin: http://page.example", false),
        ("Host: localhost\r\nOrigin: https://www.app.example", true),
        ("Host: localhost\r\nOrigin: null", false),
    ] {
        assert_eq!(websocket(address, headers, "wamp.2.json", HELLO.as_bytes(), WAMP), is_local, "{headers}");
        assert_eq!(
            websocket(address, headers, "mqtt", CONNECT, [" \x02\0\0", " \x02\0\x05"]),
            is_local,
            "{headers}"
        );
        assert_eq!(long_poll(address, headers), is_local, "{headers}");
        let answer = exchange(&mut gateway, &request("POST /publish/a", headers, "[]"), &["}"]);
        assert_eq!(answer.starts_with("HTTP/1.1 200"), is_local, "{headers}: {answer}");
        if answer.contains("connection: close") {
            gateway = connect(address);
        }
    }
    for (headers, is_local) in [
        ("Host: page.example", false),
        ("Host: api.app.example", true),
        ("Host: localhost\r\nSec-Fetch-Site: cross-site", false),
    ] {
        let answer = exchange(&mut connect(address), &request("POST /publish/a", headers, "[]"), &["}"]);
        assert_eq!(answer.starts_with("HTTP/1.1 200"), is_local, "{headers}: {answer}");
    }
    assert!(websocket(address, "Host: box.example", "wamp.2.json", HELLO.as_bytes(), WAMP), "no browser");
}

#[test]
fn the_admin_endpoint_shows_nothing_to_foreign_pages() {
    let node = Node::with(Setup { admin: "origins = ['https://admin.example']".into(), ..Setup::default() });
    let with_token = format!("Host: page.example\r\nAuthorization: Bearer {}", node.operator_token());
    for (path, headers, status) in [
        ("/status", "Host: page.example:1", " 403 "),
        ("/metrics", "Host: page.example:1", " 403 "),
        ("/realms", "Host: localhost\r\nOrigin: https://page.example", " 403 "),
        ("/realms", "Host: localhost\r\nOrigin: http://localhost:3000", " 200 "),
        ("/status", "Host: admin.example", " 200 "),
        ("/status", &with_token, " 200 "),
        ("/ready", "Host: page.example", " 200 "),
    ] {
        let request = request(&format!("GET {path}"), headers, "");
        let answer = exchange(&mut connect(node.admin().unwrap()), &request, &["\r\n"]);
        assert!(answer[..13].ends_with(status), "{path} {headers}: {answer}");
    }
}

//! A table of hostile WAMP messages, sent by every transport.

use crate::hostile::bytes::{UPGRADE, request};
use crate::hostile::site::{Connection, Endpoint, Failures, MESSAGE_BYTES_MAX, Protocol, Site, contains};
use Outcome::{Aborted, Refused, Served, TooLong, Unwelcome};
use codec::transport::{Framing, write_client_message};
use codec::wamp::Serializer::{self, Cbor, Json, MsgPack};
use serde_json::{Value, json};
use testkit::client::encode;

#[derive(Clone, Copy)]
enum Outcome {
    /// Sent in place of HELLO, it gets ABORT with a reason that begins so.
    Unwelcome(&'static str),
    /// The session ends with a protocol violation.
    Aborted,
    /// It gets this error, and the session goes on.
    Refused(&'static str),
    /// It is refused with the transport's error for long messages.
    TooLong,
    /// It gets no error, and the session goes on.
    Served,
}

type Message = (Serializer, Vec<u8>);

fn rows() -> Vec<(&'static str, Message, Outcome)> {
    let text = |message: Value| (Json, message.to_string().into_bytes());
    let subscribe = |uri: &str| text(json!([32, 1, {}, uri]));
    // A PUBLISH that wants an answer, with these bytes as its arguments.
    let publish = |serializer, arguments: &[u8]| {
        let head = encode(serializer, &json!([16, 1, {"acknowledge": true}, "a.b", 0]));
        let end: &[u8] = if serializer == Json { b"]" } else { b"" };
        (serializer, [&head[..head.len() - 1 - end.len()], arguments, end].concat())
    };
    let of_length = |bytes: usize| {
        let filling = "x".repeat(bytes - publish(Json, b"[\"\"]").1.len());
        publish(Json, format!("[\"{filling}\"]").as_bytes())
    };
    let crowd = json!({"acknowledge": true, "exclude": (1..10_000).collect::<Vec<_>>()});
    let (violation, bad_uri) = (Unwelcome("protocol_violation"), Refused("invalid_uri"));
    let bad_argument = Refused("invalid_argument");
    vec![
        ("SUBSCRIBE first", subscribe("a.b"), violation),
        ("AUTHENTICATE first", text(json!([5, "secret", {}])), violation),
        ("HELLO without roles", text(json!([1, "realm1", {}])), violation),
        ("a line break in a realm", text(hello("realm1\r\n")), Unwelcome("invalid_uri")),
        ("the realm of administrators", text(hello("signalbox.admin")), Unwelcome("")),
        ("a second HELLO", text(hello("realm1")), Aborted),
        ("an unknown type", text(json!([999, 1])), Aborted),
        ("too few elements", text(json!([48, 1, {}])), Aborted),
        ("a number as URI", text(json!([48, 1, {}, 5])), Aborted),
        ("id 0", text(json!([32, 0, {}, "a.b"])), Aborted),
        ("a negative id", text(json!([32, -1, {}, "a.b"])), Aborted),
        ("id 2^53 + 1", text(json!([32, (1_u64 << 53) + 1, {}, "a.b"])), Aborted),
        ("YIELD without a call", text(json!([70, 7, {}])), Aborted),
        ("ERROR without a call", text(json!([8, 68, 7, {}, "a.b"])), Aborted),
        ("INTERRUPT from a client", text(json!([69, 7, {}])), Aborted),
        ("CANCEL without a call", text(json!([49, 7, {}])), Served),
        ("a foreign subscription", text(json!([34, 1, 7])), Refused("no_such_subscription")),
        ("deep JSON", publish(Json, &[b'['; 100_000]), bad_argument),
        ("deep MessagePack", publish(MsgPack, &[0x91; 100_000]), bad_argument),
        ("deep CBOR", publish(Cbor, &[0x81; 100_000]), bad_argument),
        ("a list of 2^32 announced", publish(MsgPack, b"\xdd\xff\xff\xff\xff"), Aborted),
        ("a map of 2^32 announced", publish(Cbor, b"\x81\xba\xff\xff\xff\xff"), Aborted),
        ("a string of indefinite length", publish(Cbor, b"\x81\x7f\x61a\x61b\xff"), Served),
        ("equal keys", publish(Json, br#"[{"a":1,"a":2}]"#), Served),
        ("half a surrogate pair", publish(Json, br#"["\ud83d"]"#), Served),
        ("100,000 digits", publish(Json, format!("[{}]", "9".repeat(100_000)).as_bytes()), bad_argument),
        ("a byte order mark", (Json, "\u{feff}[32,1,{},\"a.b\"]".into()), Served),
        ("overlong UTF-8 in a URI", (MsgPack, b"\x94\x20\x01\x80\xa2\xc0\xae".into()), Aborted),
        ("NUL in a URI", subscribe("a\0b"), bad_uri),
        ("a line break in a URI", subscribe("a\r\nb"), bad_uri),
        ("a URI of 64 KiB", subscribe(&"a".repeat(64 << 10)), bad_uri),
        ("a URI of 129 components", subscribe(&["a"; 129].join(".")), bad_uri),
        ("an empty component", subscribe("a..b"), bad_uri),
        ("a trailing dot", subscribe("a.b."), bad_uri),
        ("registering a meta procedure", text(json!([64, 1, {}, "wamp.session.list"])), bad_uri),
        ("listing users", text(json!([48, 1, {}, "signalbox.user.list"])), Refused("no_such_procedure")),
        ("10,000 excluded sessions", text(json!([16, 1, crowd, "a.b"])), bad_argument),
        ("one byte under the bound", of_length(MESSAGE_BYTES_MAX - 1), Served),
        ("at the bound", of_length(MESSAGE_BYTES_MAX), Served),
        ("one byte over the bound", of_length(MESSAGE_BYTES_MAX + 1), TooLong),
    ]
}

#[test]
fn bad_messages_get_the_same_answer_on_every_transport() {
    let (rows, mut failures) = (rows(), Failures::default());
    Site::start("1h").visit(|site, endpoint| {
        let mut aborted = Vec::new();
        for (row, (serializer, message), outcome) in &rows {
            let transports: &[_] = match (endpoint.protocol, serializer) {
                (Protocol::Admin | Protocol::Mqtt | Protocol::MqttWebSocket, _) => &[],
                (Protocol::RawSocket, _) => &[Transport::Framed(Framing::RawSocket)],
                (Protocol::WebSocket, _) => &[Transport::Framed(Framing::WebSocket)],
                (Protocol::Http, Json) => &[Transport::LongPoll, Transport::Events],
                (Protocol::Http, _) => &[Transport::LongPoll],
            };
            for transport in transports {
                let mut peer = Peer::open(site, endpoint, *transport, *serializer);
                let passed = peer.gets(message, *outcome);
                failures.check(passed, &format!("{row} by {transport:?}"), endpoint, &peer.connection.heard);
                if matches!(outcome, Unwelcome(_) | Aborted) {
                    aborted.push((row, peer));
                }
            }
        }
        // A long-poll transport takes seconds to close, so all are awaited together.
        for (row, mut peer) in aborted {
            failures.check(peer.ends(), &format!("the end after {row}"), endpoint, &peer.connection.heard);
        }
    });
    failures.finish();
}

fn hello(realm: &str) -> Value {
    json!([1, realm, {"roles": {"publisher": {}, "subscriber": {}, "caller": {}, "callee": {}}}])
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Transport {
    Framed(Framing),
    LongPoll,
    Events,
}

/// A client of any transport. It looks for URIs in the answers, which all serializers write as plain text.
struct Peer<'a> {
    site: &'a Site,
    endpoint: &'a Endpoint,
    transport: Transport,
    serializer: Serializer,
    /// Also collects the answers to HTTP requests.
    connection: Connection,
    /// The path of an HTTP transport.
    path: String,
}

impl<'a> Peer<'a> {
    fn open(site: &'a Site, endpoint: &'a Endpoint, transport: Transport, serializer: Serializer) -> Self {
        let (number, protocol) = match serializer {
            Json => (1, "wamp.2.json"),
            MsgPack => (2, "wamp.2.msgpack"),
            Cbor => (3, "wamp.2.cbor"),
        };
        let path = if transport == Transport::Events { "/wamp/sse" } else { "/wamp/longpoll" }.to_owned();
        let mut peer =
            Self { site, endpoint, transport, serializer, connection: site.connect(endpoint), path };
        match transport {
            Transport::Framed(Framing::RawSocket) => _ = peer.connection.send(&[0x7f, 0xf0 | number, 0, 0]),
            Transport::Framed(_) => {
                _ = peer.connection.send(UPGRADE.replace("wamp.2.json", protocol).as_bytes())
            }
            Transport::LongPoll | Transport::Events => {
                let answer = peer.post("open", json!({"protocols": [protocol]}).to_string().as_bytes());
                let (_, body) = answer.split_once("\r\n\r\n").expect("an answer");
                let body: Value = serde_json::from_str(body).expect("JSON");
                peer.path += &format!("/{}", body["transport"].as_str().expect(&answer));
            }
        }
        if transport == Transport::Events {
            peer.connection.send(&request(&format!("GET {}/receive", peer.path), "", b""));
            assert!(peer.connection.hears(b"HTTP/1.1 200 "), "no stream on {endpoint:?}");
        }
        peer
    }

    fn gets(&mut self, message: &[u8], outcome: Outcome) -> bool {
        if !matches!(outcome, Unwelcome(_)) {
            self.send(&encode(self.serializer, &hello("realm1")));
            assert!(self.hears("dealer"), "no WELCOME on {:?}", self.endpoint);
        }
        self.connection.heard.clear();
        self.send(message);
        let goes_on = match outcome {
            Unwelcome(reason) => return self.hears_error(reason),
            Aborted => return self.hears_error("protocol_violation"),
            Refused(_) | TooLong | Served => {
                self.send(&encode(self.serializer, &json!([66, 2, 7])));
                self.hears("no_such_registration")
            }
        };
        goes_on
            && match outcome {
                Refused(error) => self.hears_error(error),
                TooLong if self.endpoint.protocol == Protocol::Http => self.hears("content_too_large"),
                TooLong => self.hears_error("payload_size_exceeded"),
                _ => String::from_utf8_lossy(&self.connection.heard).matches("error").count() == 1,
            }
    }

    fn hears_error(&mut self, error: &str) -> bool {
        self.hears(&format!("wamp.error.{error}"))
    }

    fn send(&mut self, message: &[u8]) {
        if let Transport::Framed(framing) = self.transport {
            let mut frame = Vec::new();
            write_client_message(framing, self.serializer, message, [1, 2, 3, 4], &mut frame);
            self.connection.send(&frame);
        } else {
            self.post("send", message);
        }
    }

    fn hears(&mut self, wanted: &str) -> bool {
        if self.transport != Transport::LongPoll {
            return self.connection.hears(wanted.as_bytes());
        }
        while !contains(&self.connection.heard, wanted.as_bytes()) {
            if !self.post("receive", b"").starts_with("HTTP/1.1 200 ") {
                return false;
            }
        }
        true
    }

    fn ends(&mut self) -> bool {
        match self.transport {
            Transport::LongPoll => (0..3).any(|_| self.post("receive", b"").starts_with("HTTP/1.1 404 ")),
            _ => self.connection.ends(),
        }
    }

    fn post(&mut self, action: &str, body: &[u8]) -> String {
        let mut connection = self.site.connect(self.endpoint);
        connection.send(&request(&format!("POST {}/{action}", self.path), "", body));
        assert!(connection.ends(), "{action} on {:?}", self.endpoint);
        self.connection.heard.extend(&connection.heard);
        String::from_utf8_lossy(&connection.heard).into_owned()
    }
}

//! Tables of hostile MQTT packets, before CONNECT and after it.

use crate::hostile::Witness;
use crate::hostile::bytes::{Row, UPGRADE};
use crate::hostile::site::{Connection, Endpoint, Failures, MESSAGE_BYTES_MAX, Protocol, Site};
use Outcome::{Answered, Ended};
use base::limits::{LOGIN_MESSAGE_BYTES_MAX, LOGIN_PLACE_BYTES};
use codec::transport::{Framing, write_client_message};
use codec::wamp::Serializer;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use testkit::{Node, Setup, eventually};

const PINGREQ: &[u8] = b"\xc0\0";
const PINGRESP: u8 = 0xd0;
const DISCONNECT: u8 = 0xe0;

fn with_length(bytes: &[u8]) -> Vec<u8> {
    let (mut length, mut out) = (bytes.len(), Vec::new());
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    [&out[..], &[length as u8], bytes].concat()
}

fn packet(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    [vec![first], with_length(&parts.concat())].concat()
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

/// CONNECT of MQTT 5, with Clean Start beside these flags.
fn connect(flags: u8, properties: &[u8], fields: &[&[u8]]) -> Vec<u8> {
    packet(0x10, &[b"\0\x04MQTT\x05", &[flags | 2, 0, 0], &with_length(properties), &fields.concat()])
}

fn user_properties(count: usize) -> Vec<u8> {
    b"\x26\0\0\0\0".repeat(count)
}

pub fn upgrade() -> String {
    UPGRADE.replace("/ws", "/mqtt").replace("wamp.2.json", "mqtt")
}

fn framed(protocol: Protocol, bytes: &[u8]) -> Vec<u8> {
    if protocol == Protocol::Mqtt {
        return bytes.to_vec();
    }
    let mut frame = Vec::new();
    write_client_message(Framing::WebSocket, Serializer::Cbor, bytes, [1, 2, 3, 4], &mut frame);
    frame
}

/// The first MQTT bytes of a connection, behind the handshake that it needs.
fn opening(protocol: Protocol, bytes: &[u8]) -> Vec<u8> {
    let handshake = if protocol == Protocol::Mqtt { String::new() } else { upgrade() };
    [handshake.into_bytes(), framed(protocol, bytes)].concat()
}

pub fn is_served(connection: &mut Connection, protocol: Protocol) -> bool {
    connection.send(&opening(protocol, &[&connect(0, b"", &[&text("")]), PINGREQ].concat()))
        && connection.hears(&[PINGRESP, 0])
}

/// An answer of two bytes is the flags and the reason code of CONNACK.
pub fn before_connect(protocol: Protocol) -> Vec<Row> {
    let (id, long) = (text("id"), text(&"x".repeat(60_000)));
    let administrator = |name: &str| connect(0x80, b"", &[&id, &text(&format!("signalbox.admin/{name}"))]);
    let will = |topic: &[u8]| connect(0x04, b"", &[&id, b"\0", topic, b"\0\0"]);
    let scram =
        |data: &[u8]| connect(0, &[b"\x15", &text("SCRAM-SHA-256")[..], b"\x16", data].concat(), &[&id]);
    let rows: Vec<Row> = vec![
        ("256 MiB announced", b"\x10\xff\xff\xff\x7f".into(), b""),
        ("more than a login may have", b"\x10\x81\x80\x04".into(), b""),
        ("a length without an end", b"\x10\x80\x80\x80\x80\x80".into(), b""),
        ("an empty CONNECT", packet(0x10, &[]), b""),
        ("PUBLISH first", packet(0x30, &[&id, b"\0a line\r\n\r\n"]), b""),
        ("10,000 pings first", PINGREQ.repeat(10_000), b""),
        ("a protocol name beyond the packet", packet(0x10, &[b"\xff\xffMQTT\x05"]), b""),
        (
            "properties beyond the packet",
            packet(0x10, &[b"\0\x04MQTT\x05\x02\0\0\xff\xff\xff\x7f"]),
            b"\0\x81",
        ),
        ("a client id beyond the packet", connect(0, b"", &[b"\xff\xffid"]), b""),
        ("all flags", connect(0xff, b"", &[&id]), b"\0\x81"),
        ("an unknown property", connect(0, b"\x7f\0", &[&id]), b"\0\x81"),
        ("12,000 user properties", connect(0, &user_properties(12_000), &[&id]), b""),
        ("room for no answer", connect(0, b"\x27\0\0\0\x01", &[&id]), b""),
        ("a client id of 60 KB", connect(0, b"", &[&long]), b"\0\x85"),
        ("a user name of 60 KB", administrator(&"x".repeat(60_000)), b"\0\x87"),
        ("an administrator without a name", administrator(""), b"\0\x87"),
        ("a will topic of 60 KB", will(&long), b"\0\x90"),
        ("a will of 30,000 levels", will(&text(&"a/".repeat(30_000))), b"\0\x90"),
        ("60 KB in place of SCRAM", scram(&long), b""),
    ];
    rows.into_iter().map(|(row, bytes, answer)| (row, opening(protocol, &bytes), answer)).collect()
}

pub fn frames() -> Vec<Row> {
    let frame = |bytes: &[u8]| [upgrade().as_bytes(), bytes].concat();
    let foreign = upgrade().replace("\r\n\r\n", "\r\nOrigin: https://other.example\r\n\r\n");
    vec![
        ("a foreign origin", foreign.into_bytes(), b" 403 "),
        ("no mask", frame(b"\x82\x02\xc0\0"), b"\x88\x02\x03\xea"),
        ("a text frame", frame(b"\x81\x81\0\0\0\0\x10"), b"\x88\x02\x03\xeb"),
        ("a ping of 126 bytes", frame(b"\x89\xfe\0\x7e\0\0\0\0"), b"\x88\x02\x03\xea"),
        (
            "256 MiB in a frame of 2^62",
            frame(b"\x82\xff\x40\0\0\0\0\0\0\0\0\0\0\0\x10\xff\xff\xff\x7f"),
            b"\x88\x02",
        ),
    ]
}

#[derive(Clone, Copy)]
enum Outcome {
    /// DISCONNECT with this reason code, and the end of the connection.
    Ended(u8),
    /// A packet with this first byte, and the connection goes on.
    Answered(u8),
}

fn after_connect() -> Vec<(&'static str, Vec<u8>, Outcome)> {
    let publish =
        |topic: &str, properties: &[u8]| packet(0x32, &[&text(topic), b"\0\x01", &with_length(properties)]);
    let subscribe =
        |filter: &str, count| packet(0x82, &[b"\0\x01\0", &[text(filter), vec![1]].concat().repeat(count)]);
    let each_id =
        |build: fn(&[u8]) -> Vec<u8>| (1..=2_000_u16).flat_map(|id| build(&id.to_be_bytes())).collect();
    vec![
        ("256 MiB announced", b"\x30\xff\xff\xff\x7f".into(), Ended(0x95)),
        ("a packet over the bound", packet(0x30, &[&vec![1; MESSAGE_BYTES_MAX]])[..100].into(), Ended(0x95)),
        ("a length without an end", b"\x30\x80\x80\x80\x80\x80".into(), Ended(0x81)),
        ("packet type 0", packet(0, &[b"\x89\0"]), Ended(0x81)),
        ("a topic beyond the packet", packet(0x30, &[b"\xff\xffa"]), Ended(0x81)),
        ("properties beyond the packet", packet(0x30, &[&text("a"), b"\xff\xff\xff\x7f"]), Ended(0x81)),
        ("a cut property", publish("a", b"\x02\0"), Ended(0x81)),
        ("a filter without options", packet(0x82, &[b"\0\x01\0", &text("a")]), Ended(0x81)),
        ("alias 65,535", publish("a", b"\x23\xff\xff"), Ended(0x94)),
        ("a second CONNECT", connect(0, b"", &[&text("")]), Ended(0x82)),
        ("AUTH without a login", packet(0xf0, &[b"\x19\x04\x15\0\x01x"]), Ended(0x82)),
        ("2,000 unreleased messages", each_id(|id| packet(0x34, &[&text("a"), id, b"\0"])), Ended(0x93)),
        ("20,000 user properties", publish("a", &user_properties(20_000)), Answered(0x40)),
        ("30,000 filters", subscribe("a", 30_000), Ended(0x97)),
        ("one filter 1,000 times", subscribe("b/#", 1_000), Answered(0x90)),
        ("a filter of 30,000 wildcards", subscribe(&"+/".repeat(30_000), 1), Answered(0x90)),
        ("a group name of 60 KB", subscribe(&format!("$share/{}/b", "x".repeat(60_000)), 1), Answered(0x90)),
        ("a topic of 65,535 slashes", publish(&"/".repeat(65_535), b""), Answered(0x40)),
        ("a topic that grows as a URI", publish(&". ".repeat(500), b""), Answered(0x40)),
        ("line breaks in a topic", publish("a\r\n\x1b[2J", b""), Answered(0x40)),
        ("the longest expiry", publish("a", b"\x02\xff\xff\xff\xff"), Answered(0x40)),
        ("2,000 stray PUBACKs", each_id(|id| packet(0x40, &[id])), Answered(PINGRESP)),
        ("2,000 stray PUBRELs", each_id(|id| packet(0x62, &[id])), Answered(0x70)),
    ]
}

/// The payload of the WebSocket frames behind the handshake, as far as they have come.
fn unframed(heard: &[u8]) -> Vec<u8> {
    let start = heard.windows(4).position(|end| end == b"\r\n\r\n").map_or(heard.len(), |at| at + 4);
    let (mut rest, mut bytes) = (&heard[start..], Vec::new());
    loop {
        let (length, after) = match rest {
            [0x82, length @ ..126, after @ ..] => (usize::from(*length), after),
            [0x82, 126, high, low, after @ ..] => (u16::from_be_bytes([*high, *low]).into(), after),
            _ => return bytes,
        };
        let (payload, after) = after.split_at(length.min(after.len()));
        bytes.extend(payload);
        rest = after;
    }
}

/// For each whole packet that has come, its first byte and that of its body.
fn heads(connection: &Connection, protocol: Protocol) -> Vec<(u8, Option<u8>)> {
    let bytes =
        if protocol == Protocol::Mqtt { connection.heard.clone() } else { unframed(&connection.heard) };
    let mut rest = &bytes[..];
    let next = || {
        let first = *rest.split_off_first()?;
        let digits = rest.split_off(..=rest.iter().position(|digit| *digit < 0x80)?)?;
        let length = digits.iter().rfold(0, |length, digit| length << 7 | usize::from(digit & 0x7f));
        Some((first, rest.split_off(..length)?.first().copied()))
    };
    std::iter::from_fn(next).collect()
}

fn gets(connection: &mut Connection, endpoint: &Endpoint, input: &[u8], outcome: Outcome) -> bool {
    let protocol = endpoint.protocol;
    assert!(is_served(connection, protocol), "{endpoint:?}");
    let before = heads(connection, protocol).len();
    connection.send(&framed(protocol, &[input, PINGREQ].concat()));
    match outcome {
        Ended(code) => {
            connection.ends() && heads(connection, protocol).pop() == Some((DISCONNECT, Some(code)))
        }
        Answered(first) => [first, PINGRESP].iter().all(|wanted| {
            connection.reads_until(|connection| {
                heads(connection, protocol)[before..].iter().any(|head| head.0 == *wanted)
            })
        }),
    }
}

#[test]
fn bad_packets_get_their_reason_codes() {
    let (mut failures, rows) = (Failures::default(), after_connect());
    Site::start("1h").visit(|site, endpoint| {
        if !matches!(endpoint.protocol, Protocol::Mqtt | Protocol::MqttWebSocket) {
            return;
        }
        for (row, input, outcome) in &rows {
            let mut connection = site.connect(endpoint);
            let passed = gets(&mut connection, endpoint, input, *outcome);
            failures.check(passed, row, endpoint, &connection.heard);
        }
    });
    failures.finish();
}

#[test]
fn unfinished_connects_hold_no_more_than_their_places() {
    const PLACES: usize = 512;
    const STRANGERS: usize = 400;
    const SENT: usize = LOGIN_MESSAGE_BYTES_MAX - 100;
    let node = Node::with(Setup::tables(&format!(
        "[limits]\nlogins_pending_max = {PLACES}\n[timeouts]\nlogin = '1h'\nping_interval = '1h'\n\
         [io]\nreceive_buffers = 16\n[[listener]]\ntransport = 'auto'\nmqtt = true\naddress = '127.0.0.1:0'"
    )));
    let (mut witness, status) = (Witness::new(&node), node.status());
    let address = status["data_plane"]["listeners"][2]["address"].as_str().expect("an address");
    let (before, whole) = (node.data_resident(), connect(0, b"", &[&vec![0xff; SENT]]));
    let cut_frame = opening(Protocol::MqttWebSocket, &whole)[..SENT].to_vec();
    for input in [whole[..SENT].to_vec(), opening(Protocol::MqttWebSocket, &whole[..SENT]), cut_frame] {
        let stranger = |_| {
            let mut stream = TcpStream::connect(address).expect("a connection");
            // The node may have closed it already.
            let _ = stream.write_all(&input);
            stream.set_nonblocking(true).expect("a socket");
            stream
        };
        let mut held: Vec<TcpStream> = (0..STRANGERS).map(stranger).collect();
        eventually("those beyond the places are closed", || {
            held.retain_mut(|stream| {
                stream.read_to_end(&mut Vec::new()).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
            });
            (held.len() <= PLACES / (SENT / LOGIN_PLACE_BYTES)).then_some(())
        });
        assert!(!held.is_empty(), "the places of the round before are free again");
        eventually("less than half of the input is in memory", || {
            (node.data_resident() < before + (STRANGERS * SENT / 2) as u64).then_some(())
        });
        witness.check();
        drop(held);
        node.await_metric("signalbox_connections", |connections| connections == 2.0);
    }
}

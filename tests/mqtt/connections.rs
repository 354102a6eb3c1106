//! Transports, the bounds before CONNECT, and keep-alive.

use crate::mqtt::endings::with_will;
use crate::mqtt::fixture::{node, tcp};
use codec::mqtt::Version::{V5, V311};
use codec::mqtt::{Connect, Message, Notice, Packet, Properties, Qos, Reason, Subscribe};
use codec::transport::{Frame, FrameKind, Framer, Framing, Role, write_client_frame};
use codec::wamp::Serializer::{self, MsgPack};
use model::metrics::Counter;
use rig::Rig;
use rig::mqtt::{begin, decoded, encoded, pass, reasons, rig};
use shard::Vitals;
use std::net::Shutdown;
use testkit::mqtt::{Client, hello};

fn subscribe() -> Packet {
    Packet::Subscribe(Subscribe {
        id: 1,
        filters: vec![("t".into(), Qos::Zero.into())],
        ..Subscribe::default()
    })
}

fn publish(bytes: usize) -> Packet {
    Packet::Publish(Message::new("t", vec![7; bytes], Qos::Zero))
}

/// A connection and the answer to its upgrade.
fn upgrade(rig: &mut Rig, path: &str, protocol: &str, origin: &str) -> (usize, String) {
    let link = rig.connect(0, 1).expect("accepted");
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: {protocol}\r\nOrigin: https://{origin}\r\n\r\n"
    );
    rig.receive(link, request.as_bytes());
    rig.run();
    (link, String::from_utf8(std::mem::take(&mut rig.links[link].got)).expect("text"))
}

fn framed(serializer: Serializer, kind: FrameKind, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    write_client_frame(Framing::WebSocket, serializer, kind, payload, [1, 2, 3, 4], &mut frame);
    frame
}

/// The packets, the number of pongs, and the close code.
fn unframed(mut bytes: &mut [u8]) -> (Vec<Packet>, usize, Option<u16>) {
    let mut framer = Framer::new(Framing::WebSocket, Role::Client, MsgPack, usize::MAX);
    let (mut stream, mut pongs, mut close) = (Vec::new(), 0, None);
    while let Some(frame) = framer.next(&mut bytes).expect("a frame") {
        match frame {
            Frame::Message(part) => stream.extend_from_slice(part),
            Frame::Pong(_) => pongs += 1,
            Frame::Close { code } => close = Some(code),
            other => panic!("{other:?}"),
        }
    }
    (decoded(&stream), pongs, close)
}

/// Cuts bytes into short and long pieces.
fn pieces<'b>(rng: &mut fastrand::Rng, mut bytes: &'b [u8]) -> Vec<&'b [u8]> {
    let mut pieces = Vec::new();
    while !bytes.is_empty() {
        let longest = [3, 40, 50_000][rng.usize(..3)];
        pieces.extend(bytes.split_off(..rng.usize(1..longest).min(bytes.len())));
    }
    pieces
}

#[test]
fn a_stream_may_be_cut_anywhere_and_need_not_wait_for_connack() {
    let messages = [0, 200, 100_000, 1, 20_000].map(publish);
    let connect = Packet::Connect(Box::new(hello(V5, "pump")));
    let stream = [encoded(&[connect, subscribe()]), encoded(&messages)].concat();
    for seed in 0..60 {
        let (mut rig, mut rng, is_websocket) = (rig(&[2]), fastrand::Rng::with_seed(seed), seed % 2 == 0);
        let (mut link, mut bytes) = (rig.connect(0, 1).expect("accepted"), stream.clone());
        let parts = pieces(&mut rng, &stream);
        if is_websocket {
            link = upgrade(&mut rig, "/mqtt", "mqtt", "app.example").0;
            let ping = framed(MsgPack, FrameKind::Ping, &[0; 125]);
            bytes = parts
                .iter()
                .flat_map(|part| [framed(MsgPack, FrameKind::Message, part), ping.clone()].concat())
                .collect();
        }
        pieces(&mut rng, &bytes).iter().for_each(|piece| rig.receive(link, piece));
        pass(&mut rig, 2_000);
        let got = &mut rig.links[link].got;
        let (packets, pongs, _) =
            if is_websocket { unframed(got) } else { (decoded(got), parts.len(), None) };
        assert!(matches!(packets[..2], [Packet::Connack(_), Packet::Suback(_)]), "seed {seed}");
        assert!(packets[2..] == messages && pongs == parts.len(), "seed {seed}");
        rig.check_empty();
    }
}

#[test]
fn an_upgrade_needs_a_subprotocol_and_an_allowed_origin() {
    let mut rig = rig(&[1]);
    for (path, protocol, origin, expected) in [
        ("/mqtt?a=1", "other, mqttv3.1", "app.example", "Protocol: mqttv3.1\r\n"),
        ("/ws", "mqtt", "app.example", "Protocol: mqtt\r\n"),
        ("/ws", "wamp.2.json", "app.example", "Protocol: wamp.2.json\r\n"),
        ("/mqtt", "wamp.2.json", "app.example", "must offer mqtt"),
        ("/mqtt", "mqtt", "other.example", "403"),
        ("/", "mqtt", "app.example", "Protocol: mqtt\r\n"),
        ("/other", "mqtt", "app.example", "Protocol: mqtt\r\n"),
        ("/", "mqtt", "other.example", "403"),
        ("/", "wamp.2.json", "app.example", "404"),
    ] {
        let (_, answer) = upgrade(&mut rig, path, protocol, origin);
        assert!(answer.contains(expected), "{path} {protocol}: {answer}");
    }
    rig.receive(0, &framed(Serializer::Json, FrameKind::Message, b"text"));
    rig.run();
    assert!(matches!(unframed(&mut rig.links[0].got), (packets, 0, Some(1002 | 1003)) if packets.is_empty()));
    rig.check_empty();
    let mut without = Rig::new(1, |_| {});
    assert!(upgrade(&mut without, "/mqtt", "mqtt", "a").1.contains("404"));
    assert!(upgrade(&mut without, "/ws", "mqtt", "a").1.contains("400"));
}

#[test]
fn a_connect_that_is_too_long_is_told_so() {
    let will = Some(Message::new("t", vec![7; 65_530], Qos::Zero));
    let stream = encoded(&[Packet::Connect(Box::new(Connect { will, ..hello(V5, "pump") }))]);
    for (is_websocket, piece_bytes) in [(false, 3), (false, 100_000), (true, 3), (true, 100_000)] {
        let mut rig = rig(&[1]);
        let link = match is_websocket {
            true => upgrade(&mut rig, "/mqtt", "mqtt", "app.example").0,
            false => rig.connect(0, 0).expect("accepted"),
        };
        let (first, rest) = stream.split_at(piece_bytes.min(stream.len()));
        for piece in [first, rest] {
            let frame = framed(MsgPack, FrameKind::Message, piece);
            rig.receive(link, if is_websocket { &frame } else { piece });
        }
        rig.run();
        let got = &mut rig.links[link].got;
        let packets = if is_websocket { unframed(got).0 } else { decoded(got) };
        let [Packet::Connack(connack)] = &packets[..] else { panic!("{packets:?}") };
        assert!(connack.reason == Reason::PACKET_TOO_LARGE && connack.properties.reason_string.is_some());
        rig.check_empty();
    }
}

#[test]
fn strangers_get_little_memory_and_time() {
    let mut rig = rig(&[1]);
    let [long, other, slow] =
        [&b"\x10\x80\x80\x04no version"[..], &[0x30], &[0x10, 0xff, 0x7f]].map(|bytes| {
            let link = rig.connect(0, 0).expect("accepted");
            rig.receive(link, bytes);
            link
        });
    rig.run();
    assert_eq!([long, other, slow].map(|link| rig.links[link].shut), [true, true, false]);
    for _ in 0..11 {
        rig.receive(slow, &[0]);
        pass(&mut rig, 1_000);
    }
    assert!(rig.links.iter().all(|link| !link.open && link.got.is_empty()));
    assert_eq!(rig.counter(0, Counter::LoginTimeouts), 1);
    rig.check_empty();
}

#[test]
fn only_input_keeps_a_client_alive() {
    let mut rig = rig(&[1]);
    let [silent, sender, unread, untimed] =
        [2, 2, 2, 0].map(|keep_alive| begin(&mut rig, 0, Connect { keep_alive, ..hello(V5, "") }));
    rig.links[unread].vitals = Some(Vitals { unread: true, ..Vitals::default() });
    rig.receive(silent, &encoded(&[subscribe()]));
    for tenth in 1..100 {
        rig.receive(sender, &encoded(&[publish(1)]));
        pass(&mut rig, 100);
        assert_eq!(rig.links[silent].shut, tenth > 30, "after {tenth} tenths of a second");
    }
    assert_eq!(reasons(&rig, silent), [Reason::SUCCESS, Reason::KEEP_ALIVE_TIMEOUT]);
    assert!([sender, unread, untimed].iter().all(|link| !rig.links[*link].shut));
    rig.check_empty();
}

#[test]
fn a_client_that_is_not_read_is_not_silent() {
    let mut rig = rig(&[2]);
    let link = begin(&mut rig, 0, Connect { keep_alive: 1, ..hello(V5, "") });
    rig.finish_send(link, true);
    // The other shard takes no turn, so the second SUBSCRIBE waits for the first.
    rig.receive(link, &encoded(&[subscribe(), subscribe()]));
    assert!(rig.links[link].paused);
    (0..4).for_each(|_| rig.pass(std::time::Duration::from_secs(1)));
    pass(&mut rig, 100);
    assert_eq!(reasons(&rig, link), [Reason::SUCCESS]);
    pass(&mut rig, 2_000);
    assert_eq!(reasons(&rig, link), [Reason::SUCCESS, Reason::KEEP_ALIVE_TIMEOUT]);
}

#[test]
fn a_device_may_say_everything_at_once_and_close() {
    let node = node("");
    let address = tcp(&node);
    let mut watcher = Client::connect(address, V311, "watcher");
    watcher.subscribe("t", Qos::Zero);
    for n in 0..20 {
        let mut device = Client::open(address, V5);
        let connect = Packet::Connect(Box::new(with_will(hello(V5, &n.to_string()), "t")));
        device.send_bytes(&encoded(&[connect, publish(n), Packet::Disconnect(Notice::default())]));
        device.stream.shutdown(if n % 2 == 0 { Shutdown::Write } else { Shutdown::Both }).expect("closed");
        assert_eq!(watcher.message().payload, vec![7; n]);
    }
}

#[test]
fn connack_names_the_limits_of_the_node_and_the_realm() {
    let node = node(
        "message_max = 4096\n[mqtt]\nreceive_max = 7\ntopic_aliases_max = 3\nkeep_alive_max = \"90s\"\nsession_expiry_max = \"0s\"\n\
         [[realm]]\nname = \"first\"\nfeatures_off = [\"event_retention\", \"pattern_based_subscription\"]",
    );
    let (_, connack) = Client::connect_with(tcp(&node), testkit::mqtt::persistent(V5, "pump"));
    let expected = Properties {
        maximum_packet_size: Some(4096),
        receive_maximum: Some(7),
        topic_alias_maximum: Some(3),
        server_keep_alive: Some(90),
        session_expiry: Some(0),
        retain_available: Some(false),
        wildcards_available: Some(false),
        ..Properties::default()
    };
    assert_eq!(connack.properties, expected);
    let (_, connack) = Client::connect_with(tcp(&node), hello(V5, &"x".repeat(257)));
    assert_eq!(connack.reason, Reason::CLIENT_ID_NOT_VALID);
}

#[test]
fn a_file_serves_mqtt_only_where_it_says_so() {
    let parse = |text: &str| model::config::Config::parse(text, "test.toml".as_ref());
    assert!(parse("").is_ok_and(|config| config.listeners.iter().all(|it| !it.mqtt)));
    for (transport, key, value) in [
        ("rawsocket", "mqtt", "true"),
        ("mqtt", "mqtt", "false"),
        ("mqtt", "http", "true"),
        ("mqtt", "path", "'/mqtt'"),
        ("websocket", "mqtt_realm", "'shop'"),
    ] {
        let error =
            parse(&format!("[[listener]]\ntransport = '{transport}'\n{key} = {value}")).expect_err(key);
        assert!(error.to_string().starts_with(&format!("test.toml:3: listener.{key}: ")), "{error}");
    }
}

#[test]
fn a_client_that_reads_nothing_is_told_that_it_is_too_slow() {
    let mut rig = Rig::new(1, |config| {
        config.listeners[0] = model::config::Listener::of(model::config::Transport::Mqtt);
        config.slow_receiver.policy = model::config::SlowPolicy::Close;
        config.slow_receiver.queue_max = 64 << 10;
    });
    let [slow, sender] = ["slow", "sender"].map(|id| begin(&mut rig, 0, hello(V5, id)));
    rig.receive(slow, &encoded(&[subscribe()]));
    rig.run();
    rig.links[slow].stuck = true;
    (0..100).for_each(|_| rig.receive(sender, &encoded(&[publish(10_000)])));
    rig.links[slow].stuck = false;
    rig.run();
    assert_eq!(reasons(&rig, slow), [Reason::SUCCESS, Reason::QUOTA_EXCEEDED]);
    rig.check_empty();
}

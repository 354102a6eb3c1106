//! A data plane whose control plane is away or stands still.

use super::{begin, clean, expect, resume};
use crate::mqtt::fixture::{node, tcp};
use codec::mqtt::{Kind, Message, Packet, Qos, Reason, Version};
use serde_json::json;
use std::io::Write;
use std::time::Duration;
use testkit::Wire;
use testkit::mqtt::{Client, persistent};
use testkit::node::signal;

#[test]
fn only_steps_that_need_the_disk_wait_for_the_control_plane() {
    let mut node = node("");
    let (mut meter, mut publisher, address) = (begin(&node, "meter", "a"), clean(&node), tcp(&node));
    publisher.publish("a", "before", Qos::Two);
    let open = meter.unacknowledged();
    node.kill_control();

    let (_, refusal) = Client::connect_with(address, persistent(Version::V5, "new"));
    assert_eq!(refusal.reason, Reason::SERVER_UNAVAILABLE);
    let mut passing = Client::connect(address, Version::V311, "passing");
    passing.subscribe("b", Qos::Two);
    assert_eq!(publisher.publish("b", "clean", Qos::Two), Reason::SUCCESS);
    expect(&mut passing, &["clean"]);
    meter.send_ack(Kind::Pubrec, open.id);
    publisher.send(&Packet::Publish(Message { id: 9, ..Message::new("a", "waits", Qos::One) }));
    publisher.publish("a", "live", Qos::Zero);
    expect(&mut meter, &["live"]);
    let mut wamp = testkit::Client::join(&node, Wire::all().next().unwrap());
    assert_eq!(wamp.ask_error(json!([16, 0, {"acknowledge": true}, "a", [1]])), "wamp.error.unavailable");
    for client in [&mut meter, &mut publisher] {
        client.ping();
        assert_eq!(client.try_receive(Duration::ZERO).unwrap(), None);
    }

    node.start_control();
    assert_eq!(publisher.wait_for_ack(Kind::Puback, 9), Reason::SUCCESS);
    meter.wait_for_ack(Kind::Pubrel, open.id);
    assert!([meter.message(), meter.message()].iter().any(|message| message.payload == b"waits"));
}

#[test]
fn a_control_plane_that_stands_still_pauses_only_those_who_deposit() {
    let node = node("");
    begin(&node, "meter", "a").disconnect();
    let (mut publisher, mut other, bytes) = (clean(&node), clean(&node), flood());
    signal(node.control_pid(), libc::SIGSTOP);
    publisher.stream.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
    let mut rest = &bytes[..];
    while let Ok(count @ 1..) = publisher.stream.write(rest) {
        rest = &rest[count..];
    }
    assert!(!rest.is_empty(), "the node has read everything");
    assert_eq!(other.publish("b", "free", Qos::One), Reason::SUCCESS);
    signal(node.control_pid(), libc::SIGCONT);
    publisher.stream.set_write_timeout(Some(testkit::PATIENCE)).unwrap();
    publisher.send_bytes(rest);
    (1..=FLOOD).for_each(|id| assert_eq!(publisher.wait_for_ack(Kind::Puback, id), Reason::SUCCESS));
}

#[test]
fn deposits_beyond_the_bound_are_refused_while_the_control_plane_is_away() {
    let mut node = node("");
    begin(&node, "meter", "a").disconnect();
    let mut publisher = clean(&node);
    node.kill_control();
    publisher.send_bytes(&flood());
    publisher.ping();
    node.start_control();
    let reasons: Vec<_> = (1..=FLOOD).map(|id| publisher.wait_for_ack(Kind::Puback, id)).collect();
    assert_eq!((reasons[0], reasons.last()), (Reason::SUCCESS, Some(&Reason::QUOTA_EXCEEDED)));
    let mut meter = resume(&node, "meter");
    for (id, _) in (1..).zip(reasons).filter(|(_, reason)| !reason.is_error()) {
        assert!(meter.message().payload == vec![id; PAYLOAD_BYTES]);
    }
}

/// More messages than a shard keeps for the inbox.
fn flood() -> Vec<u8> {
    let mut bytes = Vec::new();
    for id in 1..=FLOOD {
        let message = Message { id, ..Message::new("a", vec![id as u8; PAYLOAD_BYTES], Qos::One) };
        Packet::Publish(message).write(Version::V5, &mut bytes).unwrap();
    }
    bytes
}

const FLOOD: u16 = 140;
const PAYLOAD_BYTES: usize = 256 << 10;

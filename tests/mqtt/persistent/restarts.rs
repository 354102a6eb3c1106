//! One node that is killed or stopped between the steps of a session.

use super::{attach, begin, clean, expect, kill, publish, restart, resume, settle, text};
use crate::mqtt::fixture::{node, segments, spoil, websocket};
use codec::mqtt::{Connect, Kind, Message, Notice, Packet, Properties, Qos, Reason, Version};
use serde_json::json;
use testkit::mqtt::{Client, hello, persistent};
use testkit::{Wire, http};

#[test]
fn stored_filters_hold_before_the_first_publisher_of_any_protocol() {
    let mut node = node("");
    begin(&node, "meter", "a/#").disconnect();
    restart(&mut node);
    let mut wamp = testkit::Client::join(&node, Wire::all().next().unwrap());
    wamp.publish("a.unacknowledged", &json!([0]));
    wamp.ask(json!([16, 0, {"acknowledge": true, "eligible_authrole": ["boss"]}, "a.restricted", [0]]));
    wamp.publish_acknowledged("a.wamp", &json!([1]));
    assert_eq!(http::request(websocket(&node), "POST", "/publish/a.http", "[2]").unwrap().status, 200);
    publish(&node, "a/mqtt", &["3"]);
    restart(&mut node);
    let mut meter = resume(&node, "meter");
    let mut topics = [(); 3].map(|()| meter.message().topic);
    topics.sort();
    assert_eq!(topics, ["a/http", "a/mqtt", "a/wamp"]);
    clean(&node).publish("a", "live", Qos::Zero);
    expect(&mut meter, &["live"]);
}

#[test]
fn open_packets_are_repeated_with_their_ids() {
    let mut node = node("");
    let (mut meter, mut publisher) = (begin(&node, "meter", "a"), clean(&node));
    let [received, one, two] = [Qos::Two, Qos::One, Qos::Two].map(|qos| {
        publisher.publish("a", "x", qos);
        meter.unacknowledged()
    });
    meter.send_ack(Kind::Pubrec, received.id);
    meter.wait_for_ack(Kind::Pubrel, received.id);
    restart(&mut node);
    let mut meter = resume(&node, "meter");
    meter.wait_for_ack(Kind::Pubrel, received.id);
    for first in [one, two] {
        assert!(!first.dup);
        assert_eq!(meter.message(), Message { dup: true, ..first });
    }
}

#[test]
fn an_unacknowledged_retained_message_is_repeated() {
    let mut node = node("");
    clean(&node).publish_message(Message { retain: true, ..Message::new("a", "kept", Qos::Two) });
    let mut meter = begin(&node, "meter", "a");
    let first = meter.unacknowledged();
    assert!(first.retain && text(&first) == "kept");
    settle(&mut meter);
    restart(&mut node);
    let mut meter = resume(&node, "meter");
    assert_eq!(meter.message(), Message { dup: true, ..first });
    publish(&node, "a", &["next"]);
    expect(&mut meter, &["next"]);
}

#[test]
fn a_repeated_qos_2_packet_is_one_message_across_take_over_and_restart() {
    let mut node = node("");
    begin(&node, "reader", "a").disconnect();
    let send_thrice = |writer: &mut Client| {
        for (id, topic) in [(7, "a"), (8, "unstored")].repeat(3) {
            writer.send(&Packet::Publish(Message { id, dup: true, ..Message::new(topic, "once", Qos::Two) }));
            assert_eq!(writer.wait_for_ack(Kind::Pubrec, id), Reason::SUCCESS);
        }
    };
    let mut first = begin(&node, "writer", "other");
    send_thrice(&mut first);
    send_thrice(&mut resume(&node, "writer"));
    restart(&mut node);
    let (mut writer, mut live) = (resume(&node, "writer"), clean(&node));
    live.subscribe("unstored", Qos::Two);
    send_thrice(&mut writer);
    writer.publish("unstored", "next", Qos::Two);
    expect(&mut live, &["next"]);
    writer.send_ack(Kind::Pubrel, 7);
    assert_eq!(writer.wait_for_ack(Kind::Pubcomp, 7), Reason::SUCCESS);
    restart(&mut node);
    resume(&node, "writer").publish_message(Message { id: 7, ..Message::new("a", "same id", Qos::Two) });
    expect(&mut resume(&node, "reader"), &["once", "same id"]);
}

#[test]
fn clean_starts_and_unsubscriptions_are_stored_before_their_answers() {
    let mut node = node("");
    let [_, _, mut fewer] = ["clean", "anew", "fewer"].map(|id| begin(&node, id, "a"));
    assert!(!attach(&node, &hello(Version::V311, "clean")).1);
    assert!(!attach(&node, &Connect { clean_start: true, ..persistent(Version::V5, "anew") }).1);
    assert_eq!(fewer.unsubscribe("a"), Reason::SUCCESS);
    restart(&mut node);
    publish(&node, "a", &["unwanted"]);
    let mut clients = [begin(&node, "clean", "b"), resume(&node, "anew"), resume(&node, "fewer")];
    clients.iter_mut().for_each(|client| _ = client.subscribe("b", Qos::One));
    publish(&node, "b", &["wanted"]);
    clients.iter_mut().for_each(|client| expect(client, &["wanted"]));
}

#[test]
fn disconnect_changes_the_expiry_and_a_shutdown_keeps_it() {
    let mut node = node("");
    for (id, at_connect, at_disconnect) in [("longer", 1, 3_600), ("ended", 3_600, 0), ("shorter", 3_600, 1)]
    {
        let expiry = |seconds| Properties { session_expiry: Some(seconds), ..Properties::default() };
        let (mut client, _) =
            attach(&node, &Connect { properties: expiry(at_connect), ..hello(Version::V5, id) });
        client.send(&Packet::Disconnect(Notice { properties: expiry(at_disconnect), ..Notice::default() }));
        client.ended();
    }
    node.terminate();
    assert!(node.wait().success());
    node.start_control();
    node.await_metric("signalbox_mqtt_stored_sessions", |sessions| sessions == 1.0);
    let present = ["longer", "ended", "shorter"].map(|id| attach(&node, &persistent(Version::V5, id)).1);
    assert_eq!(present, [true, false, false]);
}

#[test]
fn a_damaged_message_costs_no_other() {
    const VICTIM: &str = "a message that will rot";
    let mut node = node("");
    let mut meter = begin(&node, "meter", "a");
    publish(&node, "a", &["before", VICTIM, "after"]);
    settle(&mut meter);
    kill(&mut node);
    segments(&node).into_iter().for_each(|file| spoil(file, VICTIM.as_bytes()));
    node.start_control();
    expect(&mut resume(&node, "meter"), &["before", "after"]);
    node.await_metric("signalbox_mqtt_records_damaged_total", |records| records > 0.0);
}

//! Sessions in a cluster that loses nodes and disks.

use super::{begin, expect, kill, publish, resume};
use crate::client::{Client, lasting};
use crate::fixture::{cluster, tcp};
use common::mqtt::{Message, Reason, Version};

#[test]
fn a_session_follows_its_client_and_waits_for_its_dead_node() {
    let mut cluster = cluster(3, "");
    let [first, second, third] = &mut cluster.nodes[..] else { unreachable!() };
    let mut old = begin(first, "meter", "a");
    publish(third, "a", &["open"]);
    let open = old.unacknowledged();
    assert_eq!(resume(second, "meter").unacknowledged(), Message { dup: true, ..open });
    assert_eq!(old.ended().map(|notice| notice.reason), Some(Reason::SESSION_TAKEN_OVER));

    kill(second);
    publish(third, "a", &["meanwhile"]);
    let (_, refusal) = Client::connect_with(tcp(first), lasting(Version::V5, "meter"));
    assert_eq!(refusal.reason, Reason::SERVER_UNAVAILABLE);
    assert!(refusal.properties.reason_string.is_some());
    let mut other = begin(first, "other", "b");
    publish(third, "b", &["served"]);
    expect(&mut other, &["served"]);

    second.start_control();
    expect(&mut resume(first, "meter"), &["open", "meanwhile"]);
}

#[test]
fn a_client_gets_a_new_session_when_its_node_stays_away() {
    let mut cluster = cluster(3, "[mqtt]\nowner_wait = \"1s\"");
    begin(&cluster.nodes[0], "meter", "a");
    kill(&mut cluster.nodes[0]);
    let mut meter = begin(&cluster.nodes[1], "meter", "b");
    cluster.nodes[0].start_control();
    cluster.await_members();
    cluster.nodes[0].await_metric("signalbox_mqtt_stored_sessions", |sessions| sessions == 0.0);
    publish(&cluster.nodes[0], "b", &["new"]);
    expect(&mut meter, &["new"]);
}

#[test]
fn two_copies_survive_the_loss_of_a_disk() {
    let mut cluster = cluster(3, "[mqtt]\nsession_copies = 2\nstand_in_after = \"1s\"");
    begin(&cluster.nodes[0], "meter", "a").disconnect();
    publish(&cluster.nodes[0], "a", &["1", "2", "3"]);
    kill(&mut cluster.nodes[0]);
    std::fs::remove_dir_all(cluster.nodes[0].data_dir()).unwrap();
    cluster.nodes[0].start_control();
    cluster.await_members();
    let mut meter = resume(&cluster.nodes[0], "meter");
    expect(&mut meter, &["1", "2", "3"]);
    publish(&cluster.nodes[1], "a", &["4"]);
    expect(&mut meter, &["4"]);
}

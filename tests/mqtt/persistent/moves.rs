//! Sessions in a cluster that loses nodes and disks.

use super::{begin, clean, expect, kill, publish, resume};
use crate::mqtt::fixture::{cluster, tcp};
use codec::mqtt::{Message, Qos, Reason, Version};
use testkit::cluster::get;
use testkit::mqtt::{Client, persistent};
use testkit::{Node, eventually};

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
    let (_, refusal) = Client::connect_with(tcp(first), persistent(Version::V5, "meter"));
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

#[test]
fn an_emptied_node_counts_once_towards_the_majority() {
    let mut cluster = cluster(3, "[mqtt]\nsession_copies = 2\nstand_in_after = \"1s\"");
    kill(&mut cluster.nodes[0]);
    std::fs::remove_dir_all(cluster.nodes[0].data_dir()).unwrap();
    cluster.nodes[0].start_control();
    cluster.await_members();
    begin(&cluster.nodes[1], "meter", "a").disconnect();
    kill(&mut cluster.nodes[1]);
    resume(&cluster.nodes[2], "meter");
    assert!(!cluster.nodes[0].log().contains("our own node id"));
}

#[test]
fn a_node_that_leaves_or_stops_hands_over_sessions_and_jobs() {
    let mut cluster = cluster(3, "");
    let [first, second, third] = &mut cluster.nodes[..] else { unreachable!() };
    let _connected = begin(first, "meter", "a");
    begin(first, "worker", "$share/g/a").disconnect();
    publish(first, "a", &["1"]);
    assert!(!run(first, &["cluster", "leave"]).unwrap().contains("not handed over"));
    kill(first);

    let mut busy = ["meter", "worker"].map(|id| resume(second, id));
    busy.iter_mut().for_each(|client| assert_eq!(client.unacknowledged().payload, b"1"));
    let mut spare = clean(third);
    spare.subscribe("$share/g/a", Qos::One);
    second.terminate();
    busy.into_iter().for_each(|mut client| _ = client.ended());
    assert!(second.wait().success());
    expect(&mut spare, &["1"]);
    expect(&mut resume(third, "meter"), &["1"]);
    assert!(run(third, &["cluster", "leave"]).unwrap().contains("not handed over: MQTT sessions 2"));
}

#[test]
fn the_clients_of_a_forgotten_node_get_new_sessions_at_once() {
    let mut cluster = cluster(3, "");
    begin(&cluster.nodes[0], "meter", "a").disconnect();
    let id = get(&cluster.nodes[0], "/cluster")["local"].take();
    kill(&mut cluster.nodes[0]);
    eventually("it is down", || run(&cluster.nodes[1], &["cluster", "forget", id.as_str().unwrap()]));
    begin(&cluster.nodes[2], "meter", "a");
}

/// The output of a command, if it succeeds.
fn run(node: &Node, arguments: &[&str]) -> Option<String> {
    let output = node.command(arguments).output().unwrap();
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

//! Sessions in a cluster that loses nodes and disks.

use super::{await_healthy, begin, clean, expect, kill, publish, resume, run};
use crate::mqtt::fixture::{cluster, tcp};
use codec::mqtt::{Message, Qos, Reason, Version};
use testkit::cluster::get;
use testkit::eventually;
use testkit::mqtt::{Client, persistent};

#[test]
fn a_session_is_served_by_any_node_while_a_majority_runs() {
    let mut cluster = cluster(3, "");
    let [first, second, third] = &mut cluster.nodes[..] else { unreachable!() };
    let mut old = begin(first, "meter", "a");
    publish(third, "a", &["open"]);
    let open = old.unacknowledged();
    assert_eq!(resume(second, "meter").unacknowledged(), Message { dup: true, ..open });
    assert_eq!(old.ended().map(|notice| notice.reason), Some(Reason::SESSION_TAKEN_OVER));

    kill(second);
    publish(third, "a", &["meanwhile"]);
    expect(&mut resume(first, "meter"), &["open", "meanwhile"]);
    publish(third, "a", &["kept"]);

    kill(third);
    let (_, refusal) = Client::connect_with(tcp(first), persistent(Version::V5, "meter"));
    assert_eq!(refusal.reason, Reason::SERVER_UNAVAILABLE);
    assert!(refusal.properties.reason_string.is_some());
    second.start_control();
    let mut meter = resume(first, "meter");
    while meter.message().payload != b"kept" {}
}

#[test]
fn a_client_keeps_its_session_however_long_a_node_stays_away() {
    let mut cluster = cluster(3, "[mqtt]\nowner_wait = \"1s\"");
    begin(&cluster.nodes[0], "meter", "a");
    kill(&mut cluster.nodes[0]);
    let mut meter = resume(&cluster.nodes[1], "meter");
    cluster.nodes[0].start_control();
    cluster.await_members();
    publish(&cluster.nodes[0], "a", &["new"]);
    expect(&mut meter, &["new"]);
}

#[test]
fn sessions_survive_the_loss_of_a_disk() {
    let mut cluster = cluster(3, "");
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
    let mut cluster = cluster(3, "");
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
fn the_clients_of_a_forgotten_node_keep_their_sessions() {
    let mut cluster = cluster(3, "");
    begin(&cluster.nodes[0], "meter", "a").disconnect();
    let id = get(&cluster.nodes[0], "/cluster")["local"].take();
    kill(&mut cluster.nodes[0]);
    eventually("it is down", || run(&cluster.nodes[1], &["cluster", "forget", id.as_str().unwrap()]));
    resume(&cluster.nodes[2], "meter");
    await_healthy(&cluster.nodes[2]);
}

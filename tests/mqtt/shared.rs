//! Shared subscriptions.

use crate::mqtt::fixture::{cluster, node, tcp};
use crate::mqtt::flow::{next_ack, pipeline};
use crate::mqtt::permissions::{grant, secured};
use codec::mqtt::Version::{V5, V311};
use codec::mqtt::{Connect, Qos, Reason, Version};
use rig::mqtt::{number, numbered};
use serde_json::json;
use testkit::console::operate;
use testkit::mqtt::{Client, hello, persistent};
use testkit::{Node, Wire, eventually};

const GROUP: &str = "$share/g/a/+";

fn member(node: &Node, connect: Connect) -> Client {
    let (mut client, _) = Client::connect_with(tcp(node), connect);
    assert_eq!(client.subscribe(GROUP, Qos::Two), Reason::GRANTED_QOS_2);
    client
}

/// Publishes the numbers from 1 to `count` with QoS 1.
fn publish(node: &Node, count: u16, bytes: usize) {
    let mut publisher = Client::connect(tcp(node), V5, "");
    pipeline(&mut publisher, (1..=count).map(|n| numbered("a/b", Qos::One, n, bytes)));
    (1..=count).for_each(|_| assert_eq!(next_ack(&mut publisher).2, Reason::SUCCESS));
}

/// Waits until the members together have each number from 1 to `count` once. Returns how many each has.
#[track_caller]
fn parts(members: &mut [Client], count: u16) -> Vec<usize> {
    let mut parts = vec![Vec::new(); members.len()];
    let mut all = eventually("all messages have arrived", || {
        for (part, member) in parts.iter_mut().zip(&mut *members) {
            part.extend(member.arrived().iter().filter(|it| it.topic != "a/probe").map(number));
        }
        Some(parts.concat()).filter(|all| all.len() >= count.into())
    });
    all.sort_unstable();
    assert_eq!(all, Vec::from_iter(1..=count));
    parts.iter().map(Vec::len).collect()
}

/// Waits until a publisher's messages reach every member.
fn await_members(publisher: &mut Client, members: &mut [Client], probe: &str) {
    for member in members {
        eventually("the member is known", || {
            (0..10).for_each(|_| _ = publisher.publish("a/probe", probe, Qos::Zero));
            member.arrived().into_iter().find(|it| it.payload == probe.as_bytes())
        });
    }
}

#[test]
fn ten_members_on_three_nodes_get_equal_parts_also_from_a_restarted_node() {
    let mut cluster = cluster(3, "");
    let places = [0, 0, 0, 0, 0, 0, 0, 1, 1, 2].into_iter().enumerate();
    let join =
        |(n, at): (usize, usize)| member(&cluster.nodes[at], hello(Version::ALL[n % 3], &format!("m{n}")));
    let mut members: Vec<_> = places.map(join).collect();
    let check = |node: &Node, members: &mut [Client], round: &str| {
        let (mut publisher, count) = (Client::connect(tcp(node), V5, ""), 1_000 * members.len() as u16);
        await_members(&mut publisher, members, round);
        pipeline(&mut publisher, (1..=count).map(|n| numbered("a/b", Qos::Zero, n, 0)));
        let parts = parts(members, count);
        assert!(parts.iter().all(|part| (950..=1_050).contains(part)), "{round}: {parts:?}");
    };
    check(&cluster.nodes[1], &mut members, "first");

    // A new data plane finds the members in its first snapshot.
    let node = &mut cluster.nodes[2];
    let killed = node.kill_data();
    eventually("a new data plane", || node.data_pid().filter(|pid| *pid != killed));
    node.wait_ready();
    check(node, &mut members[..9], "restarted");
}

#[test]
fn members_outlive_a_control_plane_and_a_node_that_shuts_down_hands_their_messages_on() {
    let mut cluster = cluster(2, "");
    let [staying, leaving] = &mut cluster.nodes[..] else { unreachable!() };
    let mut members = [member(staying, hello(V5, "")), member(leaving, hello(V5, ""))];
    staying.kill_control();
    staying.start_control();
    let mut publisher = Client::connect(tcp(leaving), V5, "");
    await_members(&mut publisher, &mut members, "");
    (1..=20).for_each(|n| assert_eq!(publisher.publish("a/b", n.to_string(), Qos::One), Reason::SUCCESS));
    while members[1].unacknowledged().qos != Qos::One {}
    leaving.terminate();
    parts(&mut members[..1], 20);
}

#[test]
fn wamp_publications_are_shared_and_keep_to_their_audience() {
    let node = node("");
    let mut publisher = testkit::Client::join(&node, Wire::PLAIN);
    let first = member(&node, hello(V5, ""));
    let eligible = publisher.ask(json!([48, 0, {}, "wamp.session.list"]))[3][0].clone();
    let mut members = [first, member(&node, hello(V311, "")), member(&node, persistent(V5, "c"))];
    (1..=30).for_each(|n| publisher.publish("a.b", &json!([n])));
    assert_eq!(parts(&mut members, 30), [10, 10, 10]);
    for n in 1..=6 {
        publisher.ask(json!([16, 0, { "acknowledge": true, "eligible": eligible }, "a.b", [n]]));
    }
    assert_eq!(parts(&mut members, 6), [6, 0, 0]);
}

#[test]
fn permissions_apply_to_the_filter_and_to_each_topic() {
    let reading = grant("a.", &["wamp.subscribe"], false);
    let node = secured(&[
        reading.clone(),
        grant("a.", &["wamp.publish"], false),
        grant("a.secret", &["wamp.subscribe"], true),
    ]);
    let mut client = member(&node, hello(V5, ""));
    assert_eq!(client.subscribe("$share/a/b", Qos::One), Reason::NOT_AUTHORIZED);
    client.publish("a/secret", "", Qos::One);
    client.publish("a/open", "", Qos::One);
    assert_eq!(client.message().topic, "a/open");
    operate(&node, "PUT /realms/realm1/grants", &reading);
    assert_eq!(client.ended().unwrap().reason, Reason::NOT_AUTHORIZED);
}

#[test]
fn memberships_count_as_subscriptions_and_have_a_longest_filter() {
    let node = node("[limits]\nsubscriptions_max = 2");
    let (mut client, longest) = (member(&node, persistent(V5, "c")), "x".repeat(950));
    assert_eq!(client.subscribe(&format!("$share/g/{longest}x"), Qos::One), Reason::QUOTA_EXCEEDED);
    assert_eq!(client.subscribe(&format!("$share/g/{longest}"), Qos::One), Reason::GRANTED_QOS_1);
    assert_eq!(client.subscribe("$share/h/a/+", Qos::One), Reason::QUOTA_EXCEEDED);
    assert_eq!(client.subscribe(GROUP, Qos::Zero), Reason::SUCCESS);
    publish(&node, 1, 0);
    assert_eq!(client.message().qos, Qos::Zero);
    let reasons = ["a/+", GROUP, GROUP].map(|filter| client.unsubscribe(filter));
    assert_eq!(reasons, [Reason::NO_SUBSCRIPTION_EXISTED, Reason::SUCCESS, Reason::NO_SUBSCRIPTION_EXISTED]);
}

#[test]
fn of_qos_2_only_messages_that_were_never_sent_are_handed_on() {
    let (node, mut narrow) = (node("[mqtt]\ninflight_max = 1"), hello(V5, ""));
    narrow.properties.receive_maximum = Some(1);
    for connect in [narrow, persistent(V311, "c")] {
        let mut leaver = member(&node, connect);
        ["9", "1", "2"].iter().for_each(|payload| _ = leaver.publish("a/b", payload, Qos::Two));
        assert_eq!(number(&leaver.unacknowledged()), 9);
        let mut other = [member(&node, hello(V5, ""))];
        leaver.disconnect();
        parts(&mut other, 2);
        assert_eq!(other[0].unsubscribe(GROUP), Reason::SUCCESS);
    }
}

#[test]
fn a_persistent_member_that_falls_behind_is_skipped_until_it_catches_up() {
    let node = node("[mqtt]\nqueue_messages_max = 8");
    let (mut slow, mut quick) = (member(&node, persistent(V5, "c")), member(&node, hello(V5, "")));
    let (mut publisher, mut last, mut got) = (Client::connect(tcp(&node), V5, ""), 0, Vec::new());
    eventually("one member gets three messages in a row", || {
        last += 1;
        publisher.publish("a/b", last.to_string(), Qos::One);
        got.extend(quick.arrived().iter().map(number));
        got.windows(3).any(|run| run[0] + 2 == run[2]).then_some(())
    });
    eventually("the other gets messages again", || {
        publisher.publish("a/b", "0", Qos::One);
        slow.arrived().iter().any(|message| number(message) == 0).then_some(())
    });
}

#[test]
fn an_absent_persistent_member_keeps_no_messages_from_the_others() {
    let cluster = cluster(2, "");
    let [near, far] = &cluster.nodes[..] else { unreachable!() };
    let mut members = [
        member(far, persistent(V311, "leaver")),
        member(near, persistent(V5, "stayer")),
        member(far, hello(V5, "")),
    ];
    let mut publisher = Client::connect(tcp(near), V5, "");
    await_members(&mut publisher, &mut members, "");
    pipeline(&mut publisher, (1..=30).map(|n| numbered("a/b", Qos::One, n, 0)));
    assert_eq!(parts(&mut members, 30), [10, 10, 10]);

    pipeline(&mut publisher, (1..=30).map(|n| numbered("a/b", Qos::One, n, 0)));
    members[0].unacknowledged();
    members[0].disconnect();
    pipeline(&mut publisher, (31..=60).map(|n| numbered("a/b", Qos::One, n, 0)));
    parts(&mut members[1..], 60);

    // The absent members keep the group alive, and one that comes back is a member again.
    for member in &mut members[1..] {
        member.disconnect();
    }
    publish(near, 20, 0);
    parts(&mut [Client::connect_with(tcp(near), persistent(V311, "leaver")).0], 20);
}

#[test]
fn a_group_with_an_expiry_keeps_messages_for_a_new_client_id_through_a_kill() {
    let mut node = node("[mqtt]\ngroup_expiry = \"1h\"");
    member(&node, hello(V311, "old")).disconnect();
    eventually("every shard knows that the member has left", || {
        (node.metric("signalbox_subscriptions") == 0.0).then_some(())
    });
    // More than a member takes at once.
    publish(&node, 500, 16 << 10);
    let data = node.data_pid().unwrap();
    node.kill_control();
    testkit::node::signal(data, libc::SIGKILL);
    testkit::node::await_end(data);
    node.start_control();
    let mut idler = member(&node, hello(V5, "idler"));
    idler.unacknowledged();
    idler.disconnect();
    parts(&mut [member(&node, hello(V5, "new"))], 500);
}

#[test]
fn a_group_ends_with_its_expiry() {
    let node = node("[mqtt]\ngroup_expiry = \"1s\"");
    let mut old = member(&node, hello(V5, ""));
    old.publish("a/b", "9", Qos::One);
    old.disconnect();
    node.await_metric("signalbox_mqtt_queue_dropped_total", |dropped| dropped == 1.0);
    let new = member(&node, hello(V5, ""));
    publish(&node, 1, 0);
    parts(&mut [new], 1);
}

//! Persistent MQTT sessions during a network split.

use super::splits::cut_off;
use super::{DETECTION_MAX, HEAL_MAX};
use crate::cluster::START_MAX;
use crate::lab::Lab;
use codec::mqtt::{Qos, Reason, Version};
use testkit::eventually_within;
use testkit::mqtt::{Client, persistent};

/// The node with the session and its connection is isolated. The majority goes on with the copy, the minority
/// refuses persistent sessions, and after the healing only the newer connection is left.
pub fn cut(lab: &Lab) {
    let mut cluster = lab.cluster_prepared(3);
    for node in 0..3 {
        let path = cluster.nodes[node].config();
        let tables = format!(
            "[mqtt]\nsession_copies = 2\n[[listener]]\ntransport = \"mqtt\"\naddress = \"0.0.0.0:{PORT}\"\n"
        );
        std::fs::write(&path, std::fs::read_to_string(&path).expect("the file") + &tables).expect("the file");
        cluster.launch(node);
    }
    cluster.await_whole(START_MAX);
    let address = |node: usize| (cluster.nodes[node].ip, PORT);
    let attach = |node, id, is_known| {
        let (client, connack) = eventually_within(HEAL_MAX, "the session is available", || {
            Some(Client::connect_with(address(node), persistent(Version::V5, id)))
                .filter(|it| !it.1.reason.is_error())
        });
        assert_eq!(connack.session_present, is_known, "{id} on node {node}");
        client
    };
    let mut old = attach(2, "meter", false);
    old.subscribe("a", Qos::Two);
    assert_eq!(attach(2, "writer", false).publish("a", "before", Qos::Two), Reason::SUCCESS);

    cut_off(&cluster, 2);
    cluster.await_alive(&[0, 1], &[0, 1], DETECTION_MAX);
    cluster.await_alive(&[2], &[2], DETECTION_MAX);
    let (_, refusal) = Client::connect_with(address(2), persistent(Version::V5, "new"));
    assert_eq!(refusal.reason, Reason::SERVER_UNAVAILABLE);
    Client::connect(address(2), Version::V5, "clean").ping();
    assert_eq!(attach(0, "writer", true).publish("a", "during", Qos::Two), Reason::SUCCESS);
    let mut meter = attach(1, "meter", true);
    assert_eq!([meter.message().payload, meter.message().payload], [b"before", b"during"]);

    cluster.net.heal();
    cluster.await_whole(HEAL_MAX);
    old.ended();
    assert_eq!(attach(2, "writer", true).publish("a", "after", Qos::Two), Reason::SUCCESS);
    assert_eq!(meter.message().payload, b"after");
}

const PORT: u16 = 11_883;

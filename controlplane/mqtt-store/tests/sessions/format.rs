//! The records of release 0.1.0 move into the partitions, and damaged ones stop nothing.

use crate::cluster::Cluster;
use crate::node::Records;
use crate::script::{open, settings};
use base64::prelude::{BASE64_STANDARD, Engine};

/// A node that was killed with every kind of record: session "a" is connected, has a will, the open QoS 2 id
/// 5 and two unacknowledged messages from another node. Never rewrite the file.
fn version_1() -> Records {
    let bytes = |text| BASE64_STANDARD.decode(text).unwrap();
    let rows = include_str!("records-1.txt").lines().filter_map(|line| line.split_once(' '));
    rows.map(|(key, value)| (bytes(key), bytes(value))).collect()
}

fn started_from(disk: Records) -> Cluster {
    let mut cluster = Cluster::prepared(2, 1, settings(1), |it| {
        (it.nodes[0].file, it.nodes[0].shard.epoch) = (Some(disk), 1)
    });
    assert!(cluster.run_until(2_000, |it| it.nodes[0].file.is_none()));
    cluster
}

#[test]
fn records_of_version_1_open() {
    let mut cluster = started_from(version_1());
    let a = cluster.open(0, open("a"));
    assert_eq!(cluster.opened(a).unwrap().held, [5]);
    cluster.publish(0, "t", &["3"]);
    assert_eq!(cluster.drain(a), ["1", "2", "3"]);
    assert_eq!(cluster.take_wills(), ["gone"]);
    assert_eq!(cluster.sum(|it| it.counters.records_damaged), 0);
}

#[test]
fn an_unreadable_record_is_counted_and_costs_one_message_or_its_session() {
    for key in version_1().into_keys() {
        let mut disk = version_1();
        disk.get_mut(&key).unwrap()[0] = 99;
        assert!(mqtt_legacy::export(Default::default(), 0, disk.clone()).damaged > 0);
        let mut cluster = started_from(disk);
        let a = cluster.open(0, open("a"));
        let is_present = cluster.opened(a).unwrap().is_present;
        assert_eq!(cluster.drain(a).is_empty(), !is_present);
        cluster.assert_empties();
    }
}

#[test]
fn unreadable_frames_are_counted() {
    let mut cluster = Cluster::old(1, 2, settings(2));
    let from = cluster.nodes[1].id;
    for frame in
        [&[][..], &[7], &[0, 99, 0x92, 0x80, 0x90], &[0, 1, 0x92, 0x80, 0xdd, 0xff, 0xff, 0xff, 0xff]]
    {
        cluster.tell_legacy(0, |inbox, now| inbox.frame(now, from, frame));
    }
    assert_eq!(cluster.sum(|it| it.counters.frames_refused), 4);
    assert_eq!(cluster.is_present(0, open("a")), Ok(false));
}

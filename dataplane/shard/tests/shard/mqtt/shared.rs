//! Groups on shards without IO, where a test decides the place of each client and what is under way.

use codec::mqtt::Version::V5;
use codec::mqtt::*;
use model::config::{Listener, Transport};
use model::metrics::Counter;
use rig::Rig;
use rig::mqtt::hello;
use rig::mqtt::script::settle;
use rig::mqtt::{number, numbered, pass};
use std::collections::BTreeMap;
use std::ops::Range;

/// Three nodes of two shards each.
struct Cluster(Rig);

impl Cluster {
    fn new() -> Self {
        Self(Rig::cluster(&[2, 2, 2], |config| {
            config.listeners[0] = Listener::of(Transport::Mqtt);
            config.mqtt.realm = "realm1".into();
        }))
    }

    fn connect(&mut self, shard: usize) -> usize {
        let link = self.0.connect(shard, 0).expect("room");
        self.send(link, [Packet::Connect(Box::new(hello(V5, "")))]);
        assert!(matches!(self.packets(link)[..], [Packet::Connack(Connack { reason: Reason::SUCCESS, .. })]));
        link
    }

    fn member(&mut self, shard: usize, filter: &str) -> usize {
        let (link, filters) = (self.connect(shard), vec![(filter.into(), Qos::Two.into())]);
        self.send(link, [Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() })]);
        let answer = Suback { id: 1, reasons: vec![Reason::GRANTED_QOS_2], ..Suback::default() };
        assert_eq!(self.packets(link), [Packet::Suback(answer)]);
        link
    }

    fn send(&mut self, link: usize, packets: impl IntoIterator<Item = Packet>) {
        let mut bytes = Vec::new();
        packets.into_iter().for_each(|packet| packet.write(V5, &mut bytes).unwrap());
        self.0.receive(link, &bytes);
    }

    fn publish(&mut self, link: usize, topic: &str, qos: Qos, numbers: Range<u16>) {
        self.send(link, numbers.map(|n| numbered(topic, qos, n, 0)));
    }

    fn packets(&mut self, link: usize) -> Vec<Packet> {
        settle(&mut self.0);
        let (mut rest, mut packets) = (&std::mem::take(&mut self.0.links[link].got)[..], Vec::new());
        while let Some((frame, used)) = Frame::read(rest, PACKET_BYTES_MAX).unwrap() {
            packets.push(Packet::read(frame, V5).unwrap());
            rest = &rest[used..];
        }
        packets
    }

    fn messages(&mut self, link: usize) -> Vec<Message> {
        let message =
            |packet| if let Packet::Publish(message) = packet { message } else { panic!("{packet:?}") };
        self.packets(link).into_iter().map(message).collect()
    }

    fn acknowledge(&mut self, link: usize) -> usize {
        let messages = self.messages(link);
        self.send(
            link,
            messages.iter().map(|it| Packet::Ack(Ack::new(Kind::Puback, it.id), Properties::default())),
        );
        messages.len()
    }

    /// The numbers that these members have got together, sorted.
    fn numbers(&mut self, links: &[usize]) -> Vec<u16> {
        let mut numbers: Vec<_> =
            links.iter().flat_map(|link| self.messages(*link)).map(|it| number(&it)).collect();
        numbers.sort_unstable();
        numbers
    }

    fn end(mut self) {
        self.0.close_all();
        self.0.run();
        self.0.check_empty();
    }
}

#[test]
fn members_get_equal_parts_wherever_they_are_and_no_message_makes_a_detour() {
    let mut cluster = Cluster::new();
    let members = [0, 0, 0, 0, 0, 0, 1, 2, 3, 3].map(|shard| cluster.member(shard, "$share/g/a/+"));
    for shard in 0..6 {
        let publisher = cluster.connect(shard);
        cluster.publish(publisher, &format!("a/{shard}"), Qos::Zero, 0..500);
    }
    assert_eq!(members.map(|member| cluster.messages(member).len()), [300; 10]);
    let hops = [0, 1, 2, 3, 4, 5].map(|shard| cluster.0.counter(shard, Counter::RelayHops));
    assert_eq!(hops, [150, 150, 350, 350, 500, 500]);
    cluster.end();
}

#[test]
fn each_group_and_each_plain_subscriber_gets_a_message_once() {
    let mut cluster = Cluster::new();
    let filters = ["$share/g/a", "$oshare/g/a", "$share/h/a", "$share/g/#"];
    let groups = filters.map(|filter| [1, 2, 5].map(|shard| cluster.member(shard, filter)));
    let (plain, publisher) = (cluster.member(2, "a"), cluster.connect(0));
    cluster.publish(publisher, "$a", Qos::Zero, 100..101);
    cluster.publish(publisher, "a", Qos::One, 1..31);
    for links in groups.iter().map(|links| &links[..]).chain([&[plain][..]]) {
        assert_eq!(cluster.numbers(links), Vec::from_iter(1..31));
    }
    let acks = (1..31).map(|id| Packet::Ack(Ack::new(Kind::Puback, id), Properties::default()));
    assert_eq!(cluster.packets(publisher), Vec::from_iter(acks));
    cluster.end();
}

#[test]
fn an_ordered_stream_moves_only_when_its_member_leaves_or_to_a_new_one() {
    let mut cluster = Cluster::new();
    let mut members = [0, 1, 2, 4].map(|shard| cluster.member(shard, "$oshare/g/#")).to_vec();
    let publisher = cluster.connect(3);
    let owners = |cluster: &mut Cluster, members: &[usize]| {
        (0..100).for_each(|topic| cluster.publish(publisher, &topic.to_string(), Qos::Zero, 0..5));
        let mut owners = BTreeMap::new();
        for &member in members {
            let messages = cluster.messages(member);
            assert!(!messages.is_empty());
            for stream in messages.chunk_by(|one, other| one.topic == other.topic) {
                assert!(stream.iter().map(number).eq(0..5));
                assert_eq!(owners.insert(stream[0].topic.clone(), member), None);
            }
        }
        assert_eq!(owners.len(), 100);
        owners
    };
    let before = owners(&mut cluster, &members);
    let (new, left) = (cluster.member(5, "$oshare/g/#"), members[0]);
    members[0] = new;
    cluster.0.close(left);
    cluster.0.run();
    for (topic, owner) in owners(&mut cluster, &members) {
        assert!(owner == before[&topic] || owner == new || before[&topic] == left);
    }
    cluster.end();
}

#[test]
fn messages_that_are_unacknowledged_or_under_way_reach_the_last_member() {
    for filter in ["$share/g/+", "$oshare/g/+"] {
        let mut cluster = Cluster::new();
        let [last, leavers @ ..] = [5, 0, 1, 2, 3, 4].map(|shard| cluster.member(shard, filter));
        let publisher = cluster.connect(0);
        let spread = |numbers: Range<u16>| numbers.map(|n| numbered(&n.to_string(), Qos::One, n, 0));
        cluster.send(publisher, spread(1..60));
        cluster.0.run();
        cluster.send(publisher, spread(60..120));
        leavers.into_iter().for_each(|link| cluster.0.close(link));
        assert_eq!(cluster.numbers(&[last]), Vec::from_iter(1..120), "{filter}");
        cluster.end();
    }
}

#[test]
fn members_of_a_dead_node_are_skipped() {
    let mut cluster = Cluster::new();
    let [near, far, _] = [1, 2, 4].map(|shard| cluster.member(shard, "$share/g/a"));
    let publisher = cluster.connect(0);
    cluster.0.kill(4);
    cluster.0.run();
    cluster.publish(publisher, "a", Qos::One, 1..41);
    assert_eq!([near, far].map(|member| cluster.messages(member).len()), [20, 20]);
    cluster.end();
}

#[test]
fn members_of_a_group_are_skipped_as_soon_as_the_connection_to_their_node_breaks() {
    let mut cluster = Cluster::new();
    let [near, far, _] = [1, 2, 4].map(|shard| cluster.member(shard, "$share/g/#"));
    let ordered = [1, 2, 4].map(|shard| cluster.member(shard, "$oshare/g/b/+"));
    let publisher = cluster.connect(0);
    cluster.publish(publisher, "a", Qos::Zero, 0..3);
    assert_eq!(cluster.numbers(&[near, far]).len(), 2);
    cluster.0.kill_unnoticed(4);
    cluster.publish(publisher, "a", Qos::One, 1..41);
    assert_eq!([near, far].map(|member| cluster.messages(member).len()), [20, 20]);
    let acks = (1..41).map(|id| Packet::Ack(Ack::new(Kind::Puback, id), Properties::default()));
    assert_eq!(cluster.packets(publisher), Vec::from_iter(acks));

    // Ordered streams move when the node has refused a new connection.
    pass(&mut cluster.0, 200);
    (0..40).for_each(|n| cluster.publish(publisher, &format!("b/{n}"), Qos::Zero, n..n + 1));
    assert_eq!(cluster.numbers(&ordered[..2]), Vec::from_iter(0..40));
}

#[test]
fn the_only_member_of_a_group_gets_its_messages_across_a_broken_connection() {
    let mut cluster = Cluster::new();
    let (member, publisher) = (cluster.member(2, "$share/g/a"), cluster.connect(0));
    cluster.publish(publisher, "a", Qos::Zero, 0..1);
    cluster.0.run();
    cluster.0.cut();
    cluster.publish(publisher, "a", Qos::Zero, 1..5);
    pass(&mut cluster.0, 200);
    assert_eq!(cluster.numbers(&[member]), Vec::from_iter(0..5));
    cluster.end();
}

#[test]
fn a_member_that_falls_behind_is_skipped_until_it_catches_up() {
    let mut cluster = Cluster::new();
    let [quick, slow] = [1, 2].map(|shard| cluster.member(shard, "$share/g/a"));
    let (publisher, mut taken) = (cluster.connect(0), 0);
    for n in 1..=100 {
        cluster.send(publisher, [numbered("a", Qos::One, n, 128 << 10)]);
        taken += cluster.acknowledge(quick);
    }
    assert_eq!((taken, cluster.acknowledge(slow)), (84, 16), "half a queue is 2 MiB");
    cluster.0.run();
    cluster.publish(publisher, "a", Qos::One, 1..11);
    assert_eq!([quick, slow].map(|member| cluster.acknowledge(member)), [5, 5]);
    cluster.end();
}

#[test]
fn a_draining_node_hands_messages_to_none_of_its_own_members() {
    for filter in ["$share/g/#", "$oshare/g/#"] {
        let mut cluster = Cluster::new();
        let leaving = [0, 0, 0, 0].map(|shard| cluster.member(shard, filter));
        let (staying, publisher) = (cluster.member(2, filter), cluster.connect(4));
        (1..21).for_each(|n| cluster.publish(publisher, &format!("a/{n}"), Qos::One, n..n + 1));
        assert!(!cluster.numbers(&leaving).is_empty());
        cluster.0.drain_node(0);
        for link in leaving {
            assert!(matches!(cluster.packets(link)[..], [Packet::Disconnect(_)]));
        }
        assert_eq!(cluster.numbers(&[staying]), Vec::from_iter(1..21));
    }
}

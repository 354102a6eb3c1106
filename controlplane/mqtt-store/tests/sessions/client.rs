//! A client that follows MQTT's rules for QoS 1 and 2, moves between nodes, and checks all that it receives.

use crate::cluster::{Cluster, Connection, arrivals};
use crate::script::{CLOSE, GROUP, deposit, open, text};
use crate::shard::Event;
use model::inbox::{Delivery, Deposit, Down, Open, Request, Share};
use std::collections::{BTreeMap, BTreeSet};

/// The publisher and its count. Even counts have QoS 2.
pub type Message = (String, u16);

#[derive(Default)]
pub struct Client {
    /// Empty: it has no session, and each of its connections counts as another publisher.
    pub name: String,
    connection: Option<Connection>,
    is_open: bool,
    count: u16,
    /// PUBLISH or PUBREL, by count.
    pub unfinished: BTreeMap<u16, Request>,
    pub acknowledged: BTreeSet<Message>,
    /// Ids of received QoS 2 messages that wait for PUBREL.
    pub unreleased: BTreeSet<u16>,
    pub received: BTreeSet<Message>,
    pub from_group: Vec<Message>,
    highest: BTreeMap<String, u16>,
}

/// The subscription identifier of the shared filter.
pub const SHARED: u32 = 9;

impl Client {
    pub fn new(name: &str) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    pub fn step(&mut self, cluster: &mut Cluster, is_busy: bool) {
        let Some(connection) = self.connection else {
            let node = cluster.rng.usize(..10 * cluster.nodes.len());
            if cluster.nodes.get(node).is_some_and(|node| node.process.is_some()) {
                let open = Open { window: cluster.rng.u16(4..100), ..open(&self.name) };
                (self.connection, self.is_open) = (Some(cluster.open(node, open)), false);
            }
            return;
        };
        let Some(line) = cluster.nodes[connection.node].shard.lines.get_mut(&connection.number) else {
            self.connection = None;
            return;
        };
        for event in arrivals(&mut cluster.rng, &mut line.events) {
            self.take(event).into_iter().for_each(|request| cluster.request(connection, request));
        }
        match cluster.rng.u16(..300) {
            _ if !(is_busy && self.is_open) => {}
            0 => self.connection = None,
            1 => {
                cluster.request(connection, CLOSE);
                self.connection = None;
            }
            2..20 if self.unfinished.len() < 10 => self.publish(cluster, connection),
            _ => {}
        }
    }

    fn publish(&mut self, cluster: &mut Cluster, connection: Connection) {
        self.count += 1;
        let publisher = if self.name.is_empty() { connection.number.to_string() } else { self.name.clone() };
        let qos = 2 - (self.count % 2) as u8;
        let member = cluster.nodes[connection.node].shard.member;
        let request = Request::Deposit(Deposit {
            qos,
            packet: (qos == 2 && !self.name.is_empty()).then_some(self.count),
            shares: vec![Share { group: GROUP.into(), member }],
            ..deposit("news.x", &format!("{publisher} {}", self.count))
        });
        self.unfinished.insert(self.count, request.clone());
        cluster.request(connection, request);
    }

    fn take(&mut self, event: Event) -> Vec<Request> {
        match event {
            Event::Down(Down::Opened { opened, .. }) => {
                assert_eq!(opened.is_present, !self.name.is_empty(), "the session of {:?}", self.name);
                self.is_open = true;
                self.unfinished.retain(|_, _| opened.is_present);
                return self.unfinished.values().cloned().collect();
            }
            Event::Down(Down::Closed { .. }) => (self.connection, self.is_open) = (None, false),
            Event::Down(Down::Deliver { delivery, .. }) => return vec![self.receive(&delivery)],
            Event::Down(Down::Release { packet, .. }) | Event::Done(Request::Received(packet)) => {
                self.unreleased.remove(&packet);
                return vec![Request::Acknowledged(packet)];
            }
            Event::Done(Request::Deposit(deposit)) => {
                let message = parse(&text(&deposit.body));
                self.unfinished.remove(&message.1);
                self.acknowledged.insert(message);
                self.unfinished.extend(deposit.packet.map(|packet| (packet, Request::Free(packet))));
                return Vec::from_iter(deposit.packet.map(Request::Free));
            }
            Event::Done(Request::Free(packet)) => _ = self.unfinished.remove(&packet),
            Event::Done(_) => {}
            Event::Refused(Request::Deposit(deposit)) => {
                _ = self.unfinished.remove(&parse(&text(&deposit.body)).1)
            }
            event => panic!("unexpected {event:?}"),
        }
        Vec::new()
    }

    fn receive(&mut self, delivery: &Delivery) -> Request {
        let message = parse(&text(&delivery.body));
        if delivery.qos == 2 && !self.unreleased.insert(delivery.packet) {
            assert!(delivery.is_duplicate, "a packet id in use was given to {message:?}");
        } else if delivery.identifiers == [SHARED] {
            self.from_group.push(message);
        } else if self.received.insert(message.clone()) {
            let before = self.highest.insert(message.0.clone(), message.1);
            assert!(before < Some(message.1), "{} got {message:?} after {before:?}", self.name);
        } else {
            assert!(delivery.qos == 1, "{} got {message:?} twice", self.name);
        }
        if delivery.qos == 2 {
            Request::Received(delivery.packet)
        } else {
            Request::Acknowledged(delivery.packet)
        }
    }
}

fn parse(text: &str) -> Message {
    let (publisher, count) = text.split_once(' ').unwrap();
    (publisher.into(), count.parse().unwrap())
}

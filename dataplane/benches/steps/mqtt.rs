//! The cases whose clients speak MQTT 5.

use crate::{Node, Step};
use base::ids::BootEpoch;
use codec::mqtt::{
    Ack, Connect, Kind, Message, Options, Packet, Properties, Qos, RetainHandling, Subscribe, Version,
};
use model::config::{Listener, Transport};
use model::metrics::Counter;
use rig::bench::{self, config};
use shard::{ConnId, Machine, Slot};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Instant;

/// One publisher, and subscribers that acknowledge each window of messages together.
#[derive(Clone, Copy)]
pub struct Load {
    pub qos: Qos,
    pub subscribers: u32,
    pub filter: &'static str,
    /// The messages go to so many topics in turn.
    pub topics: usize,
    pub bytes: usize,
    pub window: u16,
    pub is_sampled: bool,
}

pub const QOS_0: Load = Load {
    qos: Qos::Zero,
    subscribers: 1,
    filter: "com/example/news0",
    topics: 1,
    bytes: 16,
    window: u16::MAX,
    is_sampled: false,
};
pub const QOS_1: Load = Load { qos: Qos::One, ..QOS_0 };
pub const WILD: Load = Load { filter: "com/+/#", ..QOS_0 };

impl Load {
    pub fn step(self, count: usize) -> Step {
        let mut node = if self.is_sampled { self.node().sampled() } else { self.node() };
        let mut publishes = encode((0..count).map(|n| {
            let topic = format!("com/example/news{}", n % self.topics);
            Packet::Publish(Message {
                id: n as u16 + 1,
                ..Message::new(topic, vec![7; self.bytes], self.qos)
            })
        }));
        // The shard gives these ids in turn.
        let ids = (0x8000..=u16::MAX).filter(|_| self.qos == Qos::One);
        let mut acks = encode(ids.map(|id| Packet::Ack(Ack::new(Kind::Puback, id), Properties::default())));
        let counter = if acks.is_empty() { Counter::MqttSent0 } else { Counter::MqttSent1 };
        let mut done = 0;
        Box::new(move || {
            node.receive(0, &mut publishes);
            let due = acks.get_mut(4 * (done % 0x8000)..).and_then(|rest| rest.get_mut(..4 * count));
            for window in due.unwrap_or_default().chunks_mut(4 * usize::from(self.window)) {
                (1..=self.subscribers).for_each(|slot| _ = node.receive(slot, window));
            }
            done += count;
            assert_eq!(node.shard.metrics_mut().get(counter), done as u64 * u64::from(self.subscribers));
        })
    }

    fn node(self) -> Node {
        let (now, mut config) = (Instant::now(), config(0, 1, BootEpoch(1)));
        config.listeners[0] = Listener::of(Transport::Mqtt);
        let mut node = Node { shard: bench::shard(config, now), now };
        for slot in 0..=self.subscribers {
            assert!(node.shard.accept(
                now,
                ConnId { slot: Slot(slot), generation: 1 },
                0,
                IpAddr::V4(Ipv4Addr::LOCALHOST).into()
            ));
            let properties = Properties { receive_maximum: Some(self.window), ..Properties::default() };
            let connect =
                Connect { version: Version::V5, clean_start: true, properties, ..Connect::default() };
            node.receive(slot, &mut encode([Packet::Connect(connect.into())]));
        }
        // Retained messages would need a job, and no turn runs here.
        let options = Options { retain_handling: RetainHandling::Never, ..self.qos.into() };
        let filters = vec![(self.filter.into(), options)];
        let mut subscribe = encode([Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() })]);
        (1..=self.subscribers).for_each(|slot| _ = node.receive(slot, &mut subscribe));
        node
    }
}

pub fn encode(packets: impl IntoIterator<Item = Packet>) -> Vec<u8> {
    let mut bytes = Vec::new();
    packets.into_iter().for_each(|packet| packet.write(Version::V5, &mut bytes).expect("a valid packet"));
    bytes
}

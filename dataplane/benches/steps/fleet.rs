//! MQTT devices that one grant confines to their own topics.

use crate::mqtt::encode;
use crate::{Node, Step};
use base::ids::{BootEpoch, Match, RealmId};
use codec::mqtt::{Connect, Message, Options, Packet, Qos, RetainHandling, Subscribe, Version};
use model::config::{Listener, Transport};
use model::metrics::Counter;
use model::security::{Permission, PermissionSet, Policy, Resource, Rule};
use rig::bench::{self, config};
use shard::feed::{FeedDown, RealmPolicy};
use shard::{ConnId, Machine, Slot};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Instant;

/// Each message comes from the next device. A service in slot 0 gets them all.
pub fn step(devices: u32, count: usize) -> Step {
    let mut node = secured_node();
    join(&mut node, 0, "service", "devices/+/state");
    let device = |slot| {
        let name = format!("d{slot:06}");
        join(&mut node, slot, &name, &format!("devices/{name}/orders/#"));
        encode([Packet::Publish(Message::new(format!("devices/{name}/state"), vec![7; 16], Qos::Zero))])
    };
    let (mut messages, mut sent): (Vec<_>, usize) = ((1..=devices).map(device).collect(), 0);
    let mut publish = move |count| {
        for _ in 0..count {
            let at = sent % messages.len();
            node.receive(at as u32 + 1, &mut messages[at]);
            sent += 1;
        }
        assert_eq!(node.shard.metrics_mut().get(Counter::MqttSent0), sent as u64);
    };
    // The first message of a device looks its route up.
    publish(devices as usize);
    Box::new(move || publish(count))
}

fn secured_node() -> Node {
    let (now, mut config) = (Instant::now(), config(0, 1, BootEpoch(1)));
    config.listeners[0] = Listener::of(Transport::Mqtt);
    let mut node = Node { shard: bench::shard(config, now), now };
    let rule = |pattern, permissions: &[Permission]| {
        let resource = Resource::read(Match::Wildcard, pattern).expect("a pattern");
        Rule::new(None, resource, PermissionSet::of(permissions.iter().copied()), false)
    };
    let rules = [
        rule("devices.${client_id}.#", &[Permission::Publish, Permission::Subscribe]),
        rule("devices..state", &[Permission::Subscribe]),
    ];
    let policy = Some(Policy::default().with_rules(rules.into_iter()));
    let policy = RealmPolicy { policy, ..RealmPolicy::none(RealmId::of("realm1")) };
    node.shard.feed(now, FeedDown::Policy(Arc::new(policy)));
    node.shard.timeout(now);
    node
}

fn join(node: &mut Node, slot: u32, client_id: &str, filter: &str) {
    let conn = ConnId { slot: Slot(slot), generation: 1 };
    assert!(node.shard.accept(node.now, conn, 0, IpAddr::V4(Ipv4Addr::LOCALHOST).into()));
    let connect = Connect {
        version: Version::V5,
        clean_start: true,
        client_id: client_id.into(),
        ..Connect::default()
    };
    node.receive(slot, &mut encode([Packet::Connect(connect.into())]));
    // Retained messages would need a job, and no turn runs here.
    let options = Options { retain_handling: RetainHandling::Never, ..Qos::Zero.into() };
    let subscribe = Subscribe { id: 1, filters: vec![(filter.into(), options)], ..Subscribe::default() };
    node.receive(slot, &mut encode([Packet::Subscribe(subscribe)]));
}

//! Retained messages while the store fails.

use codec::mqtt::{Message, Packet, Qos, Subscribe, Version};
use rig::mqtt::{self, hello};
use rig::{Rig, Store};

#[test]
fn a_repeat_before_mqtt_5_is_not_delivered_until_it_can_be_stored() {
    let mut rig = mqtt::rig(&[1]);
    let viewer = mqtt::begin(&mut rig, 0, hello(Version::V5, "viewer"));
    let filters = vec![("a".into(), Qos::Zero.into())];
    let subscribe = Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() });
    rig.receive(viewer, &mqtt::encoded(&[subscribe]));
    // Returns whether the message was acknowledged, and the deliveries so far.
    let attempt = |rig: &mut Rig, dup| {
        let (link, mut bytes) = (rig.connect(0, 0).unwrap(), Vec::new());
        let message = Message { id: 1, dup, retain: true, ..Message::new("a", "x", Qos::One) };
        for packet in [Packet::Connect(Box::new(hello(Version::V311, "sensor"))), Packet::Publish(message)] {
            packet.write(Version::V311, &mut bytes).unwrap();
        }
        rig.receive(link, &bytes);
        mqtt::pass(rig, 6_000);
        let is_acknowledged = rig.links[link].got.ends_with(&[0x40, 2, 0, 1]);
        rig.close(link);
        let got = mqtt::decoded(&rig.links[viewer].got);
        (is_acknowledged, got.iter().filter(|packet| matches!(packet, Packet::Publish(_))).count())
    };
    for (before, store) in [(0, Store::Refuses("the disk is full")), (2, Store::Hangs)] {
        rig.set_store(store);
        for dup in [false, true, true] {
            assert_eq!(attempt(&mut rig, dup), (false, before + 1));
        }
        rig.set_store(Store::Works);
        assert_eq!(attempt(&mut rig, true), (false, before + 1));
        assert_eq!(attempt(&mut rig, true), (true, before + 2));
    }
}

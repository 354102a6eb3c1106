//! The publications of one MQTT connection, within the broker's receive maximum.

use crate::mqtt::MqttPlan;
use crate::mqtt::stream::Output;
use codec::mqtt::{Publish, Qos, Version};
use codec::transport::Framing;
use std::collections::VecDeque;

#[derive(Debug)]
pub struct Publisher {
    version: Version,
    qos: Qos,
    topics: Vec<String>,
    next_topic: usize,
    payload_bytes: usize,
    output: Output,
    /// Acknowledgements come in order, so the id after the last is free while there is room.
    last_id: u16,
    /// How many more publications may be unacknowledged.
    room: u16,
    /// Payloads that found no room; a callee answers without asking for it.
    waiting: VecDeque<Vec<u8>>,
}

impl Publisher {
    pub fn new(plan: &MqttPlan, framing: Framing, receive_max: u16) -> Self {
        Self {
            version: plan.version,
            qos: plan.qos,
            topics: plan.topics.clone(),
            next_topic: 0,
            payload_bytes: plan.payload_bytes,
            output: Output::new(framing),
            last_id: 0,
            room: receive_max,
            waiting: VecDeque::new(),
        }
    }

    pub fn has_room(&self) -> bool {
        self.room > 0
    }

    /// Publishes the payload of a workload's WAMP message. In MessagePack that is the end of the message.
    #[inline]
    pub fn write(&mut self, message: &[u8], out: &mut Vec<u8>) {
        let payload = &message[message.len() - self.payload_bytes..];
        if !self.has_room() {
            return self.waiting.push_back(payload.into());
        }
        if self.qos != Qos::Zero {
            self.room -= 1;
            self.last_id = self.last_id.checked_add(1).unwrap_or(1);
        }
        let topic = self.topics[self.next_topic].as_bytes();
        self.next_topic = if self.next_topic + 1 < self.topics.len() { self.next_topic + 1 } else { 0 };
        let publish = Publish { topic, qos: self.qos, id: self.last_id, payload, ..Publish::default() };
        self.output.packet(out, |out| publish.write(self.version, out));
    }

    #[inline]
    pub fn acknowledged(&mut self, out: &mut Vec<u8>) {
        self.room = self.room.saturating_add(1);
        if let Some(payload) = self.waiting.pop_front() {
            self.write(&payload, out);
        }
    }
}

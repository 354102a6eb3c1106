//! The message that is published when a connection ends without DISCONNECT.

use codec::mqtt::{Message, Qos};

#[derive(Clone, Debug)]
pub(crate) struct Will {
    pub topic: Box<str>,
    pub payload: Box<[u8]>,
    /// Encoded as in PUBLISH, so without the delay.
    pub properties: Box<[u8]>,
    pub qos: Qos,
    pub retain: bool,
    pub delay_s: u32,
}

impl Will {
    pub fn bytes(&self) -> usize {
        self.topic.len() + self.properties.len() + self.payload.len()
    }
}

impl From<Message> for Will {
    fn from(Message { topic, payload, qos, retain, mut properties, .. }: Message) -> Self {
        let delay_s = properties.will_delay.take().unwrap_or(0);
        let properties = properties.encode().into();
        Self { topic: topic.into(), payload: payload.into(), properties, qos, retain, delay_s }
    }
}

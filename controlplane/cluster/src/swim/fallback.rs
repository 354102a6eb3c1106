//! The pending direct ping, kept so that it can be repeated over the node's link. Pure.
//!
//! The network may drop UDP but carry TCP. When a ping is not answered in time it is repeated over the link,
//! while other nodes are asked to probe (SWIM with Lifeguard as in hashicorp/memberlist, "TCP fallback").

use crate::swim::identity::{Identity, Wire};
use foca::{Codec, Message};
use uuid::Uuid;

/// The last ping.
#[derive(Default)]
pub struct Probe {
    waiting: Option<Ping>,
}

struct Ping {
    to: Identity,
    number: u8,
    data: Vec<u8>,
}

impl Probe {
    /// Remembers a ping sent to the probed node.
    pub fn sent(&mut self, to: &Identity, data: &[u8]) {
        let header = Wire.decode_header(data);
        if let Ok(Message::Ping(number)) = header.map(|header| header.message) {
            self.waiting = Some(Ping { to: to.clone(), number, data: data.to_vec() });
        }
    }

    /// `message` has come from `source`.
    pub fn heard(&mut self, source: Uuid, message: &Message<Identity>) {
        let (node, number) = match message {
            Message::Ack(number) => (source, *number),
            Message::ForwardedAck { origin, probe_number } => (origin.node, *probe_number),
            _ => return,
        };
        self.waiting.take_if(|ping| ping.to.node == node && ping.number == number);
    }

    /// The unanswered ping to `node`.
    pub fn late(&self, node: Uuid) -> Option<(Identity, Vec<u8>)> {
        let ping = self.waiting.as_ref().filter(|ping| ping.to.node == node)?;
        Some((ping.to.clone(), ping.data.clone()))
    }
}

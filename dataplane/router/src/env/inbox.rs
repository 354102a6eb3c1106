//! A shard's channel to the persistent MQTT sessions, which its control plane keeps.
//!
//! Invariant: while an uplink is connected, messages keep their order and none is lost. Each uplink has a new
//! pipe, on which the control plane speaks first.

use crate::uplink::FeedUp;
use base::ids::ShardId;
use base::pipe::{Pipe, PipeError};
use model::uplink::{ToControl, Up, UplinkId};
use serde::Serialize;
use serde::de::DeserializeOwned;

#[derive(Debug, Default)]
pub struct InboxChannel {
    /// The current uplink has brought a packet.
    is_linked: bool,
    pipe: Pipe,
    /// A protocol violation by the control plane, not yet reported to the uplink thread.
    fault: Option<PipeError>,
    /// False only if there is nothing for the uplink thread, so that idle turns test one flag.
    is_due: bool,
}

impl InboxChannel {
    /// False: the control plane is away.
    pub fn is_linked(&self) -> bool {
        self.is_linked
    }

    pub fn is_flushed(&self) -> bool {
        self.pipe.waiting_bytes() == 0
    }

    /// For messages that no limit on requests bounds.
    pub fn has_room(&self) -> bool {
        self.pipe.waiting_bytes() < WAITING_BYTES_MAX
    }

    /// Queues a request, or drops it if there is no uplink.
    pub fn send(&mut self, request: &impl Serialize) {
        if self.is_linked() {
            self.pipe.send(request);
            self.is_due = true;
        }
    }

    /// Returns true for the first packet of an uplink. Call [`InboxChannel::next_message`] afterwards until
    /// it returns none.
    pub fn receive(&mut self, packet: &[u8]) -> bool {
        if let Err(fault) = self.pipe.receive(packet) {
            self.fault = Some(fault);
        }
        self.is_due = true;
        !std::mem::replace(&mut self.is_linked, true)
    }

    pub fn next_message<T: DeserializeOwned>(&mut self) -> Option<T> {
        self.pipe.next_message().map_err(|fault| self.fault = Some(fault)).ok()?
    }

    #[inline]
    pub fn take_feed(&mut self, shard: ShardId, link: UplinkId) -> Option<FeedUp> {
        if self.is_due { self.take_packet(shard, link) } else { None }
    }

    fn take_packet(&mut self, shard: ShardId, link: UplinkId) -> Option<FeedUp> {
        if let Some(fault) = self.fault.take() {
            return Some(FeedUp::Close { link, reason: fault.to_string() });
        }
        let packet = self.pipe.next_packet();
        self.is_due = self.pipe.has_packet();
        Some(FeedUp::Send { link, message: ToControl::Frame(Up::Inbox { shard, packet: packet? }) })
    }
}

const WAITING_BYTES_MAX: usize = 64 << 20;

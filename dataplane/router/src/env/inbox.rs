//! A shard's channel to the persistent MQTT sessions, which its control plane keeps.
//!
//! Invariants: while an uplink is connected, messages keep their order and none is lost. Nothing that was
//! sent for one uplink travels on the next.

use crate::uplink::{FeedUp, InboxNews};
use base::ids::ShardId;
use base::pipe::{Pipe, PipeError};
use serde::Serialize;
use serde::de::DeserializeOwned;

#[derive(Debug, Default)]
pub struct InboxChannel {
    /// The number of the uplink, while there is one that carries these messages.
    link: Option<u64>,
    pipe: Pipe,
    /// A protocol violation by the control plane, not yet reported to the uplink thread.
    fault: Option<PipeError>,
    /// False only if there is nothing for the uplink thread, so that idle turns test one flag.
    is_due: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    Linked,
    /// Requests without an answer may or may not have arrived.
    Unlinked,
}

impl InboxChannel {
    /// False: the control plane is away or of an earlier release.
    pub fn is_linked(&self) -> bool {
        self.link.is_some()
    }

    pub fn is_flushed(&self) -> bool {
        self.pipe.waiting_bytes() == 0
    }

    /// Queues a request, or drops it if there is no uplink.
    pub fn send(&mut self, request: &impl Serialize) {
        if self.is_linked() {
            self.pipe.send(request);
            self.is_due = true;
        }
    }

    /// Call [`InboxChannel::next_message`] afterwards until it returns none.
    pub fn take(&mut self, news: InboxNews) -> Option<Change> {
        let InboxNews::Packet { link, packet } = news else {
            return std::mem::take(self).link.map(|_| Change::Unlinked);
        };
        if let Err(fault) = self.pipe.receive(&packet) {
            self.fault = Some(fault);
        }
        self.is_due = true;
        self.link.replace(link).is_none().then_some(Change::Linked)
    }

    pub fn next_message<T: DeserializeOwned>(&mut self) -> Option<T> {
        self.pipe.next_message().map_err(|fault| self.fault = Some(fault)).ok()?
    }

    #[inline]
    pub fn take_feed(&mut self, shard: ShardId) -> Option<FeedUp> {
        if self.is_due { self.take_packet(shard) } else { None }
    }

    fn take_packet(&mut self, shard: ShardId) -> Option<FeedUp> {
        let fault = self.fault.take().map(|fault| Err(fault.to_string()));
        let packet = fault.or_else(|| self.pipe.next_packet().map(Ok));
        self.is_due = self.pipe.has_packet();
        Some(FeedUp::Inbox { shard, link: self.link?, packet: packet? })
    }
}

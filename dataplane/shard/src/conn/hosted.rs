//! The state of a hosted session: one without a socket, whose replies another connection takes as values.

use crate::conn::conns::Conns;
use codec::wamp::{OwnedValue, Payload};
use identity::{ConnId, Slot};
use model::metrics::Counter;
use router::env::ShardEnv;
use std::collections::VecDeque;

#[derive(Debug)]
pub(crate) struct Hosted {
    /// The slot of the connection that speaks for the session.
    pub host: Slot,
    replies: VecDeque<Reply>,
    bytes: usize,
}

#[derive(Debug)]
pub(crate) enum Reply {
    /// The login has succeeded.
    Joined { authextra: OwnedValue },
    /// Its events follow in the ordinary queue of the session.
    Subscribed,
    /// The acknowledgement of a publication.
    Published { request: u64, publication: u64 },
    /// `more`: it is progressive.
    Result { request: u64, more: bool, body: Body },
    /// A callee's error.
    Error { uri: String, body: Body },
    /// The router's error.
    Refused { uri: String, text: String },
    /// The router's error for a request beyond a rate limit.
    RateLimited { text: String },
    /// The login was refused, or the session or its subscription has ended.
    Ended { status: u16, uri: String, text: String },
}

/// The payload of an answer in the serializer of the session, and its packed attributes.
#[derive(Debug)]
pub(crate) struct Body {
    /// The positional arguments up to `kwargs_at`, then the keyword arguments. An absent part has no bytes.
    pub bytes: Vec<u8>,
    pub kwargs_at: usize,
    pub ppt: Vec<u8>,
}

impl Body {
    pub fn payload(&self) -> Payload<'_> {
        let (args, kwargs) = self.bytes.split_at(self.kwargs_at);
        let [args, kwargs] = [args, kwargs].map(|part| Some(part).filter(|part| !part.is_empty()));
        Payload { args, kwargs }
    }
}

impl Reply {
    fn bytes_len(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Result { body, .. } | Self::Error { body, .. } => body.bytes.len() + body.ppt.len(),
                _ => 0,
            }
    }
}

impl Hosted {
    pub fn new(host: Slot) -> Box<Self> {
        Box::new(Self { host, replies: VecDeque::new(), bytes: 0 })
    }

    pub const fn queued_bytes(&self) -> usize {
        self.bytes
    }

    /// Drops all replies. Returns their size.
    pub(super) fn clear(&mut self) -> usize {
        self.replies.clear();
        std::mem::take(&mut self.bytes)
    }
}

impl Conns {
    /// Queues a reply within the limits for replies to any client. Returns false if there is no room; the
    /// session then ends after the current input.
    pub fn push_reply(&mut self, env: &mut ShardEnv, slot: Slot, reply: Reply) -> bool {
        let (conn, bytes) = (self.at(slot), reply.bytes_len());
        let (id, hosted) = (conn.id, conn.hosted.as_mut().expect("the session is hosted"));
        if hosted.bytes + bytes > env.replies_max().max(env.kept_bytes_max()) {
            self.overflowed.push(id);
            return false;
        }
        hosted.replies.push_back(reply);
        hosted.bytes += bytes;
        if hosted.bytes > env.replies_max() {
            env.crowded(slot);
        }
        env.metrics.count(Counter::MessagesSent);
        self.queued_bytes += bytes;
        self.mark_dirty(slot);
        true
    }

    /// Takes the oldest reply to a hosted session.
    pub fn take_reply(&mut self, id: ConnId) -> Option<Reply> {
        let hosted = self.get(id)?.hosted.as_mut()?;
        let reply = hosted.replies.pop_front()?;
        hosted.bytes -= reply.bytes_len();
        if hosted.replies.is_empty() {
            hosted.replies.shrink_to(REPLIES_KEPT);
        }
        self.queued_bytes -= reply.bytes_len();
        Some(reply)
    }
}

/// Capacity that an empty queue keeps.
const REPLIES_KEPT: usize = 4;

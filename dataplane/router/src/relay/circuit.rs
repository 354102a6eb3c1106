//! One TCP connection between two shards.

use crate::env::queue::SendQueue;
use crate::mesh::{LaneName, RouteSource};
use crate::relay::frames::Guess;
use crate::relay::open::Routes;
use crate::relay::tls::Tls;
use bytes::Bytes;
use identity::Origin;
use model::noise::Handshake;
use std::time::Instant;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// It dialed for the lane with this index.
    Lane(usize),
    /// Another node's shard dialed.
    Guest,
}

#[derive(Debug)]
pub(super) enum Phase {
    Securing,
    /// The cluster's own handshake.
    Greeting(Box<Handshake>),
    Open,
    /// Nothing more is read; queued bytes are still sent.
    Closing,
}

#[derive(Debug)]
pub(super) struct Circuit {
    pub generation: u32,
    /// Unique among all circuits of this shard.
    pub id: u64,
    pub role: Role,
    pub origin: Origin,
    pub phase: Phase,
    pub tls: Option<Box<Tls>>,
    /// On a guest: the lane at the other end, and the number of its attempt.
    pub lane: Option<(LaneName, u64)>,
    /// The frame version that both ends use.
    pub version: u16,
    /// On a guest: the id of its last frame about a route, or 0.
    pub last_route: u64,
    /// The handshake is complete.
    pub greeted: bool,
    /// It is being closed because it is unused. Nothing is lost with it.
    pub is_retired: bool,
    /// Listed in `Relay::dirty`.
    pub dirty: bool,
    /// The driver is sending a `SendBuf`.
    pub sending: bool,
    pub paused: bool,
    /// Bytes that the driver is sending.
    pub sending_bytes: usize,
    /// The shared frames among those.
    pub sending_shared: Vec<Bytes>,
    /// Length of `input` as counted in the shard's total.
    pub partial_bytes: usize,
    /// Events in `out`.
    pub events_queued: u64,
    /// Events that were sent but may not have arrived, and their number plus queued ones at the last ping.
    pub events_sent: u64,
    pub events_pinged: u64,
    pub out: SendQueue,
    pub input: Vec<u8>,
    pub guess: Guess,
    pub received_at: Instant,
    /// The unanswered ping, and when it was sent.
    pub pinged: Option<(u64, Instant)>,
    /// All frames that were queued before this time have been handled at the other end.
    pub confirmed_at: Instant,
    /// When it last answered a ping, or opened.
    pub ponged_at: Instant,
    /// When the circuit is closed unless it is open.
    pub deadline: Instant,
    /// A guest's calls that wait for an answer.
    pub calls: Routes,
}

impl Circuit {
    pub fn new(
        generation: u32,
        id: u64,
        (role, origin): (Role, Origin),
        now: Instant,
        deadline: Instant,
    ) -> Self {
        Self {
            generation,
            id,
            role,
            origin,
            phase: Phase::Securing,
            tls: None,
            lane: None,
            version: 0,
            last_route: 0,
            greeted: false,
            is_retired: false,
            dirty: false,
            sending: false,
            paused: false,
            sending_bytes: 0,
            sending_shared: Vec::new(),
            partial_bytes: 0,
            events_queued: 0,
            events_sent: 0,
            events_pinged: 0,
            out: SendQueue::default(),
            input: Vec::new(),
            guess: Guess::NONE,
            received_at: now,
            pinged: None,
            confirmed_at: now,
            ponged_at: now,
            deadline,
            calls: Routes::default(),
        }
    }

    /// On a guest: the shard at the other end, and its last frame about a route.
    pub fn route_source(&self) -> Option<RouteSource> {
        let (LaneName { epoch, shard, .. }, _) = self.lane?;
        (self.last_route > 0).then_some(RouteSource { epoch, shard, id: self.last_route })
    }

    #[inline]
    pub fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Open)
    }

    /// Whether there are bytes to send.
    #[inline]
    pub fn has_output(&self) -> bool {
        !self.out.is_empty() || self.tls.as_ref().is_some_and(|tls| tls.wants_send())
    }

    /// Bytes that the other end has not received yet.
    #[inline]
    pub fn queued_bytes(&self) -> usize {
        self.out.bytes() + self.sending_bytes
    }
}

//! One plane's end of the request channel: its pending requests, and those that it has yet to send. Sans-IO.
//!
//! ```text
//! request ─▶ pending ─┬─ last answer ─▶ close
//!               │     ├─ time limit ──▶ expire     Failure::TimedOut
//!            cancel   └─ uplink lost ─▶ set_link   Failure::LinkLost
//! ```
//! Invariants: a request ends exactly once, and later answers find nothing. Ids are never 0 and never reused.
//! A cancelled request counts against the bounds until it ends. Nothing that was queued for one uplink is
//! sent on the next.

use super::codec::batch_len;
use super::messages::Request;
use base::deadlines::Deadlines;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// One connection between the planes. Each plane numbers them itself, and never reuses a number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct UplinkId(pub u64);

/// A request of the other plane. Its answer may travel only on the uplink that brought it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplyTo {
    pub link: UplinkId,
    pub id: u64,
}

/// Requests of one class share their bounds and their time limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// Clients' calls of administrative procedures.
    Admin,
    /// Calls of names, locks, groups and stores. They may wait for a lock, or stream results, without limit.
    Coordination,
    /// The control plane's calls of the meta API.
    Meta,
    /// A shard's own requests, which their senders bound.
    Internal,
}

impl Class {
    const COUNT: usize = Self::Internal as usize + 1;

    pub const fn requests_max(self) -> usize {
        match self {
            Self::Admin | Self::Meta => 256,
            Self::Coordination => 65_536,
            Self::Internal => usize::MAX,
        }
    }

    const fn bytes_max(self) -> usize {
        if matches!(self, Self::Coordination) { 32 << 20 } else { usize::MAX }
    }

    const fn time_limit(self) -> Option<Duration> {
        match self {
            // Longer than the control plane takes at most.
            Self::Admin => Some(Duration::from_secs(65)),
            // Longer than shards wait for each other when many sessions end.
            Self::Meta => Some(Duration::from_secs(35)),
            Self::Coordination | Self::Internal => None,
        }
    }
}

/// Why a request has no result. After a time-out or a lost link, it may or may not have been carried out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure<'a> {
    /// The other plane answered with an error. `details` is a JSON object.
    Refused {
        uri: &'a str,
        text: &'a str,
        details: Option<&'a str>,
    },
    TimedOut,
    LinkLost,
}

/// A request that has not ended. `W` says who waits for it.
#[derive(Debug)]
pub struct Pending<W> {
    pub id: u64,
    pub waiter: W,
    pub is_cancelled: bool,
    bytes: usize,
    deadline: Option<Instant>,
}

#[derive(Debug)]
pub struct Channel<W> {
    link: Option<UplinkId>,
    /// By class. An id modulo [`Class::COUNT`] is its class.
    pending: [BTreeMap<u64, Pending<W>>; Class::COUNT],
    pending_bytes: [usize; Class::COUNT],
    deadlines: Deadlines<u64>,
    opened: u64,
    orders: VecDeque<Request>,
    queue: VecDeque<Request>,
}

impl<W> Channel<W> {
    #[inline]
    pub fn link(&self) -> Option<UplinkId> {
        self.link
    }

    /// Replaces the uplink. Returns all pending requests: they fail with [`Failure::LinkLost`].
    pub fn set_link(&mut self, link: Option<UplinkId>) -> impl Iterator<Item = Pending<W>> + use<W> {
        let old = std::mem::replace(self, Self { link, opened: self.opened, ..Self::default() });
        old.pending.into_iter().flat_map(BTreeMap::into_values)
    }

    /// Whether the class is below `1 / divisor` of its bounds. Senders ask before they open a request.
    pub fn has_room(&self, class: Class, divisor: usize) -> bool {
        self.pending(class).len() < class.requests_max() / divisor
            && self.pending_bytes[class as usize] < class.bytes_max() / divisor
    }

    /// Opens a request and queues it. `request` gets its id, which is also returned.
    pub fn request(
        &mut self,
        now: Instant,
        class: Class,
        waiter: W,
        request: impl FnOnce(u64) -> Request,
    ) -> u64 {
        let request = request(self.next_id(class));
        let id = self.insert(now, class, waiter, request.bytes());
        self.send(request);
        id
    }

    /// Opens a request that the caller sends itself, and returns its id. Without an uplink, any request
    /// expires at once.
    pub fn open(&mut self, now: Instant, class: Class, waiter: W) -> u64 {
        self.insert(now, class, waiter, 0)
    }

    /// Queues a message, or drops it if there is no uplink.
    pub fn send(&mut self, request: Request) {
        match request {
            _ if self.link.is_none() => {}
            Request::Order { .. } => self.orders.push_back(request),
            _ => self.queue.push_back(request),
        }
    }

    /// The next order. Orders overtake everything else, because logins wait for some of them.
    #[inline]
    pub fn take_order(&mut self) -> Option<Request> {
        self.orders.pop_front()
    }

    /// The next other messages for the current uplink, in order.
    #[inline]
    pub fn take_batch(&mut self) -> Option<Vec<Request>> {
        if self.queue.is_empty() {
            return None;
        }
        let count = batch_len(self.queue.iter().map(Request::bytes));
        Some(self.queue.drain(..count).collect())
    }

    /// Tells the other plane, once, that nobody waits for a request.
    pub fn cancel(&mut self, id: u64) {
        let pending = self.pending[class_index(id)].get_mut(&id);
        if pending.is_some_and(|pending| !std::mem::replace(&mut pending.is_cancelled, true)) {
            self.send(Request::Cancel { id });
        }
    }

    /// Ends a request. `None`: it has ended before, or never existed.
    pub fn close(&mut self, id: u64) -> Option<Pending<W>> {
        let pending = self.pending[class_index(id)].remove(&id)?;
        self.pending_bytes[class_index(id)] -= pending.bytes;
        self.deadlines.reschedule(id, pending.deadline, None);
        Some(pending)
    }

    /// When to call [`Channel::expire`] at the latest.
    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.deadlines.earliest()
    }

    /// Ends the requests whose time is over, and says why they fail.
    pub fn expire(&mut self, now: Instant) -> (Vec<Pending<W>>, Failure<'static>) {
        let failure = if self.link.is_some() { Failure::TimedOut } else { Failure::LinkLost };
        (std::iter::from_fn(|| self.close(*self.deadlines.peek_due(now)?)).collect(), failure)
    }

    /// The waiter of a pending request, unless it was cancelled.
    pub fn waiter(&self, id: u64) -> Option<&W> {
        self.pending[class_index(id)].get(&id).filter(|it| !it.is_cancelled).map(|it| &it.waiter)
    }

    /// The pending requests of a class, oldest first.
    pub fn pending(&self, class: Class) -> impl ExactSizeIterator<Item = &Pending<W>> {
        self.pending[class as usize].values()
    }

    fn next_id(&self, class: Class) -> u64 {
        (self.opened + 1) * Class::COUNT as u64 + class as u64
    }

    fn insert(&mut self, now: Instant, class: Class, waiter: W, bytes: usize) -> u64 {
        let id = self.next_id(class);
        self.opened += 1;
        let deadline =
            if self.link.is_some() { class.time_limit().map(|limit| now + limit) } else { Some(now) };
        self.deadlines.reschedule(id, None, deadline);
        self.pending_bytes[class as usize] += bytes;
        self.pending[class as usize].insert(id, Pending { id, waiter, is_cancelled: false, bytes, deadline });
        id
    }
}

impl<W> Default for Channel<W> {
    fn default() -> Self {
        let (pending, pending_bytes, deadlines, orders, queue) = Default::default();
        Self { link: None, pending, pending_bytes, deadlines, opened: 0, orders, queue }
    }
}

fn class_index(id: u64) -> usize {
    (id % Class::COUNT as u64) as usize
}

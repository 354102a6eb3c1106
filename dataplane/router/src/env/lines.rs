//! A shard's lines to the inbox: one for each connected persistent session, and one for all other publishers.
//! The will of a clean session has a line too, its *guard*.
//!
//! ```text
//! open ─▶ Opened ─▶ request ─▶ Done | Refused ─▶ ... ─▶ close ─▶ Closed
//! ```
//! Invariants: a request is kept until the inbox has answered it or closed its line. A new uplink gets all
//! kept requests again, so a restart of the control plane only delays them.

use crate::env::inbox::InboxChannel;
use base::ids::RealmId;
use foldhash::fast::FixedState;
use identity::Slot;
use model::inbox::{Open, Request, Resumed, Up};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::BuildHasher;

#[derive(Debug, Default)]
pub struct Lines {
    pub channel: InboxChannel,
    lines: BTreeMap<u64, Line>,
    by_slot: BTreeMap<Slot, u64>,
    /// None: the will waits until the inbox is available.
    guards: BTreeMap<Slot, Option<u64>>,
    /// Those of them to store as soon as there is room. One that the inbox has refused is not among them.
    unguarded: BTreeSet<Slot>,
    /// A bit for the hash of each topic on which the client has published through the inbox.
    deposited_topics: BTreeMap<Slot, u64>,
    /// See [`Down::Available`](model::inbox::Down::Available).
    pub is_available: bool,
    pub wants_returns: bool,
    /// The line of publishers that have no persistent session.
    common: Option<u64>,
    last_line: u64,
    /// Memory of all unanswered requests.
    bytes: usize,
}

#[derive(Debug, Default)]
struct Line {
    /// The client's slot, until its connection ends.
    slot: Option<Slot>,
    /// The slot of the client whose will the line guards.
    guarded: Option<Slot>,
    /// Kept until the inbox has opened the line.
    open: Option<Box<Open>>,
    unanswered: VecDeque<(Up, Continuation)>,
    /// The number of the last answered request.
    answered: u64,
    /// The sequence number of the last delivery.
    delivered: u64,
    is_closing: bool,
    /// The inbox has reported its backlog, so it takes [`Request::Unfinished`].
    is_of_member: bool,
}

/// The step that waits until a request is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Continuation {
    Nothing,
    /// Acknowledges the publication with this id.
    Publication(u64),
    /// Sends the acknowledgement that the client is owed under this number.
    Owed(u64),
    /// Sends PUBREL for this packet id.
    Release(u16),
    /// Goes on with the client's SUBSCRIBE or UNSUBSCRIBE.
    Filters,
    /// Acknowledges the route with this token: the group of its member lasts.
    Route(u64),
    /// Lets in the next connection of a client whose will this is; holds the hash of its name.
    Successor([u8; 16]),
    /// Tells the inbox that the wills of a ticket are published.
    Wills {
        ticket: u64,
        count: usize,
    },
}

impl Lines {
    /// Opens a line for the client in `slot`, or for the shard itself.
    pub fn open(&mut self, slot: Option<Slot>, open: Open) -> u64 {
        self.last_line += 1;
        let (connection, open) = (self.last_line, Box::new(open));
        self.channel.send(&Up::Open { connection, open: open.clone() });
        self.bytes += open_bytes(&open);
        self.lines.insert(connection, Line { slot, open: Some(open), ..Line::default() });
        self.by_slot.extend(slot.map(|slot| (slot, connection)));
        connection
    }

    /// Guards the will of the client in `slot`; without `open`, only once the inbox is available.
    pub fn guard(&mut self, slot: Slot, open: Option<Open>) {
        let line = open.map(|open| self.open(None, open));
        line.and_then(|line| self.lines.get_mut(&line)).into_iter().for_each(|it| it.guarded = Some(slot));
        self.guards.insert(slot, line);
        self.unguarded.extend(line.is_none().then_some(slot));
    }

    /// The client whose will a line guards, and whether the inbox has stored the will.
    pub fn guarded(&self, line: u64) -> Option<(Slot, bool)> {
        self.lines.get(&line).and_then(|line| Some((line.guarded?, line.open.is_none())))
    }

    pub fn is_guarded(&self, slot: Slot) -> bool {
        self.guards.contains_key(&slot)
    }

    /// Wills that the inbox has refused get another try when it becomes available.
    pub fn set_available(&mut self, is_available: bool) {
        self.is_available = is_available;
        let waiting = self.guards.iter().filter(|(_, line)| is_available && line.is_none());
        self.unguarded = waiting.map(|(slot, _)| *slot).collect();
    }

    /// Takes a client whose will waits, if the inbox can have it now.
    pub fn next_unguarded(&mut self) -> Option<Slot> {
        (self.is_available && !self.is_crowded() && self.has_room_to_spare())
            .then(|| self.unguarded.pop_first())?
    }

    /// Makes the guard the line of its ending client, so that the will is stored before it is withdrawn.
    pub fn end_guard(&mut self, slot: Slot) {
        self.unguarded.remove(&slot);
        let Some(connection) = self.guards.remove(&slot).flatten() else { return };
        let Some(line) = self.lines.get_mut(&connection) else { return };
        line.slot = line.guarded.take().filter(|_| line.open.is_none());
        match line.slot {
            Some(slot) => _ = self.by_slot.insert(slot, connection),
            None if self.channel.is_linked() => self.close(connection, None, false),
            None => _ = self.remove(connection),
        }
    }

    /// Notes that the client's messages with QoS 0 on this topic must not overtake queued ones.
    pub fn note_deposited(&mut self, slot: Slot, topic: &str) {
        if slot != Slot::NONE {
            *self.deposited_topics.entry(slot).or_default() |= topic_bit(topic);
        }
    }

    /// Whether a message with QoS 0 must go through the inbox to keep its place.
    pub fn follows_deposits(&self, slot: Slot, topic: &str) -> bool {
        self.is_available && self.deposited_topics.get(&slot).is_some_and(|it| it & topic_bit(topic) != 0)
    }

    pub fn forget_deposited(&mut self, slot: Slot) {
        self.deposited_topics.remove(&slot);
    }

    #[inline]
    pub fn of_slot(&self, slot: Slot) -> Option<u64> {
        self.by_slot.get(&slot).copied()
    }

    #[inline]
    pub fn exists(&self, line: u64) -> bool {
        self.lines.contains_key(&line)
    }

    #[inline]
    pub fn slot(&self, line: u64) -> Option<Slot> {
        self.lines.get(&line)?.slot
    }

    /// The line of publishers that have no persistent session.
    pub fn common(&mut self) -> u64 {
        let line = self.common.unwrap_or_else(|| {
            let (realm, client, user) = (RealmId(0), String::new(), String::new());
            self.open(
                None,
                Open { realm, client, user, clean_start: true, expiry_s: 0, window: 0, will: None },
            )
        });
        *self.common.insert(line)
    }

    pub fn request(&mut self, connection: u64, request: Request, continuation: Continuation) {
        let Some(line) = self.lines.get_mut(&connection) else { return };
        let number = line.answered + line.unanswered.len() as u64 + 1;
        let up = Up::Request { connection, number, request };
        if line.open.is_none() || (line.is_closing && number == 1) {
            self.channel.send(&up);
        }
        self.bytes += request_bytes(&up);
        line.unanswered.push_back((up, continuation));
    }

    /// Sends a request for the client in `slot`. Returns false if it has no persistent session.
    #[inline]
    pub fn request_for(&mut self, slot: Slot, request: Request, continuation: Continuation) -> bool {
        self.of_slot(slot).map(|line| self.request(line, request, continuation)).is_some()
    }

    /// Makes the continuation wait for the last request of the common line. Returns false if no wait is
    /// needed.
    #[inline]
    pub fn follow_common(&mut self, continuation: Continuation) -> bool {
        let last = self.common.and_then(|line| self.lines.get_mut(&line)?.unanswered.back_mut());
        last.filter(|(_, own)| *own == Continuation::Nothing).map(|(_, own)| *own = continuation).is_some()
    }

    /// The unused continuation of the deposit that the client in `slot` has just caused, if any.
    #[inline]
    pub fn continuation_of_deposit(&mut self, slot: Slot) -> Option<&mut Continuation> {
        let line = self.of_slot(slot).or(self.common).filter(|_| self.channel.is_linked())?;
        match self.lines.get_mut(&line)?.unanswered.back_mut()? {
            (Up::Request { request: Request::Deposit(_), .. }, continuation @ Continuation::Nothing) => {
                Some(continuation)
            }
            _ => None,
        }
    }

    /// Parts a line from its client. Its earlier requests are still carried out.
    #[inline]
    pub fn close(&mut self, connection: u64, expiry_s: Option<u32>, with_will: bool) {
        let Some(line) = self.lines.get_mut(&connection) else { return };
        line.is_closing = true;
        if let Some(slot) = line.slot.take() {
            self.by_slot.remove(&slot);
        }
        self.request(connection, Request::Close { expiry_s, with_will }, Continuation::Nothing);
    }

    /// Sends the requests that waited for the line. Returns the slot of its client.
    #[inline]
    pub fn opened(&mut self, connection: u64) -> Option<Slot> {
        let line = self.lines.get_mut(&connection)?;
        self.bytes -= open_bytes(&*line.open.take()?);
        line.unanswered.iter().for_each(|(up, _)| self.channel.send(up));
        line.slot
    }

    /// Takes the oldest request if its number is at most `number`.
    pub fn next_answered(&mut self, connection: u64, number: u64) -> Option<Continuation> {
        let line = self.lines.get_mut(&connection).filter(|line| line.answered < number)?;
        let (up, continuation) = line.unanswered.pop_front()?;
        if line.unanswered.is_empty() {
            line.unanswered = VecDeque::new();
        }
        line.answered += 1;
        self.bytes -= request_bytes(&up);
        Some(continuation)
    }

    /// Notes a delivery. Returns the slot of the line's client.
    #[inline]
    pub fn delivered(&mut self, connection: u64, sequence: u64) -> Option<Slot> {
        let line = self.lines.get_mut(&connection)?;
        line.delivered = sequence;
        line.slot
    }

    /// Notes that the inbox knows the line's session as a member of a group. Returns the slot of its client.
    pub fn note_member(&mut self, connection: u64) -> Option<Slot> {
        let line = self.lines.get_mut(&connection)?;
        line.is_of_member = true;
        line.slot
    }

    pub fn is_of_member(&self, connection: u64) -> bool {
        self.lines.get(&connection).is_some_and(|line| line.is_of_member)
    }

    /// Forgets a line. Returns the steps that waited for it in vain.
    pub fn remove(&mut self, connection: u64) -> Vec<Continuation> {
        let continuations = std::iter::from_fn(|| self.next_answered(connection, u64::MAX)).collect();
        let line = self.lines.remove(&connection).unwrap_or_default();
        self.bytes -= line.open.as_deref().map_or(0, open_bytes);
        if let Some(slot) = line.slot {
            self.by_slot.remove(&slot);
        }
        self.guards.extend(line.guarded.map(|slot| (slot, None)));
        self.common.take_if(|common| *common == connection);
        continuations
    }

    /// The lines of clients that the inbox has not opened yet.
    pub fn unopened(&self) -> Vec<u64> {
        let waits = |line: &Line| line.open.is_some() && (line.slot.is_some() || line.is_closing);
        self.lines.iter().filter(|(_, line)| waits(line)).map(|(connection, _)| *connection).collect()
    }

    /// Begins a new uplink.
    pub fn greet(&mut self, epoch: u64) {
        let opened = self.lines.iter().filter(|(_, line)| line.open.is_none());
        let resumed = opened.map(|(&connection, line)| Resumed { connection, delivered: line.delivered });
        self.channel.send(&Up::Hello { epoch, connections: resumed.collect() });
        for (&connection, line) in &mut self.lines {
            for (_, continuation) in &mut line.unanswered {
                // Tickets end with their uplink.
                if matches!(continuation, Continuation::Wills { .. }) {
                    *continuation = Continuation::Nothing;
                }
            }
            // A client whose will is not stored by now has stopped waiting.
            line.open.iter_mut().filter(|_| line.guarded.is_some()).for_each(|open| open.clean_start = false);
            match line.open.clone() {
                Some(open) => self.channel.send(&Up::Open { connection, open }),
                None => line.unanswered.iter().for_each(|(up, _)| self.channel.send(up)),
            }
        }
    }

    /// Publishers are to be paused. Without a control plane they are not, so their other traffic goes on.
    #[inline]
    pub fn is_crowded(&self) -> bool {
        self.channel.is_linked() && self.bytes > CROWDED_BYTES
    }

    #[inline]
    pub fn has_room_to_spare(&self) -> bool {
        self.bytes < UNANSWERED_BYTES_MAX / 2
    }

    /// Deposits and new lines are to be refused.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.bytes > UNANSWERED_BYTES_MAX
    }

    /// No request waits for a control plane that could answer it.
    #[inline]
    pub fn is_settled(&self) -> bool {
        self.channel.is_flushed() && (self.bytes == 0 || !self.channel.is_linked())
    }

    #[inline]
    pub fn clients(&self) -> usize {
        self.by_slot.len()
    }
}

fn topic_bit(topic: &str) -> u64 {
    1 << (FixedState::default().hash_one(topic) % 64)
}

fn open_bytes(open: &Open) -> usize {
    REQUEST_BYTES + open.client.len() + open.will.as_ref().map_or(0, |will| will.body.0.len())
}

fn request_bytes(up: &Up) -> usize {
    let Up::Request { request, .. } = up else { return REQUEST_BYTES };
    let own = match request {
        Request::Deposit(deposit) => {
            deposit.body.0.len()
                + deposit.shares.iter().map(|it| size_of_val(it) + it.group.len()).sum::<usize>()
                + deposit.uri.as_ref().map_or(0, String::len)
        }
        Request::Subscribe(filters) => filters.iter().map(|it| it.text.len() + it.pattern.len()).sum(),
        Request::Unsubscribe(filters) => filters.iter().map(String::len).sum(),
        Request::Sent(delivery) => delivery.body.0.len(),
        Request::Unfinished(packets) => size_of_val(&packets[..]),
        _ => 0,
    };
    REQUEST_BYTES + own
}

/// Memory of a request beside its texts and its body, with that of its waiting acknowledgement.
const REQUEST_BYTES: usize = 512;
const CROWDED_BYTES: usize = 4 << 20;
const UNANSWERED_BYTES_MAX: usize = 32 << 20;
const _: () = assert!(UNANSWERED_BYTES_MAX / REQUEST_BYTES < model::inbox::REQUESTS_MAX);

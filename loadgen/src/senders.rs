//! The sending side of `pubsub` and `rpc`: publishers or callers, paced by windows or by a schedule.

use crate::blob::{Coding, Stamp};
use crate::outbox::Outbox;
use crate::schedule::Schedule;
use crate::tally::Tally;
use crate::template::{Shape, Template};
use crate::window::Window;
use crate::workload::{Phases, Turn};
use codec::wamp::Serializer;

/// The part of the run on one thread. Connections of receivers come first.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of topics or procedures in the whole run.
    pub uris: u32,
    pub prefix: String,
    /// How many topics of its own each publisher uses in turn.
    pub topics_each: Option<u32>,
    /// Subscribers or callees.
    pub receivers: Side,
    /// Publishers or callers.
    pub senders: Side,
    pub payload_bytes: usize,
    pub pace: Pace,
    /// The target is a relay without WAMP, so receivers get the PUBLISH or CALL itself.
    pub relay: bool,
    /// The target is a broker of another protocol, so messages arrive as bare payloads.
    pub peer: bool,
}

/// The sessions of one role.
#[derive(Clone, Debug)]
pub struct Side {
    /// Those of this thread, by their index within the whole run.
    pub here: Vec<u32>,
    /// Their number in the whole run.
    pub total: u32,
    pub serializer: Serializer,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Pace {
    Window(u32),
    /// Messages per second of all senders on this thread.
    Rate(f64),
}

impl Plan {
    pub fn coding(&self) -> Coding {
        Coding::for_serializers([self.receivers.serializer, self.senders.serializer])
    }

    /// The shape of payloads as they are sent.
    pub fn sent_shape(&self) -> Shape {
        Shape::new(self.senders.serializer, self.coding(), self.payload_bytes)
    }

    /// The shape of payloads as they arrive. A relay does not translate them.
    pub fn received_shape(&self) -> Shape {
        let side = if self.relay { &self.senders } else { &self.receivers };
        Shape::new(side.serializer, self.coding(), self.payload_bytes)
    }

    /// The index among this thread's senders. `None`: the connection is a receiver's.
    #[inline]
    pub fn sender_at(&self, connection: usize) -> Option<usize> {
        connection.checked_sub(self.receivers.here.len())
    }
}

#[derive(Debug)]
pub struct Senders {
    pub tally: Tally,
    coding: Coding,
    pace: Pace,
    /// The connection of the first sender; the others follow.
    first_connection: usize,
    all: Vec<Sender>,
    /// Senders whose window may be open.
    candidates: Vec<u32>,
    schedule: Option<Schedule>,
    scratch: Vec<u8>,
}

#[derive(Debug)]
struct Sender {
    source: u32,
    template: Template,
    /// How often each of its messages must be settled.
    receivers: u32,
    /// `None` at a fixed rate.
    window: Option<Window>,
    sent: u64,
    is_candidate: bool,
}

impl Senders {
    /// `message` gives the template of a sender, and how often each of its messages must be settled.
    pub fn new(plan: &Plan, message: impl Fn(&Shape, u32) -> (Template, u32)) -> Self {
        let shape = plan.sent_shape();
        let sender = |&source: &u32| {
            let (template, receivers) = message(&shape, source);
            let window = if let Pace::Window(max) = plan.pace { Some(Window::new(max)) } else { None };
            Sender { source, template, receivers, window, sent: 0, is_candidate: false }
        };
        Self {
            tally: Tally::default(),
            coding: shape.coding,
            pace: plan.pace,
            first_connection: plan.receivers.here.len(),
            all: plan.senders.here.iter().map(sender).collect(),
            candidates: Vec::new(),
            schedule: None,
            scratch: Vec::new(),
        }
    }

    pub fn start(&mut self, phases: Phases) {
        self.tally.phases = phases;
        match self.pace {
            Pace::Rate(rate) if !self.all.is_empty() => {
                self.schedule = Some(Schedule::new(phases.start_ns, rate))
            }
            _ => (0..self.all.len()).for_each(|sender| self.add_candidate(sender)),
        }
    }

    /// The number of messages that a sender has sent, which is also its last request id.
    pub fn sent(&self, sender: usize) -> u64 {
        self.all[sender].sent
    }

    /// Sends what the windows allow or what is due, unless a connection's queue is full. Returns when the
    /// next message is due.
    #[inline]
    pub fn turn(&mut self, turn: Turn, outbox: &mut Outbox) -> Option<u64> {
        if !turn.sending {
            return None;
        }
        while let Some(sender) = self.candidates.pop() {
            let sender = sender as usize;
            self.all[sender].is_candidate = false;
            while self.all[sender].window.as_ref().is_some_and(Window::is_open)
                && outbox.has_room(self.first_connection + sender)
            {
                self.send(sender, turn.now_ns, outbox);
            }
        }
        loop {
            let schedule = self.schedule.as_mut()?;
            let due_ns = schedule.due_ns();
            let sender = (schedule.index() % self.all.len() as u64) as usize;
            if due_ns > turn.now_ns {
                return Some(due_ns);
            }
            if !outbox.has_room(self.first_connection + sender) {
                return None;
            }
            schedule.advance();
            self.send(sender, due_ns, outbox);
        }
    }

    /// Records that one receiver got a message of a sender.
    #[inline]
    pub fn settle(&mut self, sender: usize, sequence: u64) {
        self.tally.in_flight = self.tally.in_flight.saturating_sub(1);
        if self.all[sender].window.as_mut().is_some_and(|window| window.settle(sequence)) {
            self.add_candidate(sender);
        }
    }

    /// A blocked connection has room again.
    pub fn drained(&mut self, connection: usize) {
        if let Some(sender) = connection.checked_sub(self.first_connection) {
            self.add_candidate(sender);
        }
    }

    fn add_candidate(&mut self, sender: usize) {
        if !std::mem::replace(&mut self.all[sender].is_candidate, true) {
            self.candidates.push(sender as u32);
        }
    }

    fn send(&mut self, index: usize, due_ns: u64, outbox: &mut Outbox) {
        let sender = &mut self.all[index];
        let sequence = (sender.sent & ((1 << self.coding.sequence_bits()) - 1)) as u32;
        let stamp = Stamp { time_ns: due_ns, source: sender.source, sequence };
        sender.sent += 1;
        sender.template.write_stamped(sender.sent, stamp, &mut self.scratch);
        sender.template.rotate(&mut self.scratch);
        outbox.message(self.first_connection + index, &self.scratch);
        if let Some(window) = &mut sender.window {
            window.send(sender.receivers);
        }
        self.tally.in_flight += u64::from(sender.receivers);
        self.tally.sent += 1;
    }
}

//! The traffic that a scenario runs on established sessions. No IO.
//!
//! The driver calls [`Workload::message`] for every message and [`Workload::turn`] after each batch of them.
//! Both may queue messages, but only `turn` starts new ones, and only while [`Turn::sending`].

use crate::client::Result;
use crate::outbox::Outbox;
use crate::tally::Tally;

#[derive(Clone, Copy, Debug)]
pub struct Turn {
    pub now_ns: u64,
    /// False while connecting and draining.
    pub sending: bool,
}

/// The start and end of the measurement. Latencies outside it are not recorded.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Phases {
    pub start_ns: u64,
    pub measure_ns: u64,
    pub end_ns: u64,
}

impl Phases {
    #[inline]
    pub fn measures(&self, now_ns: u64) -> bool {
        (self.measure_ns..self.end_ns).contains(&now_ns)
    }
}

/// The part of a scenario on one thread.
pub trait Workload: Send {
    /// Called once all sessions of all threads are established.
    fn start(&mut self, phases: Phases);

    /// Called when a session is established.
    fn ready(&mut self, _connection: usize, _now_ns: u64) {}

    /// Handles a message.
    ///
    /// # Errors
    /// The session must end.
    fn message(&mut self, connection: usize, message: &[u8], now_ns: u64, outbox: &mut Outbox) -> Result;

    /// Called when a blocked connection has room again.
    fn drained(&mut self, _connection: usize) {}

    /// Queues the messages that are due. Returns the latest time for the next call.
    fn turn(&mut self, turn: Turn, outbox: &mut Outbox) -> Option<u64>;

    fn tally(&self) -> &Tally;

    /// Completes the counts.
    fn finish(&mut self) -> Tally;
}

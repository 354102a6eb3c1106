//! Postpones input that may be expensive to a later turn: a few KiB may inflate to the maximum message
//! length, and a long message may have to be transcoded for its receivers. Once the turn's budget is spent,
//! such input is kept, and its connection is not read until it has been handled.

use crate::conn::conns::Conns;
use identity::{ConnId, Slot};
use model::metrics::Counter;
use router::env::ShardEnv;
use std::collections::VecDeque;
use std::time::Instant;

/// After this many buffered bytes the next input may complete a long message.
const LONG_BYTES_MIN: u32 = 64 << 10;

#[derive(Debug, Default)]
pub(crate) struct Postponed {
    /// Connections with postponed input, in order of arrival; each once, because it is not read meanwhile.
    waiting: VecDeque<ConnId>,
    pauses_current: bool,
}

impl Postponed {
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// When postponed input can be handled.
    pub fn deadline(&self, env: &ShardEnv) -> Option<Instant> {
        (!self.waiting.is_empty()).then(|| env.long_input_at.max(env.now))
    }

    /// Stops reading the connection whose input is being handled.
    pub const fn pause_current(&mut self) {
        self.pauses_current = true;
    }

    #[inline]
    pub fn take_pause(&mut self) -> bool {
        std::mem::take(&mut self.pauses_current)
    }
}

impl Conns {
    /// Whether input must be postponed: it may be expensive, and the turn's budget is spent or another such
    /// input has just been handled.
    #[inline]
    pub(crate) fn must_postpone(&mut self, env: &ShardEnv, slot: Slot) -> bool {
        (env.budget.is_spent() || env.now < env.long_input_at) && {
            let conn = self.at(slot);
            conn.deflate.is_some() || conn.partial_bytes >= LONG_BYTES_MIN
        }
    }

    /// Whether a step of a TLS handshake must wait for a later turn.
    pub(crate) fn must_postpone_greeting(&mut self, env: &ShardEnv, slot: Slot) -> bool {
        env.budget.is_spent() && self.at(slot).tls.as_ref().is_some_and(|tls| tls.is_greeting())
    }

    /// Postpones received bytes to a later turn.
    #[cold]
    pub(crate) fn postpone(&mut self, env: &mut ShardEnv, slot: Slot, bytes: &[u8]) {
        self.keep_input(slot, bytes);
        self.wake_input(slot);
        env.metrics.count(Counter::InflatesPutOff);
    }

    /// Keeps received bytes, and stops reading, until [`Conns::wake_input`].
    pub(crate) fn keep_input(&mut self, slot: Slot, bytes: &[u8]) {
        let conn = self.at(slot);
        conn.postpone.get_or_insert_default().extend_from_slice(bytes);
        conn.paused = true;
        self.postponed.pause_current();
    }

    /// Has a job handle the input that was kept, if any.
    pub(crate) fn wake_input(&mut self, slot: Slot) {
        let conn = self.at(slot);
        let id = conn.postpone.is_some().then_some(conn.id);
        self.postponed.waiting.extend(id);
    }

    /// Takes the input that has waited longest. `None` if its connection has ended.
    pub fn take_waiting(&mut self) -> Option<(ConnId, Vec<u8>)> {
        let id = self.postponed.waiting.pop_front()?;
        let conn = self.get(id)?;
        let bytes = conn.postpone.take()?;
        conn.paused = false;
        Some((id, *bytes))
    }
}

//! Claims for the control plane: a numbered log of changes, or the complete set after the log has overflowed.

use model::metrics::{Counter, Metrics};
use model::uplink::Claim;
use std::collections::VecDeque;

/// Maximum length of the log. Beyond it the log is discarded and the complete set reported instead.
const CLAIMS_WAITING_MAX: usize = 16_384;
/// Maximum number of claims in a frame.
pub(crate) const CLAIMS_FRAME_MAX: usize = 256;
/// Maximum number of table entries visited for one frame of the complete set.
pub(crate) const RESYNC_SLOTS_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub struct Claims {
    pub waiting: VecDeque<Claim>,
    /// Sequence number of the last claim.
    pub(crate) last_seq: u64,
    pub(crate) resync: Resync,
}

/// Progress of reporting the complete set.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Resync {
    #[default]
    Idle,
    Due,
    Sessions(usize),
    Topics(usize),
    Procedures(usize),
    Groups(usize),
}

impl Claims {
    /// Logs a claim and returns its sequence number.
    pub fn push(&mut self, claim: Claim, metrics: &mut Metrics) -> u64 {
        self.last_seq += 1;
        metrics.count(Counter::ClaimsSent);
        if self.resync == Resync::Due {
            return self.last_seq;
        }
        if self.waiting.len() >= CLAIMS_WAITING_MAX {
            self.start_resync();
        } else {
            self.waiting.push_back(claim);
        }
        self.last_seq
    }

    /// Starts reporting the complete set, which includes the claims that are still queued.
    pub(crate) fn start_resync(&mut self) {
        self.waiting = VecDeque::new();
        self.resync = Resync::Due;
    }

    pub fn take(&mut self) -> Vec<Claim> {
        let count = self.waiting.len().min(CLAIMS_FRAME_MAX);
        self.waiting.drain(..count).collect()
    }

    #[inline]
    pub(crate) fn has_reports(&self) -> bool {
        !self.waiting.is_empty() || self.resync != Resync::Idle
    }
}

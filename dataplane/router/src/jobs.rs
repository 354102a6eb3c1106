//! Background work in slices. All of it shares one budget per turn, so that turns stay short.
//!
//! Each job spends from the budget as it works and leaves the rest for later turns. Jobs run in rotation, so
//! none can starve another. A step, such as one message or one session, is never interrupted.

use std::time::Duration;

/// Time left in a turn for background work, in nanoseconds. Costs are estimates that keep a turn within a
/// millisecond on a slow core.
#[derive(Debug)]
pub struct Budget {
    left: u32,
    /// The time by which uninterruptible steps overran the budget.
    excess: u32,
}

const TURN_NS: u32 = 500_000;
/// Background work gets at least this much of each turn, however much input there was.
const WAITING_NS: u32 = 250_000;
/// Excess from which on the next long message waits for [`LONG_PAUSE`].
const EXCESS_NS: u32 = 1_000_000;
/// Time in which a call that waited can be passed on and answered.
pub(crate) const LONG_PAUSE: Duration = Duration::from_millis(2);

impl Budget {
    pub const fn new() -> Self {
        Self { left: TURN_NS, excess: 0 }
    }

    /// Guarantees background work its minimum.
    #[inline]
    pub fn spare(&mut self) {
        self.left = self.left.max(WAITING_NS);
    }

    #[inline]
    pub const fn is_spent(&self) -> bool {
        self.left == 0
    }

    #[inline]
    pub fn spend(&mut self, ns: usize) {
        let ns = u32::try_from(ns).unwrap_or(u32::MAX);
        self.excess = self.excess.saturating_add(ns.saturating_sub(self.left));
        self.left = self.left.saturating_sub(ns);
    }

    /// Whether the turn took so long that others should be served before the next long step.
    #[inline]
    pub(crate) const fn is_overdrawn(&self) -> bool {
        self.excess >= EXCESS_NS
    }

    /// Number of steps of `ns` nanoseconds that fit in; at least one unless the budget is spent.
    #[inline]
    pub const fn steps(&self, ns: usize) -> usize {
        (self.left as usize).div_ceil(ns)
    }
}

/// A kind of background work: whether there is any, and a function that does a slice of it.
pub struct Job<T> {
    pub waits: fn(&T) -> bool,
    pub go_on: fn(&mut T),
}

/// The rotation of jobs.
#[derive(Debug, Default)]
pub struct JobRotation {
    next: usize,
}

impl JobRotation {
    pub fn next<'a, T>(&mut self, jobs: &'a [Job<T>]) -> &'a Job<T> {
        let job = &jobs[self.next];
        self.next = (self.next + 1) % jobs.len();
        job
    }
}

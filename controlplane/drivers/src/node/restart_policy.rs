//! Decides when the data plane is restarted. Sans-IO.
//!
//! A dead data plane is restarted immediately, with back-off if it keeps dying soon after its start. One that
//! never came up is given up, so that the operator sees the reason.

use base::backoff::Backoff;
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub struct RestartPolicy {
    /// Quick ends in a row.
    failures: u32,
    /// A data plane has been linked since this process started.
    ever_linked: bool,
    /// The running one has been linked.
    is_linked: bool,
}

/// How a data plane ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct End {
    pub ran: Duration,
    /// Its exit status, when it ended by itself.
    pub status: Option<i32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    StartAt(Instant),
    /// Starting it again will not help.
    GiveUp,
}

impl RestartPolicy {
    /// A data plane said hello.
    pub fn linked(&mut self) {
        (self.ever_linked, self.is_linked) = (true, true);
    }

    pub fn ended(&mut self, now: Instant, end: End) -> Verdict {
        if !self.ever_linked && end.status == Some(EX_CONFIG) {
            return Verdict::GiveUp;
        }
        let was_told_to = std::mem::take(&mut self.is_linked) && end.status == Some(0);
        if end.ran >= QUICK_MAX || was_told_to {
            self.failures = 0;
            return Verdict::StartAt(now);
        }
        self.failures = self.failures.saturating_add(1);
        if !self.ever_linked && self.failures >= FIRST_STARTS_MAX {
            return Verdict::GiveUp;
        }
        Verdict::StartAt(now + back_off(self.failures))
    }
}

/// The pause after this many quick ends in a row.
fn back_off(failures: u32) -> Duration {
    match failures {
        0..=2 => Duration::ZERO,
        more => Backoff { first: PAUSE_MIN, max: PAUSE_MAX }.pause(more - 3),
    }
}

/// A data plane that ran at least this long did not fail to start.
pub const QUICK_MAX: Duration = Duration::from_secs(10);
/// The pause after the third quick end in a row; each further one doubles it.
pub const PAUSE_MIN: Duration = Duration::from_millis(250);
pub const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Starts of a data plane that never came up.
pub const FIRST_STARTS_MAX: u32 = 3;
/// The exit status of a configuration error (sysexits.h).
const EX_CONFIG: i32 = 78;

#[cfg(test)]
mod tests {
    use super::*;

    const KILLED: End = End { ran: Duration::from_secs(60), status: None };
    const QUICK: End = End { ran: Duration::from_millis(1), status: Some(1) };

    #[test]
    fn a_data_plane_that_served_is_replaced_at_once() {
        let (mut supervisor, now) = (RestartPolicy::default(), Instant::now());
        supervisor.linked();
        for _ in 0..9 {
            assert_eq!(supervisor.ended(now, KILLED), Verdict::StartAt(now));
        }
    }

    #[test]
    fn quick_ends_in_a_row_are_followed_by_growing_pauses() {
        let (mut supervisor, now) = (RestartPolicy::default(), Instant::now());
        supervisor.linked();
        let pauses: Vec<_> = (0..5)
            .map(|_| match supervisor.ended(now, QUICK) {
                Verdict::StartAt(at) => (at - now).as_millis(),
                Verdict::GiveUp => panic!("gave up"),
            })
            .collect();
        assert_eq!(pauses, [0, 0, 250, 500, 1_000]);
        assert_eq!(back_off(40), PAUSE_MAX);
        supervisor.ended(now, KILLED);
        assert_eq!(supervisor.ended(now, QUICK), Verdict::StartAt(now));
    }

    #[test]
    fn one_that_was_drained_is_replaced_at_once_however_often() {
        let (mut supervisor, now) = (RestartPolicy::default(), Instant::now());
        for _ in 0..9 {
            supervisor.linked();
            assert_eq!(supervisor.ended(now, End { status: Some(0), ..QUICK }), Verdict::StartAt(now));
        }
        // It ends by itself before it has served.
        let verdicts = [(); 3].map(|()| supervisor.ended(now, End { status: Some(0), ..QUICK }));
        assert_eq!(verdicts[2], Verdict::StartAt(now + PAUSE_MIN));
    }

    #[test]
    fn one_that_never_comes_up_is_given_up() {
        let (mut supervisor, now) = (RestartPolicy::default(), Instant::now());
        assert_eq!(supervisor.ended(now, QUICK), Verdict::StartAt(now));
        assert_eq!(supervisor.ended(now, QUICK), Verdict::StartAt(now));
        assert_eq!(supervisor.ended(now, QUICK), Verdict::GiveUp);
        let config = End { status: Some(78), ..QUICK };
        assert_eq!(RestartPolicy::default().ended(now, config), Verdict::GiveUp);
    }
}

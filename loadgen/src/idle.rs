//! Idle sessions. With churn, the oldest ones are closed and opened again at a fixed rate.

use crate::client::{Result, fault};
use crate::outbox::Outbox;
use crate::schedule::Schedule;
use crate::tally::Tally;
use crate::workload::{Phases, Turn, Workload};
use codec::wamp::{Serializer, decode};

#[derive(Debug)]
pub struct Idle {
    serializer: Serializer,
    /// When the renewal of each session was due, while it is in progress. Set-up time counts from then.
    renewal_due_ns: Vec<Option<u64>>,
    /// Sessions renewed per second, or zero.
    churn_rate: f64,
    schedule: Option<Schedule>,
    tally: Tally,
}

impl Idle {
    pub fn new(connections: usize, serializer: Serializer, churn_rate: f64) -> Self {
        let renewal_due_ns = vec![None; connections];
        Self { serializer, renewal_due_ns, churn_rate, schedule: None, tally: Tally::default() }
    }
}

impl Workload for Idle {
    fn start(&mut self, phases: Phases) {
        self.tally.phases = phases;
        if self.churn_rate > 0.0 && !self.renewal_due_ns.is_empty() {
            self.schedule = Some(Schedule::new(phases.start_ns, self.churn_rate));
        }
    }

    fn ready(&mut self, connection: usize, now_ns: u64) {
        let Some(due_ns) = self.renewal_due_ns[connection].take() else { return };
        self.tally.in_flight -= 1;
        self.tally.deliver(due_ns, now_ns);
    }

    fn message(&mut self, _: usize, message: &[u8], _: u64, _: &mut Outbox) -> Result {
        Err(fault(decode(self.serializer, message)?, "nothing in an idle session"))
    }

    fn turn(&mut self, turn: Turn, outbox: &mut Outbox) -> Option<u64> {
        if !turn.sending {
            return None;
        }
        loop {
            let schedule = self.schedule.as_mut()?;
            let due_ns = schedule.due_ns();
            let connection = (schedule.index() % self.renewal_due_ns.len() as u64) as usize;
            if due_ns > turn.now_ns {
                return Some(due_ns);
            }
            if self.renewal_due_ns[connection].is_some() {
                return None;
            }
            schedule.advance();
            self.renewal_due_ns[connection] = Some(due_ns);
            self.tally.in_flight += 1;
            self.tally.sent += 1;
            outbox.renewals.push(connection as u32);
        }
    }

    fn tally(&self) -> &Tally {
        &self.tally
    }

    fn finish(&mut self) -> Tally {
        self.renewal_due_ns.fill(None);
        self.tally.lost = self.tally.in_flight;
        std::mem::take(&mut self.tally)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(connections: usize, churn_rate: f64) -> Idle {
        let mut idle = Idle::new(connections, Serializer::Json, churn_rate);
        idle.start(Phases { start_ns: 0, measure_ns: 0, end_ns: u64::MAX });
        idle
    }

    #[test]
    fn churn_renews_the_oldest_session_and_waits_for_it() {
        let (mut idle, mut outbox) = (started(2, 1e6), Outbox::default());
        let turn =
            |idle: &mut Idle, outbox: &mut Outbox, now_ns| idle.turn(Turn { now_ns, sending: true }, outbox);
        assert_eq!(turn(&mut idle, &mut outbox, 3_500), None, "both are being renewed");
        assert_eq!(outbox.renewals, [0, 1]);
        idle.ready(0, 4_000);
        assert_eq!(idle.tally().in_flight, 1);
        let latency_ns = idle.tally().latency.max();
        // The histogram is accurate to three digits.
        assert!((4_000..4_010).contains(&latency_ns), "from its due time 0: {latency_ns}");
        turn(&mut idle, &mut outbox, 4_000);
        assert_eq!(outbox.renewals, [0, 1, 0]);
    }

    #[test]
    fn without_churn_no_session_is_renewed() {
        let mut idle = started(3, 0.0);
        assert_eq!(idle.turn(Turn { now_ns: u64::MAX, sending: true }, &mut Outbox::default()), None);
        assert!(idle.finish().is_clean());
    }
}

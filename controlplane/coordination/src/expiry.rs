//! Runs the replicated timers on this node's steady clock.
//!
//! Every node counts from the moment it sees a timer start, so a new leader knows the time left and no timer
//! ends early. Only the leader proposes expiries. It also logs the elapsed time now and then, so that long
//! timers do not begin anew when nodes restart.

use crate::backlog::Backlog;
use crate::context::{Context, Service};
use crate::ledger::{Notice, Timed};
use crate::state::{Command, Ruling};
use crate::values::Outcome;
use base::deadlines::Deadlines;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Expiry {
    /// The index of each timer's start, and its end.
    timers: BTreeMap<Timed, (u64, Instant)>,
    running: Deadlines<Timed>,
    expired: Backlog<(Timed, u64)>,
    is_leader: bool,
    /// The index and moment from which the leader measures elapsed time.
    measuring: Option<(u64, Instant)>,
}

impl Service for Expiry {
    fn done(&mut self, cx: &mut Context, tag: u64, outcome: Outcome) {
        match tag {
            EXPIRE => self.expired.done(cx.now, outcome.is_ok()),
            _ => self.measuring = None,
        }
    }

    fn notice(&mut self, cx: &mut Context, notice: &Notice) {
        match notice {
            Notice::Timer(timed) => self.track(cx, timed),
            Notice::Reset => {
                let known: Vec<_> = self.timers.keys().cloned().collect();
                known.iter().chain(cx.state.ledger.timers().keys()).for_each(|timed| self.track(cx, timed));
            }
            _ => {}
        }
    }

    fn flush(&mut self, cx: &mut Context) {
        self.is_leader = cx.leading.is_some();
        self.measuring.take_if(|_| !self.is_leader || self.timers.is_empty());
        let Some(term) = cx.leading else { return };
        while let Some((timed, ())) = self.running.pop_due(cx.now) {
            let (started_at, _) = self.timers[&timed];
            self.expired.add((timed, started_at));
        }
        if let Some(timers) = self.expired.batch(cx.now) {
            cx.propose(EXPIRE, Command::Ruling { term, ruling: Ruling::Expire(timers) });
        }
        if let Some((since, from)) = self.measuring.take_if(|(_, from)| *from + AGE_INTERVAL <= cx.now) {
            let elapsed_ms = (cx.now - from).as_millis() as u64;
            cx.propose(AGE, Command::Ruling { term, ruling: Ruling::Age { since, elapsed_ms } });
        }
        if !self.timers.is_empty() {
            self.measuring.get_or_insert((cx.state.index(), cx.now));
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let end = self.running.earliest();
        let aging = self.measuring.map(|(_, from)| from + AGE_INTERVAL);
        [end, aging, self.expired.deadline()].into_iter().flatten().min().filter(|_| self.is_leader)
    }
}

impl Expiry {
    fn track(&mut self, cx: &Context, timed: &Timed) {
        let timer = cx.state.ledger.timers().get(timed);
        if timer.map(|timer| timer.started_at) == self.timers.get(timed).map(|(started_at, _)| *started_at) {
            return;
        }
        if let Some((started_at, end)) = self.timers.remove(timed) {
            self.running.remove(end, timed.clone());
            self.expired.remove(&(timed.clone(), started_at));
        }
        if let Some(timer) = timer {
            let end = cx.now + Duration::from_millis(timer.left_ms);
            self.timers.insert(timed.clone(), (timer.started_at, end));
            self.running.insert(end, timed.clone());
        }
    }
}

const EXPIRE: u64 = 0;
const AGE: u64 = 1;

const AGE_INTERVAL: Duration = Duration::from_secs(30);

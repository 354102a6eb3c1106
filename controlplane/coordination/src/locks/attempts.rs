//! This node's attempts to acquire locks, from the call until the lock is given up.
//!
//! ```text
//! Asking ─▶ Waiting ─▶ Accepting ─▶ Holding
//!    └────────────────────────────────▲
//! ```
//! Invariant: a bid of this node that has no attempt is withdrawn. So a cancelled call, a time-out and a lost
//! answer all just drop the attempt, whenever its command is applied.

use crate::backlog::Backlog;
use crate::context::Context;
use crate::locks::table::{denied, stale};
use crate::values::{Holder, LockId, Loss, Outcome, Refusal, STALE_TOKEN, Ticket, UNAVAILABLE};
use base::deadlines::Deadlines;
use model::coordination::LOCK_LOST;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Attempts {
    attempts: BTreeMap<Ticket, Attempt>,
    deadlines: Deadlines<Ticket>,
    pub withdrawals: Backlog<(LockId, Ticket)>,
}

struct Attempt {
    lock: LockId,
    phase: Phase,
    /// The end of the wait, or of the time to live.
    deadline: Option<Instant>,
}

enum Phase {
    Asking { wait_until: Instant },
    Waiting,
    Accepting,
    Holding { holder: Holder, token: u64 },
}

impl Attempts {
    pub fn is_empty(&self) -> bool {
        self.attempts.is_empty()
    }

    /// The number of a ticket is the id of its call.
    pub fn begin(&mut self, ticket: Ticket, lock: LockId, wait_until: Instant) {
        self.attempts.insert(ticket, Attempt { lock, phase: Phase::Asking { wait_until }, deadline: None });
    }

    /// Takes over the locks that sessions got before the control plane restarted.
    pub fn adopt(&mut self, cx: &Context) {
        for (id, lock) in cx.state.locks.all() {
            let ticket = lock.owner.ticket;
            let is_inherited = ticket.node == cx.node && ticket.boot != cx.boot && lock.is_accepted;
            if let (true, Some(holder)) = (is_inherited, &lock.owner.holder) {
                let phase = Phase::Holding { holder: holder.clone(), token: lock.token };
                self.attempts.insert(ticket, Attempt { lock: id.clone(), phase, deadline: None });
            }
        }
    }

    pub fn bids(&self) -> impl Iterator<Item = (&LockId, Ticket)> {
        self.attempts.iter().map(|(ticket, attempt)| (&attempt.lock, *ticket))
    }

    /// Compares a bid with the state. Returns the token of a grant that must be accepted now.
    pub fn review(
        &mut self,
        cx: &mut Context,
        id: &LockId,
        ticket: Ticket,
        loss: Option<Loss>,
    ) -> Option<u64> {
        let lock = cx.state.locks.all().get(id).filter(|lock| lock.has(ticket));
        match (self.attempts.get(&ticket).map(|attempt| &attempt.phase), lock) {
            (None, Some(_)) => self.withdrawals.add((id.clone(), ticket)),
            (Some(Phase::Waiting), Some(lock)) if lock.owner.ticket == ticket => {
                self.enter(ticket, Phase::Accepting, None);
                return Some(lock.token);
            }
            (Some(Phase::Waiting | Phase::Holding { .. }), None) => self.end(cx, ticket, loss),
            _ => {}
        }
        None
    }

    /// Handles the outcome of acquiring or accepting, proposed at `sent`.
    pub fn answered(&mut self, cx: &mut Context, ticket: Ticket, sent: Instant, outcome: Outcome) {
        let Some(attempt) = self.attempts.get(&ticket) else { return };
        match (&outcome, &attempt.phase) {
            (Ok(result), &Phase::Asking { wait_until }) if result.is_null() => {
                return self.enter(ticket, Phase::Waiting, Some(wait_until));
            }
            (Ok(result), _) if result["acquired"] == true => {
                if !self.hold(cx, ticket, sent) {
                    return self.end(cx, ticket, None);
                }
            }
            (Err(refusal), _) if refusal.is(STALE_TOKEN) => return self.end(cx, ticket, None),
            _ => self.abandon(cx, ticket),
        }
        cx.reply(ticket.number, outcome);
    }

    /// The time to live counts from before the proposal, so it ends here earlier than on any leader.
    pub fn refreshed(&mut self, cx: &Context, id: &LockId, sent: Instant, result: Value) -> Outcome {
        let lock = cx.state.locks.all().get(id).filter(|lock| result["token"] == lock.token);
        let owner = &lock.ok_or_else(|| stale(id))?.owner;
        if owner.holder.is_some() {
            let earlier = self.attempts.get(&owner.ticket).ok_or_else(|| stale(id))?.deadline;
            let until = result["ttl_ms"].as_u64().map(|ttl_ms| sent + Duration::from_millis(ttl_ms));
            self.schedule(owner.ticket, earlier.max(until));
        }
        Ok(result)
    }

    pub fn cut_off(&mut self, cx: &mut Context) {
        // The others await an answer of the core, which has its own time-out.
        self.cut_off_where(cx, |phase| matches!(phase, Phase::Waiting | Phase::Holding { .. }));
    }

    /// Ends the locks of these sessions, and tells them.
    pub fn take_from(&mut self, cx: &mut Context, holders: &BTreeSet<Holder>) {
        let is_theirs =
            |phase: &Phase| matches!(phase, Phase::Holding { holder, .. } if holders.contains(holder));
        self.cut_off_where(cx, is_theirs);
    }

    fn cut_off_where(&mut self, cx: &mut Context, is_meant: impl Fn(&Phase) -> bool) {
        let meant = self.attempts.iter().filter(|(_, attempt)| is_meant(&attempt.phase));
        for ticket in meant.map(|(ticket, _)| *ticket).collect::<Vec<_>>() {
            self.end(cx, ticket, Some(Loss::CutOff));
        }
    }

    pub fn timeout(&mut self, cx: &mut Context) {
        while let Some(&ticket) = self.deadlines.peek_due(cx.now) {
            if let Attempt { lock, phase: Phase::Waiting, .. } = &self.attempts[&ticket] {
                cx.reply(ticket.number, Ok(denied(cx.state.locks.all().get(lock))));
                self.abandon(cx, ticket);
            } else {
                self.end(cx, ticket, Some(Loss::Expired));
            }
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.deadlines.earliest().into_iter().chain(self.withdrawals.deadline()).min()
    }

    /// Drops an attempt without telling its caller.
    pub fn abandon(&mut self, cx: &Context, ticket: Ticket) {
        self.schedule(ticket, None);
        let Some(Attempt { lock: id, .. }) = self.attempts.remove(&ticket) else { return };
        if cx.state.locks.all().get(&id).is_some_and(|lock| lock.has(ticket)) {
            self.withdrawals.add((id, ticket));
        }
    }

    /// Returns false if the grant has ended already.
    fn hold(&mut self, cx: &Context, ticket: Ticket, sent: Instant) -> bool {
        let lock = cx.state.locks.all().get(&self.attempts[&ticket].lock);
        let Some(lock) = lock.filter(|lock| lock.owner.ticket == ticket) else { return false };
        let until = lock.owner.ttl_ms.map(|ttl_ms| sent + Duration::from_millis(ttl_ms));
        if until.is_some_and(|until| until <= cx.now) {
            return false;
        }
        match lock.owner.holder.clone() {
            Some(holder) => self.enter(ticket, Phase::Holding { holder, token: lock.token }, until),
            None => _ = self.attempts.remove(&ticket),
        }
        true
    }

    fn end(&mut self, cx: &mut Context, ticket: Ticket, loss: Option<Loss>) {
        let Attempt { lock, phase, .. } = &self.attempts[&ticket];
        match (phase, loss) {
            (Phase::Holding { holder, token }, Some(loss)) => tell_loss(cx, holder, &lock.name, *token, loss),
            (Phase::Holding { .. }, None) => {}
            (_, Some(Loss::CutOff)) => cx.reply(ticket.number, Err(out_of_contact())),
            _ => {
                let text = "the lock expired or was revoked before it could be handed over";
                cx.reply(ticket.number, Err(Refusal::new(UNAVAILABLE, text)));
            }
        }
        self.abandon(cx, ticket);
    }

    fn enter(&mut self, ticket: Ticket, phase: Phase, deadline: Option<Instant>) {
        self.schedule(ticket, deadline);
        self.attempts.entry(ticket).and_modify(|attempt| attempt.phase = phase);
    }

    fn schedule(&mut self, ticket: Ticket, deadline: Option<Instant>) {
        let Some(attempt) = self.attempts.get_mut(&ticket) else { return };
        self.deadlines.reschedule(ticket, std::mem::replace(&mut attempt.deadline, deadline), deadline);
    }
}

pub fn tell_loss(cx: &mut Context, holder: &Holder, name: &str, token: u64, loss: Loss) {
    cx.event(holder, LOCK_LOST, &json!({ "name": name, "token": token, "reason": loss }));
}

pub fn out_of_contact() -> Refusal {
    Refusal::new(UNAVAILABLE, "this node has lost contact with the consensus core; the lock is not acquired")
}

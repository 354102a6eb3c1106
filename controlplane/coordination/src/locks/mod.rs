//! Locks with fencing tokens.
//!
//! A node holds locks under a lease. An answer of the core that finds the node unsuspected renews the lease,
//! counted from the request. Any suspicion begins after that request, and its grace period is longer than the
//! lease. So a node that is cut off tells its holders before the leader passes their locks on.

mod attempts;
mod procedures;
pub mod table;

use crate::context::{Context, Service};
use crate::ledger::{LEASE_MS, Notice};
use crate::state::Command;
use crate::values::{Call, Holder, LockId, Loss, Outcome, Refusal, Ticket};
use attempts::{Attempts, out_of_contact, tell_loss};
use procedures::{Procedure, Query};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use table::LockCommand;

#[derive(Default)]
pub struct Locks {
    attempts: Attempts,
    /// By tag: when each request to the core was made, and why.
    requests: BTreeMap<u64, (Instant, Purpose)>,
    last_tag: u64,
    lease_until: Option<Instant>,
    probe_at: Option<Instant>,
    has_adopted: bool,
}

enum Purpose {
    Bid(LockId, Ticket),
    Refresh(u64, LockId),
    Release(u64),
    Read(u64, Query),
    Withdraw,
    Probe,
}

impl Service for Locks {
    fn call(&mut self, cx: &mut Context, id: u64, call: &Call) -> Result<(), Refusal> {
        let ticket = ticket(cx, id);
        match Procedure::parse(call, cx.holder(call), ticket)? {
            Procedure::Acquire { lock, bid, wait_ms } => {
                self.attempts.begin(ticket, lock.clone(), cx.now + Duration::from_millis(wait_ms));
                let purpose = Purpose::Bid(lock.clone(), ticket);
                self.propose(cx, purpose, LockCommand::Acquire { lock, bid, waits: wait_ms > 0 });
            }
            Procedure::Refresh { lock, proof, ttl_ms } => {
                let purpose = Purpose::Refresh(id, lock.clone());
                self.propose(cx, purpose, LockCommand::Refresh { lock, proof, ttl_ms });
            }
            Procedure::Release(command) => self.propose(cx, Purpose::Release(id), command),
            Procedure::Read(query) => {
                let freshness = call.freshness()?;
                cx.read(self.tag(cx.now, Purpose::Read(id, query)), freshness);
            }
        }
        Ok(())
    }

    fn cancel(&mut self, cx: &mut Context, id: u64) {
        self.attempts.abandon(cx, ticket(cx, id));
    }

    fn done(&mut self, cx: &mut Context, tag: u64, outcome: Outcome) {
        let Some((sent, purpose)) = self.requests.remove(&tag) else { return };
        let proves_contact = outcome.is_ok() && !matches!(purpose, Purpose::Read(..));
        if proves_contact && !cx.state.ledger.is_suspect(cx.node) {
            self.lease_until = self.lease_until.max(Some(sent + LEASE));
        }
        match purpose {
            Purpose::Bid(lock, ticket) => {
                let has_lease = self.lease_until.is_some_and(|until| cx.now < until);
                let outcome =
                    outcome.and_then(|result| has_lease.then_some(result).ok_or_else(out_of_contact));
                let is_queued = outcome.as_ref().is_ok_and(Value::is_null);
                self.attempts.answered(cx, ticket, sent, outcome);
                if is_queued {
                    self.review(cx, &lock, ticket, None);
                }
            }
            Purpose::Refresh(id, lock) => {
                let outcome = outcome.and_then(|result| self.attempts.refreshed(cx, &lock, sent, result));
                cx.reply(id, outcome);
            }
            Purpose::Release(id) => cx.reply(id, outcome),
            Purpose::Read(id, query) => {
                cx.reply(id, outcome.map(|_| query.answer(&cx.state.locks, cx.state.index())));
            }
            Purpose::Withdraw => self.attempts.withdrawals.done(cx.now, outcome.is_ok()),
            Purpose::Probe => {}
        }
    }

    fn notice(&mut self, cx: &mut Context, notice: &Notice) {
        match notice {
            Notice::Lock { lock, ticket, loss } if ticket.node == cx.node => {
                self.review(cx, lock, *ticket, *loss)
            }
            Notice::Reset => self.reset(cx),
            _ => {}
        }
    }

    fn sessions_hung(&mut self, cx: &mut Context, holders: &BTreeSet<Holder>) {
        self.attempts.take_from(cx, holders);
    }

    /// Repeats the losses that sessions may have missed while the planes were apart.
    fn data_plane(&mut self, cx: &mut Context) {
        for lost in cx.state.locks.losses().filter(|_| self.has_adopted) {
            tell_loss(cx, &lost.holder, &lost.name, lost.token, lost.loss);
        }
    }

    fn flush(&mut self, cx: &mut Context) {
        if self.lease_until.take_if(|until| *until <= cx.now).is_some() {
            self.attempts.cut_off(cx);
        }
        self.attempts.timeout(cx);
        if let Some(bids) = self.attempts.withdrawals.batch(cx.now) {
            self.propose(cx, Purpose::Withdraw, LockCommand::Withdraw(bids));
        }
        if self.attempts.is_empty() {
            self.probe_at = None;
        } else if *self.probe_at.get_or_insert(cx.now + PROBE_INTERVAL) <= cx.now {
            self.probe_at = Some(cx.now + PROBE_INTERVAL);
            cx.barrier(self.tag(cx.now, Purpose::Probe));
        }
    }

    fn deadline(&self) -> Option<Instant> {
        [self.attempts.deadline(), self.lease_until, self.probe_at].into_iter().flatten().min()
    }
}

impl Locks {
    fn reset(&mut self, cx: &mut Context) {
        if !self.has_adopted {
            self.has_adopted = true;
            self.attempts.adopt(cx);
            if !self.attempts.is_empty() {
                (self.lease_until, self.probe_at) = (Some(cx.now + FIRST_LEASE), Some(cx.now));
            }
            self.data_plane(cx);
        }
        let bids = cx.state.locks.bids_of(cx.node).chain(self.attempts.bids());
        for (lock, ticket) in bids.map(|(lock, ticket)| (lock.clone(), ticket)).collect::<BTreeSet<_>>() {
            self.review(cx, &lock, ticket, Some(Loss::Revoked));
        }
    }

    fn review(&mut self, cx: &mut Context, lock: &LockId, ticket: Ticket, loss: Option<Loss>) {
        if let Some(token) = self.attempts.review(cx, lock, ticket, loss) {
            let accept = LockCommand::Accept { lock: lock.clone(), token };
            self.propose(cx, Purpose::Bid(lock.clone(), ticket), accept);
        }
    }

    fn propose(&mut self, cx: &mut Context, purpose: Purpose, command: LockCommand) {
        cx.propose(self.tag(cx.now, purpose), Command::Lock(command));
    }

    fn tag(&mut self, now: Instant, purpose: Purpose) -> u64 {
        self.last_tag += 1;
        self.requests.insert(self.last_tag, (now, purpose));
        self.last_tag
    }
}

fn ticket(cx: &Context, call: u64) -> Ticket {
    Ticket { node: cx.node, boot: cx.boot, number: call }
}

const LEASE: Duration = Duration::from_millis(LEASE_MS);
/// The time that a restarted node has to renew the lease of inherited locks.
const FIRST_LEASE: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

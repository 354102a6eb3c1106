//! Releases the holdings of sessions that have ended and of nodes that have died.
//!
//! Each node compares its holders in the state with its live sessions. That also covers a grant that is
//! applied after its session ended, a replaced data plane and a restart of the control plane.
//!
//! The leader marks a node that it cannot reach as suspect, which starts a grace period. A suspect that still
//! reaches the core objects. Healthy nodes write nothing.

use crate::coordination::backlog::Backlog;
use crate::coordination::context::{Context, Service};
use crate::coordination::ledger::Notice;
use crate::coordination::state::{Command, Ruling};
use crate::coordination::values::{Holder, Outcome};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Holders {
    ended: Backlog<Holder>,
    objection: Backlog<()>,
    /// The leader raises no further suspicion until then.
    paused_until: Option<Instant>,
}

impl Service for Holders {
    fn done(&mut self, cx: &mut Context, tag: u64, outcome: Outcome) {
        match tag {
            ENDED => self.ended.done(cx.now, outcome.is_ok()),
            OBJECTION => self.objection.done(cx.now, outcome.is_ok()),
            _ => {}
        }
    }

    fn notice(&mut self, cx: &mut Context, notice: &Notice) {
        match notice {
            Notice::Reset => self.data_plane(cx),
            Notice::Enrolled(holder) if cx.has_ended(holder) => self.ended.add(holder.clone()),
            _ => {}
        }
    }

    fn session_ended(&mut self, cx: &mut Context, holder: &Holder) {
        if cx.state.ledger.is_enrolled(holder) {
            self.ended.add(holder.clone());
        }
    }

    fn data_plane(&mut self, cx: &mut Context) {
        for holder in cx.state.ledger.holders_of(cx.node).filter(|holder| cx.has_ended(holder)) {
            self.ended.add(holder.clone());
        }
    }

    fn flush(&mut self, cx: &mut Context) {
        if let Some(holders) = self.ended.batch(cx.now) {
            cx.propose(ENDED, Command::Ended(holders));
        }
        self.object(cx);
        self.suspect(cx);
    }

    fn deadline(&self) -> Option<Instant> {
        [self.ended.deadline(), self.objection.deadline(), self.paused_until].into_iter().flatten().min()
    }
}

impl Holders {
    fn object(&mut self, cx: &mut Context) {
        if cx.state.ledger.is_suspect(cx.node) {
            self.objection.add(());
        } else {
            self.objection.remove(&());
        }
        if self.objection.batch(cx.now).is_some() {
            cx.propose(OBJECTION, Command::Present(cx.node));
        }
    }

    fn suspect(&mut self, cx: &mut Context) {
        self.paused_until.take_if(|until| *until <= cx.now);
        let (Some(term), None) = (cx.leading, self.paused_until) else { return };
        let ledger = &cx.state.ledger;
        for node in ledger.nodes() {
            let is_reachable = node == cx.node || (cx.links.contains(&node) && cx.alive.contains(&node));
            if !is_reachable && !ledger.is_suspect(node) {
                cx.propose(SUSPICION, Command::Ruling { term, ruling: Ruling::Suspect(node) });
                self.paused_until = Some(cx.now + SUSPICION_PAUSE);
            }
        }
    }
}

const ENDED: u64 = 0;
const OBJECTION: u64 = 1;
const SUSPICION: u64 = 2;

const SUSPICION_PAUSE: Duration = Duration::from_secs(1);

//! Releases the holdings of sessions that have ended or hang, and of nodes that have died.
//!
//! Each node compares its holders in the state with its live sessions. That also covers a grant that is
//! applied after its session ended, a replaced data plane and a restart of the control plane.
//!
//! The leader marks a node that it cannot reach as suspect, which starts a grace period. A suspect that still
//! reaches the core objects. Healthy nodes write nothing.

use crate::backlog::Backlog;
use crate::context::{Context, Service};
use crate::ledger::Notice;
use crate::state::{Command, Ruling};
use crate::values::{Holder, Outcome, Refusal, UNAVAILABLE};
use std::collections::BTreeSet;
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

    fn sessions_hung(&mut self, cx: &mut Context, holders: &BTreeSet<Holder>) {
        holders.iter().for_each(|holder| self.session_ended(cx, holder));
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
    /// A session that has hung must wait for the release of its holdings, which would take new ones too.
    pub fn require_released(&self, holder: Option<&Holder>) -> Result<(), Refusal> {
        if holder.is_some_and(|holder| self.ended.contains(holder)) {
            let text = "this node's data plane hung, and the session's locks and names are being released";
            return Err(Refusal::new(UNAVAILABLE, text));
        }
        Ok(())
    }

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

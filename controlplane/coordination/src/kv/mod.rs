//! The store `raft`: writes go through the log, reads and watches use this node's copy of the state.

pub mod history;
pub(super) mod procedures;
pub mod table;
mod watches;

use crate::arguments::Freshness;
use crate::context::{Context, Service};
use crate::ledger::Notice;
use crate::state::Command;
use crate::values::{Call, Outcome, Refusal, UNAVAILABLE};
use procedures::Procedure;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use watches::Watches;

/// The tags of its requests are the ids of their calls.
#[derive(Default)]
pub struct Kv {
    /// Reads and watches that wait for the state to be current.
    waiting: BTreeMap<u64, Procedure>,
    watches: Watches,
    /// Watches end at this time unless a leader is found: silence must not look like "no change".
    leader_due: Option<Instant>,
}

impl Service for Kv {
    fn call(&mut self, cx: &mut Context, id: u64, call: &Call) -> Result<(), Refusal> {
        let procedure = Procedure::parse(call)?;
        let freshness = match procedure {
            Procedure::Write(transaction) => {
                cx.propose(id, Command::Kv(transaction));
                return Ok(());
            }
            Procedure::Read(..) => call.freshness()?,
            Procedure::Watch { .. } => Freshness { is_local: false, revision_min: 0 },
        };
        self.waiting.insert(id, procedure);
        cx.read(id, freshness);
        Ok(())
    }

    fn cancel(&mut self, _: &mut Context, id: u64) {
        self.waiting.remove(&id);
        self.watches.remove(id);
    }

    fn done(&mut self, cx: &mut Context, id: u64, outcome: Outcome) {
        let revision = cx.state.index();
        match self.waiting.remove(&id).filter(|_| outcome.is_ok()) {
            Some(Procedure::Read(space, query)) => cx.reply(id, query.answer(&cx.state.kv, &space, revision)),
            Some(Procedure::Watch { watch, after }) => {
                if let Err(refusal) = self.watches.add(cx, id, watch, after.unwrap_or(revision)) {
                    cx.reply(id, Err(refusal));
                }
            }
            _ => cx.reply(id, outcome),
        }
    }

    fn notice(&mut self, cx: &mut Context, notice: &Notice) {
        match notice {
            Notice::Keys | Notice::Reset => self.watches.tell(cx),
            Notice::Purged(realm) => self.watches.end_realm(cx, realm),
            _ => {}
        }
    }

    fn flush(&mut self, cx: &mut Context) {
        if cx.has_leader || self.watches.is_empty() {
            self.leader_due = None;
        } else if *self.leader_due.get_or_insert(cx.now + LEADERLESS_MAX) <= cx.now {
            self.leader_due = None;
            let text =
                "this node has lost contact with the consensus core: watch again after the last revision";
            self.watches.end_all(cx, &Refusal::new(UNAVAILABLE, text));
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.leader_due
    }
}

const LEADERLESS_MAX: Duration = Duration::from_secs(10);

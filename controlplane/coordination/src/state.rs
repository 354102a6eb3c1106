//! The replicated state and its commands.
//!
//! Invariant: the state depends on the log alone. It reads no clock and no configuration, and all its maps
//! are ordered, so equal logs give equal snapshots.

use crate::kv::table::{KeyTable, Transaction};
use crate::ledger::{GRACE_MS, Ledger, Notice, Timed};
use crate::locks::table::{LockCommand, LockTable};
use crate::names::table::{NameCommand, NameTable};
use crate::tail::{Position, Tail};
use crate::values::{Holder, Loss, Outcome, Refusal, decode, encode, node_id};
use base::ids::NodeId;
use consensus::{BadSnapshot, StateMachine};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

#[derive(Default, Serialize, Deserialize)]
pub struct State {
    pub ledger: Ledger,
    pub locks: LockTable,
    pub kv: KeyTable,
    pub names: NameTable,
    #[serde(skip)]
    pub(crate) tail: Tail,
}

/// An entry of the log. The names of variants and fields are stored.
#[derive(Serialize, Deserialize)]
pub enum Command {
    /// Changes the locks.
    Lock(LockCommand),
    /// Changes the keys of the `raft` store.
    Kv(Transaction),
    /// Changes the consistent and strong names.
    Name(NameCommand),
    /// A command with the time of its proposal.
    Stamped(u64, Box<Command>),
    /// Deletes all that a realm had at the stamp of its removal. It may come late, and more than once.
    Purge { realm: String, stamp: u64 },
    /// These sessions have ended.
    Ended(BTreeSet<Holder>),
    /// A suspect node still reaches the core.
    Present(#[serde(with = "node_id")] NodeId),
    /// Void in any other term: a deposed leader's view of time and of nodes decides nothing.
    Ruling { term: u64, ruling: Ruling },
}

/// A decision that the leader takes by its own clock and links.
#[derive(Serialize, Deserialize)]
pub enum Ruling {
    /// Starts the grace period of a node that the leader cannot reach.
    Suspect(#[serde(with = "node_id")] NodeId),
    /// Timers that have run out, each with the index of its start.
    Expire(BTreeSet<(Timed, u64)>),
    /// Takes elapsed time off the timers: see [`Ledger::age`].
    Age { since: u64, elapsed_ms: u64 },
}

/// The answer of the core to a command or barrier: the index of the state, and the outcome.
pub type Answer = (u64, Outcome);

impl State {
    pub fn index(&self) -> u64 {
        self.ledger.index
    }

    pub(crate) fn position(&self) -> Position {
        Position { index: self.ledger.index, term: self.ledger.term }
    }

    fn execute(&mut self, command: Command) -> Outcome {
        match command {
            Command::Lock(command) => return self.locks.apply(&mut self.ledger, command),
            Command::Kv(transaction) => {
                if let Some((lock, token)) = &transaction.guard {
                    self.locks.check(lock, *token)?;
                }
                return self.kv.apply(&mut self.ledger, transaction);
            }
            Command::Name(command) => return self.names.apply(&mut self.ledger, command),
            Command::Stamped(stamp, command) => {
                self.ledger.stamp = self.ledger.stamp.max(stamp);
                return self.execute(*command);
            }
            Command::Purge { realm, stamp } => {
                self.ledger.stamp = self.ledger.stamp.max(stamp);
                self.kv.purge(&mut self.ledger, &realm, stamp);
                self.locks.purge(&mut self.ledger, &realm, stamp);
                self.names.purge(&mut self.ledger, &realm, stamp);
            }
            Command::Ended(holders) => self.release(&holders),
            Command::Present(node) => self.ledger.enroll_node(node),
            Command::Ruling { term, ruling } if term == self.ledger.term => self.enforce(ruling),
            Command::Ruling { .. } => return Err(Refusal::invalid("the ruling is of an earlier term")),
        }
        Ok(Value::Null)
    }

    fn enforce(&mut self, ruling: Ruling) {
        match ruling {
            Ruling::Suspect(node) if self.ledger.is_suspect(node) => {}
            Ruling::Suspect(node) => self.ledger.start(Timed::Node(node), GRACE_MS),
            Ruling::Expire(timers) => {
                for (timed, started_at) in timers {
                    if self.ledger.timers().get(&timed).is_some_and(|timer| timer.started_at == started_at) {
                        self.ledger.stop(&timed);
                        self.expire(timed);
                    }
                }
            }
            Ruling::Age { since, elapsed_ms } => self.ledger.age(since, elapsed_ms),
        }
    }

    fn expire(&mut self, timed: Timed) {
        match timed {
            Timed::Node(node) => {
                self.locks.evict(&mut self.ledger, node);
                self.release(&self.ledger.holders_of(node).cloned().collect());
                self.ledger.remove_node(node);
            }
            Timed::Lock(lock) => self.locks.pass_on(&mut self.ledger, &lock, Some(Loss::Expired)),
            Timed::Name(id) => self.names.expire(&mut self.ledger, id),
            Timed::Key(space, key) => self.kv.expire(&mut self.ledger, &space, key),
        }
    }

    fn release(&mut self, gone: &BTreeSet<Holder>) {
        self.locks.release(&mut self.ledger, gone);
        self.names.release(&mut self.ledger, gone);
        gone.iter().for_each(|holder| self.ledger.remove_holder(holder));
    }
}

impl StateMachine for State {
    fn apply(&mut self, index: u64, term: u64, command: &[u8]) -> Vec<u8> {
        self.tail.push(self.position(), Position { index, term }, command);
        (self.ledger.index, self.ledger.term) = (index, term);
        self.ledger.stamp = self.ledger.stamp.saturating_add(1);
        let command = decode(command).ok_or_else(|| Refusal::invalid("the command is of an unknown format"));
        encode::<Answer>(&(index, command.and_then(|command| self.execute(command))))
    }

    /// The only query is the barrier: the asking node reads its own copy once that has reached the index.
    fn query(&self, _: &[u8]) -> Vec<u8> {
        encode::<Answer>(&(self.index(), Ok(Value::Null)))
    }

    fn snapshot(&self) -> Vec<u8> {
        encode(self)
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), BadSnapshot> {
        *self = decode(snapshot).ok_or(BadSnapshot)?;
        self.ledger.notify(Notice::Reset);
        Ok(())
    }

    fn recovered(&mut self, index: u64, term: u64) {
        (self.ledger.index, self.ledger.term, self.tail) = (index, term, Tail::default());
        self.kv.restart_history(index);
        self.ledger.notify(Notice::Reset);
    }
}

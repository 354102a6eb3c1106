//! Clients of names, locks and keys, the record of their calls, and its check.
//!
//! There is no IO here: the simulation and the real nodes of `tests/cluster` get the same load and the same
//! judge.

pub mod actor;
pub mod linear;

use linear::{Operation, Step};
use std::collections::BTreeMap;
use std::time::Duration;

/// Each object is one cell to the checker.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Object {
    Key(u64),
    /// Two keys that are written and read together.
    Pair,
    /// A key that is written once, so no later write hides its loss.
    Receipt(u64),
    Lock(u64),
    /// Even ones have the scope `consistent`, odd ones `strong`.
    Name(u64),
}

impl Object {
    pub fn name(self) -> String {
        match self {
            Self::Key(number) => format!("key{number}"),
            Self::Pair => "pair".to_owned(),
            Self::Receipt(number) => format!("receipt{number}"),
            Self::Lock(number) => format!("lock{number}"),
            Self::Name(number) => format!("name{number}"),
        }
    }
}

#[derive(Default, PartialEq, Debug)]
pub struct History {
    /// Calls by procedure and outcome.
    pub tally: BTreeMap<String, u64>,
    operations: BTreeMap<Object, Vec<Operation>>,
    /// The acquisitions of each lock and name, by token.
    grants: BTreeMap<Object, BTreeMap<u64, Operation>>,
    /// The tokens of the writes that each lock guarded, by revision.
    guarded: BTreeMap<Object, BTreeMap<u64, u64>>,
    wrong_answers: Vec<String>,
    value_last: u64,
}

impl History {
    pub fn objects(&self) -> Vec<Object> {
        self.operations.keys().copied().collect()
    }

    pub fn count(&mut self, event: impl Into<String>) {
        *self.tally.entry(event.into()).or_default() += 1;
    }

    /// Checks the history once all actors have ended.
    pub fn check(&self) -> Result<(), String> {
        if let Some(wrong) = self.wrong_answers.first() {
            return Err(wrong.clone());
        }
        for (object, operations) in &self.operations {
            linear::check(operations).map_err(|wrong| {
                format!("{object:?} is not linearizable at {wrong:?}, after\n{}", before(operations, wrong))
            })?;
        }
        for (object, grants) in &self.grants {
            let mut start_max = Duration::ZERO;
            for (token, grant) in grants {
                if grant.end < Some(start_max) {
                    return Err(format!("{object:?}: a lower token was granted after {token}"));
                }
                start_max = start_max.max(grant.start);
            }
        }
        match self.guarded.iter().find(|(_, tokens)| !tokens.values().is_sorted()) {
            Some((object, tokens)) => Err(format!("{object:?}: a stale token was accepted: {tokens:?}")),
            None => Ok(()),
        }
    }

    fn record(&mut self, object: Object, step: Step, start: Duration, end: Option<Duration>) {
        self.operations.entry(object).or_default().push(Operation { step, start, end });
    }

    fn grant(&mut self, object: Object, token: u64, grant: Operation) {
        if self.grants.entry(object).or_default().insert(token, grant).is_some() {
            self.wrong_answers.push(format!("{object:?}: the token {token} was granted twice"));
        }
    }

    fn fresh_value(&mut self) -> u64 {
        self.value_last += 1;
        self.value_last
    }
}

/// The last operations that started before `wrong` ended, without repeated steps.
fn before(operations: &[Operation], wrong: Operation) -> String {
    let mut earlier: Vec<_> = operations.iter().filter(|other| Some(other.start) <= wrong.end).collect();
    earlier.sort_by_key(|operation| operation.end.unwrap_or(operation.start));
    earlier.dedup_by_key(|operation| operation.step);
    let shown = &earlier[earlier.len().saturating_sub(OPERATIONS_SHOWN)..];
    shown.iter().map(|operation| format!("  {operation:?}")).collect::<Vec<_>>().join("\n")
}

const OPERATIONS_SHOWN: usize = 12;

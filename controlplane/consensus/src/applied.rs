//! The replicated state beside the machine's own, as of the last applied entry.

use crate::disk::Snapshot;
use crate::ledger::{Answers, Ledger};
use crate::roster::Roster;
use crate::status::Counters;
use crate::values::{Failure, StateMachine};
use crate::wire::{Blob, Checksum, Entry, Key, Payload, decode};
use base::binary::checksum;

#[derive(Default)]
pub struct Applied {
    pub index: u64,
    pub term: u64,
    pub roster: Roster,
    pub checksum: Option<Checksum>,
    ledger: Ledger,
    answers: Answers,
}

impl Applied {
    pub fn new(Snapshot { index, term, roster, ledger, .. }: Snapshot) -> Self {
        Self { index, term, roster, ledger, ..Self::default() }
    }

    pub fn ledger_era(&self) -> u64 {
        self.ledger.era()
    }

    /// Applies an entry, except for its roster. Returns the result if it holds a proposal.
    pub fn apply(
        &mut self,
        machine: &mut dyn StateMachine,
        counters: &mut Counters,
        entry: &Entry,
    ) -> Option<(Key, Result<Blob, Failure>)> {
        (self.index, self.term) = (entry.index, entry.term);
        match decode(&entry.data.0).filter(|_| !entry.is_roster)? {
            Payload::Check => {
                self.checksum = Some(Checksum { index: entry.index, sum: checksum(&machine.snapshot()) });
                None
            }
            Payload::Command(proposal) if self.ledger.admit(entry.index, &proposal) => {
                let answer = Blob::from(machine.apply(entry.index, entry.term, &proposal.command.0));
                counters.commands_applied += 1;
                self.answers.keep(proposal.key, answer.clone());
                Some((proposal.key, Ok(answer)))
            }
            Payload::Command(repeated) => {
                Some((repeated.key, self.answers.get(repeated.key).ok_or(Failure::Unknown)))
            }
        }
    }

    pub fn snapshot(&self, machine: &dyn StateMachine) -> Snapshot {
        let (roster, ledger) = (self.roster.clone(), self.ledger.clone());
        Snapshot { index: self.index, term: self.term, roster, ledger, state: machine.snapshot().into() }
    }
}

//! Builds a replica from the log, and salvages one whose partition has no other.

use crate::context::{Context, SharedLog};
use crate::ids::PartitionId;
use crate::log::{EntryId, HardState, LogError, Span};
use crate::machine::{Entry, Machine};
use crate::placement::Placement;
use crate::repairs::Repairs;
use crate::replica::Replica;
use crate::snapshot::State;
use consensus::engine::{self, MemberId};
use std::io;

pub enum Opened<M> {
    Sound(Box<Replica<M>>),
    Damaged(Box<Damaged>),
}

/// A replica that takes no part in Raft.
#[derive(Default)]
pub struct Damaged {
    /// Its member id and placement, for as long as its entries may be repaired. None: it must never vote.
    pub member: Option<(MemberId, Placement)>,
    pub repairs: Repairs,
    /// No other replica can have more.
    pub is_sole_voter: bool,
}

/// The entries after a snapshot, and the spans of those that are damaged.
fn entries(log: &mut SharedLog, id: PartitionId, after: u64) -> io::Result<(Vec<engine::Entry>, Vec<Span>)> {
    let stored = |index| log.replica(id.replica()).and_then(|it| it.entry(index).zip(it.term(index)));
    let (mut entries, mut damaged) = (Vec::new(), Vec::new());
    for (span, term) in (after + 1..).map_while(stored).collect::<Vec<_>>() {
        let mut data = Vec::new();
        match log.read(id.replica(), span, &mut data) {
            Ok(()) => {}
            Err(LogError::Disk(error)) => return Err(error),
            Err(_) => damaged.push(span),
        }
        let is_roster = Placement::from_entry(&data).is_some();
        entries.push(engine::Entry { index: span.index, term, is_roster, data: data.into() });
    }
    Ok((entries, damaged))
}

pub fn open<M: Machine>(cx: Context<'_>, id: PartitionId, seed: u64) -> io::Result<Opened<M>> {
    let mut log = cx.log();
    let Some((state, bytes)) = State::<M>::read(&mut log, id)? else {
        return Ok(Opened::Damaged(Box::default()));
    };
    let (entries, spans) = entries(&mut log, id, state.applied.index)?;
    let is_suspect = log.replica(id.replica()).is_none_or(|replica| replica.is_suspect());
    drop(log);
    if !is_suspect && spans.is_empty() {
        return Ok(Opened::Sound(Box::new(Replica::new(cx, id, (state, bytes), entries, seed))));
    }
    let changed = entries.iter().rev().find_map(|entry| Placement::from_entry(&entry.data.0));
    let placement = changed.unwrap_or(state.placement);
    let mut damaged = Damaged { is_sole_voter: placement.is_sole_voter(state.member), ..Damaged::default() };
    spans.into_iter().for_each(|span| damaged.repairs.want(cx.now, span));
    damaged.member = (!is_suspect).then_some((state.member, placement));
    Ok(Opened::Damaged(Box::new(damaged)))
}

/// Makes this node the only voter of a new generation, with all that its log has; that may be nothing. A lost
/// leader may have acknowledged any entry. `is_complete`: no other replica had further entries.
pub fn salvage<M: Machine>(
    cx: Context<'_>,
    id: PartitionId,
    mut is_complete: bool,
    rng: &mut fastrand::Rng,
) -> io::Result<Replica<M>> {
    let (mut log, member) = (cx.log(), rng.u64(1..));
    let (mut machine, mut last, known) = match State::<M>::read(&mut log, id)? {
        Some((state, _)) => (state.machine, state.applied, state.placement.generation),
        None => {
            log.create(id.replica());
            (M::new(id), EntryId::default(), 0)
        }
    };
    for engine::Entry { index, term, is_roster, data } in entries(&mut log, id, last.index)?.0 {
        match Entry::read(index, &data.0).filter(|_| !is_roster) {
            Some(mut entry) => {
                while !entry.commands.is_empty() {
                    machine.apply(&mut entry);
                }
            }
            None => is_complete &= is_roster || data.0.is_empty(),
        }
        last = EntryId { index, term };
    }
    let replica = log.replica(id.replica()).expect("it was read or created");
    let term = replica.hard_state().term.max(last.term) + 1;
    let applied = EntryId { index: replica.last().index.max(last.index) + 1, term };
    if !is_complete || replica.is_suspect() {
        machine.recovered(cx.wall_ms, rng.u64(..));
    }
    // The clock outranks generations that this node has not heard of, and chance separates simultaneous ones.
    let known = known.max(cx.peers.placement(id).map_or(0, |placement| placement.generation));
    let generation = cx.wall_ms.max((known >> 16) + 1) << 16 | u64::from(rng.u16(..));
    let state =
        State { member, placement: Placement::alone(generation, cx.peers.node, member), applied, machine };
    let bytes = state.prepare(id)(&mut log).map_err(io::Error::other)?;
    let hard = HardState { term, vote: 0, commit: applied.index };
    log.set_hard_state(id.replica(), hard).map_err(io::Error::other)?;
    log.trust(id.replica());
    drop(log);
    Ok(Replica::new(cx, id, (state, bytes), Vec::new(), rng.u64(..)))
}

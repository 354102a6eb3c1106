//! A linearizability checker for one cell: a key's value, or the holder of a lock or a name.
//!
//! It walks through the history and keeps every state that some order of the operations so far leads to
//! (Lowe, "Testing for linearizability", 2017). An operation without an end may take effect at any time after
//! its start, or never.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

pub type Cell = Option<u64>;

/// The meaning of a call and its answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    Is(Cell),
    IsNot(Cell),
    Set(Cell),
    /// From the first value to the second.
    Swap(Cell, Cell),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Operation {
    pub step: Step,
    pub start: Duration,
    /// `None`: the outcome is unknown.
    pub end: Option<Duration>,
}

/// Returns the first operation that no order explains. The cell starts empty.
pub fn check(operations: &[Operation]) -> Result<(), Operation> {
    let steps = merge_unseen(operations);
    let mut events = vec![];
    for (index, operation) in operations.iter().enumerate() {
        events.push((operation.start, false, index));
        events.extend(operation.end.map(|end| (end, true, index)));
    }
    events.sort_unstable();
    let (mut open, mut unknown, mut states) = (vec![], vec![], vec![State::default()]);
    for (_, is_end, index) in events {
        if is_end {
            states = explain(states, index, &open, &unknown, &steps);
            open.retain(|other| *other != index);
        } else if operations[index].end.is_some() {
            open.push(index);
        } else {
            unknown.push(index);
        }
        if states.is_empty() {
            return Err(operations[index]);
        }
    }
    Ok(())
}

#[derive(Clone, Default)]
struct State {
    cell: Cell,
    /// Open operations that have taken effect.
    early: BTreeSet<usize>,
    /// Operations of unknown outcome that have taken effect.
    spent: BTreeSet<usize>,
}

/// The states in which the operation `ending` has taken effect.
fn explain(from: Vec<State>, ending: usize, open: &[usize], unknown: &[usize], steps: &[Step]) -> Vec<State> {
    let (mut queue, mut explained) = (VecDeque::from(from), vec![]);
    let mut visited: BTreeMap<_, Vec<BTreeSet<usize>>> = BTreeMap::new();
    while let Some(mut state) = queue.pop_front() {
        // A read that fits loses nothing by taking effect at once.
        let fits = |index: &&usize| !steps[**index].is_write() && steps[**index].after(state.cell).is_some();
        state.early.extend(open.iter().filter(fits));
        // An equal state that has spent less can do all that this one can.
        let rivals = visited.entry((state.cell, state.early.clone())).or_default();
        if rivals.iter().any(|spent| spent.is_subset(&state.spent)) {
            continue;
        }
        rivals.push(state.spent.clone());
        if state.early.remove(&ending) {
            explained.push(state);
            continue;
        }
        for &index in open.iter().filter(|index| !state.early.contains(index)) {
            if let Some(cell) = steps[index].after(state.cell) {
                let mut next = State { cell, ..state.clone() };
                next.early.insert(index);
                queue.push_back(next);
            }
        }
        let mut tried = vec![];
        for &index in unknown.iter().filter(|index| !state.spent.contains(index)) {
            if let Some(cell) = steps[index].after(state.cell).filter(|_| !tried.contains(&steps[index])) {
                tried.push(steps[index]);
                let mut next = State { cell, ..state.clone() };
                next.spent.insert(index);
                queue.push_back(next);
            }
        }
    }
    explained.sort_by_key(|state| state.spent.len());
    explained
}

/// Replaces all values that no step compares with by one, which makes their writes interchangeable.
fn merge_unseen(operations: &[Operation]) -> Vec<Step> {
    let steps = || operations.iter().map(|operation| operation.step);
    let compared = |step| match step {
        Step::Is(cell) | Step::IsNot(cell) | Step::Swap(cell, _) => cell,
        Step::Set(_) => None,
    };
    let seen: BTreeSet<u64> = steps().filter_map(compared).collect();
    let merge = |cell: Cell| cell.map(|value| if seen.contains(&value) { value } else { u64::MAX });
    let merged = steps().map(|step| match step {
        Step::Set(to) => Step::Set(merge(to)),
        Step::Swap(from, to) => Step::Swap(from, merge(to)),
        read => read,
    });
    merged.collect()
}

impl Step {
    pub fn is_write(self) -> bool {
        matches!(self, Self::Set(_) | Self::Swap(..))
    }

    /// The cell after the step, if the step is possible.
    pub fn after(self, cell: Cell) -> Option<Cell> {
        match self {
            Self::Is(value) => (cell == value).then_some(cell),
            Self::IsNot(value) => (cell != value).then_some(cell),
            Self::Set(to) => Some(to),
            Self::Swap(from, to) => (cell == from).then_some(to),
        }
    }
}

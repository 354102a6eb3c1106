//! The checker itself is checked: by known histories, and against trying every order.

use history::linear::Step::{Is, IsNot, Set, Swap};
use history::linear::{Cell, Operation, Step, check};
use std::time::Duration;

fn operation((step, start, end): (Step, u64, Option<u64>)) -> Operation {
    Operation { step, start: Duration::from_secs(start), end: end.map(Duration::from_secs) }
}

fn passes<const N: usize>(history: [(Step, u64, Option<u64>); N]) -> bool {
    check(&history.map(operation)).is_ok()
}

#[test]
fn a_read_may_miss_a_write_only_while_they_overlap() {
    assert!(passes([(Set(Some(1)), 0, Some(3)), (Is(None), 2, Some(4))]));
    assert!(!passes([(Set(Some(1)), 0, Some(1)), (Is(None), 2, Some(4))]));
}

#[test]
fn a_write_of_unknown_outcome_takes_effect_at_most_once() {
    let (unknown, seen) = ((Set(Some(1)), 0, None), (Is(Some(1)), 7, Some(8)));
    assert!(passes([unknown, (Is(None), 1, Some(2))]));
    assert!(passes([unknown, (Set(Some(2)), 3, Some(4)), seen]));
    assert!(!passes([unknown, (Is(Some(1)), 1, Some(2)), (Set(Some(2)), 3, Some(4)), seen]));
}

#[test]
fn a_second_holder_needs_the_first_to_be_gone() {
    let (first, second) = ((Swap(None, Some(1)), 0, Some(1)), (Swap(None, Some(2)), 3, Some(4)));
    assert!(passes([first, second, (Swap(Some(1), None), 2, None)]));
    assert!(!passes([first, second, (Swap(Some(1), None), 5, None)]));
}

#[test]
fn the_checker_agrees_with_trying_every_order() {
    let (mut random, mut verdicts) = (fastrand::Rng::with_seed(1), [0; 2]);
    for _ in 0..5_000 {
        let history = [(); 7].map(|()| {
            let [one, other] = [(); 2].map(|()| random.u64(..4).checked_sub(1));
            let step = [Is(one), IsNot(one), Set(one), Swap(one, other)][random.usize(..4)];
            let start = random.u64(..10);
            operation((step, start, (random.u8(..3) > 0).then(|| start + random.u64(..4))))
        });
        let verdict = has_order(None, &history);
        assert_eq!(check(&history).is_ok(), verdict, "{history:#?}");
        verdicts[usize::from(verdict)] += 1;
    }
    assert!(verdicts.iter().all(|count| *count > 500), "{verdicts:?}");
}

fn has_order(cell: Cell, history: &[Operation]) -> bool {
    let Some(end_min) = history.iter().filter_map(|operation| operation.end).min() else { return true };
    (0..history.len()).filter(|index| history[*index].start <= end_min).any(|index| {
        let mut rest = history.to_vec();
        rest.remove(index).step.after(cell).is_some_and(|cell| has_order(cell, &rest))
    })
}

//! Dotted version vector sets: which writes of an object were seen, and which of their values still compete.
//! Pure.
//!
//! Of an entry `(actor, n, values)` the value at position `p`, newest first, has the dot `(actor, n - p)`;
//! the dots below those were seen and overwritten. Values without a dot are never kept, so a set with history
//! always says what overwrote what. (Almeida, Baquero, Gonçalves, Preguiça, Fonte: "Scalable and Accurate
//! Causality Tracking for Eventually Consistent Stores", 2014.)
//!
//! Each start of a node (an incarnation) is a separate actor, so histories would grow without bound. A write
//! therefore prunes all but the last [`LIVES_MAX`] incarnations of each node. A replica that knows those is
//! considered to have seen all of the node's earlier writes, which thus need no record and cannot come back.
//! A merge prunes only what the better informed side has pruned. If both know the same, the longer history
//! stays: stores of early versions hold histories that were never pruned.
//!
//! Invariants: entries are sorted by actor and unique; no counter is 0; no entry has more values than its
//! counter; [`DvvSet::sync`] is commutative and idempotent, associative as long as no incarnation is pruned,
//! and drops no value whose dot the other side has not seen. They hold as long as no dot is given out twice,
//! which is what [`Actor::epoch`] is for; two values under one dot are settled alike everywhere all the same:
//! the greater one stays.

use std::cmp::Ordering;
use std::fmt;

/// One incarnation of a node's store. Each has a greater epoch than those before it, so no dot is issued
/// twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Actor {
    pub node: [u8; 16],
    pub epoch: u64,
}

/// The writes of one actor.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry<V> {
    pub actor: Actor,
    pub counter: u64,
    /// Newest first.
    pub values: Vec<V>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DvvSet<V> {
    pub(crate) entries: Vec<Entry<V>>,
}

/// The writes that a reader has seen, as a version vector; it is returned with the next write.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Context(Vec<(Actor, u64)>);

impl<V> Default for DvvSet<V> {
    fn default() -> Self {
        Self { entries: Vec::new() }
    }
}

impl<V> DvvSet<V> {
    /// Sorted by actor.
    pub fn entries(&self) -> &[Entry<V>] {
        &self.entries
    }

    /// Every value that competes, in the order of the entries, newest first within one.
    pub fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.entries.iter().flat_map(|entry| &entry.values)
    }

    pub fn context(&self) -> Context {
        Context(self.entries.iter().map(|entry| (entry.actor, entry.counter)).collect())
    }

    /// Drops the values that `context` covers and merges its history.
    pub fn discard(&mut self, context: &Context) {
        for &(actor, seen) in &context.0 {
            match self.position(actor) {
                Ok(at) => {
                    let entry = &mut self.entries[at];
                    // Of the dots after `seen` all values stay.
                    let unseen = usize::try_from(entry.counter.saturating_sub(seen)).unwrap_or(usize::MAX);
                    entry.values.truncate(unseen);
                    entry.counter = entry.counter.max(seen);
                }
                Err(at) => self.entries.insert(at, Entry { actor, counter: seen, values: Vec::new() }),
            }
        }
    }

    /// A write by `actor` without context: it competes with every value. The first dot of `actor` here
    /// follows `counter`: it has issued the dots up to that in a deleted history.
    pub fn event_after(&mut self, actor: Actor, counter: u64, value: V) {
        match self.position(actor) {
            Ok(at) => {
                // Cannot overflow.
                self.entries[at].counter += 1;
                self.entries[at].values.insert(0, value);
            }
            Err(at) => self.entries.insert(at, Entry { actor, counter: counter + 1, values: vec![value] }),
        }
        self.forget_old_lives();
    }

    /// A write that overwrites the values `context` covers and competes with the rest. `counter`: see
    /// [`DvvSet::event_after`].
    pub fn update_after(&mut self, context: &Context, actor: Actor, counter: u64, value: V) {
        self.discard(context);
        self.event_after(actor, counter, value);
    }

    /// The epoch that `actor` must exceed before writing, or `None` if it may write. Otherwise its write
    /// could soon be mistaken for that of a pruned incarnation. This happens if a later incarnation of its
    /// node is known (the store was rolled back), or if too many others are newer.
    pub fn outlived(&self, actor: Actor) -> Option<u64> {
        let younger = self.entries.iter().map(|entry| entry.actor).filter(|known| known.epoch > actor.epoch);
        let own = younger.clone().filter(|known| known.node == actor.node).map(|known| known.epoch).max();
        let is_old = || younger.clone().count() >= ENTRIES_MAX / 2;
        own.or_else(|| is_old().then(|| younger.clone().map(|known| known.epoch).max())?)
    }

    fn forget_old_lives(&mut self) {
        // Entries are sorted: the latest incarnations of a node come last.
        let mut at = 0;
        while self.entries.len() > LIVES_MAX && at < self.entries.len() {
            let node = self.entries[at].actor.node;
            let lives = self.entries[at..].iter().take_while(|entry| entry.actor.node == node).count();
            let old = lives.saturating_sub(LIVES_MAX);
            self.entries.drain(at..at + old);
            at += lives - old;
        }
        if self.entries.len() > ENTRIES_MAX {
            let mut ages: Vec<_> = self.entries.iter().map(|entry| age(entry.actor)).collect();
            ages.sort_unstable();
            let oldest = ages[ages.len() - ENTRIES_MAX];
            self.entries.retain(|entry| age(entry.actor) >= oldest);
        }
    }

    /// Keeps of all values only the greatest by `order`, and those its actor wrote after it. The history
    /// stays.
    pub fn keep_greatest(&mut self, mut order: impl FnMut(&V, &V) -> Ordering) {
        let dots = self.entries.iter().enumerate().flat_map(|(at, entry)| {
            entry.values.iter().enumerate().map(move |(position, value)| (at, position, value))
        });
        let Some((kept, position, _)) = dots.max_by(|one, other| order(one.2, other.2)) else { return };
        for (at, entry) in self.entries.iter_mut().enumerate() {
            entry.values.truncate(if at == kept { position + 1 } else { 0 });
        }
    }

    fn is_within(&self, other: &Self) -> bool {
        self.entries.iter().all(|entry| match other.position(entry.actor) {
            Ok(at) => other.entries[at].counter >= entry.counter,
            Err(_) => other.has_left_out(entry.actor),
        })
    }

    /// Whether an actor without an entry here may have been left out by [`DvvSet::forget_old_lives`].
    fn has_left_out(&self, actor: Actor) -> bool {
        let later = |entry: &&Entry<V>| entry.actor.node == actor.node && entry.actor.epoch > actor.epoch;
        let is_younger = |entry: &Entry<V>| age(entry.actor) > age(actor);
        self.entries.iter().filter(later).count() >= LIVES_MAX
            || (self.entries.len() >= ENTRIES_MAX && self.entries.iter().all(is_younger))
    }

    fn position(&self, actor: Actor) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&actor, |entry| entry.actor)
    }
}

impl<V: Clone + Ord> DvvSet<V> {
    /// Both histories as one: a value stays unless the side that lacks it has seen its dot.
    #[must_use]
    pub fn sync(&self, other: &Self) -> Self {
        let mut both = self.joined(other, true);
        if both.entries.len() > ENTRIES_MAX {
            both.forget_old_lives();
        }
        // Only with clocks that went back could all that is left be history.
        if both.values().next().is_some() { both } else { self.joined(other, false) }
    }

    /// `leaves_out`: whether incarnations that one side has pruned count as seen by it.
    fn joined(&self, other: &Self, leaves_out: bool) -> Self {
        let (ours, theirs) = (self.is_within(other), other.is_within(self));
        let alone = |entry: &Entry<V>, there: &Self, knows_more: bool| {
            if !leaves_out || !there.has_left_out(entry.actor) {
                return Some(entry.clone());
            }
            (!knows_more).then(|| Entry { actor: entry.actor, counter: entry.counter, values: Vec::new() })
        };
        let mut entries = Vec::with_capacity(self.entries.len().max(other.entries.len()));
        let (mut left, mut right) = (self.entries.iter().peekable(), other.entries.iter().peekable());
        loop {
            let order = match (left.peek(), right.peek()) {
                (None, None) => return Self { entries },
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(one), Some(other)) => one.actor.cmp(&other.actor),
            };
            match order {
                Ordering::Less => {
                    entries.extend(left.next().and_then(|entry| alone(entry, other, ours && !theirs)));
                }
                Ordering::Greater => {
                    entries.extend(right.next().and_then(|entry| alone(entry, self, theirs && !ours)));
                }
                Ordering::Equal => {
                    entries.extend(left.next().zip(right.next()).map(|(one, other)| sync_entry(one, other)));
                }
            }
        }
    }
}

impl<V: PartialEq> DvvSet<V> {
    /// How many dots have another value there. Each was given out twice.
    pub fn clashes(&self, other: &Self) -> usize {
        let both = self
            .entries
            .iter()
            .filter_map(|entry| other.position(entry.actor).ok().map(|at| (entry, &other.entries[at])));
        both.map(|(one, other)| {
            let (newer, older) = if one.counter >= other.counter { (one, other) } else { (other, one) };
            let ahead = usize::try_from(newer.counter - older.counter).unwrap_or(usize::MAX);
            newer.values.iter().skip(ahead).zip(&older.values).filter(|(one, other)| one != other).count()
        })
        .sum()
    }
}

/// Orders actors by age.
fn age(actor: Actor) -> (u64, [u8; 16]) {
    (actor.epoch, actor.node)
}

/// Both entries are of one actor.
fn sync_entry<V: Clone + Ord>(one: &Entry<V>, other: &Entry<V>) -> Entry<V> {
    let (newer, older) = if one.counter >= other.counter { (one, other) } else { (other, one) };
    let ahead = newer.counter - older.counter;
    // The older side has overwritten all but its newest values.
    let kept = usize::try_from(ahead.saturating_add(older.values.len() as u64)).unwrap_or(usize::MAX);
    let mut values = newer.values[..newer.values.len().min(kept)].to_vec();
    let shared = values.iter_mut().skip(usize::try_from(ahead).unwrap_or(usize::MAX));
    for (value, same_dot) in shared.zip(&older.values) {
        if same_dot > value {
            value.clone_from(same_dot);
        }
    }
    Entry { actor: newer.actor, counter: newer.counter, values }
}

impl fmt::Display for Actor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{:016x}", uuid::Uuid::from_bytes(self.node), self.epoch)
    }
}

/// The number of incarnations of one node that a write keeps in a history. A restored store misses the writes
/// of one or two of them.
pub const LIVES_MAX: usize = 8;
/// Most actors of a history, the latest ones.
pub const ENTRIES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::{BTreeMap, BTreeSet};

    impl<V> DvvSet<V> {
        fn new(actor: Actor, value: V) -> Self {
            Self { entries: vec![Entry { actor, counter: 1, values: vec![value] }] }
        }

        /// A write by `actor` without context.
        fn event(&mut self, actor: Actor, value: V) {
            self.event_after(actor, 0, value);
        }

        /// A write by `actor` that overwrites what `context` covers.
        fn update(&mut self, context: &Context, actor: Actor, value: V) {
            self.update_after(context, actor, 0, value);
        }
    }

    type Set = DvvSet<u32>;
    type Dot = (Actor, u64);

    fn actor(number: u8) -> Actor {
        Actor { node: [number; 16], epoch: 7 }
    }

    /// The same with plain sets of dots.
    #[derive(Clone, PartialEq, Eq, Default, Debug)]
    struct Model {
        seen: BTreeSet<Dot>,
        values: BTreeMap<Dot, u32>,
    }

    impl Model {
        fn update(&mut self, context: &BTreeSet<Dot>, actor: Actor, value: u32) {
            self.values.retain(|dot, _| !context.contains(dot));
            self.seen.extend(context);
            let counter = self.seen.iter().filter(|dot| dot.0 == actor).map(|dot| dot.1).max();
            let dot = (actor, counter.unwrap_or(0) + 1);
            self.seen.insert(dot);
            self.values.insert(dot, value);
        }

        fn sync(&self, other: &Self) -> Self {
            let stays = |dot: &Dot, there: &Self| there.values.contains_key(dot) || !there.seen.contains(dot);
            let ours = self.values.iter().filter(|(dot, _)| stays(dot, other));
            let theirs = other.values.iter().filter(|(dot, _)| stays(dot, self));
            let values = ours.chain(theirs).map(|(dot, value)| (*dot, *value)).collect();
            Self { seen: self.seen.union(&other.seen).copied().collect(), values }
        }

        /// The reference model of `set`.
        fn of(set: &Set) -> Self {
            let mut model = Self::default();
            for entry in set.entries() {
                model.seen.extend((1..=entry.counter).map(|counter| (entry.actor, counter)));
                let dots = (1..=entry.counter).rev().map(|counter| (entry.actor, counter));
                model.values.extend(dots.zip(entry.values.iter().copied()));
            }
            model
        }
    }

    /// Sets written concurrently by the incarnations of three nodes.
    fn lives() -> impl Strategy<Value = Set> {
        proptest::collection::btree_map((0u8..3, 1u64..24), (1u64..4, 0usize..2), 1..50).prop_map(|entries| {
            let mut set = Set::default();
            for ((node, epoch), (counter, values)) in entries {
                let actor = Actor { epoch, ..actor(node) };
                let values = (0..values as u32).map(|value| 100 * epoch as u32 + value).collect();
                set.entries.push(Entry { actor, counter, values });
            }
            set.entries.push(Entry { actor: actor(9), counter: 1, values: vec![1] });
            set.forget_old_lives();
            set
        })
    }

    #[derive(Clone, Debug)]
    enum Step {
        Read { replica: usize, client: usize },
        Write { replica: usize, client: usize },
        Event { replica: usize },
        Sync { from: usize, to: usize },
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let (replica, client) = (0..REPLICAS, 0..3usize);
        let step = prop_oneof![
            (replica.clone(), client.clone()).prop_map(|(replica, client)| Step::Read { replica, client }),
            (replica.clone(), client).prop_map(|(replica, client)| Step::Write { replica, client }),
            replica.clone().prop_map(|replica| Step::Event { replica }),
            (replica.clone(), replica).prop_map(|(from, to)| Step::Sync { from, to }),
        ];
        proptest::collection::vec(step, 1..60)
    }

    /// Runs the steps on sets and on models and compares after each.
    fn run(steps: &[Step]) -> Vec<Set> {
        let mut sets = vec![Set::default(); REPLICAS];
        let mut models = vec![Model::default(); REPLICAS];
        let mut contexts = vec![(Context::default(), BTreeSet::new()); 3];
        for (value, step) in steps.iter().enumerate() {
            let value = value as u32;
            match *step {
                Step::Read { replica, client } => {
                    contexts[client] = (sets[replica].context(), models[replica].seen.clone());
                }
                Step::Write { replica, client } => {
                    let (context, seen) = &contexts[client];
                    sets[replica].update(context, actor(replica as u8), value);
                    // A write that has seen dots of this very actor that are not here needs a lost store.
                    models[replica].update(seen, actor(replica as u8), value);
                }
                Step::Event { replica } => {
                    sets[replica].event(actor(replica as u8), value);
                    models[replica].update(&BTreeSet::new(), actor(replica as u8), value);
                }
                Step::Sync { from, to } => {
                    sets[to] = sets[to].sync(&sets[from]);
                    models[to] = models[to].sync(&models[from]);
                }
            }
            for (set, model) in sets.iter().zip(&models) {
                assert_eq!(&Model::of(set), model);
            }
        }
        sets
    }

    #[test]
    fn a_write_that_saw_a_value_replaces_it_and_one_that_did_not_competes() {
        let mut set = Set::new(actor(1), 1);
        let seen = set.context();
        set.update(&Context::default(), actor(1), 2);
        assert_eq!(set.values().copied().collect::<Vec<_>>(), [2, 1]);
        set.update(&seen, actor(2), 3);
        assert_eq!(set.values().copied().collect::<Vec<_>>(), [2, 3], "1 was seen, 2 was not");
        set.update(&set.context(), actor(2), 4);
        assert_eq!(set.values().copied().collect::<Vec<_>>(), [4]);
    }

    #[test]
    fn two_values_under_one_dot_are_settled_alike_on_both_sides() {
        let (one, other) = (Set::new(actor(1), 1), Set::new(actor(1), 2));
        assert_eq!(one.sync(&other), other);
        assert_eq!(other.sync(&one), other);
        assert_eq!((one.clashes(&other), one.clashes(&one)), (1, 0));
        let mut later = one.clone();
        later.event(actor(1), 7);
        assert_eq!((later.clashes(&other), other.clashes(&later), later.clashes(&one)), (1, 1, 0));
    }

    #[test]
    fn dots_begin_after_those_of_a_forgotten_history() {
        let mut gone = Set::default();
        (0..5).for_each(|value| gone.update(&gone.context(), actor(1), value));
        let mut again = Set::default();
        again.event_after(actor(1), 5, 9);
        assert_eq!(gone.sync(&again), again, "whoever still has the old history takes the new value");
        again.event_after(actor(1), 5, 10);
        assert_eq!(again.entries()[0].counter, 7);
    }

    #[test]
    fn a_history_has_the_last_lives_of_a_node_and_what_an_earlier_one_wrote_stays_overwritten() {
        let life = |epoch| Actor { epoch, ..actor(1) };
        let mut set = Set::new(life(1), 1);
        let old = set.clone();
        for epoch in 2..20 {
            assert_eq!(set.outlived(life(epoch)), None);
            set.update(&set.context(), life(epoch), epoch as u32);
        }
        assert_eq!((set.entries().len(), set.entries()[0].actor), (LIVES_MAX, life(20 - LIVES_MAX as u64)));
        assert_eq!(old.sync(&set), set);
        assert_eq!(set.outlived(life(18)), Some(19), "a later life is known");
        // Two concurrent incarnations from one copy of a disk.
        let (mut one, mut other) = (set.clone(), set);
        one.update(&one.context(), life(20), 100);
        other.update(&other.context(), life(21), 101);
        assert_eq!(one.sync(&other).values().copied().collect::<Vec<_>>(), [100, 101]);
    }

    #[test]
    fn a_history_of_an_earlier_version_that_leaves_nothing_out_is_taken_over() {
        let life = |epoch| Actor { epoch, ..actor(1) };
        let mut set = Set::new(life(1), 1);
        (2..20).for_each(|epoch| set.update(&set.context(), life(epoch), epoch as u32));
        let values = |epoch| if epoch == 19 { vec![19] } else { vec![] };
        let entry = |epoch| Entry { actor: life(epoch), counter: 1, values: values(epoch) };
        let whole = Set { entries: (1..20).map(entry).collect() };
        assert!(set.entries().len() < whole.entries().len());
        assert_eq!((set.sync(&whole), whole.sync(&set)), (whole.clone(), whole.clone()));
        set.update(&set.context(), life(19), 20);
        assert_eq!(set.sync(&whole), set, "who knows more may leave out");
    }

    #[test]
    fn a_history_has_so_many_actors_the_latest_ones() {
        let node =
            |number: usize| Actor { node: (number as u128).to_be_bytes(), epoch: 1_000 - number as u64 };
        let mut set = Set::default();
        (0..ENTRIES_MAX / 2).for_each(|number| set.update(&set.context(), node(number), 0));
        let late = node(ENTRIES_MAX);
        assert_eq!(set.outlived(late), Some(1_000), "it would be among the oldest");
        assert_eq!(set.outlived(Actor { epoch: 1_001, ..late }), None);
        (0..2 * ENTRIES_MAX).rev().for_each(|number| set.update(&set.context(), node(number), 1));
        assert_eq!((set.entries().len(), set.entries()[0].actor), (ENTRIES_MAX, node(0)));
        assert_eq!(set.values().count(), 1);
    }

    #[test]
    fn a_counter_near_the_end_of_numbers_does_no_harm() {
        let far = Entry { actor: actor(1), counter: u64::MAX, values: vec![1, 2] };
        let far = Set { entries: vec![far] };
        let near = Set::new(actor(1), 3);
        assert_eq!(far.sync(&near), far);
        assert_eq!(near.sync(&far), far);
    }

    #[test]
    fn the_greatest_alone_is_kept_with_the_history() {
        let mut set = Set::new(actor(1), 5);
        set.event(actor(2), 9);
        set.event(actor(3), 7);
        let context = set.context();
        set.keep_greatest(Ord::cmp);
        assert_eq!(set.values().copied().collect::<Vec<_>>(), [9]);
        assert_eq!(set.context(), context);
    }

    proptest! {
        #[test]
        fn sets_agree_with_plain_sets_of_dots(steps in steps()) {
            run(&steps);
        }

        #[test]
        fn sets_that_leave_lives_out_agree_whoever_meets_whom_first(
            a in lives(), b in lives(), c in lives(),
        ) {
            prop_assert_eq!(a.sync(&b), b.sync(&a));
            prop_assert_eq!(&a.sync(&a), &a);
            let (one, other) = (a.sync(&b).sync(&c), a.sync(&b.sync(&c)));
            let both = one.sync(&other);
            prop_assert_eq!(&both.sync(&one), &both);
            prop_assert_eq!(&other.sync(&both), &both);
        }

        #[test]
        fn sync_is_a_join(steps in steps()) {
            let sets = run(&steps);
            let [a, b, c] = [&sets[0], &sets[1], &sets[2]];
            prop_assert_eq!(a.sync(b), b.sync(a));
            prop_assert_eq!(a.sync(b).sync(c), a.sync(&b.sync(c)));
            prop_assert_eq!(&a.sync(a), a);
            let both = a.sync(b);
            prop_assert_eq!(both.sync(a), both.clone());
            prop_assert!(a.is_within(&both));
            prop_assert_eq!(a.is_within(b) && b.is_within(a), a.context() == b.context());
        }
    }

    const REPLICAS: usize = 4;
}

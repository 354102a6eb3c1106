//! The deadline queue: keys in the order in which they are due, and by key among equal deadlines.
//!
//! An entry is addressed by its deadline and its key. The owner keeps the deadline in the record that it has
//! anyway, so the queue needs no second index. Every operation takes logarithmic time.

use std::collections::BTreeMap;
use std::time::Instant;

/// `T` is an `Instant`, or wall-clock time as an integer. An entry may carry a value `V`.
#[derive(Debug)]
pub struct Deadlines<K, T = Instant, V = ()>(BTreeMap<(T, K), V>);

impl<K: Ord, T: Copy + Ord, V> Deadlines<K, T, V> {
    pub fn insert_with(&mut self, at: T, key: K, value: V) {
        self.0.insert((at, key), value);
    }

    pub fn remove(&mut self, at: T, key: K) -> Option<V> {
        self.0.remove(&(at, key))
    }

    /// The earliest deadline.
    pub fn earliest(&self) -> Option<T> {
        self.0.first_key_value().map(|((at, _), _)| *at)
    }

    /// The earliest key, if it is due. It stays in the queue.
    pub fn peek_due(&self, now: T) -> Option<&K> {
        self.0.first_key_value().filter(|((at, _), _)| *at <= now).map(|((_, key), _)| key)
    }

    /// Removes the earliest entry, if it is due.
    pub fn pop_due(&mut self, now: T) -> Option<(K, V)> {
        let ((_, key), value) = self.0.first_entry().filter(|entry| entry.key().0 <= now)?.remove_entry();
        Some((key, value))
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<K: Ord + Clone, T: Copy + Ord> Deadlines<K, T> {
    pub fn insert(&mut self, at: T, key: K) {
        self.insert_with(at, key, ());
    }

    /// Moves a key from its `old` deadline to a `new` one. `None` stands for no deadline.
    pub fn reschedule(&mut self, key: K, old: Option<T>, new: Option<T>) {
        if let Some(old) = old {
            self.remove(old, key.clone());
        }
        if let Some(new) = new {
            self.insert(new, key);
        }
    }
}

impl<K, T, V> Default for Deadlines<K, T, V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn it_agrees_with_a_table_that_is_searched(
            steps in prop::collection::vec((0..8_usize, prop::option::of(0..20_u64), 0..12_u64), 0..99),
        ) {
            let (mut queue, mut table) = (Deadlines::<usize, u64>::default(), [None; 8]);
            for (key, new, now) in steps {
                queue.reschedule(key, std::mem::replace(&mut table[key], new), new);
                let first = table.iter().enumerate().filter_map(|(key, at)| Some(((*at)?, key))).min();
                let due = first.filter(|(at, _)| *at <= now).map(|(_, key)| key);
                prop_assert_eq!(queue.earliest(), first.map(|(at, _)| at));
                prop_assert_eq!(queue.peek_due(now).copied(), due);
                prop_assert_eq!(queue.pop_due(now), due.map(|key| (key, ())));
                due.into_iter().for_each(|key| table[key] = None);
                prop_assert_eq!(queue.len(), table.iter().flatten().count());
            }
        }
    }
}

//! A queue in which addresses take turns, so that a crowd at one address does not delay the others.

use identity::network;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

/// Round robin between addresses; first in, first out within each.
#[derive(Debug)]
pub struct FairQueue<T> {
    /// None is empty. Clients with an unknown address share one.
    lines: BTreeMap<Option<u128>, VecDeque<T>>,
    /// The keys of `lines`, the next one first.
    order: VecDeque<Option<u128>>,
    len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { lines: BTreeMap::new(), order: VecDeque::new(), len: 0 }
    }
}

impl<T> FairQueue<T> {
    pub const fn len(&self) -> usize {
        self.len
    }

    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn push(&mut self, address: Option<IpAddr>, item: T) {
        let key = address.map(network);
        let line = self.lines.entry(key).or_insert_with(|| {
            self.order.push_back(key);
            VecDeque::with_capacity(1)
        });
        line.push_back(item);
        self.len += 1;
    }

    pub fn pop(&mut self) -> Option<T> {
        let key = self.order.pop_front()?;
        let line = self.lines.get_mut(&key).expect("each key in the order has a line");
        let item = line.pop_front();
        if line.is_empty() {
            self.lines.remove(&key);
        } else {
            self.order.push_back(key);
        }
        self.len -= 1;
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crowd_at_one_address_delays_another_by_one_turn() {
        let mut queue = FairQueue::default();
        (0..4).for_each(|item| queue.push(Some([10, 0, 0, 1].into()), item));
        queue.push(Some([10, 0, 0, 2].into()), 10);
        queue.push(None, 20);
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), [0, 10, 20, 1, 2, 3]);
        assert!(queue.is_empty() && queue.lines.is_empty());
    }
}

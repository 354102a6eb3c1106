//! Collects the confirmations that the control plane requests from all shards.

use base::ids::ShardId;
use std::collections::VecDeque;

/// The shards get numbers of our own: those of the next control plane may begin anew.
#[derive(Debug)]
pub(super) struct Confirms {
    /// Our number and the control plane's, ascending.
    asked: VecDeque<(u64, u64)>,
    last: u64,
    /// The last number that each shard has confirmed.
    confirmed: Vec<u64>,
}

impl Confirms {
    pub fn new(shards: usize) -> Self {
        Self { asked: VecDeque::new(), last: 0, confirmed: vec![0; shards] }
    }

    /// Returns the number for the shards.
    pub fn ask(&mut self, number: u64) -> u64 {
        self.last += 1;
        self.asked.push_back((self.last, number));
        self.last
    }

    /// Returns the numbers of the control plane that all shards have confirmed now.
    pub fn confirmed(&mut self, shard: ShardId, number: u64) -> Vec<u64> {
        if let Some(confirmed) = self.confirmed.get_mut(shard.index()) {
            *confirmed = number;
        }
        let by_all = self.confirmed.iter().copied().min().unwrap_or_default();
        let count = self.asked.partition_point(|(own, _)| *own <= by_all);
        self.asked.drain(..count).map(|(_, number)| number).collect()
    }

    /// Drops all pending confirmations.
    pub fn clear(&mut self) {
        self.asked.clear();
    }
}

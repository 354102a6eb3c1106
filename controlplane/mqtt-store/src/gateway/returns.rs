//! Tells the partitions of clients that have connected without a will guard, so that a dead node's guards of
//! the same clients publish nothing. Such news is not logged, so a new leader gets the recent news again.

use crate::event::Tell;
use crate::gateway::Gateway;
use crate::gateway::attachments::Stage;
use crate::gateway::routes::Place;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Returns {
    /// Keys of guards. The last `untold` have not been sent.
    recent: VecDeque<(Instant, u64)>,
    untold: usize,
}

impl Returns {
    pub fn push(&mut self, now: Instant, key: u64) {
        self.recent.push_back((now, key));
        self.untold += 1;
    }
}

impl Gateway {
    /// `new`: partitions that have just become ready.
    pub(super) fn tell_returns(&mut self, new: &[Place]) {
        let (now, Returns { recent, untold }) = (self.partitions.now(), &mut self.returns);
        recent.drain(..recent.partition_point(|(at, _)| *at + KEPT_FOR < now));
        let (first_untold, mut keys) =
            (recent.len().saturating_sub(std::mem::take(untold)), BTreeMap::<_, Vec<_>>::new());
        for (at, &(_, key)) in recent.iter().enumerate().skip(if new.is_empty() { first_untold } else { 0 }) {
            let is_due = |it: &Place| {
                self.attachments[*it].stage == Stage::Ready && (at >= first_untold || new.contains(it))
            };
            self.attachments
                .in_each_set(key)
                .filter(is_due)
                .for_each(|it| keys.entry(it).or_default().push(key));
        }
        keys.into_iter().for_each(|(place, keys)| self.tell(place, &Tell::Returned(keys)));
    }
}

/// Longer than it takes to replace a leader.
const KEPT_FOR: Duration = Duration::from_secs(10);

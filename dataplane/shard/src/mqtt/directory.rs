//! Knows whether a client id is in use on this node, so that most CONNECTs involve only one other shard.
//!
//! Each name has a home shard, which counts the connections of the node that hold it. A connection counts for
//! a moment after its end, because its will and its last messages may still be on their way.

use crate::mqtt::client_ids::Name;
use base::ids::ShardId;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// Longer than a shard reads an outranked connection and waits for its will.
const LINGER_TIME: Duration = Duration::from_secs(2);
/// Ended connections are forgotten together, at most this many in a turn.
const FORGET_MAX: usize = 1_024;
const FORGET_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Directory {
    holders: BTreeMap<Name, u32>,
    /// When to forget each ended connection, in order.
    ended: VecDeque<(Instant, Name)>,
}

pub(super) fn home(name: Name, shards: usize) -> ShardId {
    ShardId((usize::from(u16::from_le_bytes([name.0[0], name.0[1]])) % shards) as u8)
}

impl Directory {
    pub fn has(&self, name: Name) -> bool {
        self.holders.contains_key(&name)
    }

    /// Returns whether the name was in use.
    pub fn enter(&mut self, name: Name) -> bool {
        let count = self.holders.entry(name).or_default();
        *count += 1;
        *count > 1
    }

    pub fn leave(&mut self, now: Instant, name: Name) {
        self.ended.push_back((now + LINGER_TIME, name));
    }

    /// Forgets connections that ended long enough ago. Returns when to call this again.
    pub fn expire(&mut self, now: Instant) -> Option<Instant> {
        for _ in 0..FORGET_MAX {
            let &(at, name) = self.ended.front()?;
            if at > now {
                return Some(at + FORGET_PAUSE);
            }
            self.ended.pop_front();
            match self.holders.get_mut(&name) {
                Some(count @ 2..) => *count -= 1,
                _ => _ = self.holders.remove(&name),
            }
        }
        Some(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_in_use_until_a_moment_after_its_last_connection() {
        let (mut directory, now, name) = (Directory::default(), Instant::now(), Name([1; 16]));
        assert_eq!([directory.enter(name), directory.enter(name)], [false, true]);
        directory.leave(now, name);
        directory.leave(now + LINGER_TIME, name);
        let next = directory.expire(now + LINGER_TIME).unwrap();
        assert!(directory.has(name));
        assert_eq!(directory.expire(next), None);
        assert!(!directory.has(name) && !directory.enter(name));
    }
}

//! Updates of retained events for the control plane, and the publishers that wait until they are stored.
//!
//! ```text
//! retain ─▶ pending ─▶ sent ─▶ stored, or refused ─▶ the publisher's shard: PUBLISHED, or an ERROR
//!              ▲─────────┘ a new uplink
//! ```
//! A topic that changes again before its update is sent gets one update with its latest events, which answers
//! the publishers of all of them.
//!
//! Invariants: a publication waits in one place and is answered once; at most [`WAITING_MAX`] wait.

use crate::broker::Broker;
use crate::context::{Clients, Context};
use crate::values::RealmIndex;
use base::ids::ShardId;
use std::collections::BTreeMap;
use std::ops::Bound;

pub type Key = (RealmIndex, Box<str>);

#[derive(Debug)]
pub(crate) struct TopicUpdate {
    pub realm: RealmIndex,
    pub topic: Box<str>,
    /// All events of the topic, packed.
    pub events: Vec<u8>,
    /// How long ago the last of them was published. Their lifetimes count from then.
    pub age_ms: u64,
    /// Time until the last of them expires; 0 if one never does.
    pub ttl_ms: u64,
    /// Request number for the answer; 0 if none is needed.
    pub number: u64,
}

/// A publication whose publisher waits for the store, and the shard of that publisher.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Waiting {
    pub shard: ShardId,
    pub publication: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Storing {
    /// Topics to send to the control plane.
    pending: BTreeMap<Key, Vec<Waiting>>,
    /// The topic sent last; the next one in order follows, so none is starved.
    last_sent: Option<Key>,
    /// Updates sent and not answered yet, by request number.
    sent: BTreeMap<u64, (Key, Vec<Waiting>)>,
    last_number: u64,
    /// Number of publications in `pending` and `sent`.
    waiting: usize,
}

/// Limit on waiting publications of a shard, reached when the store stalls.
const WAITING_MAX: usize = 1 << 16;

impl Storing {
    pub fn is_pending(&self, key: &Key) -> bool {
        self.pending.contains_key(key)
    }

    /// Whether another publication may wait.
    pub fn has_room(&self) -> bool {
        self.waiting < WAITING_MAX
    }

    pub fn put(&mut self, key: Key, waiting: Option<Waiting>) {
        self.waiting += usize::from(waiting.is_some());
        self.pending.entry(key).or_default().extend(waiting);
    }

    /// Drops the queued update of a topic. Its waiting publishers get an error after the time limit.
    pub fn forget(&mut self, key: &Key) {
        self.waiting -= self.pending.remove(key).map_or(0, |waiting| waiting.len());
    }

    /// Takes the next topic to send, with the publications that wait for it.
    pub fn next(&mut self) -> Option<(Key, Vec<Waiting>)> {
        let after = self.last_sent.take().map_or(Bound::Unbounded, Bound::Excluded);
        let key =
            self.pending.range((after, Bound::Unbounded)).next().or_else(|| self.pending.iter().next())?.0;
        let next = self.pending.remove_entry(&key.clone())?;
        self.last_sent = Some(next.0.clone());
        self.waiting -= next.1.len();
        Some(next)
    }

    #[inline]
    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Registers an update and returns its request number; 0 if no publication waits for it.
    pub fn add_request(&mut self, key: &Key, waiting: Vec<Waiting>) -> u64 {
        if waiting.is_empty() {
            return 0;
        }
        self.waiting += waiting.len();
        let number = self.number();
        self.sent.insert(number, (key.clone(), waiting));
        number
    }

    /// A new request number.
    pub fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Takes the publications that an answer of the control plane belongs to.
    pub fn answered(&mut self, number: u64) -> Vec<Waiting> {
        let waiting = self.sent.remove(&number).map(|(_, waiting)| waiting).unwrap_or_default();
        self.waiting -= waiting.len();
        waiting
    }

    /// Queues all unanswered updates again: the control plane was replaced.
    pub fn resend(&mut self) {
        for (key, waiting) in std::mem::take(&mut self.sent).into_values() {
            self.pending.entry(key).or_default().extend(waiting);
        }
    }
}

impl Broker {
    /// The control plane has stored the updates with these request numbers, or refused them with a reason.
    pub fn take_stored(&mut self, cx: &mut Context<impl Clients>, numbers: &[u64], refusal: Option<&str>) {
        for number in numbers {
            let number = self.retained.pieces.answered(*number, refusal.is_some());
            for waiting in self.retained.storing.answered(number) {
                self.report_stored(cx, waiting, refusal);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(topic: &str) -> Key {
        (RealmIndex(1), topic.into())
    }

    fn waiting(publication: u64) -> Waiting {
        Waiting { shard: ShardId(0), publication }
    }

    #[test]
    fn one_update_answers_all_publishers_of_a_topic() {
        let mut storing = Storing::default();
        storing.put(key("a"), Some(waiting(1)));
        storing.put(key("a"), None);
        storing.put(key("a"), Some(waiting(2)));
        let (topic, publications) = storing.next().unwrap();
        assert_eq!((&topic, &publications[..]), (&key("a"), &[waiting(1), waiting(2)][..]));
        let number = storing.add_request(&topic, publications);
        storing.put(key("a"), Some(waiting(3)));
        assert_eq!(storing.waiting, 3);
        assert_eq!(storing.answered(number), [waiting(1), waiting(2)]);
        assert_eq!(storing.answered(number), [], "once");
        let (topic, publications) = storing.next().unwrap();
        assert_eq!(publications, [waiting(3)]);
        // The uplink breaks before the control plane answers, and the topic changes again.
        let lost = storing.add_request(&topic, publications);
        storing.put(key("a"), Some(waiting(4)));
        storing.resend();
        assert_eq!(storing.answered(lost), []);
        let (topic, publications) = storing.next().unwrap();
        assert_eq!((publications.len(), storing.next()), (2, None));
        let number = storing.add_request(&topic, publications);
        assert_ne!(number, lost);
        assert_eq!((storing.add_request(&topic, vec![]), storing.waiting), (0, 2));
        assert_eq!((storing.answered(number).len(), storing.waiting), (2, 0));
    }

    #[test]
    fn a_stalled_store_limits_waiting_publications() {
        let mut storing = Storing::default();
        for publication in 0..WAITING_MAX as u64 {
            assert!(storing.has_room());
            storing.put(key("a"), Some(waiting(publication)));
        }
        assert!(!storing.has_room());
        let (topic, publications) = storing.next().unwrap();
        let number = storing.add_request(&topic, publications);
        assert!(!storing.has_room());
        storing.answered(number);
        assert_eq!(storing.waiting, 0);
        storing.put(key("a"), Some(waiting(1)));
        storing.forget(&key("a"));
        assert_eq!(storing.waiting, 0);
    }

    #[test]
    fn a_busy_topic_does_not_starve_others() {
        let mut storing = Storing::default();
        ["a", "b", "c"].into_iter().for_each(|topic| storing.put(key(topic), None));
        let mut sent_topics = Vec::new();
        for _ in 0..4 {
            let (topic, _) = storing.next().unwrap();
            sent_topics.push(topic.1.to_string());
            storing.put(key("a"), None);
        }
        assert_eq!(sent_topics, ["a", "b", "c", "a"]);
    }
}

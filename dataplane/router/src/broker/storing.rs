//! Updates of retained events for the control plane, and the publishers that wait until they are stored.
//!
//! ```text
//! retain ─▶ pending ─▶ sent ─▶ stored, or refused ─▶ the publisher's shard: PUBLISHED, or an ERROR
//!              ▲─────────┘ the uplink is lost
//! ```
//! A topic that changes again before its update is sent gets one update with its latest events, which answers
//! the publishers of all of them.
//!
//! Invariants: a publication waits in one place and is answered once; at most [`WAITING_MAX`] wait.

use crate::broker::Broker;
use crate::context::{Clients, Context};
use crate::uplink::{Channel, Key, Outcome, Waiter, Waiting};
use crate::values::RealmIndex;
use model::uplink::{Class, Failure, Pending};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Instant;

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

#[derive(Debug, Default)]
pub(crate) struct Storing {
    /// Topics to send to the control plane.
    pending: BTreeMap<Key, Vec<Waiting>>,
    /// The topic sent last; the next one in order follows, so none is starved.
    last_sent: Option<Key>,
    /// Number of publications that wait here or in the request channel.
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

    /// Opens the request for an update and returns its id; 0 if no publication waits for it.
    pub fn add_request(
        &mut self,
        control: &mut Channel,
        now: Instant,
        key: &Key,
        waiting: Vec<Waiting>,
    ) -> u64 {
        if waiting.is_empty() {
            return 0;
        }
        self.waiting += waiting.len();
        control.open(now, Class::Internal, Waiter::Store(key.clone(), waiting))
    }

    /// Returns the publications to answer. After a lost link they wait for the next control plane instead.
    fn request_ended(&mut self, key: Key, waiting: Vec<Waiting>, outcome: Outcome<'_>) -> Vec<Waiting> {
        if outcome == Err(Failure::LinkLost) {
            self.pending.entry(key).or_default().extend(waiting);
            return Vec::new();
        }
        self.waiting -= waiting.len();
        waiting
    }
}

impl Broker {
    /// Handles the end of a request to store retained events, or a piece of them.
    pub fn store_ended(
        &mut self,
        cx: &mut Context<impl Clients>,
        request: Pending<Waiter>,
        outcome: Outcome<'_>,
    ) {
        let refusal = if let Err(Failure::Refused { text, .. }) = outcome { Some(text) } else { None };
        if let Waiter::Store(key, waiting) = request.waiter {
            for waiting in self.retained.storing.request_ended(key, waiting, outcome) {
                self.report_stored(cx, waiting, refusal);
            }
        } else if outcome != Err(Failure::LinkLost)
            && let Some(whole) =
                cx.env.control.close(self.retained.pieces.answered(request.id, refusal.is_some()))
        {
            self.store_ended(cx, whole, outcome);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::ids::ShardId;

    fn key(topic: &str) -> Key {
        (RealmIndex(1), topic.into())
    }

    fn waiting(publication: u64) -> Waiting {
        Waiting { shard: ShardId(0), publication }
    }

    fn end(storing: &mut Storing, control: &mut Channel, id: u64, outcome: Outcome<'_>) -> Vec<Waiting> {
        let Some(Waiter::Store(key, waiting)) = control.close(id).map(|it| it.waiter) else { return vec![] };
        storing.request_ended(key, waiting, outcome)
    }

    #[test]
    fn one_update_answers_all_publishers_of_a_topic() {
        let (mut storing, control, now) = (Storing::default(), &mut Channel::default(), Instant::now());
        storing.put(key("a"), Some(waiting(1)));
        storing.put(key("a"), None);
        storing.put(key("a"), Some(waiting(2)));
        let (topic, publications) = storing.next().unwrap();
        assert_eq!((&topic, &publications[..]), (&key("a"), &[waiting(1), waiting(2)][..]));
        let number = storing.add_request(control, now, &topic, publications);
        storing.put(key("a"), Some(waiting(3)));
        assert_eq!(storing.waiting, 3);
        assert_eq!(end(&mut storing, control, number, Ok("")), [waiting(1), waiting(2)]);
        assert_eq!(end(&mut storing, control, number, Ok("")), [], "once");
        let (topic, publications) = storing.next().unwrap();
        assert_eq!(publications, [waiting(3)]);
        // The uplink breaks before the control plane answers, and the topic changes again.
        let lost = storing.add_request(control, now, &topic, publications);
        storing.put(key("a"), Some(waiting(4)));
        assert_eq!(end(&mut storing, control, lost, Err(Failure::LinkLost)), []);
        assert_eq!(end(&mut storing, control, lost, Ok("")), []);
        let (topic, publications) = storing.next().unwrap();
        assert_eq!((publications.len(), storing.next()), (2, None));
        let number = storing.add_request(control, now, &topic, publications);
        assert_ne!(number, lost);
        assert_eq!((storing.add_request(control, now, &topic, vec![]), storing.waiting), (0, 2));
        assert_eq!((end(&mut storing, control, number, Ok("")).len(), storing.waiting), (2, 0));
    }

    #[test]
    fn a_stalled_store_limits_waiting_publications() {
        let (mut storing, control, now) = (Storing::default(), &mut Channel::default(), Instant::now());
        for publication in 0..WAITING_MAX as u64 {
            assert!(storing.has_room());
            storing.put(key("a"), Some(waiting(publication)));
        }
        assert!(!storing.has_room());
        let (topic, publications) = storing.next().unwrap();
        let number = storing.add_request(control, now, &topic, publications);
        assert!(!storing.has_room());
        end(&mut storing, control, number, Ok(""));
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

//! Counts usage against the limits of each address, user and realm, over all shards of the node.
//!
//! These limits cannot be divided among the shards like the others: a user with one session is on one shard.
//! So shards share a counter, but only for a limit that is set. A lock is taken to find the counter, once for
//! a connection or session; a request changes one atomic number.
//!
//! Invariant: a counter lives as long as a [`Place`] holds it, and until its requests have been paid for.

use base::ids::RealmId;
use base::leaky_bucket::LeakyBucket;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;

/// The counters of a node. Clones share them.
#[derive(Clone, Default, Debug)]
pub struct Usage(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    stripes: Vec<Mutex<Stripe>>,
    hasher: RandomState,
    /// Times are counted from the first use.
    start: OnceLock<Instant>,
}

#[derive(Default, Debug)]
struct Stripe {
    counters: HashMap<Subject, Arc<Counter>, RandomState>,
    /// Number of counters at which the unused ones are dropped.
    crowded_at: usize,
}

/// The thing that is counted.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Subject {
    /// The connections of a [network](identity::network).
    Connections(u128),
    /// Those of them that have not logged in.
    Logins(u128),
    /// The sessions of a network.
    Address(u128),
    User(RealmId, String),
    Realm(RealmId),
}

#[derive(Default, Debug)]
struct Counter {
    places: AtomicU32,
    /// Each request takes its part of a second; those so far last until this time.
    paid_until_ns: AtomicU64,
}

/// One connection or session of a subject. It counts until it is dropped.
#[derive(Debug)]
pub struct Place {
    counter: Arc<Counter>,
    /// How many the subject had with this one.
    number: u32,
}

impl Usage {
    pub fn take(&self, now: Instant, subject: Subject) -> Place {
        let now_ns = self.nanos(now);
        let stripe = &self.0.stripes[self.0.hasher.hash_one(&subject) as usize % STRIPES];
        let mut stripe = stripe.lock().unwrap_or_else(PoisonError::into_inner);
        if stripe.counters.len() >= stripe.crowded_at {
            stripe
                .counters
                .retain(|_, it| it.places.load(Relaxed) > 0 || it.paid_until_ns.load(Relaxed) > now_ns);
            stripe.crowded_at = 2 * stripe.counters.len() + UNUSED_MAX;
        }
        let counter = stripe.counters.entry(subject).or_default().clone();
        Place { number: counter.places.fetch_add(1, Relaxed) + 1, counter }
    }

    /// The time as [`Place::spend`] takes it.
    pub(crate) fn nanos(&self, now: Instant) -> u64 {
        now.saturating_duration_since(*self.0.start.get_or_init(|| now)).as_nanos() as u64
    }
}

impl Default for Shared {
    fn default() -> Self {
        let stripes = (0..STRIPES).map(|_| Mutex::default()).collect();
        Self { stripes, hasher: RandomState::default(), start: OnceLock::new() }
    }
}

impl Place {
    /// Whether this place was one too many. A `max` of 0 is no limit.
    pub fn exceeds(&self, max: u32) -> bool {
        max != 0 && self.number > max
    }

    /// Counts a request, unless it exceeds `rate` a second. Those of one second may come at once.
    pub fn spend(&self, now_ns: u64, rate: u32) -> bool {
        let Some(cost_ns) = SECOND_NS.checked_div(rate.into()) else { return true };
        let pay = |empty_at| Some(LeakyBucket { empty_at }.try_charge(now_ns, cost_ns, SECOND_NS)?.empty_at);
        self.counter.paid_until_ns.fetch_update(Relaxed, Relaxed, pay).is_ok()
    }

    /// Takes back a request that another limit has refused.
    pub fn refund(&self, rate: u32) {
        self.counter.paid_until_ns.fetch_sub(SECOND_NS.checked_div(rate.into()).unwrap_or(0), Relaxed);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.counter.places.fetch_sub(1, Relaxed);
    }
}

/// With so many, shards seldom meet at a lock, and no sweep takes long with a million subjects.
const STRIPES: usize = 512;
const UNUSED_MAX: usize = 8;
const SECOND_NS: u64 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_counters_go_but_not_before_their_requests_are_paid_for() {
        let (usage, now) = (Usage::default(), Instant::now());
        let realm = || usage.take(now, Subject::Realm(RealmId(1)));
        assert!(realm().spend(0, 1));
        (0..100_000).for_each(|address| drop(usage.take(now, Subject::Address(address))));
        let counters: usize = usage.0.stripes.iter().map(|it| it.lock().unwrap().counters.len()).sum();
        assert!(counters <= STRIPES * (UNUSED_MAX + 2), "{counters}");
        assert!(!realm().spend(SECOND_NS - 1, 1) && realm().spend(SECOND_NS, 1));
    }

    #[test]
    fn threads_together_get_no_more_than_the_rate() {
        let (usage, now) = (Usage::default(), Instant::now());
        let spend = || {
            let place = usage.take(now, Subject::Address(1));
            (0..10_000).filter(|_| place.spend(0, 10_000)).count()
        };
        let spent =
            std::thread::scope(|scope| [(); 4].map(|()| scope.spawn(spend)).map(|it| it.join().unwrap()));
        assert_eq!(spent.iter().sum::<usize>(), 10_000);
    }
}

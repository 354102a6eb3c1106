//! Counts usage against the limits of each address, user and realm, over all shards of the node.
//!
//! These limits cannot be divided among the shards like the others: a user with one session is on one shard.
//! So shards share a counter, but only for a limit that is set. A lock is taken to find the counter, once for
//! a connection or session. Requests spend a shard's own [`Credit`], which it draws from the counter's bucket
//! in batches, so most of them touch no shared memory.
//!
//! Invariants:
//! - A counter lives as long as a [`Place`] holds it, and until its requests have been paid for.
//! - A request is charged to the bucket before it is admitted, and all shards together hold at most a
//!   hundredth of a rate as credit. So `t` seconds admit at most `rate * (t + 1.01)` requests, and credit
//!   need not expire.

use base::ids::RealmId;
use base::leaky_bucket::LeakyBucket;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use std::cell::Cell;
use std::hash::BuildHasher;
use std::rc::Rc;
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
    /// Each request takes its part of a second; those so far last until this time, in ticks.
    paid_until: AtomicU64,
}

/// One connection or session of a subject. It counts until it is dropped.
#[derive(Debug)]
pub struct Place {
    counter: Arc<Counter>,
    /// How many the subject had with this one.
    number: u32,
}

/// The credits of one shard, by the address of their counter and by their rate.
#[derive(Default, Debug)]
pub(crate) struct Credits(HashMap<(usize, u32), Rc<Credit>, RandomState>);

/// Requests that a shard has paid for in advance. All its sessions of the subject share them.
#[derive(Debug)]
pub(crate) struct Credit {
    left: Cell<u32>,
    /// Upper bound of `left`.
    batch: u32,
    /// Requests a second.
    rate: u32,
    /// The ticks of a request, rounded up so that the rate is never exceeded.
    cost: u64,
    counter: Arc<Counter>,
}

impl Usage {
    pub fn take(&self, now: Instant, subject: Subject) -> Place {
        let now = self.ticks(now);
        let stripe = &self.0.stripes[self.0.hasher.hash_one(&subject) as usize % STRIPES];
        let mut stripe = stripe.lock().unwrap_or_else(PoisonError::into_inner);
        if stripe.counters.len() >= stripe.crowded_at {
            stripe.counters.retain(|_, it| it.places.load(Relaxed) > 0 || it.paid_until.load(Relaxed) > now);
            stripe.crowded_at = 2 * stripe.counters.len() + UNUSED_MAX;
        }
        let counter = stripe.counters.entry(subject).or_default().clone();
        Place { number: counter.places.fetch_add(1, Relaxed) + 1, counter }
    }

    fn ticks(&self, now: Instant) -> u64 {
        now.saturating_duration_since(*self.0.start.get_or_init(|| now)).as_nanos() as u64 * TICKS_PER_NS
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
}

impl Drop for Place {
    fn drop(&mut self) {
        self.counter.places.fetch_sub(1, Relaxed);
    }
}

impl Credits {
    /// The credit of this shard, one of `shards`, for the subject of a place. A `rate` of 0 is no limit.
    pub fn acquire(&mut self, place: &Place, rate: u32, shards: usize) -> Option<Rc<Credit>> {
        let new = || Credit {
            left: Cell::new(0),
            batch: if rate <= EXACT_RATE_MAX { 0 } else { rate / RATE_PER_CREDIT / shards as u32 },
            rate,
            cost: SECOND_TICKS.div_ceil(rate.into()),
            counter: place.counter.clone(),
        };
        let key = (Arc::as_ptr(&place.counter).addr(), rate);
        (rate > 0).then(|| self.0.entry(key).or_insert_with(|| Rc::new(new())).clone())
    }

    /// The last holder gives back what is left. Otherwise each short session would use up a whole batch.
    pub fn release(&mut self, credit: Rc<Credit>) {
        if Rc::strong_count(&credit) == 2 {
            self.0.remove(&(Arc::as_ptr(&credit.counter).addr(), credit.rate));
            credit.give_back(credit.left.take());
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl Credit {
    /// Counts all of `count` requests, or none if they exceed the rate. Those of one second may come at once.
    #[inline]
    pub fn spend(&self, usage: &Usage, now: &Instant, count: u32) -> bool {
        let Some(left) = self.left.get().checked_sub(count) else { return self.draw(usage, now, count) };
        self.left.set(left);
        true
    }

    /// Charges the bucket for the requests that the credit does not cover, and for a new batch if that fits
    /// too. So at the limit no shard takes more than it needs.
    #[inline(never)]
    fn draw(&self, usage: &Usage, now: &Instant, count: u32) -> bool {
        let (now, missing) = (usage.ticks(*now), count - self.left.get());
        let (capacity, mut ahead) = (self.cost_of(self.rate), 0);
        let pay = |empty_at| {
            [self.batch, 0].into_iter().find_map(|extra| {
                ahead = extra;
                let cost = self.cost_of(missing + extra);
                Some(LeakyBucket { empty_at }.try_charge(now, cost, capacity)?.empty_at)
            })
        };
        let is_paid = self.counter.paid_until.fetch_update(Relaxed, Relaxed, pay).is_ok();
        if is_paid {
            self.left.set(ahead);
        }
        is_paid
    }

    /// Takes back requests that another limit has refused.
    pub fn refund(&self, count: u32) {
        let left = self.left.get() + count;
        self.left.set(left.min(self.batch));
        self.give_back(left.saturating_sub(self.batch));
    }

    fn give_back(&self, count: u32) {
        if count > 0 {
            self.counter.paid_until.fetch_sub(self.cost_of(count), Relaxed);
        }
    }

    fn cost_of(&self, count: u32) -> u64 {
        self.cost * u64::from(count)
    }
}

/// With so many, shards seldom meet at a lock, and no sweep takes long with a million subjects.
const STRIPES: usize = 512;
const UNUSED_MAX: usize = 8;
/// Rates up to this one get no credit: each request or burst is charged to the bucket.
const EXACT_RATE_MAX: u32 = 1_000;
/// All shards together hold one request of credit for so many of the rate.
const RATE_PER_CREDIT: u32 = 100;
/// Whole nanoseconds are too coarse for millions of requests a second. Ticks overflow after 36 years.
const TICKS_PER_NS: u64 = 16;
const SECOND_TICKS: u64 = 1_000_000_000 * TICKS_PER_NS;

#[cfg(test)]
mod tests {
    use super::*;
    use fastrand::Rng;
    use std::time::Duration;

    const SECOND: Duration = Duration::from_secs(1);

    /// A shard with one session of the subject.
    struct Shard {
        usage: Usage,
        credits: Credits,
        credit: Rc<Credit>,
        place: Place,
    }

    impl Shard {
        fn new(usage: &Usage, now: Instant, rate: u32, shards: usize) -> Self {
            let (place, mut credits) = (usage.take(now, Subject::Realm(RealmId(1))), Credits::default());
            let credit = credits.acquire(&place, rate, shards).unwrap();
            Self { usage: usage.clone(), credits, credit, place }
        }

        fn spend(&self, now: Instant, count: u32) -> bool {
            self.credit.spend(&self.usage, &now, count)
        }

        /// Spends until a request is refused.
        fn exhaust(&self, now: Instant) -> u32 {
            let mut spent = 0;
            for count in [128, 1] {
                while self.spend(now, count) {
                    spent += count;
                }
            }
            spent
        }
    }

    fn node(rate: u32, shards: usize) -> (Vec<Shard>, Instant) {
        let (usage, now) = (Usage::default(), Instant::now());
        ((0..shards).map(|_| Shard::new(&usage, now, rate, shards)).collect(), now)
    }

    #[test]
    fn unused_counters_go_but_not_before_their_requests_are_paid_for() {
        let (usage, now) = (Usage::default(), Instant::now());
        let spend = |after| Shard::new(&usage, now, 1, 1).spend(now + after, 1);
        assert!(spend(Duration::ZERO));
        (0..100_000).for_each(|address| drop(usage.take(now, Subject::Address(address))));
        let counters: usize = usage.0.stripes.iter().map(|it| it.lock().unwrap().counters.len()).sum();
        assert!(counters <= STRIPES * (UNUSED_MAX + 2), "{counters}");
        assert!(!spend(SECOND - Duration::from_nanos(1)) && spend(SECOND));
    }

    #[test]
    fn threads_together_get_no_more_than_the_rate() {
        let (usage, now) = (Usage::default(), Instant::now());
        let spend = || {
            let shard = Shard::new(&usage, now, 10_000, 4);
            (0..10_000).filter(|_| shard.spend(now, 1)).count()
        };
        let spent =
            std::thread::scope(|scope| [(); 4].map(|()| scope.spawn(spend)).map(|it| it.join().unwrap()));
        assert_eq!(spent.iter().sum::<usize>(), 10_000);
    }

    #[test]
    fn a_rate_that_is_not_reached_seldom_touches_the_bucket() {
        let (shards, now) = node(1_000_000, 32);
        let bucket = || shards[0].place.counter.paid_until.load(Relaxed);
        let draws = (0..10_000).filter(|_| {
            let before = bucket();
            assert!(shards[0].spend(now, 1));
            bucket() != before
        });
        assert_eq!(draws.count(), 10_000_usize.div_ceil(1 + 10_000 / 32));
    }

    #[test]
    fn idle_shards_hold_a_hundredth_at_most_and_a_busy_one_gets_the_whole_rate() {
        for (rate, count) in [(7, 2), (1_000, 2), (1_001, 1), (30_000, 8), (777_777, 32)] {
            let (shards, now) = node(rate, count);
            assert!(shards.iter().all(|shard| shard.spend(now, 1)));
            let first = count as u32 + shards[0].exhaust(now);
            let stranded_max = if rate <= 1_000 { 0 } else { rate / 100 };
            assert!((rate - stranded_max..=rate).contains(&first), "{first} of {rate}");
            let later: u32 = (1..=30).map(|tenth| shards[0].exhaust(now + SECOND * tenth / 10)).sum();
            assert!(later.abs_diff(3 * rate) <= 1 + rate / 10_000, "{later} at {rate}");
            let after_a_rest: u32 = shards.iter().map(|shard| shard.exhaust(now + 9 * SECOND)).sum();
            assert_eq!(after_a_rest, rate + (rate - first));
        }
    }

    #[test]
    fn sessions_of_a_shard_share_a_credit_and_the_last_gives_it_back() {
        let (mut shards, now) = node(10_000, 2);
        let Shard { usage, mut credits, credit, place } = shards.remove(0);
        let second = credits.acquire(&place, 10_000, 2).unwrap();
        assert!(credit.spend(&usage, &now, 1) && second.spend(&usage, &now, 1));
        credits.release(credit);
        assert_eq!((credits.len(), second.left.get()), (1, 49));
        credits.release(second);
        assert_eq!((credits.len(), shards[0].exhaust(now)), (0, 9_998));
        assert_eq!(shards[0].credits.len(), 1);
    }

    #[test]
    fn shards_stay_within_a_hundredth_of_one_exact_bucket() {
        for seed in 0..60 {
            let mut rng = Rng::with_seed(seed);
            let rate = [10, 1_000, 2_000, 20_000][seed as usize % 4];
            let (shards, start) = node(rate, [1, 2, 8, 32][rng.usize(..4)]);
            let slack = if rate <= 1_000 { 0 } else { u64::from(rate) * 10 };
            // The level of an exact bucket with the admitted requests, in thousandths of a request.
            let (capacity, mut level, mut now, mut refused) = (u64::from(rate) * 1_000, 0_u64, start, 0);
            for step in 0..4_000 {
                let pause_ms = if step % 1_000 == 0 { rng.u64(..1_500) } else { rng.u64(..2) };
                now += Duration::from_millis(pause_ms);
                level = level.saturating_sub(pause_ms * u64::from(rate));
                let busy = rng.usize(1..=shards.len());
                let (shard, count) = (&shards[rng.usize(..busy)], rng.u32(1..=128));
                let wanted = level + u64::from(count) * 1_000;
                if !shard.spend(now, count) {
                    assert!(wanted + slack > capacity, "seed {seed}: refused too early");
                    refused += 1;
                } else if rng.u8(..8) == 0 {
                    shard.credit.refund(count);
                } else {
                    assert!(wanted <= capacity + slack, "seed {seed}: admitted too many");
                    level = wanted;
                }
            }
            assert!(refused > 0, "seed {seed}");
        }
    }
}

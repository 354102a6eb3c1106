//! Bounds failed logins by address and by user.
//!
//! Each attempt costs a part of a minute; a successful one gives it back. Who owes more than a minute has to
//! wait. Attempts are counted before they are checked, so many at once cannot pass the bound.

use crate::usage::network;
use common::config::Logins;
use foldhash::fast::RandomState;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Places for addresses and users. They take half a megabyte.
const SETS: usize = 1 << 13;
/// Places that are looked at for one of them. Where all are taken, the one that owes least is forgotten.
const WAYS: usize = 4;
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Attempts {
    sets: Vec<[Owed; WAYS]>,
    hasher: RandomState,
    /// Times are counted from here.
    start: Instant,
    by_address: Duration,
    by_user: Duration,
}

/// What an address or a user owes.
#[derive(Clone, Copy, Default, Debug)]
struct Owed {
    /// A hash of it.
    key: u64,
    until_us: u64,
}

/// Who attempts to log in.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    address: Option<u64>,
    user: Option<u64>,
}

impl Attempts {
    pub fn new(limits: &Logins, now: Instant) -> Self {
        let mut attempts = Self {
            sets: vec![[Owed::default(); WAYS]; SETS],
            hasher: RandomState::default(),
            start: now,
            by_address: Duration::ZERO,
            by_user: Duration::ZERO,
        };
        attempts.renew(limits);
        attempts
    }

    pub fn renew(&mut self, limits: &Logins) {
        self.by_address = MINUTE / limits.address_failures_max;
        self.by_user = MINUTE / limits.user_failures_max;
    }

    pub fn attempt(&self, address: Option<IpAddr>, realm: &str, user: Option<&str>) -> Attempt {
        Attempt {
            address: address.map(|address| self.hasher.hash_one(network(address))),
            user: user.map(|user| self.hasher.hash_one((realm, user))),
        }
    }

    pub fn is_limited(&self, now: Instant, attempt: Attempt) -> bool {
        let now_us = self.micros(now);
        self.costs(attempt).into_iter().flatten().any(|(key, cost_us)| {
            let owed = self.sets[set_of(key)].iter().find(|owed| owed.key == key);
            owed.is_some_and(|owed| {
                owed.until_us.saturating_sub(now_us) + cost_us > MINUTE.as_micros() as u64
            })
        })
    }

    /// Counts an attempt, unless it is one too many.
    pub fn begin(&mut self, now: Instant, attempt: Attempt) -> bool {
        if self.is_limited(now, attempt) {
            return false;
        }
        let now_us = self.micros(now);
        for (key, cost_us) in self.costs(attempt).into_iter().flatten() {
            let set = &mut self.sets[set_of(key)];
            let known = set.iter().position(|owed| owed.key == key);
            let least = || (0..WAYS).min_by_key(|way| set[*way].until_us).unwrap_or_default();
            let owed = &mut set[known.unwrap_or_else(least)];
            let until_us = if owed.key == key { owed.until_us.max(now_us) } else { now_us };
            *owed = Owed { key, until_us: until_us + cost_us };
        }
        true
    }

    /// Takes back what an attempt has cost: it was successful, or was not checked.
    pub fn restore(&mut self, attempt: Attempt) {
        for (key, cost_us) in self.costs(attempt).into_iter().flatten() {
            if let Some(owed) = self.sets[set_of(key)].iter_mut().find(|owed| owed.key == key) {
                owed.until_us = owed.until_us.saturating_sub(cost_us);
            }
        }
    }

    fn costs(&self, Attempt { address, user }: Attempt) -> [Option<(u64, u64)>; 2] {
        let cost = |time: Duration| time.as_micros() as u64;
        [address.map(|key| (key, cost(self.by_address))), user.map(|key| (key, cost(self.by_user)))]
    }

    fn micros(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.start).as_micros() as u64
    }
}

const fn set_of(key: u64) -> usize {
    key as usize % SETS
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempts() -> Attempts {
        Attempts::new(&Logins { address_failures_max: 10, user_failures_max: 3 }, Instant::now())
    }

    fn address(last: u8) -> Option<IpAddr> {
        Some(IpAddr::from([10, 0, 0, last]))
    }

    #[test]
    fn failures_cost_and_successes_do_not() {
        let (mut attempts, now) = (attempts(), Instant::now());
        let joe = attempts.attempt(address(1), "a", Some("joe"));
        for _ in 0..100 {
            assert!(attempts.begin(now, joe));
            attempts.restore(joe);
        }
        for _ in 0..3 {
            assert!(attempts.begin(now, joe));
        }
        assert!(!attempts.begin(now, joe));
        assert!(attempts.begin(now, attempts.attempt(address(1), "b", Some("joe"))), "another realm");
        assert!(!attempts.begin(now + MINUTE / 3 - Duration::from_millis(1), joe));
        assert!(attempts.begin(now + MINUTE / 3, joe));
    }

    #[test]
    fn an_address_has_a_bound_over_all_users() {
        let (mut attempts, now) = (attempts(), Instant::now());
        let counted = (0..100).filter(|user: &i32| {
            let attempt = attempts.attempt(address(1), "a", Some(&user.to_string()));
            attempts.begin(now, attempt)
        });
        assert_eq!(counted.count(), 10);
        assert!(attempts.begin(now, attempts.attempt(address(2), "a", Some("100"))));
        let of_network = |last: u16| Some(IpAddr::from([0x2001, 0xdb8, 0, 1, 0, 0, 0, last]));
        let counted = (0..100).filter(|last| {
            let attempt = attempts.attempt(of_network(*last), "a", None);
            attempts.begin(now, attempt)
        });
        assert_eq!(counted.count(), 10);
    }

    #[test]
    fn who_owes_most_is_remembered_among_many() {
        let (mut attempts, now) = (attempts(), Instant::now());
        let joe = attempts.attempt(None, "a", Some("joe"));
        (0..3).for_each(|_| assert!(attempts.begin(now, joe)));
        for user in 0..2 * SETS * WAYS {
            let attempt = attempts.attempt(None, "a", Some(&user.to_string()));
            assert!(attempts.begin(now, attempt));
        }
        assert!(!attempts.begin(now, joe));
    }
}

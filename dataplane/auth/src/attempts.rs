//! Limits guessing without locking out the holders of the right secret.
//!
//! Each limit is a leaky bucket over one minute. Only failures fill it, and only after they were checked. An
//! attempt at a full bucket gets no verdict, so many guesses at once learn no more than the limit allows.
//!
//! - A user's bucket does not apply to a *familiar* address, one from which the user has logged in. Such an
//!   address has a bucket of its own.
//! - The buckets of users and addresses each have a reserve of the same size. It is closed to a *suspect*,
//!   a user at an address where that user has failed lately; an address opens it to familiar users only.
//! - A password that was wrong before is no new guess, and fills buckets that apply to such repeats only.
//! - Tokens and keys cannot be guessed. Their failures have a bucket that applies to failures only.

use super::expiring::Expiring;
use base::leaky_bucket::LeakyBucket;
use foldhash::fast::RandomState;
use identity::network;
use model::config::Logins;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::time::Instant;

const MINUTE_US: u64 = 60_000_000;
const SUSPECT_US: u64 = 10 * MINUTE_US;
const WRONG_US: u64 = 60 * MINUTE_US;
const FAMILIAR_US: u64 = 30 * 24 * 60 * MINUTE_US;

#[derive(Debug)]
pub(super) struct Attempts {
    /// When each bucket is empty again.
    buckets: Expiring,
    familiar: Expiring,
    suspects: Expiring,
    wrong_secrets: Expiring,
    hasher: RandomState,
    /// Times are counted from here.
    start: Instant,
    address_cost_us: u64,
    user_cost_us: u64,
}

/// Hashes of the address and user of a login attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    address: Option<u64>,
    user: Option<u64>,
    /// The user at this address.
    pair: Option<u64>,
    secret: Option<u64>,
}

#[derive(Clone, Copy, Hash)]
enum Kind {
    Guesses,
    Reserve,
    Repeats,
    Tokens,
}

#[derive(Clone, Copy)]
struct Bucket {
    key: u64,
    cost_us: u64,
}

impl Attempt {
    /// `digest`: a keyed hash of the secret and of the credential that it is checked against.
    pub fn with_secret(self, digest: &[u8; 32]) -> Self {
        Self { secret: digest.first_chunk().copied().map(u64::from_le_bytes), ..self }
    }
}

impl Attempts {
    pub fn new(limits: &Logins, now: Instant) -> Self {
        let mut attempts = Self {
            buckets: Expiring::default(),
            familiar: Expiring::default(),
            suspects: Expiring::default(),
            wrong_secrets: Expiring::default(),
            hasher: RandomState::default(),
            start: now,
            address_cost_us: 0,
            user_cost_us: 0,
        };
        attempts.renew(limits);
        attempts
    }

    pub fn renew(&mut self, limits: &Logins) {
        self.address_cost_us = MINUTE_US / u64::from(limits.address_failures_max);
        self.user_cost_us = MINUTE_US / u64::from(limits.user_failures_max);
    }

    pub fn attempt(&self, address: Option<IpAddr>, realm: &str, user: Option<&str>) -> Attempt {
        let address = address.map(|address| self.hasher.hash_one(network(address)));
        let user = user.map(|user| self.hasher.hash_one((realm, user)));
        Attempt { address, user, pair: user.map(|user| self.hasher.hash_one((user, address))), secret: None }
    }

    /// Whether a secret that can be guessed must get no verdict.
    pub fn is_limited(&self, now: Instant, attempt: Attempt) -> bool {
        let now_us = self.micros(now);
        let repeats = self.repeats(attempt).filter(|_| has(&self.wrong_secrets, now_us, attempt.secret));
        self.guesses(now_us, attempt).chain(repeats).any(|bucket| self.is_full(now_us, bucket))
    }

    /// Counts the failure of an attempt that was not limited.
    pub fn fail(&mut self, now: Instant, attempt: Attempt) {
        let now_us = self.micros(now);
        let is_new = !has(&self.wrong_secrets, now_us, attempt.secret);
        let guesses = self.guesses(now_us, attempt).filter(|_| is_new);
        guesses.chain(self.repeats(attempt)).for_each(|bucket| self.fill(now_us, bucket));
        if let Some(pair) = attempt.pair.filter(|_| is_new) {
            self.suspects.set(pair, now_us + SUSPECT_US);
        }
        if let Some(secret) = attempt.secret {
            self.wrong_secrets.set(secret, now_us + WRONG_US);
        }
    }

    /// Records a successful login.
    pub fn succeed(&mut self, now: Instant, attempt: Attempt) {
        let now_us = self.micros(now);
        if let Some(pair) = attempt.pair {
            self.familiar.set(pair, now_us + FAMILIAR_US);
        }
        // It failed while its user was disabled, for example.
        if let Some(secret) = attempt.secret.filter(|it| self.wrong_secrets.until(*it) > 0) {
            self.wrong_secrets.set(secret, 0);
        }
    }

    /// Counts a bad token or key. Returns false if it is one too many.
    pub fn fail_token(&mut self, now: Instant, attempt: Attempt) -> bool {
        let now_us = self.micros(now);
        let Some(bucket) = self.of_address(Kind::Tokens, attempt) else { return true };
        let has_room = !self.is_full(now_us, bucket);
        if has_room {
            self.fill(now_us, bucket);
        }
        has_room
    }

    /// The buckets that a new guess needs room in.
    fn guesses(&self, now_us: u64, attempt: Attempt) -> impl Iterator<Item = Bucket> + use<> {
        let is_familiar = has(&self.familiar, now_us, attempt.pair);
        let is_suspect = has(&self.suspects, now_us, attempt.pair);
        let choose = |has_reserve: bool, of: &dyn Fn(Kind) -> Option<Bucket>| match of(Kind::Guesses) {
            Some(bucket) if has_reserve && self.is_full(now_us, bucket) => of(Kind::Reserve),
            bucket => bucket,
        };
        let of_user = |kind| self.bucket(kind, attempt.user, self.user_cost_us);
        let buckets = [
            self.bucket(Kind::Guesses, attempt.pair, self.user_cost_us),
            choose(is_familiar && !is_suspect, &|kind| self.of_address(kind, attempt)),
            choose(!is_suspect, &of_user).filter(|_| !is_familiar),
        ];
        buckets.into_iter().flatten()
    }

    fn repeats(&self, attempt: Attempt) -> impl Iterator<Item = Bucket> + use<> {
        let of_pair = self.bucket(Kind::Repeats, attempt.pair, self.user_cost_us);
        of_pair.into_iter().chain(self.of_address(Kind::Repeats, attempt))
    }

    fn of_address(&self, kind: Kind, attempt: Attempt) -> Option<Bucket> {
        self.bucket(kind, attempt.address, self.address_cost_us)
    }

    fn bucket(&self, kind: Kind, of: Option<u64>, cost_us: u64) -> Option<Bucket> {
        Some(Bucket { key: self.hasher.hash_one((kind, of?)), cost_us })
    }

    fn is_full(&self, now_us: u64, Bucket { key, cost_us }: Bucket) -> bool {
        LeakyBucket { empty_at: self.buckets.until(key) }.try_charge(now_us, cost_us, MINUTE_US).is_none()
    }

    fn fill(&mut self, now_us: u64, Bucket { key, cost_us }: Bucket) {
        let bucket = LeakyBucket { empty_at: self.buckets.until(key) }.charge(now_us, cost_us);
        self.buckets.set(key, bucket.empty_at.min(now_us + MINUTE_US));
    }

    fn micros(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.start).as_micros() as u64
    }
}

fn has(table: &Expiring, now_us: u64, key: Option<u64>) -> bool {
    key.is_some_and(|key| table.until(key) > now_us)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    struct Fixture(Attempts, Instant);

    impl Fixture {
        fn new() -> Self {
            let limits = Logins { address_failures_max: 10, user_failures_max: 3, ..Logins::default() };
            let now = Instant::now();
            Self(Attempts::new(&limits, now), now)
        }

        fn attempt(&self, address: u8, user: &str) -> Attempt {
            self.0.attempt(Some([10, 0, 0, address].into()), "a", Some(user))
        }

        /// Whether a wrong secret gets a verdict.
        fn fails(&mut self, attempt: Attempt) -> bool {
            let is_checked = !self.0.is_limited(self.1, attempt);
            if is_checked {
                self.0.fail(self.1, attempt);
            }
            is_checked
        }

        fn guess(&mut self, address: u8, user: &str) -> bool {
            self.fails(self.attempt(address, user))
        }

        fn admits(&mut self, address: u8, user: &str) -> bool {
            let attempt = self.attempt(address, user).with_secret(&[1; 32]);
            let is_checked = !self.0.is_limited(self.1, attempt);
            if is_checked {
                self.0.succeed(self.1, attempt);
            }
            is_checked
        }
    }

    #[test]
    fn failures_cost_and_successes_do_not() {
        let mut fixture = Fixture::new();
        assert!((0..100).all(|_| fixture.admits(1, "joe")));
        assert_eq!((0..100).filter(|_| fixture.guess(1, "joe")).count(), 3);
        assert!(!fixture.admits(1, "joe"), "or it would tell the right guess");
        fixture.1 += Duration::from_millis(19_999);
        assert!(!fixture.guess(1, "joe"));
        fixture.1 += Duration::from_millis(1);
        assert!(fixture.guess(1, "joe"));
    }

    #[test]
    fn one_address_locks_out_no_other() {
        let mut fixture = Fixture::new();
        for address in 2..200 {
            while fixture.guess(1, "joe") {}
            assert!(fixture.admits(address, "joe"));
            fixture.1 += Duration::from_secs(1);
        }
    }

    #[test]
    fn many_addresses_are_limited_together_and_lock_out_no_familiar_one() {
        let mut fixture = Fixture::new();
        assert!(fixture.admits(0, "joe"));
        assert_eq!((1..200).filter(|address| fixture.guess(*address, "joe")).count(), 2 * 3);
        assert!(fixture.admits(0, "joe"));
    }

    #[test]
    fn an_address_has_a_bound_over_all_users_that_spares_its_own() {
        let mut fixture = Fixture::new();
        assert!(fixture.admits(1, "joe"));
        assert_eq!((0..100).filter(|user| fixture.guess(1, &user.to_string())).count(), 10);
        assert!(fixture.admits(1, "joe") && !fixture.admits(1, "ann") && fixture.admits(2, "ann"));
        let of_network = |last: u16| Some(IpAddr::from([0x2001, 0xdb8, 0, 1, 0, 0, 0, last]));
        assert_eq!(
            (0..100).filter(|last| fixture.fails(fixture.0.attempt(of_network(*last), "a", None))).count(),
            10
        );
    }

    #[test]
    fn an_old_password_and_bad_tokens_lock_out_nobody() {
        let mut fixture = Fixture::new();
        for address in 1..200 {
            let stale = fixture.attempt(address, "joe").with_secret(&[2; 32]);
            assert_eq!((0..100).filter(|_| fixture.fails(stale)).count(), 3);
            assert_eq!((0..100).filter(|_| fixture.0.fail_token(fixture.1, stale)).count(), 10);
            assert!(fixture.admits(address, "joe"));
        }
    }

    #[test]
    fn the_fullest_buckets_are_remembered_among_many() {
        let mut fixture = Fixture::new();
        while fixture.guess(1, "joe") {}
        for user in 0..1 << 15 {
            assert!(fixture.fails(fixture.0.attempt(None, "a", Some(&user.to_string()))));
        }
        assert!(!fixture.guess(1, "joe"));
    }
}

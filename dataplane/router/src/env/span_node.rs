//! State for spans that all shards of a node share. Only sampled messages touch it.

use base::leaky_bucket::LeakyBucket;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

#[derive(Default, Debug)]
pub struct SpanNode {
    pub(crate) host_name: String,
    /// The rate limit's bucket, in nanoseconds since `start`.
    paid_until: AtomicU64,
    start: OnceLock<Instant>,
}

impl SpanNode {
    pub fn new(host_name: &str) -> Arc<Self> {
        Arc::new(Self { host_name: host_name.to_owned(), ..Self::default() })
    }

    /// Counts a span, unless it exceeds `rate` a second. Those of one second may come at once.
    pub(crate) fn admits(&self, now: Instant, rate: u32) -> bool {
        let now = now.saturating_duration_since(*self.start.get_or_init(|| now)).as_nanos() as u64;
        let cost = SECOND_NS / u64::from(rate).max(1);
        let pay = |empty_at| Some(LeakyBucket { empty_at }.try_charge(now, cost, SECOND_NS)?.empty_at);
        self.paid_until.fetch_update(Relaxed, Relaxed, pay).is_ok()
    }
}

const SECOND_NS: u64 = 1_000_000_000;

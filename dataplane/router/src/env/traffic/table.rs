//! A bounded table of sums by key, whose estimates are unbiased (Ting, "Data Sketches for Disaggregated
//! Subset Sum and Frequent Item Estimation", 2018).
//!
//! The sums are exact until the table is full. Then a new key and a light entry draw lots for one place, in
//! proportion to their weights, and the winner's sums are scaled up to the weight of both. So the expected
//! sums of each key, and of each set of keys, stay the true ones.

use crate::env::IdMap;
use base::ids::RealmId;
use codec::wamp::Serializer;

/// The lightest of so many random entries defends its place.
const CANDIDATES: usize = 4;
/// Each doubling of the latency has 2^this buckets.
const BUCKET_BITS: u32 = 2;
/// Longer calls count as this long: about 18 minutes.
const LATENCY_US_MAX: u64 = (1 << 30) - 1;

#[derive(Debug)]
pub(super) struct Table {
    entries: Vec<Entry>,
    places: IdMap<usize>,
    entries_max: usize,
}

/// A session, topic or procedure.
#[derive(Debug)]
pub struct Entry {
    /// A keyed hash of realm and name, or of the session.
    key: u64,
    weight: f64,
    pub realm: RealmId,
    /// The URI, or the user of a session.
    pub name: String,
    /// The session, or the last one that has published to the topic.
    pub session: u64,
    /// An MQTT client has used it.
    pub is_mqtt: bool,
    pub sums: Sums,
    pub last: Last,
}

/// The last publication to a topic.
#[derive(Debug, Default)]
pub struct Last {
    /// Milliseconds since 1970-01-01 UTC; `None` if there was none.
    pub at_ms: Option<u64>,
    pub bytes: usize,
    /// `value` has the beginning of the payload.
    pub has_value: bool,
    pub value: Vec<u8>,
    /// Of a WAMP payload: its serializer, and where the keyword arguments begin.
    pub form: Option<(Serializer, usize)>,
}

/// The counts of one observation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    pub messages: usize,
    pub bytes: usize,
    pub sent_bytes: usize,
    pub errors: usize,
    /// Calls that have ended, each after `latency_us`.
    pub answers: usize,
    pub latency_us: u64,
}

/// Sums of [`Seen`], in which later ones weigh more.
#[derive(Debug, Default)]
pub struct Sums {
    pub messages: f64,
    pub bytes: f64,
    pub sent_bytes: f64,
    pub errors: f64,
    pub answers: f64,
    pub latency_us: f64,
    /// Messages and errors since the key has had its place, without weights.
    pub counted: [u64; 2],
    latencies: Vec<f64>,
}

impl Table {
    pub fn new(entries_max: usize) -> Self {
        Self { entries: Vec::new(), places: IdMap::default(), entries_max }
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub fn get(&self, key: u64) -> Option<&Entry> {
        self.places.get(&key).map(|at| &self.entries[*at])
    }

    /// Adds `seen` with the weight `scale`. Returns the key's entry and the scale that was applied, unless
    /// the key has no place. A new entry has no name.
    pub fn add(
        &mut self,
        (realm, key): (RealmId, u64),
        seen: &Seen,
        mut scale: f64,
        rng: &mut fastrand::Rng,
    ) -> Option<(&mut Entry, f64)> {
        let weight = scale * seen.messages.max(seen.answers).max(1) as f64;
        let at = match self.places.get(&key).copied() {
            Some(at) => at,
            None if self.entries.len() < self.entries_max => {
                self.places.insert(key, self.entries.len());
                self.entries.push(Entry::new(realm, key));
                self.entries.len() - 1
            }
            None => {
                let entries = &mut self.entries;
                let candidates = (0..CANDIDATES).map(|_| rng.usize(..entries.len()));
                let at = candidates.min_by(|a, b| entries[*a].weight.total_cmp(&entries[*b].weight))?;
                let old = &mut entries[at];
                let both = old.weight + weight;
                if rng.f64() * both >= weight {
                    old.scale(both / old.weight);
                    return None;
                }
                self.places.remove(&old.key);
                self.places.insert(key, at);
                old.reuse(realm, key);
                scale *= both / weight;
                at
            }
        };
        let entry = &mut self.entries[at];
        entry.weight += weight;
        entry.sums.add(seen, scale);
        Some((entry, scale))
    }

    pub fn for_each(&mut self, change: impl FnMut(&mut Entry)) {
        self.entries.iter_mut().for_each(change);
    }

    pub fn retain(&mut self, keep: impl FnMut(&Entry) -> bool) {
        self.entries.retain(keep);
        self.places.clear();
        self.places.extend(self.entries.iter().enumerate().map(|(at, entry)| (entry.key, at)));
    }
}

impl Entry {
    fn new(realm: RealmId, key: u64) -> Self {
        let (name, sums, last) = (String::new(), Sums::default(), Last::default());
        Self { key, weight: 0.0, realm, name, session: 0, is_mqtt: false, sums, last }
    }

    /// Hands the entry to another key, which takes over its weight and its buffers.
    fn reuse(&mut self, realm: RealmId, key: u64) {
        (self.key, self.realm, self.is_mqtt, self.sums) = (key, realm, false, Sums::default());
        (self.last.at_ms, self.last.has_value) = (None, false);
        self.name.clear();
    }

    pub(super) fn scale(&mut self, factor: f64) {
        self.weight *= factor;
        self.sums.scale(factor);
    }
}

impl Sums {
    pub(super) fn add(&mut self, seen: &Seen, scale: f64) {
        self.messages += scale * seen.messages as f64;
        self.bytes += scale * seen.bytes as f64;
        self.sent_bytes += scale * seen.sent_bytes as f64;
        self.errors += scale * seen.errors as f64;
        self.answers += scale * seen.answers as f64;
        self.latency_us += scale * seen.answers as f64 * seen.latency_us as f64;
        self.counted[0] += seen.messages as u64;
        self.counted[1] += seen.errors as u64;
    }

    /// Adds the answers of `seen` to the histogram.
    pub(super) fn add_latency(&mut self, seen: &Seen, scale: f64) {
        let micros = seen.latency_us.min(LATENCY_US_MAX);
        let shift = micros.max(1).ilog2().saturating_sub(BUCKET_BITS);
        let bucket = ((shift as usize) << BUCKET_BITS) + (micros >> shift) as usize;
        if self.latencies.len() <= bucket {
            self.latencies.resize(bucket + 1, 0.0);
        }
        self.latencies[bucket] += scale * seen.answers as f64;
    }

    /// The buckets in use: the middle of each in microseconds, and its answers.
    pub fn latencies(&self) -> impl Iterator<Item = (u64, f64)> {
        self.latencies.iter().enumerate().filter(|(_, answers)| **answers > 0.0).map(|(bucket, answers)| {
            let shift = (bucket >> BUCKET_BITS).saturating_sub(1);
            let first = ((bucket - (shift << BUCKET_BITS)) as u64) << shift;
            (first + (1_u64 << shift) / 2, *answers)
        })
    }

    pub(super) fn scale(&mut self, factor: f64) {
        let Self { messages, bytes, sent_bytes, errors, answers, latency_us, latencies, .. } = self;
        let sums = [messages, bytes, sent_bytes, errors, answers, latency_us];
        sums.into_iter().chain(latencies.iter_mut()).for_each(|sum| *sum *= factor);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_estimates_each_set_of_keys_without_bias() {
        const RUNS: u64 = 200;
        // Key 0 is heavy. Every fourth of the others has long messages, and the last ones come only once.
        let keys = || {
            (0..3_000).map(|at| {
                if at % 3 == 0 {
                    0
                } else if at < 2_000 {
                    at % 500
                } else {
                    at
                }
            })
        };
        let bytes = |key: u64| if key % 4 == 1 { 100 } else { 10 };
        let sets: [fn(u64) -> bool; 3] = [|key| key == 0, |key| key % 4 == 1, |key| key >= 2_000];
        let mut means = [0.0; 3];
        for seed in 0..RUNS {
            let (mut table, mut rng) = (Table::new(64), fastrand::Rng::with_seed(seed));
            for key in keys() {
                let seen = Seen { messages: 1, bytes: bytes(key), ..Seen::default() };
                table.add((RealmId(1), key), &seen, 1.0, &mut rng);
            }
            let total: f64 = table.entries().iter().map(|entry| entry.sums.messages).sum();
            assert!((total - 3_000.0).abs() < 1e-6 && table.places.len() == 64, "{total}");
            for (mean, is_in) in means.iter_mut().zip(sets) {
                let set = table.entries().iter().filter(|entry| is_in(entry.key));
                *mean += set.map(|entry| entry.sums.bytes).sum::<f64>() / RUNS as f64;
            }
        }
        for (mean, is_in) in means.into_iter().zip(sets) {
            let truth = keys().filter(|key| is_in(*key)).map(bytes).sum::<usize>() as f64;
            assert!((mean / truth - 1.0).abs() < 0.08, "{mean} for {truth}");
        }
    }

    #[test]
    fn a_bucket_is_within_an_eighth_of_its_latencies() {
        for latency_us in (0..100).chain([1_000, 1_023, 1_024, 77_777, LATENCY_US_MAX]) {
            let mut sums = Sums::default();
            sums.add_latency(&Seen { answers: 1, latency_us, ..Seen::default() }, 1.0);
            let (middle, _) = sums.latencies().next().unwrap();
            assert!(middle.abs_diff(latency_us) <= latency_us / 8, "{middle} for {latency_us}");
        }
    }
}

//! The traffic of the realms that somebody watches: by realm, session, topic and procedure.
//!
//! A message weighs e^(time / [`MEMORY`]), so a sum divided by the present weight is a moving average, and
//! no entry needs a timer. All tables are bounded ([`table`]). The topics of busy sessions have a table of
//! their own, so that a flood displaces no topic of a quiet device.

pub mod table;

use arrayvec::ArrayString;
use base::ids::RealmId;
use codec::wamp::{Payload, Serializer};
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use std::hash::BuildHasher;
use std::time::{Duration, Instant};
use table::{Entry, Seen, Sums, Table};

/// The time in which the weight of a message falls to 1/e.
const MEMORY: Duration = Duration::from_secs(10);
/// Sampling ends this long after the last look.
const LEASE: Duration = Duration::from_secs(15);
/// Rates are taken over at least this time.
const WATCHED_MIN: Duration = Duration::from_millis(100);
/// Weights start at 1 again when they reach this.
const SCALE_MAX: f64 = 1e12;
/// Limits on the entries of a shard's tables, in the order of [`Kind`].
const ENTRIES_MAX: [usize; 4] = [4_096, 4_096, 2_048, 1_024];
/// Longer names and payloads are truncated.
const NAME_BYTES_MAX: usize = 256;
const VALUE_BYTES_MAX: usize = 512;
/// Limit on the administrators who see the payloads of a realm at one time.
const READERS_MAX: usize = 64;
/// A session with more messages a second is busy.
const QUIET_RATE_MAX: f64 = 10.0;
/// About so many calls a second of each procedure are timed.
const TIMED_RATE: f64 = 200.0;
/// Each so many timed calls that are open halve the share of calls that are timed.
const TIMED_STEP: usize = 1_024;
const TIMED_MAX: usize = 16 * TIMED_STEP;

#[derive(Debug)]
pub struct Sampler {
    watches: HashMap<RealmId, Watch, RandomState>,
    tables: [Table; 4],
    /// By session and request.
    timed: HashMap<(u64, u64), Timed, RandomState>,
    /// The weight of a message at the time `now`.
    scale: f64,
    now: Instant,
    hasher: RandomState,
    rng: fastrand::Rng,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Sessions,
    QuietTopics,
    BusyTopics,
    Procedures,
}

#[derive(Debug)]
pub struct Watch {
    pub since: Instant,
    until: Instant,
    pub sums: Sums,
    /// Users who may see payloads, each with an expiry. Without any, no payloads are kept.
    readers: Vec<(String, Instant)>,
}

/// A sampled call that is open.
#[derive(Debug)]
struct Timed {
    realm: RealmId,
    procedure: ArrayString<NAME_BYTES_MAX>,
    began: Instant,
    /// The number of calls that it stands for.
    calls: usize,
}

/// The session whose traffic is counted.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    pub realm: RealmId,
    pub session: u64,
    pub authid: &'a str,
    /// It writes topics as MQTT does.
    pub has_levels: bool,
}

/// Counts the messages that a session has sent together.
pub struct Tally<'a> {
    sampler: &'a mut Sampler,
    client: Client<'a>,
    at_ms: u64,
    topics: Kind,
    keeps_values: bool,
    total: Seen,
}

impl Sampler {
    pub fn new(now: Instant, hasher: RandomState, seed: u64) -> Self {
        let (watches, timed, tables) = (HashMap::default(), HashMap::default(), ENTRIES_MAX.map(Table::new));
        Self { watches, tables, timed, scale: 1.0, now, hasher, rng: fastrand::Rng::with_seed(seed) }
    }

    /// Begins or renews the lease of a realm. Returns whether it begins.
    pub fn watch(&mut self, now: Instant, realm: RealmId) -> bool {
        let is_new = !self.watches.contains_key(&realm);
        let new = || Watch { since: now, until: now, sums: Sums::default(), readers: Vec::new() };
        self.watches.entry(realm).or_insert_with(new).until = now + LEASE;
        is_new
    }

    pub fn watched(&self, realm: RealmId) -> Option<&Watch> {
        self.watches.get(&realm)
    }

    pub fn is_idle(&self) -> bool {
        self.watches.is_empty()
    }

    /// Lets `reader` see the payloads of a watched realm, if there is room for one more.
    pub fn show_values(&mut self, realm: RealmId, reader: &str, until: Instant) {
        let Some(Watch { readers, .. }) = self.watches.get_mut(&realm) else { return };
        readers.retain(|(known, _)| known != reader);
        if readers.len() < READERS_MAX {
            readers.push((reader.to_owned(), until));
        }
    }

    /// Forgets what nobody watches any more, and the calls of ended sessions. Returns the realms whose lease
    /// has run out.
    pub fn expire(&mut self, now: Instant, has_session: impl Fn(u64) -> bool) -> Vec<RealmId> {
        self.set_now(now);
        let Self { watches, tables, timed, .. } = self;
        let ended: Vec<_> = watches.extract_if(|_, watch| watch.until <= now).map(|it| it.0).collect();
        if !ended.is_empty() {
            tables.iter_mut().for_each(|table| table.retain(|entry| watches.contains_key(&entry.realm)));
        }
        for (realm, Watch { readers, .. }) in watches.iter_mut().filter(|it| !it.1.readers.is_empty()) {
            readers.retain(|(_, until)| *until > now);
            let forget = |entry: &mut Entry| {
                if entry.realm == *realm {
                    (entry.last.has_value, entry.last.value) = (false, Vec::new());
                }
            };
            if readers.is_empty() {
                tables.iter_mut().for_each(|table| table.for_each(forget));
            }
        }
        timed.retain(|(session, _), call| watches.contains_key(&call.realm) && has_session(*session));
        ended
    }

    /// Counts what `count` reports, if the client's realm is watched.
    pub fn count(
        &mut self,
        (now, at_ms): (Instant, u64),
        client: Client<'_>,
        count: impl FnOnce(&mut Tally),
    ) {
        let Some(watch) = self.watches.get(&client.realm) else { return };
        let keeps_values = !watch.readers.is_empty();
        self.set_now(now);
        let is_busy = self.session(client.session).is_some_and(|it| self.recent_rate(it) > QUIET_RATE_MAX);
        let topics = if is_busy { Kind::BusyTopics } else { Kind::QuietTopics };
        let mut tally = Tally { sampler: self, client, at_ms, topics, keeps_values, total: Seen::default() };
        count(&mut tally);
        let total = tally.total;
        self.add_to_client(client, &total);
    }

    /// Counts bytes that go to a client.
    pub fn count_sent(&mut self, now: Instant, client: Client<'_>, sent_bytes: usize) {
        self.set_now(now);
        self.add_to_client(client, &Seen { sent_bytes, ..Seen::default() });
    }

    /// Counts the end of a call if it is timed.
    pub fn end_call(&mut self, now: Instant, (session, request): (u64, u64), is_error: bool) {
        let Some(Timed { realm, procedure, began, calls }) = self.timed.remove(&(session, request)) else {
            return;
        };
        self.set_now(now);
        let (latency_us, errors) = ((now - began).as_micros() as u64, calls * usize::from(is_error));
        let seen = Seen { errors, answers: calls, latency_us, ..Seen::default() };
        if let Some((entry, scale)) = self.add_to_uri(Kind::Procedures, realm, &procedure, &seen) {
            entry.sums.add_latency(&seen, scale);
        }
        self.add_to_client(Client { realm, session, authid: "", has_levels: false }, &seen);
    }

    pub fn entries(&self, kind: Kind) -> &[Entry] {
        self.tables[kind as usize].entries()
    }

    pub fn session(&self, session: u64) -> Option<&Entry> {
        self.tables[Kind::Sessions as usize].get(self.hasher.hash_one(session))
    }

    pub fn of_uri(&self, kind: Kind, realm: RealmId, uri: &str) -> Option<&Entry> {
        self.tables[kind as usize].get(self.hasher.hash_one((realm, cut(uri))))
    }

    /// The factor that turns the sums of a watched realm into rates a second.
    pub fn to_rate(&self, now: Instant, watch: &Watch) -> f64 {
        let watched = (now - watch.since).max(WATCHED_MIN);
        let seconds = MEMORY.as_secs_f64() * (1.0 - growth(watched).recip());
        (self.scale * growth(now - self.now) * seconds).recip()
    }

    /// Messages a second. Just after watching has begun, this is lower than the true rate.
    fn recent_rate(&self, entry: &Entry) -> f64 {
        entry.sums.messages / (self.scale * MEMORY.as_secs_f64())
    }

    fn set_now(&mut self, now: Instant) {
        if now <= self.now {
            return;
        }
        self.scale *= growth(now - std::mem::replace(&mut self.now, now));
        if self.scale > SCALE_MAX {
            let factor = std::mem::replace(&mut self.scale, 1.0).recip();
            self.tables.iter_mut().for_each(|table| table.for_each(|entry| entry.scale(factor)));
            self.watches.values_mut().for_each(|watch| watch.sums.scale(factor));
        }
    }

    fn add_to_client(&mut self, Client { realm, session, authid, .. }: Client<'_>, seen: &Seen) {
        let Some(watch) = self.watches.get_mut(&realm) else { return };
        watch.sums.add(seen, self.scale);
        if seen.answers > 0 {
            watch.sums.add_latency(seen, self.scale);
        }
        let (table, key) = (&mut self.tables[Kind::Sessions as usize], self.hasher.hash_one(session));
        if let Some((entry, _)) = table.add((realm, key), seen, self.scale, &mut self.rng)
            && entry.name.is_empty()
        {
            entry.session = session;
            entry.name.push_str(cut(authid));
        }
    }

    fn add_to_uri(
        &mut self,
        kind: Kind,
        realm: RealmId,
        uri: &str,
        seen: &Seen,
    ) -> Option<(&mut Entry, f64)> {
        let key = self.hasher.hash_one((realm, cut(uri)));
        let (entry, scale) = self.tables[kind as usize].add((realm, key), seen, self.scale, &mut self.rng)?;
        if entry.name.is_empty() {
            entry.name.push_str(cut(uri));
        }
        Some((entry, scale))
    }
}

impl Watch {
    /// How long `reader` may still see payloads.
    pub fn values_left(&self, now: Instant, reader: &str) -> Duration {
        let found = self.readers.iter().find(|(known, _)| known == reader);
        found.map_or(Duration::ZERO, |(_, until)| until.saturating_duration_since(now))
    }
}

impl Tally<'_> {
    /// Counts publications to one topic. `last`: the payload of the last one, with its serializer if it is
    /// of WAMP; `None` if they were refused.
    pub fn topic(
        &mut self,
        uri: &str,
        (messages, bytes): (usize, usize),
        last: Option<(Option<Serializer>, Payload<'_>)>,
    ) {
        let (at_ms, keeps_values, session) = (self.at_ms, self.keeps_values, self.client.session);
        let errors = if last.is_some() { 0 } else { messages };
        let entry = self.add(self.topics, uri, &Seen { messages, bytes, errors, ..Seen::default() });
        let Some((entry, (serializer, payload))) = entry.zip(last) else { return };
        entry.session = session;
        let (last, args) = (&mut entry.last, payload.args.unwrap_or_default());
        (last.at_ms, last.bytes, last.has_value) = (Some(at_ms), payload.bytes_len(), keeps_values);
        if keeps_values {
            last.form = serializer.map(|serializer| (serializer, args.len()));
            last.value.clear();
            for part in [args, payload.kwargs.unwrap_or_default()] {
                let room = VALUE_BYTES_MAX - last.value.len();
                last.value.extend_from_slice(&part[..part.len().min(room)]);
            }
        }
    }

    /// Counts calls of one procedure, of which `errors` have failed at once. Times a sample of them: `watch`
    /// asks for the end of a request, and returns false if it has ended already.
    pub fn calls(
        &mut self,
        uri: &str,
        requests: &[u64],
        (bytes, errors): (usize, usize),
        mut watch: impl FnMut(u64) -> bool,
    ) {
        let seen = Seen { messages: requests.len(), bytes, errors, ..Seen::default() };
        let calls = self.add(Kind::Procedures, uri, &seen).map_or(0.0, |entry| entry.sums.messages);
        let Sampler { timed, scale, now, rng, .. } = &mut *self.sampler;
        let rate = calls / (*scale * MEMORY.as_secs_f64());
        let stride = (1 + (rate / TIMED_RATE) as u16 as usize) << (timed.len() / TIMED_STEP);
        let Client { realm, session, .. } = self.client;
        for &request in requests.iter().skip(rng.usize(..stride)).step_by(stride) {
            if timed.len() < TIMED_MAX && watch(request) {
                let procedure = ArrayString::from(cut(uri)).unwrap_or_default();
                let call = Timed { realm, procedure, began: *now, calls: stride };
                timed.entry((session, request)).or_insert(call);
            }
        }
    }

    fn add(&mut self, kind: Kind, uri: &str, seen: &Seen) -> Option<&mut Entry> {
        self.total.messages += seen.messages;
        self.total.bytes += seen.bytes;
        self.total.errors += seen.errors;
        let (entry, _) = self.sampler.add_to_uri(kind, self.client.realm, uri, seen)?;
        entry.is_mqtt |= self.client.has_levels;
        Some(entry)
    }
}

/// The factor by which weights grow in this time. It stays finite if the process was stopped for long.
fn growth(time: Duration) -> f64 {
    time.div_duration_f64(MEMORY).min(100.0).exp()
}

fn cut(name: &str) -> &str {
    if name.len() <= NAME_BYTES_MAX {
        return name;
    }
    (0..=NAME_BYTES_MAX).rev().find_map(|end| name.get(..end)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const REALM: RealmId = RealmId(1);

    fn client(session: u64) -> Client<'static> {
        Client { realm: REALM, session, authid: "ann", has_levels: false }
    }

    fn watching(start: Instant) -> Sampler {
        let mut sampler = Sampler::new(start, RandomState::default(), 1);
        assert!(sampler.watch(start, REALM) && !sampler.watch(start, REALM));
        sampler
    }

    fn publish(sampler: &mut Sampler, now: Instant, session: u64, topic: &str) {
        let payload = Payload { args: Some(&b"21.5"[..]), kwargs: None };
        sampler.count((now, 1), client(session), |tally| tally.topic(topic, (1, 4), Some((None, payload))));
    }

    #[test]
    fn a_steady_rate_is_estimated_from_the_first_second_on() {
        let start = Instant::now();
        let mut sampler = watching(start);
        // The weights start anew on the way.
        for step in 1..=30_000 {
            let now = start + Duration::from_millis(step * 10);
            publish(&mut sampler, now, 1, "a");
            let watch = sampler.watched(REALM).unwrap();
            let rate = watch.sums.messages * sampler.to_rate(now, watch);
            assert!(step < 100 || (rate - 100.0).abs() < 0.1, "{rate} at {step}");
        }
        assert!(sampler.scale < 1e3);
    }

    #[test]
    fn a_flood_of_topics_displaces_no_quiet_device() {
        let start = Instant::now();
        let mut sampler = watching(start);
        publish(&mut sampler, start, 1, "slow");
        (0..20_000).for_each(|number| publish(&mut sampler, start, 2, &format!("flood.{number}")));
        assert_eq!(sampler.of_uri(Kind::QuietTopics, REALM, "slow").unwrap().sums.messages, 1.0);
        assert_eq!(sampler.entries(Kind::BusyTopics).len(), ENTRIES_MAX[Kind::BusyTopics as usize]);
    }

    #[test]
    fn few_of_many_calls_are_timed_and_stand_for_all() {
        let start = Instant::now();
        let (mut sampler, mut timed) = (watching(start), 0);
        for request in 0..100_000 {
            let now = start + Duration::from_micros(request * 100);
            sampler.count((now, 1), client(1), |tally| tally.calls("add", &[request], (0, 0), |_| true));
            timed += sampler.timed.len();
            sampler.end_call(now + Duration::from_micros(50), (1, request), request % 4 == 0);
        }
        let sums = &sampler.of_uri(Kind::Procedures, REALM, "add").unwrap().sums;
        assert!(timed < 15_000 && (sums.errors / sums.messages - 0.25).abs() < 0.03, "{timed}: {sums:?}");
        assert!((sums.latency_us / sums.answers - 50.0).abs() < 1e-6);
    }

    #[test]
    fn payloads_and_tables_end_with_their_leases() {
        let start = Instant::now();
        let mut sampler = watching(start);
        let value = |sampler: &Sampler| sampler.entries(Kind::QuietTopics)[0].last.value.clone();
        publish(&mut sampler, start, 1, "a");
        assert_eq!(value(&sampler), b"");
        sampler.show_values(REALM, "ann", start + LEASE / 2);
        publish(&mut sampler, start, 1, "a");
        assert_eq!(value(&sampler), b"21.5");
        assert!(sampler.expire(start + LEASE / 2, |_| true).is_empty() && value(&sampler).is_empty());
        assert_eq!(sampler.expire(start + LEASE, |_| true), [REALM]);
        assert!(sampler.is_idle() && sampler.entries(Kind::QuietTopics).is_empty());
    }
}

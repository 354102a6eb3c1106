//! Measures how long a shard's turns take when a session with many subscriptions ends, or loses its
//! connection, is resumed and ends later, and when many sessions are killed at once or the node shuts down.
//!
//! `cargo bench --bench leaving` uses 10,000 subscriptions, of one session and of 1,000, and 10,000 sessions;
//! `cargo test` uses a tenth of that. Each turn is timed separately, in CPU time of its thread, including its
//! messages to other shards and the link thread.

use base::ids::{BootEpoch, ShardId};
use benchkit::cpu_time::cpu_time;
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use codec::wamp::{OwnedValue, Payload};
use model::config::Config;
use rig::bench::{SERIALIZER, config, connect, frame, is_measured};
use shard::feed::FeedDown;
use shard::{ConnId, Machine, Output, Shard, Slot};
use std::time::{Duration, Instant};

const FULL: usize = 10_000;
const SMOKE: usize = 1_000;
const ROUNDS: usize = 20;
/// Time limit for a turn when measuring.
const TURN_MAX: Duration = Duration::from_millis(1);
/// Number of events kept for a disconnected session.
const EVENTS_KEPT: u64 = 1_000;
const SHARDS: usize = 2;
/// Subscriptions per session in cases with many sessions.
const SUBSCRIPTIONS_EACH: usize = 10;
const CONN: ConnId = ConnId { slot: Slot(0), generation: 1 };

fn main() {
    allocator::start_background_thread();
    let measure = is_measured();
    let (subscriptions, rounds) = if measure { (FULL, ROUNDS) } else { (SMOKE, 2) };
    for has_listener in [false, true] {
        let mut turns = Vec::new();
        for _ in 0..rounds {
            let mut bench = Bench::new();
            if has_listener {
                bench.listen();
            }
            bench.join(CONN);
            bench.subscribe(subscriptions);
            turns.extend(bench.leave(subscriptions));
        }
        let name = if has_listener { "and a client receives each event" } else { "without listeners" };
        report(&format!("a session with {subscriptions} subscriptions ends {name}"), turns, measure);
    }
    let mut turns = Vec::new();
    for _ in 0..rounds {
        let mut bench = Bench::new();
        bench.join_with(CONN, &[("resumable", Field::Bool(true))]);
        let token = bench.token();
        bench.subscribe(subscriptions);
        turns.extend(bench.resume(subscriptions, token));
    }
    report(
        &format!("a session with {subscriptions} subscriptions disconnects, is resumed and ends"),
        turns,
        measure,
    );
    let sessions = subscriptions / SUBSCRIPTIONS_EACH;
    let mut turns = Vec::new();
    for _ in 0..rounds {
        let mut bench = Bench::new();
        bench.join(CONN);
        for session in 0..sessions as u32 {
            let conn = ConnId { slot: Slot(session + 1), generation: session + 2 };
            bench.join(conn);
            for n in 1..=SUBSCRIPTIONS_EACH {
                bench.subscribe_to(conn, n as u64, &format!("com.example.topics.{session}.{n}"));
            }
            bench.settle();
        }
        turns.extend(bench.kill_all(sessions));
    }
    report(
        &format!("{sessions} sessions with {SUBSCRIPTIONS_EACH} subscriptions each are killed at once"),
        turns,
        measure,
    );
    drains(subscriptions, rounds, measure);
}

fn drains(sessions: usize, rounds: usize, measure: bool) {
    let mut turns = Vec::new();
    for _ in 0..rounds {
        let mut bench = Bench::new();
        for session in 0..sessions as u32 {
            bench.join(ConnId { slot: Slot(session), generation: session + 1 });
        }
        turns.extend(bench.drain(sessions));
    }
    report(&format!("a shard with {sessions} sessions drains without answers"), turns, measure);
}

fn report(what: &str, mut turns: Vec<Duration>, measure: bool) {
    turns.sort_unstable();
    let at = |share: usize| turns[(turns.len() - 1) * share / 1_000].as_micros();
    println!(
        "{what}: {} turns, µs of CPU: p50 {}, p90 {}, p99 {}, longest {}",
        turns.len(),
        at(500),
        at(900),
        at(990),
        at(1_000),
    );
    // An interrupt may be charged to one of many turns.
    let share = turns.iter().filter(|turn| **turn > TURN_MAX).count();
    assert!(!measure || share * 1_000 <= turns.len(), "{share} turns took more than {TURN_MAX:?}");
}

struct Bench {
    shards: Vec<Shard>,
    now: Instant,
    last_sent: Vec<u8>,
}

impl Bench {
    fn new() -> Self {
        let now = Instant::now();
        Self { shards: (0..SHARDS).map(|index| shard(index, now)).collect(), now, last_sent: Vec::new() }
    }

    fn join(&mut self, conn: ConnId) {
        self.join_with(conn, &[]);
    }

    /// `more`: details of HELLO in addition to roles.
    fn join_with(&mut self, conn: ConnId, more: &[(&str, Field<'_>)]) {
        let mut bytes = connect(&mut self.shards[0], self.now, conn, more);
        self.shards[0].receive(self.now, conn, &mut bytes);
        self.settle();
    }

    /// Joins a session that receives an event for each subscription that ends.
    fn listen(&mut self) {
        let conn = ConnId { slot: Slot(1), generation: 2 };
        self.join(conn);
        self.subscribe_to(conn, 1, "wamp.subscription.on_delete");
        self.settle();
    }

    fn subscribe(&mut self, subscriptions: usize) {
        for n in 1..=subscriptions {
            self.subscribe_to(CONN, n as u64, &format!("com.example.topics.number.{n}"));
            if n % 500 == 0 {
                self.settle();
            }
        }
        self.settle();
    }

    fn subscribe_to(&mut self, conn: ConnId, request: u64, topic: &str) {
        let mut bytes = frame(|out| {
            encode::id_dict_uri(SERIALIZER, out, code::SUBSCRIBE, request, &[], topic);
        });
        self.shards[0].receive(self.now, conn, &mut bytes);
    }

    /// Runs the shards until no messages are left between them.
    fn settle(&mut self) {
        loop {
            let mut moved = false;
            for from in 0..SHARDS {
                self.turn(from);
                for to in self.shards[from].mesh_ready().iter() {
                    let batch = self.shards[from].take_batch(to);
                    self.shards[to.index()].mesh_in(self.now, ShardId(from as u8), batch);
                    moved = true;
                }
            }
            if !moved {
                return;
            }
        }
    }

    /// Passes on the outputs of one turn.
    fn turn(&mut self, shard: usize) -> bool {
        let shard = &mut self.shards[shard];
        let mut closed = false;
        while let Some(output) = shard.poll() {
            match output {
                Output::Send(conn) => {
                    let buf = shard.take_send(conn);
                    self.last_sent =
                        buf.segments.iter().flat_map(|segment| segment.as_slice()).copied().collect();
                    shard.sent(self.now, conn, buf, true);
                }
                Output::Close(conn) => closed |= conn == CONN,
                Output::Park(_) | Output::ShutdownWrite(_) | Output::Examine(_) | Output::OffloadTls(_) => {}
                other => panic!("unexpected {other:?}"),
            }
        }
        while shard.take_feed().is_some() {}
        closed
    }

    /// Closes the connection. Returns the turns of its shard until the session is removed.
    fn leave(&mut self, subscriptions: usize) -> Vec<Duration> {
        let mut turns = Vec::new();
        loop {
            let start = cpu_time();
            if turns.is_empty() {
                self.shards[0].closed(self.now, CONN);
            } else {
                self.shards[0].timeout(self.now);
            }
            let closed = self.turn(0);
            for to in self.shards[0].mesh_ready().iter() {
                let batch = self.shards[0].take_batch(to);
                turns.push(cpu_time() - start);
                self.shards[to.index()].mesh_in(self.now, ShardId(0), batch);
            }
            if closed {
                return turns;
            }
            assert!(turns.len() <= subscriptions, "the session does not end");
        }
    }
}

impl Bench {
    /// The first session kills the others. Returns the turns of their shard until it has removed all
    /// subscriptions.
    fn kill_all(&mut self, sessions: usize) -> Vec<Duration> {
        let mut bytes = frame(|out| {
            let payload = Payload { args: None, kwargs: None };
            encode::call(SERIALIZER, out, 1, &[], "wamp.session.kill_all", payload);
        });
        let mut turns = Vec::new();
        loop {
            let start = cpu_time();
            if turns.is_empty() {
                self.shards[0].receive(self.now, CONN, &mut bytes);
            } else {
                self.shards[0].timeout(self.now);
            }
            self.turn(0);
            for to in self.shards[0].mesh_ready().iter() {
                let batch = self.shards[0].take_batch(to);
                turns.push(cpu_time() - start);
                self.shards[to.index()].mesh_in(self.now, ShardId(0), batch);
            }
            if self.shards[0].deadline() != Some(self.now) {
                return turns;
            }
            assert!(turns.len() <= sessions, "the sessions do not end");
        }
    }
}

impl Bench {
    /// Drains the shard. Returns the turns until the last GOODBYE, and then those until all connections are
    /// closed without an answer.
    fn drain(&mut self, sessions: usize) -> Vec<Duration> {
        let mut turns = Vec::new();
        self.timed(&mut turns, |shard, now| shard.feed(now, FeedDown::Drain));
        while !self.shards[0].is_drained() {
            assert!(turns.len() <= sessions, "the shard does not drain");
            match self.shards[0].deadline() {
                Some(at) => self.now = self.now.max(at),
                None => panic!("the shard has no deadline"),
            }
            self.timed(&mut turns, |shard, now| shard.timeout(now));
        }
        turns
    }

    /// The connection breaks, events are kept, the client resumes the session on a new connection, which
    /// breaks too, and the session ends. Returns the turns of its shard, except those for the events.
    fn resume(&mut self, subscriptions: usize, (session, token): (u64, String)) -> Vec<Duration> {
        let mut turns = Vec::new();
        self.timed(&mut turns, |shard, now| shard.closed(now, CONN));
        let other = ConnId { slot: Slot(2), generation: 3 };
        self.join(other);
        for request in 1..=EVENTS_KEPT {
            let mut bytes = frame(|out| {
                let payload = Payload { args: Some(&[0x90]), kwargs: None };
                encode::publish(SERIALIZER, out, request, &[], "com.example.topics.number.1", payload);
            });
            self.timed(&mut Vec::new(), |shard, now| _ = shard.receive(now, other, &mut bytes));
        }
        let again = ConnId { slot: Slot(1), generation: 2 };
        let more = [("resume-session", Field::UInt(session)), ("resume-token", Field::Str(&token))];
        let mut bytes = connect(&mut self.shards[0], self.now, again, &more);
        self.timed(&mut turns, |shard, now| _ = shard.receive(now, again, &mut bytes));
        assert!(
            self.last_sent.len() > EVENTS_KEPT as usize * 10,
            "the client gets WELCOME and the kept events"
        );
        self.timed(&mut turns, |shard, now| shard.closed(now, again));
        self.now += Config::default().resume.window * 2;
        let mut count = 0;
        while !self.timed(&mut turns, |shard, now| shard.timeout(now)) {
            count += 1;
            assert!(count <= subscriptions, "the session does not end");
        }
        turns
    }

    /// The session id and token in the latest WELCOME.
    fn token(&self) -> (u64, String) {
        let at = self.last_sent.windows(2).position(|bytes| bytes == [0x93, 2]).expect("WELCOME");
        let welcome = OwnedValue::decode(SERIALIZER, &self.last_sent[at..]).expect("a message");
        let [_, session, details] = welcome.as_list().expect("a list") else { panic!("{welcome:?}") };
        let mut details = details.as_dict().expect("details").iter();
        let token = details.find(|(key, _)| key == "resume-token").and_then(|(_, token)| token.as_str());
        (session.as_u64().expect("an id"), token.expect("a token").to_owned())
    }

    /// Times one turn. Returns whether the session's slot was freed.
    fn timed(&mut self, turns: &mut Vec<Duration>, act: impl FnOnce(&mut Shard, Instant)) -> bool {
        let start = cpu_time();
        act(&mut self.shards[0], self.now);
        let closed = self.turn(0);
        let batches: Vec<_> =
            self.shards[0].mesh_ready().iter().map(|to| (to, self.shards[0].take_batch(to))).collect();
        turns.push(cpu_time() - start);
        for (to, batch) in batches {
            self.shards[to.index()].mesh_in(self.now, ShardId(0), batch);
        }
        closed
    }
}

/// A shard whose limits allow this many subscriptions per session.
fn shard(index: usize, now: Instant) -> Shard {
    let mut config = config(index, SHARDS, BootEpoch(1));
    config.limits.subscriptions_max = config.limits.subscriptions_max.max(FULL as u32);
    rig::bench::shard(config, now)
}

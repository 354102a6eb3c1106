//! Measures what permissions cost: the speed of messages in a realm with 10,000 grants and 1,000 groups,
//! compared with a realm without permissions, and how long it takes to put the grants in force.
//!
//! The benchmark drives one shard as `io` does and without a kernel, so a whole node loses less. It measures
//! the cases to compare in turn and prints the median of the rounds' ratios.

use base::ids::{BootEpoch, Match, RealmId};
use benchkit::cpu_time::cpu_time;
use codec::wamp::Payload;
use codec::wamp::encode;
use codec::wamp::message::code;
use model::security::{Grant, Group, Permission, PermissionSet, Policy, RealmSecurity, Resource, Roles};
use rig::bench::{
    ID_PLACEHOLDER, Numbered, SERIALIZER, args, config, connect, frame, is_measured, median, receive, shard,
};
use shard::feed::{FeedDown, RealmPolicy};
use shard::{ConnId, Machine, Shard, Slot};
use std::sync::Arc;
use std::time::{Duration, Instant};

const GROUPS: usize = 1_000;
const GRANTS: usize = 10_000;
const USES: [Permission; 4] =
    [Permission::Call, Permission::Publish, Permission::Register, Permission::Subscribe];
/// Topics that a publisher uses in turn.
const TOPICS: [u32; 3] = [1, 8, 100];

/// Everybody belongs to some groups by way of others. Each group may use a part of the application, by
/// exact URIs, prefixes and wildcards, and is denied some of it.
fn security() -> RealmSecurity {
    let name = |n: usize| if n == 0 { "anonymous".to_owned() } else { format!("group{n}") };
    let groups = (0..GROUPS).map(|n| Group {
        name: name(n),
        groups: (1..=3).map(|child| 3 * n + child).filter(|n| *n < GROUPS).map(name).collect(),
        ..Group::default()
    });
    let grants = (0..GRANTS).map(|n| {
        let (policy, uri) = match n % 4 {
            0 => (Match::Prefix, format!("com.example.part{}.", n / 40)),
            1 => (Match::Wildcard, format!("com.example..item{n}")),
            _ => (Match::Exact, format!("com.example.part{}.item{n}", n / 40)),
        };
        Grant {
            roles: Roles::Named(vec![name(n % GROUPS)]),
            permissions: PermissionSet::of(USES),
            resources: vec![Resource { policy, uri }],
            denies: n % 100 == 99,
        }
    });
    RealmSecurity { groups: groups.collect(), grants: grants.collect(), ..RealmSecurity::default() }
}

struct Bench {
    shard: Shard,
    now: Instant,
    publishes: Vec<Vec<u8>>,
    turn: usize,
    call: Vec<u8>,
    answer: Numbered,
    calls: u64,
}

const SENDER: ConnId = ConnId { slot: Slot(0), generation: 1 };
const RECEIVER: ConnId = ConnId { slot: Slot(1), generation: 1 };

fn uri(n: u32) -> String {
    format!("com.example.part{n}.anything")
}

impl Bench {
    /// A sender that uses so many topics, each with `receivers`.
    fn new(security: Option<&Arc<RealmSecurity>>, topics: u32, receivers: u32) -> Self {
        let now = Instant::now();
        let mut shard = shard(config(0, 1, BootEpoch(1)), now);
        let policy = security.map(|security| Policy::new(security.clone()));
        let policy = RealmPolicy { policy, ..RealmPolicy::none(RealmId::of("realm1")) };
        shard.feed(now, FeedDown::Policy(Arc::new(policy)));
        for slot in 0..=receivers {
            let conn = ConnId { slot: Slot(slot), ..SENDER };
            let mut hello = connect(&mut shard, now, conn, &[]);
            receive(&mut shard, now, conn, &mut hello);
            for n in (0..topics).filter(|_| slot > 0) {
                let mut subscribe = frame(|out| {
                    encode::id_dict_uri(SERIALIZER, out, code::SUBSCRIBE, 1, &[], &uri(n));
                });
                receive(&mut shard, now, conn, &mut subscribe);
            }
        }
        let mut register = frame(|out| encode::id_dict_uri(SERIALIZER, out, code::REGISTER, 1, &[], &uri(0)));
        receive(&mut shard, now, RECEIVER, &mut register);
        let args = args();
        let payload = Payload { args: Some(&args), kwargs: None };
        let publish = |n| frame(|out| encode::publish(SERIALIZER, out, 1, &[], &uri(n), payload));
        Self {
            shard,
            now,
            publishes: (0..topics).map(publish).collect(),
            turn: 0,
            call: frame(|out| encode::call(SERIALIZER, out, 1, &[], &uri(0), payload)),
            answer: Numbered::new(1, |out| encode::yield_(SERIALIZER, out, ID_PLACEHOLDER, &[], payload)),
            calls: 0,
        }
    }

    fn publish(&mut self) {
        self.turn = (self.turn + 1) % self.publishes.len();
        let to = receive(&mut self.shard, self.now, SENDER, &mut self.publishes[self.turn]);
        assert!(to.is_some_and(|to| to != SENDER), "the event arrives");
    }

    fn call(&mut self) {
        self.calls += 1;
        let to = receive(&mut self.shard, self.now, SENDER, &mut self.call);
        assert_eq!(to, Some(RECEIVER), "the call arrives");
        let to = receive(&mut self.shard, self.now, RECEIVER, self.answer.number(self.calls));
        assert_eq!(to, Some(SENDER), "the answer arrives");
    }
}

fn time(bench: &mut Bench, step: fn(&mut Bench), steps: u32) -> Duration {
    let start = cpu_time();
    (0..steps).for_each(|_| step(bench));
    cpu_time() - start
}

fn compare(name: &str, step: fn(&mut Bench), benches: &mut [Bench; 2], rounds: usize, steps: u32) {
    let (mut ratios, mut open) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let [without, with] = benches.each_mut().map(|bench| time(bench, step, steps).as_secs_f64());
        ratios.push(without / with);
        open.push(without / f64::from(steps) * 1e9);
    }
    println!("{name:<38} {:>8.0} ns {:>8.3}", median(open), median(ratios));
}

/// Takes all permissions away from sessions that hold 100 subscriptions each, and prints how long the shard
/// needs for that, and its longest turn.
fn revoke(sessions: u32) {
    let mut bench = Bench::new(None, 100, sessions);
    let policy = Some(Policy::new(Arc::new(RealmSecurity::default())));
    let policy = RealmPolicy { policy, ..RealmPolicy::none(RealmId::of("realm1")) };
    let start = cpu_time();
    bench.shard.feed(bench.now, FeedDown::Policy(Arc::new(policy)));
    let mut longest = cpu_time() - start;
    while bench.shard.deadline().is_some_and(|at| at <= bench.now) {
        let turn = cpu_time();
        // A later moment is another turn.
        bench.now += Duration::from_nanos(1);
        bench.shard.timeout(bench.now);
        while bench.shard.poll().is_some() {}
        while bench.shard.take_feed().is_some() {}
        longest = longest.max(cpu_time() - turn);
    }
    let (time, subscriptions) = (cpu_time() - start, 100 * sessions);
    assert!(bench.shard.remains().iter().all(|(name, _)| *name != "subscriptions"), "all are revoked");
    println!("{subscriptions} subscriptions are revoked within {time:.1?}, in turns of up to {longest:.1?}");
}

fn main() {
    allocator::start_background_thread();
    let (rounds, steps) = if is_measured() { (200, 5_000) } else { (1, 10) };
    let security = Arc::new(security());
    let built = (0..if is_measured() { 20 } else { 1 }).map(|_| {
        let start = cpu_time();
        let policy = Policy::new(security.clone());
        let time = cpu_time() - start;
        drop(policy);
        time.as_secs_f64() * 1e3
    });
    println!("{GRANTS} grants for {GROUPS} groups are ready after {:.1} ms", median(built.collect()));
    revoke(if is_measured() { 1_000 } else { 10 });
    println!("{:<38} {:>11} {:>8}", "", "without", "speed");
    let benches =
        |topics, receivers| [None, Some(&security)].map(|security| Bench::new(security, topics, receivers));
    for topics in TOPICS {
        let name = format!("PUBLISH, one receiver, {topics} topics");
        compare(&name, Bench::publish, &mut benches(topics, 1), rounds, steps);
    }
    compare("PUBLISH, 100 receivers", Bench::publish, &mut benches(1, 100), rounds, steps / 10);
    compare("CALL and its answer", Bench::call, &mut benches(1, 1), rounds, steps);
}

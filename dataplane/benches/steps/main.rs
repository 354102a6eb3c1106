//! Counts the instructions and allocations of a message in a shard. Neither depends on how busy the machine
//! is, so both are gates.
//!
//! `cargo bench -p dataplane --bench steps --profile release` runs each case under callgrind and fails if
//! one exceeds its limit or allocates. `cargo test` checks the allocations only. `-- --run CASE STEPS` runs
//! one case, for a profiler. `-- --shards [CASE]` compares 2, 8 and 32 shards instead; for `--run`, such a
//! case has a name like `connect@32`.

mod cluster;
mod crossing;
mod fleet;
mod mqtt;
mod sampled;
mod scaling;
mod traced;

use base::ids::{BootEpoch, RealmId};
use codec::wamp::message::code;
use codec::wamp::{OwnedValue, Payload, decode, encode};
use crossing::{FOUR_SHARDS, ONE_SHARD, Reach, TWO_NODES, TWO_SHARDS};
use model::security::{Grant, Permission, PermissionSet, Policy, RealmSecurity, Resource, Roles};
use mqtt::{Load, QOS_0, QOS_1, WILD};
use rig::bench::{self, ID_PLACEHOLDER, Numbered, SERIALIZER, config, connect, frame, is_measured, receive};
use shard::feed::{FeedDown, RealmPolicy};
use shard::{ConnId, Machine, Shard, Slot};
use std::alloc::{GlobalAlloc, Layout, System};
use std::hint::black_box;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

type Step = Box<dyn FnMut()>;

/// Name, messages of a step, the instruction limit per message on x86-64, and a function that builds the step
/// for that many messages. The limits are at most a tenth above the measured counts.
type Case = (&'static str, usize, u64, fn(usize) -> Step);

const CASES: [Case; 44] = [
    ("parse", 1, 398, |_| parse()),
    ("encode", 1, 198, |_| encode()),
    ("route", 100, 525, |count| route(Node::new(1), count)),
    ("publish", 1, 2_880, |count| publish(Node::new(1), count, 16)),
    ("publish-granted", 1, 3_040, |count| publish(Node::new(1).secured(), count, 16)),
    ("publish-burst", 256, 380, |count| publish(Node::new(1), count, 16)),
    ("publish-burst-1KiB", 64, 680, |count| publish(Node::new(1), count, 1 << 10)),
    ("publish-5KiB", 16, 1_810, |count| publish(Node::new(1), count, 5 << 10)),
    ("publish-64KiB", 3, 257_000, |count| publish(Node::new(1), count, 64 << 10)),
    ("fan-out", 1, 74_200, |count| publish(Node::new(100), count, 4 << 10)),
    ("fan-out-burst", 64, 1_440, |count| publish(Node::new(100), count, 16)),
    ("call", 1, 5_300, |count| call(Node::new(1), count)),
    ("call-burst", 256, 945, |count| call(Node::new(1), count)),
    ("route-sampled", 100, 950, |count| route(Node::new(1).sampled(), count)),
    ("publish-sampled", 1, 4_580, |count| publish(Node::new(1).sampled(), count, 16)),
    ("publish-burst-sampled", 256, 465, |count| publish(Node::new(1).sampled(), count, 16)),
    ("call-sampled", 1, 8_600, |count| call(Node::new(1).sampled(), count)),
    ("call-burst-sampled", 256, 1_470, |count| call(Node::new(1).sampled(), count)),
    ("mqtt-burst-sampled", 256, 330, |count| Load { is_sampled: true, ..QOS_0 }.step(count)),
    ("mqtt-topics-sampled", 100, 1_690, |topics| Load { is_sampled: true, topics, ..WILD }.step(topics)),
    ("publish-context", 1, 28_800, |_| traced::publish()),
    ("call-context", 1, 17_500, |_| traced::call()),
    ("mqtt", 1, 3_700, |count| QOS_0.step(count)),
    ("mqtt-device", 10, 3_750, |count| fleet::step(1, count)),
    ("mqtt-fleet", 10, 3_750, |count| fleet::step(1_000, count)),
    ("mqtt-burst", 256, 180, |count| QOS_0.step(count)),
    ("mqtt-burst-1KiB", 64, 550, |count| Load { bytes: 1 << 10, ..QOS_0 }.step(count)),
    ("mqtt-wildcard", 256, 180, |count| WILD.step(count)),
    ("mqtt-topics", 100, 750, |count| Load { topics: count, ..WILD }.step(count)),
    ("mqtt-fan-out", 64, 1_620, |count| Load { subscribers: 100, ..QOS_0 }.step(count)),
    ("mqtt-qos1", 1, 5_880, |count| QOS_1.step(count)),
    ("mqtt-qos1-burst", 256, 258, |count| QOS_1.step(count)),
    ("mqtt-qos1-window", 256, 1_410, |count| Load { window: 16, ..QOS_1 }.step(count)),
    ("mqtt-qos1-fan-out", 64, 4_940, |count| Load { subscribers: 100, ..QOS_1 }.step(count)),
    ("topics", 100, 940, |count| crossing::events(ONE_SHARD, Reach::NextShard, count)),
    ("shards", 1, 5_900, |count| crossing::events(TWO_SHARDS, Reach::NextShard, count)),
    ("shards-topics", 100, 1_700, |count| crossing::events(TWO_SHARDS, Reach::NextShard, count)),
    ("shards-mqtt-topics", 100, 2_060, |count| crossing::messages(TWO_SHARDS, count)),
    ("shards-5KiB", 1, 17_400, |_| crossing::broadcast(FOUR_SHARDS, 5 << 10)),
    ("shards-calls", 64, 1_930, |count| crossing::calls(TWO_SHARDS, count)),
    ("nodes", 1, 7_200, |count| crossing::events(TWO_NODES, Reach::NextShard, count)),
    ("nodes-topics", 100, 2_500, |count| crossing::events(TWO_NODES, Reach::NextShard, count)),
    ("nodes-mqtt-topics", 100, 2_890, |count| crossing::messages(TWO_NODES, count)),
    ("nodes-calls", 64, 5_200, |count| crossing::calls(TWO_NODES, count)),
];

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().collect();
    if let [_, run, name, steps, ..] = &arguments[..]
        && run == "--run"
    {
        let case = CASES.iter().find(|case| case.0 == name);
        let case = case.map(|(_, messages, _, make)| (*messages, make(*messages)));
        let (messages, mut step) = case.or_else(|| scaling::step(name)).expect("a case");
        let (steps, start): (usize, _) = (steps.parse().expect("a number"), Instant::now());
        (0..steps).for_each(|_| step());
        println!("{name}: {:.1} ns a message", start.elapsed().as_nanos() as f64 / (steps * messages) as f64);
        return ExitCode::SUCCESS;
    }
    if let Some(at) = arguments.iter().position(|argument| argument == "--shards") {
        scaling::print(
            arguments.get(at + 1).filter(|only| !only.starts_with("--")).map_or("", String::as_str),
        );
        return ExitCode::SUCCESS;
    }
    let mut has_failed = false;
    for (name, messages, limit, make) in CASES {
        // A hash table that is more than half full doubles once, when its tombstones have filled it. Its
        // random seed decides when. What messages allocate, or a table that keeps growing, shows with every
        // seed.
        let tries = (0..SEEDS).map(|_| allocations(make(messages)));
        let allocations = tries.take_while(|count| *count > 0).nth(SEEDS - 1).unwrap_or(0);
        print!("{name:<22} {allocations} allocations");
        has_failed |= allocations > 0 && !traced::ALLOCATING.contains(&name);
        if is_measured() {
            let each = instructions_each(name, messages);
            print!(", {each:>6} instructions a message, at most {limit}");
            has_failed |= cfg!(target_arch = "x86_64") && each > limit;
        }
        println!();
    }
    if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Allocations of `STEPS` steps, after as many to warm up.
fn allocations(mut step: Step) -> u64 {
    (0..STEPS).for_each(|_| step());
    let before = ALLOCATIONS.load(Relaxed);
    (0..STEPS).for_each(|_| step());
    ALLOCATIONS.load(Relaxed) - before
}

/// Instructions for one message. The difference of two runs leaves the start out.
fn instructions_each(case: &str, messages: usize) -> u64 {
    std::thread::scope(|scope| {
        let short = scope.spawn(|| instructions(case, STEPS));
        let more = instructions(case, 2 * STEPS) - short.join().expect("callgrind has run");
        more / (STEPS * messages) as u64
    })
}

fn instructions(case: &str, steps: usize) -> u64 {
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(std::env::current_exe().expect("a running program has a path"))
        .args(["--run", case, &steps.to_string()])
        .output()
        .expect("valgrind must be installed");
    let text = String::from_utf8_lossy(&output.stderr);
    let count = text.lines().find_map(|line| line.split_once("Collected : ")?.1.trim().parse().ok());
    count.filter(|_| output.status.success()).unwrap_or_else(|| panic!("callgrind failed: {text}"))
}

fn parse() -> Step {
    let mut bytes = Vec::new();
    encode::publish(SERIALIZER, &mut bytes, 100_000, &[], URI, payload(&args(16)));
    Box::new(move || assert!(black_box(&decode(SERIALIZER, black_box(&bytes))).is_ok()))
}

fn encode() -> Step {
    let (args, mut out) = (args(16), Vec::new());
    Box::new(move || {
        out.clear();
        let id = black_box(ID_PLACEHOLDER);
        encode::event(SERIALIZER, black_box(&mut out), id, id, &[], payload(&args));
    })
}

/// Publications to this many topics in turn, none of which has a subscriber.
fn route(mut node: Node, topics: usize) -> Step {
    let publish =
        |n| frame(|out| encode::publish(SERIALIZER, out, 1, &[], &format!("{URI}{n}"), Payload::default()));
    let mut bytes: Vec<u8> = (0..topics).flat_map(publish).collect();
    Box::new(move || assert_eq!(node.receive(0, &mut bytes), None))
}

fn publish(mut node: Node, count: usize, bytes: usize) -> Step {
    let mut bytes =
        frame(|out| encode::publish(SERIALIZER, out, 100_000, &[], URI, payload(&args(bytes)))).repeat(count);
    Box::new(move || assert!(node.receive(0, &mut bytes) > Some(0)))
}

/// Calls with their results.
fn call(mut node: Node, count: usize) -> Step {
    let (args, mut next) = (args(16), 1);
    let mut calls =
        Numbered::new(count, |out| encode::call(SERIALIZER, out, ID_PLACEHOLDER, &[], URI, payload(&args)));
    let mut results =
        Numbered::new(count, |out| encode::yield_(SERIALIZER, out, ID_PLACEHOLDER, &[], payload(&args)));
    Box::new(move || {
        assert_eq!(node.receive(0, calls.number(next)), Some(1));
        assert_eq!(node.receive(1, results.number(next)), Some(0));
        next += count as u64;
    })
}

/// A shard with a sender in slot 0, subscribers in the others, and a callee in slot 1.
struct Node {
    shard: Shard,
    now: Instant,
}

impl Node {
    fn new(subscribers: u32) -> Self {
        let now = Instant::now();
        let mut node = Self { shard: bench::shard(config(0, 1, BootEpoch(1)), now), now };
        let request = |code| frame(|out| encode::id_dict_uri(SERIALIZER, out, code, 1, &[], URI));
        for slot in 0..=subscribers {
            let mut bytes = connect(&mut node.shard, now, ConnId { slot: Slot(slot), generation: 1 }, &[]);
            bytes.extend(request(code::SUBSCRIBE).into_iter().filter(|_| slot > 0));
            node.receive(slot, &mut bytes);
        }
        node.receive(1, &mut request(code::REGISTER));
        node
    }

    fn secured(mut self) -> Self {
        let resources = vec![Resource { policy: Default::default(), uri: URI.into() }];
        let grant = Grant {
            roles: Roles::All,
            permissions: PermissionSet::of(Permission::ALL),
            resources,
            denies: false,
        };
        let policy = Some(Policy::new(Arc::new(RealmSecurity { grants: vec![grant], ..Default::default() })));
        let policy = RealmPolicy { policy, ..RealmPolicy::none(RealmId::of("realm1")) };
        self.shard.feed(self.now, FeedDown::Policy(Arc::new(policy)));
        self.shard.timeout(self.now);
        self
    }

    /// Hands bytes over as the driver's buffers would. Returns the last slot that was sent something.
    fn receive(&mut self, slot: u32, bytes: &mut [u8]) -> Option<u32> {
        let conn = ConnId { slot: Slot(slot), generation: 1 };
        let sent = bytes.chunks_mut(32 << 10).map(|chunk| receive(&mut self.shard, self.now, conn, chunk));
        sent.fold(None, |last, to| to.map(|to| to.slot.0).or(last))
    }
}

fn args(bytes: usize) -> Vec<u8> {
    OwnedValue::list([vec![7_u8; bytes]]).to_bytes(SERIALIZER)
}

fn payload(args: &[u8]) -> Payload<'_> {
    Payload { args: Some(args), kwargs: None }
}

const URI: &str = "com.example.news";
const STEPS: usize = 200;
/// A case allocates if it does so in this many new shards, each with its own seeds.
const SEEDS: usize = 6;

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: it passes each call on to the system's allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Relaxed);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the pointer came from `System.alloc`.
        unsafe { System.dealloc(pointer, layout) }
    }
}

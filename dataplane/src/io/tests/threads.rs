//! Tests shards on separate threads, as in production.

use super::rig::{ALL_FEATURES, Mode, Rig, small_config};
use crate::io::probe::Features;
use crate::io::spawn::{Plan, Running, ShardHandle, SpawnError, spawn_machines};
use crate::io::tasks;
use crate::io::turn::Accepting;
use crate::io::wake::Waker;
use base::ids::BootEpoch;
use model::config::Config;
use model::metrics::{Counter, Metrics};
use shard::feed::{FeedDown, FeedUp};
use shard::secrets::ListenerTls;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Time limit for each step.
const PATIENCE: Duration = Duration::from_secs(20);
const SHORT_WAIT: Duration = Duration::from_millis(1);

fn plan(config: Config, shards: usize, features: Features) -> Plan {
    // All shards share one CPU, which every machine has.
    let cpu = first_allowed_cpu();
    let seeds = (0..shards as u64).collect();
    Plan {
        descriptors: u32::MAX,
        config,
        cores: vec![cpu; shards],
        features,
        rings_are_charged: true,
        epoch: BootEpoch(1),
        seeds,
        secrets: vec![[7; 32]; shards],
        relays: vec![],
        tls: ListenerTls::default(),
        https: vec![],
        uplink_waker: Waker::new().expect("waker"),
    }
}

fn first_allowed_cpu() -> u32 {
    let set = rustix::thread::sched_getaffinity(None).expect("affinity");
    (0..rustix::thread::CpuSet::MAX_CPU).find(|cpu| set.is_set(*cpu)).expect("a CPU") as u32
}

fn start(mode: Mode, shards: usize, features: Features, short_wait: Duration) -> Running {
    let mut config = small_config();
    config.io.short_wait = short_wait;
    spawn_machines(plan(config, shards, features), Accepting::Yes, move |config, _| Rig::new(mode, config))
        .expect("started")
}

fn stop(running: Running) {
    // A shard must be able to stop while others still hold ends of its queues.
    for shard in running.shards {
        shard.stop().expect("no error");
    }
}

fn connect(running: &Running) -> TcpStream {
    let client = TcpStream::connect(running.listening[0].ip()).expect("connected");
    client.set_read_timeout(Some(PATIENCE)).expect("option");
    client.set_nodelay(true).expect("option");
    client
}

fn echo(client: &mut TcpStream, bytes: &[u8]) {
    client.write_all(bytes).expect("written");
    let mut got = vec![0; bytes.len()];
    client.read_exact(&mut got).expect("echoed");
    assert_eq!(got, bytes);
}

fn stats(running: &Running, shard: &ShardHandle) -> Box<Metrics> {
    shard.feed.send(FeedDown::Stats).expect("sent");
    shard.waker.wake();
    match running.feed_up.recv_timeout(PATIENCE).expect("answered") {
        FeedUp::Stats { metrics, .. } => metrics,
        other => panic!("{other:?}"),
    }
}

/// Asks for metrics until the shard has parked `parks` times. Each answer but the first also proves that a
/// parked shard wakes up.
fn until_parked(running: &Running, shard: &ShardHandle, parks: u64) {
    for _ in 0..10_000 {
        if stats(running, shard).get(Counter::Parks) >= parks {
            return;
        }
        // Each request wakes the shard, so give it time to park.
        std::thread::sleep(2 * SHORT_WAIT);
    }
    panic!("the shard does not park");
}

#[test]
fn a_parked_shard_wakes_for_bytes_connections_and_its_feed() {
    for short_wait in [Duration::ZERO, SHORT_WAIT] {
        let running = start(Mode::Echo, 1, ALL_FEATURES, short_wait);
        until_parked(&running, &running.shards[0], 3);
        let mut client = connect(&running);
        until_parked(&running, &running.shards[0], 6);
        for round in 1..100 {
            echo(&mut client, &[round; 100]);
        }
        stop(running);
    }
}

#[test]
fn a_parked_shard_wakes_for_its_deadline() {
    let running = start(Mode::PauseEach, 1, ALL_FEATURES, Duration::ZERO);
    let mut client = connect(&running);
    for round in 1..50 {
        echo(&mut client, &vec![round; 10_000]);
    }
    stop(running);
}

#[test]
fn an_idle_shard_sleeps() {
    let running = start(Mode::Echo, 1, ALL_FEATURES, SHORT_WAIT);
    let enters = || stats(&running, &running.shards[0]).get(Counter::Enters);
    let before = enters();
    std::thread::sleep(Duration::from_millis(500));
    let enters = enters() - before;
    assert!(enters < 20, "{enters} system calls for one request");
    stop(running);
}

#[test]
fn a_sleeping_shard_learns_that_its_last_send_succeeded() {
    let running = start(Mode::Bye(100), 1, ALL_FEATURES, SHORT_WAIT);
    let mut client = connect(&running);
    client.write_all(b"x").expect("written");
    let mut got = Vec::new();
    client.read_to_end(&mut got).expect("the shard shuts down writing without further input");
    assert_eq!(got.len(), 100);
    stop(running);
}

#[test]
fn task_timers_fire_while_the_shard_sleeps() {
    const TICKS: usize = 50;
    let (sender, ticks) = std::sync::mpsc::channel();
    let running = spawn_machines(plan(small_config(), 1, ALL_FEATURES), Accepting::Yes, move |config, _| {
        let sender = sender.clone();
        tasks::spawn(async move {
            for tick in 0..TICKS {
                glommio::timer::sleep(Duration::from_millis(2)).await;
                let _ = sender.send(tick);
            }
        });
        Rig::new(Mode::Echo, config)
    })
    .expect("started");
    for expected in 0..TICKS {
        assert_eq!(ticks.recv_timeout(PATIENCE), Ok(expected));
    }
    echo(&mut connect(&running), b"still there");
    stop(running);
}

#[test]
fn shards_wake_each_other() {
    for features in [ALL_FEATURES, Features::default()] {
        for short_wait in [Duration::ZERO, SHORT_WAIT] {
            let running = start(Mode::Around, 2, features, short_wait);
            let mut clients: Vec<_> = (0..8).map(|_| connect(&running)).collect();
            for round in 1..40 {
                for client in &mut clients {
                    echo(client, &vec![round; 300]);
                }
            }
            stop(running);
        }
    }
}

#[test]
fn nothing_is_lost_when_queues_are_full() {
    let running = start(Mode::Around, 3, ALL_FEATURES, SHORT_WAIT);
    let senders: Vec<_> = (0..6u8)
        .map(|seed| {
            let client = connect(&running);
            std::thread::spawn(move || flood(client, seed))
        })
        .collect();
    for sender in senders {
        sender.join().expect("all bytes came back");
    }
    stop(running);
}

/// Writes a mebibyte while reading it back.
fn flood(client: TcpStream, seed: u8) {
    let bytes: Vec<u8> = (0..1 << 20).map(|n: u32| (n / 7) as u8 ^ seed).collect();
    let mut writer = client.try_clone().expect("cloned");
    let sent = bytes.clone();
    let writing = std::thread::spawn(move || writer.write_all(&sent).expect("written"));
    let (mut client, mut got) = (client, vec![0; bytes.len()]);
    client.read_exact(&mut got).expect("echoed");
    assert!(got == bytes);
    writing.join().expect("written");
}

#[test]
fn the_uplink_thread_is_woken_when_a_shard_ends() {
    let plan = plan(small_config(), 2, ALL_FEATURES);
    let uplink_waker = plan.uplink_waker.clone();
    let running =
        spawn_machines(plan, Accepting::NotYet, |config, _| Rig::new(Mode::Echo, config)).expect("started");
    assert!(TcpStream::connect(running.listening[0].ip()).is_err(), "not listening without a snapshot");
    stop(running);
    let mut wakes = [0; 8];
    rustix::io::read(uplink_waker.watched(), &mut wakes).expect("woken");
    assert_eq!(u64::from_ne_bytes(wakes), 2);
}

#[test]
fn a_missing_cpu_is_an_error_and_leaves_no_thread() {
    let mut plan = plan(small_config(), 2, ALL_FEATURES);
    plan.cores[1] = 100_000;
    let error = spawn_machines(plan, Accepting::Yes, |config, _| Rig::new(Mode::Echo, config))
        .expect_err("no such core");
    assert!(matches!(error, SpawnError::Executor { cpu: 100_000, .. }), "{error}");
}

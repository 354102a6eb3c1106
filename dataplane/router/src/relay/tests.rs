//! Tests of one shard's lanes and circuits, without a peer.

use crate::dispatch::Router;
use crate::dispatch::tests::{Lines, config};
use crate::env::config::RouterConfig;
use crate::mesh::{Item, LaneName};
use crate::relay::lanes::Queued;
use crate::relay::output::Dial;
use crate::relay::*;
use crate::uplink::FeedUp;
use base::ids::{BootEpoch, NodeId, ShardId};
use identity::{Origin, Slot};
use model::keys::ClusterKeys;
use model::noise::{Entropy, Handshake, Progress, Purpose, Refusal, Terms};
use model::relay::{Hello, LENGTH_BYTES};
use model::uplink::Peer;
use std::io;

const QUEUE_MAX: usize = 100_000;
pub(super) const MEMORY_MAX: u64 = 1 << 20;
const CONN: ConnId = ConnId { slot: Slot(5), generation: 1 };

pub(crate) type Shard = Router<Lines>;

impl Shard {
    fn at<T>(&mut self, now: Instant, act: impl FnOnce(&mut Relay, &mut ShardEnv) -> T) -> T {
        self.cx.env.set_now(now);
        act(&mut self.cx.relay, &mut self.cx.env)
    }

    fn timeout(&mut self, now: Instant) {
        self.cx.env.set_now(now);
        self.relay_timeout();
    }

    /// Takes bytes that complete no frame.
    fn receive(&mut self, now: Instant, conn: ConnId, bytes: &[u8]) {
        self.at(now, |relay, env| {
            let bytes = relay.receive(env, conn, bytes);
            let mut frames = relay.take_frames(conn.slot).expect("a circuit");
            let done = frames.each(&bytes, |_, _, _| unreachable!("no frame is complete"));
            relay.put_frames(env, frames, done);
            relay.hold_partial(env, conn);
        });
    }
}

fn shard(now: Instant, shards: usize) -> Shard {
    shard_with(now, shards, 1)
}

pub(crate) fn shard_with(now: Instant, shards: usize, connections: usize) -> Shard {
    let keys = ClusterKeys::parse(&"5a".repeat(32)).expect("a key");
    let relay = Some(RelayConfig {
        terms: Terms { keys, env: "test".into(), purpose: Purpose::Relay },
        connections,
        idle_timeout: Duration::from_secs(60),
        queue_max: QUEUE_MAX,
        tls: None,
        entropy: Entropy::new([1; 32]),
    });
    Router::new(RouterConfig { memory_max: MEMORY_MAX, ..config(shards) }, relay, Lines::default(), now)
}

fn peer() -> Peer {
    Peer { node: NodeId([2; 16]), epoch: BootEpoch(2), relay: "127.0.0.1:9000".to_owned() }
}

/// The first lane to a live node.
pub(crate) fn lane(shard: &mut Shard, now: Instant) -> usize {
    shard.cx.env.set_now(now);
    shard.take_peers(&[peer()]);
    shard.cx.relay.lane_of(shard.cx.env.nodes.live().iter().next().expect("a node"), 0)
}

fn dialled(shard: &mut Shard) -> Option<Dial> {
    std::iter::from_fn(|| shard.cx.relay.poll(&mut shard.cx.env)).find_map(|output| match output {
        Output::Connect { dial, .. } => Some(dial),
        _ => None,
    })
}

/// Accepts a connection of another node and completes its handshake.
fn guest(shard: &mut Shard, now: Instant) {
    assert!(shard.at(now, |relay, env| relay.accept(env, CONN, Origin::Hidden)));
    let circuit = shard.cx.relay.circuit_mut(CONN).expect("a link");
    circuit.phase = Phase::Open;
}

fn is_linked(shard: &mut Shard) -> bool {
    shard.cx.relay.circuit_mut(CONN).is_some()
}

#[test]
fn lanes_reconnect_with_limited_pauses() {
    let mut now = Instant::now();
    let mut shard = shard(now, 1);
    lane(&mut shard, now);
    let mut dial = dialled(&mut shard).expect("it connects");
    for _ in 0..12 {
        shard.at(now, |relay, env| {
            relay.lane_dial_failed(env, dial, &io::ErrorKind::ConnectionRefused.into())
        });
        let failed = now;
        dial = (0..100)
            .find_map(|_| {
                now = shard.cx.relay.deadline().expect("it will connect again").max(now);
                shard.timeout(now);
                dialled(&mut shard)
            })
            .expect("it connects again");
        let pause = now - failed;
        assert!((BACKOFF_MIN..=BACKOFF_MAX * 3 / 2).contains(&pause), "{pause:?}");
    }
}

#[test]
fn frames_without_a_circuit_are_held_within_limits() {
    let mut now = Instant::now();
    let mut shard = shard(now, 1);
    let at = lane(&mut shard, now);
    let send = |shard: &mut Shard| {
        shard.cx.relay.lane_send(&mut shard.cx.env, at, 1_000, 1, |out| out.extend_from_slice(&[0; 1_000]))
    };
    for _ in 0..QUEUE_MAX / 1_000 {
        assert_eq!(send(&mut shard), Queued::Yes);
    }
    assert_eq!(send(&mut shard), Queued::Full);
    assert_eq!(shard.cx.relay.queued_bytes, QUEUE_MAX);
    for _ in 0..FIRST_HOLD_TIME.as_secs() {
        now += PING_INTERVAL;
        shard.timeout(now);
    }
    assert_eq!(send(&mut shard), Queued::Down);
    assert_eq!(shard.cx.relay.queued_bytes, 0);
    assert_eq!(shard.cx.env.metrics.get(Counter::DroppedRelayDown), (QUEUE_MAX / 1_000) as u64);
}

#[test]
fn a_circuit_with_too_long_a_frame_is_closed() {
    let now = Instant::now();
    let mut shard = shard(now, 1);
    guest(&mut shard, now);
    let frame_bytes = MEMORY_MAX as u32 * 4;
    shard.receive(now, CONN, &frame_bytes.to_le_bytes());
    let mut received = LENGTH_BYTES;
    while is_linked(&mut shard) {
        assert_eq!(shard.cx.env.partial_bytes, received);
        assert!(received <= MEMORY_MAX as usize / 2, "{received}");
        received += shard.cx.env.config.memory_max as usize / 16;
        shard.receive(now, CONN, &vec![0; MEMORY_MAX as usize / 16]);
    }
    assert_eq!(shard.cx.env.partial_bytes, 0);
}

#[test]
fn a_paused_circuit_does_not_time_out() {
    let mut now = Instant::now();
    let mut shard = shard(now, 1);
    guest(&mut shard, now);
    // The shard pauses a circuit when it is short of memory.
    shard.cx.relay.circuit_mut(CONN).expect("a link").paused = true;
    let mut pass = |shard: &mut Shard| {
        now += PING_INTERVAL;
        shard.timeout(now);
        is_linked(shard)
    };
    for _ in 0..10 {
        assert!(pass(&mut shard));
    }
    let at = shard.cx.env.now;
    assert!(shard.cx.relay.unpause(CONN, at));
    assert!(pass(&mut shard), "reading has just resumed");
    let silent = (0..10).find(|_| !pass(&mut shard));
    assert_eq!(silent, Some(2), "it is silent now");
}

#[test]
fn closing_an_older_connection_sends_barriers() {
    let now = Instant::now();
    let mut shard = shard(now, 3);
    guest(&mut shard, now);
    let lane = LaneName { epoch: BootEpoch(2), shard: 0, lane: 0 };
    shard.cx.relay.circuit_mut(CONN).expect("a link").lane = Some((lane, 7));
    for (attempt, gives_up) in [(7, false), (8, true), (9, false)] {
        shard.cx.relay.succeeds(&mut shard.cx.env, ShardId(1), lane, attempt, attempt * 10);
        let mut sent_to = |to| shard.cx.env.neighbours.take(ShardId(to)).items().to_vec();
        let (new, other) = (sent_to(1), sent_to(2));
        let [Item::Succeeded { token, barriers }] = new[..] else { panic!("{new:?}") };
        assert_eq!((token, barriers), (attempt * 10, u8::from(gives_up)));
        let barrier = matches!(other[..], [Item::Barrier { origin: ShardId(1), token: 80 }]);
        assert_eq!((barrier, other.len()), (gives_up, usize::from(gives_up)), "{other:?}");
    }
    assert!(!is_linked(&mut shard));
}

/// The number of data planes reported as reachable, if there is a report.
fn reported_reach(shard: &mut Shard) -> Option<usize> {
    std::iter::from_fn(|| shard.cx.relay.next_reach_report(&mut shard.cx.env)).find_map(|up| match up {
        FeedUp::Reached { nodes, .. } => Some(nodes.len()),
        _ => None,
    })
}

/// Connects the lane at `at` and completes its handshake.
fn open(shard: &mut Shard, now: Instant, at: usize) {
    let dial = dialled(shard).expect("it connects");
    assert!(shard.at(now, |relay, env| relay.lane_connected(env, dial, CONN)));
    let circuit = shard.cx.relay.circuit_mut(CONN).expect("a link");
    circuit.phase = Phase::Open;
    shard.cx.relay.lane_ready(&mut shard.cx.env, at, CONN.slot);
}

#[test]
fn a_data_plane_is_reachable_until_its_loss_shows() {
    let mut now = Instant::now();
    let mut shard = shard(now, 1);
    let at = lane(&mut shard, now);
    shard.restart_reports();
    assert_eq!(reported_reach(&mut shard), Some(0));
    open(&mut shard, now, at);
    assert_eq!((reported_reach(&mut shard), reported_reach(&mut shard)), (Some(1), None), "reported once");
    // The connection breaks and is there again.
    shard.at(now, |relay, env| relay.closed(env, CONN));
    now += BACKOFF_MIN * 2;
    shard.timeout(now);
    open(&mut shard, now, at);
    assert_eq!(reported_reach(&mut shard), None, "nothing has changed");
    // The process has died: the next connection is refused.
    shard.at(now, |relay, env| relay.closed(env, CONN));
    now += BACKOFF_MIN * 2;
    shard.timeout(now);
    let dial = dialled(&mut shard).expect("it connects again");
    shard.at(now, |relay, env| relay.lane_dial_failed(env, dial, &io::ErrorKind::ConnectionRefused.into()));
    assert_eq!(reported_reach(&mut shard), Some(0));
    // The network has died: the other end falls silent.
    now += BACKOFF_MAX;
    shard.timeout(now);
    open(&mut shard, now, at);
    assert_eq!(reported_reach(&mut shard), Some(1));
    let cut = now;
    while reported_reach(&mut shard).is_none() {
        now = shard.cx.relay.deadline().expect("a timer is set").max(now);
        shard.timeout(now);
    }
    assert_eq!(now - cut, SILENCE_MAX);
}

#[test]
fn watched_nodes_are_connected_but_not_live() {
    let mut now = Instant::now();
    let mut shard = shard(now, 1);
    shard.cx.env.set_now(now);
    shard.take_watched(&[peer()]);
    let failed = dialled(&mut shard).expect("it connects");
    shard.at(now, |relay, env| relay.lane_dial_failed(env, failed, &io::ErrorKind::ConnectionRefused.into()));
    assert!(shard.cx.env.nodes.live().is_empty() && dialled(&mut shard).is_none());
    // It is live again, so the lane connects without a pause.
    let at = lane(&mut shard, now);
    open(&mut shard, now, at);
    assert_eq!(reported_reach(&mut shard), Some(1));
    // It is down again, but its data plane is not: the connection stays as long as the node is watched.
    now += PING_INTERVAL;
    shard.cx.env.set_now(now);
    shard.take_peers(&[]);
    assert!(is_linked(&mut shard) && shard.cx.env.nodes.live().is_empty());
    lane(&mut shard, now);
    shard.cx.env.set_now(now);
    shard.take_watched(&[]);
    assert!(is_linked(&mut shard));
    shard.cx.env.set_now(now);
    shard.take_peers(&[]);
    assert!(!is_linked(&mut shard));
    assert_eq!(reported_reach(&mut shard), Some(0));
}

#[test]
fn unacknowledged_events_of_a_silent_node_count_as_lost() {
    let mut now = Instant::now();
    let mut shard = shard(now, 1);
    let at = lane(&mut shard, now);
    open(&mut shard, now, at);
    let send = |shard: &mut Shard, now| {
        assert_eq!(
            shard.cx.relay.lane_send(&mut shard.cx.env, at, 10, 1, |out| out.extend_from_slice(&[0; 10])),
            Queued::Yes
        );
        while let Some(output) = shard.cx.relay.poll(&mut shard.cx.env) {
            if let Output::Send(conn) = output {
                let _sent = shard.cx.relay.take_send(&mut shard.cx.env, conn);
                shard.at(now, |relay, env| relay.sent(env, conn, true));
            }
        }
    };
    (0..5).for_each(|_| send(&mut shard, now));
    // The ping after them is answered, the next one is not.
    now += PING_INTERVAL;
    shard.timeout(now);
    let ping = shard.cx.relay.last_ping;
    send(&mut shard, now);
    shard.cx.relay.circuit_ponged(&mut shard.cx.env, CONN.slot, ping);
    (0..2).for_each(|_| send(&mut shard, now));
    while shard.cx.relay.circuit_mut(CONN).is_some() {
        now = shard.cx.relay.deadline().expect("a timer is set").max(now);
        shard.timeout(now);
    }
    assert_eq!(shard.cx.env.metrics.get(Counter::DroppedRelayLost), 3);
}

const SECOND_CONN: ConnId = ConnId { slot: Slot(6), generation: 1 };

fn send_event(shard: &mut Shard, at: usize) -> Queued {
    shard.cx.relay.lane_send(&mut shard.cx.env, at, 10, 1, |out| out.extend_from_slice(&[0; 10]))
}

/// Lets seconds pass in which every ping is answered.
fn pass_answered(shard: &mut Shard, now: &mut Instant, seconds: u64) {
    for _ in 0..seconds {
        *now += PING_INTERVAL;
        shard.timeout(*now);
        for slot in shard.cx.relay.circuits.slots() {
            let circuit = shard.cx.relay.circuits.get_mut(slot).expect("listed");
            circuit.received_at = *now;
            if let Some((ping, _)) = circuit.pinged {
                shard.cx.relay.circuit_ponged(&mut shard.cx.env, slot, ping);
            }
        }
    }
}

/// A shard with an open witness, and the second lane to its node, which is dialing for one event.
fn waking(now: Instant) -> (Shard, usize, Dial) {
    let mut shard = shard_with(now, 1, 2);
    let witness = lane(&mut shard, now);
    open(&mut shard, now, witness);
    assert_eq!(dialled(&mut shard), None);
    assert_eq!(send_event(&mut shard, witness + 1), Queued::Yes);
    let dial = dialled(&mut shard).expect("it connects");
    (shard, witness + 1, dial)
}

/// Completes the dial and the handshake of a lane. Returns the number of events that it sends.
fn connect(shard: &mut Shard, at: usize, dial: Dial, version: u16) -> u64 {
    assert!(shard.cx.relay.lane_connected(&mut shard.cx.env, dial, SECOND_CONN));
    let circuit = shard.cx.relay.circuit_mut(SECOND_CONN).expect("a link");
    (circuit.phase, circuit.version) = (Phase::Open, version);
    shard.cx.relay.lane_ready(&mut shard.cx.env, at, SECOND_CONN.slot);
    shard.cx.relay.circuit_mut(SECOND_CONN).expect("a link").events_queued
}

#[test]
fn an_idle_lane_keeps_its_frames_through_a_slow_dial() {
    let mut now = Instant::now();
    let (mut shard, at, dial) = waking(now);
    pass_answered(&mut shard, &mut now, WAKE_HOLD_TIME.as_secs() - 1);
    assert_eq!(send_event(&mut shard, at), Queued::Yes);
    assert_eq!(connect(&mut shard, at, dial, 4), 2);
}

#[test]
fn a_lane_stays_open_for_a_carried_session_and_to_release_0_1_0() {
    for (version, is_pinned, stays) in [(4, false, false), (4, true, true), (3, false, true)] {
        let mut now = Instant::now();
        let (mut shard, at, dial) = waking(now);
        connect(&mut shard, at, dial, version);
        (0..=u8::from(is_pinned)).for_each(|_| shard.cx.relay.pin(at));
        shard.cx.relay.unpin(at);
        pass_answered(&mut shard, &mut now, 70);
        assert_eq!(shard.cx.relay.circuit_mut(SECOND_CONN).is_some(), stays);
        assert!(is_linked(&mut shard), "the witness stays");
    }
}

#[test]
fn frames_after_a_suspension_take_the_next_circuit() {
    // The circuit is lost before the suspension, or the other end closes it meanwhile.
    for was_lost in [true, false] {
        let mut now = Instant::now();
        let mut shard = shard(now, 1);
        let at = lane(&mut shard, now);
        open(&mut shard, now, at);
        if was_lost {
            shard.at(now, |relay, env| relay.closed(env, CONN));
        }
        now += SILENCE_MAX * 2;
        shard.at(now, |relay, env| relay.excuse_suspension(env));
        assert_eq!(send_event(&mut shard, at), Queued::Yes);
        shard.at(now, |relay, env| relay.closed(env, CONN));
        shard.timeout(now);
        shard.timeout(now + BACKOFF_MIN * 2);
        let dial = dialled(&mut shard).expect("it connects again");
        assert_eq!(connect(&mut shard, at, dial, 4), 1);
    }
}

#[test]
fn only_guests_since_release_0_1_0_are_greeted() {
    for newest in [2, 3] {
        let now = Instant::now();
        let mut shard = shard(now, 1);
        assert!(shard.at(now, |relay, env| relay.accept(env, CONN, Origin::Hidden)));
        let (from, to) = (BootEpoch(2), BootEpoch(1));
        let hello = Hello { versions: (1, newest), from, to, shard: 0, lane: 0, attempt: 1 };
        let terms = shard.cx.relay.config.as_ref().expect("a cluster").terms.clone();
        let mut first = Vec::new();
        let mut handshake = Handshake::initiator_in(terms, &[], [8; 32], &hello.bytes(), &mut first);
        shard.receive(now, CONN, &first);
        let sent = shard.at(now, |relay, env| relay.take_send(env, CONN));
        let mut answer = sent.segments[0].as_slice();
        if newest == 2 {
            assert_eq!(answer, Refusal::Version.bytes());
        } else {
            let Ok(Progress::Hello(answer)) = handshake.receive(&mut answer) else { panic!("no hello") };
            assert_eq!(Hello::parse(&answer).map(|hello| hello.versions), Some((3, 3)));
        }
    }
}

#[test]
fn a_lane_to_an_older_node_names_the_way_to_upgrade() {
    let now = Instant::now();
    let mut shard = shard(now, 1);
    let at = lane(&mut shard, now);
    let dial = dialled(&mut shard).expect("it connects");
    assert!(shard.at(now, |relay, env| relay.lane_connected(env, dial, CONN)));
    shard.receive(now, CONN, &Refusal::Version.bytes());
    shard.at(now, |relay, env| relay.closed(env, CONN));
    let reason = &shard.cx.relay.lanes[at].as_ref().expect("a lane").fault.last;
    assert!(reason.ends_with("through 0.1.0"), "{reason}");
}

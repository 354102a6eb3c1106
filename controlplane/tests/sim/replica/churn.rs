//! Endless deletions with the default grace period. Two a second against a bound of 8,000 are what a thousand
//! are against the default bound.

use crate::replica::world::{open_bounded, sent};
use base::ids::NodeId;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use store::db::StoreError;
use store::db::memory::Memory;
use store::db::worker::Worker;
use store::record::{Object, place};
use store::replica::exchange::Next;
use store::value::Kind;

#[test]
fn a_healthy_cluster_forgets_as_fast_as_it_deletes_and_stays_below_the_alert() {
    let mut cluster = Cluster::new(3, 8_000);
    for _ in 0..24 {
        for _ in 0..5 {
            cluster.churn(20);
            cluster.pass(10);
        }
        assert!(cluster.deletions(0) < 8_000 / 8, "{}", cluster.deletions(0));
    }
    assert!(cluster.deletions(0) > 300 * 2, "the allowance is kept");
}

#[test]
fn an_absent_member_blocks_only_the_kind_that_churns_and_brings_nothing_back() {
    let mut cluster = Cluster::new(3, 1_000);
    cluster.put(Kind::Retained, "door", Some(b"open")).unwrap();
    cluster.pass(10);
    cluster.present = 2;
    cluster.put(Kind::Retained, "door", None).unwrap();
    cluster.churn(999);
    (0..3).for_each(|_| cluster.pass(3_600));
    assert_eq!(cluster.put(Kind::Retained, "new", Some(b"1")), Err(StoreError::Tombstones));
    cluster.put(Kind::User, "realm1 ann", Some(b"1")).unwrap();
    cluster.present = 3;
    (0..6).for_each(|_| cluster.pass(10));
    cluster.put(Kind::Retained, "new", Some(b"1")).unwrap();
    for (disk, _) in &cluster.nodes {
        assert!(!disk.disk().objects.contains_key(&place(Kind::Retained, "door")[..]));
    }
}

#[test]
fn the_last_node_of_a_cluster_still_forgets() {
    let mut cluster = Cluster::new(2, 1_000);
    cluster.pass(10);
    let gone = cluster.id(1);
    cluster.present = 1;
    cluster.nodes[0].1.forget(gone);
    cluster.churn(100);
    cluster.pass(600);
    assert_eq!(cluster.deletions(0), 0);
}

#[test]
fn a_node_by_itself_forgets_a_backlog_in_slices_and_keeps_the_latest() {
    let mut cluster = Cluster::new(1, 4_096);
    cluster.churn(2_500);
    let has_more = [(); 2].map(|()| cluster.nodes[0].1.upkeep(None).has_more);
    assert_eq!((has_more, cluster.deletions(0)), ([true, false], 4_096 / 32));
}

#[test]
fn a_cluster_clock_that_falls_behind_the_horizon_stops_no_write() {
    let mut cluster = Cluster::new(2, 1_000);
    cluster.churn(10);
    (0..4).for_each(|_| cluster.pass(300));
    assert_eq!(cluster.deletions(1), 0);
    cluster.wall_ms.fetch_sub(2 * 3_600_000, Relaxed);
    cluster.pass(1);
    cluster.put(Kind::User, "realm1 ann", Some(b"1")).unwrap();
}

struct Cluster {
    nodes: Vec<(Memory, Worker)>,
    /// The first so many nodes run.
    present: usize,
    wall_ms: Arc<AtomicU64>,
    keys: u64,
}

impl Cluster {
    fn new(count: usize, tombstones_max: usize) -> Self {
        let (wall_ms, day) = (Arc::new(AtomicU64::new(1_795_000_000_000)), Duration::from_secs(86_400));
        let node = |seed| {
            let disk = Memory::default();
            let worker = open_bounded(&disk, &wall_ms, seed, day, tombstones_max);
            (disk, worker)
        };
        Self { nodes: (0..count as u64).map(node).collect(), present: count, wall_ms, keys: 0 }
    }

    /// Writes on the first node and broadcasts.
    fn put(&mut self, kind: Kind, key: &str, bytes: Option<&[u8]>) -> Result<(), StoreError> {
        let object = self.nodes[0].1.put(kind, key, bytes.map(<[u8]>::to_vec))?;
        self.nodes[1..self.present]
            .iter_mut()
            .try_for_each(|(_, node)| node.merge_one(object.clone()).map(drop))
    }

    fn churn(&mut self, deletions: u64) {
        for _ in 0..deletions {
            self.keys += 1;
            self.put(Kind::Retained, &format!("topic{}", self.keys), None).unwrap();
        }
    }

    /// Afterwards each node exchanges with the next, does its upkeep and announces its marks.
    fn pass(&mut self, seconds: u64) {
        self.wall_ms.fetch_add(seconds * 1_000, Relaxed);
        for one in 0..self.present {
            self.nodes[one].1.upkeep(Some(0));
            if self.present > 1 {
                self.exchange(one, (one + 1) % self.present);
            }
            for other in (0..self.present).filter(|other| *other != one) {
                let receiver = self.id(other);
                let announcement = self.nodes[one].1.announcement(receiver).current;
                self.tell(one, other, &announcement);
            }
        }
    }

    /// Delivers an announcement, and those that it causes.
    fn tell(&mut self, from: usize, to: usize, announcement: &[u8]) {
        let sender = self.id(from);
        let heard = self.nodes[to].1.heard(sender, announcement).unwrap();
        assert!(!heard.changes.reset);
        for (receiver, announcement) in heard.sends {
            if let Some(next) = (0..self.present).find(|node| self.id(*node) == receiver) {
                self.tell(to, next, &announcement);
            }
        }
    }

    fn exchange(&mut self, one: usize, other: usize) {
        let (ids, now) = ([self.id(one), self.id(other)], Instant::now());
        let (mut exchange, mut message) =
            self.nodes[one].1.exchange_start(ids[1], 1, now, Duration::from_secs(60));
        loop {
            let reply = self.nodes[other].1.exchange_answer(ids[0], sent(&message)).reply.unwrap();
            match self.nodes[one].1.exchange_step(ids[1], &mut exchange, sent(&reply), now).next {
                Ok(Some(Next::Send(next))) => message = next,
                Ok(Some(Next::Done(_))) => return,
                unexpected => panic!("{unexpected:?}"),
            }
        }
    }

    fn id(&self, node: usize) -> NodeId {
        NodeId(self.nodes[node].1.actor().node)
    }

    fn deletions(&self, node: usize) -> usize {
        let disk = self.nodes[node].0.disk();
        disk.objects.values().filter(|record| Object::decode(record).unwrap().is_tombstone()).count()
    }
}

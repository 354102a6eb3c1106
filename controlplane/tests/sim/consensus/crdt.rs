//! The `crdt` store over real stores in memory, whose records are delayed, repeated and reordered.

use base::ids::NodeId;
use coordination::crdt::WallTime;
use coordination::{Call, Coordination, Output};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::db::memory::Memory;
use store::db::worker::Worker;
use store::db::{Settings, Sources, StoreError};
use store::entries::{Entries, EntryNews};
use store::entry::Entry;
use store::record::Object;
use store::value::Kind;

#[test]
fn all_nodes_and_watches_end_with_the_latest_write_of_each_key() {
    for seed in 0..20 {
        let (mut rng, mut nodes) = (fastrand::Rng::with_seed(seed), [1, 2, 3].map(Node::new));
        let mut latest = BTreeMap::<String, (u64, Option<u64>)>::new();
        for step in 0..250 {
            nodes.iter_mut().for_each(|node| node.wait(Duration::from_millis(30)));
            let record = rng.choice(&nodes[step as usize % 3].records).cloned();
            let (node, key) = (&mut nodes[rng.usize(..3)], format!("k{}", rng.u8(..8)));
            match rng.u8(..12) {
                0..4 => {
                    let value = (rng.u8(..3) > 0).then_some(step);
                    let result = match value {
                        Some(value) => node.write("kv.put", json!({ "key": key, "value": value })),
                        None => node.write("kv.delete", json!({ "key": key })),
                    };
                    let Ok(result) = result else { continue };
                    assert_eq!(node.keys().get(&key), value.as_ref(), "seed {seed}");
                    let known = latest.entry(key).or_default();
                    *known = (*known).max((result["revision"].as_u64().unwrap(), value));
                }
                4..7 => node.save(rng.u8(..20) > 0),
                7..10 => record.into_iter().for_each(|record| node.merge(record)),
                _ => node.hear(None),
            }
        }
        let model: Keys = latest.into_iter().filter_map(|(key, (_, value))| Some((key, value?))).collect();
        // The second round purges the deletions, and repeats every old record after that.
        for pause in [Duration::from_secs(2), 2 * DAY] {
            nodes.iter_mut().for_each(|node| node.wait(pause));
            exchange(&mut nodes);
            for node in &mut nodes {
                assert_eq!((&node.keys(), &node.watched), (&model, &model), "seed {seed}");
            }
        }
    }
}

#[test]
fn a_key_expires_without_its_writer_and_is_purged() {
    let mut nodes = [1, 2].map(Node::new);
    nodes[0].write("kv.put", json!({ "key": "k", "value": 1, "ttl_ms": 5_000 })).unwrap();
    exchange(&mut nodes);
    let [_, mut node] = nodes;
    node.wait(Duration::from_secs(4));
    assert_eq!(node.watched.len(), 1);
    node.wait(Duration::from_secs(1));
    assert_eq!(node.watched.len() + node.keys().len(), 0);
    node.wait(Duration::from_secs(60));
    node.save(true);
    assert!(node.records.last().unwrap().is_tombstone());
}

#[test]
fn a_purge_yields_to_a_write_that_it_has_not_seen() {
    for reaches_the_store_first in [false, true] {
        let mut nodes = [1, 2].map(Node::new);
        nodes[0].write("kv.put", json!({ "key": "k", "value": 1, "ttl_ms": 5_000 })).unwrap();
        exchange(&mut nodes);
        nodes[0].write("kv.refresh", json!({ "key": "k", "ttl_ms": 600_000 })).unwrap();
        nodes[0].save(true);
        nodes[1].wait(Duration::from_secs(60));
        assert!(nodes[1].batch.is_some());
        if reaches_the_store_first {
            let record = nodes[0].records.last().unwrap().clone();
            nodes[1].merge(record);
        }
        exchange(&mut nodes);
        assert_eq!(nodes.map(|mut node| node.keys().len()), [1, 1]);
    }
}

#[test]
fn a_durable_write_is_answered_after_the_flush_and_a_failing_disk_is_told() {
    let mut node = Node::new(1);
    assert_eq!(node.call("kv.put", json!({ "key": "k", "value": 1 })), None);
    node.save(true);
    assert!(node.reply.take().unwrap().is_ok());
    assert_eq!(node.call("kv.put", json!({ "key": "k", "value": 2 })), None);
    node.save(false);
    assert_eq!(node.reply.take().unwrap().unwrap_err(), "signalbox.error.outcome_unknown");
    assert_eq!(node.write("kv.delete", json!({ "key": "k" })).unwrap_err(), "signalbox.error.unavailable");
    node.wait(Duration::from_secs(1));
    node.save(true);
    assert_eq!(node.write("kv.delete", json!({ "key": "k" })).unwrap()["deleted"], true);
}

#[test]
fn a_full_realm_refuses_new_keys_until_some_are_deleted() {
    let mut node = Node::new(1);
    let entry = Entry { stamp: 1, end_ms: None, json: Some(json!("x".repeat(64 << 10)).to_string().into()) };
    let stored = (0..1_024).map(|at| (format!("r large {at}"), Some(entry.clone()))).collect();
    node.machine.cancel(node.now, 1);
    node.machine.entries(node.now, node.time, EntryNews { stored, ..EntryNews::default() });
    let put = json!({ "key": "k", "value": 1 });
    assert_eq!(node.write("kv.put", put.clone()).unwrap_err(), "signalbox.error.store_full");
    for key in ["1", "2", "3", "4"] {
        node.write("kv.delete", json!({ "namespace": "large", "key": key })).unwrap();
    }
    node.write("kv.put", put).unwrap();
    node.entries.remove_realm("r");
    node.hear(None);
    assert_eq!(node.call("kv.info", json!({})).unwrap().unwrap()["bytes"], 0);
}

type Keys = BTreeMap<String, u64>;

struct Node {
    machine: Coordination,
    store: Worker,
    entries: Entries,
    now: Instant,
    time: WallTime,
    calls: u64,
    reply: Option<Result<Value, String>>,
    batch: Option<Vec<(String, Vec<u8>)>>,
    /// Every record that it has written.
    records: Vec<Object>,
    watched: Keys,
}

impl Node {
    /// Clocks differ by 100 ms from one number to the next.
    fn new(number: u8) -> Self {
        let (now, disk, mut rng) =
            (Instant::now(), Memory::default(), fastrand::Rng::with_seed(number.into()));
        let settings = Settings {
            secret: vec![1],
            scrub_timer: DAY,
            scrub_ttl: DAY,
            grace: DAY,
            tombstones_max: usize::MAX,
        };
        let sources = Sources { wall_ms: Box::new(|| WALL_MS), random: Box::new(move || rng.u64(..)) };
        let opened = Worker::open(Box::new(disk.clone()), &settings, sources, Arc::default());
        let mut node = Self {
            machine: Coordination::new(now, NodeId([number; 16]), 1, None),
            store: opened.unwrap().0,
            entries: Entries::default(),
            now,
            time: WallTime { at: now, wall_us: (WALL_MS + 100 * u64::from(number)) * 1_000 },
            calls: 0,
            reply: None,
            batch: None,
            records: Vec::new(),
            watched: Keys::new(),
        };
        node.hear(None);
        assert_eq!(node.call("kv.watch", json!({})), None);
        node
    }

    fn call(&mut self, procedure: &str, mut kwargs: Value) -> Option<Result<Value, String>> {
        kwargs["store"] = "crdt".into();
        let (procedure, kwargs) = (procedure.into(), serde_json::from_value(kwargs).unwrap());
        self.calls += 1;
        self.machine.call(
            self.now,
            self.calls,
            Call { realm: "r".into(), procedure, kwargs, ..Call::default() },
        );
        self.drain();
        self.reply.take()
    }

    fn write(&mut self, procedure: &str, mut kwargs: Value) -> Result<Value, String> {
        kwargs["durable"] = false.into();
        self.call(procedure, kwargs).expect("it waits for no disk")
    }

    fn keys(&mut self) -> Keys {
        let page = self.call("kv.list", json!({})).unwrap().unwrap();
        page["items"].as_array().unwrap().iter().filter_map(pair).collect()
    }

    fn wait(&mut self, time: Duration) {
        self.now += time;
        if self.machine.deadline().is_some_and(|at| at <= self.now) {
            self.machine.timeout(self.now);
            self.drain();
        }
    }

    fn save(&mut self, works: bool) {
        let Some(batch) = self.batch.take() else { return };
        for (key, bytes) in batch.into_iter().filter(|_| works) {
            let record = self.store.put(Kind::Entry, &key, Some(bytes)).unwrap();
            self.entries.follow(&record);
            self.records.push(record);
        }
        self.hear(Some(works.then_some(()).ok_or(StoreError::Busy)));
    }

    fn merge(&mut self, record: Object) {
        self.store.merge_one(record).unwrap().iter().for_each(|merged| self.entries.follow(merged));
    }

    fn hear(&mut self, saved: Option<Result<(), StoreError>>) {
        self.machine.entries(self.now, self.time, EntryNews { saved, ..self.entries.take() });
        self.drain();
    }

    fn drain(&mut self) {
        while let Some(output) = self.machine.poll() {
            match output {
                Output::PutEntries(batch) => assert_eq!(self.batch.replace(batch), None),
                Output::Reply(_, Ok(result)) => self.reply = Some(Ok(result.parse().unwrap())),
                Output::Reply(_, Err(refusal)) => self.reply = Some(Err(refusal.uri)),
                Output::Progress(_, json) => {
                    for change in json.parse::<Value>().unwrap()["changes"].as_array().unwrap() {
                        let before = self.watched.remove(change["key"].as_str().unwrap());
                        assert!(before.is_some() || change["type"] == "put", "{change}");
                        self.watched.extend(pair(change));
                    }
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

/// Stores all writes and gives each node every record that was ever written.
fn exchange(nodes: &mut [Node]) {
    for node in &mut *nodes {
        while node.batch.is_some() {
            node.save(true);
        }
    }
    let records: Vec<_> = nodes.iter().flat_map(|node| node.records.clone()).collect();
    for node in nodes {
        records.iter().for_each(|record| node.merge(record.clone()));
        node.hear(None);
    }
}

fn pair(row: &Value) -> Option<(String, u64)> {
    Some((row["key"].as_str()?.to_owned(), row["value"].as_u64()?))
}

const WALL_MS: u64 = 1_800_000_000_000;
const DAY: Duration = Duration::from_secs(86_400);

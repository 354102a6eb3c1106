//! The store thread: changes are read-modify-writes, gathered into groups, committed, then
//! acknowledged; steps of exchanges run between groups and see what is committed.
//!
//! ```text
//! changes ─▶ group (GROUP_MAX changes or GROUP_DELAY) ─▶ read, change, encode, sum ─▶ commit ─▶ acknowledge
//! steps ─────────────────────────────────────────▶ one after the other, never in the middle of a group
//! ```
//! Invariants: nothing is acknowledged or shown to another node
//! before the commit that holds it has returned; after the first commit that failed nothing is acknowledged
//! any more.

use crate::db::error::StoreError;
use crate::db::scrub::Scrub;
use crate::db::settings::Settings;
use crate::db::stage::{Change, Overlay};
use crate::db::worker::Worker;
use crate::record::Object;
use crate::value::Kind;
use crossbeam_channel::{Receiver, RecvTimeoutError};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Requests to the store thread.
pub enum Order {
    Change(Request),
    Step(Box<dyn FnOnce(&mut Worker) + Send>),
}

/// A change, and the channel for its result.
#[derive(Debug)]
pub struct Request {
    pub change: Change,
    pub reply: oneshot::Sender<Result<Option<Object>, StoreError>>,
}

/// Works until every sender is gone. Between requests the records are scrubbed.
pub fn run(mut worker: Worker, settings: &Settings, orders: &Receiver<Order>) {
    let mut scrub = Scrub::new(settings, Instant::now());
    loop {
        match orders.recv_deadline(scrub.due()) {
            Ok(Order::Step(step)) => step(&mut worker),
            Ok(Order::Change(first)) => {
                let until = Instant::now() + GROUP_DELAY;
                let (mut group, mut after) = (vec![first], None);
                while group.len() < GROUP_MAX && after.is_none() {
                    match orders.recv_deadline(until) {
                        Ok(Order::Change(request)) => group.push(request),
                        Ok(Order::Step(step)) => after = Some(step),
                        Err(_) => break,
                    }
                }
                worker.work(group);
                if let Some(step) = after {
                    step(&mut worker);
                }
            }
            Err(RecvTimeoutError::Timeout) => scrub.run(&mut worker, Instant::now()),
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

impl Worker {
    /// Stores an object's value, or its deletion. Returns the object as it is now.
    pub fn put(&mut self, kind: Kind, key: &str, bytes: Option<Vec<u8>>) -> Result<Object, StoreError> {
        self.change(Change::Put { kind, key: key.to_owned(), bytes })?.ok_or(StoreError::Closed)
    }

    /// Merges another node's object into ours. Returns it as it is now, if that changed it.
    pub fn merge_one(&mut self, object: Object) -> Result<Option<Object>, StoreError> {
        self.change(Change::Merge(object))
    }

    fn change(&mut self, change: Change) -> Result<Option<Object>, StoreError> {
        let (reply, mut answer) = oneshot::channel();
        self.work(vec![Request { change, reply }]);
        answer.try_recv().unwrap_or(Err(StoreError::Closed))
    }

    /// Commits a group and answers every request in it.
    pub fn work(&mut self, group: Vec<Request>) {
        if self.poisoned {
            group.into_iter().for_each(|request| request.answer(Err(StoreError::Poisoned)));
            return;
        }
        let mut overlay = Overlay::new();
        let mut accepted = Vec::with_capacity(group.len());
        let clock = self.clock;
        for request in group {
            match self.apply(&request.change, &mut overlay) {
                Ok(object) => accepted.push((request, object)),
                Err(error) => {
                    self.stats.refused.fetch_add(1, Relaxed);
                    request.answer(Err(error));
                }
            }
        }
        if accepted.is_empty() {
            return;
        }
        match self.commit(overlay) {
            Ok(()) => {
                self.stats.operations.fetch_add(accepted.len() as u64, Relaxed);
                for (request, object) in accepted {
                    request.answer(Ok(object));
                }
            }
            // Retries the changes one by one: some may still fit.
            Err(StoreError::Full { .. }) if accepted.len() > 1 => {
                self.clock = clock;
                for (request, _) in accepted {
                    self.work(vec![request]);
                }
            }
            Err(error) => {
                self.stats.refused.fetch_add(matches!(error, StoreError::Full { .. }).into(), Relaxed);
                accepted.into_iter().for_each(|(request, _)| request.answer(Err(error.clone())));
            }
        }
    }
}

impl Request {
    fn answer(self, result: Result<Option<Object>, StoreError>) {
        // The caller may have stopped waiting.
        let _ = self.reply.send(result);
    }
}

/// How long the first change of a group waits for others.
pub const GROUP_DELAY: Duration = Duration::from_millis(2);
/// Most changes of one commit.
pub const GROUP_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::engine::{Engine, Row};
    use crate::db::identity::Identity;
    use crate::db::memory::Memory;
    use crate::db::{Sources, sums};
    use crate::dvvset::Actor;
    use crate::hlc::Hlc;
    use crate::record::place;
    use crate::replica::hashtree::{BUCKETS, Digest};
    use crate::value::Value;
    use std::sync::Arc;
    use tokio::sync::oneshot::error::TryRecvError;

    type Answer = oneshot::Receiver<Result<Option<Object>, StoreError>>;

    const ACTOR: Actor = Actor { node: [1; 16], epoch: 1 };

    fn settings() -> Settings {
        let day = Duration::from_secs(86_400);
        Settings { secret: vec![], scrub_timer: day, scrub_ttl: day, grace: day, tombstones_max: usize::MAX }
    }

    /// On the same disk as before; the clock stands at one second.
    fn worker(disk: &Memory) -> Worker {
        let identity = Identity { actor: ACTOR, versions_reserved: 0 };
        disk.disk().meta.insert(Row::Identity, identity.encode());
        let settings = settings();
        let mut drawn = 1;
        let random = move || {
            drawn += 1;
            drawn
        };
        let sources = Sources { wall_ms: Box::new(|| 1_000), random: Box::new(random) };
        let opened = Worker::open(Box::new(disk.clone()), &settings, sources, Arc::default());
        disk.disk().commits.clear();
        opened.unwrap().0
    }

    /// The sums in memory and those stored are those of the records.
    fn assert_sums(worker: &Worker) {
        let fresh = sums::recompute(&*worker.engine, &worker.key, (0, u16::MAX), |_, _| true).unwrap();
        let fresh = |bucket: u16| fresh.get(&bucket).copied().unwrap_or_default();
        assert!((0..=u16::MAX).all(|bucket| worker.tree.bucket(bucket) == fresh(bucket)));
        let mut rows = vec![];
        worker.engine.sums(&mut |row, bytes| rows.push((row.to_vec(), bytes.to_vec()))).unwrap();
        for (row, bytes) in rows {
            let Ok(bucket) = row.try_into().map(u16::from_be_bytes) else { continue };
            assert_eq!(Digest::decode(&bytes), Some(fresh(bucket)));
        }
    }

    fn put(key: &str, bytes: Option<&[u8]>) -> (Request, Answer) {
        let (reply, answer) = oneshot::channel();
        let bytes = bytes.map(<[u8]>::to_vec);
        (Request { change: Change::Put { kind: Kind::Realm, key: key.into(), bytes }, reply }, answer)
    }

    fn stored(engine: &Memory, key: &str) -> Object {
        Object::decode(&engine.get(&place(Kind::Realm, key)).unwrap().unwrap()).unwrap()
    }

    #[test]
    fn a_group_is_one_commit_and_is_answered_after_it() {
        let engine = Memory::default();
        let mut worker = worker(&engine);
        let (requests, answers): (Vec<_>, Vec<_>) =
            ["a", "b", "a"].iter().map(|key| put(key, Some(key.as_bytes()))).unzip();
        let (sender, queue) = crossbeam_channel::unbounded();
        requests.into_iter().for_each(|request| sender.send(Order::Change(request)).unwrap());
        drop(sender);
        // `a` is in the group twice: the second put sees the first.
        let stats = Arc::clone(&worker.stats);
        run(worker, &settings(), &queue);
        assert_eq!(engine.disk().commits, [2]);
        for mut answer in answers {
            assert!(answer.try_recv().unwrap().is_ok());
        }
        assert_eq!(stored(&engine, "a").clock.entries()[0].counter, 2);
        assert_eq!((stats.operations.load(Relaxed), stats.commits.load(Relaxed)), (3, 1));
        worker = self::worker(&engine);
        let (request, mut answer) = put("a", None);
        assert_eq!(answer.try_recv(), Err(TryRecvError::Empty));
        worker.work(vec![request]);
        assert_eq!(stored(&engine, "a").resolved().unwrap().bytes, None);
    }

    #[test]
    fn the_first_failed_commit_poisons_for_ever() {
        let engine = Memory::default();
        let mut worker = worker(&engine);
        let (request, mut answer) = put("a", Some(b"1"));
        worker.work(vec![request]);
        assert!(answer.try_recv().unwrap().is_ok());
        engine.disk().broken = true;
        let (request, mut answer) = put("a", Some(b"2"));
        worker.work(vec![request]);
        assert_eq!(answer.try_recv().unwrap(), Err(StoreError::Poisoned));
        // The engine recovers, but the store must not trust it again.
        engine.disk().broken = false;
        let commits = engine.disk().commits.len();
        let (request, mut answer) = put("a", Some(b"3"));
        worker.work(vec![request]);
        assert_eq!(answer.try_recv().unwrap(), Err(StoreError::Poisoned));
        assert_eq!(engine.disk().commits.len(), commits);
        assert!(worker.stats.poisoned.load(Relaxed));
        assert_eq!(stored(&engine, "a").resolved().unwrap().bytes.as_deref(), Some(&b"1"[..]));
    }

    #[test]
    fn a_full_store_refuses_one_by_one_and_goes_on() {
        let engine = Memory::default();
        let mut worker = worker(&engine);
        engine.disk().full_at = Some(2);
        let (requests, answers): (Vec<_>, Vec<_>) = ["a", "b"].iter().map(|key| put(key, Some(b"1"))).unzip();
        worker.work(requests);
        for mut answer in answers {
            assert!(answer.try_recv().unwrap().is_ok(), "each fits alone");
        }
        engine.disk().full_at = Some(1);
        let (request, mut answer) = put("c", Some(b"1"));
        worker.work(vec![request]);
        assert_eq!(answer.try_recv().unwrap(), Err(StoreError::Full { map_bytes: 9 }));
        engine.disk().full_at = None;
        let (request, mut answer) = put("c", Some(b"1"));
        worker.work(vec![request]);
        assert!(answer.try_recv().unwrap().is_ok());
        assert_eq!(stored(&engine, "c").clock.entries()[0].counter, 1);
    }

    #[test]
    fn a_damaged_record_is_replaced_under_a_new_actor() {
        let engine = Memory::default();
        let mut worker = worker(&engine);
        worker.work(vec![put("a", Some(b"1")).0]);
        let key = place(Kind::Realm, "a").to_vec();
        engine.disk().objects.get_mut(&key).unwrap()[20] ^= 4;
        worker.work(vec![put("a", Some(b"2")).0]);
        let object = stored(&engine, "a");
        assert_eq!((object.clock.entries().len(), object.clock.entries()[0].counter), (1, 1));
        assert_ne!(object.clock.entries()[0].actor.epoch, 1);
        let meta = Identity::decode(&engine.disk().meta[&Row::Identity]).unwrap();
        assert_eq!(meta.actor, object.clock.entries()[0].actor, "the new epoch is in the same commit");
        assert_eq!(worker.stats.corrupt.load(Relaxed), 1);
        assert_sums(&worker);
    }

    #[test]
    fn a_bad_put_harms_nobody_else_in_its_group() {
        let engine = Memory::default();
        let mut worker = worker(&engine);
        let (bad, mut bad_answer) = put("", Some(b"1"));
        let (good, mut good_answer) = put("a", Some(b"1"));
        worker.work(vec![bad, good]);
        assert!(matches!(bad_answer.try_recv().unwrap(), Err(StoreError::Object(_))));
        assert!(good_answer.try_recv().unwrap().is_ok());
    }

    #[test]
    fn reserved_versions_only_grow() {
        let engine = Memory::default();
        let mut worker = worker(&engine);
        for up_to in [7, 3] {
            let (reply, mut answer) = oneshot::channel();
            worker.work(vec![Request { change: Change::ReserveVersions { up_to }, reply }]);
            assert!(answer.try_recv().unwrap().is_ok());
        }
        let meta = Identity::decode(&engine.disk().meta[&Row::Identity]).unwrap();
        assert_eq!(meta.versions_reserved, 7);
    }

    #[test]
    fn another_nodes_object_is_merged_unless_it_is_from_the_future() {
        let engine = Memory::default();
        let mut worker = worker(&engine);
        worker.work(vec![put("a", Some(b"ours")).0]);
        let other = Actor { node: [2; 16], epoch: 1 };
        let mut merge = |wall_ms: u64| {
            let mut theirs = Object::new(Kind::Realm, "a");
            theirs.put(other, 0, Value { hlc: Hlc::at(wall_ms), bytes: Some(b"theirs".to_vec()) }).unwrap();
            let (reply, mut answer) = oneshot::channel();
            worker.work(vec![Request { change: Change::Merge(theirs), reply }]);
            assert_sums(&worker);
            answer.try_recv().unwrap()
        };
        assert!(matches!(merge(61_001), Err(StoreError::Future(_))));
        assert!(merge(2_000).unwrap().is_some());
        assert_eq!(merge(2_000), Ok(None), "again");
        assert_eq!(engine.disk().commits, [1, 1], "what is known is not written");
        assert_eq!(stored(&engine, "a").values().count(), 2);
        worker.work(vec![put("a", Some(b"both seen")).0]);
        let object = stored(&engine, "a");
        assert_eq!(object.values().count(), 1);
        assert!(object.last() > Hlc::at(2_000), "the merged stamp was learnt");
    }

    #[test]
    fn a_scrub_finds_a_record_that_was_damaged() {
        let engine = Memory::default();
        let mut worker = worker(&engine);
        worker.work((0..50).map(|n| put(&format!("k{n}"), Some(b"1")).0).collect());
        let mut scrub = Scrub::new(&settings(), Instant::now());
        (0..BUCKETS / 64).for_each(|_| scrub.run(&mut worker, Instant::now()));
        assert_eq!(worker.stats.sum_differences.load(Relaxed), 0);
        engine.disk().objects.values_mut().next().unwrap()[20] ^= 1;
        (0..BUCKETS / 64).for_each(|_| scrub.run(&mut worker, Instant::now()));
        assert_eq!(worker.stats.sum_differences.load(Relaxed), 1);
        assert_sums(&worker);
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(16))]

        #[test]
        fn sums_after_any_history_are_those_of_the_records(
            steps in proptest::collection::vec((0u8..8, proptest::option::of(0u8..9), 0u8..10), 1..40),
        ) {
            let engine = Memory::default();
            let mut worker = worker(&engine);
            let mut group = vec![];
            for (key, value, what) in steps {
                group.push(put(&key.to_string(), value.as_ref().map(std::slice::from_ref)).0);
                engine.disk().full_at = (what == 0).then_some(2);
                match what {
                    0..4 => worker.work(std::mem::take(&mut group)),
                    4 => worker = self::worker(&engine),
                    _ => {}
                }
                assert_sums(&worker);
            }
        }
    }
}

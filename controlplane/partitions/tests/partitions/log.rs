//! The log against a model in memory, under faults of its disk.

use crate::each_seed;
use partitions::log::testing::SimDisk;
use partitions::log::{EntryId, HardState, Log, LogError, ReplicaId, Snapshot, Span};
use std::collections::BTreeMap;

const SEGMENT_BYTES: u64 = 8 << 10;
const A: ReplicaId = ReplicaId(1);
const B: ReplicaId = ReplicaId(2);

type Model = BTreeMap<ReplicaId, Expected>;

#[derive(Clone, Default, PartialEq, Debug)]
struct Expected {
    hard: HardState,
    base: EntryId,
    entries: Vec<(u64, Vec<u8>)>,
    snapshot: Option<(EntryId, Vec<u8>)>,
    live: BTreeMap<Span, Vec<u8>>,
}

impl Expected {
    fn last(&self) -> u64 {
        self.base.index + self.entries.len() as u64
    }

    fn covered(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |(last, _)| last.index)
    }

    fn spans(&self, log: &Log<SimDisk>, id: ReplicaId) -> Vec<(Span, Vec<u8>)> {
        let entries = (self.base.index + 1..).zip(&self.entries);
        let entries = entries.map(|(index, (_, data))| (Span::of(index, 0, data), data.clone()));
        let state = log.replica(id).and_then(|it| it.snapshot()).zip(self.snapshot.clone());
        entries.chain(self.live.clone()).chain(state.map(|((_, span), (_, state))| (span, state))).collect()
    }

    /// Whether the log has the same hard state, entries and snapshot, whatever became of their bytes.
    fn has_outline(&self, log: &Log<SimDisk>, id: ReplicaId) -> bool {
        let Some(replica) = log.replica(id) else { return false };
        let (hard, mut entries) = (replica.hard_state(), (self.base.index + 1..).zip(&self.entries));
        let snapshot = self.snapshot.as_ref().map(|(last, state)| (*last, Span::of(u64::MAX, 0, state)));
        (hard.term, hard.vote, replica.base(), replica.last().index, replica.snapshot())
            == (self.hard.term, self.hard.vote, self.base, self.last(), snapshot)
            && hard.commit <= self.hard.commit
            && entries.all(|(index, (term, data))| {
                replica.term(index) == Some(*term) && replica.entry(index) == Some(Span::of(index, 0, data))
            })
    }
}

fn read(log: &mut Log<SimDisk>, id: ReplicaId, span: Span) -> Option<Vec<u8>> {
    let mut data = vec![1];
    match log.read(id, span, &mut data) {
        Ok(()) => Some(data),
        Err(LogError::Damaged(_)) => None,
        Err(error) => panic!("{error}"),
    }
}

fn holds(log: &mut Log<SimDisk>, model: &Model) -> bool {
    log.replicas().map(|(id, _)| id).eq(model.keys().copied())
        && model.iter().all(|(id, expected)| {
            expected.has_outline(log, *id)
                && log.replica(*id).is_some_and(|it| !it.is_suspect() && it.hard_state() == expected.hard)
                && expected.spans(log, *id).into_iter().all(|(span, data)| read(log, *id, span) == Some(data))
        })
}

struct World {
    rng: fastrand::Rng,
    disk: SimDisk,
    log: Log<SimDisk>,
    model: Model,
    /// The state at the last flush that succeeded, and at each that has failed since.
    durable: Vec<Model>,
}

impl World {
    fn new(seed: u64) -> Self {
        let disk = SimDisk::new(seed);
        let log = Log::open(disk.clone(), SEGMENT_BYTES, 7).unwrap();
        Self {
            rng: fastrand::Rng::with_seed(seed),
            disk,
            log,
            model: Model::new(),
            durable: vec![Model::new()],
        }
    }

    fn bytes(&mut self, most: usize) -> Vec<u8> {
        let mut bytes = vec![0; self.rng.usize(..=most)];
        self.rng.fill(&mut bytes);
        bytes
    }

    fn change(&mut self) {
        let (id, data, choice) = (ReplicaId(self.rng.u64(..3)), self.bytes(400), self.rng.u32(..200));
        let Self { rng, log, model, .. } = self;
        let Some(it) = model.get_mut(&id).filter(|_| choice > 0) else {
            model.insert(id, Expected::default());
            return log.create(id);
        };
        match choice {
            1 => {
                model.remove(&id);
                log.remove(id);
            }
            2..=15 => {
                it.hard = HardState { term: it.hard.term + 1, vote: rng.u64(..), commit: it.hard.commit + 1 };
                log.set_hard_state(id, it.hard).unwrap();
            }
            16..=35 if it.last() > it.covered() => {
                let index = rng.u64(it.covered() + 1..=it.last());
                it.live.retain(|_, _| rng.u8(..10) > 0);
                for index in it.covered() + 1..=index {
                    let entry = &it.entries[(index - it.base.index - 1) as usize].1;
                    for _ in 0..rng.usize(..4) {
                        let from = rng.usize(..=entry.len());
                        let payload = &entry[from..rng.usize(from..=entry.len().min(from + 100))];
                        it.live.insert(Span::of(index, from as u32, payload), payload.to_vec());
                    }
                }
                let term_of = |index: u64| it.entries[(index - it.base.index - 1) as usize].0;
                let (last, keep_from) =
                    (EntryId { index, term: term_of(index) }, rng.u64(it.base.index..index + 5));
                let base = keep_from.saturating_sub(1).min(index);
                if base > it.base.index {
                    let base = EntryId { index: base, term: term_of(base) };
                    it.entries.drain(..(base.index - it.base.index) as usize);
                    it.base = base;
                }
                let live = it.live.keys().rev().copied().collect();
                log.compact(id, Snapshot { last, state: &data, live, keep_from }).unwrap();
                it.snapshot = Some((last, data));
            }
            36 => {
                // The snapshot of a leader that is far ahead.
                let last = EntryId { index: it.last() + 100, term: it.hard.term };
                let span = Span::of(last.index - 3, 500, &data);
                log.put(id, span, &data).unwrap();
                log.compact(id, Snapshot { last, state: b"far", live: vec![span], keep_from: 0 }).unwrap();
                let (snapshot, live) = (Some((last, b"far".to_vec())), [(span, data)].into());
                *it = Expected { hard: it.hard, base: last, entries: Vec::new(), snapshot, live };
            }
            37..=45 => {
                if let Some((span, data)) = it.live.iter().nth(rng.usize(..=it.live.len())) {
                    log.put(id, *span, data).unwrap();
                }
            }
            _ => {
                let index = if choice < 55 { rng.u64(it.covered()..=it.last()) } else { it.last() } + 1;
                log.append(id, EntryId { index, term: it.hard.term }, &data).unwrap();
                it.entries.truncate((index - it.base.index - 1) as usize);
                it.entries.push((it.hard.term, data));
            }
        }
    }

    fn flush(&mut self) {
        if self.log.flush().is_ok() {
            self.durable.clear();
        }
        self.durable.push(self.model.clone());
    }

    fn work(&mut self, rounds: usize) {
        for _ in 0..rounds {
            (0..self.rng.usize(..6)).for_each(|_| self.change());
            self.flush();
            for _ in 0..self.rng.usize(..4) {
                self.log.tidy().unwrap();
            }
            if self.rng.u8(..4) == 0 {
                _ = self.log.mark();
            }
        }
    }

    fn reopen(&mut self) {
        self.log = loop {
            match Log::open(self.disk.clone(), SEGMENT_BYTES, self.rng.u32(..)) {
                Ok(log) => break log,
                Err(_) if self.rng.bool() => self.disk.lose_power(),
                Err(_) => {}
            }
        };
    }

    /// Returns whether every start found the state of one flush, and none before the last that succeeded.
    fn survives_crashes(&mut self) -> bool {
        (0..12).all(|_| {
            self.disk.state().failures = [0.0, 0.05, 0.4][self.rng.usize(..3)];
            let rounds = self.rng.usize(..40);
            self.work(rounds);
            assert!(holds(&mut self.log, &self.model));
            if self.rng.bool() {
                self.disk.lose_power();
            }
            self.reopen();
            let found = self.durable.iter().find(|model| holds(&mut self.log, model)).cloned();
            found.map(|found| (self.model, self.durable) = (found.clone(), vec![found])).is_some()
        })
    }

    fn settle(&mut self) {
        self.disk.state().failures = 0.0;
        self.flush();
        for slice in 0.. {
            assert!(slice < 10_000, "tidying never ends");
            if !self.log.tidy().unwrap() {
                break;
            }
            self.flush();
        }
        self.log.mark().unwrap();
    }
}

#[test]
fn what_was_flushed_survives_kills_power_losses_and_a_failing_disk() {
    each_seed(40, |seed| {
        let mut world = World::new(seed);
        assert!(world.survives_crashes());
        world.settle();
        assert!(holds(&mut world.log, &world.model));
    });
}

#[test]
fn a_disk_that_skips_flushes_is_caught() {
    let survives = |seed| {
        let mut world = World::new(seed);
        world.disk.state().skips_flushes = true;
        world.survives_crashes()
    };
    assert!(!(0..3).all(survives));
}

#[test]
fn damage_is_never_read_as_data_or_taken_for_a_torn_write() {
    each_seed(150, |seed| {
        let mut world = World::new(seed);
        world.work(40);
        world.settle();
        // The last 37 bytes are the mark, which holds nothing.
        let bytes = world.disk.bytes() - 37;
        let reach = if world.rng.bool() { bytes } else { bytes.min(500) };
        world.disk.flip(bytes - world.rng.usize(1..=reach));
        for _ in 0..2 {
            world.reopen();
            for (id, expected) in &world.model {
                if world.log.replica(*id).expect("the replica is known").is_suspect() {
                    continue;
                }
                assert!(expected.has_outline(&world.log, *id));
                for (span, data) in expected.spans(&world.log, *id) {
                    if read(&mut world.log, *id, span).is_none() {
                        world.log.put(*id, span, &data).unwrap();
                    }
                    assert_eq!(read(&mut world.log, *id, span), Some(data));
                }
            }
            // The second start finds the repairs, and still knows the suspects.
            world.settle();
        }
    });
}

#[test]
fn damage_in_front_of_a_torn_write_is_noticed_by_every_start() {
    let mut world = World::new(0);
    world.log.create(A);
    let ends = [1, 2, 3].map(|index| {
        world.log.append(A, EntryId { index, term: 1 }, &[0; 100]).unwrap();
        world.flush();
        world.disk.bytes()
    });
    // The end of the second batch, and the data of the third.
    [ends[1] - 1, ends[2] - 50].into_iter().for_each(|byte| world.disk.flip(byte));
    for _ in 0..2 {
        world.reopen();
        assert!(world.log.replica(A).is_some_and(|it| it.is_suspect() && it.last().index == 2));
    }
}

#[test]
fn a_damaged_batch_is_kept_if_anything_has_followed_it() {
    // Of the next batch: less than a record, and a whole one.
    for torn_bytes in [20, 150] {
        let mut world = World::new(0);
        world.log.create(A);
        let ends = [1, 2].map(|index| {
            world.log.append(A, EntryId { index, term: 1 }, &[0; 100]).unwrap();
            world.flush();
            world.disk.bytes()
        });
        world.disk.state().files.values_mut().for_each(|file| file.cached.truncate(ends[0] + torn_bytes));
        world.disk.flip(ends[0] - 50);
        for _ in 0..2 {
            world.reopen();
            assert_eq!(world.log.replica(A).map(|it| it.last().index), Some(1));
            assert_eq!(read(&mut world.log, A, Span::of(1, 0, &[0; 100])), None);
        }
    }
}

#[test]
fn idle_replicas_keep_no_space_from_returning() {
    let mut world = World::new(0);
    (0..256).for_each(|id| world.log.create(ReplicaId(id)));
    for index in 1..=400 {
        let last = EntryId { index, term: 1 };
        world.log.append(A, last, &[0; 20_000]).unwrap();
        world.log.compact(A, Snapshot { last, state: b"", live: Vec::new(), keep_from: u64::MAX }).unwrap();
        for _ in 0..2 {
            world.flush();
            world.log.tidy().unwrap();
        }
    }
    assert!(world.disk.bytes() < 500_000, "{} bytes", world.disk.bytes());
}

/// Passes entries of ten payloads through a replica, and keeps the first payload of every `nth` entry.
fn pass_through(world: &mut World, id: ReplicaId, entries: u64, nth: u64) -> Vec<Span> {
    let mut live = Vec::new();
    world.log.create(id);
    for index in 1..=entries {
        let (last, data) = (EntryId { index, term: 1 }, [index as u8; 1_000]);
        world.log.append(id, last, &data).unwrap();
        live.extend((index % nth == 1).then(|| Span::of(index, 0, &data[..100])));
        if index % 50 == 0 {
            world
                .log
                .compact(id, Snapshot { last, state: b"", live: live.clone(), keep_from: u64::MAX })
                .unwrap();
        }
        world.flush();
        world.log.tidy().unwrap();
    }
    world.settle();
    live
}

#[test]
fn space_returns_although_old_messages_stay() {
    for nth in [10_000, 10] {
        let mut world = World::new(0);
        let live = pass_through(&mut world, A, 3_000, nth);
        let (bytes, written) = (world.disk.bytes(), world.disk.state().written_bytes);
        assert!(bytes < 8 * SEGMENT_BYTES as usize + 5 * 100 * live.len(), "{bytes} bytes on disk");
        assert!(written < 2 * 3_000 * 1_000, "{written} bytes written");
        assert_eq!(world.log.disk_bytes().abs_diff(bytes as u64) % 37, 0, "but for marks");
        world.reopen();
        assert!(live.into_iter().all(|span| read(&mut world.log, A, span).is_some()));
    }
}

#[test]
fn a_start_reads_little_of_a_large_backlog() {
    let mut world = World::new(0);
    world.log.create(A);
    let data = [7; 4_000];
    for index in 1..=1_000 {
        world.log.append(A, EntryId { index, term: 1 }, &data).unwrap();
        world.settle();
    }
    world.disk.state().read_bytes = 0;
    world.reopen();
    let read_bytes = world.disk.state().read_bytes;
    assert!(read_bytes < world.disk.bytes() / 10, "{read_bytes} bytes");
    assert_eq!(read(&mut world.log, A, Span::of(1, 0, &data)), Some(data.to_vec()));
}

#[test]
fn one_flush_serves_all_replicas() {
    let mut world = World::new(0);
    for id in (0..256).map(ReplicaId) {
        world.log.create(id);
        world.log.append(id, EntryId { index: 1, term: 1 }, b"entry").unwrap();
    }
    (0..2).for_each(|_| world.flush());
    assert_eq!(world.disk.state().flushes, 1);
}

#[test]
fn a_damaged_payload_costs_no_other_and_is_repaired_only_with_the_right_bytes() {
    let mut world = World::new(0);
    [A, B].into_iter().for_each(|id| world.log.create(id));
    world.log.append(A, EntryId { index: 1, term: 1 }, b"one two six").unwrap();
    world.settle();
    let at = world.disk.state().files.values().next().unwrap().cached.windows(3).position(|it| it == b"two");
    world.disk.flip(at.unwrap());
    world.reopen();
    assert!(world.log.replicas().all(|(_, replica)| !replica.is_suspect()));
    let spans = [Span::of(1, 0, b"one"), Span::of(1, 4, b"two"), Span::of(1, 8, b"six")];
    assert_eq!(spans.map(|span| read(&mut world.log, A, span).is_some()), [true, false, true]);
    assert!(matches!(world.log.put(A, spans[1], b"ten"), Err(LogError::Damaged(_))));
    world.log.put(A, spans[1], b"two").unwrap();
    let whole = world.log.replica(A).unwrap().entry(1).unwrap();
    assert_eq!(read(&mut world.log, A, whole).unwrap(), b"one two six");
}

#[test]
fn changes_that_do_not_fit_are_refused() {
    let mut world = World::new(0);
    let entry = |index| EntryId { index, term: 1 };
    let snapshot = |index| Snapshot { last: entry(index), state: b"", live: Vec::new(), keep_from: 0 };
    assert!(matches!(world.log.append(A, entry(1), b""), Err(LogError::NoReplica(A))));
    world.log.create(A);
    (1..=3).for_each(|index| world.log.append(A, entry(index), b"").unwrap());
    world.log.compact(A, snapshot(2)).unwrap();
    for index in [0, 2, 5, u64::MAX] {
        assert!(matches!(world.log.append(A, entry(index), b""), Err(LogError::OutOfPlace { .. })));
    }
    assert!(matches!(world.log.compact(A, snapshot(1)), Err(LogError::OutOfPlace { .. })));
    assert_eq!(world.log.replica(A).unwrap().last(), entry(3));
}

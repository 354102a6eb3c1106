//! The cost of storing messages of 128 bytes in the log, and of a start with a large backlog.
//!
//! `cargo bench -p partitions --bench log --profile release`. It works in the folder that `TMPDIR` names.

use partitions::log::{EntryId, Folder, Log, ReplicaId, SEGMENT_BYTES, Snapshot, Span};
use std::path::Path;
use std::time::Instant;

const PARTITIONS: u64 = 16;
/// A message in an entry: its payload, and 32 bytes that stand for its command.
const MESSAGE_BYTES: usize = 160;

fn main() {
    let divisor = if std::env::args().any(|arg| arg == "--bench") { 1 } else { 500 };
    for (in_flight, flushes) in [(1, 5_000), (64, 5_000), (3_200, 1_000)] {
        pass_through(in_flight, flushes / divisor);
    }
    start_with_backlog((4 << 30) / divisor);
}

fn open(folder: &Path) -> Log<Folder> {
    Log::open(Folder::new(folder), SEGMENT_BYTES, 7).expect("the log")
}

fn create(folder: &Path) -> Log<Folder> {
    let mut log = open(folder);
    (0..PARTITIONS).for_each(|id| log.create(ReplicaId(id)));
    log
}

fn append(log: &mut Log<Folder>, id: ReplicaId, data: &[u8]) -> EntryId {
    let entry = EntryId { index: log.replica(id).expect("the replica").last().index + 1, term: 1 };
    log.append(id, entry, data).expect("it fits");
    entry
}

fn flush(log: &mut Log<Folder>) {
    log.flush().expect("a flush");
    log.tidy().expect("tidying");
}

/// A number after `key` in a file of `/proc/self`.
fn own(file: &str, key: &str) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/self/{file}")).unwrap_or_default();
    let rest = text.lines().find_map(|line| line.strip_prefix(key));
    rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(f64::NAN)
}

/// Every message is acknowledged by its subscriber before the next snapshot.
fn pass_through(in_flight: usize, flushes: usize) {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut log, entries) = (create(folder.path()), in_flight.min(PARTITIONS as usize));
    let data = vec![7; in_flight / entries * MESSAGE_BYTES];
    let (started, written, cpu_ns) = (Instant::now(), own("io", "write_bytes:"), own("schedstat", ""));
    for turn in 0..flushes * entries {
        let id = ReplicaId(turn as u64 % PARTITIONS);
        let last = append(&mut log, id, &data);
        if last.index.is_multiple_of(64) {
            let snapshot = Snapshot { last, state: &[0; 1_024], live: Vec::new(), keep_from: u64::MAX };
            log.compact(id, snapshot).expect("it fits");
        }
        if (turn + 1).is_multiple_of(entries) {
            flush(&mut log);
        }
    }
    let messages = (in_flight * flushes) as f64;
    println!(
        "{in_flight:>5} a flush: {:>9.0} a second, {:>9.0} per CPU-second, {:>5.0} bytes written for each",
        messages / started.elapsed().as_secs_f64(),
        messages / (own("schedstat", "") - cpu_ns) * 1e9,
        (own("io", "write_bytes:") - written) / messages,
    );
}

/// The backlog came in entries of 16 KiB. The state machine's own memory is not counted.
fn start_with_backlog(bytes: usize) {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut log, data) = (create(folder.path()), [7; 16 << 10]);
    for turn in 0..(bytes / data.len()) as u64 {
        append(&mut log, ReplicaId(turn % PARTITIONS), &data);
        if (turn + 1).is_multiple_of(PARTITIONS * 16) {
            flush(&mut log);
        }
    }
    drop(log);
    let started = Instant::now();
    let mut log = open(folder.path());
    let seconds = started.elapsed().as_secs_f64();
    log.read(ReplicaId(0), Span::of(1, 0, &data), &mut Vec::new()).expect("the oldest entry");
    let (backlog, memory) = (log.disk_bytes() >> 20, own("status", "VmHWM:") / 1_024.0);
    println!("{backlog} MiB queued: open after {seconds:.2} s, at most {memory:.0} MiB of memory");
}

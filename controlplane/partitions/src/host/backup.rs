//! Copies this node's replicas into rows, and builds a log from such rows.
//!
//! ```text
//! key: partition u64 │ 0 u8               value: checksum u32 │ last entry │ state
//! key: partition u64 │ 1 u8 │ span        value: the payload
//! key: partition u64 │ 2 u8               value: checksum u32 │ the tag of its set, if that has one
//! ```
//! The states are of one moment. A restore makes a new set of them, so that it cannot overrule a live
//! cluster.

use crate::context::SharedLog;
use crate::host::{Partitions, Sets, write_node_record};
use crate::ids::{PartitionId, SetId};
use crate::log::{Disk, EntryId, Log, SEGMENT_BYTES, Span};
use crate::machine::Machine;
use crate::placement::Placement;
use crate::snapshot::State;
use base::compact::{append, decode};
use base::ids::NodeId;
use std::collections::BTreeMap;
use std::io;

pub type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// The rest of a backup. The replicas take no snapshots until [`Partitions::end_backup`].
pub struct Backup {
    states: Rows,
    spans: Vec<(PartitionId, Span)>,
}

impl<M: Machine> Partitions<M> {
    /// None: a replica is in the middle of an entry, or another backup runs. Try again.
    pub fn begin_backup(&mut self) -> Option<Backup> {
        if self.replicas.values().any(|replica| replica.is_backed_up || replica.is_within_entry()) {
            return None;
        }
        let (mut states, mut spans) = (Vec::new(), Vec::new());
        for (id, replica) in &mut self.replicas {
            replica.is_backed_up = true;
            let mut value = vec![0; 4];
            append(&mut value, &replica.state.applied);
            replica.state.machine.save(&mut value);
            let checksum = crc32fast::hash(&value[4..]);
            value[..4].copy_from_slice(&checksum.to_le_bytes());
            states.push(([&id.0.to_be_bytes()[..], &[0]].concat(), value));
            if let Some(tag) = self.sets.get(&id.set()).map(String::as_bytes).filter(|tag| !tag.is_empty()) {
                let value = [&crc32fast::hash(tag).to_le_bytes()[..], tag].concat();
                states.push(([&id.0.to_be_bytes()[..], &[2]].concat(), value));
            }
            spans.extend(replica.state.machine.live().into_iter().map(|span| (*id, span)));
        }
        spans.sort_unstable_by(|one, other| other.cmp(one));
        Some(Backup { states, spans })
    }

    /// The next rows; none at the end. Payloads that no replica has are left out.
    pub fn continue_backup(&mut self, backup: &mut Backup) -> io::Result<Rows> {
        let (mut rows, mut bytes, cx) = (std::mem::take(&mut backup.states), 0, self.shared.cx());
        while bytes < SLICE_BYTES
            && let Some((id, span)) = backup.spans.pop()
        {
            let (mut key, mut data) = ([&id.0.to_be_bytes()[..], &[1]].concat(), Vec::new());
            append(&mut key, &span);
            match (cx.log().read(id.replica(), span, &mut data), self.replicas.get_mut(&id)) {
                (Ok(()), _) => bytes += key.len() + data.len(),
                (Err(_), Some(replica)) if replica.repairs.is_lost(span) => continue,
                (Err(error), replica) => {
                    replica.into_iter().for_each(|replica| replica.repairs.want(cx.now, span));
                    return Err(io::Error::other(format!("partition {id}: {error}; try again")));
                }
            }
            rows.push((key, data));
        }
        Ok(rows)
    }

    pub fn end_backup(&mut self) {
        self.replicas.values_mut().for_each(|replica| replica.is_backed_up = false);
    }
}

/// Checks the rows of a backup, and writes a log if it has a disk for one.
pub struct Restore<M> {
    log: Option<SharedLog>,
    /// The new set for each old one.
    sets: BTreeMap<SetId, SetId>,
    /// Of the new sets.
    tags: Sets,
    machines: BTreeMap<PartitionId, (EntryId, M)>,
    wall_ms: u64,
    rng: fastrand::Rng,
}

impl<M: Machine> Restore<M> {
    pub fn new(disk: Option<Box<dyn Disk + Send>>, wall_ms: u64, seed: u64) -> io::Result<Self> {
        let mut rng = fastrand::Rng::with_seed(seed);
        let log = disk.map(|disk| Log::open(disk, SEGMENT_BYTES, rng.u32(..))).transpose()?;
        Ok(Self { log, sets: BTreeMap::new(), tags: Sets::new(), machines: BTreeMap::new(), wall_ms, rng })
    }

    /// Takes the rows in the order of their keys.
    pub fn take(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let damaged = || io::Error::other("a row of the partitions is damaged");
        let (old, rest) = key.split_first_chunk().ok_or_else(damaged)?;
        let old = PartitionId(u64::from_be_bytes(*old));
        let fresh = || SetId::new(self.wall_ms, self.rng.u32(..), old.set().count());
        let id = self.sets.entry(old.set()).or_insert_with(fresh).partition(old.index());
        if let Some(mut span) = rest.strip_prefix(&[1]) {
            let is_sound = |span: &Span| span.matches(value) && self.machines.contains_key(&id);
            let span = decode(&mut span).filter(is_sound).ok_or_else(damaged)?;
            let Some(log) = &mut self.log else { return Ok(()) };
            log.put(id.replica(), span, value).map_err(io::Error::other)?;
            return if log.unflushed_bytes() < SLICE_BYTES { Ok(()) } else { log.flush() };
        }
        let is_sound = |(sum, state): &(&[u8; 4], &[u8])| crc32fast::hash(state) == u32::from_le_bytes(**sum);
        let (_, mut state) = value.split_first_chunk().filter(is_sound).ok_or_else(damaged)?;
        if rest == [2] {
            self.tags.insert(id.set(), str::from_utf8(state).map_err(|_| damaged())?.to_owned());
            return Ok(());
        }
        let last = decode(&mut state).ok_or_else(damaged)?;
        self.machines.insert(id, (last, M::load(id, state).ok_or_else(damaged)?));
        self.log.iter_mut().for_each(|log| log.create(id.replica()));
        Ok(())
    }

    pub fn machines(&self) -> impl Iterator<Item = &M> {
        self.machines.values().map(|(_, machine)| machine)
    }

    /// The number of partitions that the backup has a replica of, and that of all.
    pub fn coverage(&self) -> (usize, usize) {
        (self.machines.len(), self.sets.keys().map(|set| usize::from(set.count())).sum())
    }

    /// Makes `node` the only voter. Partitions of which the backup has no replica begin empty.
    pub fn finish(mut self, node: NodeId) -> io::Result<()> {
        let Some(mut log) = self.log else { return Ok(()) };
        write_node_record(&mut log, &(self.tags, Default::default(), None));
        for id in self.sets.into_values().flat_map(SetId::partitions) {
            let (applied, mut machine) = self.machines.remove(&id).unwrap_or_else(|| {
                log.create(id.replica());
                (EntryId { index: 1, term: 1 }, M::new(id))
            });
            machine.recovered(self.wall_ms, self.rng.u64(..));
            let member = self.rng.u64(1..);
            let state = State { member, placement: Placement::alone(1, node, member), applied, machine };
            state.prepare(id)(&mut log).map_err(io::Error::other)?;
        }
        log.flush()?;
        log.mark()
    }
}

const SLICE_BYTES: usize = 4 << 20;

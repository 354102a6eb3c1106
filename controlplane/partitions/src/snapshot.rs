//! The stored form of a snapshot, format 1.
//!
//! ```text
//! copy: checksum of the rest u32 │ format u8 │ member id │ placement │ state
//! ```
//! A sole voter stores two copies, because no other replica could replace a damaged one.

use crate::context::SharedLog;
use crate::ids::PartitionId;
use crate::log::{EntryId, LogError, Snapshot};
use crate::machine::Machine;
use crate::placement::Placement;
use base::compact::{append, decode};
use consensus::engine::MemberId;

/// A replica after an entry.
pub struct State<M> {
    pub member: MemberId,
    pub placement: Placement,
    pub applied: EntryId,
    pub machine: M,
}

impl<M: Machine> State<M> {
    /// Encodes the state, and returns the step that needs the log. That returns the size of the snapshot.
    pub fn prepare(&self, id: PartitionId) -> impl FnOnce(&mut SharedLog) -> Result<u64, LogError> + use<M> {
        let mut bytes = vec![0, 0, 0, 0, FORMAT];
        append(&mut bytes, &(self.member, &self.placement));
        self.machine.save(&mut bytes);
        let checksum = crc32fast::hash(&bytes[4..]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        if self.placement.is_sole_voter(self.member) {
            bytes.extend_from_within(..);
        }
        let (last, live) = (self.applied, self.machine.live());
        move |log| {
            log.compact(id.replica(), Snapshot { last, state: &bytes, live, keep_from: last.index + 1 })?;
            Ok(bytes.len() as u64)
        }
    }

    /// The state and the size of the snapshot. None: it is damaged.
    pub fn read(log: &mut SharedLog, id: PartitionId) -> Result<Option<(Self, u64)>, OpenError> {
        let Some((applied, span)) = log.replica(id.replica()).and_then(|it| it.snapshot()) else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        if let Err(LogError::Disk(error)) = log.read(id.replica(), span, &mut bytes) {
            return Err(error);
        }
        let (first, second) = bytes.split_at(bytes.len() / 2);
        let Some(copy) = [&bytes[..], first, second].into_iter().find_map(checked) else { return Ok(None) };
        let state = copy.strip_prefix(&[FORMAT]).and_then(|mut rest| {
            let (member, placement) = decode(&mut rest)?;
            Some(Self { member, placement, applied, machine: M::load(id, rest)? })
        });
        let later = || OpenError::other(format!("partition {id} was written by a later release"));
        Ok(Some((state.ok_or_else(later)?, bytes.len() as u64)))
    }
}

pub type OpenError = std::io::Error;

fn checked(copy: &[u8]) -> Option<&[u8]> {
    let (checksum, rest) = copy.split_first_chunk()?;
    (!rest.is_empty() && crc32fast::hash(rest) == u32::from_le_bytes(*checksum)).then_some(rest)
}

const FORMAT: u8 = 1;

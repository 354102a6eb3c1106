//! The state machine of a partition, and the entries that it applies.
//!
//! ```text
//! 0 u8 │ checksum up to the payloads u32 │ time u64 │ origin [16] │ length u32 │ commands │ payloads
//! 1 u8 │ placement
//! ```
//! Commands carry the checksums of their payloads. So damage to a payload costs no command.

use crate::ids::PartitionId;
use crate::log::Span;
use crate::replica::Leader;
use base::binary::Reader;
use base::compact::append;
use base::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::time::Instant;

/// All replicas run the methods up to `recovered` alike. The others concern the leader, and must change
/// nothing that is saved.
pub trait Machine: Sized + Send {
    /// What a node tells its leaders at each turn.
    type Facts: Sync;

    fn new(id: PartitionId) -> Self;
    fn load(id: PartitionId, state: &[u8]) -> Option<Self>;
    fn save(&self, state: &mut Vec<u8>);
    /// The payloads that it still needs.
    fn live(&self) -> Vec<Span>;
    fn live_bytes(&self) -> u64;
    /// Applies the first of the commands and removes it. Returns the work done, in about 100 ns.
    fn apply(&mut self, entry: &mut Entry<'_>) -> usize;
    /// Committed entries may have been lost. `salt` is random.
    fn recovered(&mut self, wall_ms: u64, salt: u64);

    /// This replica leads and has applied all earlier entries (true), or no longer leads.
    fn set_leading(&mut self, is_leading: bool);
    fn set_attached(&mut self, node: NodeId, is_attached: bool);
    /// Takes a message of an attached node that is not logged.
    fn hear(&mut self, node: NodeId, message: &[u8]);
    /// Sends events and proposes commands. Returns when it must be called again at the latest.
    fn serve(&mut self, facts: &Self::Facts, leader: &mut Leader<'_>) -> Option<Instant>;
}

/// Commands and their payloads, which become one entry.
#[derive(Default, Debug)]
pub struct Batch {
    commands: Vec<u8>,
    payloads: Vec<u8>,
}

/// The place of a payload in its batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Payload {
    offset: u32,
    pub bytes: u32,
    #[serde(with = "postcard::fixint::le")]
    checksum: u32,
}

pub struct Entry<'a> {
    pub index: u64,
    /// The cluster's wall clock when the leader took the entry. It may go back.
    pub wall_ms: u64,
    pub origin: NodeId,
    /// Those that are not applied yet.
    pub commands: &'a [u8],
    payloads_at: u32,
}

impl Batch {
    pub fn push(&mut self, command: &impl Serialize) {
        append(&mut self.commands, command);
    }

    pub fn payload(&mut self, bytes: &[u8]) -> Payload {
        let offset = self.payloads.len() as u32;
        self.payloads.extend_from_slice(bytes);
        Payload { offset, bytes: bytes.len() as u32, checksum: crc32fast::hash(bytes) }
    }

    pub fn bytes(&self) -> usize {
        self.commands.len() + self.payloads.len()
    }

    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Empties the batch into an entry that still lacks its [`stamp`].
    pub(crate) fn take_entry(&mut self) -> Vec<u8> {
        let length = (self.commands.len() as u32).to_le_bytes();
        let entry = [&[0; HEAD_BYTES - 4][..], &length, &self.commands, &self.payloads].concat();
        for buffer in [&mut self.commands, &mut self.payloads] {
            buffer.clear();
            buffer.shrink_to(KEPT_BYTES_MAX);
        }
        entry
    }
}

impl Payload {
    /// The payload at `offset` in another one. `checksum` is that of [`Span::of`].
    pub fn part(offset: u32, bytes: u32, checksum: u32) -> Self {
        Self { offset, bytes, checksum }
    }

    pub fn within(self, whole: Span) -> Span {
        let Self { offset, bytes, checksum } = self;
        Span { index: whole.index, offset: whole.offset.saturating_add(offset), bytes, checksum }
    }
}

impl<'a> Entry<'a> {
    /// None: it is empty, malformed or damaged.
    pub(crate) fn read(index: u64, data: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(data.strip_prefix(&[0])?);
        let (checksum, wall_ms, origin) = (reader.u32().ok()?, reader.u64().ok()?, reader.array().ok()?);
        let length = reader.u32().ok()? as usize;
        let (commands, end) = (reader.take(length).ok()?, HEAD_BYTES + length);
        let entry = Self { index, wall_ms, origin: NodeId(origin), commands, payloads_at: end as u32 };
        (crc32fast::hash(&data[5..end]) == checksum).then_some(entry)
    }

    pub fn span(&self, payload: Payload) -> Span {
        payload.within(Span { index: self.index, offset: self.payloads_at, ..Span::default() })
    }
}

/// Completes the head of an entry. None: it has none.
pub fn stamp(mut entry: Vec<u8>, wall_ms: u64, origin: NodeId) -> Option<Vec<u8>> {
    let length = u32::from_le_bytes(*entry.get(HEAD_BYTES - 4..)?.first_chunk()?) as usize;
    entry[5..13].copy_from_slice(&wall_ms.to_le_bytes());
    entry[13..29].copy_from_slice(&origin.0);
    let checksum = crc32fast::hash(entry.get(5..HEAD_BYTES + length)?).to_le_bytes();
    entry[..5].copy_from_slice(&[0, checksum[0], checksum[1], checksum[2], checksum[3]]);
    Some(entry)
}

const HEAD_BYTES: usize = 33;
const KEPT_BYTES_MAX: usize = 64 << 10;

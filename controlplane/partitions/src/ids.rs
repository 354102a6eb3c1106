//! The names of partitions, and the way from a key to its partition.

use crate::log::ReplicaId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The partitions that one node has founded together. A cluster has one set without a tag and one for each
/// tag in use, unless it is made of nodes that began apart. The smallest of each tag takes new keys.
///
/// ```text
/// day of founding u16 │ random u32 │ partitions - 1 u8 │ 0 u8
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct SetId(u64);

/// A set, with the partition's index in the last byte.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct PartitionId(pub u64);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Set {
    pub id: SetId,
    /// Its replicas belong on the nodes that have this tag. Empty: on all nodes that store.
    pub tag: String,
}

pub const SLOTS: u64 = 4_096;

impl SetId {
    pub fn new(wall_ms: u64, random: u32, partitions: u16) -> Self {
        let day = (wall_ms / 86_400_000).clamp(1, u16::MAX.into());
        Self(day << 48 | u64::from(random) << 16 | u64::from(partitions.clamp(1, 256) - 1) << 8)
    }

    pub fn count(self) -> u16 {
        u16::from((self.0 >> 8) as u8) + 1
    }

    pub fn partition(self, index: u8) -> PartitionId {
        PartitionId(self.0 & !0xff | u64::from(index))
    }

    pub fn partitions(self) -> impl Iterator<Item = PartitionId> {
        (0..self.count()).map(move |index| self.partition(index as u8))
    }

    /// The partition of a key, which must be a hash.
    pub fn partition_of(self, key: u64) -> PartitionId {
        self.partition((key % SLOTS * u64::from(self.count()) / SLOTS) as u8)
    }
}

impl PartitionId {
    pub fn set(self) -> SetId {
        SetId(self.0 & !0xff)
    }

    pub fn index(self) -> u8 {
        self.0 as u8
    }

    pub(crate) fn replica(self) -> ReplicaId {
        ReplicaId(self.0)
    }
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}-{}", (self.0 >> 16) as u32, self.index())
    }
}

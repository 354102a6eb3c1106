//! The client ids that the connections of a shard hold.
//!
//! Each user of a realm has client ids of its own, so nobody can end another user's connection.

use base::ids::RealmId;
use identity::Slot;
use ring::digest::{Context, SHA256};
use std::collections::BTreeMap;
use std::ops::Bound;

#[derive(Debug, Default)]
pub(crate) struct ClientIds(BTreeMap<Name, Holder>);

/// A hash of realm, user and client id, for which nobody can find another source.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Name(pub [u8; 16]);

/// Of two connections with one name, that with the higher rank stays.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Rank {
    /// Since 1970-01-01 UTC.
    pub connected_ms: u64,
    /// The microseconds in its highest ten bits, then random ones. In release 0.1.0 all are random.
    pub lot: u32,
}

/// A connection's right to a name. Between shards and nodes: `name │ connected_ms u64 │ lot u32`.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientIdClaim {
    pub name: Name,
    pub rank: Rank,
}

pub(super) const CLAIM_BYTES: usize = 28;

/// A rank and a slot without padding.
#[derive(Clone, Copy, Debug)]
struct Holder {
    connected_ms: u64,
    lot: u32,
    slot: Slot,
}

impl ClientIds {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The slot that holds a name, and its rank.
    pub(super) fn get(&self, name: Name) -> Option<(Slot, Rank)> {
        self.0.get(&name).map(|holder| (holder.slot, holder.rank()))
    }

    pub(super) fn insert(&mut self, ClientIdClaim { name, rank }: ClientIdClaim, slot: Slot) {
        self.0.insert(name, Holder { connected_ms: rank.connected_ms, lot: rank.lot, slot });
    }

    pub(super) fn remove(&mut self, name: Name, slot: Slot) {
        if self.get(name).is_some_and(|(holder, _)| holder == slot) {
            self.0.remove(&name);
        }
    }

    /// The claims in the order of their names.
    pub(super) fn after(&self, name: Option<Name>) -> impl Iterator<Item = ClientIdClaim> {
        let later = self.0.range((name.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        later.map(|(name, holder)| ClientIdClaim { name: *name, rank: holder.rank() })
    }
}

impl Rank {
    pub const fn new(connected_us: u64, random: u32) -> Self {
        Self { connected_ms: connected_us / 1_000, lot: ((connected_us % 1_000) as u32) << 22 | random >> 10 }
    }

    /// A rank that is made of a later time is higher.
    pub fn connected_us(self) -> u64 {
        self.connected_ms.saturating_mul(1_000).saturating_add((self.lot >> 22).min(999).into())
    }
}

impl Holder {
    const fn rank(self) -> Rank {
        Rank { connected_ms: self.connected_ms, lot: self.lot }
    }
}

impl Name {
    pub fn of(realm: RealmId, user: &str, client_id: &str) -> Self {
        let mut hash = Context::new(&SHA256);
        // No client id contains a NUL.
        for part in [&realm.0.to_le_bytes(), client_id.as_bytes(), &[0], user.as_bytes()] {
            hash.update(part);
        }
        Self(*hash.finish().as_ref().first_chunk().expect("SHA-256 gives 32 bytes"))
    }
}

impl ClientIdClaim {
    pub fn packed(self) -> [u8; CLAIM_BYTES] {
        let mut bytes = [0; CLAIM_BYTES];
        bytes[..16].copy_from_slice(&self.name.0);
        bytes[16..24].copy_from_slice(&self.rank.connected_ms.to_le_bytes());
        bytes[24..].copy_from_slice(&self.rank.lot.to_le_bytes());
        bytes
    }

    pub fn unpack(packed: &[u8]) -> impl Iterator<Item = Self> {
        packed.chunks(CLAIM_BYTES).filter_map(|bytes| {
            let (name, rest) = bytes.split_first_chunk()?;
            let (connected_ms, lot) = rest.split_first_chunk()?;
            let rank = Rank {
                connected_ms: u64::from_le_bytes(*connected_ms),
                lot: u32::from_le_bytes(*lot.first_chunk()?),
            };
            Some(Self { name: Name(*name), rank })
        })
    }
}

//! The identity of the store, kept next to the objects. Pure.
//!
//! `"SBM" version u8 │ node [16] │ epoch u64 │ unused u64 │ versions reserved u64 │ checksum [16]`

use crate::dvvset::Actor;
use base::binary::{RecordError, require, sealed, unsealed};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The node and the epoch of its store.
    pub actor: Actor,
    /// Snapshot versions up to this one may have been used.
    pub versions_reserved: u64,
}

impl Identity {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend_from_slice(&self.actor.node);
        for number in [self.actor.epoch, 0, self.versions_reserved] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        sealed(out)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = unsealed(bytes, MAGIC)?;
        let actor = Actor { node: reader.array()?, epoch: reader.u64()? };
        let (_unused, versions_reserved) = (reader.u64()?, reader.u64()?);
        require(reader.0.is_empty(), "bytes after the end")?;
        Ok(Self { actor, versions_reserved })
    }
}

/// The epoch of a store that starts at `wall_ms`, in milliseconds since 1970, after a run with the epoch
/// `last`.
///
/// `0xffff │ seconds since 1970, 34 bits │ random, 14 bits`: greater than that of any earlier run as long as
/// clocks go forward, also of runs that this store does not remember because an old copy of it was put back.
/// Versions that drew epochs at random hardly ever drew one so great. `random` tells runs apart that begin in
/// one second.
pub fn next_epoch(last: u64, wall_ms: u64, random: u64) -> u64 {
    let random = random % (1 << RANDOM_BITS);
    let seconds = (wall_ms / 1_000) % (1 << SECONDS_BITS);
    let dated = u64::MAX << (SECONDS_BITS + RANDOM_BITS) | seconds << RANDOM_BITS | random;
    dated.max(last.saturating_add(1 + random))
}

const MAGIC: [u8; 4] = *b"SBM\x01";
const SECONDS_BITS: u32 = 34;
const RANDOM_BITS: u32 = 14;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_life_has_a_greater_epoch_than_those_before_it() {
        let first = next_epoch(0x9c3f_0000_0000_0000, 1_795_000_000_000, 77);
        assert_eq!(first, 0xffff_0000_0000_0000 | 1_795_000_000 << 14 | 77);
        assert!(next_epoch(first, 1_795_000_001_000, 0) > first);
        assert!(next_epoch(first, 0, 0) > first, "the clock went back");
        assert_ne!(next_epoch(first, 0, 1), next_epoch(first, 0, 2), "two copies");
    }

    #[test]
    fn what_is_encoded_is_decoded_and_damage_is_found() {
        let actor = Actor { node: [3; 16], epoch: 4 };
        let identity = Identity { actor, versions_reserved: 6 };
        let bytes = identity.encode();
        assert_eq!(Identity::decode(&bytes), Ok(identity));
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            assert!(Identity::decode(&bad).is_err());
            assert!(Identity::decode(&bytes[..at]).is_err());
        }
    }
}

//! How callees share one registration (WAMP, advanced profile, "Shared Registration"), and how a key chooses
//! among them.

use base::ids::head_of;
use base::labels;
use rkyv::{Archive, Deserialize, Serialize};

labels! {
    /// Which callee of a registration gets a call.
    #[derive(
        Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Archive, Serialize, Deserialize,
    )]
    #[rkyv(derive(Clone, Copy, PartialEq, Eq, Debug))]
    #[repr(u8)]
    pub enum Invoke {
        /// There is only one.
        #[default]
        Single = "single" as 0,
        /// The one that registered first.
        First = "first" as 1,
        /// The one that registered last.
        Last = "last" as 2,
        /// One after the other, in the order of registration.
        RoundRobin = "roundrobin" as 3,
        Random = "random" as 4,
        /// The one that [`jump`] chooses for the call's routing key.
        JumpHash = "jump_consistent_hash" as 5,
        /// The one with the fewest open invocations.
        LeastLoaded = "queue_least_loaded" as 6,
        /// Of two drawn at random the one with fewer open invocations (Mitzenmacher 2001, "The Power of Two
        /// Choices").
        LeastLoadedSample = "queue_least_loaded_sample" as 7,
    }
}

impl Invoke {
    /// By name or short name.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "jch" => Some(Self::JumpHash),
            "qll" => Some(Self::LeastLoaded),
            "qlls" => Some(Self::LeastLoadedSample),
            _ => Self::from_name(name),
        }
    }

    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }
}

/// A node's announcement of its callees that share a registration, or of a single callee that replaces
/// others.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Archive, Serialize, Deserialize,
)]
#[rkyv(derive(Clone, Copy, PartialEq, Eq, Debug))]
pub struct Share {
    pub invoke: Invoke,
    /// It replaces all earlier callees of the registration.
    pub forced: bool,
    pub callees: u32,
    /// When the first and the last of its callees registered. A logical clock over all nodes (Lamport 1978):
    /// a callee registers later than all that its node has heard of.
    pub first: u64,
    pub last: u64,
}

impl Share {
    /// A single callee that shares with nobody and replaces nobody; never announced.
    pub const SINGLE: Self = Self { invoke: Invoke::Single, forced: false, callees: 1, first: 0, last: 0 };

    /// True when calls may be spread over the callees of both.
    pub fn shares_with(&self, other: &Self) -> bool {
        self.invoke != Invoke::Single && self.invoke == other.invoke
    }
}

/// The bucket of a key among `buckets`, at least one: jump consistent hash (Lamping and Veach 2014, "A Fast,
/// Minimal Memory, Consistent Hash Algorithm"). With one bucket more, one key in `buckets + 1` moves, and all
/// those move to the new one.
pub fn jump(mut key: u64, buckets: u32) -> u32 {
    debug_assert!(buckets > 0, "a key needs a bucket");
    let (mut bucket, mut next) = (0u64, 0u64);
    while next < u64::from(buckets) {
        bucket = next;
        key = key.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        next = ((bucket + 1) as f64 * ((1u64 << 31) as f64 / ((key >> 33) + 1) as f64)) as u64;
    }
    bucket as u32
}

/// The number of a routing key, equal on all nodes.
pub fn routing_key(text: &[u8]) -> u64 {
    head_of(blake3::hash(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn policies_have_names_and_numbers() {
        for (number, invoke) in (0..).zip(Invoke::ALL) {
            assert_eq!(Invoke::named(invoke.name()), Some(invoke));
            assert_eq!((invoke as u8, Invoke::from_number(number)), (number, Some(invoke)));
        }
        assert_eq!(Invoke::named("jch"), Some(Invoke::JumpHash));
        assert_eq!(Invoke::named("all"), None);
        assert_eq!(Invoke::from_number(8), None);
    }

    #[test]
    fn keys_are_spread_evenly() {
        let mut counts = [0u32; 10];
        for n in 0..100_000u32 {
            counts[jump(routing_key(&n.to_le_bytes()), 10) as usize] += 1;
        }
        assert!(counts.iter().all(|count| (9_500..10_500).contains(count)), "{counts:?}");
    }

    proptest! {
        #[test]
        fn one_bucket_more_takes_keys_and_moves_no_others(key: u64, buckets in 1u32..5_000) {
            let (before, after) = (jump(key, buckets), jump(key, buckets + 1));
            prop_assert!(before < buckets);
            prop_assert!(after == before || after == buckets);
        }
    }

    #[test]
    fn one_bucket_more_takes_its_share() {
        for buckets in [1u32, 2, 9, 100] {
            let moved = (0..20_000u32)
                .map(|n| routing_key(&n.to_le_bytes()))
                .filter(|key| jump(*key, buckets) != jump(*key, buckets + 1))
                .count();
            let share = 20_000 / (buckets as usize + 1);
            assert!(moved < share + share / 4 + 50, "{moved} of 20000 keys moved, not {share}");
        }
    }
}

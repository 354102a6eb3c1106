//! A table of fixed size whose entries expire.

/// A table takes half a megabyte.
const SETS: usize = 1 << 13;
/// Places that an entry can have. If all are taken, the entry that expires first is dropped.
const WAYS: usize = 4;

/// The times at which keys expire. Keys are keyed hashes.
#[derive(Debug)]
pub(super) struct Expiring(Vec<[(u64, u64); WAYS]>);

impl Default for Expiring {
    fn default() -> Self {
        Self(vec![[(0, 0); WAYS]; SETS])
    }
}

impl Expiring {
    /// 0 for an unknown key.
    pub fn until(&self, key: u64) -> u64 {
        self.0[key as usize % SETS].iter().find(|(other, _)| *other == key).map_or(0, |(_, until)| *until)
    }

    pub fn set(&mut self, key: u64, until: u64) {
        let set = &mut self.0[key as usize % SETS];
        let known = set.iter().position(|(other, _)| *other == key);
        let first = || (0..WAYS).min_by_key(|way| set[*way].1).unwrap_or_default();
        set[known.unwrap_or_else(first)] = (key, until);
    }
}

//! The shards of this node: messages for them, and how far they know the interests.

use crate::directory::Directory;
use crate::peers::Receipts;
use base::ids::ShardId;
use model::inbox::Down;
use std::collections::{BTreeMap, VecDeque};

#[derive(Default)]
pub struct Shards {
    shards: BTreeMap<ShardId, Shard>,
    /// Each with the number of the write that it waits for.
    answers: VecDeque<(u64, Address, Down)>,
    /// Interests wait for no write: one too many costs only a needless deposit.
    interests: VecDeque<(Address, Down)>,
    serial_last: u64,
    sync_last: u64,
    is_asked: bool,
}

struct Shard {
    address: Address,
    has_list: bool,
    receipts: Receipts,
}

/// A shard on one uplink. Messages to an earlier address are dropped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Address {
    pub shard: ShardId,
    pub epoch: u64,
    serial: u64,
}

impl Address {
    /// A shard that an earlier control plane knew.
    pub fn stored(shard: ShardId, epoch: u64) -> Self {
        Self { shard, epoch, serial: 0 }
    }
}

impl Shards {
    pub fn greet(&mut self, shard: ShardId, epoch: u64) -> Address {
        self.serial_last += 1;
        let address = Address { shard, epoch, serial: self.serial_last };
        self.shards.insert(shard, Shard { address, has_list: false, receipts: Receipts::default() });
        address
    }

    pub fn clear(&mut self) {
        self.shards.clear();
        self.answers.clear();
        self.interests.clear();
    }

    pub fn address(&self, shard: ShardId) -> Option<Address> {
        self.shards.get(&shard).map(|shard| shard.address)
    }

    pub fn reaches(&self, address: Address) -> bool {
        self.address(address.shard) == Some(address)
    }

    pub fn is_in_force(&self, shard: ShardId) -> bool {
        self.shards.get(&shard).is_some_and(|shard| shard.receipts.confirmed() > 0)
    }

    /// Picks a shard by `hash`, if that shard knows the interests.
    pub fn pick(&self, hash: u64) -> Option<Address> {
        let shard = self.shards.values().nth((hash as usize).checked_rem(self.shards.len())?)?;
        (shard.receipts.confirmed() > 0).then_some(shard.address)
    }

    pub fn send(&mut self, barrier: u64, address: Address, down: Down) {
        if self.reaches(address) {
            self.answers.push_back((barrier, address, down));
        }
    }

    pub fn poll(&mut self, flushed: u64) -> Option<(ShardId, Down)> {
        loop {
            let (address, down) = self.interests.pop_front().or_else(|| {
                self.answers.front().filter(|(barrier, ..)| *barrier <= flushed)?;
                self.answers.pop_front().map(|(_, address, down)| (address, down))
            })?;
            if self.reaches(address) {
                return Some((address.shard, down));
            }
        }
    }

    /// Sends changed interests, and all of them to new shards. Returns the number that confirms them.
    pub fn update(&mut self, now: u64, directory: &mut Directory, is_ready: bool) -> u64 {
        let news = directory.take_news();
        if is_ready
            && (std::mem::take(&mut self.is_asked)
                || !news.is_empty()
                || self.shards.values().any(|shard| !shard.has_list))
        {
            self.sync_last += 1;
            for shard in self.shards.values_mut() {
                let interests = if std::mem::replace(&mut shard.has_list, true) {
                    news.clone()
                } else {
                    directory.interests().map(|interest| (interest.clone(), true)).collect()
                };
                let downs = interests.into_iter().map(|(interest, is_new)| Down::Interest(interest, is_new));
                let downs = downs.chain([Down::Sync(self.sync_last)]);
                self.interests.extend(downs.map(|down| (shard.address, down)));
                shard.receipts.ask(now, self.sync_last, PATIENCE_MS);
            }
        }
        self.sync_last
    }

    /// Makes sure that there is a next update, and returns its number.
    pub fn ask(&mut self) -> u64 {
        self.is_asked = true;
        self.sync_last + 1
    }

    pub fn confirm(&mut self, now: u64, shard: ShardId, number: u64) {
        if let Some(shard) = self.shards.get_mut(&shard) {
            shard.receipts.confirm(now, number, PATIENCE_MS);
        }
    }

    pub fn have_confirmed(&self, now: u64, number: u64) -> bool {
        self.shards.values().all(|shard| shard.receipts.confirmed() >= number || shard.receipts.is_late(now))
    }

    pub fn deadline(&self, now: u64) -> Option<u64> {
        self.shards.values().filter_map(|shard| shard.receipts.deadline(now)).min()
    }
}

const PATIENCE_MS: u64 = 5_000;

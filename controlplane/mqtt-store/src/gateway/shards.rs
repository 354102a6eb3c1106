//! The shards of this node: messages for them, and how far they know the interests.

use crate::gateway::routes::{Place, Routes};
use base::ids::ShardId;
use model::inbox::{Down, Interest};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

#[derive(Default)]
pub struct Shards {
    pub shards: BTreeMap<ShardId, Shard>,
    epoch: Option<u64>,
    /// The data plane knows [`Interest::Everything`] and [`Down::Available`].
    pub is_current: bool,
    /// Since when no shard has said hello.
    pub silent_since: Option<Instant>,
    /// Whole lists with the length that is left. They go before all else.
    lists: VecDeque<(ShardId, Arc<[Interest]>, usize)>,
    downs: VecDeque<(ShardId, Down)>,
    down_bytes: usize,
    serial_last: u64,
    sync_last: u64,
    /// The next update is sent even if nothing has changed.
    wants_sync: bool,
    wants_everything: bool,
    /// The last update with an incomplete list.
    incomplete_last: u64,
    is_available: bool,
}

pub struct Shard {
    /// Names its hello.
    pub serial: u64,
    /// The partitions that have answered it. None: all have.
    pub resumed: Option<BTreeSet<Place>>,
    has_list: bool,
    reports_returns: bool,
    /// It is new, and has confirmed no complete list so far.
    lacks_groups: bool,
    confirmed: u64,
}

impl Shards {
    pub fn reset(&mut self, now: Instant, is_current: bool) {
        let Self { serial_last, sync_last, .. } = *self;
        *self = Self { is_current, silent_since: Some(now), serial_last, sync_last, ..Self::default() };
    }

    pub fn greet(&mut self, shard: ShardId, epoch: u64, is_new: bool) {
        (self.epoch, self.silent_since, self.serial_last) = (Some(epoch), None, self.serial_last + 1);
        let resumed = Some(BTreeSet::new());
        self.shards.insert(
            shard,
            Shard {
                serial: self.serial_last,
                resumed,
                has_list: false,
                reports_returns: false,
                lacks_groups: is_new,
                confirmed: 0,
            },
        );
    }

    pub fn epoch(&self) -> Option<u64> {
        self.epoch
    }

    pub fn is_greeted(&self, shard: ShardId) -> bool {
        self.shards.contains_key(&shard)
    }

    /// Whether a shard serves clients although it may not know all persistent groups.
    pub fn lacks_groups(&self, shard: u8) -> bool {
        self.incomplete_last > 0
            && self.shards.get(&ShardId(shard)).is_some_and(|it| it.lacks_groups && it.confirmed > 0)
    }

    pub fn have_list(&self) -> bool {
        self.shards.values().any(|shard| shard.has_list)
    }

    pub fn is_in_force(&self, shard: ShardId) -> bool {
        self.shards.get(&shard).is_some_and(|shard| shard.confirmed > 0)
    }

    /// Picks by `hash` one of the shards that know the interests.
    pub fn pick(&self, hash: u64) -> Option<ShardId> {
        let able = || self.shards.iter().filter(|(_, shard)| shard.confirmed > 0).map(|(id, _)| *id);
        able().nth((hash as usize).checked_rem(able().count())?)
    }

    pub fn send(&mut self, shard: u8, down: Down) {
        if self.is_greeted(ShardId(shard)) {
            self.down_bytes += weight(&down);
            self.downs.push_back((ShardId(shard), down));
        }
    }

    pub fn is_crowded(&self) -> bool {
        self.down_bytes > DOWN_BYTES_MAX
    }

    pub fn poll(&mut self) -> Option<(ShardId, Down)> {
        while let Some((shard, list, left)) = self.lists.front_mut() {
            if let Some(next) = left.checked_sub(1) {
                *left = next;
                return Some((*shard, Down::Interest(list[next].clone(), true)));
            }
            self.lists.pop_front();
        }
        self.downs.pop_front().inspect(|(_, down)| self.down_bytes -= weight(down))
    }

    /// Sends changed interests, and all of them to new shards. `wants_everything`: some are not known.
    pub fn update(&mut self, routes: &mut Routes, wants_everything: bool, is_available: bool) {
        let (mut news, mut list) = (std::mem::take(&mut routes.news), None);
        let (wants_everything, is_available) =
            (wants_everything && self.is_current, is_available && self.is_current);
        if std::mem::replace(&mut self.wants_everything, wants_everything) != wants_everything {
            news.push((Interest::Everything, wants_everything));
        }
        let was_available = std::mem::replace(&mut self.is_available, is_available);
        let has_news = !news.is_empty() || self.shards.values().any(|shard| !shard.has_list);
        if !std::mem::take(&mut self.wants_sync) && !has_news && was_available == is_available {
            return;
        }
        self.sync_last += 1;
        self.incomplete_last = if wants_everything { self.sync_last } else { self.incomplete_last };
        for shard in self.shards.keys().copied().collect::<Vec<_>>() {
            let has_list =
                self.shards.get_mut(&shard).is_some_and(|it| std::mem::replace(&mut it.has_list, true));
            if has_list {
                news.iter().for_each(|(interest, exists)| {
                    self.send(shard.0, Down::Interest(interest.clone(), *exists))
                });
            } else {
                let all = || {
                    routes.all().into_iter().chain(wants_everything.then_some(Interest::Everything)).collect()
                };
                let list: &Arc<[Interest]> = list.get_or_insert_with(all);
                self.lists.push_back((shard, Arc::clone(list), list.len()));
            }
            if is_available != (has_list && was_available) {
                self.send(shard.0, Down::Available(is_available));
            }
            self.send(shard.0, Down::Sync(self.sync_last));
        }
    }

    pub fn ask_for_returns(&mut self) {
        let unasked = self.shards.iter_mut().filter(|(_, shard)| self.is_current && !shard.reports_returns);
        for (id, shard) in unasked {
            shard.reports_returns = true;
            self.down_bytes += weight(&Down::WantsReturns);
            self.downs.push_back((*id, Down::WantsReturns));
        }
    }

    /// Returns the number of an update that follows all messages so far.
    pub fn ask_for_sync(&mut self) -> u64 {
        self.wants_sync = true;
        self.sync_last + 1
    }

    pub fn sync_last(&self) -> u64 {
        self.sync_last
    }

    pub fn confirm(&mut self, shard: ShardId, number: u64) {
        if let Some(shard) = self.shards.get_mut(&shard) {
            (shard.confirmed, shard.lacks_groups) =
                (number, shard.lacks_groups && number <= self.incomplete_last);
        }
    }

    /// The last update that all shards have in force.
    pub fn confirmed(&self) -> u64 {
        self.shards.values().map(|shard| shard.confirmed).min().unwrap_or(u64::MAX)
    }
}

fn weight(down: &Down) -> usize {
    size_of::<Down>() + if let Down::Deliver { delivery, .. } = down { delivery.body.0.len() } else { 0 }
}

const DOWN_BYTES_MAX: usize = 8 << 20;

//! Event histories, kept for later queries (WAMP, advanced profile, "Event History").
//!
//! ```text
//! PUBLISH ─▶ stamp ─▶ delivered like any event ─▶ home shard of each node ─▶ log
//! get_events ─▶ meta::history ─▶ home shard of each node ─▶ merged by (stamp, publication)
//! ```
//! The realm's settings name the subscriptions that have a history. On every node, the home shard of such a
//! subscription holds it without a session. So each node gets each publication once, by the usual routes, and
//! keeps its own log; events that one node has lost still come from the others. The shard that receives the
//! PUBLISH stamps it, so all nodes agree on the order.
//!
//! Invariants: a log belongs to a topic of this shard that is marked `kept`, and the other way round; `bytes`
//! is the sum over all logs.

pub(crate) mod event;
pub mod log;
pub(crate) mod stamp;

use crate::broker::Broker;
use crate::context::{Clients, Context};
use crate::env::ShardEnv;
use crate::values::extra::{Extra, with_stamp};
use crate::values::{Published, RealmIndex};
use base::ids::RouteKind;
use base::uri::is_reserved;
pub(crate) use event::{Event, Key};
use log::Log;
pub(crate) use log::{Filter, Selection};
use model::history::History;
use model::metrics::Counter;
use stamp::Stamps;
use std::collections::BTreeMap;

#[cfg(test)]
pub(crate) use log::tests as test_events;

/// How many logs are checked for old events whenever an event is stored.
const SWEEP_LOGS: usize = 2;
/// How many events of discarded logs are removed at a time, and the cost of each.
const DROP_SLICE: usize = 256;
const DROP_NS: usize = 250;

#[derive(Debug, Default)]
pub struct Histories {
    /// By topic index.
    logs: BTreeMap<u32, Log>,
    bytes: usize,
    /// Logs of histories that the realm no longer has; their events are freed in later turns.
    discarded: Vec<Log>,
    /// Where the sweep for old events continues.
    swept: u32,
    stamps: Stamps,
}

impl Histories {
    pub fn len(&self) -> usize {
        self.logs.len()
    }

    pub fn events(&self) -> usize {
        self.logs.values().map(Log::len).sum()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes a log and updates the total.
    fn change<T>(&mut self, topic: u32, change: impl FnOnce(&mut Log, usize) -> T) -> Option<T> {
        let log = self.logs.get_mut(&topic)?;
        let others = self.bytes - log.bytes();
        let changed = change(log, others);
        self.bytes = others + log.bytes();
        Some(changed)
    }

    fn put(&mut self, topic: u32, event: Event, now_ms: u64, bytes_max: usize) -> bool {
        let room = |others: usize| bytes_max.saturating_sub(others);
        let kept = self.change(topic, |log, others| log.put(event, now_ms, room(others)));
        for _ in 0..SWEEP_LOGS.min(self.logs.len()) {
            let next = self.logs.range(self.swept..).next().or_else(|| self.logs.first_key_value());
            let Some(topic) = next.map(|(topic, _)| *topic) else { break };
            self.change(topic, |log, _| log.trim(now_ms, usize::MAX));
            self.swept = topic + 1;
        }
        kept.unwrap_or(false)
    }

    pub fn has_discarded(&self) -> bool {
        !self.discarded.is_empty()
    }

    pub fn free_discarded(&mut self, env: &mut ShardEnv) {
        while !env.budget.is_spent()
            && let Some(log) = self.discarded.last_mut()
        {
            if log.free_some(DROP_SLICE) {
                self.discarded.pop();
            }
            env.budget.spend(DROP_SLICE * DROP_NS);
        }
    }

    /// Keeps this shard's clock ahead of a stamp that it has seen.
    #[inline]
    pub(super) fn follow(&mut self, env: &ShardEnv, stamp: u64) {
        self.stamps.follow(stamp, env.unix_ms());
    }

    /// Adds a stamp to the packed details of a publication that some node stores.
    #[cold]
    pub(super) fn stamp(&mut self, env: &ShardEnv, extra: &[u8]) -> Vec<u8> {
        with_stamp(extra, self.stamps.next(env.unix_ms()))
    }

    /// Stores a publication in the histories of `topics`, unless it is for certain session ids: no later
    /// session has one of these (WAMP, advanced profile, "Event History", Security Aspects).
    #[cold]
    pub(super) fn keep(&mut self, env: &mut ShardEnv, topics: &[u32], published: &Published<'_>) {
        let Some(extra) = Extra::parse(published.extra) else { return };
        if extra.is_for_sessions() || is_reserved(published.topic) {
            return;
        }
        let now_ms = env.unix_ms();
        // The shard that received it may not have known of the history yet.
        let stamp = extra.stamp.unwrap_or_else(|| self.stamps.next(now_ms));
        let bytes_max = env.config.limits.history_memory_max as usize / env.config.shards;
        let is_short = published.payload.bytes_len() <= env.config.limits.history_event_max as usize;
        for topic in topics {
            if !self.logs.contains_key(topic) {
                continue;
            }
            let event = Event::of(published, stamp);
            let kept = is_short && self.put(*topic, event, now_ms, bytes_max);
            env.metrics.count(if kept { Counter::EventsKept } else { Counter::HistoryRefused });
        }
    }
}

impl Broker {
    /// Creates and discards histories so that this shard has those of the realm's settings whose home it is.
    pub fn keep_histories(&mut self, cx: &mut Context<impl Clients>, realm: RealmIndex) {
        let settings = cx.routes.realms[realm].settings.as_ref();
        let wanted: Vec<History> = settings.map_or_else(Vec::new, |settings| settings.histories.clone());
        let home = |history: &History| cx.routes.home(realm, RouteKind::Topic, history.policy, &history.uri);
        let mine: Vec<History> = wanted.into_iter().filter(|history| home(history) == cx.env.me).collect();
        for topic in std::mem::take(&mut cx.routes.realms[realm].kept) {
            let state = &mut self.table.topics[topic as usize];
            if !mine.iter().any(|history| history.policy == state.policy && *history.uri == *state.uri) {
                state.kept = false;
                let log = self.histories.logs.remove(&topic);
                self.histories.bytes -= log.as_ref().map_or(0, Log::bytes);
                self.histories.discarded.extend(log);
                self.drop_topic_if_unused(cx, topic);
            }
        }
        let kept = mine.into_iter().map(|history| self.keep_history(cx, realm, history)).collect();
        cx.routes.changing(realm).kept = kept;
    }

    /// Creates or updates a history and returns its topic.
    fn keep_history(&mut self, cx: &mut Context<impl Clients>, realm: RealmIndex, bounds: History) -> u32 {
        let topic = match cx.routes.realms[realm].topics.get(bounds.policy, &bounds.uri) {
            Some(topic) => *topic,
            None => self.new_topic(cx, realm, bounds.policy, &bounds.uri),
        };
        let state = &mut self.table.topics[topic as usize];
        (state.kept, state.is_first) = (true, false);
        let log = self.histories.logs.entry(topic);
        log.or_insert_with(|| Log::new(bounds.clone(), &cx.env.hasher)).bounds.clone_from(&bounds);
        self.histories.change(topic, |log, _| log.trim(cx.env.unix_ms(), usize::MAX));
        topic
    }

    /// The log of a subscription, if this shard keeps its history.
    pub(crate) fn log_of(&self, realm: RealmIndex, id: u64) -> Option<&Log> {
        self.histories.logs.get(&self.table.index_of(realm, id)?)
    }

    /// Starts a search in the history of a subscription. `bounds`: number of events, and their bytes.
    pub(crate) fn select_events(
        &mut self,
        env: &ShardEnv,
        (realm, id): (RealmIndex, u64),
        filter: Filter,
        bounds: (usize, usize),
    ) -> Option<Selection> {
        let (topic, now_ms) = (self.table.index_of(realm, id)?, env.unix_ms());
        self.histories.change(topic, |log, _| {
            log.trim(now_ms, usize::MAX);
            log.begin(filter, bounds, now_ms)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::ids::Match;
    use foldhash::fast::RandomState;

    #[test]
    fn storing_an_event_sweeps_other_logs() {
        let mut histories = Histories::default();
        let bounds = History { age_max_ms: 100, ..History::of(Match::Exact, "a") };
        for topic in 0..5 {
            histories.logs.insert(topic, Log::new(bounds.clone(), &RandomState::default()));
        }
        for topic in 0..4 {
            assert!(histories.put(topic, test_events::event(1, u64::from(topic), "a"), 1, usize::MAX));
        }
        assert_eq!(histories.events(), 4);
        for n in 10..13 {
            assert!(histories.put(4, test_events::event(200, n, "a"), 200, usize::MAX));
        }
        assert_eq!(histories.events(), 3);
        assert_eq!(histories.bytes(), histories.logs[&4].bytes());
    }
}

//! Values that another node has retained before it knew of a subscription. They have no live copy for this
//! subscriber, and reach the home shard through the store after it was searched.
//!
//! ```text
//! the store ─▶ home shard ─▶ each shard with subscribers ─ LIVE_LEAD ─▶ replays that lack the value
//! ```
//! The store brings the values that do have a live copy too, and sometimes sooner. So each value waits
//! briefly, and is dropped if its live copy has come.

use crate::broker::kept::Kept;
use crate::broker::replay::{Key, OwnedEvent, Replay, Replays, Seen};
use crate::broker::{Broker, Table};
use crate::context::{Clients, Context};
use crate::mesh::{Item, RetainedItem};
use crate::values::extra::Extra;
use crate::values::{Published, RealmIndex};
use base::ids::ShardId;
use identity::Slot;
use std::time::{Duration, Instant};

/// How long a publication of another node may take to arrive, even through both stores.
pub(super) const LATE_TIME: Duration = Duration::from_secs(10);
/// How long a late value waits for its live copy.
const LIVE_LEAD: Duration = Duration::from_millis(100);
/// Cost of ending a lingering replay, or of offering it a value.
const REPLAY_NS: usize = 300;

#[derive(Debug)]
pub(super) struct Late {
    due: Instant,
    event: OwnedEvent,
    /// The replays that lack it, each with its number.
    replays: Vec<(Key, u64)>,
}

impl Replays {
    /// Whether this shard must [pass on](Replays::pass_late) the values that other nodes retain.
    pub fn expects_late(&self, now: Instant) -> bool {
        self.asked_until.is_some_and(|until| now < until)
    }

    /// Passes a value that another node has retained on to the shards with subscribers. `except` is a
    /// session that must not get it, or 0.
    pub fn pass_late(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        late: &Published<'_>,
        except: u64,
    ) {
        let Some(at) = cx.routes.any_topic(&mut cx.env, realm, late.topic, &mut 0) else { return };
        for shard in cx.routes.cache.at(at).shards.iter() {
            let (realm, batch) = (cx.routes.realms[realm].id, cx.env.mesh(shard));
            let published = late.put(batch);
            batch.push(Item::Retained(RetainedItem::Late { realm, published, except }));
        }
        self.take_late(cx, (realm, cx.env.me), late, except);
    }

    /// Keeps a late value for the replays that are past its topic.
    pub(super) fn take_late(
        &mut self,
        cx: &Context<impl Clients>,
        (realm, home): (RealmIndex, ShardId),
        late: &Published<'_>,
        except: u64,
    ) {
        if Extra::parse(late.extra).is_none_or(|extra| extra.is_restricted()) {
            return;
        }
        let lacks = |replay: &Replay| {
            let is_past = replay.missing.iter().next() == Some(home) && *late.topic <= *replay.after;
            // No event stands for a topic that was cleared.
            let can_take = replay.held.is_none() || late.publication != 0;
            (is_past || !replay.missing.contains(home)) && can_take && replay.lacks(cx, late)
        };
        let mut replays = Vec::new();
        cx.routes.realms[realm].topics.for_each_match(late.topic, |_, _, &index| {
            let all = self.all.range((index, Slot(0))..=(index, Slot::NONE));
            replays
                .extend(all.filter(|(_, replay)| lacks(replay)).map(|(key, replay)| (*key, replay.number)));
        });
        if !replays.is_empty() {
            let event = (late.topic.into(), Kept::of(late, except, None));
            self.late.push_back(Late { due: cx.env.now + LIVE_LEAD, event, replays });
        }
    }

    fn send_late(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, late: Late) {
        let (topic, kept) = late.event;
        cx.env.budget.spend(late.replays.len() * REPLAY_NS);
        let is_sharded = Extra::parse(&kept.extra).is_some_and(|extra| extra.resource_key.is_some());
        for (key @ (index, slot), number) in late.replays {
            let Some(replay) = self.all.get_mut(&key).filter(|it| it.number == number) else { continue };
            // A subscriber with a node key cannot tell a missed event from one for another key.
            if table.subscriber(slot).session == kept.except
                || is_sharded && !table.topics[index as usize].keys.is_empty()
            {
                continue;
            }
            replay.held.iter_mut().for_each(|held| held.forget_found(&topic));
            self.send_retained(cx, table, key, &kept.published(&topic), Seen::Late);
        }
    }
}

impl Broker {
    /// When [`Broker::replay_timeout`] must be called next.
    #[inline]
    pub fn replay_deadline(&self) -> Option<Instant> {
        let Replays { late, lingering, .. } = &self.replays;
        if self.replays.is_empty() && late.is_empty() {
            return None;
        }
        late.front().map(|late| late.due).into_iter().chain(lingering.earliest()).min()
    }

    /// Sends the late values that are due and ends lingering replays, within the turn's budget.
    pub fn replay_timeout(&mut self, cx: &mut Context<impl Clients>) {
        let (replays, now) = (&mut self.replays, cx.env.now);
        loop {
            if replays.late.front().is_some_and(|late| late.due <= now)
                && let Some(late) = replays.late.pop_front()
            {
                replays.send_late(cx, &mut self.table, late);
            } else if let Some((key, ())) = replays.lingering.pop_due(now) {
                replays.remove_replay(&mut self.table, key);
                cx.env.budget.spend(REPLAY_NS);
            } else {
                break;
            }
            if cx.env.budget.is_spent() {
                break;
            }
        }
    }
}

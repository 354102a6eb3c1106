//! Brings retained events from publishers and from the control plane to their home shard.

use crate::broker::Broker;
use crate::broker::kept::{Kept, NO_BYTES, unpack};
use crate::broker::pieces::{piece_id, read_piece};
use crate::broker::retained::{Backdating, Bounds, Origin, Retention};
use crate::broker::storing::TopicUpdate;
use crate::context::{Clients, Context};
use crate::mesh::{Batch, Item, RetainTerms, RetainedItem};
use crate::uplink::{Key, Waiting};
use crate::values::{Published, RealmIndex};
use base::ids::{Match, RealmId, RouteKind, ShardId};
use codec::wamp::Serializer;
use model::metrics::Counter;
use model::uplink::{Request, RetainedTopic};
use std::sync::Arc;
use std::time::Duration;

/// Cost of applying a topic from the control plane, besides a nanosecond per byte, and of checking one.
const TAKE_NS: usize = 1_000;
const LOOK_NS: usize = 50;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl Broker {
    /// Handles a message of another shard about retained events.
    pub(crate) fn retained_item(
        &mut self,
        cx: &mut Context<impl Clients>,
        from: ShardId,
        batch: &Batch,
        item: &RetainedItem,
    ) {
        match item {
            RetainedItem::Retain { realm, published, terms } => {
                let realm = cx.routes.realm_of(*realm);
                self.retain_here(cx, from, realm, &Published::read(batch, published), *terms);
            }
            &RetainedItem::Stored { publication, refusal } => {
                let waiting = Waiting { shard: cx.env.me, publication };
                self.report_stored(cx, waiting, refusal.map(|refusal| batch.text(refusal)));
            }
            _ => {
                self.replays.replay_item(cx, &mut self.table, from, batch, item);
                self.continue_replays(cx);
            }
        }
    }

    /// Sends a publication of this node to the home shard of its topic. `except` is a session that must not
    /// get it, or 0. `is_awaited`: the publisher waits until the event is stored.
    pub fn retain(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        published: &Published<'_>,
        Retention { ttl, backdating }: Retention,
        except: u64,
        is_awaited: bool,
    ) {
        let ttl = ttl.unwrap_or(cx.env.config.limits.retained_ttl);
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        let Backdating { latest_ms, ticks } =
            backdating.unwrap_or(Backdating { latest_ms: u64::MAX, ticks: 0 });
        let published_ms = cx.env.unix_ms().min(latest_ms);
        let terms = RetainTerms { except, published_ms, backdated_ticks: ticks, ttl_ms, is_awaited };
        let home = cx.routes.home(realm, RouteKind::Topic, Match::Exact, published.topic);
        if home == cx.env.me {
            return self.retain_here(cx, home, realm, published, terms);
        }
        let (realm, batch) = (cx.routes.realms[realm].id, cx.env.mesh(home));
        let published = published.put(batch);
        batch.push(Item::Retained(RetainedItem::Retain { realm, published, terms }));
    }

    /// Retains an event of a publisher on `shard`, as the home shard of its topic.
    fn retain_here(
        &mut self,
        cx: &mut Context<impl Clients>,
        shard: ShardId,
        realm: RealmIndex,
        published: &Published<'_>,
        RetainTerms { except, published_ms, backdated_ticks, ttl_ms, is_awaited }: RetainTerms,
    ) {
        let origin = Origin { shard, published_ms, backdated_ticks };
        if !is_awaited && self.retained.has_overtaken((realm, published.topic), origin) {
            return;
        }
        let until = (ttl_ms > 0).then(|| cx.env.now.checked_add(Duration::from_millis(ttl_ms))).flatten();
        let mut kept = Kept::of(published, except, until);
        if kept.clears() {
            kept.until = Some(cx.env.now);
        }
        let (now, bounds) = (cx.env.now, Bounds::of(&cx.env));
        let mut waiting =
            is_awaited.then_some(Waiting { shard: origin.shard, publication: published.publication });
        if let Some(waiting) = waiting.take_if(|_| !self.retained.storing.has_room()) {
            self.report_stored(cx, waiting, Some("too many events wait for the store"));
        }
        match self.retained.put((realm, published.topic), (kept, origin), waiting, now, bounds) {
            Ok(()) => cx.env.metrics.count(Counter::EventsRetained),
            Err(reason) => {
                // Most publishers ask for no answer, and some protocols have none for this.
                if self.retained.warned_at.is_none_or(|at| at + WARNING_INTERVAL <= now) {
                    self.retained.warned_at = Some(now);
                    tracing::warn!(topic = published.topic, "an event is not retained: {reason}");
                }
                cx.env.metrics.count(Counter::RetainedRefused);
                waiting.into_iter().for_each(|waiting| self.report_stored(cx, waiting, Some(reason)));
            }
        }
    }

    pub fn take_retained(&mut self, cx: &mut Context<impl Clients>, topics: Arc<[RetainedTopic]>) {
        self.retained.arrivals.push_back((topics, 0));
        self.take_arrivals(cx);
    }

    /// Applies updates from the control plane, then looks for unconfirmed topics, within the budget.
    pub fn take_arrivals(&mut self, cx: &mut Context<impl Clients>) {
        while !cx.env.budget.is_spent()
            && let Some((topics, taken)) = self.retained.arrivals.pop_front()
        {
            let Some(topic) = topics.get(taken) else { continue };
            cx.env.budget.spend(TAKE_NS + topic.bytes.len());
            self.take_topic(cx, topic);
            self.retained.arrivals.push_front((topics, taken + 1));
        }
        if !cx.env.budget.is_spent() && self.retained.resend_from.is_some() {
            let steps = cx.env.budget.steps(LOOK_NS);
            self.retained.queue_unconfirmed(steps);
            cx.env.budget.spend(steps * LOOK_NS);
        }
    }

    fn take_topic(&mut self, cx: &mut Context<impl Clients>, stored: &RetainedTopic) {
        let (realm, pieces) = (cx.routes.realm_of(stored.realm), &mut self.retained.pieces);
        let id = piece_id(&stored.topic);
        let (topic, bytes) = match id.map(|id| (id, read_piece(&stored.bytes))) {
            None => (&*stored.topic, &*stored.bytes),
            Some((_, Some(piece))) => piece,
            Some((id, None)) => return pieces.remove(id),
        };
        if cx.routes.home(realm, RouteKind::Topic, Match::Exact, topic) != cx.env.me {
            return;
        }
        let key = (realm, topic.into());
        let may_be_whole = match id {
            // Old and new pieces of a topic are there together for a moment.
            Some(id) => pieces.add(&key, id, bytes, cx.env.now, 2 * Bounds::of(&cx.env).bytes),
            None if pieces.follow(&key, bytes) => true,
            None => return self.take_events(cx, &key, bytes, stored.age_ms),
        };
        if may_be_whole && let Some(packed) = pieces.whole(&key) {
            self.take_events(cx, &key, &packed, stored.age_ms);
        }
    }

    fn take_events(&mut self, cx: &mut Context<impl Clients>, key: &Key, packed: &[u8], age_ms: u64) {
        if self.retained.is_outdated_echo(key, packed) {
            return;
        }
        let ((realm, topic), now, bounds) = (key, cx.env.now, Bounds::of(&cx.env));
        let before =
            self.replays.expects_late(now).then(|| self.retained.latest(key, now).map(|it| it.publication));
        let events = if packed.is_empty() { Some(Vec::new()) } else { unpack(packed, age_ms, now) };
        if !events.is_some_and(|events| self.retained.replace(*realm, topic, events, bounds)) {
            cx.env.metrics.count(Counter::RetainedRefused);
        }
        let Some(before) = before else { return };
        let latest = self.retained.latest(key, now);
        if latest.map(|kept| kept.publication) != before {
            let cleared = Published::new(topic, 0, &[], Serializer::MsgPack, NO_BYTES);
            let (late, except) = latest.map_or((cleared, 0), |kept| (kept.published(topic), kept.except));
            self.replays.pass_late(cx, *realm, &late, except);
        }
    }

    pub(crate) fn next_retained_update(&mut self, cx: &mut Context<impl Clients>) -> Option<Request> {
        let unix_ms = cx.env.unix_ms();
        let TopicUpdate { realm, topic, events, age_ms, ttl_ms, number } =
            self.retained.next_update(&mut cx.env.control, cx.env.now, unix_ms)?;
        let realm: RealmId = cx.routes.realms[realm].id;
        let topic = Box::new(RetainedTopic { realm, topic: topic.into(), age_ms, bytes: events });
        Some(Request::Store { id: number, topic, published_ms: Some(unix_ms.saturating_sub(age_ms)), ttl_ms })
    }
}

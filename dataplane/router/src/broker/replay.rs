//! Delivery of retained events to new subscribers (WAMP, advanced profile, "Event Retention").
//!
//! ```text
//! SUBSCRIBED ─▶ ask the home shards ─▶ sync with all shards ─▶ retained events ─▶ events published meanwhile
//! ```
//! From SUBSCRIBED on, live events for the subscription are held back until the retained ones are delivered.
//! When a retained event arrives from its home shard, older live events, or its own live copy, may still be
//! on their way from other shards. So every shard is asked to answer one more message, which arrives behind
//! them. An event that came both ways is delivered once, as a live one in its place. Copies from other nodes
//! may arrive even later: for a while they are recognised by their publication id and dropped.

use crate::broker::Broker;
use crate::broker::kept::{Kept, Recipient};
use crate::broker::scans::{ReplayId, Scan};
use crate::context::{Clients, Context, Tell};
use crate::env::IdMap;
use crate::mesh::{Item, Owner};
use crate::values::extra::Extra;
use crate::values::{Event, Published};
use base::ids::{Match, RouteKind, ShardId, ShardSet};
use foldhash::fast::RandomState;
use identity::Slot;
use model::metrics::Counter;
use std::time::{Duration, Instant};

/// Limit on the bytes held back for one session; further events are dropped.
const HELD_BYTES_MAX: usize = 1 << 23;
/// How long copies of replayed events may still arrive from other nodes.
const LATE_COPY_TIME: Duration = Duration::from_secs(10);
/// Memory of a held event besides its bytes.
const HELD_EVENT_BYTES: usize = 64;

#[derive(Debug)]
pub(super) struct Held {
    holds: IdMap<Hold>,
    bytes: usize,
}

/// A subscription whose retained events are not all delivered yet, or were just delivered.
#[derive(Debug, Default)]
struct Hold {
    token: u64,
    /// Shards that have not answered.
    missing: ShardSet,
    /// The home shards have answered; now all shards are asked to sync.
    is_syncing: bool,
    /// Publications of this shard that were delivered at once.
    replayed: Vec<u64>,
    /// Retained events, then the live events published since.
    retained: Vec<HeldEvent>,
    events: Vec<HeldEvent>,
    /// Set after delivery: publication ids of replayed events, whose late copies are dropped until this time.
    recent: Option<(Instant, Vec<u64>)>,
}

#[derive(Debug)]
struct HeldEvent {
    topic: Box<str>,
    kept: Kept,
}

impl HeldEvent {
    fn of(published: &Published<'_>) -> Self {
        Self { topic: published.topic.into(), kept: Kept::of(published, 0, None) }
    }
}

/// Memory that an event takes while it is held back.
fn hold_bytes(published: &Published<'_>) -> usize {
    HELD_EVENT_BYTES + published.topic.len() + published.extra.len() + published.payload.bytes_len()
}

impl Held {
    pub fn new(hasher: &RandomState) -> Self {
        Self { holds: IdMap::with_hasher(hasher.clone()), bytes: 0 }
    }

    fn get(&mut self, subscription: u64, token: u64) -> Option<&mut Hold> {
        self.holds.get_mut(&subscription).filter(|hold| hold.token == token)
    }

    fn remove(&mut self, subscription: u64) -> Option<Hold> {
        let hold = self.holds.remove(&subscription)?;
        let bytes = |event: &HeldEvent| hold_bytes(&published(&event.topic, &event.kept));
        self.bytes -= hold.retained.iter().chain(&hold.events).map(bytes).sum::<usize>();
        if let Some((_, replayed)) = &hold.recent {
            self.bytes -= replayed.len() * HELD_EVENT_BYTES;
        }
        Some(hold)
    }
}

impl Broker {
    /// Delivers the retained events of a topic to a session that was just sent SUBSCRIBED.
    pub(super) fn replay_retained(&mut self, cx: &mut Context<impl Clients>, slot: Slot, index: u32) {
        let (me, others) = (cx.env.me, cx.env.others());
        let topic = &self.topics[index as usize];
        let (subscription, realm, policy, uri) = (topic.id, topic.realm, topic.policy, topic.uri.clone());
        let homes = match policy {
            Match::Exact => ShardSet::EMPTY.with(cx.routes.home(realm, RouteKind::Topic, policy, &uri)),
            Match::Prefix | Match::Wildcard => others.with(me),
        };
        let subscriber = self.subscriber(slot);
        let (owner, who) = (Owner { shard: me, slot, session: subscriber.session }, subscriber.who.clone());
        let others = homes.without(me);
        let (mut missing, mut scanned) = (others, None);
        if homes.contains(me) {
            let to = Recipient { session: owner.session, user: who.name(), authrole: &who.authrole };
            let mut scan = Scan::new((realm, policy, &uri), &to);
            let (found, done) = self.scan_slice(cx, &mut scan);
            if done {
                // Everything published before these was already delivered here.
                for (topic, kept) in &found {
                    self.send_kept(cx, slot, index, topic, kept, true);
                }
                let publications = found.iter().map(|(_, kept)| kept.publication).collect();
                self.remember_replayed(cx, slot, index, publications);
            } else {
                missing = homes;
                scanned = Some((scan, found));
            }
        }
        if missing.is_empty() {
            return;
        }
        let token = cx.env.token();
        let held = &mut self.subscriber(slot).held;
        let is_new = !held.holds.contains_key(&subscription);
        let hold = held.holds.entry(subscription).or_default();
        (hold.token, hold.missing, hold.is_syncing) = (token, missing, false);
        if let Some((_, replayed)) = hold.recent.take() {
            // Replayed events of this shard; they are remembered together with the new ones.
            held.bytes -= replayed.len() * HELD_EVENT_BYTES;
            hold.replayed = replayed;
        }
        self.topics[index as usize].holding += u32::from(is_new);
        if let Some((scan, found)) = scanned {
            let replay = (owner, token, subscription);
            self.send_found(cx, replay, &found);
            self.queue_scan(cx, replay, scan, false);
        }
        let realm = cx.routes.realms[realm].id;
        for shard in others.iter() {
            let batch = cx.env.mesh(shard);
            let uri = batch.put(uri.as_bytes());
            let authid = batch.put(who.authid.as_bytes());
            let authrole = batch.put(who.authrole.as_bytes());
            batch.push(Item::RetainedAsk {
                owner,
                token,
                subscription,
                realm,
                policy,
                uri,
                authid,
                is_stored: who.name().is_stored,
                authrole,
                page: None,
            });
        }
    }

    /// Receives a retained event from its home shard.
    pub(crate) fn receive_retained(
        &mut self,
        cx: &mut Context<impl Clients>,
        (owner, token, subscription): ReplayId,
        published: &Published<'_>,
    ) {
        let Some(subscriber) = self.subscriber_of(owner) else { return };
        let fits = subscriber.held.bytes + hold_bytes(published) <= HELD_BYTES_MAX;
        let Some(hold) = subscriber.held.get(subscription, token) else {
            return self.take_paged(cx, (owner, token, subscription), published);
        };
        if fits {
            hold.retained.push(HeldEvent::of(published));
            subscriber.held.bytes += hold_bytes(published);
        } else {
            cx.env.metrics.count(Counter::DroppedSlow);
            cx.tell(owner.slot, Tell::Missed(1));
        }
    }

    /// A shard has sent all its retained events or answered the sync. The last answer starts delivery.
    pub(crate) fn retained_answered(
        &mut self,
        cx: &mut Context<impl Clients>,
        (owner, token, subscription): ReplayId,
        from: ShardId,
    ) {
        let others = cx.env.others();
        let Some(subscriber) = self.subscriber_of(owner) else { return };
        let Some(hold) = subscriber.held.get(subscription, token) else { return };
        hold.missing = hold.missing.without(from);
        if !hold.missing.is_empty() {
            return;
        }
        if !hold.is_syncing && !others.is_empty() {
            (hold.missing, hold.is_syncing) = (others, true);
            for shard in others.iter() {
                cx.env.mesh(shard).push(Item::RetainedSync { owner, token, subscription });
            }
            return;
        }
        let hold = subscriber.held.remove(subscription).unwrap_or_default();
        let Some(index) = subscriber.subscriptions.get(&subscription).map(|held| held.topic) else { return };
        self.topics[index as usize].holding -= 1;
        let Hold { mut replayed, retained, events, .. } = hold;
        for HeldEvent { topic, kept } in &retained {
            if !events.iter().any(|live| live.kept.publication == kept.publication) {
                self.send_kept(cx, owner.slot, index, topic, kept, true);
                replayed.push(kept.publication);
            }
        }
        for HeldEvent { topic, kept } in &events {
            if !replayed.contains(&kept.publication) {
                self.send_kept(cx, owner.slot, index, topic, kept, false);
            }
        }
        self.remember_replayed(cx, owner.slot, index, replayed);
    }

    /// Remembers events delivered as retained ones, since live copies may still arrive from other nodes.
    fn remember_replayed(&mut self, cx: &Context<impl Clients>, slot: Slot, index: u32, replayed: Vec<u64>) {
        if replayed.is_empty() || cx.env.nodes.live().is_empty() {
            return;
        }
        let subscription = self.topics[index as usize].id;
        let held = &mut self.subscriber(slot).held;
        let bytes = replayed.len() * HELD_EVENT_BYTES;
        if held.bytes + bytes > HELD_BYTES_MAX || held.holds.contains_key(&subscription) {
            return;
        }
        held.bytes += bytes;
        let recent = Some((cx.env.now + LATE_COPY_TIME, replayed));
        held.holds.insert(subscription, Hold { recent, ..Hold::default() });
        self.topics[index as usize].holding += 1;
    }

    /// Sends a stored event to one subscriber of a topic.
    fn send_kept(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        index: u32,
        topic: &str,
        kept: &Kept,
        retained: bool,
    ) {
        if !self.may_get(cx, slot, index, topic) {
            return;
        }
        let state = &self.topics[index as usize];
        let Some(extra) = Extra::parse(&kept.extra) else { return };
        let event = Event {
            subscription: state.id,
            publication: kept.publication,
            topic: (state.policy != Match::Exact).then_some(topic),
            extra: Some(&extra),
            retained,
            from: kept.serializer,
            payload: kept.payload(),
            encoded: None,
        };
        cx.clients.event(&mut cx.env, &event, &[slot], Slot::NONE);
    }

    /// Holds an event back if the subscriber still waits for retained ones, or drops it if it was among them.
    /// Returns false if it is to be delivered now.
    #[cold]
    pub(super) fn hold_back(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        index: u32,
        published: &Published<'_>,
    ) -> bool {
        let subscription = self.topics[index as usize].id;
        let held = &mut self.subscriber(slot).held;
        let Some(hold) = held.holds.get_mut(&subscription) else { return false };
        if let Some((until, replayed)) = &hold.recent {
            if *until > cx.env.now {
                return replayed.contains(&published.publication);
            }
            held.remove(subscription);
            self.topics[index as usize].holding -= 1;
            return false;
        }
        if held.bytes + hold_bytes(published) <= HELD_BYTES_MAX {
            hold.events.push(HeldEvent::of(published));
            held.bytes += hold_bytes(published);
        } else {
            cx.env.metrics.count(Counter::DroppedSlow);
            cx.tell(slot, Tell::Missed(1));
        }
        true
    }

    /// Drops everything held back for a subscriber that leaves a topic.
    pub(super) fn forget_held(&mut self, slot: Slot, index: u32) {
        let topic = &mut self.topics[index as usize];
        if topic.holding > 0
            && let Some(subscriber) = self.subscribers.get_mut(slot)
            && subscriber.held.remove(topic.id).is_some()
        {
            topic.holding -= 1;
        }
    }
}

pub(super) fn published<'a>(topic: &'a str, kept: &'a Kept) -> Published<'a> {
    Published::new(topic, kept.publication, &kept.extra, kept.serializer, kept.payload())
}

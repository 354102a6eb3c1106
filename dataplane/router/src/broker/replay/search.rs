//! The home shard's part of a replay: it searches its retained events in slices, because a pattern with an
//! empty first component may match any topic.
//!
//! Events retained during a search may be missed; the subscriber, already subscribed, gets them as live ones.

use crate::broker::Table;
use crate::broker::kept::{Kept, Recipient};
use crate::broker::replay::{LATE_TIME, Replays};
use crate::broker::retained::Retained;
use crate::context::{Clients, Context};
use crate::env::ShardEnv;
use crate::mesh::{Batch, Item, ReplayId, RetainedItem};
use crate::values::{Published, RealmIndex};
use base::ids::{Match, RouteKind, ShardId};
use identity::UserName;
use model::metrics::Counter;

/// Limits of a search that is not paged; the rest is left out.
const EVENTS_MAX: usize = 10_000;
const BYTES_MAX: usize = 1 << 22;
/// Limits of one slice: topics checked and bytes found; the last event may exceed the latter.
const SLICE_TOPICS_MAX: usize = 1_024;
const SLICE_BYTES_MAX: usize = 1 << 18;
/// Limits of a slice that is a page, far below those of a client's queue.
const PAGE_EVENTS_MAX: usize = 256;
const PAGE_BYTES_MAX: usize = 32 << 10;
/// Cost of checking a topic, and of copying its events.
const TOPIC_NS: usize = 150;
const BYTES_PER_NS: usize = 2;
/// Limit on searches that continue in later turns; beyond it a search ends after its first slice.
const SEARCHES_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) struct Search {
    id: ReplayId,
    pattern: (RealmIndex, Match, Box<str>),
    /// Authid, whether it is a stored user's, and authrole.
    who: (Box<str>, bool, Box<str>),
    /// The last topic checked; empty at the start and at the end.
    after: Box<str>,
    /// It ends after one slice, and the subscriber asks for the next.
    is_page: bool,
    /// Events and bytes found so far.
    total: (usize, usize),
}

impl Search {
    fn new(
        id: ReplayId,
        pattern: (RealmIndex, Match, &str),
        who: (&str, bool, &str),
        page: Option<&str>,
    ) -> Self {
        let (pattern, who) = ((pattern.0, pattern.1, pattern.2.into()), (who.0.into(), who.1, who.2.into()));
        Self {
            id,
            pattern,
            who,
            after: page.unwrap_or_default().into(),
            is_page: page.is_some(),
            total: (0, 0),
        }
    }

    /// Returns the events of the next slice.
    fn slice(&mut self, retained: &Retained, env: &mut ShardEnv) -> Vec<(String, Kept)> {
        let ((realm, policy, uri), (authid, is_stored, authrole)) = (&self.pattern, &self.who);
        let user = UserName { authid, is_stored: *is_stored };
        let who = Recipient { session: self.id.owner.session, user, authrole };
        let after = std::mem::take(&mut self.after);
        let after = (!after.is_empty()).then_some(&*after);
        let (mut found, mut checked, mut slice_bytes) = (Vec::new(), 0, 0);
        for (topic, kept) in retained.matching((*realm, *policy, uri), after, &who, env.now) {
            checked += 1;
            if let Some(kept) = kept {
                let bytes = kept.payload().bytes_len();
                slice_bytes += bytes + topic.len() + kept.extra.len();
                self.total = (self.total.0 + 1, self.total.1 + bytes);
                if !self.is_page && (self.total.0 > EVENTS_MAX || self.total.1 > BYTES_MAX) {
                    env.metrics.count(Counter::LimitReached);
                    break;
                }
                found.push((topic.to_owned(), kept.clone()));
            }
            let is_full = self.is_page && (found.len() >= PAGE_EVENTS_MAX || slice_bytes > PAGE_BYTES_MAX);
            if is_full || checked >= SLICE_TOPICS_MAX || slice_bytes > SLICE_BYTES_MAX {
                self.after = topic.into();
                break;
            }
        }
        env.budget.spend((1 + checked) * TOPIC_NS + slice_bytes / BYTES_PER_NS);
        found
    }
}

impl Replays {
    /// Handles a message of another shard about a replay.
    pub fn replay_item(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        retained: &Retained,
        from: ShardId,
        batch: &Batch,
        item: &RetainedItem,
    ) {
        match *item {
            RetainedItem::Ask { id, route, authid, is_stored, authrole, page } => {
                let pattern = (cx.routes.realm_of(route.realm), route.policy, batch.text(route.uri));
                let who = (batch.text(authid), is_stored, batch.text(authrole));
                let search = Search::new(id, pattern, who, page.map(|after| batch.text(after)));
                // Each page leads to the next, so pages wait for the turn's budget.
                match page {
                    Some(_) => self.searches.push_back(search),
                    None => self.run_slice(cx, table, retained, search, true),
                }
            }
            RetainedItem::Found { id, ref published } => {
                self.take_found(cx, table, id, &Published::read(batch, published), false)
            }
            RetainedItem::Sync { id } => self.end_search(cx, table, id, ""),
            RetainedItem::End { id, after } => self.home_answered(cx, table, id, from, batch.text(after)),
            RetainedItem::Late { realm, ref published } => {
                let realm = cx.routes.realm_of(realm);
                self.take_late(cx, table, (realm, from), &Published::read(batch, published));
            }
            RetainedItem::Retain { .. } | RetainedItem::Stored { .. } => {}
        }
    }

    /// Sends the subscriber the events of one slice. Then queues the rest of the search, or reports its end.
    pub(super) fn run_slice(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        retained: &Retained,
        mut search: Search,
        is_immediate: bool,
    ) {
        let (found, id) = (search.slice(retained, &mut cx.env), search.id);
        for published in found.iter().map(|(topic, kept)| kept.published(topic)) {
            if id.owner.shard == cx.env.me {
                self.take_found(cx, table, id, &published, is_immediate && search.after.is_empty());
            } else {
                let batch = cx.env.mesh(id.owner.shard);
                let published = published.put(batch);
                batch.push(Item::Retained(RetainedItem::Found { id, published }));
            }
        }
        if search.is_page {
            self.asked_until = Some(cx.env.now + LATE_TIME);
            return self.end_search(cx, table, id, &search.after);
        }
        if !search.after.is_empty() {
            if self.searches.len() < SEARCHES_MAX {
                return self.searches.push_back(search);
            }
            cx.env.metrics.count(Counter::LimitReached);
        }
        self.end_search(cx, table, id, "");
    }

    fn end_search(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, id: ReplayId, after: &str) {
        if id.owner.shard == cx.env.me {
            return self.home_answered(cx, table, id, cx.env.me, after);
        }
        let batch = cx.env.mesh(id.owner.shard);
        let after = batch.put(after.as_bytes());
        batch.push(Item::Retained(RetainedItem::End { id, after }));
    }

    /// Passes a value that another node has retained on to the shards with subscribers.
    pub fn pass_late(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        realm: RealmIndex,
        late: &Published<'_>,
    ) {
        let Some(at) = cx.routes.any_topic(&mut cx.env, realm, late.topic, &mut 0) else { return };
        for shard in cx.routes.cache.at(at).shards.iter() {
            let (realm, batch) = (cx.routes.realms[realm].id, cx.env.mesh(shard));
            let published = late.put(batch);
            batch.push(Item::Retained(RetainedItem::Late { realm, published }));
        }
        self.take_late(cx, table, (realm, cx.env.me), late);
    }
}

/// Asks a home shard for the retained events of the subscription at `index`: all, or one `page`. Returns
/// the search if this shard is the home.
pub(super) fn ask_home(
    cx: &mut Context<impl Clients>,
    table: &mut Table,
    home: ShardId,
    (id, index): (ReplayId, u32),
    page: Option<&str>,
) -> Option<Search> {
    let (who, topic) = (table.subscriber(id.owner.slot).who.clone(), &table.topics[index as usize]);
    let is_stored = who.name().is_stored;
    if home == cx.env.me {
        let pattern = (topic.realm, topic.policy, &*topic.uri);
        return Some(Search::new(id, pattern, (&who.authid, is_stored, &who.authrole), page));
    }
    let batch = cx.env.mesh(home);
    let route = batch.put_route(cx.routes.realms[topic.realm].id, RouteKind::Topic, topic.policy, &topic.uri);
    let (authid, authrole) = (batch.put(who.authid.as_bytes()), batch.put(who.authrole.as_bytes()));
    let page = page.map(|after| batch.put(after.as_bytes()));
    batch.push(Item::Retained(RetainedItem::Ask { id, route, authid, is_stored, authrole, page }));
    None
}

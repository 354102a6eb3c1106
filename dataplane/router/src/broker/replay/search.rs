//! The home shard's part of a replay: it searches its retained events one page at a time. A page may be
//! empty, because a pattern with an empty first component may match any topic.
//!
//! Events retained during a search may be missed; the subscriber, already subscribed, gets them as live ones.

use crate::broker::Table;
use crate::broker::kept::Recipient;
use crate::broker::replay::{LATE_TIME, OwnedEvent, Replays};
use crate::broker::retained::Retained;
use crate::context::{Clients, Context};
use crate::env::ShardEnv;
use crate::mesh::{Batch, Item, ReplayId, RetainedItem};
use crate::values::{Published, RealmIndex};
use base::ids::{Match, RouteKind, ShardId};
use identity::UserName;

/// Limits of a page, far below those of a client's queue; the last event may exceed the bytes.
const PAGE_TOPICS_MAX: usize = 1_024;
const PAGE_EVENTS_MAX: usize = 256;
const PAGE_BYTES_MAX: usize = 32 << 10;
/// Cost of checking a topic, and of copying its events.
const TOPIC_NS: usize = 150;
const BYTES_PER_NS: usize = 2;

/// The request for a page.
#[derive(Debug)]
pub(super) struct Search {
    id: ReplayId,
    pattern: (RealmIndex, Match, Box<str>),
    /// Authid, whether it is a stored user's, and authrole.
    who: (Box<str>, bool, Box<str>),
    /// The last topic of the page before; empty at the start.
    after: Box<str>,
}

impl Search {
    /// Returns the events of the page, and its last topic if another page follows.
    fn run(&self, retained: &Retained, env: &mut ShardEnv) -> (Vec<OwnedEvent>, String) {
        let ((realm, policy, uri), (authid, is_stored, authrole)) = (&self.pattern, &self.who);
        let user = UserName { authid, is_stored: *is_stored };
        let who = Recipient { session: self.id.owner.session, user, authrole };
        let after = (!self.after.is_empty()).then_some(&*self.after);
        let (mut found, mut last, mut checked, mut bytes) = (Vec::new(), String::new(), 0, 0);
        for (topic, kept) in retained.matching((*realm, *policy, uri), after, &who, env.now) {
            checked += 1;
            if let Some(kept) = kept {
                bytes += kept.payload().bytes_len() + topic.len() + kept.extra.len();
                found.push((topic.into(), kept.clone()));
            }
            if found.len() >= PAGE_EVENTS_MAX || bytes > PAGE_BYTES_MAX || checked >= PAGE_TOPICS_MAX {
                last = topic.into();
                break;
            }
        }
        env.budget.spend((1 + checked) * TOPIC_NS + bytes / BYTES_PER_NS);
        (found, last)
    }
}

impl Replays {
    /// Handles a message of another shard about a replay.
    pub fn replay_item(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        from: ShardId,
        batch: &Batch,
        item: &RetainedItem,
    ) {
        match *item {
            RetainedItem::Ask { id, route, authid, is_stored, authrole, after } => {
                let pattern = (cx.routes.realm_of(route.realm), route.policy, batch.text(route.uri).into());
                let who = (batch.text(authid).into(), is_stored, batch.text(authrole).into());
                self.searches.push_back(Search { id, pattern, who, after: batch.text(after).into() });
            }
            RetainedItem::Found { id, ref published } => {
                self.take_found(cx, table, (id, from), &Published::read(batch, published))
            }
            RetainedItem::Sync { id } => self.answer(cx, table, id, ""),
            RetainedItem::End { id, after } => self.shard_answered(cx, table, (id, from), batch.text(after)),
            RetainedItem::Late { realm, ref published, except } => {
                let realm = cx.routes.realm_of(realm);
                self.take_late(cx, (realm, from), &Published::read(batch, published), except);
            }
            RetainedItem::Retain { .. } | RetainedItem::Stored { .. } => {}
        }
    }

    /// Sends the subscriber the events of one page, and then its end.
    pub(super) fn search_page(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &mut Table,
        retained: &Retained,
        search: Search,
    ) {
        let ((found, last), id) = (search.run(retained, &mut cx.env), search.id);
        for published in found.iter().map(|(topic, kept)| kept.published(topic)) {
            if id.owner.shard == cx.env.me {
                self.take_found(cx, table, (id, cx.env.me), &published);
            } else {
                let batch = cx.env.mesh(id.owner.shard);
                let published = published.put(batch);
                batch.push(Item::Retained(RetainedItem::Found { id, published }));
            }
        }
        self.asked_until = Some(cx.env.now + LATE_TIME);
        self.answer(cx, table, id, &last);
    }

    fn answer(&mut self, cx: &mut Context<impl Clients>, table: &mut Table, id: ReplayId, after: &str) {
        if id.owner.shard == cx.env.me {
            return self.shard_answered(cx, table, (id, cx.env.me), after);
        }
        let batch = cx.env.mesh(id.owner.shard);
        let after = batch.put(after.as_bytes());
        batch.push(Item::Retained(RetainedItem::End { id, after }));
    }
}

/// Asks a home shard for the page `after` a topic, for the subscription at `index`. Returns the search if
/// this shard is the home.
pub(super) fn ask_home(
    cx: &mut Context<impl Clients>,
    table: &mut Table,
    home: ShardId,
    (id, index): (ReplayId, u32),
    after: &str,
) -> Option<Search> {
    let (who, topic) = (table.subscriber(id.owner.slot).who.clone(), &table.topics[index as usize]);
    let is_stored = who.name().is_stored;
    if home == cx.env.me {
        let pattern = (topic.realm, topic.policy, topic.uri.clone());
        let who = (Box::from(&*who.authid), is_stored, Box::from(&*who.authrole));
        return Some(Search { id, pattern, who, after: after.into() });
    }
    let batch = cx.env.mesh(home);
    let route = batch.put_route(cx.routes.realms[topic.realm].id, RouteKind::Topic, topic.policy, &topic.uri);
    let [authid, authrole, after] =
        [&*who.authid, &*who.authrole, after].map(|text| batch.put(text.as_bytes()));
    batch.push(Item::Retained(RetainedItem::Ask { id, route, authid, is_stored, authrole, after }));
    None
}

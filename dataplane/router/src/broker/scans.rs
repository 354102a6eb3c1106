//! Searches for retained events, in slices: a pattern with an empty first component may match any topic.
//!
//! Events retained during a search may be missed; the subscriber, already subscribed, gets them as live ones.

use crate::broker::Broker;
use crate::broker::kept::{Kept, Recipient};
use crate::broker::replay::published;
use crate::context::{Clients, Context};
use crate::mesh::{Item, Owner};
use crate::values::RealmIndex;
use base::ids::Match;
use identity::UserName;
use model::metrics::Counter;

/// Limits on the retained events that a shard sends to one subscriber; the rest is left out.
const REPLAY_EVENTS_MAX: usize = 10_000;
const REPLAY_BYTES_MAX: usize = 1 << 22;
/// Limits of one slice: topics checked and bytes found; the last event may exceed the latter.
const SLICE_TOPICS_MAX: usize = 1_024;
/// Cost of checking a topic, and of copying its events.
const TOPIC_NS: usize = 150;
const BYTES_PER_NS: usize = 2;
const SLICE_BYTES_MAX: usize = 1 << 18;
/// Limits of one page, far below those of a client's queue.
const PAGE_EVENTS_MAX: usize = 256;
const PAGE_BYTES_MAX: usize = 32 << 10;
/// Limit on searches that continue in later turns; beyond it a search ends after its first slice.
const SCANS_MAX: usize = 1_024;

/// The subscriber, the token of its request, and its subscription.
pub type ReplayId = (Owner, u64, u64);
pub(crate) type Found = Vec<(String, Kept)>;

/// A search for retained events, and its progress.
#[derive(Debug)]
pub struct Scan {
    realm: RealmIndex,
    policy: Match,
    uri: Box<str>,
    session: u64,
    authid: Box<str>,
    is_stored: bool,
    authrole: Box<str>,
    /// The last topic checked.
    after: Option<Box<str>>,
    /// It ends after one slice; see [`super::pages`].
    is_page: bool,
    events: usize,
    bytes: usize,
}

impl Scan {
    pub fn new((realm, policy, uri): (RealmIndex, Match, &str), who: &Recipient<'_>) -> Self {
        let Recipient { session, user: UserName { authid, is_stored }, authrole } = *who;
        let (uri, authid, authrole) = (uri.into(), authid.into(), authrole.into());
        Self {
            realm,
            policy,
            uri,
            session,
            authid,
            is_stored,
            authrole,
            after: None,
            is_page: false,
            events: 0,
            bytes: 0,
        }
    }

    /// The same for one page, which begins after a topic unless that is empty.
    pub fn page(self, after: &str) -> Self {
        Self { after: (!after.is_empty()).then(|| after.into()), is_page: true, ..self }
    }
}

impl Broker {
    /// Runs one slice of a search. Returns the events found and whether the search is finished.
    pub(crate) fn scan_slice(&mut self, cx: &mut Context<impl Clients>, scan: &mut Scan) -> (Found, bool) {
        let user = UserName { authid: &scan.authid, is_stored: scan.is_stored };
        let who = Recipient { session: scan.session, user, authrole: &scan.authrole };
        let what = (scan.realm, scan.policy, &*scan.uri);
        let mut found = Found::new();
        let (mut looked_at, mut slice_bytes, mut stopped_at) = (0, 0, None);
        for (topic, kept) in self.retained.matching(what, scan.after.as_deref(), &who, cx.env.now) {
            looked_at += 1;
            if let Some(kept) = kept {
                let bytes = kept.payload().bytes_len();
                slice_bytes += bytes + topic.len() + kept.extra.len();
                (scan.events, scan.bytes) = (scan.events + 1, scan.bytes + bytes);
                if !scan.is_page && (scan.events > REPLAY_EVENTS_MAX || scan.bytes > REPLAY_BYTES_MAX) {
                    cx.env.metrics.count(Counter::LimitReached);
                    return (found, true);
                }
                found.push((topic.to_owned(), kept.clone()));
            }
            let is_full = scan.is_page && (found.len() >= PAGE_EVENTS_MAX || slice_bytes > PAGE_BYTES_MAX);
            if is_full || looked_at >= SLICE_TOPICS_MAX || slice_bytes > SLICE_BYTES_MAX {
                stopped_at = Some(Box::from(topic));
                break;
            }
        }
        cx.env.budget.spend((1 + looked_at) * TOPIC_NS + slice_bytes / BYTES_PER_NS);
        let done = stopped_at.is_none();
        scan.after = stopped_at;
        (found, done)
    }

    /// Runs one slice of a search for a subscriber, and queues the rest.
    pub fn send_retained(&mut self, cx: &mut Context<impl Clients>, replay: ReplayId, mut scan: Scan) {
        let (found, done) = self.scan_slice(cx, &mut scan);
        self.send_found(cx, replay, &found);
        if scan.is_page {
            return self.finish_page(cx, replay, scan.after.as_deref().unwrap_or_default());
        }
        self.queue_scan(cx, replay, scan, done);
    }

    /// Queues the rest of a search for later turns, or reports its end.
    pub(crate) fn queue_scan(
        &mut self,
        cx: &mut Context<impl Clients>,
        replay: ReplayId,
        scan: Scan,
        done: bool,
    ) {
        let has_room = self.retained.scans.len() < SCANS_MAX;
        if !done && has_room {
            return self.retained.scans.push_back((replay, scan));
        }
        if !done {
            cx.env.metrics.count(Counter::LimitReached);
        }
        let (owner, token, subscription) = replay;
        if owner.shard == cx.env.me {
            self.retained_answered(cx, replay, cx.env.me);
        } else {
            cx.env.mesh(owner.shard).push(Item::RetainedEnd { owner, token, subscription });
        }
    }

    /// Continues queued searches within the turn's budget.
    pub fn scan_retained(&mut self, cx: &mut Context<impl Clients>) {
        while !cx.env.budget.is_spent()
            && let Some((replay, scan)) = self.retained.scans.pop_front()
        {
            self.send_retained(cx, replay, scan);
        }
    }

    pub(crate) fn send_found(
        &mut self,
        cx: &mut Context<impl Clients>,
        replay: ReplayId,
        found: &[(String, Kept)],
    ) {
        let (owner, token, subscription) = replay;
        for (topic, kept) in found {
            if owner.shard == cx.env.me {
                self.receive_retained(cx, replay, &published(topic, kept));
                continue;
            }
            let batch = cx.env.mesh(owner.shard);
            let topic = batch.put(topic.as_bytes());
            let extra = batch.put(&kept.extra);
            let payload = batch.put_payload(kept.serializer, kept.payload());
            let publication = kept.publication;
            batch.push(Item::Retained { owner, token, subscription, topic, publication, extra, payload });
        }
    }
}

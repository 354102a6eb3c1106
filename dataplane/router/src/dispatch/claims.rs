//! Reports sessions, topics and procedures of this shard to the control plane.

use crate::dealer::{Group, Procedure};
use crate::dispatch::Router;
use crate::env::claims::{CLAIMS_FRAME_MAX, RESYNC_SLOTS_MAX, Resync};
use crate::sessions::SessionTable;
use crate::uplink::FeedUp;
use crate::values::RealmIndex;
use identity::Slot;
use model::metrics::Counter;
use model::uplink::{Claim, ToControl};
use std::ops::Range;

impl<C: SessionTable> Router<C> {
    pub fn take_feed(&mut self) -> Option<FeedUp> {
        if let Some(up) = self.cx.env.reports.pop_front() {
            return Some(up);
        }
        if let Some(up) = self.cx.relay.next_reach_report(&mut self.cx.env) {
            return Some(up);
        }
        let (shard, link) = (self.cx.env.me, self.cx.env.control.link());
        let send =
            |requests| Some(FeedUp::Send { link: link?, message: ToControl::Requests { shard, requests } });
        if let Some(order) = self.cx.env.control.take_order() {
            return send(vec![order]);
        }
        if self.cx.env.claims.has_reports()
            && let Some(up) = self.take_claims()
        {
            return Some(up);
        }
        let link = link?;
        let up = self.cx.env.control.take_batch().and_then(send);
        let up = up.or_else(|| self.cx.env.lines.channel.take_feed(shard, link));
        if up.is_some() || !self.broker.retained.has_updates() {
            return up;
        }
        // Updates are taken one by one, as late as possible, so that each has its topic's latest events.
        send(vec![self.broker.next_retained_update(&mut self.cx)?])
    }

    /// The next frame of claims. New claims go before those of a resync, which therefore only has to be
    /// idempotent: a claim about something not listed yet is repeated or harmless.
    fn take_claims(&mut self) -> Option<FeedUp> {
        let shard = self.cx.env.me;
        if self.cx.env.claims.resync == Resync::Due {
            self.cx.env.metrics.count(Counter::ClaimsResyncs);
            self.cx.env.claims.resync = Resync::Sessions(0);
            return Some(FeedUp::ClaimsReset { shard });
        }
        let first_seq = self.cx.env.claims.last_seq + 1 - self.cx.env.claims.waiting.len() as u64;
        let claims = self.cx.env.claims.take();
        if !claims.is_empty() {
            return Some(FeedUp::Claims { shard, first_seq, claims });
        }
        let mut claims = Vec::new();
        let realms = &self.cx.routes.realms;
        let realm = |realm: RealmIndex| realms[realm].id;
        while claims.is_empty() {
            self.cx.env.claims.resync = match self.cx.env.claims.resync {
                Resync::Idle | Resync::Due => return None,
                Resync::Sessions(from) => {
                    let clients = &self.cx.clients;
                    let broker = &self.broker;
                    let of_session = |slot: usize| {
                        let session = clients.info(Slot(slot as u32))?;
                        let realm = realm(session.realm);
                        let joined = Claim::Joined { session: session.id, realm };
                        Some(std::iter::once(joined).chain(broker.claims_of(realm, Slot(slot as u32))))
                    };
                    let claim = |slot| of_session(slot).into_iter().flatten();
                    let next = list(&mut claims, from..clients.slots_len(), claim);
                    next.map_or(Resync::Topics(0), Resync::Sessions)
                }
                Resync::Topics(from) => {
                    let claim = |at| self.broker.topic_claims(&self.cx.routes, at);
                    let next = list(&mut claims, from..self.broker.topics_len(), claim);
                    next.map_or(Resync::Procedures(0), Resync::Topics)
                }
                Resync::Procedures(from) => {
                    let procedures = &self.dealer.procedures;
                    let claim = |at| procedures.get(at).and_then(Procedure::claim);
                    let next = list(&mut claims, from..procedures.capacity(), claim);
                    next.map_or(Resync::Groups(0), Resync::Procedures)
                }
                Resync::Groups(from) => {
                    let groups = &self.dealer.groups;
                    let claim = |at| groups.get(at).map(Group::claim);
                    let next = list(&mut claims, from..groups.capacity(), claim);
                    if next.is_none() && claims.is_empty() {
                        self.cx.env.claims.resync = Resync::Idle;
                        return Some(FeedUp::ClaimsEnd { shard, seq: self.cx.env.claims.last_seq });
                    }
                    Resync::Groups(next.unwrap_or(usize::MAX))
                }
            };
        }
        Some(FeedUp::ClaimsPart { shard, claims })
    }
}

/// Appends the claims of table entries, as many as fit a frame. Returns the index to continue from.
fn list<C: IntoIterator<Item = Claim>>(
    claims: &mut Vec<Claim>,
    mut entries: Range<usize>,
    claims_of: impl Fn(usize) -> C,
) -> Option<usize> {
    let end = entries.start.saturating_add(RESYNC_SLOTS_MAX);
    entries.find(|at| {
        let is_full = *at >= end || claims.len() >= CLAIMS_FRAME_MAX;
        if !is_full {
            claims.extend(claims_of(*at));
        }
        is_full
    })
}

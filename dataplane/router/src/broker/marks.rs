//! The [marks](model::mark) of this shard's sessions. Only the control plane is told of them.

use crate::broker::Broker;
use crate::context::{Clients, Context};
use crate::env::ShardEnv;
use base::ids::{Match, RealmId, RouteKind};
use identity::Slot;
use model::mark;
use model::uplink::Claim;
use std::collections::{BTreeMap, BTreeSet};

/// The routes of marks, by slot. Callers of [`Broker::mark`] bound their number.
pub(super) type Marks = BTreeMap<Slot, BTreeSet<String>>;

impl Broker {
    /// Gives a session a mark of at most [`mark::TEXT_BYTES_MAX`] bytes, unless it has it.
    pub fn mark(&mut self, cx: &mut Context<impl Clients>, slot: Slot, text: &str) {
        let (realm, uri) = (self.realm_of(cx, slot), mark::route(self.table.subscriber(slot).session, text));
        if self.marks.entry(slot).or_default().insert(uri.clone()) {
            claim(&mut cx.env, realm, uri);
        }
    }

    pub fn unmark(&mut self, cx: &mut Context<impl Clients>, slot: Slot, text: &str) {
        let (realm, uri) = (self.realm_of(cx, slot), mark::route(self.table.subscriber(slot).session, text));
        if self.marks.get_mut(&slot).is_some_and(|marks| marks.remove(&uri)) {
            release(&mut cx.env, realm, uri);
        }
    }

    /// Removes the marks and memberships of a session that ends.
    pub(super) fn unmark_all(&mut self, cx: &mut Context<impl Clients>, slot: Slot) {
        let Some(marks) = self.marks.remove(&slot) else { return };
        let realm = self.realm_of(cx, slot);
        marks.into_iter().for_each(|uri| release(&mut cx.env, realm, uri));
        self.memberships.end(&mut cx.env, realm, slot);
    }

    /// The claims for the marks and memberships of a session.
    pub(crate) fn claims_of(&self, realm: RealmId, slot: Slot) -> impl Iterator<Item = Claim> {
        let marks = self.marks.get(&slot).into_iter().flatten().cloned();
        marks.chain(self.memberships.routes_of(slot)).map(move |uri| routed(realm, uri))
    }

    pub(super) fn realm_of(&mut self, cx: &Context<impl Clients>, slot: Slot) -> RealmId {
        cx.routes.realms[self.table.subscriber(slot).realm].id
    }
}

pub(super) fn claim(env: &mut ShardEnv, realm: RealmId, uri: String) {
    env.budget.spend(CLAIM_NS);
    env.claims.push(routed(realm, uri), &mut env.metrics);
}

pub(super) fn release(env: &mut ShardEnv, realm: RealmId, uri: String) {
    env.budget.spend(CLAIM_NS);
    let claim = Claim::Unrouted { realm, kind: RouteKind::Topic, policy: Match::Exact, uri };
    env.claims.push(claim, &mut env.metrics);
}

fn routed(realm: RealmId, uri: String) -> Claim {
    Claim::Routed { realm, kind: RouteKind::Topic, policy: Match::Exact, uri }
}

/// Estimated cost of a claim.
const CLAIM_NS: usize = 400;

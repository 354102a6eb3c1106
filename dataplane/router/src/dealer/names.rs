//! Calls to names. The owner of a name registers a reserved URI, so its calls take the ordinary routes.
//!
//! Invariant: a session has such a registration only while it has a grant for it.

use crate::context::{Clients, Context};
use crate::dealer::Dealer;
use crate::error::RouterError;
use crate::routes::resolve::Callee;
use crate::values::{Calling, RealmIndex};
use base::ids::{Match, RouteKind, route_id};
use identity::Slot;
use model::names::{Grant, LOCAL_PROCEDURES, PROCEDURES, Scope};
use std::collections::BTreeMap;

/// The names that sessions of this shard hold, by slot and by the URI that they may register. The control
/// plane bounds their number.
#[derive(Debug, Default)]
pub struct Names(BTreeMap<Slot, BTreeMap<String, Vec<Grant>>>);

impl Names {
    pub fn all(&self) -> impl Iterator<Item = (Slot, &Grant)> {
        self.0.iter().flat_map(|(slot, held)| held.values().flatten().map(|grant| (*slot, grant)))
    }

    /// A session's grants for one name. All scopes but the local one share a URI.
    pub fn held(&self, slot: Slot, name: &str) -> impl Iterator<Item = &Grant> {
        [Scope::Local, Scope::Strong]
            .map(|scope| self.grants(slot, &scope.procedure(name)))
            .into_iter()
            .flatten()
    }

    /// The URI that the owner of a name means by its [`ALIAS`].
    pub fn unalias(&self, slot: Slot, uri: &str) -> Option<String> {
        let name = uri.strip_prefix(ALIAS)?;
        Scope::ALL.iter().rev().map(|scope| scope.procedure(name)).find(|uri| !self.forbid(slot, uri))
    }

    pub(super) fn leave(&mut self, slot: Slot) {
        self.0.remove(&slot);
    }

    /// Whether this is the URI of a name that the session does not own.
    pub(super) fn forbid(&self, slot: Slot, uri: &str) -> bool {
        is_of_name(uri) && self.grants(slot, uri).is_empty()
    }

    pub(super) fn is_shadowed(&self, slot: Slot, uri: &str) -> bool {
        self.grants(slot, uri).iter().any(|grant| grant.is_shadowed)
    }

    fn grants(&self, slot: Slot, uri: &str) -> &[Grant] {
        self.0.get(&slot).and_then(|held| held.get(uri)).map_or(&[], Vec::as_slice)
    }
}

impl Dealer {
    /// Returns the different grant that this one replaces.
    pub fn grant_name(&mut self, slot: Slot, grant: Grant) -> Option<Grant> {
        if grant.is_shadowed {
            self.recheck(slot);
        }
        let uri = grant.scope.procedure(&grant.name);
        let grants = self.names.0.entry(slot).or_default().entry(uri).or_default();
        let earlier = grants.iter().position(|other| other.scope == grant.scope).map(|at| grants.remove(at));
        let replaced = earlier.filter(|earlier| *earlier != grant);
        grants.push(grant);
        replaced
    }

    /// Ends a grant, and the registration that rests on it. `None` if the session has no such grant.
    pub fn end_name(
        &mut self,
        cx: &mut Context<impl Clients>,
        (realm, slot): (RealmIndex, Slot),
        name: &str,
        scope: Scope,
    ) -> Option<Grant> {
        let uri = scope.procedure(name);
        let held = self.names.0.get_mut(&slot)?;
        let grants = held.get_mut(&uri)?;
        let grant = grants.remove(grants.iter().position(|grant| grant.scope == scope)?);
        if grants.is_empty() {
            held.remove(&uri);
            let id = route_id(cx.routes.realms[realm].id, RouteKind::Procedure, Match::Exact, &uri);
            self.revoke(cx, slot, id, RouterError::Unregistered);
        }
        Some(grant)
    }

    /// Passes an open call to the name's owner in the cluster, or else to its owner on this node.
    #[inline(never)]
    pub(super) fn call_name(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        uri: &str,
        calling: &Calling<'_>,
    ) {
        let mut find = |uri: &str| cx.routes.callee(&mut cx.env, realm, uri).map(|(callee, _)| callee);
        let callee = find(uri);
        let name = uri.strip_prefix(PROCEDURES).filter(|_| callee == Some(Callee::Nobody));
        let local = name.map(|name| Scope::Local.procedure(name));
        let (uri, callee) = match local.as_deref().map(|local| (local, find(local))) {
            None | Some((_, None | Some(Callee::Nobody))) => (uri, callee),
            Some(found) => found,
        };
        if let Some(route) = self.call_callee(cx, realm, uri, callee, calling) {
            self.set_route(cx, calling.caller, route);
        }
    }
}

/// Whether only the owner of a name may register this URI.
pub(super) fn is_of_name(uri: &str) -> bool {
    uri.starts_with(PROCEDURES) || uri.starts_with(LOCAL_PROCEDURES)
}

/// For owners whose client library refuses to register URIs below `wamp.`, as wampy.js does.
const ALIAS: &str = "signalbox.serve.";
pub(super) const NOT_OWNER: &str = "only the owner of a name may register it: call signalbox.name.register";

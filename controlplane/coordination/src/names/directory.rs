//! All names that this node knows of, and the rules between scopes.
//!
//! Each change of a name ends in [`Directory::settle`], which compares the holdings of this node's sessions
//! with all other claims. A holding is removed once, so its loser gets one event. Only the owner's node ends
//! a local or eventual name.

use crate::context::Context;
use crate::names::table::Entry;
use crate::names::values::{Binding, End, NOT_READY, NameCounts, NameId, SESSION_NAMES_MAX, pending};
use crate::quota::Quota;
use crate::values::{FULL, Holder, Outcome, Refusal};
use base::ids::NodeId;
use model::names::{GRANTED, Grant, RELEASED, REVOKED, Scope};
use procedures::KeyPage;
use procedures::types::{self, Items};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

#[derive(Default)]
pub struct Directory {
    /// The grants that shards were given, by scope.
    held: [BTreeMap<NameId, Held>; Scope::ALL.len()],
    by_holder: BTreeMap<Holder, BTreeSet<(Scope, NameId)>>,
    quota: Quota<REALM_BYTES_MAX, BYTES_MAX>,
    /// The eventual names of other nodes. Each node bounds its own.
    remote: BTreeMap<NameId, BTreeSet<Claim>>,
    grants: u64,
    revocations: u64,
}

struct Held {
    holder: Holder,
    grant: Grant,
}

/// A claim to an eventual name. The greatest one wins on every node; no clock takes part.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    priority: u64,
    /// A hash of name and node, so that no node wins all ties.
    lot: [u8; 32],
    pub node: NodeId,
    pub session: u64,
}

impl Claim {
    pub fn new(id: &NameId, priority: u64, node: NodeId, session: u64) -> Self {
        let lot = blake3::Hasher::new().update(&node.0).update(id.name.as_bytes()).finalize().into();
        Self { priority, lot, node, session }
    }
}

impl Directory {
    /// The owners of a name, from the strongest scope down.
    fn bindings(&self, cx: &Context, id: &NameId) -> impl Iterator<Item = Binding> + use<> {
        let own = self.get(Scope::Eventual, id);
        let own = own.map(|held| Claim::new(id, held.grant.priority, cx.node, held.holder.session));
        let eventual = self.claims(id).chain(own).max().map(|claim| Binding {
            scope: Scope::Eventual,
            owner: Some((claim.node, claim.session)),
            token: None,
        });
        let local =
            self.holder(Scope::Local, id).map(|holder| Binding::new(Scope::Local, Some(holder), None));
        [cx.state.names.active(id).map(Entry::binding), eventual, local].into_iter().flatten()
    }

    pub fn lookup(&self, cx: &Context, id: &NameId, scope: Option<Scope>) -> Option<Binding> {
        self.bindings(cx, id).find(|binding| scope.is_none_or(|scope| scope == binding.scope))
    }

    pub fn list(
        &self,
        cx: &Context,
        realm: u64,
        page: &KeyPage,
        scope: Option<Scope>,
    ) -> Items<types::Binding> {
        let next = |from: Bound<&NameId>| {
            let within = |wanted: &[Scope]| scope.is_none_or(|scope| wanted.contains(&scope));
            let firsts = [
                first(cx.state.names.entries(), from).filter(|_| within(&[Scope::Consistent, Scope::Strong])),
                first(&self.remote, from).filter(|_| within(&[Scope::Eventual])),
                first(&self.held[Scope::Eventual as usize], from).filter(|_| within(&[Scope::Eventual])),
                first(&self.held[Scope::Local as usize], from).filter(|_| within(&[Scope::Local])),
            ];
            firsts.into_iter().flatten().min().filter(|id| id.realm == realm)
        };
        let start = page.start().map(|name| NameId { realm, name });
        let ids = std::iter::successors(next(start.as_ref()), |id| next(Bound::Excluded(id)));
        page.fill(ids.filter_map(|id| Some((id.name.as_str(), self.lookup(cx, id, scope)?.describe(id)))))
    }

    /// The session of this node that holds the name in this scope.
    pub fn holder(&self, scope: Scope, id: &NameId) -> Option<&Holder> {
        self.get(scope, id).map(|held| &held.holder)
    }

    /// The claims of other nodes.
    pub fn claims(&self, id: &NameId) -> impl Iterator<Item = Claim> {
        self.remote.get(id).into_iter().flatten().copied()
    }

    pub fn counts(&self) -> NameCounts {
        let held = self.held.each_ref().map(BTreeMap::len);
        NameCounts { held, grants: self.grants, revocations: self.revocations, ..NameCounts::default() }
    }

    pub fn ids(&self) -> impl Iterator<Item = &NameId> {
        self.held.iter().flat_map(BTreeMap::keys)
    }

    /// Registers a local or eventual name.
    pub fn register(&mut self, cx: &mut Context, holder: &Holder, grant: Grant) -> Outcome {
        let (id, scope) = (NameId::new(&holder.realm, &grant.name), grant.scope);
        if self.holder(scope, &id) != Some(holder) {
            if cx.has_consensus && !cx.is_synced {
                let text = "this node has not learnt the strong names yet; try again";
                return Err(Refusal::new(NOT_READY, text));
            }
            if let Some(other) = self.bindings(cx, &id).find(|it| it.scope >= scope && !it.is_of(holder)) {
                return Err(other.taken(&id));
            }
            if cx.state.names.reserved(&id).is_some() {
                return Err(pending(&id));
            }
            if self.by_holder.get(holder).is_some_and(|held| held.len() >= SESSION_NAMES_MAX) {
                return Err(Refusal::new(FULL, format!("this session holds {SESSION_NAMES_MAX} names")));
            }
            self.quota.check(&holder.realm, bytes(scope, &id), "local and eventual names")?;
            self.grant(cx, holder, grant);
            self.settle(cx, &id, End::CutOff);
        }
        Ok(Binding::new(scope, Some(holder), None).registered(&id))
    }

    /// Takes a grant back from its shard after a new uplink, and revokes it if it has ended meanwhile.
    pub fn restore(&mut self, cx: &mut Context, holder: Holder, grant: Grant) {
        let id = NameId::new(&holder.realm, &grant.name);
        match self.holder(grant.scope, &id) {
            Some(known) if *known == holder => {}
            Some(_) => self.tell_end(cx, &Held { holder, grant }, End::Conflict),
            None => self.insert(Held { holder, grant }),
        }
        self.settle(cx, &id, End::CutOff);
    }

    /// Repeats all grants: the last ones may have been lost with an uplink.
    pub fn repeat(&self, cx: &mut Context) {
        self.held.iter().flat_map(BTreeMap::values).for_each(|held| held.announce(cx));
    }

    pub fn set_claim(&mut self, cx: &mut Context, id: &NameId, claim: Claim, is_held: bool) {
        let claims = self.remote.entry(id.clone()).or_default();
        _ = if is_held { claims.insert(claim) } else { claims.remove(&claim) };
        if claims.is_empty() {
            self.remote.remove(id);
        }
        self.settle(cx, id, End::CutOff);
    }

    /// Ends a holding of this node. False if there is none.
    pub fn end(&mut self, cx: &mut Context, scope: Scope, id: &NameId, end: End) -> bool {
        let was_held = self.remove(cx, scope, id, end);
        self.settle(cx, id, End::CutOff);
        was_held
    }

    pub fn session_ended(&mut self, cx: &mut Context, holder: &Holder) {
        for (scope, id) in self.by_holder.remove(holder).unwrap_or_default() {
            self.end(cx, scope, &id, End::Released);
        }
    }

    /// Grants and revokes until this node's holdings of a name agree with all that it knows. `end` is the
    /// reason to give if the core no longer has the registration.
    pub fn settle(&mut self, cx: &mut Context, id: &NameId, end: End) {
        // A state that is still catching up shows owners of the past.
        if cx.is_synced {
            self.follow_consensus(cx, id, end);
        }
        if self.rival(cx, Scope::Eventual, id).is_some() {
            self.remove(cx, Scope::Eventual, id, End::Conflict);
        }
        let rival = self.rival(cx, Scope::Local, id);
        if rival == Some(Scope::Strong) {
            self.remove(cx, Scope::Local, id, End::Conflict);
        } else if let Some(held) = self.held[Scope::Local as usize].get_mut(id)
            && held.grant.is_shadowed != rival.is_some()
        {
            held.grant.is_shadowed = rival.is_some();
            held.announce(cx);
        }
    }

    /// The strongest scope in which another owner goes before this node's holder.
    fn rival(&self, cx: &Context, scope: Scope, id: &NameId) -> Option<Scope> {
        let holder = self.holder(scope, id)?;
        let mut current = self.bindings(cx, id).filter(|it| cx.is_synced || !it.scope.needs_consensus());
        current.next().filter(|it| !it.is_of(holder)).map(|it| it.scope)
    }

    fn follow_consensus(&mut self, cx: &mut Context, id: &NameId, end: End) {
        let entry = cx.state.names.active(id);
        let token = entry.map(|entry| entry.token);
        for scope in [Scope::Consistent, Scope::Strong] {
            if self.get(scope, id).is_some_and(|held| held.grant.token != token) {
                self.remove(cx, scope, id, end);
            }
        }
        if let Some(&Entry { holder: Some(ref holder), scope, .. }) = entry
            && holder.node == cx.node
            && cx.epoch.is_some()
            && !cx.has_ended(holder)
            && self.get(scope, id).is_none()
        {
            let grant = Grant { name: id.name.clone(), scope, token, priority: 0, is_shadowed: false };
            self.grant(cx, holder, grant);
        }
    }

    fn get(&self, scope: Scope, id: &NameId) -> Option<&Held> {
        self.held[scope as usize].get(id)
    }

    fn grant(&mut self, cx: &mut Context, holder: &Holder, grant: Grant) {
        let held = Held { holder: holder.clone(), grant };
        held.announce(cx);
        self.grants += 1;
        self.insert(held);
    }

    fn insert(&mut self, held: Held) {
        let (id, scope) = (NameId::new(&held.holder.realm, &held.grant.name), held.grant.scope);
        self.quota.add(&held.holder.realm, bytes(scope, &id));
        self.by_holder.entry(held.holder.clone()).or_default().insert((scope, id.clone()));
        self.held[scope as usize].insert(id, held);
    }

    fn remove(&mut self, cx: &mut Context, scope: Scope, id: &NameId, end: End) -> bool {
        let Some((id, held)) = self.held[scope as usize].remove_entry(id) else { return false };
        self.quota.subtract(&held.holder.realm, bytes(scope, &id));
        if let Some(names) = self.by_holder.get_mut(&held.holder) {
            names.remove(&(scope, id));
        }
        self.tell_end(cx, &held, end);
        true
    }

    fn tell_end(&mut self, cx: &mut Context, Held { holder, grant }: &Held, end: End) {
        self.revocations += u64::from(end != End::Released);
        let details =
            json!({ "name": grant.name, "scope": grant.scope, "token": grant.token, "reason": end });
        cx.event(holder, if end == End::Released { RELEASED } else { REVOKED }, &details);
    }
}

impl Held {
    fn announce(&self, cx: &mut Context) {
        cx.event(&self.holder, GRANTED, &json!(self.grant));
    }
}

fn first<'a, T>(map: &'a BTreeMap<NameId, T>, from: Bound<&NameId>) -> Option<&'a NameId> {
    map.range((from, Bound::Unbounded)).next().map(|(id, _)| id)
}

/// The size of a holding. The core has a quota of its own.
fn bytes(scope: Scope, id: &NameId) -> usize {
    if scope.needs_consensus() { 0 } else { HELD_BYTES + 3 * id.name.len() }
}

const HELD_BYTES: usize = 200;
const REALM_BYTES_MAX: usize = 32 << 20;
const BYTES_MAX: usize = 48 << 20;

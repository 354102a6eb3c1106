//! Shared registrations, managed by their home shard.
//!
//! ```text
//! caller's shard ─ CALL ─▶ home shard: chooses ─ Invoke ─▶ callee's shard
//!       ◀─────── answers ◀──────────────────────
//! ```
//! The home shard of a procedure decides who may register it. If calls need a choice or are counted, all
//! shards send them there, and [`super::shared`] passes them to callees and the answers back.
//!
//! Invariants: a registration has one callee that is called directly, or a group with at least one member.

use crate::context::{About, Change, Clients, Context};
use crate::dealer::members::{CALLEES_MAX, Members};
use crate::dealer::register::{Awaited, Registration};
use crate::dealer::{Asker, Dealer, Group, Home};
use crate::env::nodes::NodeSet;
use crate::error::RouterError;
use crate::mesh::{Grant, Item, Lost, Owner, Wish};
use crate::routes::resolve::Callee;
use crate::routes::spread::{RouteAcks, announce, announce_share, withdraw_confirmed};
use base::ids::{RouteKind, ShardSet, route_id};
use model::metrics::Counter;
use model::share::Invoke;

impl Dealer {
    /// As the home shard, grants a registration to a session of the asking shard, or refuses it. The first
    /// callee sets the invocation policy (WAMP, advanced profile, "Shared Registration").
    pub fn grant(
        &mut self,
        cx: &mut Context<impl Clients>,
        wanted: Registration<'_>,
        asker: Asker,
        owner: Owner,
        wish: Wish,
    ) {
        let (realm, policy, uri) = wanted;
        if wish.force {
            self.evict(cx, wanted, Lost::Replaced);
        } else if self.leaving.is_any() {
            self.evict_ended(cx, wanted);
        }
        let held = self.home(realm).get(policy, uri).copied();
        let force = wish.force || held.is_none() && replaces_stale(cx, wanted, wish);
        match held {
            None if force || rivals(cx, wanted, wish).is_empty() => {
                let grant = cx.env.token();
                if wish.is_direct() {
                    self.home(realm).insert(policy, uri, Home::Callee { owner, grant });
                    self.answer_request(cx, asker, Grant { number: grant, is_first: true, force });
                } else {
                    self.make_group(cx, wanted, (asker, grant), owner, wish, force);
                }
            }
            Some(Home::Group(index)) => self.join_group(cx, index, asker, owner, wish),
            Some(Home::Callee { .. }) | None => self.answer_request(cx, asker, Grant::REFUSED),
        }
    }

    /// Tells the asking shard the outcome of a REGISTER.
    pub fn answer_request(&mut self, cx: &mut Context<impl Clients>, asker: Asker, grant: Grant) {
        let Asker { shard, token } = asker;
        if shard != cx.env.me {
            cx.env.mesh(shard).push(Item::RegisterAnswer { token, grant });
        } else if let Some(Awaited::Grant(wanted)) = self.awaited.remove(&token) {
            self.granted(cx, wanted, grant);
        }
    }

    /// Creates a group with its first callee, which is answered once everybody routes here.
    fn make_group(
        &mut self,
        cx: &mut Context<impl Clients>,
        wanted: Registration<'_>,
        asked: (Asker, u64),
        owner: Owner,
        wish: Wish,
        forced: bool,
    ) {
        let (realm, policy, uri) = wanted;
        let realm_id = cx.routes.realms[realm].id;
        let id = route_id(realm_id, RouteKind::Procedure, policy, uri);
        let token = cx.env.token();
        let mut members = Members::new(wish.invoke);
        members.follow(latest_elsewhere(cx, wanted));
        members.insert(asked.1, owner, wish.concurrency);
        let asks_holders = !wish.force && cx.must_ask_holders(realm, RouteKind::Procedure);
        let group = Group {
            id,
            realm,
            policy,
            uri: uri.into(),
            members,
            forced,
            is_first: wish.force || cx.routes.holders(realm, policy, uri).is_empty(),
            prefer_local: wish.prefer_local && may_prefer_local(wish.invoke),
            route_acks: RouteAcks { missing: cx.env.others(), token, waiting: Vec::new() },
            asks_holders,
            asked: vec![asked],
            held: Vec::new(),
        };
        let claim = group.claim(realm_id);
        let index = self.groups.insert(group) as u32;
        self.home(realm).insert(policy, uri, Home::Group(index));
        cx.routes.changing(realm).procedures.insert(policy, uri, Callee::Group(index));
        self.awaited.insert(token, Awaited::Group(index));
        announce(&mut cx.env, &mut cx.relay, claim, (realm_id, RouteKind::Procedure, policy, uri), token);
        if asks_holders {
            let about = About { kind: RouteKind::Procedure, realm, id, policy, uri: uri.into() };
            cx.changes.push_back(Change::Begun { about, token });
        }
        self.answer_group(cx, index);
    }

    fn join_group(
        &mut self,
        cx: &mut Context<impl Clients>,
        index: u32,
        asker: Asker,
        owner: Owner,
        wish: Wish,
    ) {
        let grant = cx.env.token();
        let group = &mut self.groups[index as usize];
        let fits = wish.invoke == group.members.invoke && wish.invoke != Invoke::Single;
        if !fits || group.members.len() >= CALLEES_MAX {
            if fits {
                cx.env.metrics.count(Counter::LimitReached);
            }
            return self.answer_request(cx, asker, Grant::REFUSED);
        }
        group.members.follow(latest_elsewhere(cx, (group.realm, group.policy, &group.uri)));
        group.members.insert(grant, owner, wish.concurrency);
        let is_known = group.route_acks.missing.is_empty();
        // Other nodes route here already, unless a later callee elsewhere gets all calls.
        let moves_calls = wish.invoke == Invoke::Last
            && !cx.routes.holders(group.realm, group.policy, &group.uri).is_empty();
        if is_known && !moves_calls {
            self.claim_share(cx, index, None);
            return self.answer_request(cx, asker, Grant { number: grant, is_first: false, force: false });
        }
        group.asked.push((asker, grant));
        if !is_known {
            return self.claim_share(cx, index, None);
        }
        let token = cx.env.token();
        (group.route_acks.token, group.is_first) = (token, false);
        self.awaited.insert(token, Awaited::Group(index));
        self.claim_share(cx, index, Some(token));
        self.answer_group(cx, index);
    }

    /// Announces the changed set of callees to other nodes, which confirm it if there is a `token`.
    fn claim_share(&mut self, cx: &mut Context<impl Clients>, index: u32, token: Option<u64>) {
        let group = &self.groups[index as usize];
        let claim = group.claim(cx.routes.realms[group.realm].id);
        announce_share(&mut cx.env, &mut cx.relay, claim, token);
    }

    /// Once all shards and nodes route here, answers the waiting callees and releases held calls.
    pub(super) fn answer_group(&mut self, cx: &mut Context<impl Clients>, index: u32) {
        let group = &mut self.groups[index as usize];
        let RouteAcks { ref mut missing, token, .. } = group.route_acks;
        if !missing.without(cx.env.me).is_empty() {
            return;
        }
        if group.asks_holders || !cx.relay.is_confirmed(token) {
            *missing = ShardSet::one(cx.env.me);
            return;
        }
        *missing = ShardSet::EMPTY;
        self.awaited.remove(&token);
        let asked = std::mem::take(&mut group.asked);
        let held = std::mem::take(&mut group.held);
        let is_first = group.is_first;
        for (place, (asker, grant)) in asked.into_iter().enumerate() {
            let is_first = is_first && place == 0;
            self.answer_request(cx, asker, Grant { number: grant, is_first, force: false });
        }
        if !self.groups.contains(index as usize) {
            // All of the waiting callees had left.
            return self.fail_held(cx, held);
        }
        self.release_held(cx, held, Callee::Group(index));
    }

    /// As the home shard, takes back `grant` unless it was revoked. Returns true if this removed a group.
    /// Other nodes confirm that removal if there is a `token`.
    pub(crate) fn release_grant(
        &mut self,
        cx: &mut Context<impl Clients>,
        (realm, policy, uri): Registration<'_>,
        grant: u64,
        token: Option<u64>,
    ) -> bool {
        match self.home(realm).get(policy, uri).copied() {
            Some(Home::Callee { grant: given, .. }) if given == grant => {
                self.home(realm).remove(policy, uri);
            }
            Some(Home::Group(index)) => {
                let group = &mut self.groups[index as usize];
                let was_member = group.members.remove(grant);
                group.asked.retain(|(_, asked)| *asked != grant);
                if group.members.is_empty() {
                    self.drop_group(cx, index, token);
                    return true;
                }
                if was_member {
                    self.claim_share(cx, index, None);
                }
            }
            Some(Home::Callee { .. }) | None => {}
        }
        false
    }

    /// As the home shard, revokes a registration from all its callees. They may still answer open calls.
    pub(super) fn evict(
        &mut self,
        cx: &mut Context<impl Clients>,
        registration: Registration<'_>,
        lost: Lost,
    ) {
        let (realm, policy, uri) = registration;
        let id = route_id(cx.routes.realms[realm].id, RouteKind::Procedure, policy, uri);
        match self.home(realm).get(policy, uri).copied() {
            Some(Home::Callee { owner, grant }) => {
                self.home(realm).remove(policy, uri);
                self.evict_one(cx, owner, id, grant, lost);
            }
            Some(Home::Group(index)) => {
                let group = self.drop_group(cx, index, None);
                for (asker, _) in &group.asked {
                    self.answer_request(cx, *asker, Grant::REFUSED);
                }
                let is_asked = |grant| group.asked.iter().any(|(_, asked)| *asked == grant);
                for (grant, member) in group.members.iter().filter(|(grant, _)| !is_asked(*grant)) {
                    self.evict_one(cx, member.owner, id, grant, lost);
                }
            }
            None => {}
        }
    }

    /// Like [`Dealer::evict`], for callees whose sessions have ended but are not cleaned up yet.
    #[cold]
    fn evict_ended(&mut self, cx: &mut Context<impl Clients>, wanted: Registration<'_>) {
        let (realm, policy, uri) = wanted;
        match self.home(realm).get(policy, uri).copied() {
            Some(Home::Callee { owner, .. }) if self.has_ended(cx, owner) => {
                self.evict(cx, wanted, Lost::Replaced);
            }
            Some(Home::Group(index)) => {
                let id = self.groups[index as usize].id;
                let members = self.groups[index as usize].members.iter();
                let mut ended: Vec<_> = members.map(|(grant, member)| (grant, member.owner)).collect();
                ended.retain(|(_, owner)| self.has_ended(cx, *owner));
                for (grant, owner) in ended {
                    self.release_grant(cx, wanted, grant, None);
                    self.evict_one(cx, owner, id, grant, Lost::Replaced);
                }
            }
            Some(Home::Callee { .. }) | None => {}
        }
    }

    /// Revokes a registration that the home shard has granted to `callee`.
    pub(crate) fn evict_one(
        &mut self,
        cx: &mut Context<impl Clients>,
        callee: Owner,
        registration: u64,
        grant: u64,
        lost: Lost,
    ) {
        if callee.shard != cx.env.me {
            return cx.env.mesh(callee.shard).push(Item::Evict { callee, registration, grant, lost });
        }
        let party = self.parties.get(callee.slot).filter(|party| party.session == callee.session);
        let held = party.and_then(|party| party.registrations.get(&registration)).copied();
        if let Some(index) = held.filter(|index| self.procedures[*index as usize].grant == grant) {
            self.take_away(cx, index, RouterError::Unregistered, lost.message(), true);
        }
    }

    fn drop_group(&mut self, cx: &mut Context<impl Clients>, index: u32, token: Option<u64>) -> Group {
        let mut group = self.groups.remove(index as usize);
        self.awaited.remove(&group.route_acks.token);
        self.home(group.realm).remove(group.policy, &group.uri);
        cx.routes.changing(group.realm).procedures.remove(group.policy, &group.uri);
        self.fail_held(cx, std::mem::take(&mut group.held));
        let realm = cx.routes.realms[group.realm].id;
        let route = (realm, RouteKind::Procedure, group.policy, &*group.uri);
        withdraw_confirmed(&mut cx.env, &mut cx.relay, route, token);
        group
    }
}

/// The other nodes whose callees would not share the registration with this one.
fn rivals(cx: &Context<impl Clients>, (realm, policy, uri): Registration<'_>, wish: Wish) -> NodeSet {
    let mut rivals = cx.routes.holders(realm, policy, uri);
    if !rivals.is_empty() && wish.invoke != Invoke::Single {
        let sharers = cx.routes.sharers(realm, policy, uri);
        sharers.iter().filter(|it| it.share.invoke == wish.invoke).for_each(|it| rivals.remove(it.node));
    }
    rivals
}

/// Whether other nodes have held the registration, and each has withdrawn it or has ended. Their claims may
/// still be listed or on their way, so the new one must be forced. A shared registration is never forced:
/// that would also revoke callees that join it on other nodes.
fn replaces_stale(cx: &Context<impl Clients>, (realm, policy, uri): Registration<'_>, wish: Wish) -> bool {
    let withdrawn = cx.routes.realms[realm].provisional.withdrawn(policy, uri);
    let holders = cx.routes.holders(realm, policy, uri);
    wish.invoke == Invoke::Single
        && !holders.union(withdrawn).is_empty()
        && holders.minus(withdrawn).iter().all(|node| cx.relay.has_ended(node))
}

/// The latest registration time of a callee on another node, as far as this node knows.
fn latest_elsewhere(cx: &Context<impl Clients>, (realm, policy, uri): Registration<'_>) -> u64 {
    cx.routes.sharers(realm, policy, uri).iter().map(|sharer| sharer.share.last).max().unwrap_or(0)
}

/// Whether the policy allows any node's callee, so that local ones can be preferred.
fn may_prefer_local(invoke: Invoke) -> bool {
    match invoke {
        Invoke::RoundRobin | Invoke::Random | Invoke::LeastLoaded | Invoke::LeastLoadedSample => true,
        Invoke::Single | Invoke::First | Invoke::Last | Invoke::JumpHash => false,
    }
}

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

use crate::context::{Change, Clients, Context};
use crate::dealer::members::{CALLEES_MAX, Members};
use crate::dealer::register::Awaited;
use crate::dealer::registration::Registration;
use crate::dealer::{Dealer, Group, Home};
use crate::env::nodes::NodeSet;
use crate::error::RouterError;
use crate::mesh::{Grant, GrantRequest, Item, Lost, Owner, Wish};
use crate::routes::resolve::Callee;
use crate::routes::spread::{RouteAcks, announce, announce_share, withdraw_confirmed};
use base::ids::{RouteKind, ShardSet};
use model::metrics::Counter;
use model::share::Invoke;

impl Dealer {
    /// As the home shard, grants a registration to a session of the asking shard, or refuses it. The first
    /// callee sets the invocation policy (WAMP, advanced profile, "Shared Registration").
    pub(crate) fn grant(&mut self, cx: &mut Context<impl Clients>, key: Registration, request: GrantRequest) {
        let GrantRequest { owner, wish, .. } = request;
        if wish.force {
            self.evict(cx, &key, Lost::Replaced);
        } else if self.leaving.is_any() {
            self.evict_ended(cx, &key);
        }
        let held = self.homes.get(&key).copied();
        let force = wish.force || held.is_none() && replaces_stale(cx, &key, wish);
        match held {
            None if force || rivals(cx, &key, wish).is_empty() => {
                let grant = Grant { number: cx.env.token(), is_first: true, force };
                if !wish.is_direct() {
                    return self.make_group(cx, key, request, grant);
                }
                self.homes.insert(key, Home::Callee { owner, grant: grant.number });
                self.answer_request(cx, request, Some(grant));
            }
            Some(Home::Group(index)) => self.join_group(cx, index, request),
            Some(Home::Callee { .. }) | None => self.answer_request(cx, request, None),
        }
    }

    /// Tells the asking shard the outcome of a REGISTER.
    fn answer_request(
        &mut self,
        cx: &mut Context<impl Clients>,
        request: GrantRequest,
        grant: Option<Grant>,
    ) {
        let GrantRequest { token, owner, .. } = request;
        if owner.shard == cx.env.me {
            return self.granted(cx, token, grant);
        }
        cx.env.mesh(owner.shard).push(Item::RegisterAnswer { token, grant });
    }

    /// Creates a group with its first callee, which is answered once everybody routes here.
    fn make_group(
        &mut self,
        cx: &mut Context<impl Clients>,
        key: Registration,
        request: GrantRequest,
        grant: Grant,
    ) {
        let (wish, token) = (request.wish, cx.env.token());
        let mut members = Members::new(wish.invoke);
        members.follow(latest_elsewhere(cx, &key));
        members.insert(grant.number, request.owner, wish.concurrency);
        let asks_holders = !wish.force && cx.must_ask_holders(key.realm, RouteKind::Procedure);
        let group = Group {
            key: key.clone(),
            members,
            forced: grant.force,
            is_first: wish.force || holders(cx, &key).is_empty(),
            prefer_local: wish.prefer_local && may_prefer_local(wish.invoke),
            route_acks: RouteAcks { missing: cx.env.others(), token, waiting: Vec::new() },
            asks_holders,
            asked: vec![(request, grant.number)],
            held: Vec::new(),
        };
        let claim = group.claim();
        let index = self.groups.insert(group) as u32;
        cx.routes.changing(key.realm).procedures.insert(key.policy, &key.uri, Callee::Group(index));
        self.awaited.insert(token, Awaited::Group(index));
        announce(&mut cx.env, &mut cx.relay, claim, key.route(), token);
        if asks_holders {
            cx.changes.push_back(Change::Begun { about: key.about(), token });
        }
        self.homes.insert(key, Home::Group(index));
        self.answer_group(cx, index);
    }

    fn join_group(&mut self, cx: &mut Context<impl Clients>, index: u32, request: GrantRequest) {
        let (wish, number) = (request.wish, cx.env.token());
        let group = &mut self.groups[index as usize];
        let fits = wish.invoke == group.members.invoke && wish.invoke != Invoke::Single;
        if !fits || group.members.len() >= CALLEES_MAX {
            if fits {
                cx.env.metrics.count(Counter::LimitReached);
            }
            return self.answer_request(cx, request, None);
        }
        group.members.follow(latest_elsewhere(cx, &group.key));
        group.members.insert(number, request.owner, wish.concurrency);
        let is_known = group.route_acks.missing.is_empty();
        // Other nodes route here already, unless a later callee elsewhere gets all calls.
        let moves_calls = is_known && wish.invoke == Invoke::Last && !holders(cx, &group.key).is_empty();
        let token = moves_calls.then(|| cx.env.token());
        announce_share(&mut cx.env, &mut cx.relay, group.claim(), token);
        if is_known && !moves_calls {
            return self.answer_request(cx, request, Some(Grant { number, is_first: false, force: false }));
        }
        group.asked.push((request, number));
        if let Some(token) = token {
            (group.route_acks.token, group.is_first) = (token, false);
            self.awaited.insert(token, Awaited::Group(index));
            self.answer_group(cx, index);
        }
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
        for (place, (request, number)) in asked.into_iter().enumerate() {
            let is_first = is_first && place == 0;
            self.answer_request(cx, request, Some(Grant { number, is_first, force: false }));
        }
        if !self.groups.contains(index as usize) {
            // All of the waiting callees had left.
            return self.fail_held(cx, held);
        }
        self.release_held(cx, held);
    }

    /// As the home shard, takes back `grant` unless it was revoked. Returns true if this removed a group.
    /// Other nodes confirm that removal if there is a `token`.
    pub(super) fn release_grant(
        &mut self,
        cx: &mut Context<impl Clients>,
        key: &Registration,
        grant: u64,
        token: Option<u64>,
    ) -> bool {
        match self.homes.get(key).copied() {
            Some(Home::Callee { grant: given, .. }) if given == grant => {
                self.homes.remove(key);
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
                    announce_share(&mut cx.env, &mut cx.relay, group.claim(), None);
                }
            }
            Some(Home::Callee { .. }) | None => {}
        }
        false
    }

    /// As the home shard, revokes a registration from all its callees. They may still answer open calls.
    pub(super) fn evict(&mut self, cx: &mut Context<impl Clients>, key: &Registration, lost: Lost) {
        match self.homes.get(key).copied() {
            Some(Home::Callee { owner, grant }) => {
                self.homes.remove(key);
                self.evict_one(cx, owner, key.id, grant, lost);
            }
            Some(Home::Group(index)) => {
                let group = self.drop_group(cx, index, None);
                for (request, _) in &group.asked {
                    self.answer_request(cx, *request, None);
                }
                let is_asked = |grant| group.asked.iter().any(|(_, asked)| *asked == grant);
                for (grant, member) in group.members.iter().filter(|(grant, _)| !is_asked(*grant)) {
                    self.evict_one(cx, member.owner, key.id, grant, lost);
                }
            }
            None => {}
        }
    }

    /// Like [`Dealer::evict`], for callees whose sessions have ended but are not cleaned up yet.
    #[cold]
    fn evict_ended(&mut self, cx: &mut Context<impl Clients>, key: &Registration) {
        match self.homes.get(key).copied() {
            Some(Home::Callee { owner, .. }) if self.has_ended(cx, owner) => {
                self.evict(cx, key, Lost::Replaced);
            }
            Some(Home::Group(index)) => {
                let members = self.groups[index as usize].members.iter();
                let mut ended: Vec<_> = members.map(|(grant, member)| (grant, member.owner)).collect();
                ended.retain(|(_, owner)| self.has_ended(cx, *owner));
                for (grant, owner) in ended {
                    self.release_grant(cx, key, grant, None);
                    self.evict_one(cx, owner, key.id, grant, Lost::Replaced);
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
        let key = &group.key;
        self.homes.remove(key);
        cx.routes.changing(key.realm).procedures.remove(key.policy, &key.uri);
        self.fail_held(cx, std::mem::take(&mut group.held));
        withdraw_confirmed(&mut cx.env, &mut cx.relay, key.route(), token);
        group
    }
}

/// The other nodes that hold the registration.
fn holders(cx: &Context<impl Clients>, key: &Registration) -> NodeSet {
    cx.routes.holders(key.realm, key.policy, &key.uri)
}

/// The other nodes whose callees would not share the registration with this one.
fn rivals(cx: &Context<impl Clients>, key: &Registration, wish: Wish) -> NodeSet {
    let mut rivals = holders(cx, key);
    if !rivals.is_empty() && wish.invoke != Invoke::Single {
        let sharers = cx.routes.sharers(key.realm, key.policy, &key.uri);
        sharers.iter().filter(|it| it.share.invoke == wish.invoke).for_each(|it| rivals.remove(it.node));
    }
    rivals
}

/// Whether other nodes have held the registration, and each has withdrawn it or has ended. Their claims may
/// still be listed or on their way, so the new one must be forced. A shared registration is never forced:
/// that would also revoke callees that join it on other nodes.
fn replaces_stale(cx: &Context<impl Clients>, key: &Registration, wish: Wish) -> bool {
    let withdrawn = cx.routes.realms[key.realm].provisional.withdrawn(key.policy, &key.uri);
    let holders = holders(cx, key);
    wish.invoke == Invoke::Single
        && !holders.union(withdrawn).is_empty()
        && holders.minus(withdrawn).iter().all(|node| cx.relay.has_ended(node))
}

/// The latest registration time of a callee on another node, as far as this node knows.
fn latest_elsewhere(cx: &Context<impl Clients>, key: &Registration) -> u64 {
    cx.routes.sharers(key.realm, key.policy, &key.uri).iter().map(|it| it.share.last).max().unwrap_or(0)
}

/// Whether the policy allows any node's callee, so that local ones can be preferred.
pub(super) fn may_prefer_local(invoke: Invoke) -> bool {
    match invoke {
        Invoke::RoundRobin | Invoke::Random | Invoke::LeastLoaded | Invoke::LeastLoadedSample => true,
        Invoke::Single | Invoke::First | Invoke::Last | Invoke::JumpHash => false,
    }
}

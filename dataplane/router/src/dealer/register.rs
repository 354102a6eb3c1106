//! Registering and unregistering.
//!
//! ```text
//! REGISTER ─▶ home shard of the URI ─▶ granted ─▶ all shards and nodes route here ─▶ REGISTERED
//! UNREGISTER ─▶ released at its home, and all nodes have the withdrawal ─▶ UNREGISTERED
//! ```
//! Calls go directly to the shard of a single callee. If the registration is shared or counts its calls, they
//! go through its home shard ([`super::groups`]).

use crate::context::{Change, Clients, Context, Gone, Request, Tell};
use crate::dealer::calls::is_order;
use crate::dealer::names::{NOT_OWNER, is_of_name};
use crate::dealer::registration::Registration;
use crate::dealer::{Asker, Dealer, Procedure};
use crate::env::text::shorten;
use crate::error::{Refused, RouterError, refuse};
use crate::mesh::{Grant, GrantRequest, Item, Lost, Owner};
use crate::rights::{UNCHECKED, forbidden};
use crate::routes::resolve::Callee;
use crate::routes::spread::{RouteAcks, Waiting, announce, withdraw_confirmed};
use crate::routes::{creation_topics, endings};
use crate::values::RealmIndex;
use crate::values::options::RegisterOptions;
use base::ids::{Match, RouteKind, ShardId, ShardSet};
use base::uri::{is_reserved, is_valid_pattern};
use identity::Slot;
use model::config::Outbound;
use model::metrics::Counter;
use model::security::{Coverage, Permission};

#[derive(Clone, Copy, Debug)]
pub struct Register<'a> {
    pub realm: RealmIndex,
    pub policy: Match,
    pub uri: &'a str,
    pub options: RegisterOptions,
    /// The callee is the bridge, which has reserved procedures of its own.
    pub is_bridge: bool,
}

/// The pending operation that a token identifies.
#[derive(Debug)]
pub(super) enum Awaited {
    /// Acknowledgements of a procedure's route.
    Procedure(u32),
    /// Acknowledgements of a group's route.
    Group(u32),
    /// The home shard's answer to a REGISTER.
    Grant(PendingRegister),
    /// The home shard's confirmation of an unregistration, with the meta event and the answer that wait for
    /// it.
    Release(Option<Gone>, Option<Waiting>),
    /// Other nodes' confirmation of a withdrawal, and the release that waits for it. `last`: of a group.
    Withdrawal { asker: Asker, last: bool },
}

/// A registration that the home shard has not granted yet.
#[derive(Debug)]
pub(super) struct PendingRegister {
    waiting: Waiting,
    key: Registration,
    options: RegisterOptions,
    /// Another node turned out to hold it.
    lost: bool,
}

impl Dealer {
    /// Handles a REGISTER (WAMP, basic profile, "Registering and Unregistering").
    pub fn register(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        request: u64,
        wanted: &Register<'_>,
    ) {
        let Register { policy, uri, mut options, .. } = *wanted;
        let key = match self.check_register(cx, slot, wanted) {
            Ok(key) => key,
            Err((error, text)) => return cx.refuse(slot, Request::Register, request, error, &text),
        };
        // The route of a name's previous owner may still be known here.
        options.wish.force |= policy == Match::Exact && is_of_name(uri);
        let party = self.party(slot);
        party.pending += 1;
        let owner = Owner { shard: cx.env.me, slot, session: party.session };
        let pending =
            PendingRegister { waiting: Waiting { owner, request }, key: key.clone(), options, lost: false };
        let request = GrantRequest { token: cx.env.token(), owner, wish: options.wish };
        self.awaited.insert(request.token, Awaited::Grant(pending));
        let home = key.home(&cx.routes);
        if home == cx.env.me {
            return self.grant(cx, key, request);
        }
        let batch = cx.env.mesh(home);
        let route = key.put(batch);
        batch.push(Item::RegisterAsk { route, request });
    }

    fn check_register(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        wanted: &Register<'_>,
    ) -> Result<Registration, Refused> {
        let Register { realm, policy, uri, options, is_bridge } = *wanted;
        let is_name = policy == Match::Exact && is_of_name(uri);
        if is_reserved(uri) && !is_name && !(is_bridge && uri.starts_with(Outbound::PROCEDURES))
            || is_order(cx, realm, uri)
            || !is_valid_pattern(uri, policy, cx.routes.uri_rule(realm))
        {
            let text = format!("{:?} cannot be registered as {}", shorten(uri), policy.name());
            return refuse(RouterError::InvalidUri, text);
        }
        if self.names.forbid(slot, uri) {
            return refuse(RouterError::NotAuthorized, NOT_OWNER);
        }
        let party = self.party(slot);
        let max = party.abilities.registrations_max;
        if party.registrations.len() + party.pending >= max as usize {
            cx.env.metrics.count(Counter::LimitReached);
            return refuse(RouterError::Unavailable, format!("this session may hold {max} registrations"));
        }
        let key = Registration::new(&cx.routes, realm, policy, uri);
        if !options.wish.force && self.registered_as(slot, key.id).is_some_and(|held| held.key.uri == key.uri)
        {
            return refuse(
                RouterError::ProcedureExists,
                format!("this session has registered {uri} already"),
            );
        }
        Ok(key)
    }

    /// The registration of a session that has this id.
    fn registered_as(&self, slot: Slot, id: u64) -> Option<&Procedure> {
        self.procedures.get(*self.parties.get(slot)?.registrations.get(&id)? as usize)
    }

    /// Handles the home shard's answer to the REGISTER of `token`.
    pub(crate) fn granted(&mut self, cx: &mut Context<impl Clients>, token: u64, grant: Option<Grant>) {
        let Some(Awaited::Grant(wanted)) = self.awaited.remove(&token) else { return };
        let Waiting { owner, request } = wanted.waiting;
        let checked = self.party_of(owner).is_some().then(|| self.check_grant(cx, &wanted, grant));
        if let Some(Ok(grant)) = checked {
            return self.add_procedure(cx, wanted, grant);
        }
        if let Some(grant) = grant {
            self.release(cx, &wanted.key, grant.number, 0);
        }
        if let Some(Err((error, text))) = checked {
            self.party(owner.slot).pending -= 1;
            cx.refuse(owner.slot, Request::Register, request, error, &text);
        }
    }

    /// Checks what may have changed since the REGISTER.
    fn check_grant(
        &self,
        cx: &mut Context<impl Clients>,
        wanted: &PendingRegister,
        grant: Option<Grant>,
    ) -> Result<Grant, Refused> {
        let (slot, key) = (wanted.waiting.owner.slot, &wanted.key);
        let grant = grant.filter(|_| !wanted.lost && !self.names.forbid(slot, &key.uri));
        let grant = grant.ok_or_else(|| already_registered(key))?;
        if cx.coverage(slot, key.realm, Permission::Register, (key.policy, &key.uri)) != Coverage::Whole {
            return refuse(RouterError::NotAuthorized, forbidden("register", &key.uri));
        }
        match self.registered_as(slot, key.id) {
            None => Ok(grant),
            Some(other) if other.key.uri == key.uri => Err(already_registered(key)),
            Some(_) => {
                cx.env.metrics.count(Counter::IdCollisions);
                let text = "its registration id belongs to another registration of this session";
                refuse(RouterError::Unavailable, text)
            }
        }
    }

    fn add_procedure(&mut self, cx: &mut Context<impl Clients>, wanted: PendingRegister, grant: Grant) {
        let PendingRegister { waiting, key, mut options, .. } = wanted;
        let (slot, token) = (waiting.owner.slot, cx.env.token());
        let wants_trust = self.party(slot).abilities.wants_trust;
        let version = cx.routes.realms[key.realm].rights.version;
        options.wish.force |= grant.force;
        let missing = if options.wish.is_direct() { cx.env.others() } else { ShardSet::EMPTY };
        let index = self.procedures.insert(Procedure {
            key: key.clone(),
            created_ms: cx.env.unix_ms(),
            is_first: grant.is_first,
            callee: slot,
            options,
            grant: grant.number,
            detailed: key.policy != Match::Exact || options.disclose_caller || wants_trust,
            checked_at: if is_of_name(&key.uri) { UNCHECKED } else { version },
            route_acks: RouteAcks { missing, token, waiting: vec![waiting] },
            held: Vec::new(),
        }) as u32;
        self.ids.insert(key.id, index);
        self.party(slot).registrations.insert(key.id, index);
        if let Some(claim) = self.procedures[index as usize].claim() {
            let routed = cx.routes.realms[key.realm].procedures.get(key.policy, &key.uri);
            if let Some(&Callee::Local(ended)) = routed {
                // The home shard granted it to this session because the other one has ended.
                self.take_away(cx, ended, RouterError::Unregistered, "", true);
            }
            cx.routes.changing(key.realm).procedures.insert(key.policy, &key.uri, Callee::Local(index));
            announce(&mut cx.env, &mut cx.relay, claim, key.route(), token);
        }
        self.awaited.insert(token, Awaited::Procedure(index));
        self.answer_register(cx, index);
    }

    /// Once all shards and nodes route to the procedure and the session's earlier requests are answered,
    /// answers the REGISTER and releases held calls.
    fn answer_register(&mut self, cx: &mut Context<impl Clients>, index: u32) {
        let procedure = &mut self.procedures[index as usize];
        let slot = procedure.callee;
        let party = self.parties.get_mut(slot).expect("a callee has a party");
        let RouteAcks { ref mut missing, token, ref waiting } = procedure.route_acks;
        if !missing.without(cx.env.me).is_empty() || party.has_ended {
            return;
        }
        if !cx.relay.is_confirmed(token)
            || waiting.iter().any(|it| cx.clients.defers(slot, it.request, token))
        {
            *missing = ShardSet::one(cx.env.me);
            return;
        }
        *missing = ShardSet::EMPTY;
        self.awaited.remove(&token);
        let waiting = std::mem::take(&mut procedure.route_acks.waiting);
        let held = std::mem::take(&mut procedure.held);
        party.pending -= waiting.len();
        let (registration, session, silent) = (procedure.key.id, party.session, party.silent);
        for waiting in waiting {
            cx.tell(slot, Tell::Registered { request: waiting.request, registration });
            let procedure = &self.procedures[index as usize];
            if cx.routes.is_any_heard(procedure.key.realm, creation_topics(RouteKind::Procedure)) && !silent {
                let invoke = procedure.options.wish.invoke.name();
                let created = procedure.is_first.then_some((procedure.created_ms, invoke));
                cx.changes.push_back(Change::Held { about: procedure.key.about(), session, slot, created });
            }
        }
        self.release_held(cx, held);
    }

    /// A shard has acknowledged the route for `token`, or this one has found out whether others hold it.
    pub(crate) fn acknowledged(&mut self, cx: &mut Context<impl Clients>, token: u64, from: ShardId) {
        let route_acks = match self.awaited.get(&token) {
            Some(Awaited::Procedure(index)) => &mut self.procedures[*index as usize].route_acks,
            Some(Awaited::Group(index)) => {
                let group = &mut self.groups[*index as usize];
                group.asks_holders &= from != cx.env.me;
                &mut group.route_acks
            }
            Some(Awaited::Grant(_) | Awaited::Release(..) | Awaited::Withdrawal { .. }) | None => return,
        };
        route_acks.missing = route_acks.missing.without(from);
        self.confirmed(cx, token);
    }

    /// Goes on with the registration of `token`: other nodes have confirmed it, or its turn has come.
    pub fn confirmed(&mut self, cx: &mut Context<impl Clients>, token: u64) {
        match self.awaited.get(&token) {
            Some(Awaited::Procedure(index)) => self.answer_register(cx, *index),
            Some(Awaited::Group(index)) => self.answer_group(cx, *index),
            Some(&Awaited::Withdrawal { asker, last }) => {
                self.awaited.remove(&token);
                self.answer_release(cx, asker, last);
            }
            Some(Awaited::Grant(_) | Awaited::Release(..)) | None => {}
        }
    }

    pub fn unregister(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        request: u64,
        registration: u64,
    ) {
        let held = self.party(slot).registrations.get(&registration).copied();
        // The client does not know of a registration before REGISTERED.
        let known = held.filter(|index| self.procedures[*index as usize].route_acks.missing.is_empty());
        let Some(index) = known else {
            let text = format!("this session holds no registration {registration}");
            return cx.refuse(slot, Request::Unregister, request, RouterError::NoSuchRegistration, &text);
        };
        let party = self.party(slot);
        party.registrations.remove(&registration);
        let owner = Owner { shard: cx.env.me, slot, session: party.session };
        self.remove_procedure(cx, index, Some(Waiting { owner, request }), false);
    }

    /// Removes a registration here, on every shard and, unless it `is_released` there, at its home, whose
    /// confirmation completes the unregistration. `waiting` is the UNREGISTER to answer.
    pub(super) fn remove_procedure(
        &mut self,
        cx: &mut Context<impl Clients>,
        index: u32,
        waiting: Option<Waiting>,
        is_released: bool,
    ) {
        let procedure = self.procedures.remove(index as usize);
        let sole = !procedure.is_shared();
        let Procedure { key, callee: slot, grant, route_acks, held, .. } = procedure;
        let notify = cx.routes.is_any_heard(key.realm, endings(RouteKind::Procedure));
        self.ids.remove(key.id, index);
        self.awaited.remove(&route_acks.token);
        self.fail_held(cx, held);
        let withdrawal = (waiting.is_some() && sole).then(|| cx.env.token());
        if sole {
            cx.routes.changing(key.realm).procedures.remove(key.policy, &key.uri);
            withdraw_confirmed(&mut cx.env, &mut cx.relay, key.route(), withdrawal);
        }
        let party = self.parties.get(slot).filter(|it| notify && route_acks.missing.is_empty() && !it.silent);
        let gone = party.map(|party| Gone { about: key.about(), session: party.session, slot });
        if let Some(gone) = &gone {
            cx.changes.push_back(Change::Lost { gone: gone.clone(), sole });
        }
        if is_released {
            return;
        }
        let mut token = 0;
        if gone.is_some() || waiting.is_some() {
            token = withdrawal.unwrap_or_else(|| cx.env.token());
            self.awaited.insert(token, Awaited::Release(gone, waiting));
        }
        self.release(cx, &key, grant, token);
    }

    /// Releases a registration at its home shard, which confirms it if `token` is not 0.
    fn release(&mut self, cx: &mut Context<impl Clients>, key: &Registration, grant: u64, token: u64) {
        let home = key.home(&cx.routes);
        // Meta events must not wait. Their queries to all nodes precede the answer instead.
        let awaits_nodes = matches!(self.awaited.get(&token), Some(Awaited::Release(None, Some(_))));
        if home == cx.env.me {
            return self.release_for(cx, key, grant, Asker { shard: home, token }, awaits_nodes);
        }
        let batch = cx.env.mesh(home);
        let route = key.put(batch);
        batch.push(Item::Unregister { route, grant, token, awaits_nodes });
    }

    /// As the home shard, takes back `grant` and confirms that. `awaits_nodes`: if this removes a group, only
    /// once the other nodes know.
    pub(crate) fn release_for(
        &mut self,
        cx: &mut Context<impl Clients>,
        key: &Registration,
        grant: u64,
        asker: Asker,
        awaits_nodes: bool,
    ) {
        let token = awaits_nodes.then(|| cx.env.token());
        let last = self.release_grant(cx, key, grant, token);
        match token.filter(|token| !cx.relay.is_confirmed(*token)) {
            Some(token) => _ = self.awaited.insert(token, Awaited::Withdrawal { asker, last }),
            None => self.answer_release(cx, asker, last),
        }
    }

    fn answer_release(&mut self, cx: &mut Context<impl Clients>, Asker { shard, token }: Asker, last: bool) {
        if shard == cx.env.me {
            self.released(cx, token, last);
        } else if token != 0 {
            cx.env.mesh(shard).push(Item::UnregisterAck { token, last });
        }
    }

    /// Revokes a registration and informs the callee unless it has ended. `message` is text for people, or
    /// empty. For `is_released` see [`Dealer::remove_procedure`].
    pub(super) fn take_away(
        &mut self,
        cx: &mut Context<impl Clients>,
        index: u32,
        reason: RouterError<&str>,
        message: &str,
        is_released: bool,
    ) {
        let procedure = &mut self.procedures[index as usize];
        let (slot, registration) = (procedure.callee, procedure.key.id);
        let waiting = std::mem::take(&mut procedure.route_acks.waiting);
        let party = self.parties.get_mut(slot).expect("a callee has a party");
        party.registrations.remove(&registration);
        if !party.has_ended {
            party.pending -= waiting.len();
            cx.env.metrics.count(Counter::RegistrationsRevoked);
            if waiting.is_empty() {
                cx.tell(slot, Tell::Unregistered { registration, reason, message });
            }
            let (error, text) = match reason {
                RouterError::NotAuthorized => (RouterError::NotAuthorized, message.to_owned()),
                _ => already_registered(&procedure.key),
            };
            waiting.iter().for_each(|it| cx.refuse(slot, Request::Register, it.request, error, &text));
        }
        self.remove_procedure(cx, index, None, is_released);
    }

    /// Revokes a registration of the session in a slot. Returns false if the session does not hold it.
    pub fn revoke(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        registration: u64,
        reason: RouterError<&str>,
    ) -> bool {
        let Some(index) = self.party(slot).registrations.get(&registration).copied() else { return false };
        self.take_away(cx, index, reason, "", false);
        true
    }

    /// Revokes a registration that another node has won. Only the shard that receives its calls acts.
    pub(crate) fn lose_to_other_node(
        &mut self,
        cx: &mut Context<impl Clients>,
        (realm, policy, uri): (RealmIndex, Match, &str),
    ) {
        let key = Registration::new(&cx.routes, realm, policy, uri);
        match cx.routes.realms[realm].procedures.get(policy, uri).copied() {
            Some(Callee::Local(index)) => {
                self.take_away(cx, index, RouterError::Unregistered, Lost::OtherNode.message(), false);
            }
            Some(Callee::Group(_)) => self.evict(cx, &key, Lost::OtherNode),
            // The home shard may not have answered the REGISTER yet.
            _ => {
                for awaited in self.awaited.values_mut() {
                    if let Awaited::Grant(wanted) = awaited {
                        wanted.lost |= wanted.key == key && wanted.options.wish.is_direct();
                    }
                }
            }
        }
    }

    /// Handles the home shard's confirmation of an unregistration. `last`: it removed a group.
    pub(crate) fn released(&mut self, cx: &mut Context<impl Clients>, token: u64, last: bool) {
        let Some(Awaited::Release(gone, waiting)) = self.awaited.remove(&token) else { return };
        if !cx.relay.is_confirmed(token) {
            // `token` also stands for the withdrawal of a single callee.
            let asker = Asker { shard: cx.env.me, token: cx.env.token() };
            self.awaited.insert(asker.token, Awaited::Release(gone, waiting));
            self.awaited.insert(token, Awaited::Withdrawal { asker, last });
        } else if let Some(gone) = gone {
            cx.changes.push_back(Change::GivenUp { gone, last, waiting });
        } else if let Some(Waiting { owner, request }) = waiting
            && self.party_of(owner).is_some()
        {
            cx.tell(owner.slot, Tell::Ended { kind: RouteKind::Procedure, request });
        }
    }

    /// Stores whether the registration that waits for `token` is the first one in the cluster.
    pub(crate) fn set_first(&mut self, token: u64, is_first: bool) {
        if let Some(Awaited::Group(group)) = self.awaited.get(&token) {
            self.groups[*group as usize].is_first = is_first;
        }
    }
}

fn already_registered(key: &Registration) -> Refused {
    (RouterError::ProcedureExists, format!("procedure {} is already registered", key.uri))
}

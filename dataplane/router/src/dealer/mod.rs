//! The dealer: registrations and calls.
//!
//! The caller's shard knows a call's route ([`Party::calls`]), the callee's shard whom to answer
//! ([`Party::invocations`]). If one side leaves, the other is informed, or its answer dropped. Calls from
//! other shards are in [`Dealer::foreign`], those from other nodes in their relay link.

mod answers;
pub mod bursts;
mod by_request;
pub mod calls;
pub(crate) mod cancel;
mod export;
mod groups;
mod leaving;
pub mod lost;
mod members;
mod names;
mod node_choice;
pub mod own;
mod rechecks;
pub mod register;
pub(crate) mod registration;
mod shared;
mod watched;

use crate::env::IdMap;
use crate::env::slots::Slots;
use crate::mesh::{Caller, GrantRequest, Owner, Terms};
use crate::rights::rechecks::Rechecks;
use crate::routes::ids::RouteIds;
use crate::routes::spread::RouteAcks;
use crate::values::details::KeptDetails;
use crate::values::options::RegisterOptions;
use crate::values::{Abilities, RealmIndex, Route};
use base::deadlines::Deadlines;
use base::ids::ShardId;
use by_request::ByRequest;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use identity::Slot;
use leaving::Leaving;
use lost::LostCalls;
use members::Members;
use model::metrics::Gauge;
use model::share::Share;
use model::uplink::Claim;
use names::Names;
use own::OwnCalls;
use rechecks::Stream;
use register::Awaited;
use registration::Registration;
use shared::Shared;
use shared::kept::CallCopy;
use slab::Slab;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub struct Dealer {
    parties: Slots<Party>,
    pub(crate) procedures: Slab<Procedure>,
    pub(crate) ids: RouteIds,
    /// Registrations whose home is this shard.
    homes: BTreeMap<Registration, Home>,
    /// Shared registrations among them.
    pub(crate) groups: Slab<Group>,
    shared: Shared,
    pub own: OwnCalls,
    pub names: Names,
    /// Bytes of calls held until their callee is registered.
    held_bytes: usize,
    /// Open calls of this shard's sessions.
    open: u64,
    /// Routes of calls from other shards that are open or held here.
    foreign: HashMap<Caller, Route, RandomState>,
    /// Timeouts by deadline and token: the call, and the time that a progressive result adds.
    deadlines: Deadlines<u64, Instant, (Caller, Duration)>,
    /// Registrations and unregistrations that wait for other shards, by token.
    awaited: IdMap<Awaited>,
    leaving: Leaving,
    pub lost: VecDeque<LostCalls>,
    rechecks: Rechecks,
    /// Calls of local sessions that get progressive results, by session and request.
    streams: HashMap<(u64, u64), Stream, RandomState>,
    hasher: RandomState,
}

/// A session in its role as caller and callee.
#[derive(Debug)]
struct Party {
    session: u64,
    abilities: Abilities,
    calls: ByRequest<Call>,
    /// Progressive calls that ended before their last CALL arrived.
    unfinished: Vec<u64>,
    /// Calls it has to answer, by request id of the INVOCATION.
    invocations: ByRequest<Invoked>,
    last_invocation: u64,
    registrations: IdMap<u32>,
    /// Number of REGISTERs not answered yet.
    pending: usize,
    /// The session has ended but still holds registrations.
    has_ended: bool,
    /// No meta events are published for its registrations.
    silent: bool,
}

/// A call whose caller waits for an answer.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    route: Route,
    terms: Terms,
    /// When it times out, with a unique token.
    deadline: Option<(Instant, u64)>,
    /// The callee enforces the timeout, so `deadline` is later by [`cancel::CALLEE_GRACE`].
    timed_by_callee: bool,
    /// Hash of the procedure if the call is progressive, else 0.
    procedure: u64,
}

/// A call that a callee has to answer.
#[derive(Debug)]
struct Invoked {
    caller: Caller,
    registration: u64,
    /// The callee may send progressive results.
    progress: bool,
    /// Details for further INVOCATIONs of a progressive call; `None` after the last one.
    parts: Option<Box<KeptDetails>>,
}

/// A registration held by a session of this shard.
#[derive(Debug)]
pub(crate) struct Procedure {
    pub key: Registration,
    /// Milliseconds since 1970-01-01 UTC.
    pub created_ms: u64,
    /// No other callee was known to the home shard.
    is_first: bool,
    pub callee: Slot,
    pub options: RegisterOptions,
    /// The token under which the home shard granted it.
    grant: u64,
    /// Each INVOCATION needs details, whatever the call asks for.
    detailed: bool,
    /// Version of the permissions that the callee was checked with.
    checked_at: u32,
    /// No other shard is missing if the home shard passes the calls on.
    route_acks: RouteAcks,
    /// Calls that arrived before REGISTERED could be sent.
    held: Vec<(Caller, CallCopy)>,
}

/// The receiver of a procedure's calls, as its home shard records it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Home {
    /// One callee that is called directly.
    Callee { owner: Owner, grant: u64 },
    /// Index in [`Dealer::groups`].
    Group(u32),
}

/// A shared registration: this home shard passes each call to one of the node's callees.
#[derive(Debug)]
pub(crate) struct Group {
    key: Registration,
    members: Members,
    /// It replaced all earlier callees.
    forced: bool,
    /// No other node had callees when it was created.
    is_first: bool,
    /// Prefer callees of this node as long as one is free.
    prefer_local: bool,
    route_acks: RouteAcks,
    /// Waits to learn whether other shards or nodes hold it, for the meta events.
    asks_holders: bool,
    /// Members to answer once everybody routes here, with their grants.
    asked: Vec<(GrantRequest, u64)>,
    /// Calls that arrived before that.
    held: Vec<(Caller, CallCopy)>,
}

/// The shard that releases a registration, and the token of its request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Asker {
    pub shard: ShardId,
    pub token: u64,
}

impl Dealer {
    /// Adds a session. The previous session of the slot must have left all tables.
    pub fn join(&mut self, slot: Slot, session: u64, abilities: Abilities) {
        let party = Party {
            session,
            abilities,
            calls: ByRequest::default(),
            unfinished: Vec::new(),
            invocations: ByRequest::default(),
            last_invocation: 0,
            registrations: IdMap::default(),
            pending: 0,
            has_ended: false,
            silent: false,
        };
        self.parties.insert(slot, party);
    }

    pub fn set_abilities(&mut self, slot: Slot, abilities: Abilities) {
        if let Some(party) = self.parties.get_mut(slot) {
            party.abilities = abilities;
        }
    }

    pub(crate) fn gauges(&self) -> [(Gauge, u64); 4] {
        [
            (Gauge::Registrations, self.procedures.len() as u64),
            (Gauge::CallsPending, self.open),
            (Gauge::SharedCalls, self.shared.len() as u64),
            (Gauge::HeldCallBytes, (self.held_bytes + self.shared.kept_bytes()) as u64),
        ]
    }

    /// Sizes of all tables that must be empty once all sessions have ended.
    pub fn remains(&self) -> [(&'static str, usize); 14] {
        [
            ("callers and callees", self.parties.len()),
            ("procedures", self.procedures.len()),
            ("registrations given", self.homes.len()),
            ("groups", self.groups.len()),
            ("calls", self.open as usize),
            ("calls with progressive results", self.streams.len()),
            ("calls that lost one side", self.lost.iter().map(LostCalls::len).sum()),
            ("calls of other shards", self.foreign.len()),
            ("calls of the router", self.own.routes.len()),
            ("calls of groups", self.shared.len()),
            ("bytes of calls of groups", self.shared.kept_bytes()),
            ("bytes of calls that wait for a callee", self.held_bytes),
            ("deadlines of calls", self.deadlines.len()),
            ("registrations that wait for other shards", self.awaited.len()),
        ]
    }

    /// The party in a slot. Panics if there is none.
    #[inline]
    fn party(&mut self, slot: Slot) -> &mut Party {
        self.parties.get_mut(slot).expect("a joined session has a party")
    }

    /// The local session that `owner` names, unless it has ended.
    #[inline]
    fn party_of(&mut self, owner: Owner) -> Option<&mut Party> {
        self.parties.get_mut(owner.slot).filter(|party| party.session == owner.session && !party.has_ended)
    }

    pub(crate) fn of_id(&self, realm: RealmIndex, id: u64) -> impl Iterator<Item = &Procedure> {
        self.ids.of(id).filter_map(move |index| self.listed(realm, index))
    }

    /// The registration at an index, if it belongs to this realm.
    pub(crate) fn listed(&self, realm: RealmIndex, index: u32) -> Option<&Procedure> {
        self.procedures.get(index as usize).filter(|held| held.key.realm == realm)
    }

    pub fn has_calls(&self, slot: Slot) -> bool {
        self.parties.get(slot).is_some_and(|party| !party.calls.is_empty())
    }

    pub fn has_registrations(&self, slot: Slot) -> bool {
        self.parties.get(slot).is_some_and(|party| !party.registrations.is_empty())
    }

    pub(crate) fn registrations_held(&self, slot: Slot) -> usize {
        self.parties.get(slot).map_or(0, |party| party.registrations.len())
    }

    pub fn is_callee(&self, slot: Slot, registration: u64) -> bool {
        self.parties.get(slot).is_some_and(|party| party.registrations.contains_key(&registration))
    }
}

impl Party {
    /// Limit on the ids in [`Party::unfinished`]; beyond it the oldest is dropped.
    const UNFINISHED_MAX: usize = 64;

    /// Remembers a progressive call that ended before its last CALL arrived.
    fn put_unfinished(&mut self, request: u64) {
        if self.unfinished.len() >= Self::UNFINISHED_MAX {
            self.unfinished.remove(0);
        }
        self.unfinished.push(request);
    }

    /// Whether a CALL continues such a call. `more`: it is not the last one.
    fn take_unfinished(&mut self, request: u64, more: bool) -> bool {
        let Some(at) = self.unfinished.iter().position(|unfinished| *unfinished == request) else {
            return false;
        };
        if !more {
            self.unfinished.remove(at);
        }
        true
    }
}

impl Procedure {
    /// `None` for a shared registration, which its home shard claims.
    pub fn claim(&self) -> Option<Claim> {
        let forced = Share { forced: true, first: self.grant, last: self.grant, ..Share::SINGLE };
        (!self.is_shared()).then(|| self.key.claim(self.options.wish.force.then_some(forced)))
    }

    /// Whether calls go through the home shard, which chooses the callee and counts.
    pub fn is_shared(&self) -> bool {
        !self.options.wish.is_direct()
    }
}

impl Group {
    pub fn claim(&self) -> Claim {
        self.key.claim(Some(self.share()))
    }

    /// The summary of the callees that is announced to other nodes.
    fn share(&self) -> Share {
        let (first, last) = self.members.span();
        let callees = self.members.len() as u32;
        Share { invoke: self.members.invoke, forced: self.forced, callees, first, last }
    }
}

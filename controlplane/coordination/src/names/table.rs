//! The consistent and strong names: a part of the replicated state.
//!
//! ```text
//! Register ─ consistent ──────────────────────────────▶ active
//!          └ strong ─▶ reserved ─ all nodes accept ───▶ active
//!                               └ a rejection, time-out ─▶ gone
//! ```
//! Reservations and their timers are replicated, so a new leader has nothing to resume.

use crate::ledger::{Ledger, Notice, Timed};
use crate::names::values::{
    Binding, Change, End, NameId, REJECTED, RESERVATIONS_MAX, SESSION_NAMES_MAX, TIMEOUT, pending, released,
};
use crate::quota::Quota;
use crate::values::{BUSY, FULL, Holder, Outcome, Refusal, STALE_TOKEN, node_id};
use base::ids::NodeId;
use model::names::Scope;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default, Serialize, Deserialize)]
pub struct NameTable {
    entries: BTreeMap<NameId, Entry>,
    by_holder: BTreeMap<Holder, BTreeSet<NameId>>,
    /// By token.
    reservations: BTreeMap<u64, Reservation>,
    quota: Quota<REALM_BYTES_MAX, BYTES_MAX>,
}

#[derive(Serialize, Deserialize)]
pub struct Entry {
    realm: String,
    pub scope: Scope,
    pub holder: Option<Holder>,
    pub token: u64,
    ttl_ms: Option<u64>,
    /// The [`Ledger::stamp`] of the registration.
    #[serde(default)]
    stamp: u64,
}

#[derive(Serialize, Deserialize)]
struct Reservation {
    id: NameId,
    /// The nodes that have yet to accept.
    missing: BTreeSet<[u8; 16]>,
}

#[derive(Serialize, Deserialize)]
pub enum NameCommand {
    Register { request: Request, ttl_ms: Option<u64>, nodes: BTreeSet<[u8; 16]>, timeout_ms: u64 },
    Unregister(Request),
    Free(NameId),
    Votes(BTreeSet<Vote>),
}

#[derive(Serialize, Deserialize)]
pub struct Request {
    pub realm: String,
    pub name: String,
    pub scope: Scope,
    pub holder: Option<Holder>,
    /// Proves the ownership of a name that no session holds.
    pub token: Option<u64>,
}

/// A node's answer to a reservation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Vote {
    pub token: u64,
    #[serde(with = "node_id")]
    pub node: NodeId,
    pub verdict: Verdict,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Verdict {
    /// No other session of the node holds the name.
    Accept,
    /// This session of the node holds the name in a weaker scope.
    Reject { scope: Scope, session: u64 },
    /// The leader of this term answers for a node that has left. Void in other terms.
    Left { term: u64 },
}

impl NameTable {
    /// Active and reserved names.
    pub fn entries(&self) -> &BTreeMap<NameId, Entry> {
        &self.entries
    }

    pub fn active(&self, id: &NameId) -> Option<&Entry> {
        self.entries.get(id).filter(|entry| !self.reservations.contains_key(&entry.token))
    }

    /// The token of the name's reservation.
    pub fn reserved(&self, id: &NameId) -> Option<u64> {
        self.entries.get(id).map(|entry| entry.token).filter(|token| self.reservations.contains_key(token))
    }

    pub fn reservation_count(&self) -> usize {
        self.reservations.len()
    }

    /// The votes that reservations wait for.
    pub fn missing(&self) -> impl Iterator<Item = (u64, NodeId)> {
        self.reservations.iter().flat_map(|(token, it)| it.missing.iter().map(|node| (*token, NodeId(*node))))
    }

    pub fn awaits(&self, token: u64, node: NodeId) -> bool {
        self.reservations.get(&token).is_some_and(|reservation| reservation.missing.contains(&node.0))
    }

    pub fn apply(&mut self, ledger: &mut Ledger, command: NameCommand) -> Outcome {
        match command {
            NameCommand::Register { request, ttl_ms, nodes, timeout_ms } => {
                let id = request.id();
                if self.entries.contains_key(&id) {
                    return self.renew(ledger, &request, ttl_ms);
                }
                if !nodes.is_empty() && self.reservations.len() >= RESERVATIONS_MAX {
                    return Err(Refusal::new(BUSY, "too many strong registrations are under way"));
                }
                let binding = self.insert(ledger, request, ttl_ms)?;
                if nodes.is_empty() {
                    self.activate(ledger, id);
                } else {
                    ledger.start(Timed::Name(id.clone()), timeout_ms);
                    ledger.notify(Notice::Name(id.clone(), Change::Begun));
                    self.reservations.insert(ledger.index, Reservation { id, missing: nodes });
                }
                Ok(binding)
            }
            NameCommand::Unregister(request) => {
                let id = request.id();
                let is_own =
                    self.entries.get(&id).is_some_and(|it| it.scope == request.scope && it.is_of(&request));
                Ok(released(is_own && self.remove(ledger, id, Change::Ended(End::Released))))
            }
            NameCommand::Free(id) => Ok(released(self.remove(ledger, id, Change::Ended(End::Freed)))),
            NameCommand::Votes(votes) => {
                votes.iter().for_each(|vote| self.count(ledger, vote));
                Ok(Value::Null)
            }
        }
    }

    /// Ends a reservation at its deadline, or a name after its time to live.
    pub fn expire(&mut self, ledger: &mut Ledger, id: NameId) {
        let change = self.reserved(&id).map_or(Change::Ended(End::Expired), |token| {
            let missing = self.reservations[&token].missing.iter();
            let missing: Vec<_> = missing.map(|node| NodeId(*node).to_string()).collect();
            let text = format!("these nodes did not accept the name in time: {}", missing.join(", "));
            Change::Failed(token, Refusal::new(TIMEOUT, text).with(json!({ "missing": missing })))
        });
        self.remove(ledger, id, change);
    }

    pub fn release(&mut self, ledger: &mut Ledger, gone: &BTreeSet<Holder>) {
        for holder in gone {
            for id in self.by_holder.remove(holder).unwrap_or_default() {
                self.remove(ledger, id, Change::Ended(End::CutOff));
            }
        }
    }

    /// Frees the names that a realm registered up to a stamp.
    pub fn purge(&mut self, ledger: &mut Ledger, realm: &str, stamp: u64) {
        let old = self.entries.iter().filter(|(_, entry)| entry.realm == realm && entry.stamp <= stamp);
        for id in old.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.remove(ledger, id, Change::Ended(End::Freed));
        }
    }

    /// Returns the result for the caller.
    fn insert(&mut self, ledger: &mut Ledger, request: Request, ttl_ms: Option<u64>) -> Outcome {
        let id = request.id();
        let Request { realm, scope, holder, token, .. } = request;
        if token.is_some() {
            return Err(Refusal::new(STALE_TOKEN, "the registration with this token has ended"));
        }
        self.quota.check(&realm, bytes(&realm, &id), "names")?;
        if let Some(holder) = &holder {
            ledger.enroll(holder)?;
            let held = self.by_holder.entry(holder.clone()).or_default();
            if held.len() >= SESSION_NAMES_MAX {
                return Err(Refusal::new(FULL, format!("this session holds {SESSION_NAMES_MAX} such names")));
            }
            held.insert(id.clone());
        }
        self.quota.add(&realm, bytes(&realm, &id));
        let entry = Entry { realm, scope, holder, token: ledger.index, ttl_ms, stamp: ledger.stamp };
        Ok(self.entries.entry(id.clone()).or_insert(entry).binding().registered(&id))
    }

    /// Handles a further registration of a name: its owner's restarts the time to live.
    fn renew(&mut self, ledger: &mut Ledger, request: &Request, ttl_ms: Option<u64>) -> Outcome {
        let id = request.id();
        let is_reserved = self.reserved(&id).is_some();
        let entry = self.entries.get_mut(&id).expect("the name is registered");
        if is_reserved && !(entry.is_of(request) && request.scope == entry.scope) {
            return Err(pending(&id));
        }
        if !entry.is_of(request) || request.scope > entry.scope {
            return Err(entry.binding().taken(&id));
        }
        entry.ttl_ms = ttl_ms.or(entry.ttl_ms);
        if let Some(ttl_ms) = entry.ttl_ms.filter(|_| !is_reserved) {
            ledger.start(Timed::Name(id.clone()), ttl_ms);
        }
        Ok(entry.binding().registered(&id))
    }

    fn count(&mut self, ledger: &mut Ledger, vote: &Vote) {
        let Some(reservation) = self.reservations.get_mut(&vote.token) else { return };
        let is_void = matches!(vote.verdict, Verdict::Left { term } if term != ledger.term);
        if is_void || !reservation.missing.remove(&vote.node.0) {
            return;
        }
        let id = reservation.id.clone();
        if let Verdict::Reject { scope, session } = vote.verdict {
            let owner = Binding { scope, owner: Some((vote.node, session)), token: None };
            let refusal = Refusal { uri: REJECTED.to_owned(), ..owner.taken(&id) };
            self.remove(ledger, id, Change::Failed(vote.token, refusal));
        } else if reservation.missing.is_empty() {
            self.reservations.remove(&vote.token);
            self.activate(ledger, id);
        }
    }

    fn activate(&self, ledger: &mut Ledger, id: NameId) {
        let timed = Timed::Name(id.clone());
        match self.entries.get(&id).and_then(|entry| entry.ttl_ms) {
            Some(ttl_ms) => ledger.start(timed, ttl_ms),
            None => ledger.stop(&timed),
        }
        ledger.notify(Notice::Name(id, Change::Begun));
    }

    fn remove(&mut self, ledger: &mut Ledger, id: NameId, change: Change) -> bool {
        let Some(entry) = self.entries.remove(&id) else { return false };
        self.reservations.remove(&entry.token);
        self.quota.subtract(&entry.realm, bytes(&entry.realm, &id));
        if let Some(held) = entry.holder.and_then(|holder| self.by_holder.get_mut(&holder)) {
            held.remove(&id);
        }
        ledger.stop(&Timed::Name(id.clone()));
        ledger.notify(Notice::Name(id, change));
        true
    }
}

impl Entry {
    pub fn binding(&self) -> Binding {
        Binding::new(self.scope, self.holder.as_ref(), Some(self.token))
    }

    fn is_of(&self, request: &Request) -> bool {
        match request.token {
            Some(token) => token == self.token && (self.holder.is_none() || self.holder == request.holder),
            None => self.holder.is_some() && self.holder == request.holder,
        }
    }
}

impl Request {
    pub fn id(&self) -> NameId {
        NameId::new(&self.realm, &self.name)
    }
}

/// The size of a name in a snapshot, with its index entry and its timer.
fn bytes(realm: &str, id: &NameId) -> usize {
    ENTRY_BYTES + 2 * realm.len() + 3 * id.name.len()
}

const ENTRY_BYTES: usize = 200;
const REALM_BYTES_MAX: usize = 32 << 20;
const BYTES_MAX: usize = 48 << 20;

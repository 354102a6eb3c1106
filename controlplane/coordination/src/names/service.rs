//! The calls of `signalbox.name.*`.

use crate::context::{Context, Service};
use crate::ledger::Notice;
use crate::names::directory::{Claim, Directory};
use crate::names::table::{NameCommand, NameTable, Request};
use crate::names::values::{Change, End, NameCounts, NameId, REJECTED, RESERVATIONS_MAX, released};
use crate::names::voter::{VOTES, Voter};
use crate::state::Command;
use crate::values::{
    BUSY, Call, Holder, NOT_AUTHORIZED, NOT_FOUND, Outcome, Refusal, UNKNOWN, decode, encode,
};
use base::ids::{NodeId, RealmId};
use base::uri::{UriRule, is_valid};
use cluster::routes::marks::MarkChange;
use model::names::{Grant, RESTORE, Scope, read_mark};
use procedures::table::{
    CoordinationProcedure as P, NameFree, NameList, NameLookup, NameRegister, NameUnregister,
};
use procedures::{KeyPage, Procedure};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Names {
    directory: Directory,
    voter: Voter,
    /// Reads that wait for the core, by call.
    reads: BTreeMap<u64, Read>,
    /// Calls that wait for other nodes.
    waits: BTreeMap<u64, Wait>,
    /// The latest failed reservations by token. A failure may be known before its proposal is answered.
    failures: BTreeMap<u64, Refusal>,
    rejections: u64,
    timeouts: u64,
}

enum Read {
    Lookup(NameId, Option<Scope>),
    List(RealmId, KeyPage, Option<Scope>),
}

struct Wait {
    id: NameId,
    until: Instant,
    goal: Goal,
}

enum Goal {
    Reserved,
    /// The reservation with this token is decided.
    Decided(u64),
    /// Other nodes have given up these claims.
    Freed(Vec<Claim>),
}

impl Service for Names {
    fn call(&mut self, cx: &mut Context, number: u64, call: &Call) -> Result<(), Refusal> {
        if call.procedure == RESTORE {
            let given = cx.holder(call).zip(Grant::deserialize(&call.kwargs).ok());
            let (holder, grant) = given.ok_or_else(|| Refusal::no_procedure(call))?;
            self.directory.restore(cx, holder, grant);
            cx.reply(number, Ok(Value::Null));
            return Ok(());
        }
        let result = match call.read()? {
            P::NameRegister(it, _) => self.register(cx, number, call, it)?,
            P::NameUnregister(it, _) => self.unregister(cx, number, call, it)?,
            P::NameFree(it, _) => self.free(cx, number, call, it)?,
            P::NameLookup(it, _) => {
                let id = NameId::new(&call.realm, name(&it.name)?);
                self.read(cx, number, call, Read::Lookup(id, scope(it.scope)?))?
            }
            P::NameList(it, _) => {
                self.read(cx, number, call, Read::List(RealmId::of(&call.realm), it.page, scope(it.scope)?))?
            }
            _ => return Err(Refusal::no_procedure(call)),
        };
        if let Some(result) = result {
            cx.reply(number, Ok(result));
        }
        Ok(())
    }

    fn cancel(&mut self, _: &mut Context, number: u64) {
        self.reads.remove(&number);
        self.waits.remove(&number);
    }

    fn done(&mut self, cx: &mut Context, tag: u64, outcome: Outcome) {
        if tag == VOTES {
            self.voter.votes.done(cx.now, outcome.is_ok());
        } else if let Some(read) = self.reads.remove(&tag) {
            let outcome = outcome.and_then(|_| self.answer(cx, &read));
            cx.reply(tag, outcome);
        } else if let Some(wait) = self.waits.remove(&tag)
            && let Some(token) = outcome.as_ref().ok().and_then(|binding| binding["token"].as_u64())
        {
            self.waits.insert(tag, Wait { goal: Goal::Decided(token), ..wait });
        } else {
            cx.reply(tag, outcome);
        }
    }

    fn notice(&mut self, cx: &mut Context, notice: &Notice) {
        match notice {
            Notice::Reset => self.settle_all(cx),
            Notice::Name(id, Change::Begun) => self.settle(cx, id),
            Notice::Name(id, Change::Ended(end)) => self.directory.settle(cx, id, *end),
            Notice::Name(_, Change::Failed(token, refusal)) => {
                let count = if refusal.is(REJECTED) { &mut self.rejections } else { &mut self.timeouts };
                *count += 1;
                if self.failures.len() >= FAILURES_MAX {
                    self.failures.pop_first();
                }
                self.failures.insert(*token, refusal.clone());
            }
            _ => {}
        }
    }

    /// The only frame: an operator frees the eventual name of a session.
    fn frame(&mut self, cx: &mut Context, _: NodeId, bytes: &[u8]) {
        if let Some((id, session)) = decode::<(NameId, u64)>(bytes)
            && self.directory.holder(Scope::Eventual, &id).is_some_and(|holder| holder.session == session)
        {
            self.directory.end(cx, Scope::Eventual, &id, End::Freed);
        }
    }

    fn marks(&mut self, cx: &mut Context, changes: &[MarkChange]) {
        for change in changes {
            if let Some((priority, name)) = read_mark(&change.text).filter(|_| change.node != cx.node) {
                let id = NameId { realm: change.realm.0, name: name.to_owned() };
                let claim = Claim::new(&id, priority, change.node, change.session);
                self.directory.set_claim(cx, &id, claim, change.is_held);
                // The name may be claimed again before the next flush.
                self.waits.values_mut().filter(|_| !change.is_held).for_each(|wait| wait.forget(claim));
            }
        }
    }

    fn members(&mut self, _: &mut Context) {
        self.voter.check_members();
    }

    fn session_ended(&mut self, cx: &mut Context, holder: &Holder) {
        self.directory.session_ended(cx, holder);
    }

    fn data_plane(&mut self, cx: &mut Context) {
        self.directory.repeat(cx);
        self.settle_all(cx);
    }

    fn flush(&mut self, cx: &mut Context) {
        self.voter.flush(cx);
        self.waits.retain(|number, wait| {
            let Some(outcome) = wait.outcome(cx, &self.failures) else { return true };
            cx.reply(*number, outcome);
            false
        });
    }

    fn deadline(&self) -> Option<Instant> {
        self.waits.values().map(|wait| wait.until).chain(self.voter.votes.deadline()).min()
    }
}

/// The result of a call, or `None` if it comes later.
type Started = Result<Option<Value>, Refusal>;

impl Names {
    pub fn counts(&self, table: &NameTable) -> NameCounts {
        let (reserved, rejections, timeouts) = (table.reservation_count(), self.rejections, self.timeouts);
        NameCounts { reserved, rejections, timeouts, ..self.directory.counts() }
    }

    fn register(&mut self, cx: &mut Context, number: u64, call: &Call, it: NameRegister) -> Started {
        let holder = holder(cx, call, it.session)?;
        let (realm, scope) = (call.realm.clone(), scope(it.scope)?.unwrap_or(Scope::Local));
        let request = Request { realm, name: name(&it.name)?.to_owned(), scope, holder, token: it.token };
        let others: &[&str] = match request.scope {
            Scope::Local => &["priority", "ttl_ms", "token", "timeout_ms"],
            Scope::Eventual => &["ttl_ms", "token", "timeout_ms"],
            Scope::Consistent => &["priority", "timeout_ms"],
            Scope::Strong => &["priority"],
        };
        call.refuse(others, "in this scope")?;
        if !request.scope.needs_consensus() {
            let Request { name, scope, holder, .. } = request;
            let holder = holder.ok_or_else(|| Refusal::invalid(NO_SESSION))?;
            let priority = it.priority.unwrap_or(0);
            let grant = Grant { name, scope, token: None, priority, is_shadowed: false };
            return self.directory.register(cx, &holder, grant).map(Some);
        }
        cx.require_consensus()?;
        let (ttl_ms, timeout_ms) = (it.ttl_ms, it.timeout_ms);
        if ttl_ms == Some(0) || timeout_ms == Some(0) {
            return Err(Refusal::invalid("ttl_ms and timeout_ms must be at least 1"));
        }
        if request.holder.is_none() && request.token.is_none() && ttl_ms.is_none() {
            return Err(Refusal::invalid(NO_SESSION));
        }
        let timeout_ms = timeout_ms.unwrap_or(TIMEOUT_MS_MAX).min(TIMEOUT_MS_MAX);
        let mut nodes = BTreeSet::new();
        if request.scope == Scope::Strong {
            nodes.extend(cx.alive.iter().chain([&cx.node]).map(|node| node.0));
            let until = cx.now + Duration::from_millis(timeout_ms) + PATIENCE;
            self.wait(number, Wait { id: request.id(), until, goal: Goal::Reserved })?;
        }
        propose(cx, number, NameCommand::Register { request, ttl_ms, nodes, timeout_ms })
    }

    fn unregister(&mut self, cx: &mut Context, number: u64, call: &Call, it: NameUnregister) -> Started {
        let (realm, name) = (call.realm.clone(), name(&it.name)?.to_owned());
        let mut request =
            Request { realm, name, scope: Scope::Local, holder: cx.holder(call), token: it.token };
        request.scope = scope(it.scope)?.unwrap_or_else(|| self.held_scope(cx, &request));
        let (id, scope) = (request.id(), request.scope);
        if request.holder.is_none() && (request.token.is_none() || !scope.needs_consensus()) {
            return Err(Refusal::invalid("without a session, give the scope and token of the registration"));
        }
        if scope.needs_consensus() {
            return propose(cx, number, NameCommand::Unregister(request));
        }
        let is_own = self.directory.holder(scope, &id) == request.holder.as_ref();
        Ok(Some(released(is_own && self.directory.end(cx, scope, &id, End::Released))))
    }

    /// The strongest scope in which the caller holds the name, as far as this node knows.
    fn held_scope(&self, cx: &Context, request: &Request) -> Scope {
        let id = request.id();
        let is_held = |scope: &Scope| match self.directory.lookup(cx, &id, Some(*scope)) {
            binding if request.token.is_some() => binding.is_some_and(|it| it.token == request.token),
            _ => request.holder.is_some() && self.directory.holder(*scope, &id) == request.holder.as_ref(),
        };
        let otherwise = if request.token.is_some() { Scope::Consistent } else { Scope::Local };
        Scope::ALL.into_iter().rfind(is_held).unwrap_or(otherwise)
    }

    /// Takes a name from the owner that a look-up finds.
    fn free(&mut self, cx: &mut Context, number: u64, call: &Call, it: NameFree) -> Started {
        if !call.is_operator {
            return Err(Refusal::new(NOT_AUTHORIZED, "only operators free the names of others"));
        }
        let id = NameId::new(&call.realm, name(&it.name)?);
        let scope = match self.directory.lookup(cx, &id, None) {
            Some(binding) if !binding.scope.needs_consensus() => binding.scope,
            None if !cx.has_consensus => return Ok(Some(released(false))),
            _ => return propose(cx, number, NameCommand::Free(id)),
        };
        let claims: Vec<_> = self.directory.claims(&id).collect();
        let goal = Goal::Freed(claims.clone());
        self.wait(number, Wait { id: id.clone(), until: cx.now + PATIENCE, goal })?;
        claims.iter().for_each(|claim| cx.send(claim.node, &encode(&(&id, claim.session))));
        self.directory.end(cx, scope, &id, End::Freed);
        Ok(None)
    }

    fn read(&mut self, cx: &mut Context, number: u64, call: &Call, read: Read) -> Started {
        let mut freshness = call.freshness()?;
        freshness.is_local |= call.kwargs.get("consistency").is_none_or(Value::is_null);
        if freshness.is_local && freshness.revision_min == 0 {
            return self.answer(cx, &read).map(Some);
        }
        cx.require_consensus()?;
        self.reads.insert(number, read);
        cx.read(number, freshness);
        Ok(None)
    }

    fn answer(&self, cx: &Context, read: &Read) -> Outcome {
        match read {
            Read::Lookup(id, scope) => match self.directory.lookup(cx, id, *scope) {
                Some(binding) => Ok(NameLookup::RETURNS.encode(binding.describe(id))),
                None => Err(Refusal::new(NOT_FOUND, format!("nobody holds the name {}", id.name))),
            },
            Read::List(realm, page, scope) => {
                Ok(NameList::RETURNS.encode(self.directory.list(cx, realm.0, page, *scope)))
            }
        }
    }

    fn wait(&mut self, number: u64, wait: Wait) -> Result<(), Refusal> {
        if self.waits.len() >= RESERVATIONS_MAX {
            return Err(Refusal::new(BUSY, "too many calls for names wait for other nodes"));
        }
        self.waits.insert(number, wait);
        Ok(())
    }

    fn settle(&mut self, cx: &mut Context, id: &NameId) {
        self.directory.settle(cx, id, End::CutOff);
        self.voter.consider(cx, &self.directory, id);
    }

    fn settle_all(&mut self, cx: &mut Context) {
        let held: Vec<_> = self.directory.ids().cloned().collect();
        held.iter().chain(cx.state.names.entries().keys()).for_each(|id| self.settle(cx, id));
    }
}

impl Wait {
    fn forget(&mut self, claim: Claim) {
        if let Goal::Freed(claims) = &mut self.goal {
            claims.retain(|other| *other != claim);
        }
    }

    fn outcome(&self, cx: &Context, failures: &BTreeMap<u64, Refusal>) -> Option<Outcome> {
        let unknown = |text| Refusal::new(UNKNOWN, text);
        match &self.goal {
            Goal::Freed(claims) if claims.is_empty() => Some(Ok(released(true))),
            Goal::Decided(token) if cx.state.names.reserved(&self.id) != Some(*token) => {
                let entry = cx.state.names.active(&self.id).filter(|entry| entry.token == *token);
                let ended = || unknown("the registration ended before this node learnt its outcome");
                let failure = || failures.get(token).cloned().unwrap_or_else(ended);
                Some(entry.map(|entry| entry.binding().registered(&self.id)).ok_or_else(failure))
            }
            _ if cx.now < self.until => None,
            _ => Some(Err(unknown("other nodes did not answer in time; the change may still be made"))),
        }
    }
}

fn propose(cx: &mut Context, number: u64, command: NameCommand) -> Started {
    cx.require_consensus()?;
    cx.propose(number, Command::Name(command));
    Ok(None)
}

/// The caller, or the session for which an operator acts.
fn holder(cx: &Context, call: &Call, session: Option<u64>) -> Result<Option<Holder>, Refusal> {
    Ok(match session.map(|session| cx.session(&call.realm, session)) {
        None => cx.holder(call),
        Some(_) if !call.is_operator => {
            return Err(Refusal::new(NOT_AUTHORIZED, "only operators register names for other sessions"));
        }
        Some(holder) if cx.epoch.is_none() || cx.has_ended(&holder) => {
            let text = "no such session of this node has used names, locks or keys";
            return Err(Refusal::new(NOT_FOUND, text));
        }
        holder => holder,
    })
}

fn name(name: &str) -> Result<&str, Refusal> {
    if !is_valid(&Scope::Local.procedure(name), UriRule::Loose) {
        return Err(Refusal::invalid("name must be like a URI: no spaces, no # and no empty parts"));
    }
    Ok(name)
}

fn scope(word: Option<String>) -> Result<Option<Scope>, Refusal> {
    let scope = word.map(|word| Scope::deserialize(Value::from(word))).transpose();
    scope.map_err(|_| Refusal::invalid("scope must be local, eventual, consistent or strong"))
}

const NO_SESSION: &str = "without a session, a name needs ttl_ms and the scope consistent or strong";
/// The longest time for which a strong registration waits for nodes, and its default.
const TIMEOUT_MS_MAX: u64 = 10_000;
/// The time for which a call waits for a decision that is due on another node.
const PATIENCE: Duration = Duration::from_secs(5);
const FAILURES_MAX: usize = 2 * RESERVATIONS_MAX;

//! Locks, names, groups and stores for applications: one machine without IO around the consensus core.
//!
//! ```text
//! calls ─▶ services ─ commands ─▶ core ─▶ State ─▶ feed ─▶ mirrors of nodes outside the core
//!             ▲───── notices, outcomes ─────┘
//! ```
//! Every node has the whole [`State`]. A service keeps only what concerns its own node: calls and deadlines.

pub mod arguments;
mod backlog;
mod callers;
pub mod context;
pub mod crdt;
mod expiry;
mod groups;
mod holders;
pub mod kv;
pub mod ledger;
pub mod locks;
mod mirror;
pub mod names;
mod quota;
mod replica;
mod services;
pub mod state;
mod streams;
mod tail;
pub mod values;

pub use groups::GroupCounts;
pub use state::State;
pub use values::{Call, Output, Refusal};

use base::ids::NodeId;
use cluster::routes::marks::MarkChange;
use consensus::{Consensus, Operation};
use context::{Context, Effects, Kind, Service, Surroundings};
use replica::Replica;
use services::Services;
use std::collections::BTreeSet;
use std::time::Instant;
use store::entries::EntryNews;
use values::Holder;

pub struct Coordination {
    /// The time of the latest input.
    now: Instant,
    /// No input has come since the core and the services last ran.
    is_settled: bool,
    surroundings: Surroundings,
    replica: Replica,
    services: Services,
    effects: Effects,
}

impl Coordination {
    /// `boot` must differ at each start. Without a `core`, the calls that need one are refused.
    pub fn new(now: Instant, node: NodeId, boot: u64, raft_group: Option<Consensus<State>>) -> Self {
        let has_consensus = raft_group.is_some();
        Self {
            now,
            is_settled: false,
            surroundings: Surroundings { node, boot, has_consensus, ..Surroundings::default() },
            replica: Replica::new(raft_group),
            services: Services::default(),
            effects: Effects::default(),
        }
    }

    pub fn state(&self) -> &State {
        self.replica.state()
    }

    /// Until the state has caught up after a start, this node cannot tell holders that they lose their locks.
    pub fn is_synced(&self) -> bool {
        self.surroundings.is_synced
    }

    pub fn name_counts(&self) -> names::values::NameCounts {
        self.services.names.counts(&self.state().names)
    }

    pub fn group_counts(&self) -> GroupCounts {
        self.services.groups.counts()
    }

    pub fn raft_group(&self) -> Option<&Consensus<State>> {
        self.replica.raft_group.as_ref()
    }

    /// Gives the core an input that concerns no service and has no answer.
    pub fn with_consensus<R>(
        &mut self,
        now: Instant,
        input: impl FnOnce(&mut Consensus<State>) -> R,
    ) -> Option<R> {
        self.advance(now);
        self.replica.raft_group.as_mut().map(input)
    }

    /// An operator's change to the core. It is answered like a call, with `null`.
    pub fn operate(&mut self, now: Instant, id: u64, operation: Operation) {
        self.advance(now);
        match self.effects.callers.open(id, None).and(self.surroundings.require_consensus()) {
            Ok(()) => self.replica.operate(now, id, operation),
            Err(refusal) => self.effects.reply(id, Err(refusal)),
        }
    }

    pub fn members(&mut self, now: Instant, alive: &[NodeId]) {
        self.with_consensus(now, |raft_group| raft_group.members(now, alive));
        let own = self.surroundings.node;
        self.surroundings.alive = alive.iter().copied().filter(|node| *node != own).collect();
        self.each(|service, cx| service.members(cx));
    }

    pub fn link_up(&mut self, now: Instant, node: NodeId) {
        self.with_consensus(now, |raft_group| raft_group.link_up(now, node));
        self.surroundings.links.insert(node);
        self.replica.mirror.link_changed(node);
        self.each(|service, cx| service.link(cx, node, true));
    }

    pub fn link_down(&mut self, now: Instant, node: NodeId) {
        self.with_consensus(now, |raft_group| raft_group.link_down(now, node));
        self.surroundings.links.remove(&node);
        self.each(|service, cx| service.link(cx, node, false));
    }

    pub fn frame(&mut self, now: Instant, from: NodeId, frame: &[u8]) {
        self.advance(now);
        let Some((&kind, bytes)) = frame.split_first() else { return };
        if kind == Kind::Core as u8 {
            self.with_consensus(now, |raft_group| raft_group.frame(now, from, bytes));
        } else if kind == Kind::Mirror as u8 {
            self.replica.mirror.frame(from, bytes);
        } else {
            self.one(kind, |service, cx| service.frame(cx, from, bytes));
        }
    }

    /// Ids are never used again. One reply follows, unless the call is cancelled or its session ends.
    pub fn call(&mut self, now: Instant, id: u64, call: Call) {
        self.advance(now);
        let started = self.effects.callers.open(id, self.surroundings.holder(&call)).and_then(|()| {
            let kind = services::kind_of(&call);
            if let Some(Kind::Locks | Kind::Kv | Kind::Names) = kind {
                self.replica.admit(&self.effects)?;
                self.services.crdt.require_purged(&self.surroundings, &call.realm)?;
            }
            if let Some(Kind::Locks | Kind::Names) = kind {
                self.services.holders.require_released(self.surroundings.holder(&call).as_ref())?;
            }
            kind.and_then(|kind| self.one(kind as u8, |service, cx| service.call(cx, id, &call)))
                .unwrap_or_else(|| Err(Refusal::no_procedure(&call)))
        });
        if let Err(refusal) = started {
            self.effects.reply(id, Err(refusal));
        }
    }

    /// No reply follows. A lock that is still granted to the call is released.
    pub fn cancel(&mut self, now: Instant, id: u64) {
        self.advance(now);
        if self.effects.callers.close(id) {
            self.each(|service, cx| service.cancel(cx, id));
        }
    }

    /// Cancels a call and puts out this reply for it, behind any that it already has.
    pub fn answer(&mut self, now: Instant, id: u64, reply: Result<String, Refusal>) {
        self.cancel(now, id);
        self.effects.outputs.push_back(Output::Reply(id, reply));
    }

    pub fn session_ended(&mut self, now: Instant, realm: &str, session: u64) {
        self.advance(now);
        self.end(&self.surroundings.session(realm, session));
    }

    /// The shards of these sessions hang: they lose their locks and names, and hear of it when they go on.
    pub fn sessions_hung(&mut self, now: Instant, sessions: &BTreeSet<u64>) {
        self.advance(now);
        let hung = self.effects.callers.sessions().filter(|holder| sessions.contains(&holder.session));
        let holders = hung.cloned().collect();
        self.each(|service, cx| service.sessions_hung(cx, &holders));
    }

    /// Tells all live sessions that have ever called, before the calls of a new uplink. Others have ended.
    pub fn data_plane(&mut self, now: Instant, epoch: u64, sessions: Vec<(String, u64)>) {
        self.advance(now);
        self.surroundings.epoch = Some(epoch);
        let live = sessions.iter().map(|(realm, session)| self.surroundings.session(realm, *session));
        for holder in self.effects.callers.reconcile(live.collect()) {
            self.end(&holder);
        }
        self.each(|service, cx| service.data_plane(cx));
    }

    /// Takes the changed marks of this node's and other nodes' sessions.
    pub fn marks(&mut self, now: Instant, changes: &[MarkChange]) {
        self.advance(now);
        self.each(|service, cx| service.marks(cx, changes));
    }

    /// Takes the stored keys of the `crdt` store: all of them at first, then their changes.
    pub fn entries(&mut self, now: Instant, time: crdt::WallTime, news: EntryNews) {
        self.advance(now);
        self.surroundings.time = Some(time);
        let (state, surroundings) = (self.replica.state(), &self.surroundings);
        let cx = &mut Context { now, state, kind: Kind::Crdt, surroundings, effects: &mut self.effects };
        self.services.crdt.take_news(cx, time, news);
    }

    pub fn timeout(&mut self, now: Instant) {
        self.with_consensus(now, |raft_group| raft_group.timeout(now));
        self.each(|service, cx| service.timeout(cx));
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.replica.deadline().into_iter().chain(self.services.deadline()).min()
    }

    /// Inputs that were given together share their writes and frames.
    pub fn poll(&mut self) -> Option<Output> {
        while !self.is_settled {
            let turn = self.replica.turn(self.now, &mut self.surroundings, &mut self.effects);
            self.each(|service, cx| turn.notices.iter().for_each(|notice| service.notice(cx, notice)));
            for ((kind, tag), outcome) in turn.done {
                if kind == Kind::Core {
                    self.effects.reply(tag, outcome);
                } else {
                    self.one(kind as u8, |service, cx| service.done(cx, tag, outcome));
                }
            }
            self.each(|service, cx| service.flush(cx));
            self.is_settled = self.effects.requests.is_empty();
        }
        self.effects.outputs.pop_front()
    }

    fn advance(&mut self, now: Instant) {
        (self.now, self.is_settled) = (now, false);
    }

    fn end(&mut self, holder: &Holder) {
        for id in self.effects.callers.end(holder) {
            self.cancel(self.now, id);
        }
        self.each(|service, cx| service.session_ended(cx, holder));
    }

    fn each(&mut self, mut input: impl FnMut(&mut dyn Service, &mut Context)) {
        let (now, state, surroundings) = (self.now, self.replica.state(), &self.surroundings);
        for (kind, service) in self.services.all() {
            input(service, &mut Context { now, state, kind, surroundings, effects: &mut self.effects });
        }
    }

    fn one<R>(&mut self, number: u8, input: impl FnOnce(&mut dyn Service, &mut Context) -> R) -> Option<R> {
        let (now, state, surroundings) = (self.now, self.replica.state(), &self.surroundings);
        let (kind, service) = self.services.all().find(|(kind, _)| *kind as u8 == number)?;
        Some(input(service, &mut Context { now, state, kind, surroundings, effects: &mut self.effects }))
    }
}

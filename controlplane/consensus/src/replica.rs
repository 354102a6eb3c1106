//! One member of the Raft group: drives the engine, stores its log, and applies committed entries.

use crate::applied::Applied;
use crate::context::Context;
use crate::disk::Snapshot;
use crate::election::Election;
use crate::engine::{Engine, Input, Position, Start, Work};
use crate::leadership::Leadership;
use crate::requests::Requests;
use crate::roster::{MemberId, Roster};
use crate::snapshots::Receiving;
use crate::values::StateMachine;
use crate::wire::{Body, Entry, Kind, Message, Order, Piece, decode};
use base::ids::NodeId;
use std::collections::VecDeque;
use std::time::Instant;

pub struct Replica {
    engine: Engine,
    applied: Applied,
    leadership: Option<Leadership>,
    election: Election,
    started_at: Instant,
    held: VecDeque<Held>,
    /// The write that holds the present term and vote.
    term_barrier: u64,
    receiving: Receiving,
    received: Option<Snapshot>,
    /// Bytes applied since the last snapshot.
    log_bytes: usize,
    leader_commit: u64,
}

/// Work of the engine that waits for a flush.
struct Held {
    barrier: u64,
    work: u64,
    messages: Vec<Message>,
}

/// The replica cannot be trusted, and the node must discard it.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum Defect {
    #[error("this node's copy of the log is damaged")]
    Damaged,
    #[error("this node's copy of the log is older than one it had before")]
    Outdated,
    #[error("this node's replica differed from that of the majority")]
    Diverged,
}

impl Replica {
    /// The machine must be in the state of `snapshot`. A newcomer starts from the default one.
    pub fn new(context: &mut Context, snapshot: Snapshot, entries: Vec<Entry>) -> Self {
        let settings = &context.settings;
        let engine = Engine::start(Start {
            member: context.member_id(),
            hard: context.disk.header().hard,
            roster: &snapshot.roster,
            snapshot_index: snapshot.index,
            snapshot_term: snapshot.term,
            entries,
            quorum_ticks: (settings.election_timeout.as_millis() / settings.heartbeat.as_millis().max(1))
                as usize,
        });
        Self {
            engine,
            applied: Applied::new(snapshot),
            leadership: None,
            election: Election::new(context),
            started_at: context.now,
            held: VecDeque::new(),
            term_barrier: 0,
            receiving: Receiving::default(),
            received: None,
            log_bytes: 0,
            leader_commit: 0,
        }
    }

    pub fn applied(&self) -> &Applied {
        &self.applied
    }

    pub fn position(&self) -> Position {
        self.engine.position()
    }

    pub fn leadership(&mut self) -> Option<&mut Leadership> {
        self.leadership.as_mut()
    }

    pub fn last_contact(&self) -> Option<Instant> {
        self.election.last_contact()
    }

    pub fn lag(&self) -> u64 {
        self.leader_commit.max(self.position().hard.commit).saturating_sub(self.applied.index)
    }

    pub fn lag_of(&self, member: MemberId) -> Option<u64> {
        self.leadership
            .as_ref()
            .map(|_| self.position().last_index.saturating_sub(self.engine.matched(member)))
    }

    pub fn obey(&mut self, context: &mut Context, order: Order) -> Result<(), &'static str> {
        let Some(leadership) = &mut self.leadership else { return Ok(()) };
        leadership.obey(context, &mut self.engine, &self.applied.roster, order)
    }

    pub fn message(&mut self, context: &mut Context, from: MemberId, message: Message) -> Result<(), Defect> {
        let Message { kind, term, commit, .. } = message;
        let before = self.position();
        match kind {
            // A heartbeat names no index beyond those that this replica has acknowledged.
            Kind::Heartbeat if term >= before.hard.term && commit > before.last_index => {
                return Err(Defect::Outdated);
            }
            Kind::PreVote | Kind::Vote if !self.may_vote(context) => return Ok(()),
            Kind::TakeOver if context.is_stopping => return Ok(()),
            _ if self.held.len() >= HELD_MAX => return Ok(()),
            _ => self.engine.handle(Input::Message(from, message)),
        }
        let after = self.position();
        if after.leader == Some(from)
            && term == after.hard.term
            && matches!(kind, Kind::Append | Kind::Heartbeat)
        {
            self.election.heard_leader(context);
            self.leader_commit = self.leader_commit.max(commit);
        } else if (after.hard.term, after.hard.vote) != (before.hard.term, before.hard.vote) {
            self.election.await_votes(context);
        }
        self.follow_role(context);
        if let (Some(leadership), Kind::AppendReply | Kind::HeartbeatReply) = (&mut self.leadership, kind) {
            leadership.heard(context.now, from);
        }
        Ok(())
    }

    /// After a start, the other members first get time to report that our disk is an old copy.
    fn may_vote(&self, context: &Context) -> bool {
        let mut others = self.applied.roster.members.iter().filter(|member| member.node != context.node);
        context.now >= self.started_at + context.settings.election_timeout
            || others.all(|member| context.peers.has_answered(member.node))
    }

    pub fn piece(&mut self, context: &mut Context, node: NodeId, from: MemberId, piece: &Piece) {
        if self.received.is_none()
            && piece.term == self.position().hard.term
            && let Some(snapshot) = self.receiving.take(context, node, piece)
        {
            let Snapshot { index, term: log_term, ref roster, .. } = snapshot;
            self.engine.handle(Input::Snapshot { from, term: piece.term, index, log_term, roster });
            self.received = Some(snapshot);
        }
    }

    /// Takes a hint that `node` does not lead. If it is wrong, the others refuse the pre-vote.
    pub fn doubt(&mut self, context: &mut Context, node: NodeId) {
        if self.applied.roster.member_of(node).is_some_and(|member| self.position().leader == Some(member.id))
        {
            self.forget_leader(context);
        }
    }

    fn forget_leader(&mut self, context: &mut Context) {
        self.engine.handle(Input::ForgetLeader);
        self.election.hurry(context);
        self.leadership = None;
    }

    fn follow_role(&mut self, context: &Context) {
        let position = self.position();
        let term = (position.leader == Some(context.member_id())).then_some(position.hard.term);
        if term != self.leadership.as_ref().map(Leadership::term) {
            self.leadership = term.map(|term| Leadership::new(context, term));
            self.election.heard_leader(context);
        }
    }

    pub fn timeout(&mut self, context: &mut Context) {
        if let Some(leadership) = &mut self.leadership {
            leadership.timeout(context, &mut self.engine, &self.applied.roster);
        } else if context.now < self.election.deadline() {
            return;
        } else if self.position().leader.is_some() {
            self.forget_leader(context);
        } else {
            let is_flushed = context.disk.flushed() >= context.disk.barrier();
            if is_flushed && !context.is_stopping && self.may_vote(context) {
                self.engine.handle(Input::Campaign);
            }
            self.election.await_votes(context);
        }
        self.follow_role(context);
    }

    pub fn deadline(&self) -> Instant {
        self.leadership.as_ref().map_or(self.election.deadline(), Leadership::deadline)
    }

    /// Does all the work that the inputs so far have caused.
    pub fn advance(
        &mut self,
        context: &mut Context,
        machine: &mut dyn StateMachine,
        requests: &mut Requests,
    ) -> Result<(), Defect> {
        if context.disk.is_failing() && self.position().leader.is_some() {
            self.forget_leader(context);
        }
        loop {
            if let Some(leadership) = &mut self.leadership {
                leadership.submit(&mut self.engine, self.applied.term);
            }
            if let Some(mut work) = self.engine.poll() {
                self.store(context, machine, &mut work)?;
                work.committed.iter().for_each(|entry| self.apply(context, machine, requests, entry));
                self.serve_members(context, machine, requests, &work);
            } else if self.held.front().is_some_and(|held| held.barrier <= context.disk.flushed()) {
                self.release(context);
            } else {
                break;
            }
            self.engine.handle(Input::Applied(self.applied.index));
        }
        self.received = None;
        requests.finish_reads(context, machine, self.applied.index);
        self.compact(context, machine);
        Ok(())
    }

    fn store(
        &mut self,
        context: &mut Context,
        machine: &mut dyn StateMachine,
        work: &mut Work,
    ) -> Result<(), Defect> {
        if work.takes_snapshot {
            let snapshot = self.received.take().ok_or(Defect::Damaged)?;
            machine.restore(&snapshot.state.0).map_err(|_| Defect::Damaged)?;
            context.disk.clear();
            context.disk.put_snapshot(&snapshot);
            context.counters.snapshots_installed += 1;
            (self.applied, self.log_bytes) = (Applied::new(snapshot), 0);
        }
        work.entries.iter().for_each(|entry| context.disk.append(entry));
        if context.disk.set_hard_state(self.position().hard) {
            self.term_barrier = context.disk.barrier();
        }
        let mut messages = vec![];
        for message in work.messages.drain(..) {
            // Only a reply to entries vouches for the log. So a leader sends while it writes.
            if message.kind == Kind::AppendReply || context.disk.flushed() < self.term_barrier {
                messages.push(message);
            } else {
                self.send(context, message);
            }
        }
        self.held.push_back(Held { barrier: context.disk.barrier(), work: work.number, messages });
        Ok(())
    }

    fn release(&mut self, context: &mut Context) {
        let count = self.held.partition_point(|held| held.barrier <= context.disk.flushed());
        let flushed: Vec<_> = self.held.drain(..count).collect();
        flushed.last().into_iter().for_each(|last| self.engine.handle(Input::Flushed(last.work)));
        let mut messages = flushed.into_iter().flat_map(|held| held.messages).peekable();
        while let Some(message) = messages.next() {
            if !messages.peek().is_some_and(|next| next.supersedes(&message)) {
                self.send(context, message);
            }
        }
    }

    fn send(&self, context: &mut Context, message: Message) {
        // A lagging member also answers replicas that are not in its roster yet.
        let reported = || context.peers.reports().find(|(_, report)| report.standing.member == message.to);
        let in_roster = self.applied.roster.member(message.to).map(|member| member.node);
        let Some(node) = in_roster.or_else(|| Some(reported()?.0)) else { return };
        match message.kind {
            Kind::Append => context.counters.append_entries += 1,
            Kind::Heartbeat => context.counters.heartbeats += 1,
            Kind::PreVote => context.counters.request_pre_vote += 1,
            Kind::Vote => context.counters.request_vote += 1,
            _ => {}
        }
        context.send(node, Body::Raft(message));
    }

    fn apply(
        &mut self,
        context: &mut Context,
        machine: &mut dyn StateMachine,
        requests: &mut Requests,
        entry: &Entry,
    ) {
        self.log_bytes += entry.data.0.len();
        if let Some((key, result)) = self.applied.apply(machine, &mut context.counters, entry) {
            self.leadership.iter_mut().for_each(|leadership| leadership.applied(key));
            requests.finish(context, key, result);
        } else if entry.is_roster
            && let Some(roster) = decode(&entry.data.0).filter(Roster::is_valid)
            && self.engine.reconfigure(&self.applied.roster, &roster)
        {
            self.applied.roster = Roster { index: entry.index, ..roster };
            // Stores the commit index, so that a restart counts the same voters.
            context.disk.change();
            self.follow_role(context);
        }
    }

    fn serve_members(
        &mut self,
        context: &mut Context,
        machine: &dyn StateMachine,
        requests: &mut Requests,
        work: &Work,
    ) {
        let Some(leadership) = &mut self.leadership else { return };
        for &(round, index) in &work.confirmed {
            for (node, batch) in leadership.confirmed(round) {
                if node == context.node {
                    requests.confirm(batch.number, index);
                } else {
                    context.send(node, Body::Confirmed(batch, index));
                }
            }
        }
        for member in work.snapshots_wanted.iter().filter_map(|id| self.applied.roster.member(*id)) {
            leadership.send_snapshot(context, member, &self.applied.snapshot(machine));
        }
    }

    /// A large state is written less often, and a member that takes a snapshot needs the entries after it.
    fn compact(&mut self, context: &mut Context, machine: &dyn StateMachine) {
        let (header, entries) = (context.disk.header(), context.settings.snapshot_entries.max(1));
        let is_due = self.applied.index - header.snapshot_index >= entries
            && self.log_bytes >= header.snapshot_bytes.saturating_sub(SMALL_SNAPSHOT_BYTES) / 4
            && !self.leadership.as_ref().is_some_and(Leadership::is_sending_snapshot);
        if is_due || self.log_bytes >= LOG_BYTES_MAX {
            context.disk.put_snapshot(&self.applied.snapshot(machine));
            context.counters.snapshots += 1;
            self.engine.handle(Input::Compact { index: self.applied.index, keep: entries / 2 });
            self.log_bytes = 0;
        }
    }

    /// The state after the whole log. A lost leader may have acknowledged any entry of it.
    pub fn salvage(mut self, context: &mut Context, machine: &mut dyn StateMachine) -> Snapshot {
        for entry in self.engine.entries_after(self.applied.index) {
            self.applied.apply(machine, &mut context.counters, &entry);
        }
        self.applied.snapshot(machine)
    }
}

const HELD_MAX: usize = 65_536;
const LOG_BYTES_MAX: usize = 64 << 20;
const SMALL_SNAPSHOT_BYTES: usize = 4 << 20;

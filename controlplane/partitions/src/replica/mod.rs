//! One member of a partition's Raft group: drives the engine, stores its log, and applies committed entries.

mod leadership;
mod members;
mod opening;
mod serving;

pub use opening::{Damaged, Opened, open, salvage};
pub use serving::{Leader, Read, WINDOW_BYTES};

use crate::context::Context;
use crate::ids::PartitionId;
use crate::log::{EntryId, HardState};
use crate::machine::{Entry, Machine};
use crate::placement::Placement;
use crate::repairs::Repairs;
use crate::snapshot::State;
use crate::values::HEARTBEATS_PER_TIMEOUT;
use crate::wire::{Figures, Note, Offer, Report};
use base::ids::NodeId;
use consensus::engine::{self, Engine, Input, Kind, MemberId, Message, Start, Work};
use leadership::Leadership;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tracing::error;

pub struct Replica<M> {
    pub id: PartitionId,
    pub state: State<M>,
    pub repairs: Repairs,
    pub outbox: Vec<(NodeId, Note)>,
    /// It has had input since its last step, or has work left.
    pub is_due: bool,
    /// Its report has changed, apart from the figures.
    pub has_news: bool,
    /// Payloads of a snapshot are arriving, which a snapshot of its own would drop.
    pub is_receiving: bool,
    /// A backup needs the payloads of an earlier state.
    pub is_backed_up: bool,
    /// A new partition serves nobody until it has this many voters, or until this time.
    pub founding: Option<(usize, Instant)>,
    pub elections_won: u64,
    engine: Engine,
    leadership: Option<Leadership>,
    election_at: Instant,
    election_attempts: u32,
    /// Campaigns that it has left to others since it last had a leader.
    deferrals: u32,
    /// The node of the last leader or candidate, which the roster may not have yet.
    last_sender: (MemberId, NodeId),
    stored: HardState,
    /// The position in the log behind the present term and vote.
    term_barrier: u64,
    /// When to store the commit index without an entry to go with it.
    commit_at: Option<Instant>,
    held: VecDeque<Held>,
    committed: VecDeque<engine::Entry>,
    /// The commands of the first committed entry that are left, in bytes. None: all.
    commands_left: Option<usize>,
    /// Of the present step, and its bound for applying.
    work: usize,
    budget: usize,
    received: Option<State<M>>,
    snapshot: SnapshotSizes,
    serve_at: Option<Instant>,
    rng: fastrand::Rng,
}

/// Work of the engine that waits for a flush.
struct Held {
    barrier: u64,
    work: u64,
    messages: Vec<Message>,
}

#[derive(Clone, Copy)]
struct SnapshotSizes {
    state: u64,
    live: u64,
    /// Applied since.
    entries: u64,
}

/// The node's disk is an older copy than one it had before. The replica must not vote again.
pub struct Outdated;

impl<M: Machine> Replica<M> {
    /// `state` is the stored snapshot, which has `state_bytes`.
    pub fn new(
        cx: Context<'_>,
        id: PartitionId,
        (state, state_bytes): (State<M>, u64),
        entries: Vec<engine::Entry>,
        seed: u64,
    ) -> Self {
        let stored = cx.log().replica(id.replica()).map(|it| it.hard_state()).unwrap_or_default();
        let engine = Engine::start(Start {
            member: state.member,
            hard: engine::HardState { term: stored.term, vote: stored.vote, commit: stored.commit },
            roster: &state.placement.roster,
            snapshot_index: state.applied.index,
            snapshot_term: state.applied.term,
            entries,
            quorum_ticks: HEARTBEATS_PER_TIMEOUT as usize,
        });
        // The snapshot of a new replica is not flushed yet, and no reply may vouch for it before.
        let term_barrier = cx.log().end();
        let mut replica = Self {
            id,
            snapshot: SnapshotSizes { state: state_bytes, live: state.machine.live_bytes(), entries: 0 },
            state,
            repairs: Repairs::default(),
            outbox: Vec::new(),
            is_due: true,
            has_news: true,
            is_receiving: false,
            is_backed_up: false,
            founding: None,
            elections_won: 0,
            engine,
            leadership: None,
            election_at: cx.now,
            election_attempts: 0,
            deferrals: 0,
            last_sender: Default::default(),
            stored,
            term_barrier,
            commit_at: None,
            held: VecDeque::new(),
            committed: VecDeque::new(),
            commands_left: None,
            work: 0,
            budget: 0,
            received: None,
            serve_at: None,
            rng: fastrand::Rng::with_seed(seed),
        };
        if !replica.state.placement.is_sole_voter(replica.state.member) {
            replica.plan_election(cx.now, HURRY);
        }
        replica
    }

    pub fn leads(&self) -> bool {
        self.leadership.is_some()
    }

    /// Whether it has applied all that it knows to be committed.
    pub fn is_caught_up(&self) -> bool {
        self.state.applied.index >= self.engine.position().hard.commit
    }

    pub fn is_within_entry(&self) -> bool {
        self.commands_left.is_some()
    }

    pub fn report(&self) -> Report {
        let (position, State { member, placement, machine, .. }) = (self.engine.position(), &self.state);
        let members = placement.roster.members.iter().filter(|_| self.leads());
        let lags =
            members.map(|it| position.hard.commit.saturating_sub(self.engine.matched(it.id))).collect();
        let last = EntryId { index: position.last_index, term: position.last_term };
        Report {
            partition: self.id,
            member: *member,
            is_repairing: false,
            placement: placement.clone(),
            leads: self.leadership.as_ref().map(|leadership| leadership.term),
            figures: Figures { last, bytes: machine.live_bytes(), lags },
        }
    }

    pub fn message(
        &mut self,
        cx: Context<'_>,
        from: (MemberId, NodeId),
        message: Message,
    ) -> Result<(), Outdated> {
        let (Message { kind, term, commit, to, .. }, before) = (&message, self.engine.position());
        let (kind, term) = (*kind, *term);
        match kind {
            _ if *to != self.state.member || self.held.len() >= HELD_MAX => return Ok(()),
            // A heartbeat names no index beyond those that this replica has acknowledged.
            Kind::Heartbeat if term >= before.hard.term && *commit > before.last_index => {
                return Err(Outdated);
            }
            Kind::Append if !cx.can_write() => return Ok(()),
            Kind::TakeOver if !cx.peers.is_fit(cx.peers.node) => return Ok(()),
            _ => self.engine.handle(Input::Message(from.0, message)),
        }
        (self.is_due, self.last_sender) = (true, from);
        let after = self.engine.position();
        if after.leader == Some(from.0) && term == after.hard.term {
            (self.election_at, self.election_attempts) = (cx.now + cx.settings.election_timeout, 0);
            self.deferrals = 0;
        } else if (after.hard.term, after.hard.vote) != (before.hard.term, before.hard.vote) {
            self.await_votes(cx);
        }
        self.follow_role(cx);
        if let (Some(leadership), Kind::AppendReply | Kind::HeartbeatReply) = (&mut self.leadership, kind) {
            leadership.heard.insert(from.0, cx.now);
        }
        Ok(())
    }

    /// Takes a snapshot whose payloads are in the log. None: the replica was created from it.
    pub fn install(&mut self, cx: Context<'_>, node: NodeId, offer: &Offer, state: Option<State<M>>) {
        let (&Offer { from, term, last, .. }, roster) = (offer, &offer.placement.roster);
        self.engine.handle(Input::Snapshot { from, term, index: last.index, log_term: last.term, roster });
        (self.received, self.last_sender, self.is_due) = (state, (from, node), true);
        self.election_at = cx.now + cx.settings.election_timeout;
        self.follow_role(cx);
        // At once, so that no later entry is applied to the old state.
        self.advance(cx);
        self.received = None;
    }

    /// Frames of a node were lost, or it is out of reach (true). A wrong guess about the leader is harmless,
    /// because the others refuse the pre-vote.
    pub fn peer_lost(&mut self, cx: Context<'_>, node: NodeId, is_unreachable: bool) {
        self.detach(node);
        let member = self.state.placement.roster.member_of(node).map(|member| member.id);
        if is_unreachable && member.is_some() && self.engine.position().leader == member {
            self.forget_leader(cx);
        }
        self.is_due = true;
    }

    fn forget_leader(&mut self, cx: Context<'_>) {
        self.engine.handle(Input::ForgetLeader);
        self.plan_election(cx.now, HURRY);
    }

    /// Leaves time for an election to end. Later ones get longer, since votes wait for slow disks.
    fn await_votes(&mut self, cx: Context<'_>) {
        self.election_attempts = (self.election_attempts + 1).min(ATTEMPTS_COUNTED_MAX);
        self.plan_election(cx.now + HURRY * self.election_attempts, HURRY * self.election_attempts);
    }

    fn plan_election(&mut self, earliest: Instant, spread: Duration) {
        self.election_at = earliest + spread * self.rng.u32(50..1_000) / 1_000;
    }

    pub fn deadline(&self) -> Option<Instant> {
        let own = match &self.leadership {
            Some(leadership) => leadership.tick_at.filter(|_| self.state.placement.roster.members.len() > 1),
            None => Some(self.election_at),
        };
        let founding = self.founding.map(|(_, until)| until);
        [own, self.serve_at, self.commit_at, self.repairs.deadline(), founding].into_iter().flatten().min()
    }

    pub fn needs_step(&self, now: Instant, flushed: u64) -> bool {
        self.is_due
            || self.held.front().is_some_and(|held| held.barrier <= flushed)
            || self.deadline().is_some_and(|at| at <= now)
    }

    /// An estimate of the work of its next step, in bytes of entries.
    pub fn load(&self) -> usize {
        let unapplied = self.engine.position().last_index.saturating_sub(self.state.applied.index);
        let first = self.engine.data(self.state.applied.index + 1).map_or(0, <[u8]>::len);
        first * unapplied as usize
    }

    /// Does the work that timers and inputs have caused, up to a bound. Returns the work done. `has_time`:
    /// else it only keeps Raft going.
    pub fn step(&mut self, cx: Context<'_>, facts: &M::Facts, has_time: bool) -> usize {
        (self.is_due, self.work, self.budget) = (!has_time, 0, if has_time { STEP_WORK_MAX } else { 0 });
        self.handle_timers(cx);
        self.advance(cx);
        if has_time {
            self.tend_repairs(cx);
            self.lead(cx, facts);
            self.advance(cx);
            self.compact(cx);
        }
        self.work
    }

    fn handle_timers(&mut self, cx: Context<'_>) {
        let voters = self.state.placement.roster.voters().count();
        self.founding.take_if(|(awaited, until)| voters >= *awaited || *until <= cx.now);
        if self.commit_at.take_if(|at| *at <= cx.now).is_some() {
            self.store_hard_state(cx);
        }
        if self.leads() {
            self.tick(cx);
        } else if cx.now < self.election_at {
            return;
        } else if self.engine.position().leader.is_some() {
            self.forget_leader(cx);
        } else if self.deferrals < DEFERRALS_MAX && self.may_be_outdated(cx) {
            self.deferrals += 1;
            self.plan_election(cx.now + HURRY, HURRY);
        } else {
            // A node that is about to stop leads only if nobody else will.
            let is_reluctant = cx.peers.own.intent.is_stopping && self.election_attempts < 2;
            let is_alone = self.state.placement.is_sole_voter(self.state.member);
            if is_alone || !(is_reluctant || cx.peers.own.is_disk_failing) {
                self.engine.handle(Input::Campaign);
            }
            self.await_votes(cx);
        }
        self.follow_role(cx);
    }

    /// Whether another voter has a later log, or may be about to say so. Raft does not need this, but a node
    /// that was set back to an old disk could else form a majority with one that lags, and overwrite the only
    /// good log.
    fn may_be_outdated(&self, cx: Context<'_>) -> bool {
        let (own, peers) = (self.engine.position(), cx.peers);
        let is_new = |node: &NodeId| peers.duration(cx.now, *node) < MEETING_TIME;
        self.state.placement.roster.voters().filter(|voter| voter.node != peers.node).any(|voter| match peers
            .status(voter.node)
        {
            Some(status) => status.report(self.id).is_some_and(|it| {
                let last = it.figures.last;
                it.member == voter.id
                    && peers.is_fit(voter.node)
                    && (last.term, last.index) > (own.last_term, own.last_index)
            }),
            None => peers.up.iter().any(is_new),
        })
    }

    fn tend_repairs(&mut self, cx: Context<'_>) {
        let lost = self.repairs.tend(cx.now, self.state.placement.others(cx.peers.node), &mut self.outbox);
        if lost > 0 {
            error!(partition = %self.id, lost, "dropping messages that are damaged on all replicas");
        }
    }

    fn advance(&mut self, cx: Context<'_>) {
        let flushed = cx.log().flushed();
        loop {
            if let Some(mut work) = self.engine.poll() {
                self.store(cx, &mut work, flushed);
                self.committed.extend(work.committed);
                work.snapshots_wanted.into_iter().for_each(|member| self.offer_snapshot(cx, member));
            } else if self.held.front().is_some_and(|held| held.barrier <= flushed) {
                self.release(flushed);
            } else if self.committed.is_empty() || self.work >= self.budget {
                break;
            } else {
                self.work += self.apply_next(cx, self.budget - self.work);
            }
            self.engine.handle(Input::Applied(self.state.applied.index));
        }
        self.is_due |= !self.committed.is_empty();
        if self.engine.position().hard.commit > self.stored.commit {
            self.commit_at.get_or_insert(cx.now + COMMIT_DELAY);
        }
    }

    fn store(&mut self, cx: Context<'_>, work: &mut Work, flushed: u64) {
        if work.takes_snapshot {
            self.state = self.received.take().expect("the engine takes only the snapshot that it was given");
            (self.committed, self.commands_left, self.has_news) = (VecDeque::new(), None, true);
            self.take_snapshot(cx);
        }
        if !work.entries.is_empty() {
            let mut log = cx.log();
            for engine::Entry { index, term, data, .. } in &work.entries {
                let entry = EntryId { index: *index, term: *term };
                log.append(self.id.replica(), entry, &data.0).expect("Raft replaces no applied entry");
            }
        }
        let hard = self.engine.position().hard;
        let is_new_term = (hard.term, hard.vote) != (self.stored.term, self.stored.vote);
        if is_new_term || work.takes_snapshot || !work.entries.is_empty() {
            self.store_hard_state(cx);
            let end = cx.log().end();
            self.held.push_back(Held { barrier: end, work: work.number, messages: Vec::new() });
            self.term_barrier = if is_new_term { end } else { self.term_barrier };
        }
        let barrier = self.held.back().map_or(0, |held| held.barrier).max(self.term_barrier);
        if self.held.back().is_none_or(|held| held.barrier < barrier) {
            self.held.push_back(Held { barrier, work: work.number, messages: Vec::new() });
        }
        for message in work.messages.drain(..) {
            // Only a reply to entries vouches for the log. So a leader sends while it writes.
            match self.held.back_mut() {
                Some(held) if message.kind == Kind::AppendReply || flushed < self.term_barrier => {
                    held.messages.push(message);
                }
                _ => self.send(message),
            }
        }
        self.held.back_mut().into_iter().for_each(|held| held.work = work.number);
    }

    fn store_hard_state(&mut self, cx: Context<'_>) {
        let engine::HardState { term, vote, commit } = self.engine.position().hard;
        let hard = HardState { term, vote, commit };
        if std::mem::replace(&mut self.stored, hard) != hard {
            cx.log().set_hard_state(self.id.replica(), hard).expect("the log has this replica");
        }
        self.commit_at = None;
    }

    fn release(&mut self, flushed: u64) {
        let count = self.held.partition_point(|held| held.barrier <= flushed);
        let done: Vec<_> = self.held.drain(..count).collect();
        done.last().into_iter().for_each(|last| self.engine.handle(Input::Flushed(last.work)));
        let mut messages = done.into_iter().flat_map(|held| held.messages).peekable();
        while let Some(message) = messages.next() {
            if !messages.peek().is_some_and(|next| next.supersedes(&message)) {
                self.send(message);
            }
        }
    }

    fn send(&mut self, message: Message) {
        let Placement { generation, roster, .. } = &self.state.placement;
        let sender = (self.last_sender.0 == message.to).then_some(self.last_sender.1);
        let node = roster.member(message.to).map(|member| member.node).or(sender);
        let note = Note::Raft { generation: *generation, from: self.state.member, message };
        self.outbox.extend(node.map(|node| (node, note)));
    }

    /// Applies the first committed entry, or as many of its commands as `budget` allows. Returns the work.
    fn apply_next(&mut self, cx: Context<'_>, budget: usize) -> usize {
        let Some(next) = self.committed.pop_front() else { return 0 };
        let (&engine::Entry { index, term, is_roster, .. }, data, mut work) = (&next, &next.data.0, 1);
        if is_roster {
            self.apply_placement(cx, index, data);
        } else if let Some(mut entry) = Entry::read(index, data) {
            let left = self.commands_left.take().unwrap_or(entry.commands.len());
            entry.commands = &entry.commands[entry.commands.len() - left..];
            while !entry.commands.is_empty() && work <= budget {
                work += self.state.machine.apply(&mut entry);
            }
            if !entry.commands.is_empty() {
                self.commands_left = Some(entry.commands.len());
                self.committed.push_front(next);
                return work;
            }
        }
        self.snapshot.entries += data.len() as u64 + ENTRY_BYTES;
        self.state.applied = EntryId { index, term };
        work
    }

    fn apply_placement(&mut self, cx: Context<'_>, index: u64, data: &[u8]) {
        if let Some(mut next) = Placement::from_entry(data)
            && self.engine.reconfigure(&self.state.placement.roster, &next.roster)
        {
            next.roster.index = index;
            (self.state.placement, self.has_news, self.is_due) = (next, true, true);
            // So that a restart counts the same voters.
            self.store_hard_state(cx);
            self.follow_role(cx);
        }
    }

    /// Frees memory and disk. A large state is written less often.
    fn compact(&mut self, cx: Context<'_>) {
        let SnapshotSizes { state, live, entries } = self.snapshot;
        let dead = (live + entries).saturating_sub(self.state.machine.live_bytes());
        let due = cx.settings.snapshot_bytes.max(2 * state);
        if entries == 0 || entries.max(dead) < due || self.commands_left.is_some() || !cx.can_write() {
            return;
        }
        let is_sending = self.leadership.as_ref().is_some_and(|it| !it.transfers.is_empty());
        if self.is_receiving || self.is_backed_up || (is_sending && entries < due + TRANSFER_ENTRY_BYTES_MAX)
        {
            return;
        }
        self.end_transfers(|_| true);
        self.take_snapshot(cx);
        self.work += self.snapshot.state as usize / SAVED_BYTES_PER_WORK;
        let (index, members) = (self.state.applied.index, self.state.placement.roster.members.iter());
        let followers = members.filter(|it| self.leads() && cx.peers.is_fit(it.node));
        let slowest = followers.map(|member| self.engine.matched(member.id)).min().unwrap_or(index);
        self.engine.handle(Input::Compact { index, keep: index.saturating_sub(slowest).max(ENTRIES_KEPT) });
    }

    fn take_snapshot(&mut self, cx: Context<'_>) {
        let write = self.state.prepare(self.id);
        match write(&mut cx.log()) {
            Ok(state) => {
                self.snapshot = SnapshotSizes { state, live: self.state.machine.live_bytes(), entries: 0 }
            }
            Err(error) => {
                error!(partition = %self.id, %error, "cannot take a snapshot; the log grows");
                self.snapshot.state *= 2;
            }
        }
    }
}

/// The longest wait before a campaign once the leader is known to be gone.
const HURRY: Duration = Duration::from_millis(150);
/// Nodes that come up together are all linked within this time.
const MEETING_TIME: Duration = Duration::from_secs(1);
const DEFERRALS_MAX: u32 = 20;
const ATTEMPTS_COUNTED_MAX: u32 = 10;
const HELD_MAX: usize = 65_536;
/// About 2 ms.
const STEP_WORK_MAX: usize = 20_000;
const SAVED_BYTES_PER_WORK: usize = 16;
const COMMIT_DELAY: Duration = Duration::from_millis(200);
/// Memory of an entry beside its data.
const ENTRY_BYTES: u64 = 160;
/// Entries that stay in memory after a snapshot, so that a new leader can serve a follower that is a little
/// behind.
const ENTRIES_KEPT: u64 = 8;
/// Entries that a leader collects for a member that fetches a snapshot. Beyond them it begins again, and the
/// member keeps what it has fetched.
const TRANSFER_ENTRY_BYTES_MAX: u64 = 32 << 20;

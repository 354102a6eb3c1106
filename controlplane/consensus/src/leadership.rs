//! The duties of a leader during one term: batches of proposals and reads, members, snapshots, checks.

use crate::context::Context;
use crate::disk::Snapshot;
use crate::engine::{Engine, Input};
use crate::reconciler::{Health, Reconciler};
use crate::roster::{MemberId, RaftMember, Roster};
use crate::snapshots::Sending;
use crate::values::{COMMAND_BYTES_MAX, REQUESTS_MAX};
use crate::wire::{Blob, Key, Order, Payload, Proposal, encode};
use base::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::{Duration, Instant};

pub struct Leadership {
    term: u64,
    tick_at: Instant,
    check_at: Instant,
    is_check_needed: bool,
    batch: Vec<(Key, Blob)>,
    /// Proposals of this term that are not applied yet. Their repetitions stay out of the log.
    open: BTreeSet<Key>,
    /// The latest batch of reads of each member, until a round takes them.
    readers: BTreeMap<NodeId, Key>,
    /// Rounds of heartbeats that confirm reads. The leader numbers them, so a repeated request cannot be
    /// confirmed by old replies.
    rounds: BTreeMap<u64, BTreeMap<NodeId, Key>>,
    round: u64,
    /// When each member last answered, or else when this leader first saw it.
    heard: BTreeMap<MemberId, Instant>,
    health: Health,
    /// The commit index at the last tick. A member that has reached it is caught up.
    earlier_commit: u64,
    reconciler: Reconciler,
    voter_changes: Vec<Instant>,
    snapshots: BTreeMap<MemberId, Sending>,
}

impl Leadership {
    pub fn new(context: &Context, term: u64) -> Self {
        Self {
            term,
            tick_at: context.now + context.settings.heartbeat,
            check_at: context.now + CHECK_INTERVAL,
            is_check_needed: true,
            batch: vec![],
            open: BTreeSet::new(),
            readers: BTreeMap::new(),
            rounds: BTreeMap::new(),
            round: 0,
            heard: BTreeMap::new(),
            health: Health::default(),
            earlier_commit: u64::MAX,
            reconciler: Reconciler::default(),
            voter_changes: vec![],
            snapshots: BTreeMap::new(),
        }
    }

    pub fn term(&self) -> u64 {
        self.term
    }

    pub fn heard(&mut self, now: Instant, member: MemberId) {
        self.heard.insert(member, now);
    }

    /// A proposal that finds no room is dropped; its origin repeats it.
    pub fn propose(&mut self, proposal: Proposal) {
        let key = proposal.key;
        if proposal.command.0.len() <= COMMAND_BYTES_MAX
            && self.open.len() < OPEN_MAX
            && self.open.insert(key)
        {
            self.batch.push((key, encode(&Payload::Command(proposal)).into()));
        }
    }

    pub fn applied(&mut self, key: Key) {
        self.open.remove(&key);
        self.is_check_needed = true;
    }

    pub fn confirm(&mut self, node: NodeId, batch: Key) {
        let latest = self.readers.entry(node).or_insert(batch);
        if latest.life != batch.life || latest.number < batch.number {
            *latest = batch;
        }
    }

    pub fn confirmed(&mut self, round: u64) -> BTreeMap<NodeId, Key> {
        self.rounds.remove(&round).unwrap_or_default()
    }

    /// Hands the batches to the engine. Reads wait until an entry of this term is applied.
    pub fn submit(&mut self, engine: &mut Engine, applied_term: u64) {
        let (keys, data): (Vec<_>, Vec<_>) = self.batch.drain(..).unzip();
        if !data.is_empty() && !engine.append(data, false) {
            keys.iter().for_each(|key| _ = self.open.remove(key));
        }
        if applied_term == self.term && !self.readers.is_empty() && self.rounds.len() < ROUNDS_MAX {
            self.round += 1;
            self.rounds.insert(self.round, take(&mut self.readers));
            engine.handle(Input::Confirm(self.round));
        }
    }

    pub fn send_snapshot(&mut self, context: &mut Context, to: RaftMember, snapshot: &Snapshot) {
        self.snapshots.insert(to.id, Sending::start(context, to, self.term, snapshot));
    }

    pub fn piece_taken(&mut self, context: &mut Context, member: MemberId, index: u64, bytes: usize) {
        if let Some(sending) = self.snapshots.get_mut(&member) {
            sending.taken(context, index, bytes);
        }
    }

    pub fn is_sending_snapshot(&self) -> bool {
        !self.snapshots.is_empty()
    }

    /// Starts an operator's order, or returns why it cannot. The origin repeats it until it sees the effect.
    pub fn obey(
        &mut self,
        context: &mut Context,
        engine: &mut Engine,
        roster: &Roster,
        order: Order,
    ) -> Result<(), &'static str> {
        self.examine(context, engine, roster);
        match order {
            Order::Succeed { term, heir } if term == self.term => {
                self.hand_over(context, engine, roster, heir).ok_or("no such voter answers the leader")
            }
            Order::Succeed { .. } => Ok(()),
            Order::Remove(id) => {
                let Some(member) = roster.member(id).filter(|_| !roster.barred.contains(&id)) else {
                    return Ok(());
                };
                if !self.health.carries(&roster.without(id)) {
                    return Err("without this node, no majority of the voters would be left");
                }
                let life =
                    context.peers.get(member.node).map(|peer| peer.heard.life).filter(|life| *life != 0);
                let life = if id == context.member_id() { context.life } else { life.unwrap_or(id) };
                engine.append(vec![encode(&roster.barring([id, life])).into()], true);
                Ok(())
            }
        }
    }

    fn hand_over(
        &self,
        context: &mut Context,
        engine: &mut Engine,
        roster: &Roster,
        heir: Option<MemberId>,
    ) -> Option<()> {
        let others = self.health.responsive.iter().copied().filter(|id| *id != context.member_id());
        let fit = others.filter(|id| roster.is_voter(*id) && heir.is_none_or(|heir| heir == *id));
        let best = fit.max_by_key(|id| engine.matched(*id))?;
        if !engine.position().is_transferring {
            context.counters.leader_transfers += 1;
            engine.handle(Input::Transfer(best));
        }
        Some(())
    }

    pub fn timeout(&mut self, context: &mut Context, engine: &mut Engine, roster: &Roster) {
        if context.now < self.tick_at {
            return;
        }
        self.tick_at = context.now + context.settings.heartbeat;
        engine.handle(Input::Tick);
        self.snapshots.retain(|member, sending| {
            let goes_on = sending.tick(context, engine.matched(*member));
            if !goes_on {
                engine.handle(Input::SnapshotEnded(*member));
            }
            goes_on
        });
        self.examine(context, engine, roster);
        self.earlier_commit = engine.position().hard.commit;
        if context.is_stopping {
            self.hand_over(context, engine, roster, None);
        } else if let Some(next) = self.reconciler.next(context, roster, &self.health) {
            if !next.is_voter(context.member_id()) {
                self.hand_over(context, engine, roster, None);
            } else if engine.append(vec![encode(&next).into()], true) {
                self.count_change(context, roster, &next);
            }
        }
        if self.is_check_needed && self.check_at <= context.now {
            self.check_at = context.now + CHECK_INTERVAL;
            self.is_check_needed = !engine.append(vec![encode(&Payload::Check).into()], false);
        }
    }

    fn examine(&mut self, context: &mut Context, engine: &Engine, roster: &Roster) {
        let mut health = Health::default();
        self.heard.retain(|id, _| roster.member(*id).is_some());
        self.heard(context.now, context.member_id());
        for &RaftMember { id, node, .. } in &roster.members {
            let silence = context.now - *self.heard.entry(id).or_insert(context.now);
            let is_linked = node == context.node || context.peers.is_linked(node);
            if is_linked && silence < context.settings.election_timeout && engine.matched(id) > 0 {
                health.responsive.push(id);
                health.caught_up.extend((engine.matched(id) >= self.earlier_commit).then_some(id));
            }
            let is_silent = silence >= context.settings.election_timeout * SILENT_TIMEOUTS;
            let was_silent = self.health.silent.contains(&id);
            health.silent.extend(is_silent.then_some(id));
            context.counters.peer_dead += u64::from(is_silent && !was_silent);
            context.counters.peer_recovered += u64::from(was_silent && !is_silent);
        }
        self.health = health;
    }

    fn count_change(&mut self, context: &mut Context, old: &Roster, new: &Roster) {
        if old.voters().eq(new.voters()) {
            return;
        }
        let is_evicted =
            |member: RaftMember| new.member(member.id).is_none() && !old.barred.contains(&member.id);
        context.counters.voter_operations += 1;
        context.counters.voter_evictions += u64::from(old.voters().any(is_evicted));
        self.voter_changes.retain(|at| context.now < *at + CHURN_WINDOW);
        self.voter_changes.push(context.now);
        if self.voter_changes.len() > CHURN_CHANGES_MAX {
            context.counters.voter_churn_bursts += 1;
            self.voter_changes.clear();
        }
    }

    pub fn deadline(&self) -> Instant {
        self.tick_at
    }
}

const OPEN_MAX: usize = 8 * REQUESTS_MAX;
const ROUNDS_MAX: usize = 4;
const SILENT_TIMEOUTS: u32 = 2;
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const CHURN_WINDOW: Duration = Duration::from_secs(60);
const CHURN_CHANGES_MAX: usize = 3;

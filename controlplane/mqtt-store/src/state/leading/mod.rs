//! The work of a partition's leader: it answers gateways, sends deliveries, and proposes the upkeep.
//!
//! None of this state is stored. A new leader begins without it, and the gateways attach again.

mod deliveries;
mod forwarding;
mod hands;
mod pages;
mod peeks;
mod returns;
mod transit;
mod watchers;

pub use transit::TRANSIT_WAIT_MAX;

use crate::command::{Command, Limits, Upkeep};
use crate::event::{Event, Peek, Probe, Tell};
use crate::state::Partition;
use crate::state::effects::Output;
use base::ids::NodeId;
use partitions::{Batch, Leader};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};
use tracing::{info, warn};

/// The knowledge of a node that its leaders need.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Facts {
    pub limits: Limits,
    /// None: this node cannot tell, because it has just started or its data plane is down.
    pub alive: Option<Alive>,
    pub stand_in_after: Duration,
    pub owner_wait: Duration,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Alive {
    pub control_planes: BTreeSet<NodeId>,
    /// With their epochs. None: this node runs no data plane, so the other gateways are the witnesses.
    pub data_planes: Option<BTreeSet<(NodeId, u64)>>,
}

#[derive(Default)]
pub struct Leading {
    watchers: watchers::Watchers,
    hands: hands::Hands,
    returns: returns::Returns,
    transit: transit::Transit,
    trays: BTreeMap<partitions::PartitionId, forwarding::Tray>,
    /// Since when the new connection of each session has waited for the will of the last one.
    will_waits: BTreeMap<u64, Instant>,
    /// The nodes that have lines or an import here and are away, and since when.
    absent: BTreeMap<NodeId, Instant>,
    /// By the gateway that reaches them: data planes whose control planes are down.
    orphans: BTreeMap<NodeId, Vec<(NodeId, u64)>>,
    probes: VecDeque<(NodeId, Probe)>,
    /// With their tickets.
    peeks: VecDeque<(NodeId, u64, Peek)>,
    /// Known from the last turn.
    node: NodeId,
    tick_at: Option<Instant>,
}

impl Leading {
    pub fn watchers(&self) -> impl Iterator<Item = NodeId> {
        self.watchers.nodes()
    }
}

/// One call of the leader.
struct Turn<'a, 'b> {
    leader: &'a mut Leader<'b>,
    /// None: an earlier proposal is not applied yet.
    batch: Option<Batch>,
    wake_at: Option<Instant>,
}

impl Turn<'_, '_> {
    /// False: not now. The leader is called again when it can propose.
    fn propose(&mut self, upkeep: impl FnOnce(&mut Batch) -> Upkeep) -> bool {
        let Some(batch) = self.batch.as_mut().filter(|batch| batch.bytes() < PROPOSAL_BYTES) else {
            return false;
        };
        let command = Command::Upkeep(upkeep(batch));
        batch.push(&command);
        true
    }

    fn can_propose(&self) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.bytes() < PROPOSAL_BYTES)
    }

    /// If the time has not come, the leader is called again then.
    fn is_due(&mut self, at: Instant) -> bool {
        let is_due = at <= self.leader.now();
        if !is_due {
            self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
        }
        is_due
    }
}

impl Partition {
    pub(super) fn begin_or_end_leading(&mut self, is_leading: bool) {
        self.core
            .effects
            .outputs
            .keys()
            .copied()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|it| self.attach_or_detach(it, false));
        let (effects, counters) = (&mut self.core.effects, Default::default());
        let counters = std::mem::replace(&mut effects.counters, counters);
        (self.leading, *effects) = Default::default();
        (effects.is_leading, effects.counters) = (is_leading, counters);
        for session in self.sessions.values().filter(|_| is_leading) {
            effects.groups.extend(session.group().map(|_| session.key));
            effects.to_pack.extend(session.wants_packing().then_some(session.key));
            let is_read = session.holder.is_some() || session.departure.is_some();
            effects.to_unpack.extend(
                (is_read && session.queue.front().is_some_and(|it| it.is_page())).then_some(session.key),
            );
        }
    }

    pub(super) fn attach_or_detach(&mut self, node: NodeId, is_attached: bool) {
        if is_attached {
            self.core.effects.outputs.insert(node, Output::default());
            return;
        }
        self.core.effects.outputs.remove(&node);
        self.core.effects.held.retain(|(holder, _), _| *holder != node);
        for (_, key) in self.lines_of(node, 0..=u8::MAX) {
            self.core.effects.greetings.remove(&key);
            let holder = self.sessions.get_mut(&key).and_then(|session| session.holder.as_mut());
            holder.into_iter().for_each(|holder| (holder.emitted, holder.is_due) = (None, false));
        }
        self.leading.probes.retain(|(asker, _)| *asker != node);
        self.leading.watchers.remove(node);
        self.leading.orphans.remove(&node);
        self.leading.hands.detach(node);
        self.leading.transit.detach(node);
    }

    pub(super) fn take_tell(&mut self, node: NodeId, tell: Tell) {
        match tell {
            Tell::Watch(known) => self.leading.watchers.add(node, known),
            Tell::Synced(changes) => self.leading.watchers.confirm(node, changes),
            Tell::HasShards(has_shards) => self.leading.hands.set_shards(node, has_shards),
            Tell::Handed { ticket, members, is_over } => self.leading.hands.answer(ticket, members, is_over),
            Tell::Taken(target, through, version) => {
                self.leading.trays.entry(target).or_default().set_taken(through, version)
            }
            Tell::Orphans(orphans) => _ = self.leading.orphans.insert(node, orphans),
            Tell::FlushAll(ticket) => self.leading.transit.begin_flush(node, ticket),
            Tell::Flushed(ticket) => self.leading.transit.note_flushed(node, ticket),
            Tell::Drain { ticket, source, heirs } => self.begin_drain((node, ticket), source, heirs),
            Tell::Returned(keys) => self.note_returned(node, &keys),
            Tell::Probe(probe) => self.leading.probes.push_back((node, probe)),
            Tell::Peek(ticket, peek) => self.leading.peeks.push_back((node, ticket, peek)),
            Tell::Sessions(ticket, query) => {
                let sessions = self.list(self.leading.node, &query);
                self.core.effects.emit(node, &Event::Sessions(ticket, sessions));
            }
        }
    }

    pub(super) fn serve_gateways(&mut self, facts: &Facts, leader: &mut Leader<'_>) -> Option<Instant> {
        self.leading.node = leader.node();
        let mut turn = Turn { batch: leader.is_settled().then(Batch::default), leader, wake_at: None };
        if self.core.limits != facts.limits {
            turn.propose(|_| Upkeep::Configure(facts.limits));
        }
        self.withdraw_wills(&mut turn);
        self.watch_nodes(facts, &mut turn);
        if !self.migration.is_running() {
            self.tend_timers(&mut turn);
            let spread = self.tend_watchers(&mut turn);
            self.answer_waiting(spread, &mut turn);
            self.answer_probes(&mut turn);
            self.send_deliveries(&mut turn);
            self.forward(&mut turn);
            self.tend_flush(&turn);
            self.tend_drains();
            self.hand_out(&mut turn);
        }
        self.tend_pages(&mut turn);
        self.answer_peek(&mut turn);
        for (&node, output) in &mut self.core.effects.outputs {
            Some(output.take())
                .filter(|events| !events.is_empty())
                .into_iter()
                .for_each(|it| turn.leader.send(node, it));
        }
        turn.batch.iter_mut().filter(|batch| !batch.is_empty()).for_each(|batch| turn.leader.propose(batch));
        turn.wake_at
    }

    fn answer_probes(&mut self, turn: &mut Turn<'_, '_>) {
        let mut work = 0;
        while work < PROBES_WORK_MAX
            && let Some((node, Probe { line, number, envelope, bytes })) = self.leading.probes.pop_front()
        {
            let has_room = self.admits(&envelope, bytes);
            self.core.effects.emit(node, &Event::Probed(line, number, has_room));
            work += 1 + self.receivers.len();
        }
        if !self.leading.probes.is_empty() {
            turn.wake_at = Some(turn.leader.now());
        }
    }

    /// The wall clock may step, so long sleeps are cut short.
    fn tend_timers(&mut self, turn: &mut Turn<'_, '_>) {
        let (Some(due_ms), now) = (self.tick_ms(), turn.leader.now()) else { return };
        let left = Duration::from_millis(due_ms.saturating_sub(turn.leader.wall_ms())).min(SLEEP_MAX);
        let at = self.leading.tick_at.map_or(now + left, |earliest| earliest.max(now + left));
        if turn.is_due(at) && turn.propose(|_| Upkeep::Tick) {
            self.leading.tick_at = Some(now + TICK_PAUSE);
        }
    }

    /// Ends the lines of nodes of which neither plane is alive, and a migration's wait for nodes.
    fn watch_nodes(&mut self, facts: &Facts, turn: &mut Turn<'_, '_>) {
        let (now, is_migrating) = (turn.leader.now(), self.migration.is_running());
        let is_attached = |node: &NodeId| self.core.effects.outputs.contains_key(node);
        let is_dead = |node: &NodeId, epoch| {
            let is_reached = |it: &Alive| match &it.data_planes {
                Some(reached) => reached.contains(&(*node, epoch)),
                None => self.leading.orphans.values().any(|it| it.contains(&(*node, epoch))),
            };
            let is_dead = |it: &Alive| !it.control_planes.contains(node) && !is_reached(it);
            !is_migrating && facts.alive.as_ref().is_some_and(is_dead)
        };
        let dead = self
            .data_planes
            .iter()
            .filter(|(node, it)| it.gone_ms.is_none() && is_dead(node, it.epoch))
            .map(|(node, _)| *node);
        let away = dead.chain(self.migration.awaited()).filter(|node| !is_attached(node));
        let absent =
            away.map(|node| (node, self.leading.absent.get(&node).copied().unwrap_or(now))).collect();
        self.leading.absent = absent;
        for (&node, &since) in &self.leading.absent {
            if !is_migrating {
                if turn.is_due(since + facts.stand_in_after) && turn.propose(|_| Upkeep::NodeGone(node)) {
                    info!(%node, partition = %self.core.id, "the MQTT connections of a dead node end");
                }
            } else if (turn.leader.is_forgotten(node)
                || turn.is_due(since + facts.owner_wait.max(IMPORT_WAIT_MIN)))
                && turn.propose(|_| Upkeep::NoImport(node))
            {
                warn!(%node, partition = %self.core.id, "going on without an absent node's MQTT sessions");
            }
        }
        // A gateway watches only when it has nothing to import.
        for node in self.migration.awaited().filter(|node| self.leading.watchers.has(*node)) {
            turn.propose(|_| Upkeep::NoImport(node));
        }
    }
}

const PROPOSAL_BYTES: usize = 512 << 10;
const PROBES_WORK_MAX: usize = 20_000;
const SLEEP_MAX: Duration = Duration::from_secs(10);
const TICK_PAUSE: Duration = Duration::from_millis(5);
const IMPORT_WAIT_MIN: Duration = Duration::from_secs(30);

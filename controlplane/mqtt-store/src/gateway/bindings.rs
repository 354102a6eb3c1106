//! Keeps each session in a set of partitions that has its realm's tag, and in only one.
//!
//! The gateway of a partition's leader begins the moves, by the bindings that its own node knows. Nodes that
//! disagree for a moment may move a session there and back. That loses nothing.

use crate::command::{Command, Line, MoveStage};
use crate::gateway::Gateway;
use crate::gateway::attachments::Stage;
use crate::gateway::routes::Place;
use crate::state::Partition;
use base::ids::RealmId;
use model::inbox::Reason;
use partitions::PartitionId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tracing::warn;

#[derive(Default)]
pub struct Bindings {
    /// The tags of the bound realms.
    pub bound: BTreeMap<RealmId, String>,
    /// The sessions of a realm that this node has not heard of stay where they are.
    pub unbound: BTreeSet<RealmId>,
    /// Tags that need a set and have none.
    wanted: BTreeSet<String>,
    pub look_at: Option<Instant>,
    warn_at: Option<Instant>,
}

impl Bindings {
    pub fn tag_of(&self, realm: RealmId) -> &str {
        self.bound.get(&realm).map_or("", String::as_str)
    }
}

impl Gateway {
    /// Takes all realms, each with the tag of the nodes that it is bound to, or an empty one.
    pub fn set_bindings(&mut self, realms: Vec<(RealmId, String)>) {
        self.bindings.unbound =
            realms.iter().filter(|(_, tag)| tag.is_empty()).map(|(realm, _)| *realm).collect();
        self.bindings.bound = realms.into_iter().filter(|(_, tag)| !tag.is_empty()).collect();
        let tags: BTreeSet<_> = self.bindings.bound.values().cloned().collect();
        self.bindings.wanted.retain(|tag| tags.contains(tag));
        self.bindings.look_at = None;
        self.tenants.note_bindings();
        self.partitions.set_tags_in_use(tags);
        self.tell_wanted_tags();
    }

    fn tell_wanted_tags(&mut self) {
        self.bindings.wanted.retain(|tag| self.attachments.first_with(tag).is_none());
        self.partitions.set_wanted_tags(self.bindings.wanted.iter().cloned().collect());
    }

    /// Asks for a set for a realm's sessions. False: no node could found it.
    pub(super) fn ask_for_set(&mut self, realm: RealmId) -> bool {
        let tag = self.bindings.tag_of(realm).to_owned();
        let has_heard = self.presence.has_joined && self.partitions.are_all_known();
        let is_possible = !has_heard || self.partitions.has_node_for(&tag);
        self.wants_set = true;
        if !tag.is_empty() && self.bindings.wanted.insert(tag) {
            self.tell_wanted_tags();
        }
        is_possible
    }

    pub(super) fn refuse_for_want_of_nodes(&mut self, line: Line, realm: RealmId) {
        self.counters.refused += 1;
        self.warn_of_want_of_nodes(realm, "refused a persistent MQTT session or a stored will");
        self.abandon(line, if self.shards.is_current { Reason::NoStorage } else { Reason::Unreachable });
    }

    fn warn_of_want_of_nodes(&mut self, realm: RealmId, effect: &str) {
        let now = self.now();
        if self.bindings.warn_at.is_some_and(|at| now < at) {
            return;
        }
        self.bindings.warn_at = Some(now + WARNING_PERIOD);
        match self.bindings.tag_of(realm) {
            "" => warn!("{effect}: no node that is up has the role \"storage\"; start one"),
            tag => warn!(tag, "{effect}: no storage node that is up has the realm's node_tag; tag one"),
        }
    }

    pub(super) fn tend_bindings(&mut self) {
        let now = self.now();
        if self.bindings.look_at.is_some_and(|at| now < at) {
            return;
        }
        if !self.bindings.wanted.is_empty() {
            self.tell_wanted_tags();
        }
        self.bindings.look_at = None;
        let is_plain = self.bindings.bound.is_empty() && !self.attachments.has_several_sets();
        if is_plain && self.attachments.primary().is_some() {
            return;
        }
        let mut has_moves = false;
        for place in self.attachments.places() {
            has_moves |= self.partitions.leads(self.attachments[place].id) && self.move_from(place);
        }
        self.bindings.look_at = Some(now + if has_moves { STEP_PERIOD } else { LOOK_PERIOD });
    }

    fn is_ready(&self, place: Place) -> bool {
        self.attachments[place].stage == Stage::Ready && self.attachments[place].is_listed
    }

    /// Takes the next step of the moves under way, or else begins some. Returns whether there are any.
    fn move_from(&mut self, place: Place) -> bool {
        let id = self.attachments[place].id;
        let Some(machine) = self.partitions.machine(id).filter(|_| self.is_ready(place)) else {
            return false;
        };
        let (mut leavers, realms): (Vec<_>, _) = (machine.leaving().collect(), self.misplaced(id, machine));
        let mut moves = Vec::new();
        if leavers.is_empty() {
            moves.extend(self.twins_of(place).take(MOVES_MAX));
        }
        if leavers.is_empty() && moves.is_empty() {
            moves = self.next_moves(machine, &realms);
        }
        for realm in realms {
            if self.attachments.first_with(self.bindings.tag_of(realm)).is_none() && !self.ask_for_set(realm)
            {
                self.warn_of_want_of_nodes(realm, "a realm's persistent MQTT sessions stay where they are");
            }
        }
        let is_ready = |heir| self.attachments.place(heir).is_some_and(|heir| self.is_ready(heir));
        leavers.retain(|leaver| is_ready(leaver.heir));
        moves.retain(|(_, heir)| is_ready(*heir));
        let (waiting, others): (Vec<_>, Vec<_>) = leavers
            .into_iter()
            .partition(|it| matches!(it.stage, MoveStage::Settling(_) | MoveStage::Overlapping(_)));
        moves.extend(others.iter().map(|leaver| (leaver.key, leaver.heir)));
        for &(key, heir) in &moves {
            self.attachments.send(&mut self.partitions, place, |_| Command::Move { key, heir });
        }
        let has_moves = !moves.is_empty() || !waiting.is_empty();
        self.tend_wait(place, waiting);
        has_moves
    }

    /// The realms that have sessions in a partition and belong in another set.
    fn misplaced(&self, id: PartitionId, machine: &Partition) -> Vec<RealmId> {
        let (tag, Bindings { bound, unbound, .. }) = (self.partitions.tag_of(id), &self.bindings);
        if tag.is_empty() {
            return bound
                .keys()
                .copied()
                .filter(|realm| machine.next_realm(*realm) == Some(*realm))
                .collect();
        }
        let next = |realm: &RealmId| machine.next_realm(RealmId(realm.0.checked_add(1)?));
        let realms = std::iter::successors(machine.next_realm(RealmId(0)), next);
        realms.filter(|it| unbound.contains(it) || bound.get(it).is_some_and(|own| own != tag)).collect()
    }

    /// Nodes that began apart may both have a session of one client. That in the first partition gets both.
    fn twins_of(&self, place: Place) -> impl Iterator<Item = (u64, PartitionId)> {
        let is_here = move |key: &&u64| self.routes.places_of(**key).any(|it| it == place);
        let homes =
            self.routes.twins.iter().filter(is_here).filter_map(|&key| Some((key, self.existing_home(key)?)));
        homes
            .filter(move |(_, home)| *home != place && self.is_ready(*home))
            .map(|(key, home)| (key, self.attachments[home].id))
    }

    /// Messages in an outbox take more memory than in a queue, so only so many are on their way.
    fn next_moves(&self, machine: &Partition, realms: &[RealmId]) -> Vec<(u64, PartitionId)> {
        let (mut moves, mut messages) = (Vec::new(), 0);
        for &realm in realms {
            let Some(set) = self.attachments.first_with(self.bindings.tag_of(realm)) else { continue };
            if !set.partitions().all(|id| self.attachments.place(id).is_some_and(|it| self.is_ready(it))) {
                continue;
            }
            for (key, count) in machine.movable(realm).filter(|(key, _)| !self.routes.twins.contains(key)) {
                if moves.len() >= MOVES_MAX || messages >= MOVING_MESSAGES_MAX {
                    return moves;
                }
                moves.push((key, set.partition_of(key)));
                messages += count;
            }
        }
        moves
    }
}

const LOOK_PERIOD: Duration = Duration::from_secs(1);
const STEP_PERIOD: Duration = Duration::from_millis(250);
const WARNING_PERIOD: Duration = Duration::from_secs(60);
/// Sessions that leave one partition at a time, and their messages. The last session may exceed those.
const MOVES_MAX: usize = 256;
const MOVING_MESSAGES_MAX: usize = 65_536;

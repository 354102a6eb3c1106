//! The lines of the shards: their state, and how they go on after a break on either side.

use crate::command::{Command, Line, Resuming};
use crate::event::{Claim, Version};
use crate::gateway::Gateway;
use crate::gateway::attachments::Stage;
use crate::gateway::opening::Opening;
use crate::gateway::routes::{Place, Places};
use base::ids::ShardId;
use model::inbox::{Down, Reason, Request, Resumed};
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

pub struct LineState {
    pub kind: Kind,
    /// The unanswered requests. The first `submitted` are on their way, and the first `routed` have a route
    /// if they need one.
    pub pending: VecDeque<Pending>,
    pub routed: usize,
    pub submitted: usize,
    /// The last request that each partition has carried out.
    pub done: SmallVec<[(Place, u64); 2]>,
    pub refused_last: u64,
    /// The sequence of the last delivery.
    pub delivered: u64,
    /// It needs a partition that is down, and must end.
    pub is_stuck: bool,
}

pub enum Kind {
    /// An earlier gateway has opened it, and no partition has claimed it yet.
    Unplaced,
    Opening(Box<Opening>),
    Common,
    Session(Place, Claim),
    /// The shard has been told that it is closed. The partition has yet to learn how.
    Closing {
        place: Place,
        key: u64,
        expiry_s: Option<u32>,
        with_will: bool,
    },
}

pub struct Pending {
    pub number: u64,
    pub request: Request,
    /// Of a deposit, once it is routed.
    pub route: Option<Route>,
    pub is_refused: bool,
    /// Its shard may have missed persistent groups that want it.
    pub lacks_groups: bool,
    /// It came before the shard's first confirmation, so another gateway may have routed it already.
    pub may_be_repeat: bool,
}

#[derive(Default)]
pub struct Route {
    /// See [`Envelope::id`](crate::command::Envelope::id).
    pub id: u64,
    pub targets: Places,
    /// See [`Envelope::routed_by`](crate::command::Envelope::routed_by). Only targets with stubs need it.
    pub versions: SmallVec<[(Place, Version); 1]>,
    /// The target of each of the deposit's shares.
    pub shares: Vec<Place>,
    /// The publisher's partition takes it, and forwards it.
    pub is_forwarded: bool,
    /// The targets that have yet to say that they have room. None: they are not asked.
    pub probes: Option<Vec<Place>>,
}

impl LineState {
    pub fn new(kind: Kind, delivered: u64) -> Self {
        Self {
            kind,
            pending: VecDeque::new(),
            routed: 0,
            submitted: 0,
            done: SmallVec::new(),
            refused_last: 0,
            delivered,
            is_stuck: false,
        }
    }

    /// Its client has gone, and hears no answer. Its will still goes to the partitions that work.
    pub fn is_closing(&self) -> bool {
        self.pending.back().is_some_and(|last| matches!(last.request, Request::Close { .. }))
    }

    pub fn is_done(&self, place: Place, number: u64) -> bool {
        self.done.iter().any(|it| it.0 == place && it.1 >= number)
    }

    /// The partitions whose answers a submitted request still needs.
    pub fn awaited(&self, pending: &Pending) -> impl Iterator<Item = Place> {
        let direct = pending.route.as_ref().filter(|route| !route.is_forwarded);
        let own =
            if let (Kind::Session(place, _), None) = (&self.kind, direct) { Some(*place) } else { None };
        let places = direct.into_iter().flat_map(|route| route.targets.iter().copied()).chain(own);
        places.filter(|place| !pending.is_refused && !self.is_done(*place, pending.number))
    }
}

fn of_shard(ShardId(shard): ShardId) -> RangeInclusive<Line> {
    Line { shard, connection: 0 }..=Line { shard, connection: u64::MAX }
}

impl Gateway {
    /// The shard repeats its unanswered requests, and the partitions say which lines are theirs.
    pub(super) fn greet(&mut self, shard: ShardId, epoch: u64, connections: &[Resumed]) {
        let is_same = self.lines_epoch.replace(epoch) == Some(epoch);
        if !is_same {
            self.lines.clear();
        }
        let old =
            self.lines.range(of_shard(shard)).filter(|(_, it)| !matches!(it.kind, Kind::Closing { .. }));
        old.map(|(line, _)| *line).collect::<Vec<_>>().iter().for_each(|line| _ = self.lines.remove(line));
        for &Resumed { connection, delivered } in connections {
            self.lines.insert(Line { shard: shard.0, connection }, LineState::new(Kind::Unplaced, delivered));
        }
        self.shards.greet(shard, epoch, connections.is_empty());
        self.to_resume.insert(shard);
        self.flushes.restart();
    }

    pub(super) fn resume_greeted(&mut self) {
        let shards = std::mem::take(&mut self.to_resume);
        if !shards.is_empty() {
            let ready: Vec<_> =
                self.attachments.places().filter(|it| self.attachments[*it].stage == Stage::Ready).collect();
            ready.iter().for_each(|place| self.describe_data_plane(*place));
            shards.into_iter().for_each(|shard| self.resume(shard, &ready));
            self.retry_openings();
        }
        self.end_resuming();
    }

    /// Repeats all that the partitions which have just become ready have not answered.
    pub(super) fn resume_ready(&mut self) {
        let new =
            self.attachments.places().filter(|place| self.attachments[*place].is_new).collect::<Vec<_>>();
        for &place in &new {
            (self.attachments[place].stage, self.attachments[place].is_new) = (Stage::Ready, false);
            self.describe_data_plane(place);
        }
        self.shards
            .shards
            .keys()
            .copied()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|shard| self.resume(shard, &new));
        let busy = self
            .lines
            .iter()
            .filter(|(_, it)| !it.pending.is_empty() || matches!(it.kind, Kind::Closing { .. }));
        // A will goes before the messages of its client's next connection.
        let mut busy: Vec<_> = busy.map(|(line, state)| (!state.is_closing(), *line)).collect();
        busy.sort_unstable();
        for (_, line) in busy {
            self.repeat_requests(line, &new);
        }
        self.retry_openings();
        self.repeat_tasks(&new);
        self.tell_returns(&new);
        self.unblock();
    }

    fn resume(&mut self, shard: ShardId, places: &[Place]) {
        let Some(serial) = self.shards.shards.get(&shard).map(|shard| shard.serial) else { return };
        let (mut own, mut everywhere) = (BTreeMap::<Place, Vec<_>>::new(), Vec::new());
        for (line, state) in self.lines.range(of_shard(shard)) {
            let (place, resuming) = match &state.kind {
                Kind::Unplaced => (None, Resuming::MayHold(state.delivered)),
                Kind::Common => (None, Resuming::Stays),
                Kind::Opening(opening) => {
                    (opening.place.or(self.home(opening.open.realm, opening.key)), Resuming::Stays)
                }
                Kind::Session(place, _) => (Some(*place), Resuming::Holds(state.delivered)),
                Kind::Closing { place, .. } => (Some(*place), Resuming::Stays),
            };
            place
                .map_or(&mut everywhere, |place| own.entry(place).or_default())
                .push((line.connection, resuming));
        }
        for &place in places {
            let lines = [own.remove(&place).unwrap_or_default(), everywhere.clone()].concat();
            self.attachments.send(&mut self.partitions, place, |_| Command::Resume {
                shard: shard.0,
                serial,
                lines,
            });
        }
    }

    pub(super) fn claimed(&mut self, place: Place, line: Line, serial: u64, claim: Option<Claim>) {
        let is_current =
            self.shards.shards.get(&ShardId(line.shard)).is_some_and(|shard| shard.serial == serial);
        if let Some(state) =
            self.lines.get_mut(&line).filter(|it| is_current && matches!(it.kind, Kind::Unplaced))
        {
            state.kind = claim.map_or(Kind::Common, |claim| Kind::Session(place, claim));
            self.advance(line);
        }
    }

    /// Closes the lines that no partition has claimed.
    fn end_resuming(&mut self) {
        let (count, is_known) =
            (self.attachments.places().len(), self.presence.has_joined && self.partitions.are_all_known());
        let mut lines = Vec::new();
        for (&id, shard) in self.shards.shards.iter_mut().filter(|_| is_known && self.exporting.is_none()) {
            if shard.resumed.take_if(|resumed| resumed.len() == count).is_some() {
                let unplaced =
                    self.lines.range(of_shard(id)).filter(|(_, it)| matches!(it.kind, Kind::Unplaced));
                lines.extend(unplaced.map(|(line, _)| *line));
            }
        }
        lines.into_iter().for_each(|line| self.closed(line, Reason::Interrupted));
    }

    /// The partition has ended a line, or does not know it.
    pub(super) fn closed(&mut self, line: Line, reason: Reason) {
        let reason =
            if reason == Reason::Moved && !self.shards.is_current { Reason::Interrupted } else { reason };
        self.answer(line);
        if self.lines.remove(&line).is_some_and(|state| !matches!(state.kind, Kind::Closing { .. })) {
            self.shards.send(line.shard, Down::Closed { connection: line.connection, reason });
        }
    }

    /// Events of the line's last opening have all arrived, so the shard's next one can begin.
    pub(super) fn abandoned(&mut self, line: Line) {
        if self.lines.get(&line).is_some_and(|state| matches!(state.kind, Kind::Closing { .. })) {
            self.lines.remove(&line);
            self.reopenings.remove(&line).into_iter().for_each(|open| self.open(line, open));
        }
    }

    /// Ends a line without waiting for its partition.
    pub(super) fn abandon(&mut self, line: Line, reason: Reason) {
        let Some(state) = self.lines.get(&line) else { return };
        let asked = state.pending.back().and_then(|last| match last.request {
            Request::Close { expiry_s, with_will } => Some((expiry_s, with_will)),
            _ => None,
        });
        // A client that was never accepted has no will.
        let (owner, (expiry_s, with_will)) = match &state.kind {
            Kind::Session(place, claim) => (Some((*place, claim.key)), asked.unwrap_or((None, true))),
            Kind::Opening(opening) => (opening.place.map(|place| (place, opening.key)), (None, false)),
            Kind::Unplaced | Kind::Common | Kind::Closing { .. } => (None, (None, false)),
        };
        self.closed(line, reason);
        if let Some((place, key)) = owner {
            self.lines.insert(line, LineState::new(Kind::Closing { place, key, expiry_s, with_will }, 0));
            self.repeat_requests(line, &[place]);
        }
    }

    fn repeat_requests(&mut self, line: Line, places: &[Place]) {
        match self.lines.get(&line).map(|state| &state.kind) {
            Some(&Kind::Closing { place, key, expiry_s, with_will }) if places.contains(&place) => {
                let command = Command::Abandon { key, line, expiry_s, with_will };
                self.attachments.send(&mut self.partitions, place, |_| command);
            }
            _ => self.send_again(line, places),
        }
    }

    /// Refuses the requests that wait for partitions which have been without a leader for too long.
    pub(super) fn give_up_down(&mut self) {
        let busy: Vec<_> =
            self.lines.iter().filter(|(_, it)| !it.pending.is_empty()).map(|(line, _)| *line).collect();
        busy.into_iter().for_each(|line| self.refuse_stuck(line));
    }
}

//! Sends the requests of a line to the partitions, and answers them in their order.
//!
//! A deposit goes straight to the partitions of its receivers, so one commit stores and delivers it. A QoS 2
//! message of a persistent session must be stored together with its packet id. So it goes to the publisher's
//! partition, which forwards it, and the later messages of that connection follow it there.

use crate::command::{Command, Envelope, Line, Options, Step, group_key};
use crate::event::{Probe, Tell};
use crate::gateway::Gateway;
use crate::gateway::attachments::Attachments;
use crate::gateway::lines::{Kind, LineState, Pending, Route};
use crate::gateway::routes::Place;
use crate::state::Partition;
use crate::values::WhenFull;
use base::ids::{RealmId, ShardId};
use foldhash::quality::FixedState;
use model::inbox::{Delivery, Deposit, Down, REQUESTS_MAX, Reason, Request};
use partitions::{Batch, PartitionId, Partitions};
use std::hash::BuildHasher;

impl Gateway {
    pub(super) fn request(&mut self, line: Line, number: u64, request: Request) {
        let Some(state) = self.lines.get_mut(&line) else { return };
        match state.kind {
            Kind::Opening(_) if matches!(request, Request::Close { .. }) => self.abandon(line, Reason::Asked),
            Kind::Closing { .. } if self.reopenings.remove(&line).is_some() => {
                self.shards
                    .send(line.shard, Down::Closed { connection: line.connection, reason: Reason::Asked });
            }
            Kind::Opening(_) | Kind::Closing { .. } => {}
            _ if state.pending.len() >= REQUESTS_MAX => self.abandon(line, Reason::Interrupted),
            // A close that was sent before the line was open comes again.
            _ if state.pending.back().is_some_and(|last| last.number >= number) => {}
            _ => {
                let lacks_groups = self.shards.lacks_groups(line.shard);
                state.pending.push_back(Pending {
                    number,
                    request,
                    route: None,
                    is_refused: false,
                    lacks_groups,
                    may_be_repeat: !self.shards.is_in_force(ShardId(line.shard)),
                });
                if self.touched.last() != Some(&line) {
                    self.touched.push(line);
                }
            }
        }
    }

    pub(super) fn advance_touched(&mut self) {
        std::mem::take(&mut self.touched).into_iter().for_each(|line| self.advance(line));
    }

    /// Submits what it can, and answers what is done.
    pub(super) fn advance(&mut self, line: Line) {
        let Some(mut state) = self
            .lines
            .get_mut(&line)
            .map(|state| std::mem::replace(state, LineState::new(Kind::Unplaced, 0)))
        else {
            return;
        };
        let is_alive = self.submit(line, &mut state);
        self.answer_from(line, &mut state);
        *self.lines.get_mut(&line).expect("it was only lent") = state;
        if !is_alive {
            self.abandon(line, Reason::Interrupted);
        }
    }

    /// A node that has not heard of any partitions must first have heard the others.
    pub(super) fn knows_routes(&mut self, realm: RealmId) -> bool {
        if self.attachments.is_empty() {
            let partitions = &self.partitions;
            return self.presence.allows_set && partitions.are_all_known() && partitions.sets().is_empty();
        }
        self.attachments.are_all_listed() || self.unlisted_for(realm).next().is_none()
    }

    pub(super) fn is_unable_to_found(&self) -> bool {
        self.attachments.is_empty() && self.presence.has_joined && !self.presence.allows_set
    }

    pub(super) fn unblock(&mut self) {
        std::mem::take(&mut self.blocked).into_iter().for_each(|line| self.advance(line));
    }

    /// False: the line cannot go on.
    fn submit(&mut self, line: Line, state: &mut LineState) -> bool {
        match state.kind {
            Kind::Session(place, _) if self.attachments[place].is_down && !state.pending.is_empty() => {
                return false;
            }
            Kind::Unplaced => {
                return state.pending.is_empty() || self.attachments.iter().all(|it| !it.is_down);
            }
            _ => {}
        }
        while let Some(next) = state.pending.get(state.submitted) {
            let goes_on = match &next.request {
                &Request::Deposit(Deposit { realm, .. }) => self.prepare_deposit(line, state, realm),
                // Its will must be stored before it is withdrawn.
                Request::Close { .. } => !has_direct_deposits(state),
                _ => true,
            };
            if !goes_on || state.is_stuck {
                break;
            }
            let pending = &state.pending[state.submitted];
            state.awaited(pending).for_each(|place| {
                send(&mut self.attachments, &mut self.partitions, (line, place), state, pending)
            });
            state.submitted += 1;
        }
        !state.is_stuck
    }

    /// Routes the next deposit, or refuses it. False: it must wait.
    fn prepare_deposit(&mut self, line: Line, state: &mut LineState, realm: RealmId) -> bool {
        let at = state.submitted;
        if state.pending[at].route.is_none() && !self.knows_routes(realm) {
            if !self.is_unable_to_found() && self.unlisted_for(realm).all(|it| !it.is_down) {
                self.blocked.insert(line);
                return false;
            }
            self.refuse(state, at);
        }
        // Probes for the later ones go out at once too.
        let end = if self.settings.when_full == WhenFull::Refuse { state.pending.len() } else { at + 1 };
        while state.routed.max(at) < end {
            if let Request::Deposit(next) = &state.pending[state.routed.max(at)].request
                && !self.knows_routes(next.realm)
            {
                break;
            }
            state.routed = state.routed.max(at) + 1;
            self.route(line, state, state.routed - 1);
        }
        let Pending { route: Some(route), is_refused: false, .. } = &state.pending[at] else { return true };
        let is_first_forwarded =
            route.is_forwarded && matches!(state.kind, Kind::Session(_, it) if !it.uses_outbox);
        if route.probes.iter().flatten().next().is_some()
            || (is_first_forwarded && has_direct_deposits(state))
        {
            return false;
        }
        if let Kind::Session(_, claim) = &mut state.kind {
            claim.uses_outbox |= is_first_forwarded;
        }
        true
    }

    fn route(&mut self, line: Line, state: &mut LineState, at: usize) {
        if let Pending { request: Request::Deposit(deposit), lacks_groups: true, route: None, .. } =
            &mut state.pending[at]
        {
            self.routes.add_groups(deposit);
        }
        let Pending { number, request: Request::Deposit(deposit), route: None, is_refused: false, .. } =
            &state.pending[at]
        else {
            return;
        };
        let mut route = Route::default();
        deposit.uri.iter().for_each(|uri| self.routes.matching(deposit.realm, uri, &mut route.targets));
        for share in &deposit.shares {
            let key = share.member.unwrap_or_else(|| group_key(deposit.realm, &share.group));
            let home = match share.member {
                Some(_) => self.home(deposit.realm, key),
                None => self.queue_home(deposit.realm, key),
            };
            // A realm whose tag has no set yet still has its sessions in another.
            route.shares.extend(home.or_else(|| self.attachments.in_each_set(key).next()));
        }
        if self.attachments.has_several_sets() {
            route.id =
                FixedState::default().hash_one((self.partitions.node(), self.lines_epoch, line, *number));
        }
        route.targets.extend_from_slice(&route.shares);
        route.targets.sort_unstable();
        route.targets.dedup();
        let sources = route.targets.iter().filter(|place| self.attachments[**place].has_heirs);
        route.versions.extend(sources.filter_map(|&place| Some((place, self.attachments[place].synced?))));
        let follows = || {
            state
                .pending
                .range(state.submitted..at)
                .rev()
                .find_map(|it| it.route.as_ref())
                .is_some_and(|it| it.is_forwarded)
        };
        route.is_forwarded = match state.kind {
            Kind::Session(_, claim) => claim.uses_outbox || deposit.packet.is_some() || follows(),
            _ => false,
        };
        if state.pending[at].may_be_repeat && !route.is_forwarded {
            self.add_stubs(&mut route);
        }
        if state.is_closing() && !route.is_forwarded {
            route.targets.retain(|place| !self.attachments[*place].is_down);
        }
        // All receivers get a message, or none does.
        let needs_probe = self.settings.when_full == WhenFull::Refuse
            && deposit.qos > 0
            && route.targets.len() > usize::from(!route.is_forwarded);
        route.probes = needs_probe.then(|| route.targets.to_vec());
        let is_down = |place: &Place| self.attachments[*place].is_down;
        let is_hopeless = (needs_probe || !route.is_forwarded) && route.targets.iter().any(is_down);
        for &place in route.probes.iter().flatten().filter(|_| !is_hopeless) {
            self.tell(place, &probe(line, *number, deposit, &route, (place, &state.kind)));
        }
        state.pending[at].route = Some(route);
        if is_hopeless {
            self.refuse(state, at);
        }
    }

    /// An heir that has taken a later deposit of the line skips this one, although its session was not there
    /// yet. The source knows whether it has had it.
    fn add_stubs(&self, route: &mut Route) {
        let is_wanted = |place: &Place| self.attachments[*place].wants_repeats;
        route.versions.retain(|(place, _)| !is_wanted(place));
        route.targets.extend(self.attachments.places().filter(is_wanted));
        route.targets.sort_unstable();
        route.targets.dedup();
    }

    /// For want of a partition. A persistent publisher loses its connection instead, so that it keeps its
    /// messages and repeats them in their order.
    fn refuse(&mut self, state: &mut LineState, at: usize) {
        if let Kind::Session(..) = state.kind {
            return state.is_stuck = true;
        }
        state.pending[at].is_refused = true;
        state.refused_last = state.refused_last.max(state.pending[at].number);
        self.counters.refused += 1;
    }

    pub(super) fn refuse_stuck(&mut self, line: Line) {
        let Some(mut state) = self.lines.remove(&line) else { return };
        let is_closing = state.is_closing();
        let routes = state.pending.iter_mut().flat_map(|pending| &mut pending.route);
        for route in routes.filter(|route| is_closing && !route.is_forwarded) {
            route.targets.retain(|place| !self.attachments[*place].is_down);
            route.probes.iter_mut().for_each(|asked| asked.retain(|place| route.targets.contains(place)));
        }
        for at in 0..state.pending.len() {
            let pending = &state.pending[at];
            let Some(route) = pending.route.as_ref().filter(|_| !pending.is_refused) else { continue };
            let direct = state.awaited(pending).filter(|_| !route.is_forwarded);
            if direct
                .chain(route.probes.iter().flatten().copied())
                .any(|place| self.attachments[place].is_down)
            {
                self.refuse(&mut state, at);
            }
        }
        self.lines.insert(line, state);
        self.advance(line);
    }

    pub(super) fn send_again(&mut self, line: Line, places: &[Place]) {
        let Some(state) = self.lines.get(&line) else { return };
        let mut probes = Vec::new();
        for (at, pending) in state.pending.iter().enumerate() {
            for place in state.awaited(pending).filter(|place| at < state.submitted && places.contains(place))
            {
                send(&mut self.attachments, &mut self.partitions, (line, place), state, pending);
            }
            if let (Request::Deposit(deposit), Some(route)) = (&pending.request, &pending.route) {
                let asked = route.probes.iter().flatten().filter(|place| places.contains(place));
                probes.extend(
                    asked.map(|&it| (it, probe(line, pending.number, deposit, route, (it, &state.kind)))),
                );
            }
        }
        probes.into_iter().for_each(|(place, probe)| self.tell(place, &probe));
    }

    /// Notes an answer of a partition. The caller [advances](Self::advance) the line.
    pub(super) fn note_done(&mut self, place: Place, line: Line, number: u64) {
        let Some(state) = self.lines.get_mut(&line).filter(|state| !matches!(state.kind, Kind::Unplaced))
        else {
            return;
        };
        match state.done.iter_mut().find(|(known, _)| *known == place) {
            Some((_, last)) => *last = number.max(*last),
            None => state.done.push((place, number)),
        }
    }

    /// `has_room` is none for the refusal of a request that was submitted.
    pub(super) fn note_verdict(&mut self, place: Place, line: Line, number: u64, has_room: Option<bool>) {
        let Some(state) = self.lines.get_mut(&line).filter(|state| !matches!(state.kind, Kind::Unplaced))
        else {
            return;
        };
        let Ok(at) = state.pending.binary_search_by_key(&number, |pending| pending.number) else { return };
        let pending = &mut state.pending[at];
        let probes = pending.route.as_mut().and_then(|route| route.probes.as_mut());
        match (has_room, probes) {
            (Some(true), Some(probes)) => probes.retain(|asked| *asked != place),
            (Some(false), Some(probes)) if probes.contains(&place) => pending.is_refused = true,
            (None, _) => pending.is_refused = true,
            (Some(_), _) => {}
        }
        state.refused_last = state.refused_last.max(if pending.is_refused { number } else { 0 });
    }

    pub(super) fn answer(&mut self, line: Line) {
        if let Some(mut state) = self.lines.remove(&line) {
            self.answer_from(line, &mut state);
            self.lines.insert(line, state);
        }
    }

    fn answer_from(&mut self, Line { shard, connection }: Line, state: &mut LineState) {
        let mut done = None;
        while state.submitted > 0 && state.awaited(&state.pending[0]).next().is_none() {
            let Pending { number, route, is_refused, .. } =
                state.pending.pop_front().expect("it was submitted");
            (state.submitted, state.routed) = (state.submitted - 1, state.routed.saturating_sub(1));
            done = (!is_refused).then_some(number);
            self.counters.deposited += u64::from(route.is_some() && !is_refused);
            if is_refused {
                self.shards.send(shard, Down::Refused { connection, number });
            }
        }
        done.into_iter().for_each(|number| self.shards.send(shard, Down::Done { connection, number }));
        if state.pending.is_empty() {
            state.pending.shrink_to(if matches!(state.kind, Kind::Common) {
                COMMON_REQUESTS_KEPT
            } else {
                0
            });
        }
    }
}

fn has_direct_deposits(state: &LineState) -> bool {
    let is_direct = |pending: &&Pending| pending.route.as_ref().is_some_and(|route| !route.is_forwarded);
    state
        .pending
        .range(..state.submitted)
        .filter(is_direct)
        .any(|pending| state.awaited(pending).next().is_some())
}

fn envelope<'a>(deposit: &'a Deposit, route: &Route, (place, kind): (Place, &Kind)) -> Envelope<&'a str> {
    let Deposit { realm, ref uri, ref shares, qos, retain, expires_ms, .. } = *deposit;
    let shares =
        shares.iter().zip(&route.shares).filter(|(_, it)| **it == place).map(|(it, _)| it.clone()).collect();
    let publisher =
        if let Kind::Session(own, claim) = kind { (*own == place).then_some(claim.key) } else { None };
    Envelope {
        realm,
        uri: uri.as_deref(),
        shares,
        bequest: None,
        qos,
        retain,
        expires_ms,
        publisher,
        id: route.id,
        routed_by: route.versions.iter().find(|it| it.0 == place).map(|it| it.1).unwrap_or_default(),
    }
}

fn probe(line: Line, number: u64, deposit: &Deposit, route: &Route, target: (Place, &Kind)) -> Tell {
    let envelope = envelope(deposit, route, target).into_owned();
    Tell::Probe(Probe { line, number, envelope, bytes: deposit.body.0.len() as u32 })
}

fn send(
    attachments: &mut Attachments,
    partitions: &mut Partitions<Partition>,
    (line, place): (Line, Place),
    state: &LineState,
    Pending { number, request, route, .. }: &Pending,
) {
    let (number, refused_last) = (*number, state.refused_last.min(number - 1));
    let claim = if let Kind::Session(_, claim) = state.kind { Some(claim) } else { None };
    if let (Request::Deposit(deposit), Some(route @ Route { is_forwarded: false, .. })) = (request, route) {
        let (sender, is_promised) = (claim.map(|claim| claim.sender), route.probes.is_some());
        let envelope = envelope(deposit, route, (place, &state.kind));
        return attachments.send(partitions, place, |batch| {
            let payload = batch.payload(&deposit.body.0);
            Command::Deposit { line, number, sender, refused_last, is_promised, envelope, payload }
        });
    }
    let Some(claim) = claim else { return };
    let command = |step| Command::Request { key: claim.key, line, number, refused_last, step };
    if let Request::Acknowledged(packet) = *request {
        return attachments.send_lazily(partitions, place, claim.window, command(Step::Acknowledged(packet)));
    }
    let mut envelopes = Vec::new();
    if let (Request::Deposit(deposit), Some(route)) = (request, route) {
        let of = |&target: &Place| {
            (attachments[target].id, envelope(deposit, route, (target, &state.kind)).into_owned())
        };
        envelopes.extend(route.targets.iter().map(of));
    }
    attachments.send(partitions, place, |batch| command(step(request, envelopes, batch)));
}

fn step(request: &Request, envelopes: Vec<(PartitionId, Envelope<String>)>, batch: &mut Batch) -> Step {
    match *request {
        Request::Deposit(Deposit { packet, ref body, .. }) => {
            Step::Forward { packet, envelopes, payload: batch.payload(&body.0) }
        }
        Request::Subscribe(ref filters) => Step::Subscribe(filters.clone()),
        Request::Unsubscribe(ref texts) => Step::Unsubscribe(texts.clone()),
        Request::Hold(packet) => Step::Hold(packet),
        Request::Free(packet) => Step::Free(packet),
        Request::Received(packet) => Step::Received(packet),
        Request::Acknowledged(packet) => Step::Acknowledged(packet),
        Request::Skipped(packet) => Step::Skipped(packet),
        Request::Sent(Delivery { packet, qos, retain, ref identifiers, ref body, .. }) => {
            let options = Options { qos, retain, expires_ms: 0, identifiers: identifiers.clone() };
            Step::Sent { packet, options, payload: batch.payload(&body.0) }
        }
        Request::Close { expiry_s, with_will } => Step::Close { expiry_s, with_will },
        Request::Unfinished(ref packets) => Step::Unfinished(packets.clone()),
    }
}

const COMMON_REQUESTS_KEPT: usize = 4_096;

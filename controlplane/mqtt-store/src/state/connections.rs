//! The connections that hold sessions, and their requests, across restarts of either plane.

use crate::command::{Line, Opening, Options, Resuming, Room, Step};
use crate::event::Event;
use crate::state::core::Core;
use crate::state::lifecycle::SESSION_WORK;
use crate::state::queue::Item;
use crate::state::session::{Holder, Session};
use crate::state::{DataPlane, Partition};
use base::ids::NodeId;
use model::inbox::{Reason, client_key};
use partitions::Entry;
use std::collections::BTreeMap;

impl Partition {
    pub(super) fn open(&mut self, entry: &Entry<'_>, opening: Opening) {
        let Opening {
            line, realm, client, user, clean_start, expiry_s, window, will, evicts, is_late, ..
        } = opening;
        let (key, node) = (client_key(realm, &client), entry.origin);
        match self.sessions.get(&key) {
            Some(it) if it.is_moving() => return self.core.effects.emit(node, &Event::Moving(line)),
            Some(it) if it.is_stub() && opening.has_looked_elsewhere => self.end(key, Reason::Asked),
            Some(it) if it.is_stub() => return self.core.effects.emit(node, &Event::Moved(line)),
            _ => {}
        }
        if let Some(session) = self.sessions.get_mut(&key)
            && let Some(holder) = &mut session.holder
        {
            if (holder.node, holder.line) == (node, line) {
                // An import does not say whether the session was new.
                holder.was_present |= holder.generation == 0 && !clean_start;
                holder.emitted = None;
                return self.greet(key, true);
            }
            // The other connection may have ended with a DISCONNECT that withdraws its will.
            if evicts != Some(holder.generation) {
                return self.core.effects.emit(node, &Event::Busy(line, holder.generation));
            }
        }
        if is_late {
            self.sessions
                .get_mut(&key)
                .into_iter()
                .for_each(|session| session.set_will(&mut self.core, None));
            let wills: Vec<_> = self.core.outbox.wills_of(key).collect();
            self.core.outbox.remove_wills(&mut self.core.usage, wills);
        }
        self.detach(key, Reason::TakenOver);
        let (existing, limits) = (self.sessions.get(&key), &self.core.limits);
        let is_full = limits.are_tables_full || self.core.index.table_bytes >= limits.table_bytes_max;
        if is_full && (existing.is_none() || will.is_some()) {
            return self.core.effects.emit(node, &Event::Closed(line, Reason::TooMany));
        }
        let is_present = existing
            .is_some_and(|it| !clean_start && (it.realm, &it.name, &it.user) == (realm, &client, &user));
        if !is_present {
            self.end(key, Reason::TakenOver);
            self.insert(Session::new(key, realm, client, user));
        }
        let (session, core) = (self.sessions.get_mut(&key).expect("it was found or made"), &mut self.core);
        let mut holder = Holder::new((node, line), entry.index, window, core.now_ms);
        (holder.was_present, holder.uses_outbox) =
            (is_present, core.outbox.has_through(session.forwarded_last));
        (session.holder, session.expiry_s) = (Some(holder), expiry_s.min(core.limits.expiry_max_s));
        // This also cancels a will that waits for its delay [MQTT-3.1.3-9].
        session.set_will(core, will.map(|(delay_s, payload)| (delay_s, entry.span(payload))));
        core.holders.insert((node, line), key);
        session.deliver(core);
        let is_news = !is_present && session.is_of_client();
        self.greet(key, is_news);
    }

    /// `is_news`: all nodes must know of the session first, so that a clean start on any of them discards it.
    fn greet(&mut self, key: u64, is_news: bool) {
        let changes = if is_news { self.changes() } else { 0 };
        self.core.effects.greetings.extend(self.core.effects.is_leading.then_some((key, changes)));
    }

    /// The number of changes of the interests, with those of the present command.
    pub(super) fn changes(&self) -> u64 {
        self.core.version.count + self.core.index.news.len() as u64
    }

    pub(super) fn request(
        &mut self,
        entry: &Entry<'_>,
        (key, line): (u64, Line),
        (number, refused_last): (u64, u64),
        step: Step,
    ) -> usize {
        let (node, core) = (entry.origin, &mut self.core);
        let Some(session) = self.sessions.get_mut(&key).filter(|session| holds(session, (node, line))) else {
            core.effects.emit(node, &Event::Closed(line, Reason::Interrupted));
            return 0;
        };
        let requests = session.holder.as_ref().expect("it holds the session").requests;
        let (work, is_subscribe) = match &step {
            Step::Subscribe(filters) => (filters.len() * SESSION_WORK, true),
            _ => (0, false),
        };
        let is_done = match step {
            Step::Close { expiry_s, with_will } => {
                session.expiry_s =
                    expiry_s.map_or(session.expiry_s, |asked| asked.min(core.limits.expiry_max_s));
                session.set_will(core, session.will.filter(|_| with_will));
                core.effects.done(node, line, number);
                self.detach(key, Reason::Asked);
                return SESSION_WORK;
            }
            // Only the last refusal is stored. It is safe to refuse an earlier request that was done.
            Step::Forward { .. } | Step::Subscribe(_) if number <= requests.last => {
                number > requests.refused_last.max(refused_last)
            }
            _ if number <= requests.last => true,
            step => take_step(session, core, entry, step),
        };
        let requests = &mut session.holder.as_mut().expect("it holds the session").requests;
        requests.last = requests.last.max(number);
        requests.refused_last = requests.refused_last.max(if is_done { refused_last } else { number });
        if !is_done {
            core.effects.count(|it| &mut it.refused, 1);
            core.effects.emit(node, &Event::Refused(line, number));
        }
        if is_subscribe && is_done {
            let changes = self.changes();
            self.core.effects.done_when_spread(node, line, number, changes);
        } else {
            core.effects.done(node, line, number);
        }
        work
    }

    pub(super) fn passed(&mut self, key: u64, holder: (NodeId, Line), packet: u16) {
        if let Some(session) = self.sessions.get_mut(&key).filter(|session| holds(session, holder)) {
            session.settle(&mut self.core, packet);
        }
    }

    pub(super) fn confirm(&mut self, key: u64, holder: (NodeId, Line), sequence: u64) {
        let session = self.sessions.get_mut(&key).filter(|session| holds(session, holder));
        if let Some(holder) = session.and_then(|session| session.holder.as_mut()) {
            holder.confirmed = holder.confirmed.max(sequence);
            holder.wake(key, &mut self.core);
        }
    }

    pub(super) fn set_data_plane(&mut self, node: NodeId, epoch: Option<u64>) -> usize {
        let known = self.data_planes.get_mut(&node);
        if let Some(known) = known.filter(|known| Some(known.epoch) == epoch) {
            (known.gone_ms, known.is_unflushed) = (None, false);
            return 0;
        }
        let work = self.end_data_plane(node);
        self.data_planes.extend(epoch.map(|epoch| (node, DataPlane { epoch, ..DataPlane::default() })));
        work
    }

    /// Tells the gateway nothing: the numbers of the lines may be in use again.
    pub(super) fn end_data_plane(&mut self, node: NodeId) -> usize {
        self.data_planes
            .get_mut(&node)
            .into_iter()
            .for_each(|it| _ = it.gone_ms.get_or_insert(self.core.now_ms));
        let (keys, output) = (self.lines_of(node, 0..=u8::MAX), self.core.effects.outputs.remove(&node));
        keys.iter().for_each(|(_, key)| self.detach(*key, Reason::Interrupted));
        self.core.effects.outputs.extend(output.map(|output| (node, output)));
        keys.len() * SESSION_WORK
    }

    pub(super) fn lines_of(&self, node: NodeId, shards: std::ops::RangeInclusive<u8>) -> Vec<(Line, u64)> {
        let first = Line { shard: *shards.start(), connection: 0 };
        let last = Line { shard: *shards.end(), connection: u64::MAX };
        self.core.holders.range((node, first)..=(node, last)).map(|((_, line), key)| (*line, *key)).collect()
    }

    pub(super) fn resume(
        &mut self,
        node: NodeId,
        (shard, serial): (u8, u64),
        lines: Vec<(u64, Resuming)>,
    ) -> usize {
        let (work, mut listed) = (lines.len() * SESSION_WORK / 4, BTreeMap::from_iter(lines));
        let commons = &mut self.data_planes.entry(node).or_default().commons;
        commons.retain(|line, _| line.shard != shard || listed.contains_key(&line.connection));
        for &line in commons.keys().filter(|line| line.shard == shard) {
            self.core.effects.emit(node, &Event::Claimed(line, serial, None));
        }
        for (line, key) in self.lines_of(node, shard..=shard) {
            match listed.remove(&line.connection) {
                Some(Resuming::Holds(delivered) | Resuming::MayHold(delivered)) => {
                    self.resume_line(key, (node, line), serial, delivered);
                }
                Some(Resuming::Stays) => {}
                None => {
                    // A line that the shard opens again has the same number, and must not hear of this.
                    let output = self.core.effects.outputs.remove(&node);
                    self.detach(key, Reason::Interrupted);
                    self.core.effects.outputs.extend(output.map(|output| (node, output)));
                }
            }
        }
        for (connection, _) in listed.into_iter().filter(|(_, it)| matches!(it, Resuming::Holds(_))) {
            self.core.effects.emit(node, &Event::Closed(Line { shard, connection }, Reason::Interrupted));
        }
        self.core.effects.emit(node, &Event::Resumed(shard, serial));
        work
    }

    fn resume_line(&mut self, key: u64, (node, line): (NodeId, Line), serial: u64, delivered: u64) {
        let Some(session) = self.sessions.get_mut(&key) else { return };
        let core = &mut self.core;
        core.effects.emit(node, &Event::Claimed(line, serial, session.claim(core)));
        let passed = session.sent().filter(|sent| sent.item.qos == 0 && sent.sequence <= delivered);
        for packet in passed.map(|sent| sent.packet).collect::<Vec<_>>() {
            session.settle(core, packet);
        }
        session.start_emitting(core, delivered);
    }
}

fn holds(session: &Session, holder: (NodeId, Line)) -> bool {
    session.holder.as_ref().is_some_and(|it| (it.node, it.line) == holder)
}

/// False: the request is refused.
fn take_step(session: &mut Session, core: &mut Core, entry: &Entry<'_>, step: Step) -> bool {
    match step {
        Step::Acknowledged(packet) => {
            let is_settled = session.settle(core, packet);
            core.effects.count(|it| &mut it.delivered, is_settled.into());
        }
        Step::Skipped(packet) => {
            let dropped = u64::from(session.settle(core, packet));
            session.dropped += dropped;
            core.effects.count(|it| &mut it.dropped_skipped, dropped);
        }
        Step::Received(packet) => session.received(packet),
        Step::Hold(packet) => _ = session.held.insert(packet),
        Step::Free(packet) => _ = session.held.remove(&packet),
        Step::Forward { packet, envelopes, payload } => {
            session.holder.iter_mut().for_each(|holder| holder.uses_outbox = true);
            if packet.is_some_and(|packet| session.held.contains(&packet)) {
                return true;
            }
            if core.limits.room == Room::None && !envelopes.is_empty() {
                core.effects.report(core.now_ms, &session.name, NO_ROOM);
                return false;
            }
            session.held.extend(packet);
            let is_shared = envelopes.len() > 1;
            for (target, envelope) in envelopes {
                let options = Options { expires_ms: core.capped(envelope.expires_ms), ..Options::default() };
                let item = Item::new(entry.span(payload), options, None, is_shared);
                core.usage.add(&item);
                core.forward(target, envelope, item);
                session.forwarded_last = core.outbox.sequence_last;
            }
        }
        Step::Subscribe(filters) => return session.subscribe(core, filters),
        Step::Unsubscribe(texts) => texts.iter().for_each(|text| session.unsubscribe(core, text)),
        Step::Sent { packet, options, payload } => {
            let options = Options { expires_ms: core.capped(None), ..options };
            session.keep_sent(core, packet, Item::new(entry.span(payload), options, None, false));
        }
        Step::Unfinished(packets) => {
            if let Some(holder) = &mut session.holder {
                holder.unfinished = Some(packets.into_iter().collect());
            }
        }
        Step::Close { .. } => {}
    }
    true
}

pub const NO_ROOM: &str =
    "refused a publication: a queue of a persistent session is full, or the node is (mqtt.stored_bytes_max)";

//! Moves a session to another partition, its *heir*, while publishers go on.
//!
//! ```text
//! source   Draining ─▶ Settling ─ wait ─▶ Forwarding ─▶ Overlapping ─ wait ─▶ Stub
//!             │ Head, Sent, Queued           │ Filters, Published        │ End
//! heir     closed ───────────────────────────────────────────────────────▶ open
//! ```
//! All parts go through the outbox, so each arrives once and in order. From `Filters` on, a publication can
//! reach the heir both directly and through the source. The heir recognises it by its id. It keeps the direct
//! ones back until `End`, so that they overtake none that only the source got.
//!
//! The source waits twice for all deposits in transit. After the first wait, no shard repeats a message that
//! the heir has without its id. After the second, none is left that goes only to the source. A wait has a
//! limit, so the stub, which has no interests, still forwards such messages.

use crate::command::{Bequest, Envelope, Head, MoveStage as Stage, Options, Part};
use crate::event::{Event, Version};
use crate::state::Partition;
use crate::state::core::{Core, envelope_of};
use crate::state::lifecycle::SESSION_WORK;
use crate::state::queue::Item;
use crate::state::session::{Sent, Session, flight_of};
use base::ids::{NodeId, RealmId};
use model::inbox::{PACKET_ID_MAX, Reason};
use partitions::PartitionId;
use partitions::log::Span;
use serde::{Deserialize, Serialize};
use std::borrow::Borrow;
use std::collections::BTreeSet;

#[derive(Serialize, Deserialize)]
pub struct Departure {
    pub heir: PartitionId,
    pub stage: Stage,
}

#[derive(Serialize, Deserialize)]
pub struct Arrival {
    /// No client can open the session until the source has sent all.
    is_closed: bool,
    /// Publications that came directly while it was closed, with their ids.
    early: Vec<(u64, Item)>,
    /// The ids of publications of which one copy has been taken.
    seen: BTreeSet<u64>,
    /// The end of the present period in which the source has sent nothing, and the number of earlier ones.
    pub until_ms: u64,
    silences: u8,
}

impl Arrival {
    pub fn items(&self) -> impl Iterator<Item = &Item> {
        self.early.iter().map(|(_, item)| item)
    }

    fn hear(&mut self, now_ms: u64) {
        (self.until_ms, self.silences) = (now_ms + SILENCE_MS, 0);
    }

    fn is_first_copy(&mut self, id: u64) -> bool {
        let is_first = !self.seen.remove(&id);
        self.seen.extend((is_first && id != 0 && self.seen.len() < SEEN_MAX).then_some(id));
        is_first
    }
}

impl Session {
    pub fn is_stub(&self) -> bool {
        self.departure.as_ref().is_some_and(|departure| matches!(departure.stage, Stage::Stub(_)))
    }

    pub fn is_moving(&self) -> bool {
        (self.departure.is_some() && !self.is_stub()) || self.arrival.as_ref().is_some_and(|it| it.is_closed)
    }

    /// The item counts in the usage already.
    fn bequeath(&mut self, core: &mut Core, envelope: Envelope<String>, part: Part, item: Item) {
        let Some(departure) = &self.departure else { return core.usage.remove(&item) };
        let bequest = Some(Box::new(Bequest { key: self.key, part }));
        core.forward(departure.heir, Envelope { bequest, ..envelope }, item);
    }

    fn tell_heir_with(&mut self, core: &mut Core, part: Part, span: Span) {
        let options = Options { expires_ms: core.capped(None), ..Options::default() };
        let (envelope, item) = (envelope_of(self.realm, &options), Item::new(span, options, None, false));
        core.usage.add(&item);
        self.bequeath(core, envelope, part, item);
    }

    /// Does nothing unless the session is leaving.
    pub fn tell_heir(&mut self, core: &mut Core, part: Part) {
        self.tell_heir_with(core, part, Span::default());
    }

    pub fn bequeath_queue(&mut self, core: &mut Core) {
        while let Some(item) = self.pop(core) {
            let options = item.options();
            self.bequeath(core, envelope_of(self.realm, &options), Part::Queued(options.identifiers), item);
        }
        let is_empty = self.queue.front().is_none();
        if let Some(departure) = self.departure.as_mut().filter(|it| is_empty && it.stage == Stage::Draining)
        {
            departure.stage = Stage::Settling(core.outbox.sequence_last);
        }
    }

    /// As [`Session::push`], for a publication to a session that is moving or has just moved.
    pub fn push_in_transit(&mut self, core: &mut Core, envelope: &Envelope<impl Borrow<str>>, item: Item) {
        let &Envelope { ref uri, qos, retain, id, routed_by, .. } = envelope;
        if let Some(arrival) = &mut self.arrival {
            if envelope.bequest.is_some() {
                arrival.hear(core.now_ms);
            } else if arrival.is_closed && arrival.early.len() < core.limits.queue_messages_max {
                core.usage.add(&item);
                return arrival.early.push((id, item));
            }
            if !arrival.is_first_copy(id) {
                return;
            }
        }
        let options = item.options();
        let envelope = envelope_of(self.realm, &options);
        let (envelope, part) = match self.departure.as_ref().map(|departure| departure.stage) {
            None | Some(Stage::Draining) => return self.push(core, item),
            // Its client is connected elsewhere, if at all, and such a message is not kept for it.
            _ if item.qos == 0 => return,
            // It has gone to the heir too.
            Some(Stage::Stub(since)) if routed_by.era == since.era && routed_by.count >= since.count => {
                return;
            }
            // The heir has no filters yet.
            Some(Stage::Settling(_)) => (envelope, Part::Queued(options.identifiers)),
            Some(Stage::Forwarding | Stage::Overlapping(_) | Stage::Stub(_)) => {
                let uri = uri.as_ref().map(|uri| uri.borrow().to_owned());
                (Envelope { uri, qos, retain, ..envelope }, Part::Published)
            }
        };
        core.usage.add(&item);
        self.bequeath(core, Envelope { id, ..envelope }, part, item);
    }

    /// Whether a packet id that was given elsewhere is free here, and is not about to be given.
    fn could_have_sent(&self, packet: u16, given: u64) -> bool {
        let age = self.packets_given.checked_sub(given);
        self.departure.is_none()
            && packet <= PACKET_ID_MAX
            && age.is_some_and(|age| age < u64::from(PACKET_ID_MAX / 2))
            && self.sent().all(|sent| sent.packet != packet)
    }

    /// Ends the arrival after several silent periods, since a step of the clock ends one at once.
    pub fn note_silence(&mut self, core: &mut Core) {
        let Some(arrival) = &mut self.arrival else { return };
        (arrival.silences, arrival.until_ms) = (arrival.silences + 1, core.now_ms + SILENCE_MS);
        if arrival.silences >= if arrival.is_closed { CLOSED_SILENCES_MAX } else { OPEN_SILENCES_MAX } {
            self.end_arrival(core);
        }
    }

    fn open_arrival(&mut self, core: &mut Core) {
        let Some(mut arrival) = self.arrival.take() else { return };
        arrival.is_closed = false;
        for (id, item) in std::mem::take(&mut arrival.early) {
            core.usage.remove(&item);
            if arrival.is_first_copy(id) {
                self.push(core, item);
            }
        }
        self.arrival = Some(arrival);
    }

    pub fn end_arrival(&mut self, core: &mut Core) {
        self.open_arrival(core);
        self.arrival = None;
    }

    fn depart(&mut self, core: &mut Core, heir: PartitionId) {
        self.dismiss(core, Reason::Moved);
        self.departure = Some(Box::new(Departure { heir, stage: Stage::Draining }));
        core.leaving.insert(self.key);
        let Self { will, expiry_s, left_ms, dropped, packets_given, .. } = *self;
        let (name, user, held) = (self.name.clone(), self.user.clone(), std::mem::take(&mut self.held));
        let (held, will_delay_s) = (Vec::from_iter(held), will.map(|(delay_s, _)| delay_s));
        let head = Head { name, user, held, will_delay_s, expiry_s, left_ms, dropped, packets_given };
        self.tell_heir_with(core, Part::Head(head), will.map(|(_, span)| span).unwrap_or_default());
        self.set_will(core, None);
        self.flight = Default::default();
        for Sent { mut item, packet, given, is_received, .. } in std::mem::take(&mut self.to_repeat) {
            let options = item.options();
            // A message that was sent does not expire.
            item.expires_ms = core.capped(None);
            let envelope = envelope_of(self.realm, &options);
            self.bequeath(
                core,
                envelope,
                Part::Sent { identifiers: options.identifiers, packet, given, is_received },
                item,
            );
        }
        self.bequeath_queue(core);
    }

    /// The heir has what was sent so far, and the two sessions are merged later.
    fn stay(&mut self, core: &mut Core) {
        self.tell_heir(core, Part::End);
        self.departure = None;
        core.leaving.remove(&self.key);
    }
}

impl Partition {
    /// Returns the work.
    pub(super) fn advance_move(&mut self, key: u64, heir: PartitionId) -> usize {
        let (core, Some(session)) = (&mut self.core, self.sessions.get_mut(&key)) else { return 0 };
        let (work, may_leave) =
            (SESSION_WORK + session.fill().messages, !session.is_moving() && heir != core.id);
        let Some(departure) = &mut session.departure else {
            if may_leave {
                session.depart(core, heir);
            }
            return work;
        };
        match departure.stage {
            Stage::Draining => session.bequeath_queue(core),
            // Also its own publications, which those of its next connection must not overtake.
            Stage::Forwarding if !core.outbox.has_through(session.forwarded_last) => {
                // A gateway that has the new version must have the interests of the heir.
                if let Some(&floor) = core.floors.get(&departure.heir) {
                    let event = Event::Floor(departure.heir, floor);
                    self.leading.watchers().for_each(|node| core.effects.emit(node, &event));
                }
                core.version.count += 1;
                departure.stage = Stage::Overlapping(core.version);
            }
            Stage::Settling(_) | Stage::Forwarding | Stage::Overlapping(_) | Stage::Stub(_) => {}
        }
        work
    }

    /// Returns the work.
    pub(super) fn proceed_with_move(&mut self, key: u64, from: Stage) -> usize {
        let (core, Some(session)) = (&mut self.core, self.sessions.get_mut(&key)) else { return 0 };
        let Some(departure) = session.departure.as_mut().filter(|it| it.stage == from) else { return 0 };
        match from {
            Stage::Settling(_) => {
                departure.stage = Stage::Forwarding;
                session.tell_heir(core, Part::Filters(session.filters.clone()));
                session.forwarded_last = core.outbox.sequence_last;
            }
            Stage::Overlapping(since) => self.leave_stub(key, since),
            Stage::Draining | Stage::Forwarding | Stage::Stub(_) => {}
        }
        SESSION_WORK
    }

    pub(super) fn note_unflushed(&mut self, nodes: &[NodeId]) {
        for &node in nodes {
            self.data_planes.entry(node).and_modify(|it| it.is_unflushed = true);
            self.core.effects.emit(node, &Event::Unflushed);
        }
    }

    fn leave_stub(&mut self, key: u64, since: Version) {
        let (core, Some(session)) = (&mut self.core, self.sessions.get_mut(&key)) else { return };
        session.holdings().for_each(|holding| core.index.count(holding, false));
        session.departure.iter_mut().for_each(|departure| departure.stage = Stage::Stub(since));
        session.tell_heir(core, Part::End);
        for filter in &session.filters {
            core.index.replace((session.realm, key), Some(filter), None);
            core.index.replace_silently((session.realm, key), None, Some(filter));
        }
        core.leaving.remove(&key);
        self.names.remove(&(session.realm, session.name.clone()));
        // No other outbox keeps a message for longer.
        session.expiry_s = (core.limits.queue_age_max_ms / 1_000).try_into().unwrap_or(u32::MAX);
        session.left_ms = core.now_ms;
        session.schedule(core);
    }

    /// Takes a part other than [`Part::Published`].
    pub(super) fn inherit(
        &mut self,
        (realm, id): (RealmId, u64),
        bequest: &Bequest,
        span: Span,
        options: Options,
    ) {
        let Bequest { key, ref part } = *bequest;
        if let Part::Head(head) = part {
            self.begin_arrival((realm, key), head, span);
        }
        let (core, Some(session)) = (&mut self.core, self.sessions.get_mut(&key)) else {
            let is_message = matches!(part, Part::Sent { .. } | Part::Queued(_));
            return self.core.effects.count(|it| &mut it.dropped_ended, is_message.into());
        };
        session.arrival.iter_mut().for_each(|arrival| arrival.hear(core.now_ms));
        let is_closed = session.arrival.as_ref().is_some_and(|arrival| arrival.is_closed);
        let item = |identifiers: &[u32]| {
            Item::new(span, Options { identifiers: identifiers.to_vec(), ..options.clone() }, None, false)
        };
        match *part {
            Part::Sent { ref identifiers, packet, given, is_received }
                if is_closed || session.could_have_sent(packet, given) =>
            {
                let sent = Sent {
                    item: item(identifiers),
                    packet,
                    sequence: 0,
                    given,
                    is_duplicate: true,
                    is_received,
                };
                core.usage.add(&sent.item);
                session.flight.add(flight_of(&sent));
                session.to_repeat.push_back(sent);
                session.deliver(core);
            }
            // The session here has packet ids of its own. These have reached the client, or are a shard's.
            Part::Sent { packet, is_received, .. } if is_received || packet > PACKET_ID_MAX => {}
            Part::Sent { ref identifiers, .. } | Part::Queued(ref identifiers) => {
                if session.arrival.as_mut().is_none_or(|arrival| arrival.is_first_copy(id)) {
                    session.push(core, item(identifiers));
                }
            }
            Part::Filters(ref filters) if session.departure.is_none() => {
                for filter in filters {
                    if session.filter(&filter.text).is_err() {
                        session.set_filter(core, filter.clone());
                    }
                }
            }
            Part::Filters(ref filters) => session.tell_heir(core, Part::Filters(filters.clone())),
            Part::End => session.open_arrival(core),
            Part::Removed => self.remove(key),
            Part::Head(_) | Part::Published => {}
        }
        self.review(key, Reason::Asked);
    }

    /// A session that is here already stays as it is, and gets the filters and messages of the other.
    fn begin_arrival(&mut self, (realm, key): (RealmId, u64), head: &Head, will: Span) {
        if self.sessions.get(&key).is_some_and(|session| session.is_stub()) {
            self.end(key, Reason::Asked);
        }
        let is_new = !self.sessions.contains_key(&key);
        if is_new {
            let mut session = Session::new(key, realm, head.name.clone(), head.user.clone());
            (session.expiry_s, session.left_ms, session.dropped) =
                (head.expiry_s, head.left_ms, head.dropped);
            (session.packets_given, session.held) = (head.packets_given, head.held.iter().copied().collect());
            session.will = head.will_delay_s.map(|delay_s| (delay_s, will));
            self.insert(session);
        }
        let (core, Some(session)) = (&mut self.core, self.sessions.get_mut(&key)) else { return };
        // The two may be leaving for each other.
        session.stay(core);
        session.end_arrival(core);
        let (early, seen) = Default::default();
        session.arrival = Some(Box::new(Arrival {
            is_closed: is_new,
            early,
            seen,
            until_ms: core.now_ms + SILENCE_MS,
            silences: 0,
        }));
    }

    /// After a loss of entries or a restore, the other end of a move may know nothing of it.
    pub(super) fn cancel_moves(&mut self) {
        let moved = self.sessions.values().filter(|it| it.arrival.is_some() || it.departure.is_some());
        for (key, is_stub) in moved.map(|it| (it.key, it.is_stub())).collect::<Vec<_>>() {
            if is_stub {
                self.end(key, Reason::Asked);
            } else if let Some(session) = self.sessions.get_mut(&key) {
                session.stay(&mut self.core);
                session.end_arrival(&mut self.core);
                session.schedule(&mut self.core);
            }
        }
    }
}

const SILENCE_MS: u64 = 30_000;
/// After so many, a session opens with what it has: its source may have lost its data.
const CLOSED_SILENCES_MAX: u8 = 10;
/// After so many, an open session forgets the ids.
const OPEN_SILENCES_MAX: u8 = 2;
/// Beyond this, a publication that comes both ways is taken twice.
const SEEN_MAX: usize = 65_536;

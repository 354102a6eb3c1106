//! Puts publications into the queues of their receivers, each once and in the order of its publisher.

use crate::command::{Bequest, Envelope, Line, Options, Part, Policy, Room, Sender, group_key, group_name};
use crate::event::Event;
use crate::state::Partition;
use crate::state::connections::NO_ROOM;
use crate::state::queue::Item;
use crate::state::session::{Session, Watermark};
use base::ids::{NodeId, RealmId};
use model::inbox::{Reason, Share};
use partitions::PartitionId;
use partitions::log::Span;
use serde::{Deserialize, Serialize};
use std::borrow::Borrow;

/// See [`Command::Deposit`](crate::command::Command::Deposit).
pub struct Request {
    pub origin: NodeId,
    pub line: Line,
    pub number: u64,
    pub sender: Option<Sender>,
    pub refused_last: u64,
    pub is_promised: bool,
}

/// The latest connection of a persistent session that has published to this partition.
#[derive(Default, Serialize, Deserialize)]
pub struct SenderState {
    generation: u64,
    requests: Watermark,
    used_ms: u64,
}

impl SenderState {
    /// Without it, a request that comes again is only a duplicate with QoS 1.
    pub fn is_recent(&self, now_ms: u64) -> bool {
        self.used_ms.abs_diff(now_ms) < SENDER_LIFE_MS
    }
}

impl Partition {
    pub(super) fn deposit(&mut self, request: Request, envelope: &Envelope<&str>, span: Span) -> usize {
        let Request { origin, line, number, refused_last, is_promised, .. } = request;
        let (mut is_done, mut work) = (false, 0);
        if let Some(requests) = self.watermark(&request) {
            requests.refused_last = requests.refused_last.max(refused_last);
            // Only the last refusal is stored. It is safe to refuse an earlier request that was done.
            is_done = number > requests.refused_last;
            if requests.last < number {
                requests.last = number;
                self.find_receivers(envelope);
                work = self.receivers.len();
                is_done = is_promised || self.admits_found(envelope, span.bytes);
                if is_done {
                    self.enqueue_found(envelope, span);
                } else {
                    self.watermark(&request).into_iter().for_each(|requests| requests.refused_last = number);
                    self.core.effects.count(|it| &mut it.refused, 1);
                }
            }
        }
        if !is_done {
            self.core.effects.emit(origin, &Event::Refused(line, number));
        }
        self.core.effects.done(origin, line, number);
        work
    }

    /// None: a later connection of the publisher has published, and this one must not follow it.
    fn watermark(&mut self, request: &Request) -> Option<&mut Watermark> {
        let Some(Sender { id, generation }) = request.sender else {
            return Some(
                self.data_planes.entry(request.origin).or_default().commons.entry(request.line).or_default(),
            );
        };
        let known = self.senders.entry(id).or_default();
        if known.generation < generation {
            *known = SenderState { generation, ..SenderState::default() };
        }
        known.used_ms = self.core.now_ms;
        (known.generation == generation).then_some(&mut known.requests)
    }

    pub(super) fn take_offer(
        &mut self,
        (source, sequence): (PartitionId, u64),
        envelope: &Envelope<String>,
        span: Span,
    ) -> usize {
        let last = self.taken.entry(source).or_default();
        if std::mem::replace(last, sequence.max(*last)) >= sequence {
            return 0;
        }
        self.find_receivers(envelope);
        let work = self.receivers.len();
        match envelope.bequest.as_deref() {
            None => self.enqueue_found(envelope, span),
            Some(Bequest { key, part: Part::Published }) => {
                self.receivers.retain(|(receiver, _)| receiver == key);
                self.enqueue_found(envelope, span);
            }
            Some(bequest) => {
                self.inherit((envelope.realm, envelope.id), bequest, span, self.options_of(envelope))
            }
        }
        work
    }

    fn options_of<S>(&self, &Envelope { qos, retain, expires_ms, .. }: &Envelope<S>) -> Options {
        Options { qos, retain, expires_ms: self.core.capped(expires_ms), identifiers: Vec::new() }
    }

    fn find_receivers(&mut self, envelope: &Envelope<impl Borrow<str>>) {
        self.receivers.clear();
        if let Some(uri) = &envelope.uri {
            let published = self.options_of(envelope);
            self.core.index.matching(
                (envelope.realm, uri.borrow()),
                envelope.publisher,
                &published,
                &mut self.receivers,
            );
        }
    }

    pub(super) fn admits(&mut self, envelope: &Envelope<String>, bytes: u32) -> bool {
        self.find_receivers(envelope);
        let has_room = self.admits_found(envelope, bytes);
        self.core.effects.count(|it| &mut it.refused, (!has_room).into());
        has_room
    }

    fn admits_found<S>(&mut self, envelope: &Envelope<S>, bytes: u32) -> bool {
        let core = &mut self.core;
        let key_of = |share: &Share| share.member.unwrap_or_else(|| group_key(envelope.realm, &share.group));
        let mut keys = self.receivers.iter().map(|(key, _)| *key).chain(envelope.shares.iter().map(key_of));
        // Queues without room skip a message with QoS 0.
        if envelope.qos == 0 {
            return core.limits.room != Room::None;
        }
        if core.limits.room == Room::Plenty && core.limits.policy != Policy::Refuse {
            return true;
        }
        let admits = |key: &u64| {
            self.sessions.get(key).map_or(core.limits.room == Room::Plenty, |it| it.admits(core, bytes))
        };
        let Some(full) = keys.find(|key| !admits(key)) else { return true };
        core.effects.report(
            core.now_ms,
            self.sessions.get(&full).map_or("", |session| &session.name),
            NO_ROOM,
        );
        false
    }

    fn enqueue_found(&mut self, envelope: &Envelope<impl Borrow<str>>, span: Span) {
        let is_shared = self.receivers.len() + envelope.shares.len() > 1;
        for (key, options) in self.receivers.drain(..) {
            if let Some(session) = self.sessions.get_mut(&key) {
                let item = Item::new(span, options, None, is_shared);
                if session.arrival.is_none() && session.departure.is_none() {
                    session.push(&mut self.core, item);
                } else {
                    session.push_in_transit(&mut self.core, envelope, item);
                }
            }
        }
        for Share { group, member } in &envelope.shares {
            let item = Item::new(span, self.options_of(envelope), None, is_shared);
            match member {
                Some(key) => self.give_to_member(*key, (envelope.realm, group), item),
                None => self.give_to_group(envelope.realm, group, item),
            }
        }
    }

    /// A member that has left passes the message back to its group.
    pub(super) fn give_to_member(&mut self, key: u64, (realm, group): (RealmId, &str), item: Item) {
        let member = self.sessions.get_mut(&key).filter(|session| session.holder.is_some());
        let member = member.and_then(|session| Some((session.filter(group).ok()?, session)));
        match member.filter(|(at, session)| session.filters[*at].qos > 0) {
            Some((at, session)) => {
                let filter = &session.filters[at];
                let options = Options {
                    qos: item.qos.min(filter.qos),
                    retain: item.retain && filter.retain_as_published,
                    expires_ms: item.expires_ms,
                    identifiers: Vec::from_iter((filter.identifier > 0).then_some(filter.identifier)),
                };
                session.push(
                    &mut self.core,
                    Item::new(item.span, options, Some(group.to_owned()), item.is_shared),
                );
            }
            None => {
                self.core.usage.add(&item);
                self.core.share(realm, group.to_owned(), None, item);
            }
        }
    }

    pub(super) fn give_to_group(&mut self, realm: RealmId, group: &str, item: Item) {
        let key = group_key(realm, group);
        if !self.sessions.contains_key(&key) {
            self.insert(Session::new(key, realm, group_name(group), String::new()));
        }
        self.sessions
            .get_mut(&key)
            .into_iter()
            .zip([item])
            .for_each(|(it, item)| it.push(&mut self.core, item));
        self.review(key, Reason::Asked);
    }

    /// Takes the outcomes for the first messages of a group's queue.
    pub(super) fn handed(
        &mut self,
        key: u64,
        outcomes: Vec<(Span, Option<(u64, PartitionId)>)>,
        is_over: bool,
    ) {
        let Some(session) = self.sessions.get_mut(&key) else { return };
        let group = session.group().unwrap_or_default().to_owned();
        for (span, member) in outcomes {
            // It may have expired or made room meanwhile.
            let Some(item) = session
                .queue
                .front()
                .is_some_and(|it| it.span == span)
                .then(|| session.queue.pop())
                .flatten()
            else {
                continue;
            };
            match member {
                Some(_) => self.core.share(session.realm, group.clone(), member, item),
                None => self.core.usage.remove(&item),
            }
        }
        if is_over { self.end(key, Reason::Asked) } else { self.review(key, Reason::Asked) }
    }
}

const SENDER_LIFE_MS: u64 = 3_600_000;

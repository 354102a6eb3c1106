//! Takes the events of the partitions.

use crate::command::{Command, Line};
use crate::event::{Event, Holding, Tell};
use crate::gateway::Gateway;
use crate::gateway::attachments::Stage;
use crate::gateway::lines::Kind;
use crate::gateway::routes::Place;
use base::ids::{RealmId, ShardId};
use model::inbox::{Body, Delivery, Down, Handed};
use std::collections::BTreeMap;

/// The messages that shards were asked to take, by the shards' tickets.
#[derive(Default)]
pub struct Hands {
    hands: BTreeMap<u64, Hand>,
    ticket_last: u64,
}

struct Hand {
    place: Place,
    attachment: u32,
    ticket: u64,
    group: Option<(RealmId, String)>,
}

impl Hands {
    pub fn clear(&mut self) {
        self.hands.clear();
    }
}

impl Gateway {
    /// Events stay with the partitions while the shards have too much to take.
    pub(super) fn take_events(&mut self) {
        self.attachments.follow_sets(self.partitions.now(), self.partitions.sets());
        self.advance_touched();
        while !self.shards.is_crowded()
            && let Some((id, event)) = self.partitions.poll_event()
        {
            let Some(place) = self.attachments.place(id) else { continue };
            match event {
                partitions::Event::Attached => self.set_attached(place),
                partitions::Event::Detached => {
                    self.attachments.detach(self.partitions.now(), place);
                    self.exporting.iter_mut().for_each(|exporting| exporting.detached(place));
                }
                partitions::Event::Message(bytes) => {
                    let (mut rest, mut body) = (&bytes[..], None);
                    while !rest.is_empty() {
                        match base::compact::decode(&mut rest) {
                            Some(event) => {
                                let line = self.take_event(place, event, &mut body);
                                self.touched.extend(line);
                            }
                            None => self.counters.frames_refused += 1,
                        }
                    }
                }
            }
        }
        self.follow_tenants();
        self.touched.sort_unstable();
        self.touched.dedup();
        self.advance_touched();
        self.tend_attachments();
    }

    /// Returns the line that can go on, if any. `last_body` is that of the last delivery.
    fn take_event(&mut self, place: Place, event: Event<'_>, last_body: &mut Option<Body>) -> Option<Line> {
        match event {
            Event::Done(line, number) => {
                self.note_done(place, line, number);
                return Some(line);
            }
            Event::Refused(line, number) => self.note_verdict(place, line, number, None),
            Event::Probed(line, number, has_room) => {
                self.note_verdict(place, line, number, Some(has_room));
                return Some(line);
            }
            Event::Deliver { line, sequence, packet, qos, is_duplicate, retain, identifiers, body } => {
                let body = body
                    .map(|bytes| last_body.insert(Body(bytes.0.into())).clone())
                    .or_else(|| last_body.clone())?;
                self.deliver(
                    place,
                    line,
                    Delivery { sequence, packet, qos, is_duplicate, retain, identifiers, body },
                );
            }
            Event::Release { line, sequence, packet } => {
                self.note_delivery(place, line, sequence)?;
                self.shards.send(line.shard, Down::Release { connection: line.connection, sequence, packet });
            }
            Event::Confirm(line, sequence) => {
                let key = self.served_session(place, line)?;
                self.attachments.send(&mut self.partitions, place, |_| Command::Confirm {
                    key,
                    line,
                    sequence,
                });
            }
            Event::Backlog(line, is_long) => {
                self.served_session(place, line).filter(|_| self.shards.is_current)?;
                self.shards.send(line.shard, Down::Backlog { connection: line.connection, is_long });
            }
            Event::Opened(line, opened, claim) => self.opened(place, line, opened, claim),
            Event::Abandoned(line) => self.abandoned(line),
            Event::Busy(line, generation) => self.busy(line, generation),
            Event::Closed(line, reason) => {
                let is_its = match &self.lines.get(&line)?.kind {
                    Kind::Session(own, _) => *own == place,
                    Kind::Opening(opening) => opening.place == Some(place),
                    Kind::Unplaced | Kind::Common | Kind::Closing { .. } => false,
                };
                is_its.then(|| self.closed(line, reason));
            }
            Event::Claimed(line, serial, claim) => self.claimed(place, line, serial, claim),
            Event::Resumed(shard, serial) => {
                let shard =
                    self.shards.shards.get_mut(&ShardId(shard)).filter(|shard| shard.serial == serial)?;
                shard.resumed.as_mut()?.insert(place);
            }
            Event::Holding(holding, exists) => {
                if let Holding::Realm(realm) = holding {
                    self.note_realm(realm, place);
                }
                self.attachments[place].version = None;
                self.routes.set(holding, place, exists.then_some(self.attachments[place].list));
            }
            Event::Listing => {
                let it = &mut self.attachments[place];
                (it.stage, it.list, it.version) =
                    (Stage::Watching { is_listing: true }, it.list.wrapping_add(1), None);
            }
            Event::Listed => self.listed(place),
            Event::Sync(version) => {
                if self.attachments.set_synced(place, version) {
                    self.touched.extend(std::mem::take(&mut self.blocked));
                }
            }
            Event::Flush(ticket) => self.ask_flush(place, ticket),
            Event::AllFlushed(ticket) => self.all_flushed(place, ticket),
            Event::Drained(ticket) => self.drained(place, ticket),
            Event::Unflushed => self.attachments[place].wants_repeats = true,
            Event::Floor(heir, floor) => {
                self.attachments[place].has_heirs = true;
                let heir = self.attachments.place(heir)?;
                self.attachments.set_floor(heir, floor);
            }
            Event::Moving(line) => self.await_move(place, line),
            Event::Moved(line) => self.look_elsewhere(place, line),
            Event::Hand { ticket, realm, group, messages } => {
                self.hand(place, ticket, (realm, group), messages)
            }
            Event::Forward(target, items) => {
                let (source, target) = (self.attachments[place].id, self.attachments.place(target)?);
                let last = items.last()?.0;
                for (sequence, envelope, body) in items {
                    self.attachments.send(&mut self.partitions, target, |batch| {
                        let payload = batch.payload(&body.0);
                        Command::Offer { source, sequence, envelope, payload, is_last: sequence == last }
                    });
                }
            }
            Event::Taken(source, through, version) => {
                self.tell(
                    self.attachments.place(source)?,
                    &Tell::Taken(self.attachments[place].id, through, version),
                );
            }
            Event::Sessions(ticket, sessions) => self.task_answered(place, ticket, sessions),
            Event::Peeked(ticket, page) => self.peek_answered(place, ticket, page),
            Event::Removed(ticket) => self.task_answered(place, ticket, Vec::new()),
            Event::Trimmed => self.attachments[place].is_trimming = false,
            Event::Imported(may_forward) => {
                self.exporting.as_mut()?.answered(self.partitions.now(), place, may_forward)
            }
        }
        None
    }

    fn listed(&mut self, place: Place) {
        let it = &mut self.attachments[place];
        it.is_new = true;
        // The first list has nothing to replace.
        if it.stage == (Stage::Watching { is_listing: true })
            && (it.is_listed || it.floor.is_some() || it.list > 1)
        {
            self.routes.end_list(place, it.list);
            self.tenants.mark_stale();
        }
        self.attachments.set_listed(place);
    }

    /// The key of the line's session, as far as this node knows its client to be connected.
    fn served_session(&self, place: Place, line: Line) -> Option<u64> {
        let state = self.lines.get(&line).filter(|state| !state.is_closing())?;
        let Kind::Session(own, claim) = state.kind else { return None };
        (own == place && self.shards.is_greeted(ShardId(line.shard))).then_some(claim.key)
    }

    /// Returns the key and the window of the line's session, unless the delivery is for no present line.
    fn note_delivery(&mut self, place: Place, line: Line, sequence: u64) -> Option<(u64, u16)> {
        let state = self.lines.get_mut(&line).filter(|state| state.delivered < sequence)?;
        let Kind::Session(own, claim) = state.kind else { return None };
        state.delivered = if own == place { sequence } else { return None };
        Some((claim.key, claim.window))
    }

    fn deliver(&mut self, place: Place, line: Line, mut delivery: Delivery) {
        let Some((key, window)) = self.note_delivery(place, line, delivery.sequence) else { return };
        if delivery.qos == 0 {
            let packet = std::mem::take(&mut delivery.packet);
            self.attachments.send_lazily(
                &mut self.partitions,
                place,
                window,
                Command::Passed { key, line, packet },
            );
        }
        self.shards.send(line.shard, Down::Deliver { connection: line.connection, delivery });
    }

    fn hand(
        &mut self,
        place: Place,
        ticket: u64,
        (realm, group): (RealmId, Option<String>),
        messages: Vec<(u8, Body)>,
    ) {
        let Some(shard) = self.shards.pick(place.into()) else {
            return self.tell(place, &Tell::Handed { ticket, members: Vec::new(), is_over: false });
        };
        let attachment = self.attachments[place].attachments;
        self.hands.ticket_last += 1;
        let hand = Hand { place, attachment, ticket, group: group.clone().map(|group| (realm, group)) };
        self.hands.hands.insert(self.hands.ticket_last, hand);
        self.shards.send(shard.0, Down::Hand { ticket: self.hands.ticket_last, realm, group, messages });
    }

    pub(super) fn handed(&mut self, ticket: u64, outcomes: &[Handed]) {
        let Some(Hand { place, attachment, ticket, group }) = self.hands.hands.remove(&ticket) else {
            return;
        };
        let member = |outcome: &Handed| match *outcome {
            Handed::Sent => Some(None),
            Handed::Member(key) => self.existing_home(key).map(|it| Some((key, self.attachments[it].id))),
        };
        let members: Vec<_> = outcomes.iter().map_while(member).collect();
        let is_known = self.attachments.iter().all(|it| it.stage == Stage::Ready && it.is_listed);
        let is_over = outcomes.is_empty()
            && is_known
            && group.is_some_and(|(realm, it)| !self.routes.has_group(realm, it));
        if self.attachments[place].attachments == attachment {
            self.tell(place, &Tell::Handed { ticket, members, is_over });
        }
    }
}

//! The connections of shards and their requests, across restarts of either plane.

use crate::directory::weight;
use crate::machine::Inbox;
use crate::mailbox::{Effect, Line, Mailbox};
use crate::record::{Change, Id, Item};
use base::ids::ShardId;
use model::inbox::{Down, Filter, REQUESTS_MAX, Reason, Request, Resumed};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;

impl Inbox {
    pub(super) fn on_hello(&mut self, shard: ShardId, epoch: u64, connections: &[Resumed]) {
        let address = self.shards.greet(shard, epoch);
        let mut listed: BTreeMap<_, _> = connections.iter().map(|it| (it.connection, it.delivered)).collect();
        let known = self.connections.range((shard, 0)..=(shard, u64::MAX));
        for id in known.map(|(_, &id)| id).collect::<Vec<_>>() {
            self.with(id, |inbox, mailbox| {
                let line = mailbox.work.line.as_ref().filter(|line| line.address.epoch == epoch);
                let resumed = line.and_then(|line| listed.remove_entry(&line.connection));
                let Some((connection, delivered)) = resumed else { return inbox.drop_line(mailbox) };
                let mut line = Line { delivered, ..Line::new(inbox.now, address, connection) };
                let sent = mailbox.contents.items(Id::CLIENT).take_while(|&(at, _)| at <= delivered);
                let holder = mailbox.contents.head.holder;
                sent.filter(|(at, item)| !holder.is_some_and(|holder| holder.has_sent(*at, item)))
                    .for_each(|(_, item)| line.unacknowledged.add(item));
                (mailbox.work.line, mailbox.work.requests) = (Some(line), VecDeque::new());
            });
        }
        for connection in listed.into_keys() {
            self.answer(address, Down::Closed { connection, reason: Reason::Interrupted });
        }
    }

    pub(super) fn await_hellos(&mut self) {
        self.hello_due_ms = (!self.connections.is_empty()).then_some(self.now + HELLO_MS_MAX);
    }

    pub(super) fn drop_silent_lines(&mut self) {
        let silent = self.connections.iter().filter(|((shard, _), _)| self.shards.address(*shard).is_none());
        for id in silent.map(|(_, &id)| id).collect::<Vec<_>>() {
            self.with(id, Self::drop_line);
        }
    }

    /// The next step of the mailbox finds a holder without a line, and treats that as a broken connection.
    pub(super) fn drop_line(&mut self, mailbox: &mut Mailbox) {
        if let Some(line) = mailbox.work.line.take() {
            self.connections.remove(&(line.address.shard, line.connection));
        }
    }

    /// Whether the shard has been heard once more. A client that reconnects at once can overtake its own
    /// DISCONNECT, and a take-over would then publish a will that it has withdrawn.
    pub(super) fn is_heard_out(&mut self, mailbox: &mut Mailbox) -> bool {
        let Some(line) = &mut mailbox.work.line else { return true };
        let update = *line.last_call.get_or_insert_with(|| self.shards.ask());
        let is_heard = self.shards.have_confirmed(self.now, update);
        if !is_heard {
            self.last_calls.insert((update, mailbox.id));
        }
        is_heard
    }

    pub(super) fn end_last_calls(&mut self) {
        while let Some(&(update, id)) = self.last_calls.first()
            && self.shards.have_confirmed(self.now, update)
        {
            self.last_calls.pop_first();
            self.touched.insert(id);
        }
    }

    /// Closes the connection without waiting for a commit. Messages for shards that still wait are void.
    pub(super) fn interrupt(&mut self, mailbox: &mut Mailbox, reason: Reason) {
        mailbox.tell(|connection| Down::Closed { connection, reason });
        self.drop_line(mailbox);
        let work = &mut mailbox.work;
        work.requests = VecDeque::new();
        if let Some(hand) = work.hand.take() {
            self.hands.remove(&hand.ticket);
        }
        for effects in work.commits.iter_mut().map(|commit| &mut commit.effects).chain([&mut work.effects]) {
            for effect in take(effects) {
                match effect {
                    Effect::Shard(address, down @ Down::Closed { .. }) => self.answer(address, down),
                    Effect::Shard(..) => {}
                    Effect::Node(..) => effects.push(effect),
                }
            }
        }
    }

    pub(super) fn on_request(&mut self, shard: ShardId, connection: u64, number: u64, request: Request) {
        let Some(&id) = self.connections.get(&(shard, connection)) else { return };
        self.with(id, |inbox, mailbox| {
            if mailbox.work.requests.len() >= REQUESTS_MAX {
                inbox.interrupt(mailbox, Reason::Interrupted);
            } else if mailbox.work.line.is_some() {
                mailbox.work.requests.push_back((number, request));
            }
            // At once, so that requests of different connections keep their order. A backlog waits for its
            // visit.
            if mailbox.work.requests.len() == 1 && inbox.is_active(mailbox) {
                inbox.carry_out_requests(mailbox);
            }
        });
    }

    pub(super) fn carry_out_requests(&mut self, mailbox: &mut Mailbox) {
        let mut requests = take(&mut mailbox.work.requests);
        while let Some((number, request)) = requests.pop_front() {
            if matches!(request, Request::Deposit(_)) && !self.turn.takes_deposits() {
                requests.push_front((number, request));
                mailbox.work.requests = requests;
                return;
            }
            let Some(holder) = &mut mailbox.contents.head.holder else { return };
            if number <= holder.refused_last {
                // The shard has missed a refusal, and only the last one is stored.
                return self.detach(mailbox, Reason::Interrupted);
            }
            let is_new = number > holder.request_last;
            holder.request_last = holder.request_last.max(number);
            mailbox.work.is_changed |= is_new;
            if is_new && !self.carry_out(mailbox, request) {
                self.counters.refused += 1;
                mailbox.contents.head.holder.iter_mut().for_each(|holder| holder.refused_last = number);
                mailbox.tell(|connection| Down::Refused { connection, number });
                continue;
            }
            if matches!(mailbox.work.effects.last(), Some(Effect::Shard(_, Down::Done { .. }))) {
                mailbox.work.effects.pop();
            }
            mailbox.tell(|connection| Down::Done { connection, number });
        }
    }

    /// False: the request is refused.
    fn carry_out(&mut self, mailbox: &mut Mailbox, request: Request) -> bool {
        match request {
            Request::Deposit(deposit) => return self.deposit(mailbox, deposit),
            Request::Subscribe(filters) => return self.subscribe(mailbox, &filters),
            Request::Unsubscribe(texts) => {
                let texts = BTreeSet::from_iter(texts);
                let mut filters = self.entry(mailbox).filters.clone();
                filters.retain(|filter| !texts.contains(&filter.text));
                self.set_filters(mailbox, filters);
            }
            Request::Hold(packet) => _ = mailbox.change(&mut self.store, Change::Held(packet, true)),
            Request::Free(packet) => _ = mailbox.change(&mut self.store, Change::Held(packet, false)),
            Request::Received(packet) => {
                if let Some(&sequence) = mailbox.contents.packets().get(&packet)
                    && let Some(item) = mailbox.contents.item(Id::CLIENT, sequence).filter(|it| it.qos == 2)
                {
                    let item = Item { is_received: true, ..item.clone() };
                    mailbox.change(&mut self.store, Change::Item(Id::CLIENT, sequence, Some(item)));
                }
            }
            Request::Acknowledged(packet) => {
                self.counters.delivered += u64::from(self.settle(mailbox, packet))
            }
            Request::Skipped(packet) => {
                let dropped = u64::from(self.settle(mailbox, packet));
                self.counters.dropped_skipped += dropped;
                mailbox.contents.head.dropped += dropped;
            }
            Request::Sent(delivery) => self.keep_sent(mailbox, delivery),
            // Only the partitions ask for it.
            Request::Unfinished(_) => {}
            Request::Close { expiry_s, with_will } => {
                if let Some(expiry_s) = expiry_s {
                    mailbox.contents.head.expiry_s = self.capped_expiry_s(expiry_s);
                }
                if !with_will {
                    mailbox.change(&mut self.store, Change::Will(None));
                }
                self.detach(mailbox, Reason::Asked);
            }
        }
        true
    }

    fn subscribe(&mut self, mailbox: &mut Mailbox, added: &[Filter]) -> bool {
        let mut filters = self.entry(mailbox).filters.clone();
        let known = filters.len();
        let mut places: BTreeMap<_, _> = added.iter().map(|filter| (filter.text.as_str(), None)).collect();
        for (at, filter) in filters.iter().enumerate() {
            if let Some(place) = places.get_mut(filter.text.as_str()) {
                *place = Some(at);
            }
        }
        for filter in added {
            match places.entry(&filter.text).or_default() {
                Some(at) => filters[*at] = filter.clone(),
                place if filters.len() < self.settings.filters_max => {
                    *place = Some(filters.len());
                    filters.push(filter.clone());
                }
                None => return false,
            }
        }
        let growth = weight(&filters[known..]);
        if growth > 0 && self.directory.bytes() + growth > self.settings.table_bytes_max() {
            return false;
        }
        self.set_filters(mailbox, filters);
        true
    }

    /// Many clients subscribe again at each connect, which needs no announcement.
    fn set_filters(&mut self, mailbox: &mut Mailbox, filters: Vec<Filter>) {
        if self.entry(mailbox).filters != filters {
            self.amend(mailbox, |entry| entry.filters = filters);
        }
    }

    /// Removes the delivery with this packet id. False: there is none.
    fn settle(&mut self, mailbox: &mut Mailbox, packet: u16) -> bool {
        let Some(&sequence) = mailbox.contents.packets().get(&packet) else { return false };
        mailbox.work.line.iter_mut().for_each(|line| line.progress_ms = self.now);
        mailbox.remove(&mut self.store, Id::CLIENT, sequence).is_some()
    }
}

const HELLO_MS_MAX: u64 = 10_000;

//! Messages into trays, within their bounds, and out to the client.

use crate::contents::Fill;
use crate::machine::{Inbox, WINDOW_BYTES_MAX, WINDOW_MESSAGES_MAX};
use crate::mailbox::Mailbox;
use crate::record::{Change, Group, Id, Item, Kind};
use model::inbox::{Body, Delivery, Deposit, Down, PACKET_ID_MAX};
use mqtt_store::{WhenFull, ms};
use std::collections::BTreeMap;
use tracing::warn;

impl Inbox {
    pub(super) fn new_item(&mut self, body: Body, expires_ms: Option<u64>) -> Item {
        let (id, bytes) = ((self.seed, self.next_number()), body.0.len() as u32);
        self.store.introduce(id, body);
        let expires_ms = expires_ms.unwrap_or(u64::MAX).min(self.wall_ms() + ms(self.settings.queue_age_max));
        Item { body: id, bytes, expires_ms, ..Item::default() }
    }

    /// False: a queue is full, and the policy refuses the publisher.
    pub(super) fn deposit(&mut self, source: &mut Mailbox, deposit: Deposit) -> bool {
        let Deposit { realm, uri, shares, qos, retain, expires_ms, packet, body } = deposit;
        if packet.is_some_and(|packet| source.contents.held().contains(&packet)) {
            return true;
        }
        let blank = self.new_item(body, expires_ms);
        let mut matched = BTreeMap::new();
        if let Some(uri) = uri {
            self.directory.for_each_match(realm, &uri, |target, filter| {
                if !(filter.no_local && target == source.id) {
                    let item = matched.entry(target).or_insert_with(|| blank.clone());
                    item.qos = item.qos.max(filter.qos.min(qos));
                    item.retain |= retain && filter.retain_as_published;
                    item.identifiers.extend((filter.identifier > 0).then_some(filter.identifier));
                }
            });
        }
        let mut items: Vec<(Id, Item)> = matched.into_iter().filter(|(_, item)| item.qos > 0).collect();
        for share in shares {
            let group = Group { realm, name: share.group };
            let member = share.member.and_then(|key| self.directory.session(key)).map(|entry| entry.id);
            let target = member.unwrap_or_else(|| self.group_mailbox(&group));
            items.push((target, Item { qos, retain, group: Some(Box::new(group)), ..blank.clone() }));
        }
        self.turn.items += items.len();
        if self.settings.when_full == WhenFull::Refuse
            && let Some((full, _)) =
                items.iter().find(|(target, item)| !self.can_route(source, *target, item))
        {
            self.report(*full, "refused a publication: the queue of a lasting session is full");
            return false;
        }
        self.counters.deposited += 1;
        if let Some(packet) = packet {
            source.change(&mut self.store, Change::Held(packet, true));
        }
        items.into_iter().for_each(|(target, item)| self.route(source, target, item));
        true
    }

    /// The target, if one transaction on this node covers both mailboxes and no earlier item waits for it.
    fn neighbour(&self, source: &Mailbox, target: Id) -> Option<&Mailbox> {
        let mailbox = self.mailboxes.get(&target)?;
        let is_direct = source.placement.copy.or(mailbox.placement.copy).is_none()
            && source.contents.fill(target).messages == 0
            && self.placement(target) == Some(mailbox.placement)
            && self.is_active(mailbox);
        is_direct.then_some(&**mailbox)
    }

    fn can_route(&self, source: &Mailbox, target: Id, item: &Item) -> bool {
        match if target == source.id { Some(source) } else { self.neighbour(source, target) } {
            Some(mailbox) => self.can_accept(mailbox, item),
            None => self.has_room(source, target, item),
        }
    }

    pub(super) fn route(&mut self, source: &mut Mailbox, target: Id, item: Item) {
        if target == source.id {
            self.accept(source, item);
        } else if self.neighbour(source, target).is_some() {
            self.with(target, |inbox, mailbox| inbox.accept(mailbox, item));
        } else {
            self.push(source, target, item);
        }
    }

    fn own_tray(&self, mailbox: &Mailbox, item: &Item) -> Id {
        if item.group.is_some() && self.entry(mailbox).kind == Kind::Group { Id::SHARD } else { Id::CLIENT }
    }

    pub(super) fn can_accept(&self, mailbox: &Mailbox, item: &Item) -> bool {
        self.has_room(mailbox, self.own_tray(mailbox, item), item)
    }

    /// Takes an item that has reached its target. A member that has left passes a group's item back.
    pub(super) fn accept(&mut self, mailbox: &mut Mailbox, mut item: Item) {
        let tray = self.own_tray(mailbox, &item);
        if let Some(group) = item.group.as_ref().filter(|_| tray == Id::CLIENT) {
            let entry = self.entry(mailbox);
            let filter = entry.filters.iter().find(|filter| filter.text == group.name && filter.qos > 0);
            let Some(filter) = filter.filter(|_| mailbox.contents.head.holder.is_some()) else {
                return self.return_to_group(mailbox, item);
            };
            item.qos = item.qos.min(filter.qos);
            item.retain &= filter.retain_as_published;
            item.identifiers = Vec::from_iter((filter.identifier > 0).then_some(filter.identifier));
        }
        self.push(mailbox, tray, item);
    }

    /// The last eighth of the node's bytes is for short trays that drain, so absent clients cannot stop the
    /// others.
    fn has_room(&self, mailbox: &Mailbox, tray: Id, item: &Item) -> bool {
        let (fill, settings) = (mailbox.contents.fill(tray), &self.settings);
        let drains = || match tray {
            Id::CLIENT | Id::SHARD => mailbox.work.line.is_some(),
            _ => self.placement(tray).is_some_and(|placement| self.reaches(placement.owner)),
        };
        let (total, total_max) = (self.store.bytes() + self.store.cost(item.body), settings.total_bytes_max);
        // Retained messages that await their acknowledgement take no place from queued ones.
        let sent = || {
            if tray == Id::CLIENT { mailbox.contents.packets().range(PACKET_ID_MAX + 1..).count() } else { 0 }
        };
        (fill.messages < settings.queue_messages_max || fill.messages < settings.queue_messages_max + sent())
            && fill.bytes + u64::from(item.bytes) <= settings.queue_bytes_max
            && total <= total_max
            && (total <= total_max - total_max / 8 || (is_within_window(fill) && drains()))
    }

    /// Appends an item, dropping as the policy says. Under `Refuse` the item was promised, and always stays.
    fn push(&mut self, mailbox: &mut Mailbox, tray: Id, item: Item) {
        let settings = &self.settings;
        let (policy, bytes_max) =
            (settings.when_full, settings.queue_bytes_max.min(settings.total_bytes_max));
        let makes_room = policy == WhenFull::DropOldest && u64::from(item.bytes) <= bytes_max;
        let mut freed = Fill::default();
        while policy != WhenFull::Refuse && !self.has_room(mailbox, tray, &item) {
            // One tray makes room for its own item, not for all the excess of a full node.
            let has_paid = freed.messages > 0 && freed.bytes >= u64::from(item.bytes);
            let total = self.store.bytes() + self.store.cost(item.body);
            if has_paid && total <= self.settings.total_bytes_max {
                break;
            }
            self.counters.dropped_full += 1;
            self.note_drop(mailbox, tray, "dropped a message: the queue of a lasting session is full");
            let oldest = mailbox.contents.items(tray).find(|(_, item)| item.packet.is_none());
            let Some((sequence, oldest)) = oldest.filter(|_| makes_room && !has_paid) else { return };
            freed.add(oldest);
            mailbox.remove(&mut self.store, tray, sequence);
        }
        mailbox.append(&mut self.store, self.now, tray, Item { packet: None, is_received: false, ..item });
    }

    pub(super) fn keep_sent(&mut self, mailbox: &mut Mailbox, delivery: Delivery) {
        let Delivery { packet, qos, retain, identifiers, body, .. } = delivery;
        let item = Item { packet: Some(packet), qos, retain, identifiers, ..self.new_item(body, None) };
        let is_free = packet > PACKET_ID_MAX && !mailbox.contents.packets().contains_key(&packet);
        if is_free && self.has_room(mailbox, Id::CLIENT, &item) {
            mailbox.append(&mut self.store, self.now, Id::CLIENT, item);
        }
    }

    pub(super) fn expire_items(&mut self, mailbox: &mut Mailbox) {
        while let Some((due, tray, sequence)) = mailbox.contents.next_expiry()
            && due <= self.wall_ms()
        {
            mailbox.remove(&mut self.store, tray, sequence);
            self.counters.dropped_expired += 1;
            self.note_drop(mailbox, tray, "dropped a message for a lasting session: it has expired");
        }
    }

    fn note_drop(&mut self, mailbox: &mut Mailbox, tray: Id, text: &str) {
        mailbox.contents.head.dropped += u64::from(tray == Id::CLIENT);
        mailbox.work.is_changed = true;
        self.report(if tray < Id::FIRST { mailbox.id } else { tray }, text);
    }

    /// Logs a loss, unless one was logged a moment ago. The counters have them all.
    pub(super) fn report(&mut self, id: Id, text: &str) {
        if self.quiet_until_ms <= self.now {
            self.quiet_until_ms = self.now + REPORT_INTERVAL_MS;
            warn!(client = ?self.directory.get(id).map_or("", |entry| &entry.name), "{text}");
        }
    }

    /// Fills the client's window. A new connection starts at the front, so it first gets the unacknowledged
    /// again.
    pub(super) fn deliver(&mut self, mailbox: &mut Mailbox) {
        let Some(holder) = mailbox.contents.head.holder else { return };
        while let Some(line) = &mut mailbox.work.line
            && self.shards.reaches(line.address)
            && line.unacknowledged.messages < usize::from(holder.window)
            && is_within_window(line.unacknowledged)
        {
            let next = mailbox.contents.items_after(Id::CLIENT, line.delivered).next();
            let Some((sequence, item)) = next.map(|(sequence, item)| (sequence, item.clone())) else {
                return;
            };
            if line.unacknowledged.messages == 0 {
                line.progress_ms = self.now;
            }
            line.delivered = sequence;
            if holder.has_sent(sequence, &item) {
                continue;
            }
            line.unacknowledged.add(&item);
            let packet = item.packet.unwrap_or_else(|| self.assign_packet(mailbox, sequence, item.clone()));
            if item.is_received {
                mailbox.tell(|connection| Down::Release { connection, sequence, packet });
                continue;
            }
            let (is_duplicate, body) = (item.packet.is_some(), self.store.body(item.body));
            let Item { qos, retain, identifiers, .. } = item;
            let delivery = Delivery { sequence, packet, qos, is_duplicate, retain, identifiers, body };
            mailbox.tell(|connection| Down::Deliver { connection, delivery });
        }
    }

    fn assign_packet(&mut self, mailbox: &mut Mailbox, sequence: u64, item: Item) -> u16 {
        let mut packet = mailbox.contents.head.packet_last % PACKET_ID_MAX + 1;
        while mailbox.contents.packets().contains_key(&packet) {
            packet = packet % PACKET_ID_MAX + 1;
        }
        mailbox.contents.head.packet_last = packet;
        let item = Item { packet: Some(packet), ..item };
        mailbox.change(&mut self.store, Change::Item(Id::CLIENT, sequence, Some(item)));
        packet
    }
}

fn is_within_window(fill: Fill) -> bool {
    fill.messages < WINDOW_MESSAGES_MAX && fill.bytes < WINDOW_BYTES_MAX
}

/// The first items of a tray: a window of them, or one for a receiver that took none last time.
pub fn batch(mailbox: &Mailbox, tray: Id, is_probe: bool) -> impl Iterator<Item = (u64, &Item)> {
    let mut fill = Fill::default();
    mailbox.contents.items(tray).take_while(move |(_, item)| {
        let fits = if is_probe { fill.messages == 0 } else { is_within_window(fill) };
        fill.add(item);
        fits
    })
}

const REPORT_INTERVAL_MS: u64 = 10_000;
const _: () = assert!(WINDOW_MESSAGES_MAX < PACKET_ID_MAX as usize);

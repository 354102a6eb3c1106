//! The life cycle of a session: opening, the end of a connection, wills and expiry.
//!
//! A clean start asks no other node. It makes a younger mailbox, and the owner of the older one ends that.

use crate::machine::{Inbox, Timer};
use crate::mailbox::{Line, Mailbox};
use crate::record::{Change, Entry, Holder, Id, Kind, Stage};
use crate::shards::Address;
use crate::wire::Note;
use model::inbox::{Down, Open, Opened, PACKET_ID_MAX, Reason, client_key};
use mqtt_store::ms;

/// A connection that waits for its session.
pub struct Opening {
    address: Address,
    connection: u64,
    open: Open,
    since_ms: u64,
}

impl Opening {
    fn resumes(&self, entry: &Entry) -> bool {
        let Open { clean_start, realm, client, user, .. } = &self.open;
        !clean_start && (realm, client, user) == (&entry.realm, &entry.name, &entry.user)
    }
}

impl Inbox {
    pub(super) fn on_open(&mut self, address: Address, connection: u64, open: Open) {
        let key =
            if open.client.is_empty() { self.next_number() } else { client_key(open.realm, &open.client) };
        let opening = Opening { address, connection, open, since_ms: self.now };
        if let Some(earlier) = self.openings.insert(key, opening) {
            self.refuse(&earlier, Reason::TakenOver);
        }
        self.try_opening(key);
    }

    pub(super) fn try_opening(&mut self, key: u64) {
        let opening = self.openings.remove(&key).filter(|opening| self.shards.reaches(opening.address));
        let Some(opening) = opening else { return };
        if self.is_departing() {
            return self.refuse(&opening, Reason::Interrupted);
        }
        let kind = if opening.open.client.is_empty() { Kind::Outbox } else { Kind::Session };
        let is_cut_off =
            self.peers.is_minority(self.wants_copies()) && (kind == Kind::Session || self.wants_copies());
        if self.is_ready && is_cut_off {
            return self.refuse(&opening, Reason::Minority);
        }
        let (existing, bytes_max) = (self.directory.session(key), self.settings.table_bytes_max());
        let is_too_many = kind == Kind::Session
            && existing.is_none()
            && (self.directory.session_count() >= self.settings.sessions_max
                || self.directory.bytes() >= bytes_max);
        if is_too_many || (opening.open.will.is_some() && self.store.will_bytes() >= bytes_max) {
            return self.refuse(&opening, Reason::TooMany);
        }
        let resumed = existing.filter(|entry| opening.resumes(entry) && !self.is_given_up(entry));
        let waited_ms = self.now.saturating_sub(opening.since_ms);
        match resumed.map(|entry| (entry.id, entry.placement.owner)) {
            None if self.is_ready => {
                let id = self.create(kind, opening.open.realm, &opening.open.client, &opening.open.user);
                self.with(id, |inbox, mailbox| inbox.attach(mailbox, opening, false));
                return;
            }
            _ if waited_ms >= OPENING_MS_MAX => return self.refuse(&opening, Reason::Unreachable),
            Some((id, owner)) if owner == self.node => _ = self.touched.insert(id),
            Some((id, owner)) if self.is_ready => self.send(owner, Note::Want(id)),
            _ => {}
        }
        self.openings.insert(key, opening);
        // The pause grows with the crowd, so that repeated requests do not swamp a busy owner.
        let pause_ms = (waited_ms / 2).clamp(20, 500).max(self.openings.len() as u64 / RETRIES_PER_MS);
        self.timers.insert((self.now + pause_ms.min(OPENING_MS_MAX / 3), Timer::Opening(key)));
    }

    /// Whether the owner has been absent for too long. A linked copy first gets its time to stand in.
    fn is_given_up(&self, entry: &Entry) -> bool {
        let has_copy = self.wants_copies() && entry.placement.copy.is_some_and(|copy| self.reaches(copy));
        let stand_in_ms = if has_copy { 3 * ms(self.settings.stand_in_after) } else { 0 };
        self.peers.is_absent_for(
            self.now,
            entry.placement.owner,
            ms(self.settings.owner_wait).max(stand_in_ms),
        )
    }

    fn refuse(&mut self, opening: &Opening, reason: Reason) {
        self.shards.send(0, opening.address, Down::Closed { connection: opening.connection, reason });
    }

    fn attach(&mut self, mailbox: &mut Mailbox, opening: Opening, is_present: bool) {
        let Opening { address, connection, open, .. } = opening;
        let expiry_s = self.capped_expiry_s(open.expiry_s);
        mailbox.contents.head.expiry_s = expiry_s;
        mailbox.contents.head.holder = Some(Holder {
            node: self.node,
            epoch: address.epoch,
            shard: address.shard,
            connection,
            window: open.window,
            request_last: 0,
            refused_last: 0,
            sequence_before: mailbox.contents.head.sequence_last,
        });
        // This also cancels a will that waits for its delay [MQTT-3.1.3-9].
        mailbox.change(&mut self.store, Change::Will(open.will));
        mailbox.work.line = Some(Line::new(self.now, address, connection));
        self.connections.insert((address.shard, connection), mailbox.id);
        let filters = self.entry(mailbox).filters.clone();
        let held = mailbox.contents.held().iter().copied().collect();
        let sent = mailbox.contents.packets().range(PACKET_ID_MAX + 1..).map(|(&packet, _)| packet).collect();
        let opened = Box::new(Opened { is_present, expiry_s, filters, held, sent });
        mailbox.tell(|connection| Down::Opened { connection, opened });
    }

    pub(super) fn capped_expiry_s(&self, asked_s: u32) -> u32 {
        asked_s.min(self.settings.expiry_max.as_secs().try_into().unwrap_or(u32::MAX))
    }

    pub(super) fn tend_session(&mut self, mailbox: &mut Mailbox) {
        if mailbox.work.is_removed {
            if mailbox.contents.will().is_some() {
                mailbox.change(&mut self.store, Change::Will(None));
            }
            return self.end(mailbox, Reason::Removed);
        }
        if !self.directory.receives(mailbox.id) {
            if self.is_heard_out(mailbox) {
                self.end(mailbox, Reason::TakenOver);
            }
            return;
        }
        let entry = self.entry(mailbox);
        if entry.kind == Kind::Group {
            return self.tend_group(mailbox);
        }
        let key = (!self.openings.is_empty()).then(|| client_key(entry.realm, &entry.name));
        let key = key.filter(|key| self.openings.get(key).is_some_and(|opening| opening.resumes(&entry)));
        let key = key.filter(|_| self.is_heard_out(mailbox));
        if key.is_some() || mailbox.work.line.is_none() {
            self.detach(mailbox, Reason::TakenOver);
        }
        if let Some(key) = key.filter(|_| self.directory.receives(mailbox.id))
            && let Some(opening) = self.openings.remove(&key).filter(|it| self.shards.reaches(it.address))
        {
            self.attach(mailbox, opening, true);
        }
    }

    /// Ends the connection, if there is one. Then publishes the will and ends the session if their time has
    /// come.
    pub(super) fn detach(&mut self, mailbox: &mut Mailbox, reason: Reason) {
        self.dismiss_holder(mailbox, reason);
        let is_due = |time: Option<u64>| time.is_some_and(|time| time <= self.wall_ms());
        if is_due(mailbox.contents.expires_ms()) && self.directory.receives(mailbox.id) {
            self.counters.sessions_expired += u64::from(mailbox.contents.head.expiry_s > 0);
            self.end(mailbox, reason);
        } else if is_due(mailbox.contents.will_ms()) {
            self.publish_will(mailbox);
        }
    }

    fn dismiss_holder(&mut self, mailbox: &mut Mailbox, reason: Reason) {
        mailbox.tell(|connection| Down::Closed { connection, reason });
        self.drop_line(mailbox);
        mailbox.work.requests = Default::default();
        if mailbox.contents.head.holder.take().is_none() {
            return;
        }
        mailbox.contents.head.left_ms = self.wall_ms();
        mailbox.work.is_changed = true;
        // A QoS 2 message that a member may have seen stays with it [MQTT-4.8.2-4].
        let returned = mailbox.remove_if(&mut self.store, Id::CLIENT, |item| {
            item.group.is_some() && (item.qos < 2 || item.packet.is_none())
        });
        returned.into_iter().for_each(|item| self.return_to_group(mailbox, item));
    }

    /// Ends the session. The mailbox stays until its will and its publications have been passed on.
    pub(super) fn end(&mut self, mailbox: &mut Mailbox, reason: Reason) {
        if self.entry(mailbox).stage == Stage::Open {
            mailbox.work.is_changed = true;
            self.amend(mailbox, |entry| (entry.stage, entry.filters) = (Stage::Ended, Vec::new()));
        }
        self.dismiss_holder(mailbox, reason);
        self.publish_will(mailbox);
        let dropped = mailbox.remove_if(&mut self.store, Id::CLIENT, |_| true);
        self.counters.dropped_ended += dropped.iter().filter(|item| !item.is_received).count() as u64;
    }

    fn publish_will(&mut self, mailbox: &mut Mailbox) {
        let Some(will) = mailbox.contents.will() else { return };
        let item = self.new_item(will.body.clone(), None);
        mailbox.change(&mut self.store, Change::Will(None));
        mailbox.append(&mut self.store, self.now, Id::SHARD, item);
        self.counters.wills += 1;
    }
}

const RETRIES_PER_MS: u64 = 20;
const OPENING_MS_MAX: u64 = 5_000;

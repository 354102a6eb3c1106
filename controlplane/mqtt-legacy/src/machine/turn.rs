//! One turn: timers, a step for each touched mailbox, and the release of effects that are safe now.
//!
//! The inbox shares a thread with membership, so a turn has bounds and leaves the rest to the next.

use crate::Write;
use crate::machine::{Inbox, RETRY_MS, Timer};
use crate::mailbox::{Effect, Mailbox};
use crate::record::{Id, Stage};
use model::inbox::Reason;
use mqtt_store::ms;
use std::collections::BTreeSet;

#[derive(Default)]
pub struct Turn {
    /// Mailboxes that were changed outside a step. Their heads must go into the same write as their rows.
    pub changed: BTreeSet<Id>,
    /// Items that deposits have made, counted once for the inputs and once for the visits.
    pub items: usize,
    visits: usize,
    /// Visits go round the ids, so that no mailbox starves.
    cursor: u64,
}

impl Turn {
    pub fn takes_deposits(&self) -> bool {
        self.items < TURN_ITEMS_MAX
    }
}

impl Inbox {
    /// Does the work of the inputs so far. Returns the next write, unless one is under way: changes collect
    /// meanwhile and share a flush.
    pub fn poll_write(&mut self) -> Option<Write> {
        self.count_voters();
        if !self.is_ready && self.has_joined && self.peers.have_reported(self.now) {
            self.is_ready = true;
            self.touch_all();
            self.await_hellos();
        }
        self.turn.items = 0;
        self.fire_timers();
        self.end_last_calls();
        loop {
            while let Some(letter) = self.loopback.pop_front() {
                letter.bodies.into_iter().for_each(|(id, body)| self.store.introduce(id, body));
                self.note(self.node, letter.note);
            }
            while let Some(id) = self.next_visit() {
                self.touched.remove(&id);
                (self.turn.cursor, self.turn.visits) = (id.0.wrapping_add(1), self.turn.visits + 1);
                self.visit(id);
                self.turn.changed.remove(&id);
            }
            while let Some(id) = self.turn.changed.pop_first() {
                self.with(id, Self::commit);
            }
            self.spread();
            if self.loopback.is_empty() && self.next_visit().is_none() {
                (self.turn.items, self.turn.visits) = (0, 0);
                return self.store.poll_write();
            }
        }
    }

    fn next_visit(&self) -> Option<Id> {
        let next = self.touched.range(Id(self.turn.cursor)..).next().or(self.touched.first());
        next.copied()
            .filter(|_| self.is_ready && self.turn.visits < TURN_VISITS_MAX && self.turn.takes_deposits())
    }

    fn fire_timers(&mut self) {
        for _ in 0..TURN_VISITS_MAX {
            let Some(&(_, timer)) = self.timers.first().filter(|(due, _)| *due <= self.now) else { break };
            self.timers.pop_first();
            match timer {
                Timer::Mailbox(id) => _ = self.with(id, |_, mailbox| mailbox.wake_ms = None),
                Timer::Opening(key) => self.try_opening(key),
                Timer::Offer { target, source } => self.end_pause(target, source),
            }
        }
        if self.hello_due_ms.take_if(|due| *due <= self.now).is_some() {
            self.drop_silent_lines();
        }
        self.tend_directory();
    }

    fn visit(&mut self, id: Id) {
        let is_owned = self.placement(id).is_some_and(|placement| placement.owner == self.node);
        let mailbox = self.mailboxes.remove(&id).or_else(|| is_owned.then(|| Mailbox::new(id)));
        let Some(mut mailbox) = mailbox else { return };
        self.follow_entry(&mut mailbox);
        if is_owned {
            self.step(&mut mailbox);
        } else if mailbox.placement.copy == Some(self.node) {
            self.watch_owner(&mut mailbox);
        } else if self.now < mailbox.kept_until_ms {
            let until = mailbox.kept_until_ms;
            self.wake(&mut mailbox, until);
        } else {
            if let Some(due) = mailbox.wake_ms {
                self.timers.remove(&(due, Timer::Mailbox(id)));
            }
            return mailbox.contents.clear(&mut self.store, id);
        }
        self.mailboxes.insert(id, mailbox);
    }

    fn step(&mut self, mailbox: &mut Mailbox) {
        self.tend_copy(mailbox);
        if self.is_active(mailbox) {
            self.carry_out_requests(mailbox);
            if !mailbox.work.requests.is_empty() {
                self.touched.insert(mailbox.id);
            }
            // The last requests of a broken connection may withdraw its will.
            if mailbox.work.requests.is_empty() || mailbox.work.line.is_some() {
                self.tend_session(mailbox);
            }
            self.expire_items(mailbox);
            self.deliver(mailbox);
            self.hand_to_shard(mailbox);
            self.forward(mailbox);
            let contents = &mailbox.contents;
            let end = contents.expires_ms().filter(|_| self.directory.receives(mailbox.id));
            let times = [end, contents.will_ms(), contents.next_expiry().map(|(due, ..)| due)];
            times.into_iter().flatten().for_each(|due| self.wake(mailbox, due.saturating_add(self.lead_ms)));
            if self.is_departing() {
                self.bequeath(mailbox);
            }
        }
        self.commit(mailbox);
        self.release(mailbox);
        if !self.is_active(mailbox) || !mailbox.work.commits.is_empty() {
            self.wait(mailbox);
            return self.hand_over(mailbox);
        }
        mailbox.work.blocked_since_ms = None;
        if mailbox.contents.item_count() == 0 && self.entry(mailbox).stage == Stage::Ended {
            let stage = Stage::Gone(self.now);
            self.amend(mailbox, |entry| entry.stage = stage);
        }
    }

    fn release(&mut self, mailbox: &mut Mailbox) {
        let work = &mut mailbox.work;
        while let Some(commit) = work.commits.front() {
            let is_copied = mailbox.placement.copy.is_none() || work.copied >= Some(commit.revision);
            if !is_copied || !self.gossip.has_spread(commit.announcement, mailbox.id) {
                return;
            }
            work.blocked_since_ms = None;
            for effect in work.commits.pop_front().into_iter().flat_map(|commit| commit.effects) {
                match effect {
                    Effect::Shard(address, down) => self.answer(address, down),
                    Effect::Node(node, letter) => self.post(node, letter),
                }
            }
        }
        work.commits.shrink_to_fit();
    }

    /// Looks again soon. A client that gets no service for long is sent away, to try another node.
    fn wait(&mut self, mailbox: &mut Mailbox) {
        let since = *mailbox.work.blocked_since_ms.get_or_insert(self.now);
        if since + ms(self.settings.stand_in_after) + BLOCKED_MS_MAX <= self.now {
            self.interrupt(mailbox, Reason::Interrupted);
        }
        self.wake(mailbox, self.now + self.poll_interval_ms().max(RETRY_MS));
    }

    /// Makes sure that the mailbox is visited at `due` or earlier.
    pub(super) fn wake(&mut self, mailbox: &mut Mailbox, due: u64) {
        if mailbox.wake_ms.is_none_or(|set| due < set) {
            if let Some(set) = mailbox.wake_ms.replace(due) {
                self.timers.remove(&(set, Timer::Mailbox(mailbox.id)));
            }
            self.timers.insert((due, Timer::Mailbox(mailbox.id)));
        }
    }
}

const TURN_VISITS_MAX: usize = 2_048;
const TURN_ITEMS_MAX: usize = 16_384;
const BLOCKED_MS_MAX: u64 = 12_000;

//! Messages that need a shard: those of a group without a member, and wills.
//!
//! Only shards know a group's members. So each node keeps such messages in a mailbox of its own for the
//! group, and asks a shard until it names a member. Nodes need not agree on one queue.

use crate::machine::queues::batch;
use crate::machine::{Inbox, RETRY_MS};
use crate::mailbox::{Effect, Hand, Mailbox};
use crate::record::{Entry, Group, Id, Item, Kind};
use model::inbox::{Down, Handed, Reason};

impl Inbox {
    pub(super) fn group_mailbox(&mut self, group: &Group) -> Id {
        if let Some(&id) = self.groups.get(group).filter(|&&id| self.directory.receives(id)) {
            return id;
        }
        let id = self.create(Kind::Group, group.realm, &group.name, "");
        self.with(id, |inbox, mailbox| inbox.prolong_group(mailbox));
        self.groups.insert(group.clone(), id);
        id
    }

    fn group_of(&self, mailbox: &Mailbox) -> Option<Group> {
        let entry = self.directory.get(mailbox.id).filter(|entry| entry.kind == Kind::Group)?;
        Some(Group { realm: entry.realm, name: entry.name.clone() })
    }

    fn prolong_group(&self, mailbox: &mut Mailbox) {
        (mailbox.contents.head.left_ms, mailbox.contents.head.expiry_s) = (self.wall_ms(), GROUP_IDLE_S);
        mailbox.work.is_changed = true;
    }

    /// Ends the mailbox of a group once it has been idle for a while.
    pub(super) fn tend_group(&mut self, mailbox: &mut Mailbox) {
        if let Some(group) = self.group_of(mailbox) {
            self.groups.entry(group).or_insert(mailbox.id);
        }
        let is_due = mailbox.contents.expires_ms().is_some_and(|due| due <= self.wall_ms());
        if mailbox.work.is_changed || (is_due && mailbox.contents.item_count() > 0) {
            self.prolong_group(mailbox);
        } else if is_due {
            self.end(mailbox, Reason::Asked);
        }
    }

    pub(super) fn leave_group(&mut self, mailbox: &Mailbox) {
        if let Some(group) =
            self.group_of(mailbox).filter(|group| self.groups.get(group) == Some(&mailbox.id))
        {
            self.groups.remove(&group);
        }
    }

    /// Passes on an item whose receiver has left. One that belongs to no group is dropped.
    pub(super) fn return_to_group(&mut self, source: &mut Mailbox, item: Item) {
        match item.group.as_ref().map(|group| self.group_mailbox(group)) {
            Some(target) => self.route(source, target, item),
            None => self.counters.dropped_ended += 1,
        }
    }

    pub(super) fn on_handed(&mut self, ticket: u64, outcomes: Vec<Handed>) {
        let Some(&id) = self.hands.get(&ticket) else { return };
        self.with(id, |_, mailbox| {
            if let Some(hand) = &mut mailbox.work.hand {
                hand.outcomes = Some(outcomes);
            }
        });
    }

    pub(super) fn hand_to_shard(&mut self, mailbox: &mut Mailbox) {
        let is_over = |hand: &mut Box<Hand>| hand.outcomes.is_some() || !self.shards.reaches(hand.address);
        if let Some(hand) = mailbox.work.hand.take_if(is_over) {
            self.hands.remove(&hand.ticket);
            if let Some(outcomes) = &hand.outcomes {
                self.take_outcomes(mailbox, &hand.sequences, outcomes);
            }
        }
        if mailbox.contents.fill(Id::SHARD).messages == 0 && mailbox.work.hand.is_none() {
            return;
        }
        let pause = mailbox.work.hand_again_ms.filter(|&again| again > self.now);
        self.wake(mailbox, pause.unwrap_or(self.now + RETRY_MS));
        let is_free = mailbox.work.hand.is_none() && pause.is_none() && !self.is_departing();
        let Some(address) = self.shards.pick(mailbox.id.0).filter(|_| is_free) else { return };
        let (sequences, messages) = batch(mailbox, Id::SHARD, mailbox.work.hand_again_ms.is_some())
            .map(|(sequence, item)| (sequence, (item.qos, self.store.body(item.body))))
            .unzip();
        let (ticket, realm) = (self.next_number(), self.entry(mailbox).realm);
        let group = self.group_of(mailbox).map(|group| group.name);
        mailbox.work.effects.push(Effect::Shard(address, Down::Hand { ticket, realm, group, messages }));
        mailbox.work.hand = Some(Box::new(Hand { ticket, address, sequences, outcomes: None }));
        self.hands.insert(ticket, mailbox.id);
    }

    fn take_outcomes(&mut self, mailbox: &mut Mailbox, sequences: &[u64], outcomes: &[Handed]) {
        let mut has_progress = false;
        for (&sequence, outcome) in sequences.iter().zip(outcomes) {
            let member = match *outcome {
                Handed::Sent => None,
                Handed::Member(key) => match self.directory.session(key) {
                    Some(member) if self.may_take(member, &self.entry(mailbox).name) => Some(member.id),
                    _ => continue,
                },
            };
            has_progress = true;
            if let Some((member, item)) = member.zip(mailbox.remove(&mut self.store, Id::SHARD, sequence)) {
                // Never directly: the member may pass the item back to this mailbox.
                mailbox.append(&mut self.store, self.now, member, item);
            }
        }
        mailbox.work.hand_again_ms = (!has_progress).then_some(self.now + RETRY_MS);
        let is_over = self.group_of(mailbox).is_some_and(|group| !self.directory.has_members(&group));
        if outcomes.is_empty() && is_over {
            self.counters.dropped_ended +=
                mailbox.remove_if(&mut self.store, Id::SHARD, |_| true).len() as u64;
        }
    }

    /// False for a member that is known to have left. Its item then keeps its place in the group's queue.
    fn may_take(&self, member: &Entry, group: &str) -> bool {
        let own = self.mailboxes.get(&member.id).filter(|mailbox| mailbox.placement.owner == self.node);
        own.is_none_or(|mailbox| mailbox.work.line.is_some())
            && member.filters.iter().any(|filter| filter.text == group && filter.qos > 0)
    }
}

const GROUP_IDLE_S: u32 = 600;

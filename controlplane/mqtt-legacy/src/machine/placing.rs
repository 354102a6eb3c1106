//! Decides which nodes have a mailbox: creation, hand-over, stand-in and new copies.
//!
//! An owner without its copy serves nothing. So the copy can stand in, and the owner is fenced even before it
//! learns so.

use crate::machine::{HAND_OVER_MS, Inbox};
use crate::mailbox::{Copying, Leaving, Mailbox, Work};
use crate::record::{Entry, Id, Kind, Placement, Revision, Stage};
use base::ids::{NodeId, RealmId};
use model::inbox::{Reason, client_key};
use mqtt_store::ms;

impl Inbox {
    /// None: the mailbox is unknown or gone.
    pub(super) fn placement(&self, id: Id) -> Option<Placement> {
        let entry = self.directory.get(id)?;
        (!matches!(entry.stage, Stage::Gone(_))).then_some(entry.placement)
    }

    /// Whether this node may change the mailbox now.
    pub(super) fn is_active(&self, mailbox: &Mailbox) -> bool {
        self.is_ready
            && mailbox.placement.owner == self.node
            && mailbox.is_whole()
            && mailbox.work.leaving.is_none()
            && (mailbox.placement.copy.is_none() || self.is_streaming(mailbox))
    }

    pub(super) fn create(&mut self, kind: Kind, realm: RealmId, name: &str, user: &str) -> Id {
        let hash = blake3::hash([self.seed, self.next_number()].map(u64::to_le_bytes).as_flattened());
        let id = Id(u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))).max(Id::FIRST);
        let older = self.directory.youngest(client_key(realm, name));
        let born_ms = older.map_or(0, |older| older.born_ms.saturating_add(1)).max(self.now);
        let mut mailbox = Mailbox::new(id);
        mailbox.work.is_changed = true;
        self.commit(&mut mailbox);
        let placement = Placement { owner: self.node, copy: self.choose_copy(), since: mailbox.revision() };
        let (name, user, stage, filters) = (name.to_owned(), user.to_owned(), Stage::Open, Vec::new());
        self.put_entry(Entry { id, version: 0, kind, realm, name, user, born_ms, stage, placement, filters });
        self.follow_entry(&mut mailbox);
        self.start_copy(&mut mailbox);
        self.mailboxes.insert(id, mailbox);
        id
    }

    pub(super) fn choose_copy(&self) -> Option<NodeId> {
        self.peers.successor(self.now, self.node).filter(|_| self.wants_copies())
    }

    /// Gives up all work under way if the directory has another placement than the mailbox.
    pub(super) fn follow_entry(&mut self, mailbox: &mut Mailbox) {
        let placement = self.placement(mailbox.id).unwrap_or_default();
        if placement == mailbox.placement {
            return;
        }
        mailbox.work.copying = Copying::Unknown;
        self.commit(mailbox);
        self.abandon_work(mailbox);
        (mailbox.placement, mailbox.kept_until_ms) = (placement, 0);
        if placement.owner == self.node {
            mailbox.work.announcement = self.gossip.announce(mailbox.id);
            mailbox.work.due = mailbox.contents.targets().collect();
        }
    }

    pub(super) fn abandon_work(&mut self, mailbox: &mut Mailbox) {
        self.interrupt(mailbox, Reason::Interrupted);
        for target in mailbox.contents.targets().chain(mailbox.work.due.iter().copied()) {
            self.offers.remove(&(target, mailbox.id));
        }
        self.leave_group(mailbox);
        let Work { is_removed, announcement, .. } = mailbox.work;
        mailbox.work = Work { is_removed, announcement, ..Work::default() };
    }

    /// Makes this node the owner, with a new copy. A node that was not asked needs a new term to be
    /// overruled.
    fn place_here(&mut self, mailbox: &mut Mailbox, is_new_term: bool) {
        (mailbox.work.copying, mailbox.work.copied, mailbox.work.leaving) = (Copying::Unknown, None, None);
        let Revision { term, count } = mailbox.revision().max(mailbox.placement.since);
        // A term taken from the clock outranks one that another node began earlier but could not announce.
        let term = if is_new_term { term.saturating_add(1).max(self.now) } else { term };
        mailbox.contents.head.revision = Revision { term, count };
        mailbox.work.is_changed = true;
        self.commit(mailbox);
        let placement = Placement { owner: self.node, copy: self.choose_copy(), since: mailbox.revision() };
        mailbox.placement = placement;
        self.amend(mailbox, |entry| entry.placement = placement);
        let work = &mut mailbox.work;
        work.commits.iter_mut().for_each(|commit| commit.announcement = work.announcement);
        work.due.extend(mailbox.contents.targets());
        self.start_copy(mailbox);
    }

    /// Adds, drops, compares or replaces the copy of an own mailbox.
    pub(super) fn tend_copy(&mut self, mailbox: &mut Mailbox) {
        let (now, wait_ms) = (self.now, ms(self.settings.stand_in_after));
        match (mailbox.placement.copy, mailbox.is_whole()) {
            (None, false) => self.declare_lost(mailbox),
            (None, true) if self.choose_copy().is_some() => self.place_here(mailbox, false),
            (None, true) => {}
            (Some(_), true) if !self.wants_copies() => self.place_here(mailbox, false),
            (Some(copy), true) if self.should_move_copy(mailbox, copy) => self.place_here(mailbox, false),
            (Some(copy), _) if self.reaches(copy) => self.compare(mailbox, copy),
            (Some(copy), true) if self.peers.may_replace_copy(now, copy, wait_ms) => {
                self.place_here(mailbox, true);
            }
            (Some(copy), false)
                if self.peers.is_absent_for(now, copy, ms(self.settings.owner_wait))
                    && self.peers.may_replace_copy(now, copy, wait_ms) =>
            {
                self.declare_lost(mailbox);
            }
            (Some(_), _) => {}
        }
    }

    /// Ends a session whose contents no node has. Its client will be told that no session is present.
    pub(super) fn declare_lost(&mut self, mailbox: &mut Mailbox) {
        let entry = self.entry(mailbox);
        if entry.kind == Kind::Session && self.directory.receives(entry.id) {
            self.counters.sessions_lost += 1;
            self.report(entry.id, "a lasting session is lost: no node has its data");
        }
        self.amend(mailbox, |entry| (entry.stage, entry.filters) = (Stage::Ended, Vec::new()));
        self.place_here(mailbox, true);
        self.end(mailbox, Reason::Interrupted);
    }

    /// Stands in for an owner that most nodes miss.
    pub(super) fn watch_owner(&mut self, mailbox: &mut Mailbox) {
        let owner = mailbox.placement.owner;
        if self.reaches(owner) || !self.wants_copies() || !mailbox.is_whole() {
            return;
        }
        if self.peers.may_replace_owner(self.now, owner, ms(self.settings.stand_in_after)) {
            self.counters.stood_in += u64::from(self.entry(mailbox).kind == Kind::Session);
            self.place_here(mailbox, true);
        } else {
            self.wake(mailbox, self.now + self.poll_interval_ms());
        }
    }

    /// Stops the connection and begins a hand-over. If that cannot be now, the other node asks again.
    pub(super) fn on_want(&mut self, mailbox: &mut Mailbox, to: NodeId) {
        if self.peers.serial(to).is_none() || !self.is_active(mailbox) {
            return;
        }
        self.carry_out_requests(mailbox);
        if !self.is_heard_out(mailbox) {
            return;
        }
        self.detach(mailbox, Reason::TakenOver);
        // A will that a shard is publishing would be published again by the next owner.
        if self.directory.receives(mailbox.id) && mailbox.work.hand.is_none() && !mailbox.work.is_removed {
            self.begin_hand_over(mailbox, to);
        }
    }

    pub(super) fn begin_hand_over(&mut self, mailbox: &mut Mailbox, to: NodeId) {
        if let Some(link) = self.peers.serial(to) {
            let until_ms = self.now + HAND_OVER_MS;
            mailbox.work.leaving = Some(Leaving { to, link, until_ms, is_sent: false, is_stored: false });
        }
    }

    /// Sends the contents ahead, then names the new owner. This node stays as the copy until that one
    /// decides.
    pub(super) fn hand_over(&mut self, mailbox: &mut Mailbox) {
        let Some(leaving) = mailbox.work.leaving else { return };
        if self.peers.serial(leaving.to) != Some(leaving.link) || leaving.until_ms <= self.now {
            mailbox.work.leaving = None;
            self.touched.insert(mailbox.id);
            return;
        }
        let copy = mailbox.placement.copy;
        let is_copied = self.is_streaming(mailbox) && mailbox.work.copied == Some(mailbox.revision());
        if !mailbox.work.commits.is_empty()
            || (copy.is_some() && !is_copied)
            || !self.gossip.has_spread(mailbox.work.announcement, mailbox.id)
        {
            return;
        }
        if leaving.is_stored || copy == Some(leaving.to) {
            self.counters.handed_over += u64::from(self.entry(mailbox).kind == Kind::Session);
            let placement = Placement { owner: leaving.to, copy: Some(self.node), since: mailbox.revision() };
            self.amend(mailbox, |entry| entry.placement = placement);
        } else if !leaving.is_sent {
            mailbox.work.leaving = Some(Leaving { is_sent: true, ..leaving });
            self.send_whole(mailbox, leaving.to);
        }
    }
}

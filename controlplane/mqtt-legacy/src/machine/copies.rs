//! Keeps the contents of a mailbox equal on its owner and its copy.
//!
//! On each new link the two compare revisions, and the one that is ahead sends all it has. From then on the
//! owner sends its changes. These leave after its own flush, so the copy is ahead only if the owner has lost
//! data.

use crate::machine::{HAND_OVER_MS, Inbox};
use crate::mailbox::{Commit, Copying, Mailbox};
use crate::record::{Change, Entry, Head, Id, Placement, Record, Revision};
use crate::wire::Note;
use base::ids::NodeId;
use std::mem::take;

impl Inbox {
    /// Makes a revision of the changes so far, and holds their effects back until it is safe.
    pub(super) fn commit(&mut self, mailbox: &mut Mailbox) {
        let is_changed = take(&mut mailbox.work.is_changed);
        if is_changed {
            let (id, base, changes) = (mailbox.id, mailbox.revision(), take(&mut mailbox.work.changes));
            mailbox.contents.head.rows = mailbox.contents.row_count();
            mailbox.contents.head.revision.count = base.count.saturating_add(1);
            self.store.put(Record::Head(id, mailbox.contents.head));
            if let Some(copy) = mailbox.placement.copy.filter(|_| self.is_streaming(mailbox)) {
                let is_amended = mailbox.work.announcement > self.gossip.last();
                let entry = is_amended.then(|| self.boxed_entry(mailbox));
                let head = Box::new(mailbox.contents.head);
                self.send(copy, Note::Changes { id, base, entry, head, changes });
            }
        }
        if is_changed || !mailbox.work.effects.is_empty() {
            let (revision, announcement) = (mailbox.revision(), mailbox.work.announcement);
            let effects = take(&mut mailbox.work.effects);
            mailbox.work.commits.push_back(Commit { revision, announcement, effects });
        }
    }

    pub(super) fn is_streaming(&self, mailbox: &Mailbox) -> bool {
        self.link_to_copy(mailbox).map(Copying::Streaming) == Some(mailbox.work.copying)
    }

    fn is_comparing(&self, mailbox: &Mailbox, with: NodeId) -> bool {
        self.peers.serial(with).map(Copying::Comparing) == Some(mailbox.work.copying)
    }

    fn link_to_copy(&self, mailbox: &Mailbox) -> Option<u64> {
        self.peers.serial(mailbox.placement.copy?)
    }

    fn boxed_entry(&self, mailbox: &Mailbox) -> Box<Entry> {
        Box::new(Entry::clone(&self.entry(mailbox)))
    }

    pub(super) fn start_copy(&mut self, mailbox: &mut Mailbox) {
        if let Some((copy, link)) = mailbox.placement.copy.zip(self.link_to_copy(mailbox)) {
            mailbox.work.copying = Copying::Streaming(link);
            self.send_whole(mailbox, copy);
        }
    }

    pub(super) fn send_whole(&mut self, mailbox: &Mailbox, to: NodeId) {
        let (entry, head) = (self.boxed_entry(mailbox), Box::new(mailbox.contents.head));
        self.send(to, Note::Whole { entry, head, rows: mailbox.contents.rows() });
    }

    pub(super) fn compare(&mut self, mailbox: &mut Mailbox, copy: NodeId) {
        let Some(link) = self.peers.serial(copy) else { return };
        if !self.is_streaming(mailbox) && !self.is_comparing(mailbox, copy) {
            self.commit(mailbox);
            (mailbox.work.copying, mailbox.work.copied) = (Copying::Comparing(link), None);
            self.send(copy, Note::Compare { entry: self.boxed_entry(mailbox), revision: mailbox.revision() });
        }
    }

    /// Merges `entry`. If its placement holds, runs `action` on the mailbox, which is made if need be.
    fn with_placed(&mut self, from: NodeId, entry: Entry, action: impl FnOnce(&mut Self, &mut Mailbox)) {
        let (id, placement) = (entry.id, entry.placement);
        self.merge(from, entry);
        if self.placement(id) == Some(placement) {
            self.mailboxes.entry(id).or_insert_with(|| Mailbox::new(id));
            self.with(id, action);
        }
    }

    pub(super) fn on_compare(&mut self, from: NodeId, entry: Entry, theirs: Revision) {
        self.with_placed(from, entry, |inbox, mailbox| {
            let (id, placement, revision) = (mailbox.id, mailbox.placement, mailbox.revision());
            if revision > theirs && mailbox.is_whole() {
                inbox.send_whole(mailbox, from);
            }
            inbox.send(from, Note::Has { id, placement, revision });
        });
    }

    pub(super) fn on_has(&mut self, from: NodeId, id: Id, placement: Placement, revision: Revision) {
        self.with(id, |inbox, mailbox| {
            if mailbox.placement != placement || !inbox.is_comparing(mailbox, from) {
                return;
            }
            if !mailbox.is_whole() {
                inbox.declare_lost(mailbox);
            } else if mailbox.revision() != revision {
                inbox.start_copy(mailbox);
            } else if let Copying::Comparing(link) = mailbox.work.copying {
                (mailbox.work.copying, mailbox.work.copied) = (Copying::Streaming(link), Some(revision));
            }
        });
    }

    pub(super) fn on_whole(&mut self, from: NodeId, entry: Entry, head: Head, rows: Vec<Change>) {
        self.with_placed(from, entry, |inbox, mailbox| {
            let is_repair = inbox.is_comparing(mailbox, from);
            if !(is_repair || mailbox.placement.owner == from) || !inbox.has_bodies(&rows) {
                return;
            }
            let copying = mailbox.work.copying;
            inbox.abandon_work(mailbox);
            mailbox.contents.clear(&mut inbox.store, mailbox.id);
            mailbox.kept_until_ms = inbox.now + 2 * HAND_OVER_MS;
            inbox.apply_copied(mailbox, from, head, rows);
            if is_repair {
                (mailbox.work.copying, mailbox.work.due) = (copying, mailbox.contents.targets().collect());
            }
        });
    }

    pub(super) fn on_changes(&mut self, from: NodeId, id: Id, base: Revision, head: Head, rows: Vec<Change>) {
        self.with(id, |inbox, mailbox| {
            let Placement { owner, copy, .. } = mailbox.placement;
            if (owner, copy, mailbox.revision()) == (from, Some(inbox.node), base) && inbox.has_bodies(&rows)
            {
                inbox.apply_copied(mailbox, from, head, rows);
            }
        });
    }

    fn has_bodies(&self, changes: &[Change]) -> bool {
        changes.iter().filter_map(Change::body).all(|body| self.store.has(body))
    }

    fn apply_copied(&mut self, mailbox: &mut Mailbox, from: NodeId, head: Head, changes: Vec<Change>) {
        let (id, placement) = (mailbox.id, mailbox.placement);
        for change in changes {
            mailbox.contents.apply(&mut self.store, id, change);
        }
        mailbox.contents.head = head;
        self.store.put(Record::Head(id, head));
        if placement.owner == from {
            self.send(from, Note::Stored { id, placement, revision: head.revision });
        }
    }

    pub(super) fn on_stored(&mut self, from: NodeId, id: Id, placement: Placement, revision: Revision) {
        self.with(id, |_, mailbox| {
            if mailbox.placement != placement {
                return;
            }
            let is_latest = mailbox.revision() == revision;
            if placement.copy == Some(from) {
                mailbox.work.copied = Some(revision);
            } else if let Some(leaving) = &mut mailbox.work.leaving {
                leaving.is_stored |= leaving.to == from && leaving.is_sent && is_latest;
            }
        });
    }
}

//! A node that leaves hands its mailboxes to those that stay.
//!
//! ```text
//! leaver ─ Leaving ▶ heir ─ Room ▶ leaver ─ one hand-over for each mailbox ▶ heir
//! ```
//! A node says that it leaves before it drains, so nodes that stop together keep their mailboxes.

use crate::machine::Inbox;
use crate::mailbox::Mailbox;
use crate::record::{BodyId, Change};
use crate::wire::Note;
use base::ids::NodeId;
use model::inbox::Reason;
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub enum Departure {
    #[default]
    None,
    Announced,
    Begun,
}

impl Inbox {
    /// Asks the other nodes to place nothing here any more. Clients are still served.
    pub fn announce_departure(&mut self, now: u64) {
        self.now = now;
        if self.departure == Departure::None {
            self.departure = Departure::Announced;
            for node in self.peers.linked().collect::<Vec<_>>() {
                self.send(node, Note::Leaving);
            }
        }
    }

    /// Ends the connections and hands all mailboxes over, for as long as a linked node stays.
    pub fn depart(&mut self, now: u64) {
        self.announce_departure(now);
        self.departure = Departure::Begun;
        self.touch_all();
    }

    /// A measure of the work that a departure still waits for; 0 if it is over or no linked node stays.
    pub fn departure_steps(&self) -> usize {
        if !self.is_ready || !self.is_departing() {
            return 0;
        }
        let awaits_owners =
            !self.wants_copies() || self.peers.staying().count() > 1 || !self.gossip.is_quiet();
        let steps = self.mailboxes.keys().filter_map(|&id| self.placement(id)).map(|placement| {
            let is_copy = placement.copy == Some(self.node) && self.peers.stays(placement.owner);
            if placement.owner == self.node { 2 } else { usize::from(is_copy && awaits_owners) }
        });
        steps.sum()
    }

    pub(super) fn is_departing(&self) -> bool {
        self.departure == Departure::Begun && self.peers.staying().next().is_some()
    }

    /// The last quarter of this node's bytes is kept for new messages.
    pub(super) fn on_leaving(&mut self, from: NodeId) {
        self.peers.get_mut(from).into_iter().for_each(|link| link.is_leaving = true);
        let room = (self.settings.total_bytes_max / 4 * 3).saturating_sub(self.store.bytes());
        self.send(from, Note::Room(room));
        self.touch_shared_with(from);
    }

    pub(super) fn on_room(&mut self, from: NodeId, bytes: u64) {
        self.peers.get_mut(from).into_iter().for_each(|link| link.room = Some(bytes));
        if self.is_departing() {
            self.touch_all();
        }
    }

    /// Whether the copy is on a node that leaves, and one that stays can have it.
    pub(super) fn should_move_copy(&self, mailbox: &Mailbox, copy: NodeId) -> bool {
        !self.peers.stays(copy)
            && self.departure == Departure::None
            && self.is_active(mailbox)
            && self.choose_copy().is_some_and(|next| self.peers.stays(next))
    }

    /// Begins the hand-over of an active mailbox, once its shard has no more requests.
    pub(super) fn bequeath(&mut self, mailbox: &mut Mailbox) {
        if !mailbox.work.requests.is_empty() || mailbox.work.hand.is_some() || !self.is_heard_out(mailbox) {
            return;
        }
        if mailbox.work.line.is_some() {
            self.detach(mailbox, Reason::Interrupted);
        }
        let is_spent = !self.directory.receives(mailbox.id) && mailbox.contents.item_count() == 0;
        if !is_spent && let Some(heir) = self.choose_heir(mailbox) {
            self.begin_hand_over(mailbox, heir);
        }
    }

    /// The copy needs no contents. Other mailboxes are spread by their ids over the nodes with room.
    fn choose_heir(&mut self, mailbox: &Mailbox) -> Option<NodeId> {
        if let Some(copy) = mailbox.placement.copy.filter(|&copy| self.peers.stays(copy)) {
            return Some(copy);
        }
        let (mut bodies, mut item_bytes) = (BTreeMap::<BodyId, u64>::new(), 0);
        for row in mailbox.contents.rows() {
            if let Change::Item(.., Some(item)) = row {
                item_bytes += self.store.cost(item.body);
                bodies.insert(item.body, item.bytes.into());
            }
        }
        let mut heirs: Vec<NodeId> = self.peers.staying().collect();
        let first = (mailbox.id.0 as usize).checked_rem(heirs.len())?;
        heirs.rotate_left(first);
        heirs
            .into_iter()
            .find(|&heir| self.peers.get_mut(heir).is_some_and(|it| it.reserve(item_bytes, &bodies)))
    }
}

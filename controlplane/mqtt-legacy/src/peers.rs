//! The other nodes: their links, how long they have been absent, and the majorities among them.
//!
//! The voters are this node, the members, and all nodes that the directory names. So a node that starts while
//! it is isolated does not take itself for the whole cluster.

use crate::record::BodyId;
use crate::wire::Wire;
use base::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Peers {
    members: BTreeSet<NodeId>,
    links: BTreeMap<NodeId, Link>,
    /// Voters without a link, and since when.
    absent: BTreeMap<NodeId, u64>,
    serial_last: u64,
}

#[derive(Default)]
pub struct Link {
    pub wire: Wire,
    /// Distinguishes this link from all others, including earlier ones to the same node.
    pub serial: u64,
    pub since_ms: u64,
    pub is_pulling: bool,
    /// The time of the last pull that the node has answered, and the nodes it missed then.
    pub report: Option<(u64, Vec<NodeId>)>,
    /// The node has pulled our directory, so announcements keep it up to date.
    pub has_pulled: bool,
    pub receipts: Receipts,
    pub is_leaving: bool,
    /// While this node leaves: the bytes that the other still takes, and the bodies that are paid for.
    pub room: Option<u64>,
    reserved: BTreeSet<BodyId>,
}

impl Link {
    /// Takes room for items and their bodies, given with their sizes. False: there is too little.
    pub fn reserve(&mut self, item_bytes: u64, bodies: &BTreeMap<BodyId, u64>) -> bool {
        let new = bodies.iter().filter(|(id, _)| !self.reserved.contains(id));
        let bytes = item_bytes + new.map(|(_, bytes)| bytes).sum::<u64>();
        let Some(rest) = self.room.and_then(|room| room.checked_sub(bytes)) else { return false };
        self.room = Some(rest);
        self.reserved.extend(bodies.keys());
        true
    }
}

/// Tracks how far a node or shard has confirmed numbered updates.
#[derive(Default)]
pub struct Receipts {
    asked: u64,
    confirmed: u64,
    due_ms: Option<u64>,
}

impl Receipts {
    pub fn ask(&mut self, now: u64, number: u64, patience_ms: u64) {
        self.asked = number;
        if self.confirmed < number {
            self.due_ms.get_or_insert(now + patience_ms);
        }
    }

    pub fn confirm(&mut self, now: u64, number: u64, patience_ms: u64) {
        self.confirmed = self.confirmed.max(number.min(self.asked));
        self.due_ms = (self.confirmed < self.asked).then_some(now + patience_ms);
    }

    pub fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// Late nodes are not awaited; otherwise one full disk would block all subscriptions in the cluster.
    pub fn is_late(&self, now: u64) -> bool {
        self.due_ms.is_some_and(|due| due <= now)
    }

    pub fn deadline(&self, now: u64) -> Option<u64> {
        self.due_ms.filter(|&due| due > now)
    }
}

impl Peers {
    pub fn set_members(&mut self, members: impl Iterator<Item = NodeId>) {
        self.members = members.collect();
    }

    pub fn link(&mut self, now: u64, node: NodeId) -> &mut Link {
        self.serial_last += 1;
        self.absent.remove(&node);
        let link = self.links.entry(node).or_default();
        *link = Link { serial: self.serial_last, since_ms: now, ..Link::default() };
        link
    }

    pub fn unlink(&mut self, node: NodeId) {
        self.links.remove(&node);
    }

    /// Updates the voters. `named` are the other nodes in the directory.
    pub fn count_voters(&mut self, now: u64, named: impl Iterator<Item = NodeId>) {
        let absent = named.chain(self.members.iter().copied()).filter(|node| !self.links.contains_key(node));
        self.absent = absent.map(|node| (node, self.absent.get(&node).copied().unwrap_or(now))).collect();
    }

    pub fn get_mut(&mut self, node: NodeId) -> Option<&mut Link> {
        self.links.get_mut(&node)
    }

    pub fn links_mut(&mut self) -> impl Iterator<Item = &mut Link> {
        self.links.values_mut()
    }

    pub fn linked(&self) -> impl Iterator<Item = NodeId> {
        self.links.keys().copied()
    }

    /// Whether the node is linked and has not said that it leaves.
    pub fn stays(&self, node: NodeId) -> bool {
        self.links.get(&node).is_some_and(|link| !link.is_leaving)
    }

    pub fn staying(&self) -> impl Iterator<Item = NodeId> {
        self.linked().filter(|&node| self.stays(node))
    }

    pub fn serial(&self, node: NodeId) -> Option<u64> {
        self.links.get(&node).map(|link| link.serial)
    }

    pub fn is_absent_for(&self, now: u64, node: NodeId, span_ms: u64) -> bool {
        self.absent.get(&node).is_some_and(|since| since + span_ms <= now)
    }

    pub fn absent_for(&self, now: u64, span_ms: u64) -> impl Iterator<Item = NodeId> {
        self.absent.keys().copied().filter(move |&node| self.is_absent_for(now, node, span_ms))
    }

    pub fn voters(&self) -> usize {
        1 + self.links.len() + self.absent.len()
    }

    /// Whether this node reaches fewer than half of the voters, or of the members alone.
    pub fn is_minority(&self, of_voters: bool) -> bool {
        let absent = self.absent.keys().filter(|node| of_voters || self.members.contains(node));
        absent.count() > 1 + self.links.len()
    }

    /// Whether more than half of the voters have just said that they miss `owner`.
    pub fn may_replace_owner(&self, now: u64, owner: NodeId, wait_ms: u64) -> bool {
        let votes = self.reports(now, wait_ms).filter(|(_, absent)| absent.contains(&owner)).count();
        self.is_absent_for(now, owner, wait_ms) && 2 * (1 + votes) > self.voters()
    }

    /// Whether half of the voters have had links to this node for so long that `copy` cannot be standing in
    /// for it.
    pub fn may_replace_copy(&self, now: u64, copy: NodeId, wait_ms: u64) -> bool {
        let witnesses = self.reports(now, wait_ms).filter(|(link, _)| link.since_ms + wait_ms <= now).count();
        self.is_absent_for(now, copy, wait_ms) && 2 * (1 + witnesses) >= self.voters()
    }

    fn reports(&self, now: u64, wait_ms: u64) -> impl Iterator<Item = (&Link, &Vec<NodeId>)> {
        self.links.values().filter_map(move |link| {
            let (asked_ms, absent) = link.report.as_ref()?;
            (now.saturating_sub(*asked_ms) <= wait_ms / 2).then_some((link, absent))
        })
    }

    /// The linked node after `own`. With one node for most copies, they share their bodies.
    pub fn successor(&self, now: u64, own: NodeId) -> Option<NodeId> {
        let ring = self.links.range(own..).chain(self.links.range(..own));
        ring.min_by_key(|(_, link)| (link.receipts.is_late(now), link.is_leaving)).map(|(&node, _)| node)
    }

    pub fn have_reported(&self, now: u64) -> bool {
        self.links.values().all(|link| link.report.is_some() || link.receipts.is_late(now))
    }

    /// The last announcement that all linked nodes have noted, and if `needs_half`, half of the voters.
    pub fn noted(&self, now: u64, needs_half: bool) -> u64 {
        let receipts = || self.links.values().map(|link| &link.receipts);
        let all = receipts().filter(|it| !it.is_late(now)).map(Receipts::confirmed).min().unwrap_or(u64::MAX);
        if !needs_half {
            return all;
        }
        let mut numbers: Vec<u64> = receipts().map(Receipts::confirmed).chain([u64::MAX]).collect();
        numbers.sort_unstable();
        all.min(numbers.into_iter().nth_back((self.voters() - 1) / 2).unwrap_or(0))
    }

    pub fn deadline(&self, now: u64) -> Option<u64> {
        self.links.values().filter_map(|link| link.receipts.deadline(now)).min()
    }
}

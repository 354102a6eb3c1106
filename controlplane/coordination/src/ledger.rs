//! The replicated bookkeeping that all tables share: the position in the log, holders and timers.

use crate::names::values::{Change, NameId};
use crate::values::{FULL, Holder, LockId, Loss, Refusal, Space, Ticket, node_id};
use base::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default, Serialize, Deserialize)]
pub struct Ledger {
    /// The log index of the latest command. Tokens and revisions are such indexes.
    pub index: u64,
    pub term: u64,
    /// A hybrid clock in microseconds: it rises with each command, at least to the time of its proposal.
    #[serde(default)]
    pub stamp: u64,
    /// Sessions that hold something or did so. They stay until they end.
    holders: BTreeSet<Holder>,
    /// Nodes whose death may release something.
    nodes: BTreeSet<[u8; 16]>,
    timers: BTreeMap<Timed, Timer>,
    /// The index at which elapsed time was last taken off the timers.
    aged_at: u64,
    #[serde(skip)]
    notices: Vec<Notice>,
}

/// Tells the services of each node that a part of the state has changed.
#[derive(Clone, Debug)]
pub enum Notice {
    /// Anything may have changed.
    Reset,
    /// A session has begun to hold something.
    Enrolled(Holder),
    /// A timer was started or stopped.
    Timer(Timed),
    /// A ticket was queued, granted or removed.
    Lock { lock: LockId, ticket: Ticket, loss: Option<Loss> },
    /// The history of keys has grown.
    Keys,
    /// Keys of this removed realm are gone, with their history.
    Purged(String),
    /// A name was reserved, registered or removed.
    Name(NameId, Change),
}

/// The subject of a timer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Timed {
    /// The grace period of a node that the leader cannot reach.
    Node(#[serde(with = "node_id")] NodeId),
    Lock(LockId),
    Key(Space, String),
    Name(NameId),
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Timer {
    /// The index of its start. An expiry names it, so a refresh that came first wins.
    pub started_at: u64,
    pub left_ms: u64,
}

impl Ledger {
    /// Records a holder, so that its holdings are released when it is gone.
    pub fn enroll(&mut self, holder: &Holder) -> Result<(), Refusal> {
        if !self.holders.contains(holder) {
            if self.holders.len() >= HOLDERS_MAX {
                return Err(Refusal::new(FULL, format!("{HOLDERS_MAX} sessions use locks or names already")));
            }
            self.holders.insert(holder.clone());
            self.notify(Notice::Enrolled(holder.clone()));
        }
        self.enroll_node(holder.node);
        Ok(())
    }

    /// Records that a node reaches the core, which ends any suspicion of it.
    pub fn enroll_node(&mut self, node: NodeId) {
        self.nodes.insert(node.0);
        self.stop(&Timed::Node(node));
    }

    pub fn remove_holder(&mut self, holder: &Holder) {
        self.holders.remove(holder);
    }

    pub fn remove_node(&mut self, node: NodeId) {
        self.nodes.remove(&node.0);
    }

    pub fn is_enrolled(&self, holder: &Holder) -> bool {
        self.holders.contains(holder)
    }

    pub fn holders_of(&self, node: NodeId) -> impl Iterator<Item = &Holder> {
        let first = Holder { node, epoch: 0, realm: String::new(), session: 0 };
        self.holders.range(first..).take_while(move |holder| holder.node == node)
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied().map(NodeId)
    }

    pub fn is_suspect(&self, node: NodeId) -> bool {
        self.timers.contains_key(&Timed::Node(node))
    }

    /// Starts or restarts a timer.
    pub fn start(&mut self, timed: Timed, left_ms: u64) {
        self.timers.insert(timed.clone(), Timer { started_at: self.index, left_ms });
        self.notify(Notice::Timer(timed));
    }

    pub fn stop(&mut self, timed: &Timed) {
        if let Some((timed, _)) = self.timers.remove_entry(timed) {
            self.notify(Notice::Timer(timed));
        }
    }

    pub fn timers(&self) -> &BTreeMap<Timed, Timer> {
        &self.timers
    }

    /// Takes time off the timers that ran at index `since`, unless a part of it was taken off already.
    pub fn age(&mut self, since: u64, elapsed_ms: u64) {
        if since < self.aged_at {
            return;
        }
        self.aged_at = self.index;
        for timer in self.timers.values_mut().filter(|timer| timer.started_at <= since) {
            timer.left_ms = timer.left_ms.saturating_sub(elapsed_ms);
        }
    }

    pub fn notify(&mut self, notice: Notice) {
        if self.notices.len() == NOTICES_MAX {
            self.notices = vec![Notice::Reset];
        }
        self.notices.push(notice);
    }

    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }
}

const HOLDERS_MAX: usize = 200_000;
const NOTICES_MAX: usize = 262_144;

/// A node tells its lock holders that they are cut off this long after it last proved contact with the core.
pub const LEASE_MS: u64 = 5_000;
/// The holdings of a suspect node are released after this time. The margin covers drift and delivery.
pub const GRACE_MS: u64 = LEASE_MS + 2_000;

//! Picks the [marks](model::mark) out of the routes of all nodes. Pure.
//!
//! Invariant: applying all results of [`Marks::take`] gives the marks of the nodes in use, and each of those
//! changes does change something. A mark that comes and goes between two calls is never reported.

use base::ids::{NodeId, RealmId};
use model::mark;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MarkChange {
    pub node: NodeId,
    pub realm: RealmId,
    pub session: u64,
    pub text: String,
    pub is_held: bool,
}

#[derive(Debug, Default)]
pub struct Marks {
    /// Includes nodes that are down, whose marks return with them.
    held: BTreeMap<NodeId, BTreeSet<Mark>>,
    in_use: BTreeSet<NodeId>,
    changes: Changes,
}

/// Realm, session and text.
type Mark = (RealmId, u64, Arc<str>);

#[derive(Debug, Default)]
struct Changes(BTreeMap<(NodeId, Mark), bool>);

impl Marks {
    /// Takes a change of any route.
    pub fn route(&mut self, node: NodeId, realm: RealmId, uri: &str, is_held: bool) {
        let Some((session, text)) = mark::of_route(uri) else { return };
        let (mark, held) = ((realm, session, text.into()), self.held.entry(node).or_default());
        let is_new = if is_held { held.insert(Mark::clone(&mark)) } else { held.remove(&mark) };
        if held.is_empty() {
            self.held.remove(&node);
        }
        if is_new && self.in_use.contains(&node) {
            self.changes.note(node, mark, is_held);
        }
    }

    /// Shows or hides the marks of a node.
    pub fn use_node(&mut self, node: NodeId, is_used: bool) {
        let is_new = if is_used { self.in_use.insert(node) } else { self.in_use.remove(&node) };
        for mark in self.held.get(&node).filter(|_| is_new).into_iter().flatten() {
            self.changes.note(node, mark.clone(), is_used);
        }
    }

    /// Of the nodes other than `own`, exactly these are in use.
    pub fn use_others(&mut self, own: NodeId, others: &BTreeSet<NodeId>) {
        for node in (&self.in_use ^ others).into_iter().filter(|node| *node != own) {
            self.use_node(node, others.contains(&node));
        }
    }

    /// Drops the marks of a data plane that was replaced.
    pub fn forget(&mut self, node: NodeId) {
        self.use_node(node, false);
        self.held.remove(&node);
    }

    pub fn has_changes(&self) -> bool {
        !self.changes.0.is_empty()
    }

    pub fn take(&mut self) -> Vec<MarkChange> {
        let change = |((node, (realm, session, text)), is_held): ((NodeId, Mark), bool)| MarkChange {
            node,
            realm,
            session,
            text: text.to_string(),
            is_held,
        };
        std::mem::take(&mut self.changes.0).into_iter().map(change).collect()
    }
}

impl Changes {
    /// Changes of one mark alternate, so the second undoes the first.
    fn note(&mut self, node: NodeId, mark: Mark, is_held: bool) {
        let key = (node, mark);
        if self.0.remove(&key).is_none() {
            self.0.insert(key, is_held);
        }
    }
}

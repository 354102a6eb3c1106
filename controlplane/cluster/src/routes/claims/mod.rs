//! The routes that all nodes claim: one versioned map for each owner, replicated to all nodes. Sans-IO.
//!
//! An owner is a node with a running data plane. Only the owner changes its map, so maps need no merging and
//! no tombstones. It numbers its changes and broadcasts them. A receiver applies a change only if it has all
//! earlier ones; otherwise it pulls the missing part from any peer that has it. Periodically each node sends
//! the heads of its maps to one other, which repairs losses and carries maps around broken links.
//! (Scuttlebutt reconciliation, van Renesse et al. 2008, with chitchat's collection mark.)
//!
//! ```text
//! begin, set, whole, end ─▶ own map ─ Part ─▶ peers          peers ─ Part, Heads, Pull ─▶ others' maps
//! node_up, _down, _left  ─▶ which maps are routed            maps ─▶ Routes, Owner, OwnerGone, Revoke
//! ```
//! Invariants: applying all [`Output::Routes`] in order gives [`Claims::routes`]. Topics stay listed until
//! their owner has left, so that data planes can count the events a down node misses. Procedures are listed
//! only while their owner is alive. If several owners claim a registration without sharing it in the same
//! way, the one with the lowest (stamp, node) wins, or the last one that replaced the others. Nodes with
//! equal maps and equal membership list the same routes.
//!
//! Memory: at most `NODES_MAX` maps of [`ROUTES_MAX`] entries. A change costs O(log n); one that ends or
//! begins an owner's incarnation costs O(1) at once and one look at each of its routes in the polls that
//! follow.

mod contest;
mod effect;
mod exchange;
mod maps;
pub mod message;
mod own;
mod owner;
mod pulls;
mod table;
#[cfg(test)]
mod tests;

pub use maps::{Claims, Counts, Output, OwnerView, ROUTES_MAX, Settings};
pub use message::{About, RouteKey, Wanted};

use crate::routes::claims::maps::OWN;
use base::ids::NodeId;
use std::time::{Duration, Instant};

impl Claims {
    // Membership.

    /// The node is alive, so its routes are used. May be called before or after [`Claims::peer_up`].
    pub fn node_up(&mut self, node: NodeId) {
        let new = self.known(node).is_none();
        let Some(id) = self.admit(node) else { return };
        self.set_live(id, true);
        if new {
            self.ask_about(node);
        }
    }

    /// The node does not answer. Its procedures are not listed until [`Claims::node_up`]; its map is kept.
    pub fn node_down(&mut self, node: NodeId) {
        if let Some(id) = self.known(node) {
            self.set_live(id, false);
        }
    }

    /// The node left or was forgotten: its map is dropped, and refused until the node is back.
    pub fn node_left(&mut self, node: NodeId) {
        let Some(id) = self.known(node).filter(|id| *id != OWN) else { return };
        let owner = self.owner_mut(id);
        let had = owner.head.epoch.is_some();
        owner.drop_map();
        (owner.live, owner.gone) = (false, true);
        self.owners_revision += 1;
        self.exchange.forget(id);
        if had {
            self.outputs.push_back(Output::OwnerGone { node });
        }
    }

    // Time.

    pub fn timeout(&mut self, now: Instant) {
        self.expire(now);
        self.tick(now);
        let (version, since) = self.collect;
        if since.is_some_and(|since| now >= since + COLLECT_AFTER) {
            self.own_mut().collect(version);
            self.collect = (self.own().head.version, Some(now));
        }
    }

    /// When [`Claims::timeout`] must be called at the latest.
    pub fn deadline(&self) -> Option<Instant> {
        let collect = self.collect.1.map(|since| since + COLLECT_AFTER);
        [self.exchange.deadline(), collect].into_iter().flatten().min()
    }

    pub fn poll(&mut self) -> Option<Output> {
        if self.outputs.is_empty() {
            self.broadcast();
        }
        if self.outputs.is_empty() {
            self.look();
        }
        self.outputs.pop_front()
    }
}

/// Marks are kept for this long at least, unless there are more than `MARKS_MIN` and more than routes.
pub const COLLECT_AFTER: Duration = Duration::from_secs(600);

//! The interface between an exchange and a node's objects.

use crate::hlc::Hlc;
use crate::record::Place;
use crate::replica::announcement::Stamps;
use crate::replica::hashtree::{HashTree, Sum};
use crate::replica::horizon::Stale;
use crate::replica::message::State;
use std::ops::ControlFlow;

/// Takes a place, its part of the tree and its record, and says whether to go on.
pub type Found<'a> = &'a mut dyn FnMut(&Place, Sum, &[u8]) -> ControlFlow<()>;

/// The durable objects of one node. Unsaved writes must not be visible here, or a dot could be issued twice
/// after a crash.
///
/// Damaged records and tombstones before the horizon are excluded, here and in the tree.
pub trait Objects {
    fn tree(&self) -> &HashTree;

    /// The state that this node sends at the start of an exchange.
    fn state(&self) -> State;

    /// Changes when objects may have been lost.
    fn epoch(&self) -> u64;

    /// Adopts another node's horizons where they are higher. On error this node has discarded its objects:
    /// see [`horizon`](super::horizon).
    fn adopt(&mut self, horizons: &Stamps) -> Result<(), Stale>;

    /// An exchange begins with another node, which has these bounds.
    fn begins(&mut self, bounds: &Stamps);

    /// All that the other node held in a shard when it gave its promise, and had this mark, is held here.
    fn synced(&mut self, shard: usize, promise: Hlc, mark: Hlc);

    /// Calls `found` with every place, its part of the tree and its record, from `from` on, in the order of
    /// places, until it breaks.
    fn walk(&mut self, from: &Place, found: Found<'_>) -> Result<(), Unreadable>;

    fn record(&mut self, place: &Place) -> Result<Option<Vec<u8>>, Unreadable>;

    /// Merges another node's records in one commit. Returns once they are durable.
    fn merge(&mut self, records: &[Vec<u8>]) -> MergeTally;
}

/// The result of merging records; those not counted were known.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct MergeTally {
    pub changed: u32,
    /// Damaged, from the future, too large, or there was no room.
    pub refused: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the objects cannot be read: {0}")]
pub struct Unreadable(pub String);

//! Values that compete for a while are settled: one node writes the value in use over all of them.

use crate::db::engine::Place;
use crate::db::stage::Overlay;
use crate::db::sums;
use crate::db::worker::Worker;
use crate::record::Object;
use crate::value::Kind;
use crate::{conflict, document, realm};
use base::ids::NodeId;
use tracing::warn;

impl Worker {
    /// Overwrites values that have competed for a while with the one in use. For each object one node does
    /// it, the lowest writer that is still a member, because values of several nodes would compete again.
    pub(super) fn settle(&mut self) {
        let wall_ms = self.wall_ms();
        let due = |(place, since): (&Place, &u64)| {
            (wall_ms.saturating_sub(*since) >= SETTLE_AFTER_MS).then_some(*place)
        };
        let due: Vec<Place> = self.siblings.iter().filter_map(due).take(SETTLE_MAX).collect();
        let mut competing = Vec::new();
        for place in due {
            // Looked at again later, if it is another node's or cannot be settled now.
            self.siblings.insert(place, wall_ms);
            let Ok(Some(record)) = self.engine.get(&place) else { continue };
            let Some((_, object)) = sums::sound(&place, &record) else { continue };
            if !conflict::competes(&object) {
                self.siblings.remove(&place);
            } else if self.is_settler(&object) {
                competing.push(object);
            }
        }
        self.write_anew(&competing);
    }

    /// Overwrites all values of each object with the one in use.
    pub(super) fn write_anew(&mut self, objects: &[Object]) {
        let (mut overlay, mut written) = (Overlay::new(), Vec::new());
        for object in objects {
            let wall_ms = self.wall_ms();
            let change = self.change_object(object.kind, &object.key, &mut overlay, |worker, object| {
                let Some(used) = object.resolved() else { return Ok(false) };
                let bytes = |object: &Object, stamp| match object.kind {
                    Kind::Realm => used.bytes.map(|bytes| realm::not_after(bytes, stamp)),
                    kind if !kind.is_document() => used.bytes,
                    _ => used.bytes.map(|bytes| document::not_after(bytes, stamp)),
                };
                worker.write(object, bytes, wall_ms).map(|()| true)
            });
            match change {
                Ok(object) => written.extend(object),
                Err(error) => warn!(kind = ?object.kind, key = object.key, %error, "cannot write it anew"),
            }
        }
        match self.commit(overlay) {
            Ok(()) => self.changed.append(&mut written),
            Err(error) => warn!(%error, "cannot write values anew"),
        }
    }

    pub(super) fn is_settler(&self, object: &Object) -> bool {
        let own = NodeId(self.identity.actor.node);
        let writers = object.clock.entries().iter().filter(|entry| !entry.values.is_empty());
        let is_there = |node: &NodeId| *node == own || self.horizon.is_member(*node);
        let least = writers.map(|entry| NodeId(entry.actor.node)).filter(is_there).min();
        least == Some(own)
    }
}

/// How long values compete before they are settled, so that several writes are settled together.
const SETTLE_AFTER_MS: u64 = 2_000;
/// Most objects settled at a time.
const SETTLE_MAX: usize = 64;

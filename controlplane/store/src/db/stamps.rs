//! Follows the clock of the cluster, and corrects stamps that a wrong clock has issued.
//!
//! A node whose clock was ahead has issued stamps of the future, which other nodes refuse, and its later
//! stamps would be even greater. Once the cluster's clock is known, the node returns to it and rewrites
//! objects with such stamps. The order of writes is kept, because histories define it; stamps only decide
//! between competing values.

use crate::db::engine::Place;
use crate::db::sums;
use crate::db::worker::Worker;
use crate::dvvset::Entry;
use crate::hlc::Hlc;
use crate::record::{Object, PLACE_BYTES};
use crate::value::Value;
use std::ops::ControlFlow;
use tracing::{error, warn};

impl Worker {
    /// Adopts the clock of the cluster, which is this far ahead of the node's; none: unknown.
    pub(super) fn follow_clock(&mut self, cluster_ms: Option<i64>) {
        self.cluster_ms = cluster_ms;
        let (wall_ms, last) = (self.wall_ms(), self.clock);
        // Deletions with stamps before a horizon would be dropped immediately.
        let least =
            self.horizon.horizons().iter().fold(Hlc::at(wall_ms), |least, horizon| least.max(*horizon));
        if cluster_ms.is_none() || last.check(wall_ms).is_ok() || least >= last {
            return;
        }
        let ahead_ms = last.wall_ms() - wall_ms;
        warn!(ahead_ms, "this node has given stamps of the future: what has them is written anew");
        self.clock = least;
        self.horizon.promise_less(least);
        self.siblings.values_mut().for_each(|since| *since = wall_ms.min(*since));
        self.ahead_from.get_or_insert([0; PLACE_BYTES]);
    }

    /// Rewrites objects with stamps of the future, a part of the store at a time.
    pub(super) fn stamp_anew(&mut self) {
        let Some(from) = self.ahead_from.take() else { return };
        let wall_ms = self.wall_ms();
        let (mut ahead, mut looked_at, mut next) = (Vec::new(), 0, None::<Place>);
        let walked = self.engine.walk(&from, &mut |at, record| {
            if looked_at >= LOOKED_AT_MAX || ahead.len() >= ANEW_MAX {
                next = at.try_into().ok();
                return ControlFlow::Break(());
            }
            looked_at += 1;
            let is_ahead = |object: &Object| object.last().check(wall_ms).is_err();
            let found = sums::sound(at, record).map(|(_, object)| object).filter(is_ahead);
            ahead.extend(found.filter(|object| self.is_settler(object) || self.has_own_value(object)));
            ControlFlow::Continue(())
        });
        if let Err(error) = walked {
            error!(%error, "what has stamps of the future cannot be found");
        }
        self.ahead_from = next;
        self.write_anew(&ahead);
    }

    /// Whether this node wrote a value: others have refused it, so only this node can rewrite it.
    fn has_own_value(&self, object: &Object) -> bool {
        let own =
            |entry: &Entry<Value>| entry.actor.node == self.identity.actor.node && !entry.values.is_empty();
        object.clock.entries().iter().any(own)
    }
}

/// Records looked at in one turn, and written in one.
const LOOKED_AT_MAX: usize = 16_384;
const ANEW_MAX: usize = 512;

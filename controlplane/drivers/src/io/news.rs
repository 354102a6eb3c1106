//! Brings marks, stored entries and the cluster's time from [`ControlPlane`] to [`Coordination`].
//!
//! News share the queue of calls, so a session that has joined a group finds itself among the members.

use crate::control_plane::ControlPlane;
use cluster::routes::marks::MarkChange;
use coordination::Coordination;
use coordination::crdt::WallTime;
use local::clock::wall_us;
use std::time::{Duration, Instant};
use store::entries::EntryNews;

pub struct News {
    marks: Vec<MarkChange>,
    entries: EntryNews,
    time: WallTime,
}

impl News {
    /// `last` is the time of the previous update. Without changes, only the time is sent periodically.
    pub fn take(control_plane: &mut ControlPlane, last: &mut Option<Instant>) -> Option<Self> {
        if !control_plane.has_news() && last.is_some_and(|last| last.elapsed() < TIME_PERIOD) {
            return None;
        }
        let ahead_us = control_plane.cluster().clocks().cluster_ms.unwrap_or(0).saturating_mul(1_000);
        let time =
            WallTime { at: *last.insert(Instant::now()), wall_us: wall_us().saturating_add_signed(ahead_us) };
        let (marks, entries) = control_plane.take_news();
        Some(Self { marks, entries, time })
    }

    pub fn tell(self, machine: &mut Coordination, now: Instant) {
        machine.marks(now, &self.marks);
        machine.entries(now, self.time, self.entries);
    }
}

const TIME_PERIOD: Duration = Duration::from_secs(2);

//! Keeps this node's share of the messages within its limit: by making room in the longest queues, or by
//! having its leaders refuse publishers.

use crate::command::{Command, Limits, Policy, Room};
use crate::gateway::Gateway;
use crate::state::Facts;
use crate::values::{Settings, WhenFull, ms};
use std::time::Duration;

pub fn first_facts(settings: &Settings) -> Facts {
    let (stand_in_after, owner_wait) = (settings.stand_in_after, settings.owner_wait);
    Facts { limits: limits(settings, Room::Plenty, false), alive: None, stand_in_after, owner_wait }
}

fn limits(settings: &Settings, room: Room, are_tables_full: bool) -> Limits {
    Limits {
        filters_max: settings.filters_max,
        queue_messages_max: settings.queue_messages_max,
        queue_bytes_max: settings.queue_bytes_max,
        table_bytes_max: settings.table_bytes_max(),
        queue_age_max_ms: ms(settings.queue_age_max),
        expiry_max_s: settings.expiry_max.as_secs().try_into().unwrap_or(u32::MAX),
        policy: match settings.when_full {
            WhenFull::DropOldest => Policy::DropOldest,
            WhenFull::DropNewest => Policy::DropNewest,
            WhenFull::Refuse => Policy::Refuse,
        },
        room,
        are_tables_full,
    }
}

impl Gateway {
    /// This node's share of the messages, and of the names, filters and wills.
    pub(super) fn shares(&mut self) -> (u64, u64) {
        let shares = self.partitions.machines().map(|(machine, voters)| (machine.weights(), voters as u64));
        shares.fold((0, 0), |sum, ((messages, tables), voters)| {
            (sum.0 + messages / voters, sum.1 + tables / voters)
        })
    }

    pub(super) fn tend_room(&mut self) {
        let ((bytes, table_bytes), most) = (self.shares(), self.settings.total_bytes_max);
        // A migration drops nothing: what it has brought beyond this mark counts as no share.
        let (mark, machines) = (most / 16 * 13, self.partitions.machines());
        let imported: u64 = machines.map(|(it, voters)| it.imported_weight() / voters as u64).sum();
        let bytes = bytes.saturating_sub(imported.saturating_sub(mark));
        let (is_crowded, drops_oldest) =
            (bytes > most - most / 8, self.settings.when_full == WhenFull::DropOldest);
        let room = match is_crowded {
            _ if bytes >= most || self.presence.is_short_of_room => Room::None,
            true if !drops_oldest => Room::Reserve,
            _ => Room::Plenty,
        };
        let limits = limits(&self.settings, room, table_bytes >= self.settings.table_bytes_max());
        (self.facts.stand_in_after, self.facts.owner_wait) =
            (self.settings.stand_in_after, self.settings.owner_wait);
        if std::mem::replace(&mut self.facts.limits, limits) != limits {
            self.partitions.wake_leaders();
        }
        let now = self.now();
        self.trim_at.take_if(|at| *at <= now);
        if is_crowded
            && drops_oldest
            && self.trim_at.is_none()
            && self.attachments.iter().all(|it| !it.is_trimming)
        {
            let has_trimmed = self.trim(bytes - mark);
            self.trim_at = Some(now + if has_trimmed { TRIM_PAUSE } else { FUTILE_PAUSE });
        }
    }

    /// Finds the length to which the longest queues must be cut to free `excess`, and has them cut.
    fn trim(&mut self, excess: u64) -> bool {
        let machines = self.partitions.machines();
        let queues: Vec<_> = machines
            .map(|(it, voters)| (it.id(), voters as u64, Vec::from_iter(it.queue_weights())))
            .collect();
        let above = |weights: &[u64], level| weights.iter().map(|it| it.saturating_sub(level)).sum::<u64>();
        let (mut level, mut high) =
            (0, queues.iter().flat_map(|(.., weights)| weights).copied().max().unwrap_or(0));
        while level + 1 < high {
            let middle = level.midpoint(high);
            let freed: u64 = queues.iter().map(|(_, voters, weights)| above(weights, middle) / voters).sum();
            (level, high) = if freed >= excess { (middle, high) } else { (level, middle) };
        }
        let mut has_trimmed = false;
        for (id, _, weights) in &queues {
            let (bytes, place) = (above(weights, level), self.attachments.place(*id));
            if let Some(place) = place.filter(|_| bytes > 0) {
                let mut is_sent = false;
                self.attachments.send(&mut self.partitions, place, |_| {
                    is_sent = true;
                    Command::Trim { level, bytes }
                });
                (self.attachments[place].is_trimming, has_trimmed) = (is_sent, has_trimmed || is_sent);
            }
        }
        has_trimmed
    }
}

const TRIM_PAUSE: Duration = Duration::from_millis(1);
const FUTILE_PAUSE: Duration = Duration::from_millis(250);

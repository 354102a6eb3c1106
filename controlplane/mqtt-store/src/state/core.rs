//! The state of a partition that all its sessions use.

use crate::command::{Envelope, Limits, Line, Options, Policy, Room, group_key};
use crate::event::Version;
use crate::state::effects::Effects;
use crate::state::index::Index;
use crate::state::outbox::Outbox;
use crate::state::queue::{Item, Usage};
use base::ids::{NodeId, RealmId};
use model::inbox::Share;
use partitions::PartitionId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The parts that are skipped follow from the others and the sessions.
#[derive(Serialize, Deserialize)]
pub struct Core {
    pub id: PartitionId,
    /// The time of the last entry.
    pub now_ms: u64,
    pub limits: Limits,
    pub version: Version,
    pub outbox: Outbox,
    /// The versions from which partitions of other sets have the interests that moved there from here.
    pub floors: BTreeMap<PartitionId, Version>,
    /// The keys of the sessions that are leaving.
    #[serde(skip)]
    pub leaving: BTreeSet<u64>,
    #[serde(skip)]
    pub index: Index,
    #[serde(skip)]
    pub usage: Usage,
    /// The time at which each session must be looked at, with its key.
    #[serde(skip)]
    pub timers: BTreeSet<(u64, u64)>,
    /// The key of the session that each line holds.
    #[serde(skip)]
    pub holders: BTreeMap<(NodeId, Line), u64>,
    #[serde(skip)]
    pub effects: Effects,
}

impl Core {
    pub fn new(id: PartitionId) -> Self {
        // The leader's limits come before any other command.
        let limits = Limits {
            filters_max: usize::MAX,
            queue_messages_max: usize::MAX,
            queue_bytes_max: u64::MAX,
            table_bytes_max: u64::MAX,
            queue_age_max_ms: 1 << 48,
            expiry_max_s: u32::MAX,
            policy: Policy::Refuse,
            room: Room::Plenty,
            are_tables_full: false,
        };
        let (version, outbox, index, usage, timers, holders, effects) = Default::default();
        let (floors, leaving) = Default::default();
        Self {
            id,
            now_ms: 0,
            limits,
            version,
            outbox,
            floors,
            leaving,
            index,
            usage,
            timers,
            holders,
            effects,
        }
    }

    /// The end of a message's time in a queue.
    pub fn capped(&self, expires_ms: Option<u64>) -> u64 {
        expires_ms.unwrap_or(u64::MAX).min(self.now_ms.saturating_add(self.limits.queue_age_max_ms))
    }

    pub fn forward(&mut self, target: PartitionId, envelope: Envelope<String>, item: Item) {
        self.outbox.push((self.id, target), envelope, item);
    }

    /// Passes a message to a member of a shared subscription, or to that one's own queue.
    pub fn share(&mut self, realm: RealmId, group: String, member: Option<(u64, PartitionId)>, item: Item) {
        let target =
            member.map_or_else(|| self.id.set().partition_of(group_key(realm, &group)), |(_, it)| it);
        let shares = vec![Share { group, member: member.map(|(key, _)| key) }];
        self.forward(target, Envelope { shares, ..envelope_of(realm, &item.options()) }, item);
    }

    /// Takes a message whose receiver has left: a shared one returns to its group.
    pub fn give_back(&mut self, realm: RealmId, item: Item, is_counted: bool) {
        if let Some(group) = item.group() {
            return self.share(realm, group.to_owned(), None, item);
        }
        self.usage.remove(&item);
        let lost = if is_counted && item.qos > 0 { item.fill().messages as u64 } else { 0 };
        self.effects.count(|it| &mut it.dropped_ended, lost);
    }
}

/// Still without receivers.
pub fn envelope_of(realm: RealmId, &Options { qos, retain, expires_ms, .. }: &Options) -> Envelope<String> {
    let expires_ms = Some(expires_ms);
    Envelope {
        realm,
        uri: None,
        shares: Vec::new(),
        bequest: None,
        qos,
        retain,
        expires_ms,
        publisher: None,
        id: 0,
        routed_by: Version::default(),
    }
}

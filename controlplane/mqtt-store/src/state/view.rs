//! A partition as its node's gateway and operators see it.

use crate::command::MoveStage;
use crate::event::{Holding, Query};
use crate::state::Partition;
use crate::state::session::Session;
use crate::values::{Counters, Listed, Queue, Status};
use base::ids::{NodeId, RealmId};
use model::inbox::client_key;
use partitions::PartitionId;

/// A session that is moving away.
#[derive(Clone, Copy)]
pub struct Leaver {
    pub key: u64,
    pub realm: RealmId,
    pub heir: PartitionId,
    pub stage: MoveStage,
}

impl Partition {
    pub(crate) fn id(&self) -> PartitionId {
        self.core.id
    }

    /// The sessions of clients.
    pub fn session_count(&self) -> usize {
        self.names.len()
    }

    /// None: they are not complete.
    pub(crate) fn holdings(&self) -> Option<impl Iterator<Item = &Holding>> {
        (!self.migration.is_running()).then(|| self.core.index.holdings(None))
    }

    /// The size of the messages, and that of names, filters and wills.
    pub(crate) fn weights(&self) -> (u64, u64) {
        (self.core.usage.weight(), self.core.index.table_bytes)
    }

    /// The most that the messages from release 0.1.0 still weigh.
    pub(crate) fn imported_weight(&self) -> u64 {
        self.migration.weight()
    }

    /// The sizes of the queues that could make room.
    pub(crate) fn queue_weights(&self) -> impl Iterator<Item = u64> {
        let fills = self.sessions.values().map(|session| session.queue.fill());
        fills.filter(|fill| fill.messages > 1).map(|fill| fill.weight())
    }

    pub(crate) fn leaving(&self) -> impl Iterator<Item = Leaver> {
        self.core.leaving.iter().filter_map(|&key| {
            let session = self.sessions.get(&key)?;
            let departure = session.departure.as_ref()?;
            Some(Leaver { key, realm: session.realm, heir: departure.heir, stage: departure.stage })
        })
    }

    /// The first realm from `from` on that has a client's session here.
    pub(crate) fn next_realm(&self, from: RealmId) -> Option<RealmId> {
        self.names.range((from, String::new())..).next().map(|(realm, _)| *realm)
    }

    /// The keys of a realm's sessions that could leave now, each with its number of messages.
    pub(crate) fn movable(&self, realm: RealmId) -> impl Iterator<Item = (u64, usize)> {
        let names = self.names.range((realm, String::new())..).take_while(move |(it, _)| *it == realm);
        let sessions = names.filter_map(move |(_, name)| self.sessions.get(&client_key(realm, name)));
        sessions.filter(|it| !it.is_moving()).map(|session| (session.key, session.fill().messages))
    }

    pub(crate) fn take_counters(&mut self) -> Counters {
        std::mem::take(&mut self.core.effects.counters)
    }

    /// `node` is given as their owner.
    pub(crate) fn list(&self, node: NodeId, Query { realm, from, prefix, limit }: &Query) -> Vec<Listed> {
        let names = self.names.range((*realm, from.max(prefix).clone())..);
        let names = names.take_while(|(its_realm, name)| its_realm == realm && name.starts_with(prefix));
        let sessions = names.filter_map(|(_, name)| self.sessions.get(&client_key(*realm, name)));
        sessions.take(*limit).map(|session| listed(node, session)).collect()
    }

    /// Adds the figures of a leader. Takes time in proportion to the sessions.
    pub(crate) fn describe(&self, wall_ms: u64, status: &mut Status) {
        let forwarding = self.core.outbox.letters() as u64;
        status.forwarding += forwarding;
        status.queued += self.core.usage.messages - forwarding;
        status.owned += self.names.len() as u64;
        for session in self.core.holders.values().filter_map(|key| self.sessions.get(key)) {
            let Some(holder) = session.holder.as_ref().filter(|_| session.is_of_client()) else { continue };
            status.connected += 1;
            status.stalled +=
                u64::from(session.fill().messages > 0 && holder.progress_ms + STALLED_MS <= wall_ms);
        }
    }
}

fn listed(owner: NodeId, session: &Session) -> Listed {
    let unacknowledged = session.sent().count();
    Listed {
        realm: session.realm,
        client: session.name.clone(),
        user: session.user.clone(),
        owner,
        copy: None,
        filters: session.filters.iter().map(|filter| (filter.text.clone(), filter.qos)).collect(),
        queue: Some(Queue {
            is_connected: session.holder.is_some(),
            messages: session.queue.fill().messages + unacknowledged,
            bytes: session.fill().bytes,
            unacknowledged,
            dropped: session.dropped,
            expires_ms: session.expires_ms(),
        }),
    }
}

const STALLED_MS: u64 = 60_000;

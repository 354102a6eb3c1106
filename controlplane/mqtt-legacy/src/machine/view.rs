//! The inbox as its driver and operators see it.

use crate::machine::Inbox;
use crate::mailbox::Mailbox;
use crate::record::{Entry, Id, Kind};
use base::ids::{NodeId, RealmId, ShardId};
use model::inbox::client_key;
use mqtt_store::{Listed, Queue, Status};

impl Inbox {
    /// Whether the node has joined and has the directory of the linked nodes.
    pub fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// The nodes that have a mailbox or a copy.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.directory.nodes()
    }

    /// Whether the shard has confirmed the stored interests on this uplink.
    pub fn is_in_force(&self, shard: ShardId) -> bool {
        self.shards.is_in_force(shard)
    }

    /// The sessions of the cluster, by realm and client id.
    pub fn sessions(&self, after: Option<(RealmId, &str)>) -> impl Iterator<Item = Listed> + use<'_> {
        let entries = self.directory.sessions(after.map(|(realm, client)| (realm, client.to_owned())));
        entries.filter(|entry| is_listed(entry)).map(|entry| self.listed(entry))
    }

    pub fn session(&self, realm: RealmId, client: &str) -> Option<Listed> {
        self.directory.session(client_key(realm, client)).map(|entry| self.listed(entry))
    }

    /// The most space that this node's messages take in so many partitions.
    pub fn bytes_in(&self, partitions: usize) -> u64 {
        self.store.bytes_in(partitions)
    }

    fn listed(&self, entry: &Entry) -> Listed {
        Listed {
            realm: entry.realm,
            client: entry.name.clone(),
            user: entry.user.clone(),
            owner: entry.placement.owner,
            copy: entry.placement.copy,
            filters: entry.filters.iter().map(|filter| (filter.text.clone(), filter.qos)).collect(),
            queue: (self.mailboxes.get(&entry.id))
                .filter(|_| entry.placement.owner == self.node)
                .map(|mailbox| queue(mailbox)),
        }
    }

    /// As of the last input, so call [`Self::timeout`] first. Takes time in proportion to the mailboxes of
    /// this node.
    pub fn status(&self) -> Status {
        let mut status = Status {
            sessions: self.directory.session_count() as u64,
            bytes: self.store.bytes(),
            counters: self.counters.clone(),
            ..Status::default()
        };
        for mailbox in self.mailboxes.values() {
            if mailbox.placement.owner != self.node {
                status.copies += 1;
                continue;
            }
            let queued =
                mailbox.contents.fill(Id::CLIENT).messages + mailbox.contents.fill(Id::SHARD).messages;
            status.queued += queued as u64;
            status.forwarding += (mailbox.contents.item_count() - queued) as u64;
            let has_copy = self.is_streaming(mailbox) && mailbox.work.copied.is_some();
            status.short_of_copies += u64::from(self.wants_copies() && !has_copy);
            if self.directory.receives(mailbox.id) && is_listed(&self.entry(mailbox)) {
                status.owned += 1;
                if let Some(line) = &mailbox.work.line {
                    status.connected += 1;
                    status.stalled += u64::from(queued > 0 && line.progress_ms + STALLED_MS <= self.now);
                }
            }
        }
        status
    }
}

/// Client ids cannot contain NUL. Shards use such names for sessions that keep a group alive.
fn is_listed(entry: &Entry) -> bool {
    entry.kind == Kind::Session && !entry.name.starts_with('\0')
}

fn queue(Mailbox { contents, work, .. }: &Mailbox) -> Queue {
    let fill = contents.fill(Id::CLIENT);
    Queue {
        is_connected: work.line.is_some(),
        messages: fill.messages,
        bytes: fill.bytes,
        unacknowledged: contents.packets().len(),
        dropped: contents.head.dropped,
        expires_ms: contents.expires_ms(),
    }
}

const STALLED_MS: u64 = 60_000;

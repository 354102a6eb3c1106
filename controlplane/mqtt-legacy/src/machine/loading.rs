//! Builds the inbox from its records, any of which may be missing or unreadable.

use crate::machine::{HAND_OVER_MS, Inbox};
use crate::mailbox::{Line, Mailbox};
use crate::record::{Key, Record, Revision, decode};
use crate::shards::Address;
use base::ids::NodeId;
use mqtt_store::Settings;
use tracing::warn;

impl Inbox {
    /// `seed` must differ at each start.
    pub fn new(
        now: u64,
        node: NodeId,
        seed: u64,
        settings: Settings,
        records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Self {
        let mut inbox = Self { now, node, seed, settings, ..Self::default() };
        inbox.load(records);
        let mut mailboxes = std::mem::take(&mut inbox.mailboxes);
        mailboxes.values_mut().for_each(|mailbox| inbox.restore(mailbox));
        inbox.mailboxes = mailboxes;
        inbox.count_voters();
        if inbox.counters.records_damaged > 0 {
            let records = inbox.counters.records_damaged;
            warn!(records, "records of lasting sessions are missing or unreadable; going on without them");
        }
        inbox
    }

    fn load(&mut self, records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) {
        let mut rows = Vec::new();
        for (key, value) in records {
            match decode::<Record>(&value).filter(|record| record.key().encode() == key) {
                Some(Record::Body(id, body)) => self.store.introduce(id, body),
                Some(Record::Entry(entry)) => {
                    self.touched.insert(entry.id);
                    self.directory.put(entry);
                }
                Some(Record::Head(id, head)) => {
                    self.mailboxes.entry(id).or_insert_with(|| Mailbox::new(id)).contents.head = head;
                }
                Some(Record::Row(id, change)) => rows.push((id, change)),
                // The record stays on disk: a later release may have written it.
                None => self.counters.records_damaged += 1,
            }
        }
        for (id, change) in rows {
            if change.body().is_none_or(|body| self.store.has(body)) {
                let mailbox = self.mailboxes.entry(id).or_insert_with(|| Mailbox::new(id));
                mailbox.contents.apply(&mut self.store, id, change);
            } else {
                self.store.delete(Key::row(id, &change));
            }
        }
        self.store.set_loaded();
    }

    fn restore(&mut self, mailbox: &mut Mailbox) {
        mailbox.kept_until_ms = self.now + 2 * HAND_OVER_MS;
        mailbox.placement = self.directory.get(mailbox.id).map(|entry| entry.placement).unwrap_or_default();
        let is_owned = mailbox.placement.owner == self.node;
        let missing = mailbox.contents.head.rows.abs_diff(mailbox.contents.row_count());
        if missing > 0 {
            self.counters.records_damaged += missing;
            if is_owned && mailbox.placement.copy.is_none() {
                mailbox.work.is_changed = mailbox.is_whole();
            } else {
                // The other node's contents will replace these.
                mailbox.contents.head.revision = Revision::default();
            }
        }
        if !is_owned {
            return;
        }
        mailbox.work.announcement = self.gossip.last();
        mailbox.work.due = mailbox.contents.targets().collect();
        if let Some(holder) = mailbox.contents.head.holder.filter(|holder| holder.node == self.node)
            && !self.connections.contains_key(&(holder.shard, holder.connection))
        {
            let address = Address::stored(holder.shard, holder.epoch);
            mailbox.work.line = Some(Line::new(self.now, address, holder.connection));
            self.connections.insert((holder.shard, holder.connection), mailbox.id);
        }
    }
}

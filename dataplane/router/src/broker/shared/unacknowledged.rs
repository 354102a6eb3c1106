//! Copies of the messages that members have yet to acknowledge, for the others if a connection ends.
//!
//! A member with many of them is busy, which all shards learn from its route. The inbox keeps the messages of
//! persistent sessions itself, and [reports](Broker::set_backlog) when they are many.

use crate::broker::shared::{Offer, Shared};
use crate::broker::{Broker, Table};
use crate::context::{Clients, Context};
use crate::mesh::Address;
use crate::values::delivery::Qos;
use crate::values::{Published, RealmIndex};
use identity::Slot;
use model::inbox::Body;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Unacknowledged {
    /// By slot and token; tokens rise.
    copies: BTreeMap<(Slot, u64), Kept>,
    bytes: usize,
}

#[derive(Debug)]
struct Kept {
    realm: RealmIndex,
    address: Address,
    /// As the member gets it.
    qos: Qos,
    body: Body,
}

impl Kept {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.body.0.len()
    }
}

impl Unacknowledged {
    pub fn count(&self) -> usize {
        self.copies.len()
    }

    fn remove(&mut self, key: (Slot, u64)) -> Option<Kept> {
        self.copies.remove(&key).inspect(|kept| self.bytes -= kept.bytes())
    }
}

impl Shared {
    /// Keeps a message for the member of a topic. Returns its token, or 0 at QoS 0 and beyond the bound.
    pub(super) fn keep_copy(
        &mut self,
        cx: &mut Context<impl Clients>,
        table: &Table,
        (slot, index): (Slot, u32),
        offer: &Offer<'_>,
        qos: Qos,
    ) -> u64 {
        // Members that do not acknowledge leave half of the room to the others.
        let is_busy = self.members.get(&index).is_some_and(|it| it.member.is_busy);
        if qos == Qos::Zero || self.unacknowledged.bytes > cx.env.kept_bytes_max() >> u8::from(is_busy) {
            return 0;
        }
        let (token, mut buffer) = (cx.env.token(), cx.env.pool.buffer());
        let body = offer.published.to_body(&mut buffer);
        let kept = Kept { realm: offer.realm, address: offer.address, qos, body };
        cx.env.pool.put_back(buffer);
        self.weigh_member(cx, table, index, kept.bytes() as isize);
        self.unacknowledged.bytes += kept.bytes();
        self.unacknowledged.copies.insert((slot, token), kept);
        token
    }

    /// A member is busy from half a queue of unacknowledged bytes on, until it is down to a quarter.
    fn weigh_member(&mut self, cx: &mut Context<impl Clients>, table: &Table, index: u32, change: isize) {
        let Some(membership) = self.members.get_mut(&index) else { return };
        let (bytes, was_busy) = (&mut membership.unacknowledged_bytes, membership.has_many_copies);
        *bytes = bytes.saturating_add_signed(change);
        let is_busy = *bytes > cx.env.config.slow_receiver.queue_max as usize / if was_busy { 4 } else { 2 };
        if is_busy != was_busy {
            membership.has_many_copies = is_busy;
            self.update_busy(cx, table, index);
        }
    }
}

impl Broker {
    /// Drops the copy of a message that a client has acknowledged or refused, or that has expired.
    pub fn drop_copy(&mut self, cx: &mut Context<impl Clients>, slot: Slot, token: u64) {
        if let Some(kept) = self.shared.unacknowledged.remove((slot, token))
            && let Some(index) = self.table.index_of(kept.realm, kept.address.member)
        {
            self.shared.weigh_member(cx, &self.table, index, -(kept.bytes() as isize));
        }
    }

    /// Gives the messages of a client whose connection ends to the other members, in order. `sent` has the
    /// tokens of those that it may have received, which at QoS 2 nobody else may get.
    pub fn hand_on(&mut self, cx: &mut Context<impl Clients>, slot: Slot, sent: &BTreeSet<u64>) {
        self.shared.retire_members(cx, &self.table, slot);
        while let Some((&key, _)) =
            self.shared.unacknowledged.copies.range((slot, 0)..=(slot, u64::MAX)).next()
            && let Some(Kept { realm, address, qos, body }) = self.shared.unacknowledged.remove(key)
        {
            if let Some(published) =
                Published::from_body(&body).filter(|_| qos == Qos::One || !sent.contains(&key.1))
            {
                // A WAMP publication has QoS 1 by this flag alone.
                let published = &Published { is_acknowledged: true, ..published };
                let address = Address { tries: 0, was_denied: false, ..address };
                self.shared.pass_on(cx, &self.table, Offer { realm, slot: Slot::NONE, address, published });
            }
        }
    }
}

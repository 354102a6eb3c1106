//! Has moving sessions wait for all deposits that are in transit to their old or their new partition.
//!
//! ```text
//! all gateways flush ─▶ the outboxes of the realm's partitions drain ─▶ the sessions proceed
//! ```
//! None of this is stored. The gateway of a new leader begins the wait again.

use crate::command::Command;
use crate::event::Tell;
use crate::gateway::Gateway;
use crate::gateway::attachments::Stage;
use crate::gateway::routes::Place;
use crate::state::{Leaver, Partition, TRANSIT_WAIT_MAX};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use tracing::warn;

#[derive(Default)]
pub struct Waits {
    /// By the partition that the sessions leave.
    waits: BTreeMap<Place, Wait>,
    ticket_last: u64,
}

struct Wait {
    ticket: u64,
    /// The number of the attachment in which it began.
    attachment: u32,
    leavers: Vec<Leaver>,
    /// The partitions whose outboxes have yet to drain. None: the gateways have yet to flush.
    outboxes: Option<BTreeSet<Place>>,
    until: Instant,
}

impl Gateway {
    /// Goes on with the wait of a partition, or else begins one for these sessions.
    pub(super) fn tend_wait(&mut self, source: Place, leavers: Vec<Leaver>) {
        let (now, attachment) = (self.now(), self.attachments[source].attachments);
        let wait = self.waits.waits.remove(&source).filter(|wait| wait.attachment == attachment);
        let Some(wait) = wait else {
            if !leavers.is_empty() {
                self.waits.ticket_last += 1;
                let (ticket, until) = (self.waits.ticket_last, now + TRANSIT_WAIT_MAX);
                self.waits.waits.insert(source, Wait { ticket, attachment, leavers, outboxes: None, until });
                self.tell(source, &Tell::FlushAll(ticket));
            }
            return;
        };
        if now < wait.until {
            return self.ask_outboxes(source, wait);
        }
        let (partition, remedy) = (self.attachments[source].id, "see `signalbox partition list`");
        warn!(
            %partition,
            "MQTT sessions move on without a node or partition that does not answer, so its last messages \
             may arrive twice or out of order; {remedy}"
        );
        if wait.outboxes.is_some() {
            return self.proceed(source, wait);
        }
        let nodes = self.partitions.machine(partition).map(Partition::unflushed).unwrap_or_default();
        self.attachments.send(&mut self.partitions, source, |_| Command::Unflushed(nodes));
        self.await_outboxes(source, wait);
    }

    pub(super) fn all_flushed(&mut self, source: Place, ticket: u64) {
        if self.waits.waits.get(&source).is_some_and(|wait| wait.ticket == ticket && wait.outboxes.is_none())
            && let Some(wait) = self.waits.waits.remove(&source)
        {
            self.await_outboxes(source, wait);
        }
    }

    pub(super) fn drained(&mut self, place: Place, ticket: u64) {
        let found = self.waits.waits.iter_mut().find(|(_, wait)| wait.ticket == ticket);
        let Some((&source, Wait { outboxes: Some(outboxes), .. })) = found else { return };
        outboxes.remove(&place);
        if outboxes.is_empty()
            && let Some(wait) = self.waits.waits.remove(&source)
        {
            self.proceed(source, wait);
        }
    }

    /// Publishers are in the realm of their subscribers.
    fn await_outboxes(&mut self, source: Place, wait: Wait) {
        self.follow_tenants();
        let (now, realms) = (self.now(), BTreeSet::from_iter(wait.leavers.iter().map(|it| it.realm)));
        let is_awaited = |place: &Place| {
            let it = &self.attachments[*place];
            (it.stage != Stage::Detached || now < it.detached_at + TRANSIT_WAIT_MAX)
                && realms.iter().any(|realm| self.may_have(it.id, *realm))
        };
        let outboxes = Some(self.attachments.places().filter(is_awaited).chain([source]).collect());
        self.ask_outboxes(source, Wait { outboxes, until: now + TRANSIT_WAIT_MAX, ..wait });
    }

    /// Asks again each time, because a partition may have a new leader.
    fn ask_outboxes(&mut self, source: Place, wait: Wait) {
        let heirs = BTreeSet::from_iter(wait.leavers.iter().map(|it| it.heir)).into_iter().collect();
        let tell = Tell::Drain { ticket: wait.ticket, source: self.attachments[source].id, heirs };
        for &place in wait.outboxes.iter().flatten() {
            if self.attachments[place].stage == Stage::Ready {
                self.tell(place, &tell);
            }
        }
        self.waits.waits.insert(source, wait);
    }

    fn proceed(&mut self, source: Place, wait: Wait) {
        for Leaver { key, stage, .. } in wait.leavers {
            self.attachments.send(&mut self.partitions, source, |_| Command::Proceed { key, from: stage });
        }
    }
}

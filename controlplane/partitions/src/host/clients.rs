//! This node as a client: it stays attached to the leader of each partition.

use crate::host::Partitions;
use crate::ids::PartitionId;
use crate::machine::{Batch, Machine};
use crate::values::{Event, Order};
use crate::wire::{Down, Note, Up};
use base::ids::NodeId;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Clients {
    /// Leaders may have changed.
    pub is_stale: bool,
    retry_at: Option<Instant>,
    clients: BTreeMap<PartitionId, Client>,
    number_last: u64,
    /// Each with the number of its attachment.
    events: VecDeque<(PartitionId, u64, Event)>,
}

/// With the leader that is to get it.
type Receipt = (NodeId, Note);

struct Client {
    leader: NodeId,
    /// Generation and term.
    reign: (u64, Option<u64>),
    number: u64,
    stage: Stage,
    consumed_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Asked,
    Attached,
    /// The user has taken [`Event::Attached`], so its batches are meant for this attachment.
    InUse,
}

impl Clients {
    pub fn detach_from(&mut self, node: NodeId) {
        let led = self.clients.iter().filter(|(_, client)| client.leader == node);
        let led: Vec<_> = led.map(|(id, _)| *id).collect();
        self.is_stale |= !led.is_empty();
        led.into_iter().for_each(|id| self.detach(id));
    }

    fn detach(&mut self, id: PartitionId) {
        if let Some(client) = self.clients.remove(&id).filter(|client| client.stage != Stage::Asked) {
            self.events.push_back((id, client.number, Event::Detached));
        }
    }

    pub fn down(&mut self, now: Instant, id: PartitionId, (node, number): (NodeId, u64), down: Down) {
        let Some(client) = self.clients.get_mut(&id).filter(|it| (it.leader, it.number) == (node, number))
        else {
            return;
        };
        match down {
            Down::Attached => {
                client.stage = Stage::Attached;
                self.events.push_back((id, number, Event::Attached));
            }
            Down::Event(bytes) => self.events.push_back((id, number, Event::Message(bytes.0))),
            Down::Detached => {
                self.detach(id);
                self.retry_at.get_or_insert(now + RETRY_PAUSE);
            }
        }
    }

    /// The next event, and a receipt for its leader if one is due.
    pub fn poll(&mut self) -> Option<(PartitionId, Event, Option<Receipt>)> {
        let (id, number, event) = self.events.pop_front()?;
        let mut receipt = None;
        match (&event, self.clients.get_mut(&id).filter(|client| client.number == number)) {
            (Event::Attached, Some(client)) => client.stage = Stage::InUse,
            (Event::Message(bytes), Some(client)) => {
                client.consumed_bytes += bytes.len();
                if client.consumed_bytes >= RECEIPT_BYTES {
                    let consumed = Up::Consumed(std::mem::take(&mut client.consumed_bytes));
                    receipt = Some((client.leader, Note::Up(number, consumed)));
                }
            }
            _ => {}
        }
        Some((id, event, receipt))
    }

    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.retry_at
    }
}

impl<M: Machine> Partitions<M> {
    pub(super) fn attach_clients(&mut self) {
        let is_retry_due = self.clients.retry_at.take_if(|at| *at <= self.shared.now).is_some();
        if !std::mem::take(&mut self.clients.is_stale) && !is_retry_due {
            return;
        }
        for id in self.partition_ids() {
            let leader =
                self.shared.peers.leader(id).map(|(node, it)| (node, (it.placement.generation, it.leads)));
            if leader == self.clients.clients.get(&id).map(|client| (client.leader, client.reign)) {
                continue;
            }
            self.clients.detach(id);
            let Some((leader, reign)) = leader else { continue };
            self.clients.number_last += 1;
            let number = self.clients.number_last;
            self.clients
                .clients
                .insert(id, Client { leader, reign, number, stage: Stage::Asked, consumed_bytes: 0 });
            self.post(leader, id, Note::Up(number, Up::Attach));
        }
    }

    /// Empties the batch. It is dropped if the attachment has ended, which [`Event::Detached`] then says.
    pub fn propose(&mut self, id: PartitionId, batch: &mut Batch) {
        self.send_up(id, Up::Propose(batch.take_entry().into()));
    }

    /// For [`Machine::hear`]. It may overtake batches.
    pub fn tell(&mut self, id: PartitionId, message: Vec<u8>) {
        self.send_up(id, Up::Tell(message.into()));
    }

    fn send_up(&mut self, id: PartitionId, up: Up) {
        if let Some(client) = self.clients.clients.get(&id).filter(|client| client.stage == Stage::InUse) {
            self.post(client.leader, id, Note::Up(client.number, up));
        }
    }

    /// The outcome shows in the [view](Self::view). Repeat it until then, because a change of leader loses
    /// it. False: the partition has no leader.
    pub fn order(&mut self, id: PartitionId, order: Order) -> bool {
        let leader = self.shared.peers.leader(id).map(|(node, _)| node);
        leader.map(|node| self.post(node, id, Note::Order(order))).is_some()
    }
}

const RETRY_PAUSE: Duration = Duration::from_millis(50);
const RECEIPT_BYTES: usize = 128 << 10;
const _: () = assert!(RECEIPT_BYTES < crate::replica::WINDOW_BYTES);

//! The state and the duties of a replica while it leads: its clients, their proposals, and snapshots.

use crate::context::Context;
use crate::machine::{Machine, stamp};
use crate::replica::Replica;
use crate::replica::serving::Leader;
use crate::values::Order;
use crate::wire::{Down, Note, Offer, Up};
use base::ids::NodeId;
use consensus::engine::{Blob, Input, MemberId};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub struct Leadership {
    pub term: u64,
    /// The machine serves once this entry is applied. None: it serves.
    first_index: Option<u64>,
    pub tick_at: Option<Instant>,
    /// The last reply of each member.
    pub heard: BTreeMap<MemberId, Instant>,
    /// Members that fetch a snapshot, with the time of their last request.
    pub transfers: BTreeMap<MemberId, Instant>,
    pub attachments: BTreeMap<NodeId, Attachment>,
    /// Entries that the engine has not taken yet, with their clients. None: the machine has proposed it.
    pub queued: Vec<(Option<NodeId>, Blob)>,
    /// The index of the machine's last proposal.
    pub own_index: u64,
    pub orders: Vec<Order>,
}

pub struct Attachment {
    pub number: u64,
    /// It begins once this entry is applied, so the client sees no event of an earlier one. None: it has.
    pub barrier: Option<u64>,
    pub unconsumed_bytes: usize,
}

impl<M: Machine> Replica<M> {
    pub(super) fn follow_role(&mut self, cx: Context<'_>) {
        let position = self.engine.position();
        let term = (position.leader == Some(self.state.member)).then_some(position.hard.term);
        if term == self.leadership.as_ref().map(|leadership| leadership.term) {
            return;
        }
        for (node, attachment) in self.leadership.take().into_iter().flat_map(|it| it.attachments) {
            self.outbox.push((node, Note::Down(attachment.number, Down::Detached)));
        }
        self.state.machine.set_leading(false);
        self.elections_won += u64::from(term.is_some());
        (self.serve_at, self.has_news) = (None, true);
        (self.election_at, self.election_attempts) = (cx.now + cx.settings.election_timeout, 0);
        self.leadership = term.map(|term| Leadership {
            term,
            first_index: Some(position.last_index),
            tick_at: Some(cx.beat_at),
            heard: BTreeMap::new(),
            transfers: BTreeMap::new(),
            attachments: BTreeMap::new(),
            queued: Vec::new(),
            own_index: 0,
            orders: Vec::new(),
        });
    }

    pub(super) fn tick(&mut self, cx: Context<'_>) {
        let Some(leadership) = self.leadership.as_mut().filter(|it| it.tick_at <= Some(cx.now)) else {
            return;
        };
        leadership.tick_at = Some(cx.beat_at);
        self.engine.handle(Input::Tick);
        self.end_transfers(|asked| asked + TRANSFER_PATIENCE <= cx.now);
    }

    /// Takes a message of a client.
    pub fn up(&mut self, cx: Context<'_>, node: NodeId, number: u64, up: Up) {
        self.is_due = true;
        if matches!(up, Up::Attach) {
            self.detach(node);
            let barrier = Some(self.engine.position().last_index);
            let attachment = Attachment { number, barrier, unconsumed_bytes: 0 };
            self.leadership.as_mut().map(|leadership| leadership.attachments.insert(node, attachment));
        }
        let found = self.leadership.as_mut().and_then(|Leadership { attachments, queued, .. }| {
            Some((attachments.get_mut(&node).filter(|attachment| attachment.number == number)?, queued))
        });
        match (found, up) {
            (None, _) => self.outbox.push((node, Note::Down(number, Down::Detached))),
            (Some((attachment, _)), _) if attachment.barrier.is_some() => {}
            (Some(_), Up::Attach) => {}
            (Some((_, queued)), Up::Propose(entry)) => {
                queued
                    .extend(stamp(entry.0.into(), cx.wall_ms, node).map(|entry| (Some(node), entry.into())));
            }
            (Some(_), Up::Tell(message)) => self.state.machine.hear(node, &message.0),
            (Some((attachment, _)), Up::Consumed(bytes)) => {
                attachment.unconsumed_bytes = attachment.unconsumed_bytes.saturating_sub(bytes);
            }
        }
    }

    pub(super) fn detach(&mut self, node: NodeId) {
        let Some(leadership) = &mut self.leadership else { return };
        if leadership.attachments.remove(&node).is_some_and(|attachment| attachment.barrier.is_none()) {
            leadership.queued.retain(|(client, _)| *client != Some(node));
            self.state.machine.set_attached(node, false);
        }
    }

    pub fn order(&mut self, order: Order) {
        let is_new = |orders: &[Order]| orders.len() < ORDERS_MAX && orders.last() != Some(&order);
        if let Some(leadership) = self.leadership.as_mut().filter(|it| is_new(&it.orders)) {
            leadership.orders.push(order);
            self.is_due = true;
        }
    }

    pub(super) fn lead(&mut self, cx: Context<'_>, facts: &M::Facts) {
        let Some(leadership) = &mut self.leadership else { return };
        let (applied, machine) = (self.state.applied.index, &mut self.state.machine);
        if leadership.first_index.take_if(|index| *index <= applied).is_some() {
            machine.set_leading(true);
        }
        if leadership.first_index.is_none() && self.founding.is_none() {
            for (&node, attachment) in &mut leadership.attachments {
                if attachment.barrier.take_if(|index| *index <= applied).is_some() {
                    self.outbox.push((node, Note::Down(attachment.number, Down::Attached)));
                    machine.set_attached(node, true);
                }
            }
            let (engine, repairs, outbox) = (&self.engine, &mut self.repairs, &mut self.outbox);
            let mut leader = Leader { cx, id: self.id, applied, leadership, engine, repairs, outbox };
            self.serve_at = machine.serve(facts, &mut leader);
        }
        let entries: Vec<_> = leadership.queued.iter().map(|(_, entry)| entry.clone()).collect();
        let taken =
            entries.into_iter().take_while(|entry| self.engine.append(vec![entry.clone()], false)).count();
        if leadership.queued.drain(..taken).filter(|(client, _)| client.is_none()).count() > 0 {
            leadership.own_index = self.engine.position().last_index;
        }
        self.tend_members(cx);
    }

    /// Sends the present state to a member that lacks entries which are no longer in memory.
    pub(super) fn offer_snapshot(&mut self, cx: Context<'_>, member: MemberId) {
        let node = self.state.placement.roster.member(member).map(|member| member.node);
        let node = node.filter(|node| cx.peers.is_fit(*node) && self.commands_left.is_none());
        let Some((node, leadership)) = node.zip(self.leadership.as_mut()) else {
            return self.engine.handle(Input::SnapshotEnded(member));
        };
        let mut state = Vec::new();
        self.state.machine.save(&mut state);
        let (from, last, placement) = (self.state.member, self.state.applied, self.state.placement.clone());
        let offer = Offer { from, term: leadership.term, last, placement, state: state.into() };
        self.outbox.push((node, Note::Snapshot(Box::new(offer))));
        leadership.transfers.insert(member, cx.now);
    }

    /// Notes that a node fetches payloads. Returns whether they belong to a snapshot of this leader.
    pub fn keep_transfer(&mut self, now: Instant, node: NodeId) -> bool {
        let member = self.state.placement.roster.member_of(node).zip(self.leadership.as_mut());
        member.and_then(|(member, it)| it.transfers.get_mut(&member.id)).map(|asked| *asked = now).is_some()
    }

    pub(super) fn end_transfers(&mut self, ends: impl Fn(Instant) -> bool) {
        let Some(leadership) = &mut self.leadership else { return };
        leadership.transfers.retain(|&member, asked| {
            let goes_on = !ends(*asked);
            if !goes_on {
                self.engine.handle(Input::SnapshotEnded(member));
            }
            goes_on
        });
    }
}

const TRANSFER_PATIENCE: Duration = Duration::from_secs(3);
const ORDERS_MAX: usize = 16;

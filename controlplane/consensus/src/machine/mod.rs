//! [`Consensus`], the composition that runs on every node, inside the Raft group or outside.

mod member_state;
mod operations;
mod routing;
mod view;

use crate::bootstrap::Bootstrap;
use crate::context::Context;
use crate::disk::{Disk, Found};
use crate::peers::Peers;
use crate::replica::{Defect, Replica};
use crate::requests::{Asker, Requests};
use crate::status::Counters;
use crate::values::{Output, Read, Settings, StateMachine, Stored};
use crate::wire::{Ask, Blob, Body, Frame, Mark, Order, Proposal, decode};
use base::ids::NodeId;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::VecDeque;
use std::time::Instant;

/// Inputs only take note; [`Self::poll`] does the work. So inputs given together share frames and flushes.
pub struct Consensus<M> {
    machine: M,
    empty_state: Blob,
    context: Context,
    bootstrap: Bootstrap,
    replica: Option<Replica>,
    requests: Requests,
    member_state: member_state::MemberState,
    routing: routing::Routing,
    has_work: bool,
}

impl<M: StateMachine> Consensus<M> {
    /// `seed` must differ at each start, and `machine` must be empty.
    pub fn new(
        now: Instant,
        node: NodeId,
        settings: Settings,
        seed: u64,
        stored: Stored,
        machine: M,
    ) -> Self {
        let mut random = SmallRng::seed_from_u64(
            node.0.iter().fold(seed, |sum, byte| sum.wrapping_mul(257) ^ u64::from(*byte)),
        );
        let [life, member] = [(); 2].map(|()| random.random_range(1..=u64::MAX));
        let (disk, found) = Disk::load(&stored, member);
        let (peers, counters, outputs) = (Peers::default(), Counters::default(), VecDeque::new());
        let mut this = Self {
            empty_state: machine.snapshot().into(),
            machine,
            member_state: member_state::MemberState::new(disk.flushed()),
            context: Context {
                now,
                node,
                life,
                settings,
                is_stopping: false,
                random,
                disk,
                peers,
                counters,
                outputs,
            },
            bootstrap: Bootstrap::default(),
            replica: None,
            requests: Requests::default(),
            routing: routing::Routing::default(),
            has_work: true,
        };
        match found {
            Found::Nothing => {}
            Found::Log(snapshot, entries) if this.machine.restore(&snapshot.state.0).is_ok() => {
                this.replica = Some(Replica::new(&mut this.context, snapshot, entries));
            }
            Found::Log(..) | Found::Damage => this.discard(Defect::Damaged),
        }
        this
    }

    /// Sets the nodes that membership lists as alive or suspect.
    pub fn members(&mut self, now: Instant, alive: &[NodeId]) {
        self.wake(now);
        let (own, roster) = (self.context.node, self.roster().clone());
        self.context.peers.set_alive(alive.iter().copied().filter(|node| *node != own), &roster);
    }

    pub fn link_up(&mut self, now: Instant, node: NodeId) {
        self.wake(now);
        if node != self.context.node {
            self.context.peers.set_linked(node, true);
        }
    }

    pub fn link_down(&mut self, now: Instant, node: NodeId) {
        self.wake(now);
        if self.context.peers.is_linked(node) {
            self.context.peers.set_linked(node, false);
            self.replica.iter_mut().for_each(|replica| replica.doubt(&mut self.context, node));
        }
    }

    pub fn frame(&mut self, now: Instant, from: NodeId, bytes: &[u8]) {
        self.wake(now);
        match decode(bytes).filter(|_| from != self.context.node) {
            Some(Frame { mark, body: Body::Hello(greeting, report), .. }) => {
                self.hello(from, mark, &greeting, *report)
            }
            Some(Frame { raft_group, mark, body })
                if raft_group.is_some() && raft_group == self.context.raft_group() =>
            {
                self.receive(from, mark, body);
            }
            _ => self.context.counters.frames_refused += 1,
        }
    }

    fn receive(&mut self, from: NodeId, mark: Mark, body: Body) {
        match body {
            Body::Raft(message) => {
                self.context.peers.witness(from, mark);
                if let Some((replica, context)) = self.addressed(from, message.to)
                    && let Err(defect) = replica.message(context, mark.member, message)
                {
                    self.discard(defect);
                }
            }
            Body::Piece(piece) => {
                if let Some((replica, context)) = self.addressed(from, piece.to) {
                    replica.piece(context, from, mark.member, &piece);
                }
            }
            Body::PieceTaken { index, bytes } => {
                if let Some(leadership) = self.replica.as_mut().and_then(Replica::leadership) {
                    leadership.piece_taken(&mut self.context, mark.member, index, bytes);
                }
            }
            request => self.serve(from, request),
        }
    }

    /// Applies `command` at most once. One [`Output::Done`] follows within the request time-out.
    pub fn propose(&mut self, now: Instant, id: u64, command: Vec<u8>) {
        self.wake(now);
        let key = self.requests.next_key(&self.context);
        let proposal = Proposal { key, floor: 0, era: 0, command: command.into() };
        self.requests.add(&mut self.context, key, Asker::Local(id), Ask::Command(proposal));
    }

    pub fn read(&mut self, now: Instant, id: u64, query: Vec<u8>, read: Read) {
        self.wake(now);
        let key = self.requests.next_key(&self.context);
        self.requests.add(&mut self.context, key, Asker::Local(id), Ask::Query(query.into(), read));
    }

    /// Prepares a shutdown: hands leadership over, and stands in no further election.
    pub fn stop(&mut self, now: Instant) {
        self.wake(now);
        self.context.is_stopping = true;
        let order = Order::Succeed { term: self.term(), heir: None };
        if self.replica.as_mut().is_some_and(|replica| replica.obey(&mut self.context, order).is_err()) {
            // Nobody can take over, so there is nothing to wait for.
            let own = self.context.node;
            self.replica.iter_mut().for_each(|replica| replica.doubt(&mut self.context, own));
        }
    }

    /// Reports the end of an [`Output::Write`]. A failed one comes again under a new number.
    pub fn written(&mut self, now: Instant, number: u64, is_flushed: bool) {
        self.wake(now);
        self.context.counters.writes += u64::from(is_flushed);
        self.context.counters.write_failures += u64::from(!is_flushed);
        self.context.disk.written(now, number, is_flushed);
    }

    pub fn timeout(&mut self, now: Instant) {
        self.wake(now);
        self.context.disk.timeout(now);
        self.context.peers.timeout(now);
        self.replica.iter_mut().for_each(|replica| replica.timeout(&mut self.context));
        if self.requests.timeout(&mut self.context) {
            self.routing.doubt_contact(&self.context);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let Context { disk, peers, .. } = &self.context;
        let replica = self.replica.as_ref().map(Replica::deadline);
        let all =
            [disk.deadline(), peers.deadline(), self.bootstrap.deadline(), self.requests.deadline(), replica];
        all.into_iter().flatten().min()
    }

    pub fn poll(&mut self) -> Option<Output> {
        if self.context.outputs.is_empty() && std::mem::take(&mut self.has_work) {
            self.work();
        }
        self.context.outputs.pop_front()
    }

    pub fn settings(&self) -> &Settings {
        &self.context.settings
    }

    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// For taking effects that `apply` has noted. The replicated state must stay as it is.
    pub fn machine_mut(&mut self) -> &mut M {
        &mut self.machine
    }

    fn wake(&mut self, now: Instant) {
        self.context.now = self.context.now.max(now);
        self.has_work = true;
    }

    fn work(&mut self) {
        self.try_bootstrap();
        self.advance_replica();
        self.find_route();
        self.finish_orders();
        self.dispatch();
        self.advance_replica();
        self.send_hellos();
        let Context { now, disk, settings, outputs, .. } = &mut self.context;
        if let Some(write) = disk.poll(*now, settings.election_timeout * HANGING_TIMEOUTS) {
            outputs.push_front(Output::Write(write));
        }
    }

    fn advance_replica(&mut self) {
        let Some(replica) = &mut self.replica else { return };
        if let Err(defect) = replica.advance(&mut self.context, &mut self.machine, &mut self.requests) {
            self.discard(defect);
        } else if self.has_replica() && self.roster().member(self.context.member_id()).is_none() {
            self.leave();
        }
    }
}

/// Election time-outs after which a write counts as hanging.
const HANGING_TIMEOUTS: u32 = 2;

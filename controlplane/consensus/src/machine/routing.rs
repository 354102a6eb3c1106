//! The path of a request: from a client to its contact in the Raft group, and from a member to the leader.

use crate::context::Context;
use crate::machine::Consensus;
use crate::replica::Replica;
use crate::requests::Asker;
use crate::values::{Failure, Output, PIECE_BYTES, Read, StateMachine};
use crate::wire::{Ask, Body, Proposal, Report};
use base::ids::NodeId;
use std::mem::take;
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Routing {
    /// The member that serves this node while it cannot serve itself.
    pub contact: Option<NodeId>,
    pub last_election: Option<Duration>,
    /// The revision of the peers at which the contact was chosen.
    revision: Option<u64>,
    /// Since when requests are overdue with no answer from the contact.
    overdue_since: Option<Instant>,
    is_contact_silent: bool,
    next_hop: Option<NodeId>,
    announced: (Option<NodeId>, u64),
    led_term: u64,
    leaderless_since: Option<Instant>,
}

impl Routing {
    pub fn doubt_contact(&mut self, context: &Context) {
        let since = *self.overdue_since.get_or_insert(context.now);
        self.is_contact_silent = context.now >= since + context.settings.election_timeout / 2;
    }

    /// Keeps the contact while it answers and is as well informed as any. Clients spread over the followers.
    fn choose_contact(&mut self, context: &Context) {
        let (revision, is_silent) = (context.peers.revision(), take(&mut self.is_contact_silent));
        if self.revision.replace(revision) == Some(revision) && !is_silent {
            return;
        }
        let rank = |Report { standing, .. }: &Report| {
            let leads = standing.leader == Some(standing.member);
            (!standing.is_disk_failing, standing.leader.is_some(), standing.term, !leads)
        };
        let best = context.replicas().map(|(_, report)| rank(report)).max();
        let newest = context.replicas().map(|(_, report)| &report.roster).max_by_key(|roster| roster.index);
        let is_in_roster =
            |report: &Report| newest.is_some_and(|roster| roster.member(report.standing.member).is_some());
        let fit = context.replicas().filter(|(_, report)| Some(rank(report)) == best && is_in_roster(report));
        let fit: Vec<_> = fit.map(|(node, _)| node).collect();
        let present = fit.iter().position(|node| Some(*node) == self.contact);
        let at = present.map_or(context.life as usize, |at| at + usize::from(is_silent));
        self.contact = at.checked_rem(fit.len()).map(|at| fit[at]);
    }
}

impl<M: StateMachine> Consensus<M> {
    pub(super) fn serves_itself(&self) -> bool {
        self.has_replica() && !self.context.disk.is_failing()
    }

    pub(super) fn find_route(&mut self) {
        if self.serves_itself() {
            (self.routing.contact, self.routing.revision) = (None, None);
        } else {
            self.routing.choose_contact(&self.context);
        }
        let (leader, term, now) = (self.leader(), self.term(), self.context.now);
        let routing = &mut self.routing;
        let next_hop = routing.contact.or(leader);
        if (next_hop, (leader, term)) != (routing.next_hop, routing.announced) {
            (routing.next_hop, routing.overdue_since) = (next_hop, None);
            self.requests.repeat_all();
        }
        if (leader, term) == routing.announced {
            return;
        }
        routing.announced = (leader, term);
        self.context.outputs.push_back(Output::Leader { leader, term });
        if leader.is_none() {
            routing.leaderless_since.get_or_insert(now);
            return;
        }
        let waited = routing.leaderless_since.take().map(|since| now - since);
        if term > routing.led_term {
            (routing.led_term, routing.last_election) = (term, waited.or(routing.last_election));
            self.context.counters.leader_changes += 1;
        }
    }

    pub(super) fn dispatch(&mut self) {
        let (leader, contact) = (self.leader(), self.routing.contact);
        let own_era = self.state().map(|state| state.ledger_era());
        let Some(era) = self.contact_report().map(|report| report.standing.ledger_era).or(own_era) else {
            return;
        };
        let (mut proposals, mut reads) = (vec![], vec![]);
        for (key, ask) in self.requests.take_due(&self.context, leader.is_some(), era) {
            match (ask, contact) {
                (ask @ Ask::Order(_), _) => self.deliver(leader, Body::Ask(key, ask)),
                (ask, Some(_)) => self.deliver(contact, Body::Ask(key, ask)),
                (Ask::Command(proposal), None) => proposals.push(proposal),
                (Ask::Query(_, Read::Linearizable), None) => reads.push(key),
                (Ask::Query(query, Read::Local), None) => {
                    self.requests.finish(&mut self.context, key, Ok(self.machine.query(&query.0).into()));
                }
            }
        }
        batches(proposals).into_iter().for_each(|batch| self.deliver(leader, Body::Propose(batch)));
        if !reads.is_empty() {
            let batch = self.requests.batch_reads(&self.context, reads);
            self.deliver(leader, Body::Confirm(batch));
        }
    }

    fn deliver(&mut self, to: Option<NodeId>, body: Body) {
        let Some(to) = to else { return };
        if to == self.context.node {
            return self.serve(to, body);
        }
        self.context.counters.requests_forwarded += match &body {
            Body::Propose(batch) => batch.len() as u64,
            Body::Answer(..) => 0,
            _ => 1,
        };
        self.context.send(to, body);
    }

    /// Handles a request or its answer. One that came to the wrong node is dropped; its origin repeats it.
    pub(super) fn serve(&mut self, from: NodeId, body: Body) {
        let (life, serves) = (self.context.life, self.serves_itself());
        match (body, self.replica.as_mut().and_then(Replica::leadership)) {
            (Body::Propose(batch), Some(leadership)) => {
                batch.into_iter().for_each(|one| leadership.propose(one))
            }
            (Body::Confirm(batch), Some(leadership)) => leadership.confirm(from, batch),
            (Body::Confirmed(batch, index), _) if batch.life == life => {
                self.requests.confirm(batch.number, index)
            }
            (Body::Ask(key, Ask::Order(order)), _) => {
                if let Some(Err(reason)) =
                    self.replica.as_mut().map(|replica| replica.obey(&mut self.context, order))
                {
                    self.deliver(Some(from), Body::Answer(key, Err(Failure::Refused(reason.to_owned()))));
                }
            }
            (Body::Ask(key, ask), _) if serves && key.life != life => {
                self.requests.add(&mut self.context, key, Asker::Node(from), ask);
            }
            (Body::Answer(key, result), _) => {
                self.routing.overdue_since = None;
                self.requests.finish(&mut self.context, key, result);
            }
            _ => {}
        }
    }
}

/// Splits proposals into frames.
fn batches(proposals: Vec<Proposal>) -> Vec<Vec<Proposal>> {
    let (mut batches, mut bytes) = (Vec::<Vec<Proposal>>::new(), 0);
    for proposal in proposals {
        let size = size_of::<Proposal>() + proposal.command.0.len();
        bytes += size;
        match batches.last_mut() {
            Some(batch) if bytes <= PIECE_BYTES => batch.push(proposal),
            _ => {
                batches.push(vec![proposal]);
                bytes = size;
            }
        }
    }
    batches
}

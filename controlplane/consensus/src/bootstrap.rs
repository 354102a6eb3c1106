//! Forms the first Raft group.
//!
//! The founding node with the lowest id opens an attempt once every node in sight has reported and none knows
//! a Raft group. It needs the stored pledge of every other founding node, and only it can release a pledge.
//! So two groups that share a node never both succeed.

use crate::context::Context;
use crate::reconciler::{Candidate, choose};
use crate::roster::{RaftMember, Roster};
use crate::wire::Pledge;
use std::time::Instant;

#[derive(Default)]
pub struct Bootstrap {
    founders: Vec<Candidate>,
    stable_at: Option<Instant>,
}

impl Bootstrap {
    /// Makes and releases pledges. Returns the first roster when this node is to found the Raft group.
    pub fn advance(&mut self, context: &mut Context) -> Option<Roster> {
        let founders = founders(context).unwrap_or_default();
        if founders != self.founders {
            self.stable_at = Some(context.now + context.settings.bootstrap_window);
            self.founders = founders;
        }
        self.stable_at.take_if(|at| *at <= context.now);
        let pledge = self.pledge(context);
        if pledge != context.disk.header().pledge {
            context.disk.change().pledge = pledge;
        }
        pledge.filter(|pledge| pledge.founder == context.node)?;
        let has_pledged = |other: &Candidate| {
            context.peers.report(other.node).is_some_and(|report| report.standing.pledge == pledge)
        };
        self.founders.iter().skip(1).all(has_pledged).then(|| {
            let chosen = choose(&self.founders, &Roster::default(), context.member_id(), &context.settings);
            // The founder needs a replica to distribute the roster, even if it is not chosen.
            let own = RaftMember { id: context.member_id(), node: context.node, is_voter: false };
            let first = Roster { index: FIRST_INDEX, members: vec![own], barred: vec![] };
            chosen.into_iter().fold(first, |roster, member| roster.with(member))
        })
    }

    fn pledge(&self, context: &mut Context) -> Option<Pledge> {
        let held = context.disk.header().pledge;
        if let Some(pledge) = held.filter(|pledge| pledge.founder != context.node) {
            let report = context.peers.get(pledge.founder).and_then(|peer| peer.current());
            if report.is_none_or(|report| report.standing.pledge == held) {
                return held;
            }
        }
        let founder = self.founders.first()?.node;
        if founder != context.node {
            return context.peers.report(founder)?.standing.pledge.filter(|pledge| pledge.founder == founder);
        }
        let own = held.filter(|pledge| pledge.founder == founder);
        self.stable_at
            .is_none()
            .then(|| own.unwrap_or_else(|| Pledge { founder, attempt: context.draw_id() }))
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.stable_at
    }
}

/// Tells operators why no Raft group has formed.
pub fn obstacle(context: &Context) -> Option<String> {
    match context.disk.header().pledge {
        Some(Pledge { founder, .. }) if founder != context.node => {
            Some(format!("waiting for node {founder}, which began to form the core"))
        }
        _ => founders(context).err(),
    }
}

/// The nodes that would form the Raft group, by id.
fn founders(context: &Context) -> Result<Vec<Candidate>, String> {
    let expected = context.settings.bootstrap_expect;
    if expected == 0 || !context.settings.eligible {
        return Err("waiting for other nodes to form the core".to_owned());
    }
    let mut founders =
        vec![Candidate { node: context.node, member: context.member_id(), profile: context.profile() }];
    for (node, peer) in context.peers.iter() {
        let report = match peer.report.as_ref().filter(|_| peer.is_linked) {
            Some(report) => report,
            None if peer.is_alive => {
                return Err(format!("waiting for node {node} to tell whether it knows a core"));
            }
            None => continue,
        };
        let theirs = report.profile.bootstrap_expect;
        if theirs == 0 || !report.profile.is_eligible {
            continue;
        }
        if theirs != expected {
            return Err(format!("bootstrap_expect is {expected} here and {theirs} on node {node}"));
        }
        founders.push(Candidate { node, member: report.standing.member, profile: report.profile.clone() });
    }
    if founders.len() < expected {
        return Err(format!("{} of the {expected} nodes of bootstrap_expect are there", founders.len()));
    }
    founders.sort_by_key(|founder| founder.node);
    Ok(founders)
}

/// The index of the empty state that a new Raft group starts from.
pub const FIRST_INDEX: u64 = 1;

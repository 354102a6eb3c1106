//! This node's part in strong registrations.
//!
//! A node that sees a reservation refuses weaker registrations of the name, so its vote stays true.

use crate::backlog::Backlog;
use crate::context::Context;
use crate::names::directory::Directory;
use crate::names::table::{NameCommand, Verdict, Vote};
use crate::names::values::NameId;
use crate::state::Command;
use model::names::Scope;

#[derive(Default)]
pub struct Voter {
    pub votes: Backlog<Vote>,
    /// The term in which this leader has compared all reservations with the members.
    checked_in: Option<u64>,
}

impl Voter {
    /// Votes if the name is reserved and waits for this node.
    pub fn consider(&mut self, cx: &Context, directory: &Directory, id: &NameId) {
        let table = &cx.state.names;
        let Some(token) = table.reserved(id) else { return };
        self.check_members();
        if !cx.is_synced || !table.awaits(token, cx.node) {
            return;
        }
        let applicant = table.entries()[id].holder.as_ref();
        let rejection = [Scope::Eventual, Scope::Local].into_iter().find_map(|scope| {
            let other = directory.holder(scope, id).filter(|holder| Some(*holder) != applicant)?;
            Some(Verdict::Reject { scope, session: other.session })
        });
        self.votes.add(Vote { token, node: cx.node, verdict: rejection.unwrap_or(Verdict::Accept) });
    }

    pub fn check_members(&mut self) {
        self.checked_in = None;
    }

    pub fn flush(&mut self, cx: &mut Context) {
        if let Some(term) = cx.leading
            && self.checked_in.replace(term) != Some(term)
        {
            let has_left = |node| node != cx.node && !cx.alive.contains(&node);
            for (token, node) in cx.state.names.missing().filter(|(_, node)| has_left(*node)) {
                self.votes.add(Vote { token, node, verdict: Verdict::Left { term } });
            }
        }
        if let Some(votes) = self.votes.batch(cx.now) {
            cx.propose(VOTES, Command::Name(NameCommand::Votes(votes)));
        }
    }
}

/// The tag of votes. Other proposals have the id of their call.
pub const VOTES: u64 = u64::MAX;

//! Withdraws the guarded will of a client that has returned on another node, if its earlier node is dead. A
//! node that lives ends the earlier connection and publishes its will by itself.

use crate::command::Upkeep;
use crate::state::Partition;
use crate::state::leading::Turn;
use base::ids::NodeId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// By the key of the guard: its generation, and for how long its node may still turn out to be dead.
#[derive(Default)]
pub struct Returns(BTreeMap<u64, (u64, Option<Instant>)>);

impl Partition {
    pub(super) fn note_returned(&mut self, node: NodeId, keys: &[u64]) {
        for session in keys.iter().filter_map(|key| self.sessions.get(key)) {
            let holder = session.holder.as_ref().filter(|holder| holder.node != node);
            self.leading.returns.0.extend(holder.map(|holder| (session.key, (holder.generation, None))));
        }
    }

    pub(super) fn withdraw_wills(&mut self, turn: &mut Turn<'_, '_>) {
        let now = turn.leader.now();
        self.leading.returns.0.retain(|&key, (generation, until)| {
            let holder = self.sessions.get(&key).and_then(|session| session.holder.as_ref());
            match holder.filter(|holder| holder.generation == *generation) {
                Some(holder) if turn.leader.nodes_up().contains(&holder.node) => {
                    now < *until.get_or_insert(now + DOUBT_TIME)
                }
                Some(_) => !turn.propose(|_| Upkeep::Withdraw(key, *generation)),
                None => false,
            }
        });
    }
}

const DOUBT_TIME: Duration = Duration::from_secs(10);

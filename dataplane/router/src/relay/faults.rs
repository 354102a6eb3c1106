//! Connection failures of lanes and refused guests: logged, and kept for status reports.
//!
//! A node that restarts or has just died is unreachable for a moment. So the failure of a lane is logged
//! after [`FAULT_TIME`], and again every [`LOG_INTERVAL`] while it lasts.

use crate::env::ShardEnv;
use crate::env::text::shown;
use crate::relay::Relay;
use crate::relay::circuit::Role;
use identity::Slot;
use std::fmt;
use std::time::{Duration, Instant};

const FAULT_TIME: Duration = Duration::from_secs(3);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Fault {
    /// The reason for which the current attempt fails.
    current: Option<String>,
    /// The reason of the last failed attempt; empty while a circuit is open.
    pub last: String,
    logged_at: Option<Instant>,
}

impl Relay {
    /// Records why a circuit fails before it is open.
    #[cold]
    pub(crate) fn circuit_fault(&mut self, env: &mut ShardEnv, slot: Slot, reason: &dyn fmt::Display) {
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        let from = circuit.origin;
        match circuit.role {
            Role::Lane(at) => self.lane_fault(at, reason),
            Role::Guest => {
                if let Some(suppressed) = self.refusals.admit(env.now, 0) {
                    let untold = (suppressed > 0).then_some(suppressed);
                    let (from, reason) = (from.to_string(), shown(&reason.to_string()));
                    tracing::warn!(from, %reason, untold, "refused a relay connection");
                }
            }
        }
    }

    /// Records why a lane's attempt to connect fails. The first reason counts.
    pub(crate) fn lane_fault(&mut self, at: usize, reason: &dyn fmt::Display) {
        if let Some(Some(lane)) = self.lanes.get_mut(at)
            && lane.fault.current.is_none()
        {
            lane.fault.current = Some(shown(&reason.to_string()));
        }
    }

    /// Ends a failed attempt, with the recorded reason or else `otherwise`, and logs it if it is time.
    pub(crate) fn log_fault(&mut self, env: &mut ShardEnv, at: usize, otherwise: &str) {
        let (now, shard) = (env.now, env.me.0);
        let Some(Some(lane)) = self.lanes.get_mut(at) else { return };
        lane.fault.last = lane.fault.current.take().unwrap_or_else(|| otherwise.to_owned());
        // A node that is down is not expected to answer.
        let lasts = lane.is_used && now >= lane.down_since + FAULT_TIME;
        if lasts && lane.fault.logged_at.is_none_or(|logged_at| now >= logged_at + LOG_INTERVAL) {
            lane.fault.logged_at = Some(now);
            let node = env.nodes.get(lane.node).map(|node| node.id.to_string());
            let (address, reason) = (lane.address, &lane.fault.last);
            tracing::warn!(
                node, %address, shard, reason,
                "cannot connect to another node: calls and events do not reach it"
            );
        }
    }

    /// Resets the failures of a lane that is connected again.
    pub(crate) fn end_fault(&mut self, env: &mut ShardEnv, at: usize) {
        let Some(Some(lane)) = self.lanes.get_mut(at) else { return };
        if std::mem::take(&mut lane.fault).logged_at.is_some() {
            let node = env.nodes.get(lane.node).map(|node| node.id.to_string());
            tracing::info!(node, address = %lane.address, shard = env.me.0, "reconnected to another node");
        }
    }
}

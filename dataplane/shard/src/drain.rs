//! Drains a shard: ends its sessions slot by slot, while those not yet reached are served as usual.

use crate::conn::Phase;
use crate::conn::http_side::Http;
use crate::gateway::Gateway;
use crate::http::Transports;
use crate::mqtt::{self, WithMqtt};
use crate::resume::Resumption;
use crate::service::Sessions;
use crate::session::errors::Cause;
use identity::Slot;
use router::env::ShardEnv;
use router::env::timers::{TICK, Tick, ticks};
use router::sessions::SessionTable;
use std::time::Duration;

/// Estimated cost of checking a slot, and of ending the connection in it.
const LOOK_NS: usize = 300;
const END_NS: usize = 3_000;
/// Close code of a server that shuts down (RFC 6455, 7.4.1).
const GOING_AWAY: u16 = 1_001;

/// The drain in progress, if any.
#[derive(Debug, Default)]
pub(crate) struct Drain(Option<Progress>);

#[derive(Debug)]
struct Progress {
    /// Connections in lower slots have been notified.
    next: u32,
    /// The deadline for all clients to answer GOODBYE, including those notified late.
    until: Tick,
}

impl Drain {
    /// Whether some connections have not been notified yet.
    pub fn is_under_way(&self) -> bool {
        self.0.is_some()
    }

    /// Starts draining. New connections are refused from now on.
    pub fn begin(&mut self, env: &mut ShardEnv, wait: Duration) {
        if !std::mem::replace(&mut env.draining, true) {
            self.0 = Some(Progress { next: 0, until: env.tick + ticks(wait) });
        }
    }

    /// Notifies further connections that the node shuts down, within the turn's budget.
    pub fn go_on(
        &mut self,
        sessions: &mut Sessions<impl WithMqtt>,
        resumption: &mut Resumption,
        transports: &mut Transports,
        gateway: &mut Gateway,
    ) {
        let Some(Progress { mut next, until }) = self.0.take() else { return };
        while !sessions.router.cx.env.budget.is_spent() {
            let cx = &mut sessions.router.cx;
            if next as usize >= cx.clients.slots_len() {
                return;
            }
            let phase = cx.clients.find(Slot(next)).map(|conn| conn.phase);
            cx.env.budget.spend(if phase.is_some() { END_NS } else { LOOK_NS });
            if let Some(phase) = phase {
                end(sessions, resumption, transports, gateway, (Slot(next), phase), until);
            }
            next += 1;
        }
        self.0 = Some(Progress { next, until });
    }
}

fn end(
    sessions: &mut Sessions<impl WithMqtt>,
    resumption: &mut Resumption,
    transports: &mut Transports,
    gateway: &mut Gateway,
    (slot, phase): (Slot, Phase),
    until: Tick,
) {
    let left = TICK * until.saturating_sub(sessions.router.cx.env.tick).max(1);
    let conn = sessions.conn(slot);
    match phase {
        // Its host ends it after the current request.
        _ if conn.is_hosted() => {}
        Phase::Http if conn.http == Some(Http::Gateway) => gateway.drain(sessions, slot, left),
        Phase::Login | Phase::Open if conn.mqtt.is_some() => {
            mqtt::ending::redirect(sessions, slot);
            sessions.set_deadline(slot, left);
        }
        Phase::Open => {
            // Common clients never reconnect after GOODBYE, but do so when the connection just closes.
            if sessions.session(slot).strict {
                sessions.leave(slot, Cause::ShuttingDown, "the node is shutting down");
                if sessions.conn(slot).transport_kind().is_some() {
                    sessions.hang_up(slot, GOING_AWAY);
                }
            } else {
                sessions.hang_up(slot, GOING_AWAY);
            }
            sessions.set_deadline(slot, left);
        }
        // The session's own slot sends GOODBYE.
        Phase::Carrying if resumption.on(sessions).carries_own(slot) => {}
        Phase::Opening | Phase::Login | Phase::Resuming | Phase::Carrying | Phase::Echo => {
            resumption.on(sessions).hang_up(slot, GOING_AWAY);
        }
        Phase::Http => transports.on(sessions).drain_connection(slot, left),
        Phase::Leaving | Phase::Flushing | Phase::Lingering => {}
    }
}

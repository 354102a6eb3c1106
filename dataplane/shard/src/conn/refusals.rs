//! Logs and remembers clients that are refused before they have a session, and logs messages that are too
//! long.
//!
//! Anyone who can reach a port can cause these lines: they are rate-limited, and client text is escaped.

use crate::conn::conns::Conns;
use base::log_limiter::LogLimiter;
use codec::http::Problem;
use codec::transport::upgrade::UpgradeError;
use identity::{Origin, Slot};
use router::env::ShardEnv;
use router::env::text::{shorten, shown};
use router::sessions::{Claimed, Refusal};
use std::collections::VecDeque;
use std::fmt::Display;

/// Refusals that a shard remembers.
const RECENT_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Refusals {
    log_limiter: LogLimiter<2>,
    /// The latest first.
    pub(super) recent: VecDeque<Refusal>,
}

impl Refusals {
    /// `mqtt_id` is only logged: many clients choose a new one for each attempt.
    fn add(
        &mut self,
        env: &ShardEnv,
        client: Origin,
        claimed: Claimed,
        mqtt_id: Option<String>,
        reason: &dyn Display,
    ) {
        let reason = shown(&reason.to_string());
        if let Some(untold) = self.log_limiter.admit(env.now, 0) {
            let untold = Some(untold).filter(|untold| *untold > 0);
            let user = Some(shown(&claimed.authid)).filter(|user| !user.is_empty());
            tracing::info!(%client, user, client_id = mqtt_id, %reason, untold, "refused a client");
        }
        let number = self.recent.front().map_or(0, |last| last.number + 1);
        let is_same =
            |known: &Refusal| known.client == client && known.claimed == claimed && known.reason == reason;
        let earlier = self.recent.iter().position(is_same).and_then(|at| self.recent.remove(at));
        let times = earlier.map_or(1, |earlier| earlier.times + 1);
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front(Refusal { client, claimed, reason, times, at_ms: env.unix_ms(), number });
    }
}

impl Conns {
    /// Logs why a connection is about to be closed if it has no session yet, and ends its login.
    #[cold]
    pub(crate) fn refused(&mut self, env: &ShardEnv, slot: Slot, reason: &dyn Display) {
        let conn = self.at(slot);
        let claimed = conn.login.take().map(|login| login.claimed).unwrap_or_default();
        if conn.phase.is_login() {
            conn.served = false;
            self.refused_as(env, slot, claimed, reason);
        }
    }

    /// Logs the refusal of a connection with the names that it gave.
    #[cold]
    pub(crate) fn refused_as(&mut self, env: &ShardEnv, slot: Slot, claimed: Claimed, reason: &dyn Display) {
        let conn = self.at(slot);
        let (client, mqtt_id) = (conn.origin, conn.mqtt.as_ref().map(|mqtt| shown(&mqtt.client_id)));
        self.refusals.add(env, client, claimed, mqtt_id, reason);
    }

    /// Logs an HTTP request that was answered with an error, unless its client had been admitted: its
    /// transport has ended, is busy or has violated the protocol. A refused origin is logged with its name.
    #[cold]
    pub(crate) fn refused_request(&mut self, env: &ShardEnv, slot: Slot, problem: Problem) {
        if !matches!(problem, Problem::Origin | Problem::Transport | Problem::Busy | Problem::Violation) {
            let client = self.at(slot).origin;
            self.log_refusal(env, client, &problem);
        }
    }

    #[cold]
    pub(crate) fn refused_origin(&mut self, env: &ShardEnv, slot: Slot, origin: &str) {
        let client = self.at(slot).origin;
        self.log_refusal(env, client, &format_args!("{}: {}", UpgradeError::Origin, shorten(origin)));
    }

    #[cold]
    pub(crate) fn log_too_large(&mut self, env: &ShardEnv, slot: Slot, bytes_max: usize) {
        if let Some(untold) = self.refusals.log_limiter.admit(env.now, 1) {
            let (conn, untold) = (self.at(slot), Some(untold).filter(|untold| *untold > 0));
            let (client, session) = (conn.origin, conn.session.as_ref().map(|session| session.id));
            let reason = "it is longer than listener.message_max";
            tracing::info!(%client, session, bytes_max, reason, untold, "refused a message");
        }
    }

    #[cold]
    pub(crate) fn log_refusal(&mut self, env: &ShardEnv, client: Origin, reason: &dyn Display) {
        self.refusals.add(env, client, Claimed::default(), None, reason);
    }
}

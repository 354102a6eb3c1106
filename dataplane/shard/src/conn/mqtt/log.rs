//! Logs why the node ends a client's connection or refuses its topic. Before MQTT 5 the client cannot be
//! told.
//!
//! Clients can cause these lines, so they are rate-limited and client text is escaped. Each reason code has a
//! limit of its own: a flood of one kind hides no other.

use crate::conn::conns::Conns;
use base::log_limiter::LogLimiter;
use codec::mqtt::{Error, Reason};
use identity::Slot;
use router::env::ShardEnv;
use router::env::text::shown;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Log {
    /// By line and reason code.
    limiters: BTreeMap<(&'static str, u8), LogLimiter<1>>,
}

#[cold]
pub(crate) fn end(conns: &mut Conns, env: &ShardEnv, slot: Slot, reason: Reason, cause: &str) {
    log_line(conns, env, slot, "closed an MQTT connection", None, reason, cause);
}

/// `topic` is `None` for a message that was refused after it was routed.
#[cold]
pub(crate) fn refused_message(
    conns: &mut Conns,
    env: &ShardEnv,
    slot: Slot,
    topic: Option<&str>,
    error: &Error,
) {
    log_line(conns, env, slot, "refused an MQTT message", topic, error.reason, &error.words);
}

#[cold]
pub(crate) fn refused_filter(conns: &mut Conns, env: &ShardEnv, slot: Slot, filter: &str, error: &Error) {
    log_line(conns, env, slot, "refused an MQTT filter", Some(filter), error.reason, &error.words);
}

fn log_line(
    conns: &mut Conns,
    env: &ShardEnv,
    slot: Slot,
    line: &'static str,
    topic: Option<&str>,
    reason: Reason,
    cause: &str,
) {
    let Some(untold) = conns.post.log.limiters.entry((line, reason.0)).or_default().admit(env.now, 0) else {
        return;
    };
    let conn = conns.at(slot);
    let identity = conn.session.as_ref().map(|session| &session.identity).filter(|it| !it.is_anonymous());
    tracing::info!(
        client = %conn.origin,
        user = identity.map(|identity| shown(&identity.authid)),
        client_id = conn.mqtt.as_ref().map(|mqtt| shown(&mqtt.client_id)),
        topic = topic.map(shown),
        code = %format_args!("{:#04X}", reason.0),
        reason = %shown(cause),
        untold = (untold > 0).then_some(untold),
        "{line}"
    );
}

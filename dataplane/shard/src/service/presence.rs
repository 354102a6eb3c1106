//! Describes clients that connect and disconnect, with the fields that EMQX has for these events.
//!
//! A session counts from its WELCOME or CONNACK. Those of the gateway and the bridge are left out.

use crate::service::Sessions;
use crate::service::frontends::{End, Frontends};
use crate::session::Session;
use crate::session::errors::Cause;
use base::labels;
use codec::wamp::OwnedValue;
use identity::Slot;
use model::metrics::Counter;
use router::values::RealmIndex;
use std::fmt::Write;

labels! {
    /// Why a client has left.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(crate) enum Reason {
        Normal = "normal",
        Closed = "tcp_closed",
        Silent = "keepalive_timeout",
        TakenOver = "takenover",
        Kicked = "kicked",
        Banned = "banned",
        NotAuthorized = "not_authorized",
        Expired = "expired",
        OverQuota = "quota_exceeded",
        Violation = "protocol_error",
        Shutdown = "shutdown",
        Redirected = "use_another_server",
        Unavailable = "server_unavailable",
    }
}

impl Reason {
    pub fn of(end: End<'_>) -> Self {
        match end {
            End::Abort { cause, .. } | End::Leave { cause, .. } => match cause {
                Cause::Violation => Self::Violation,
                Cause::ShuttingDown => Self::Shutdown,
                Cause::WrongNode => Self::Redirected,
                Cause::Unavailable | Cause::SessionLimit => Self::OverQuota,
                _ => Self::Kicked,
            },
            End::LoginRefused { .. } | End::Revoked(_) => Self::NotAuthorized,
            End::Expired(_) => Self::Expired,
            End::Slow(_) => Self::OverQuota,
        }
    }
}

/// Notes why the session in a slot, if any, is about to end. The first reason counts.
pub(crate) fn note_reason<F: Frontends>(sessions: &mut Sessions<F>, slot: Slot, reason: Reason) {
    if let Some(id) = sessions.conn(slot).session.as_ref().map(|session| session.id)
        && sessions.end_reason.is_none_or(|(other, _)| other != id)
    {
        sessions.end_reason = Some((id, reason));
    }
}

/// A client was told of its new session. `order`: microseconds since 1970, later than those of any
/// connection that it has taken over.
pub(crate) fn connected<F: Frontends>(sessions: &mut Sessions<F>, slot: Slot, order: u64) {
    let conn = sessions.router.cx.clients.peek(slot);
    let Some(session) = conn.session.as_deref() else { return };
    if conn.is_hosted() || session.identity.is_bridge() {
        return;
    }
    sessions.router.broker.set_connected(slot, order);
    let realm = session.realm;
    if sessions.router.broker.is_presence_watched(&sessions.router.cx.routes, realm) {
        let mut fields = describe_client(sessions, slot, session, order);
        fields.extend(conn.connect_options().into_iter().flatten());
        publish_presence(sessions, slot, realm, "connected", fields);
    }
}

/// A session has ended that [`connected`] was called for.
pub(super) fn disconnected<F: Frontends>(
    sessions: &mut Sessions<F>,
    slot: Slot,
    session: &Session,
    order: u64,
) {
    let cx = &sessions.router.cx;
    if !sessions.router.broker.is_presence_watched(&cx.routes, session.realm) {
        return;
    }
    let reason = match sessions.end_reason {
        Some((id, reason)) if id == session.id => reason,
        _ if cx.env.draining => Reason::Shutdown,
        _ => Reason::Closed,
    };
    let mut fields = describe_client(sessions, slot, session, order);
    fields.extend([("reason", reason.name().into()), ("disconnected_at", cx.env.unix_ms().into())]);
    publish_presence(sessions, slot, session.realm, "disconnected", fields);
}

/// The client id comes first, and the node second.
fn describe_client<F: Frontends>(
    sessions: &Sessions<F>,
    slot: Slot,
    session: &Session,
    order: u64,
) -> Fields {
    let (env, conn) = (&sessions.router.cx.env, sessions.router.cx.clients.peek(slot));
    let client_id = conn.client_id().map_or_else(|| session.id.to_string(), str::to_owned);
    let (protocol, version) = conn.protocol_and_version();
    let user = Some(&session.identity).filter(|it| !it.is_anonymous());
    vec![
        ("clientid", client_id.into()),
        ("node", format!("{:016x}", env.config.epoch.0).into()),
        ("username", user.map_or(OwnedValue::Null, |user| (*user.authid).into())),
        ("ipaddress", conn.origin.to_string().into()),
        ("proto_name", protocol.into()),
        ("proto_ver", version.into()),
        ("session", session.id.into()),
        ("connected_at", (order / 1_000).into()),
        ("order", order.into()),
        ("ts", env.unix_ms().into()),
    ]
}

fn publish_presence<F: Frontends>(
    sessions: &mut Sessions<F>,
    slot: Slot,
    realm: RealmIndex,
    event: &str,
    fields: Fields,
) {
    let [client_id, node] = [0, 1].map(|at| fields[at].1.as_str().unwrap_or_default());
    let topic = format!("$SYS/brokers/{node}/clients/{}/{event}", level_of(client_id));
    sessions.count(Counter::MetaEvents);
    sessions.spend(EVENT_NS);
    sessions.router.broker.publish_presence(
        &mut sessions.router.cx,
        (slot, realm),
        &topic,
        OwnedValue::dict(fields),
    );
}

type Fields = Vec<(&'static str, OwnedValue)>;

/// A client id as one level of a topic. Some subscribers drop their connection over a topic with a control
/// character or a non-character.
fn level_of(client_id: &str) -> String {
    let mut level = String::new();
    for char in client_id.chars() {
        let before = level.len();
        let is_non_character = matches!(char, '\u{fdd0}'..='\u{fdef}') || u32::from(char) & 0xfffe == 0xfffe;
        if matches!(char, '/' | '+' | '#' | '%') || char.is_control() || is_non_character {
            char.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| _ = write!(level, "%{byte:02X}"));
        } else {
            level.push(char);
        }
        if level.len() > LEVEL_BYTES_MAX {
            level.truncate(before);
            break;
        }
    }
    level
}

/// As a component of a URI, a level has at most three times its length. So every event has a URI.
const LEVEL_BYTES_MAX: usize = 256;
/// Estimated cost of an event.
const EVENT_NS: usize = 4_000;

#[cfg(test)]
mod tests {
    use super::*;
    use codec::topics::Space;

    #[test]
    fn every_client_id_is_one_level_that_fits_a_uri() {
        assert_eq!(level_of("a/b+#%\n.\u{e9}\u{ffff}"), "a%2Fb%2B%23%25%0A.\u{e9}%EF%BF%BF");
        for piece in [".", " ", "\n", "%2E", "\u{85}", "\u{a0}", "/"] {
            let topic =
                format!("$SYS/brokers/{:016x}/clients/{}/disconnected", 1, level_of(&piece.repeat(256)));
            assert!(
                Space::default().uri(&topic, &mut String::new()).is_ok_and(|uri| uri.len() < 900),
                "{piece:?}"
            );
        }
    }
}

//! Wills that the inbox keeps, for their delay or for the death of the node (MQTT 5, 3.1.3.2.2).
//!
//! A will is stored as a PUBLISH of MQTT 5, so its lifetime begins only when it is published. When the inbox
//! hands it out, NUL and the name of its session may follow.

use crate::conn::conns::Conns;
use crate::conn::mqtt::will::Will;
use crate::mqtt::{WithMqtt, wills};
use crate::service::{Sessions, bans};
use base::ids::RealmId;
use codec::mqtt::{Frame, PACKET_BYTES_MAX, Packet, Publish, Version};
use model::inbox::{self, Body, Handed, Up, WILL_GUARD};
use model::metrics::Counter;
use router::context::Context;
use router::env::lines::Continuation;

/// Publishes wills that are due. The inbox offers them again if this shard cannot, or dies first.
pub(super) fn publish_wills(
    sessions: &mut Sessions<impl WithMqtt>,
    ticket: u64,
    realm: RealmId,
    wills: &[(u8, Body)],
) {
    let cx = &sessions.router.cx;
    let realm = cx.routes.find(realm).filter(|realm| cx.routes.realms[*realm].settings.is_some());
    // During a stall the client may have returned, and the inbox may have dropped the will.
    let is_recent = cx.relay.stalled_since(cx.env.now).is_none();
    let Some(realm) = realm.filter(|_| is_recent && !cx.env.draining && !cx.env.lines.is_crowded()) else {
        return report_wills(&mut sessions.router.cx, ticket, 0);
    };
    for (will, rest) in wills.iter().filter_map(|(_, body)| read(body)) {
        if owner(rest).is_some_and(|(user, id)| bans::is_name_banned(sessions, realm, user, id)) {
            sessions.count(Counter::ForbiddenPublishes);
        } else {
            wills::publish_unowned(&mut sessions.router, realm, &will);
        }
    }
    let router = &mut sessions.router;
    if !router.cx.env.lines.follow_common(Continuation::Wills { ticket, count: wills.len() }) {
        report_wills(&mut router.cx, ticket, wills.len());
    }
}

pub(super) fn report_wills(cx: &mut Context<Conns>, ticket: u64, count: usize) {
    cx.env.lines.channel.send(&Up::Handed { ticket, outcomes: vec![Handed::Sent; count] });
}

pub(super) fn stored(will: &Will) -> inbox::Will {
    let Will { ref topic, ref payload, ref properties, qos, retain, delay_s } = *will;
    let mut bytes = Vec::new();
    Publish { topic: topic.as_bytes(), qos, retain, dup: false, id: 1, properties, payload }
        .write(Version::V5, &mut bytes);
    inbox::Will { delay_s, body: Body(bytes.into()) }
}

/// The will, and what follows it.
fn read(body: &Body) -> Option<(Will, &[u8])> {
    let (frame, bytes) = Frame::read(&body.0, PACKET_BYTES_MAX).ok()??;
    let Ok(Packet::Publish(message)) = Packet::read(frame, Version::V5) else { return None };
    Some((message.into(), body.0.get(bytes..)?))
}

/// The user and the client id in the name of a session or guard.
fn owner(after_will: &[u8]) -> Option<(Option<&str>, &str)> {
    let name = str::from_utf8(after_will).ok()?.strip_prefix('\0')?;
    let name = name.strip_prefix(WILL_GUARD).unwrap_or(name);
    Some(name.split_once('\0').map_or((None, name), |(client_id, user)| (Some(user), client_id)))
}

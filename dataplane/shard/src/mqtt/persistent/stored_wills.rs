//! Wills that the inbox keeps, for their delay or for the death of the node (MQTT 5, 3.1.3.2.2).
//!
//! A will is stored as a PUBLISH of MQTT 5, so its lifetime begins only when it is published.

use crate::conn::conns::Conns;
use crate::conn::mqtt::will::Will;
use crate::mqtt::wills;
use base::ids::RealmId;
use codec::mqtt::{Frame, PACKET_BYTES_MAX, Packet, Publish, Version};
use model::inbox::{self, Body, Handed, Up};
use router::Router;
use router::context::Context;
use router::env::lines::Continuation;

/// Publishes wills that are due. The inbox offers them again if this shard cannot, or dies first.
pub(super) fn publish_wills(router: &mut Router<Conns>, ticket: u64, realm: RealmId, wills: &[(u8, Body)]) {
    let cx = &router.cx;
    let realm = cx.routes.find(realm).filter(|realm| cx.routes.realms[*realm].settings.is_some());
    // During a stall the client may have returned, and the inbox may have dropped the will.
    let is_recent = cx.relay.stalled_since(cx.env.now).is_none();
    let Some(realm) = realm.filter(|_| is_recent && !cx.env.draining && !cx.env.lines.is_crowded()) else {
        return report_wills(&mut router.cx, ticket, 0);
    };
    wills
        .iter()
        .filter_map(|(_, body)| read(body))
        .for_each(|will| wills::publish_unowned(router, realm, &will));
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

fn read(body: &Body) -> Option<Will> {
    let (frame, _) = Frame::read(&body.0, PACKET_BYTES_MAX).ok()??;
    let Ok(Packet::Publish(message)) = Packet::read(frame, Version::V5) else { return None };
    Some(message.into())
}

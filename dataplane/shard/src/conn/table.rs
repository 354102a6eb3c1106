//! Describes sessions and their connections to the router.

use crate::conn::conns::Conns;
use crate::conn::{Conn, Phase};
use codec::transport::Framing;
use codec::wamp::{OwnedValue, Serializer};
use identity::Slot;
use router::sessions::{Refusal, SessionInfo, SessionTable};
use std::collections::BTreeMap;

impl SessionTable for Conns {
    fn slots_len(&self) -> usize {
        self.slots.len()
    }

    fn count(&self) -> u32 {
        self.ids.len() as u32
    }

    fn ids(&self) -> &BTreeMap<u64, Slot> {
        &self.ids
    }

    fn info(&self, slot: Slot) -> Option<SessionInfo<'_>> {
        let conn = self.find(slot)?;
        let session = conn.session.as_deref()?;
        Some(SessionInfo {
            id: session.id,
            realm: session.realm,
            is_open: conn.phase == Phase::Open,
            identity: &session.identity,
            origin: conn.origin,
            client_id: conn.mqtt.as_ref().map(|mqtt| &*mqtt.client_id),
            details: &session.details,
            off: session.rules.off,
            serializer: conn.serializer,
            wants_trust_level: conn.wants_trust_level,
        })
    }

    fn transport(&self, slot: Slot) -> Vec<(String, OwnedValue)> {
        transport_details(self.peek(slot))
    }

    fn queued_bytes(&self, slot: Slot) -> usize {
        self.peek(slot).queued_bytes()
    }

    fn set_details(&mut self, slot: Slot, details: Vec<(String, OwnedValue)>) {
        self.session(slot).details = details;
    }

    fn outdate_rules(&mut self, slot: Slot) {
        let session = self.session(slot);
        (session.rules_at, session.unrestricted_at) = (0, 0);
    }

    fn refusals(&self) -> impl Iterator<Item = &Refusal> {
        self.refusals.recent.iter()
    }
}

pub(crate) fn transport_details(conn: &Conn) -> Vec<(String, OwnedValue)> {
    let transport = match (conn.transport_kind(), conn.shown_framing()) {
        _ if conn.mqtt.is_some() && conn.framing.is_websocket() => "mqtt-websocket",
        _ if conn.mqtt.is_some() => "mqtt",
        _ if conn.is_hosted() => "gateway",
        (Some(kind), _) => kind.name(),
        (None, Framing::RawSocket) => "rawsocket",
        (None, _) => "websocket",
    };
    let serializer = match conn.serializer {
        _ if conn.mqtt.is_some() => "bytes",
        Serializer::Json => "json",
        Serializer::MsgPack => "msgpack",
        Serializer::Cbor => "cbor",
    };
    let mut details: Vec<(&str, OwnedValue)> =
        vec![("type", transport.into()), ("serializer", serializer.into())];
    details.push(("peer", conn.origin.to_string().into()));
    if let Some(mqtt) = &conn.mqtt {
        details.push(("version", mqtt.version.name().into()));
        details.push(("client_id", (&*mqtt.client_id).into()));
        details.push(("keep_alive", u64::from(mqtt.keep_alive_s).into()));
    }

    details.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

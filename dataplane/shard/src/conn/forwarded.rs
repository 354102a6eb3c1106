//! Clients behind the HTTP proxies of `listener.trusted_proxies`.
//!
//! A proxy sends the requests of many clients on one connection, so its origin is the current request's.

use crate::conn::Conn;
use crate::conn::conns::Conns;
use codec::transport::forwarded;
use codec::transport::proxy::Source;
use identity::{Origin, Slot};
use model::config::Listener;
use model::security::Network;
use router::env::ShardEnv;
use std::net::{IpAddr, Ipv4Addr};

/// Sets the origin of a connection by the head of a request, if a trusted proxy has sent it. Returns
/// whether one has.
#[inline]
pub(crate) fn follow_proxy(conns: &mut Conns, slot: Slot, head: &[u8]) -> bool {
    let Conn { listener, origin, .. } = *conns.peek(slot);
    let listener = &conns.config.listeners[usize::from(listener)];
    if listener.trusted_proxies.is_empty() {
        return false;
    }
    let peer = conns.addresses.proxies.get(&slot).copied().unwrap_or(origin);
    if !is_proxy(listener, peer) {
        return false;
    }
    conns.addresses.proxies.insert(slot, peer);
    conns.at(slot).origin = match forwarded::source(head, |hop| trusts(listener, hop)) {
        Source::Client(ip) => ip.into(),
        Source::Hidden => Origin::Hidden,
        Source::Proxy => peer,
    };
    true
}

/// Counts a connection that a request gives to one client for good, if a trusted proxy has sent it.
pub(crate) fn admit_forwarded(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, head: &[u8]) -> bool {
    let is_forwarded = follow_proxy(conns, slot, head);
    let origin = conns.at(slot).origin;
    !is_forwarded || conns.admit_address(env, slot, origin)
}

/// Makes a connection its proxy's again.
pub(crate) fn forget_forwarded(conns: &mut Conns, slot: Slot) {
    if let Some(peer) = conns.addresses.proxies.remove(&slot) {
        conns.at(slot).origin = peer;
    }
}

/// Counts a connection against the limits of its address, unless it is that of a trusted proxy.
pub(crate) fn admit_unless_proxy(conns: &mut Conns, env: &mut ShardEnv, slot: Slot) -> bool {
    let origin = conns.at(slot).origin;
    is_proxy(conns.listener(slot), origin) || conns.admit_address(env, slot, origin)
}

pub(super) fn is_proxy(listener: &Listener, peer: Origin) -> bool {
    match peer {
        Origin::Ip(ip) => trusts(listener, ip),
        Origin::Unix { .. } => trusts(listener, Ipv4Addr::LOCALHOST.into()),
        Origin::Hidden | Origin::Page(_) => false,
    }
}

fn trusts(listener: &Listener, address: IpAddr) -> bool {
    listener.trusted_proxies.iter().any(|text| text.parse::<Network>().is_ok_and(|it| it.contains(address)))
}

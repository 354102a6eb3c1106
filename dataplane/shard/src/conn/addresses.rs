//! Limits on the connections of one address.

use crate::conn::Conn;
use crate::conn::conns::Conns;
use crate::usage::{Place, Subject};
use identity::{Origin, Slot};
use model::metrics::Counter;
use router::env::ShardEnv;
use std::collections::BTreeMap;

/// The connections that count against a limit of their address, by slot.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    connections: BTreeMap<Slot, Place>,
    logins: BTreeMap<Slot, Place>,
    /// The peers of connections whose origin is that of a forwarded request.
    pub(super) proxies: BTreeMap<Slot, Origin>,
}

impl Conns {
    /// Whether a connection that was just accepted may stay. Behind a proxy, the client's address is counted
    /// when it comes with the first bytes.
    pub(crate) fn admit_peer(&mut self, env: &mut ShardEnv, conn: &Conn) -> bool {
        let listener = &self.config.listeners[usize::from(conn.listener)];
        match conn.origin {
            origin if !listener.proxy_protocol && super::forwarded::is_proxy(listener, origin) => true,
            origin if !listener.proxy_protocol => self.admit_address(env, conn.id.slot, origin),
            Origin::Ip(address) if !listener.trusts_proxy(address) => {
                env.metrics.count(Counter::ProxyHeadersRefused);
                self.log_refusal(env, conn.origin, &"it is not in listener.proxy_from");
                false
            }
            _ => true,
        }
    }

    /// Counts a new connection. Returns false if its address has too many, and logs that.
    pub(crate) fn admit_address(&mut self, env: &mut ShardEnv, slot: Slot, origin: Origin) -> bool {
        let Some(network) = origin.network() else { return true };
        let limits = &env.config.limits;
        let take = |subject, max: u32, refusal| {
            let place = (max > 0).then(|| self.config.usage.take(env.now, subject));
            if place.as_ref().is_some_and(|place| place.exceeds(max)) { Err(refusal) } else { Ok(place) }
        };
        let connection = take(
            Subject::Connections(network),
            limits.address_connections_max,
            (Counter::LimitedAddressConnections, "it has reached limits.address_connections_max"),
        );
        let login = take(
            Subject::Logins(network),
            limits.address_logins_max,
            (Counter::LimitedAddressLogins, "it has reached limits.address_logins_max"),
        );
        match (connection, login) {
            (Ok(connection), Ok(login)) => {
                self.addresses.connections.extend(connection.map(|place| (slot, place)));
                self.addresses.logins.extend(login.map(|place| (slot, place)));
                true
            }
            (Err((counter, reason)), _) | (_, Err((counter, reason))) => {
                env.metrics.count(counter);
                env.metrics.count(Counter::ConnectionsRefused);
                self.log_refusal(env, origin, &reason);
                false
            }
        }
    }
}

impl Addresses {
    pub fn logged_in(&mut self, slot: Slot) {
        self.logins.remove(&slot);
    }

    pub fn closed(&mut self, slot: Slot) {
        self.connections.remove(&slot);
        self.proxies.remove(&slot);
    }

    pub fn len(&self) -> usize {
        self.connections.len() + self.logins.len() + self.proxies.len()
    }
}

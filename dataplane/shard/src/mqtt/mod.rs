//! The MQTT front end, from CONNECT to the end of a connection.
//!
//! A client has an ordinary connection and an ordinary session, so logins, rights, limits and the meta API
//! exist once, in the session service.
//! ```text
//! input ▶ connect ▶ authenticating ▶ takeover ▶ CONNACK ▶ publications, subscriptions ▶ ending
//! ```
//! Invariant: packets are handled in their order; while one waits for something, all behind it wait too.

pub(crate) mod authenticating;
mod client_ids;
mod connect;
mod directory;
pub(crate) mod ending;
mod flapping;
pub(crate) mod input;
pub(crate) mod keep_alive;
mod outranked;
pub(crate) mod persistent;
mod publish;
mod reading;
pub(crate) mod requests;
mod sampling;
pub(crate) mod screening;
mod series;
mod spans;
mod subscribe;
pub(crate) mod takeover;
pub(crate) mod traffic;
mod will_barriers;
mod wills;

use crate::conn::mqtt::{Input, MqttConn};
use crate::mqtt::client_ids::ClientIds;
use crate::mqtt::outranked::Outranked;
use crate::mqtt::takeover::Takeovers;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use identity::Slot;

/// The state that the MQTT sessions of a shard share.
#[derive(Debug, Default)]
pub(crate) struct Mqtt {
    /// `None` while a PUBLISH is being handled.
    scratch: Option<Box<publish::Scratch>>,
    series: series::Search,
    persistent: persistent::Persistent,
    client_ids: ClientIds,
    takeovers: Takeovers,
    outranked: Outranked,
    /// Lent to a TCP connection for one read; it stays there if the read ends within a packet.
    spare_input: Option<Box<Input>>,
}

/// Front ends among which one is that of MQTT.
pub(crate) trait WithMqtt: Frontends {
    fn mqtt(&mut self) -> &mut Mqtt;
}

impl Mqtt {
    /// Number of connections that hold a client id.
    pub fn connections(&self) -> usize {
        self.client_ids.len()
    }
}

/// The state of the client in a slot.
#[inline]
fn client_of<F>(sessions: &mut Sessions<F>, slot: Slot) -> &mut MqttConn {
    sessions.router.cx.clients.mqtt(slot)
}

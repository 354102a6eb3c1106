//! The MQTT sessions of a shard, from CONNECT to the end of their connections.
//!
//! A client has an ordinary connection and an ordinary session, so logins, rights, limits and the meta API
//! exist once for both protocols.
//! ```text
//! input ▶ connect ▶ authenticating ▶ takeover ▶ CONNACK ▶ publications, subscriptions ▶ ending
//! ```
//! Invariant: packets are handled in their order; while one waits for something, all behind it wait too.

mod authenticating;
mod connect;
pub(crate) mod ending;
mod input;
mod keep_alive;

use crate::shard::wamp::Sessions;
use common::mqtt::{Frame, Reason};

/// The state that the MQTT sessions of a shard share.
#[derive(Debug, Default)]
pub(crate) struct Mqtt {}

impl Sessions {
    /// Handles PUBLISH, its acknowledgements, SUBSCRIBE or UNSUBSCRIBE of a connected client. `bytes` is the
    /// input from this packet on, of which it takes `used`. Returns how many bytes were handled.
    fn mqtt_traffic(&mut self, slot: u32, _bytes: &[u8], frame: Frame<'_>, used: usize) -> usize {
        let words = format!("{} is not served", frame.kind().name());
        self.end_mqtt(slot, Reason::IMPLEMENTATION_SPECIFIC_ERROR, &words);
        used
    }

    /// Goes on with a client that has a session and is the only one with its client id.
    fn mqtt_joined(&mut self, slot: u32) {
        self.accept_mqtt(slot, false);
    }

    /// Runs once at the end of a connection, while its session still exists.
    fn mqtt_leaving(&mut self, slot: u32) {
        self.router.cx.clients.mqtt(slot).will = None;
    }
}

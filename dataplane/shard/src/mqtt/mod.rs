//! The MQTT sessions of a shard, from CONNECT to the end of their connections.
//!
//! A client has an ordinary connection and an ordinary session, so logins, rights, limits and the meta API
//! exist once for both protocols.
//! ```text
//! input ▶ connect ▶ authenticating ▶ takeover ▶ CONNACK ▶ publications, subscriptions ▶ ending
//! ```
//! Invariant: packets are handled in their order; while one waits for something, all behind it wait too.

mod authenticating;
mod client_ids;
mod connect;
pub(crate) mod ending;
mod head_starts;
mod input;
mod keep_alive;
mod last_words;
mod lasting;
mod publish;
mod reading;
mod requests;
mod screening;
mod subscribe;
mod takeover;
mod traffic;
mod wills;

use crate::conn::mqtt::Input;
use crate::mqtt::client_ids::ClientIds;
use crate::mqtt::last_words::LastWords;
use crate::mqtt::takeover::Takeovers;
use crate::wamp::Sessions;

/// The state that the MQTT sessions of a shard share.
#[derive(Debug, Default)]
pub(crate) struct Mqtt {
    /// `None` while a PUBLISH is being handled.
    scratch: Option<Box<publish::Scratch>>,
    lasting: lasting::Lasting,
    pub client_ids: ClientIds,
    takeovers: Takeovers,
    last_words: LastWords,
    /// Lent to a TCP connection for one read; it stays there if the read ends within a packet.
    spare_input: Option<Box<Input>>,
}

impl Sessions {
    /// Runs once at the end of a connection, while its session still exists.
    fn mqtt_leaving(&mut self, slot: u32) {
        let sent = self.router.cx.clients.sent_tokens(slot);
        self.router.broker.hand_on(&mut self.router.cx, slot, &sent);
        self.detach_session(slot);
        if let Some(will) = self.router.cx.clients.mqtt(slot).will.take() {
            self.publish_will(slot, &will);
        }
    }
}

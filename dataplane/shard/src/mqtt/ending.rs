//! The end of a connection, by the client or by the router.

use crate::conn::mqtt::Stage;
use crate::wamp::Sessions;
use crate::wamp::login::SHUTTING_DOWN;
use base::uri::wamp;
use codec::mqtt::{Connack, Error, Notice, Packet, Reason};
use router::sessions::Claimed;

impl Sessions {
    /// Tells the client why its connection ends, as far as its version allows, and closes it.
    pub(crate) fn end_mqtt(&mut self, slot: u32, reason: Reason, words: &str) {
        self.end_with(slot, Notice::new(reason, words), words);
    }

    /// Ends a connection of a node that shuts down, and names another server if there is one.
    pub(crate) fn redirect_mqtt(&mut self, slot: u32) {
        let mut notice = Notice::new(Reason::SERVER_SHUTTING_DOWN, SHUTTING_DOWN);
        let server = &self.router.cx.clients.config.mqtt.redirect;
        if !server.is_empty() {
            notice.reason = Reason::USE_ANOTHER_SERVER;
            notice.properties.server_reference = Some(server.clone());
        }
        self.end_with(slot, notice, SHUTTING_DOWN);
    }

    /// `cause` is for the operator.
    pub(super) fn end_with(&mut self, slot: u32, notice: Notice, cause: &str) {
        if self.router.cx.clients.mqtt(slot).stage != Stage::Ended {
            self.queue_farewell(slot, notice, cause);
            self.hang_up(slot, 1000);
        }
    }

    /// Ends the session, if any, and queues the last packet.
    pub(crate) fn queue_farewell(&mut self, slot: u32, notice: Notice, cause: &str) {
        let cx = &mut self.router.cx;
        let mqtt = cx.clients.mqtt(slot);
        let (stage, version) = (mqtt.stage, mqtt.version);
        match stage {
            Stage::Connect | Stage::Login => cx.clients.refused(&cx.core, slot, &cause),
            Stage::Claim | Stage::Attach => {
                let claimed = self.claimed_by_session(slot).unwrap_or_default();
                self.router.cx.clients.refused_as(&self.router.cx.core, slot, claimed, &cause);
            }
            Stage::Connected => cx.clients.log_end(&cx.core, slot, notice.reason, cause),
            Stage::Ended => {}
        }
        self.end_session(slot);
        let packet = match stage {
            Stage::Login | Stage::Claim | Stage::Attach => match refusal(notice, version.is_v5()) {
                Some(connack) => Packet::Connack(connack),
                None => return,
            },
            Stage::Connected if version.is_v5() => Packet::Disconnect(notice),
            Stage::Connect | Stage::Connected | Stage::Ended => return,
        };
        self.router.cx.clients.send_packet(&mut self.router.cx.core, slot, &packet);
    }

    fn claimed_by_session(&mut self, slot: u32) -> Option<Claimed> {
        let cx = &mut self.router.cx;
        let realm = &cx.routes.realms[cx.clients.at(slot).session.as_ref()?.realm as usize];
        Some(Claimed { realm: realm.settings.as_ref()?.name.to_string(), authid: self.mqtt_user(slot) })
    }

    /// Handles the client's DISCONNECT (MQTT 5, 3.14).
    pub(super) fn disconnect(&mut self, slot: u32, notice: &Notice) -> Result<(), Error> {
        let expiry_max_s = self.session_expiry_max_s();
        let mqtt = self.router.cx.clients.mqtt(slot);
        match notice.properties.session_expiry {
            Some(1..) if mqtt.session_expiry_s == 0 && expiry_max_s > 0 => {
                return Err(Error::protocol("DISCONNECT may set a session expiry only if CONNECT had one"));
            }
            Some(seconds) => mqtt.session_expiry_s = seconds.min(expiry_max_s),
            None => {}
        }
        if notice.reason == Reason::SUCCESS {
            mqtt.will = None;
        }
        self.hang_up(slot, 1000);
        Ok(())
    }

    /// The first step of every end of a connection.
    pub(crate) fn end_mqtt_session(&mut self, slot: u32) {
        let clients = &mut self.router.cx.clients;
        let mqtt = clients.mqtt(slot);
        let stage = std::mem::replace(&mut mqtt.stage, Stage::Ended);
        if stage == Stage::Ended {
            return;
        }
        mqtt.input = None;
        let round = mqtt.greeting.take().map_or(0, |greeting| greeting.round);
        if stage != Stage::Connected {
            mqtt.will = None;
        }
        // Closing a socket with unread input would discard the last packet.
        clients.wake_input(slot);
        if clients.has_session(slot) {
            self.give_up_title(slot, round);
            self.begin_last_words(slot);
            self.mqtt_leaving(slot);
            self.end_last_words(slot);
            self.router.cx.clients.end_flow(&mut self.router.cx.core, slot);
        }
    }
}

/// The reason code for the URI with which a WAMP session would end.
pub(crate) fn reason_of(uri: &str) -> Reason {
    match uri {
        wamp::PROTOCOL_VIOLATION => Reason::PROTOCOL_ERROR,
        wamp::UNAVAILABLE => Reason::QUOTA_EXCEEDED,
        wamp::NOT_AUTHORIZED => Reason::NOT_AUTHORIZED,
        wamp::SYSTEM_SHUTDOWN => Reason::SERVER_SHUTTING_DOWN,
        _ => Reason::ADMINISTRATIVE_ACTION,
    }
}

/// The CONNACK for a client that ends before it was accepted. MQTT 3 has none for a broken CONNECT.
fn refusal(Notice { reason, properties }: Notice, is_v5: bool) -> Option<Connack> {
    let reason = match reason {
        Reason::MALFORMED_PACKET | Reason::PROTOCOL_ERROR | Reason::TOPIC_NAME_INVALID if !is_v5 => {
            return None;
        }
        Reason::SERVER_SHUTTING_DOWN | Reason::ADMINISTRATIVE_ACTION | Reason::SESSION_TAKEN_OVER => {
            Reason::SERVER_UNAVAILABLE
        }
        Reason::MAXIMUM_CONNECT_TIME => Reason::NOT_AUTHORIZED,
        other => other,
    };
    Some(Connack { session_present: false, reason, properties })
}

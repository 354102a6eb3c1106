//! The state of a connection that speaks MQTT.
//!
//! Invariants: its queue holds whole packets and no WebSocket headers, so receivers on all transports share
//! the same bytes; it has no [`Conn::framer`](super::Conn::framer), which keeps its input off WAMP's path.

mod aliases;
pub(crate) mod answers;
mod backlog;
pub(crate) mod calls;

mod encoding;
pub(crate) mod flow;
pub(crate) mod log;
pub(crate) mod outbox;
pub(crate) mod outlet;
mod replay;
pub(crate) mod websocket;
pub(crate) mod will;
pub(crate) mod window;

use crate::conn::conns::Conns;
use crate::conn::mqtt::flow::Flow;
use crate::conn::mqtt::will::Will;
use crate::conn::{Conn, Phase};
use auth::values::Challenge;
use base::limits::LOGIN_MESSAGE_BYTES_MAX;
use codec::mqtt::{Packet, Properties, Version};
use codec::transport::{Framer, Framing, Role};
use codec::wamp::{OwnedValue, Serializer};
use identity::Slot;
use model::metrics::Counter;
use router::env::ShardEnv;

/// The first octet of CONNECT.
pub(crate) const CONNECT: u8 = 0x10;

#[derive(Debug, Default)]
pub(crate) struct MqttConn {
    pub version: Version,
    pub stage: Stage,
    pub flow: Flow,
    /// Reasons for which its packets wait.
    pub holds: u16,
    /// `None` while a TCP connection is between two packets, and while input is being handled.
    pub input: Option<Box<Input>>,
    pub client_id: Box<str>,
    /// The home shard of its client id counts it.
    pub is_listed: bool,
    pub clean_start: bool,
    /// Its filters have No Local and Retain As Published, for which its version cannot ask.
    pub is_bridge: bool,
    /// How long the session outlives the connection, as granted.
    pub session_expiry_s: u32,
    /// 0: the client may stay silent.
    pub keep_alive_s: u16,
    /// The client's limits.
    pub receive_max: u16,
    pub alias_max: u16,
    /// Acknowledgements may carry words.
    pub wants_problems: bool,
    pub will: Option<Box<Will>>,
    pub auth_method: Option<AuthMethod>,
    /// Set from CONNECT to CONNACK, and during a re-authentication.
    pub greeting: Option<Box<Greeting>>,
}

/// Where a connection is between its first packet and its end.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Stage {
    /// CONNECT is expected.
    #[default]
    Connect,
    /// The credentials are being checked.
    Login,
    /// It has a session. Its will is being checked, and other connections with its client id are closed.
    Claim,
    /// Its stored session is being looked for.
    Attach,
    /// CONNACK was queued.
    Connected,
    Ended,
}

/// Received bytes that have not been handled.
#[derive(Debug, Default)]
pub(crate) struct Input {
    /// Set for WebSocket.
    pub framer: Option<Framer>,
    /// They begin with a packet.
    pub bytes: Vec<u8>,
}

/// The methods of enhanced authentication (MQTT 5, 4.12).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AuthMethod {
    Scram,
    Bearer,
}

/// An authentication in progress.
#[derive(Debug, Default)]
pub(crate) struct Greeting {
    /// The properties of the final answer, as far as they are known.
    pub answer: Properties,
    /// The challenge that the client must answer; `None`: it waits for the router.
    pub challenge: Option<Box<Challenge>>,
    /// The token of the round in which its client id is announced; otherwise 0.
    pub round: u64,
    /// The time in its claim, in microseconds since 1970-01-01 UTC.
    pub connected_us: u64,
    /// It has outbid a connection whose clock was ahead.
    pub has_outbid: bool,
    pub has_password: bool,
}

impl AuthMethod {
    pub const ALL: [Self; 2] = [Self::Scram, Self::Bearer];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Scram => "SCRAM-SHA-256",
            Self::Bearer => "BEARER",
        }
    }
}

impl MqttConn {
    /// The topic for which the client was given an alias.
    pub fn aliased_topic(&self, alias: u16) -> Option<&str> {
        self.flow.busy.as_ref()?.aliases.topic_given(alias)
    }

    /// Memory held for input that has not been handled, and for the will of a stranger.
    pub fn buffered_bytes(&self) -> usize {
        let will = if self.stage == Stage::Login { self.will.as_deref().map_or(0, Will::bytes) } else { 0 };
        let Some(input) = &self.input else { return will };
        will + input.bytes.capacity() + input.framer.as_ref().map_or(0, Framer::buffered_bytes)
    }
}

impl Conn {
    /// Only MQTT clients have one.
    pub fn client_id(&self) -> Option<&str> {
        self.mqtt.as_ref().map(|mqtt| &*mqtt.client_id)
    }

    /// As CONNECT names them.
    pub fn protocol_and_version(&self) -> (&'static str, u8) {
        match self.mqtt.as_ref().map(|mqtt| mqtt.version) {
            Some(Version::V31) => ("MQIsdp", 3),
            Some(version) => ("MQTT", version as u8),
            None => ("WAMP", 2),
        }
    }

    /// The fields of a presence event that only MQTT clients have.
    pub fn connect_options(&self) -> Option<[(&'static str, OwnedValue); 3]> {
        let mqtt = self.mqtt.as_ref()?;
        Some([
            ("keepalive", mqtt.keep_alive_s.into()),
            ("clean_start", mqtt.clean_start.into()),
            ("expiry_interval", mqtt.session_expiry_s.into()),
        ])
    }
}

impl Conns {
    /// The state of a slot that speaks MQTT.
    #[inline]
    pub fn mqtt(&mut self, slot: Slot) -> &mut MqttConn {
        self.at(slot).mqtt.as_mut().expect("the connection speaks MQTT")
    }

    #[inline]
    pub fn is_mqtt(&self, slot: Slot) -> bool {
        self.peek(slot).mqtt.is_some()
    }

    /// Ends the transport's handshake: CONNECT is expected.
    pub(super) fn begin_mqtt(&mut self, slot: Slot, is_websocket: bool) {
        let conn = self.at(slot);
        // As with WAMP's batches, a message is binary and is put together when it is sent.
        conn.framing = if is_websocket { Framing::Batched } else { Framing::RawSocket };
        conn.serializer = Serializer::MsgPack;
        conn.phase = Phase::Login;
        let input = is_websocket.then(|| {
            let framer =
                Framer::new(Framing::WebSocket, Role::Server, conn.serializer, LOGIN_MESSAGE_BYTES_MAX);
            Box::new(Input { framer: Some(framer), bytes: Vec::new() })
        });
        conn.mqtt = Some(Box::new(MqttConn { input, ..MqttConn::default() }));
    }

    /// Queues packets that are never dropped. Their cause is paused while too many wait.
    #[inline]
    pub fn push_packet(&mut self, env: &mut ShardEnv, slot: Slot, write: impl FnOnce(&mut Vec<u8>)) {
        let conn = self.at(slot);
        let bytes = conn.out.append(&mut env.pool, write);
        let (id, queued) = (conn.id, conn.out.bytes());
        self.queued_bytes += bytes;
        self.mark_dirty(slot);
        env.metrics.count(Counter::MessagesSent);
        if queued > env.replies_max() {
            if queued > env.kept_bytes_max() { self.overflowed.push(id) } else { env.crowded(slot) }
        }
    }

    /// Queues a packet, without its words if need be. False: it is longer than the client accepts.
    pub fn send_packet(&mut self, env: &mut ShardEnv, slot: Slot, packet: &Packet) -> bool {
        let (version, bytes_max) = (self.mqtt(slot).version, self.at(slot).peer_message_max as usize);
        let mut fits = false;
        self.push_packet(env, slot, |out| fits = packet.write_within(version, bytes_max, out));
        fits
    }
}

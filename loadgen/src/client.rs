//! The session of a WAMP client, from the transport handshake to GOODBYE. It does no IO.
//!
//! [`Client::step`] consumes received bytes one step at a time and appends bytes to send to `out`. It returns
//! the messages of an established session unparsed, because the workloads read only parts of them.
//! ```text
//! RawSocket or WebSocket handshake ─▶ HELLO ─▶ SUBSCRIBE or REGISTER ... ─▶ established ─▶ GOODBYE ─▶ gone
//! relay preamble ──────────────────────────────────────────────────────────▶ established
//! ```

use crate::mqtt::publisher::Publisher;
use crate::mqtt::{MqttPlan, MqttSession};
use crate::peer::{PeerPlan, PeerSession};
use base::limits::MESSAGE_BYTES_MAX;
use codec::transport::{
    Frame, FrameError, FrameKind, Framer, Framing, Role, SubprotocolName, rawsocket, upgrade,
    write_client_frame,
};
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use codec::wamp::{Message, OwnedValue, Serializer, WireError, decode};
use std::net::SocketAddr;

/// The request that a session makes before it counts as ready.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Setup {
    Nothing,
    Subscribe { topic: String },
    SubscribePrefix { prefix: String },
    Register { procedures: Vec<String> },
}

/// How a connection begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Opening {
    /// A WAMP session.
    Session { realm: String, authid: Option<String>, host: String, path: String, setup: Setup },
    /// No WAMP session: these bytes, followed by frames (for the `relay_limit` benchmark).
    Relay { preamble: [u8; 8] },
    /// A connection to a broker of another protocol.
    Peer(PeerPlan),
    /// An MQTT session.
    Mqtt(MqttPlan),
}

/// Everything needed to open a connection, any number of times.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientPlan {
    /// Overrides the target's address.
    pub address: Option<SocketAddr>,
    pub framing: Framing,
    pub serializer: Serializer,
    pub opening: Opening,
}

impl ClientPlan {
    pub const fn says_goodbye(&self) -> bool {
        matches!(self.opening, Opening::Session { .. } | Opening::Mqtt(_))
    }
}

/// The session of one connection.
#[derive(Debug)]
pub struct Client {
    stage: Stage,
    framer: Framer,
    frames: Frames,
}

#[derive(Debug)]
enum Stage {
    RawHandshake { bytes: [u8; 4], filled: usize, login: Login },
    Upgrade { head: Vec<u8>, key: [u8; 16], login: Login },
    Welcome { setup: Setup },
    Setup { pending: usize },
    Established,
    Leaving,
    Gone,
    Peer(PeerSession),
    MqttUpgrade { head: Vec<u8>, key: [u8; 16], plan: Box<MqttPlan> },
    Mqtt(Box<MqttSession>),
}

#[derive(Debug)]
struct Login {
    realm: String,
    authid: Option<String>,
    setup: Setup,
}

#[derive(PartialEq, Eq, Debug)]
pub enum Step<'a> {
    /// More input is needed.
    NeedsInput,
    /// The client handled some input; call `step` again.
    Progress,
    /// The session is established and its requests are acknowledged.
    Ready,
    /// A message of the established session.
    Message(&'a [u8]),
    /// An MQTT publication is complete.
    Acknowledged,
    /// GOODBYE was answered, so the connection may be closed.
    Gone,
}

pub type Result<T = (), E = ClientError> = std::result::Result<T, E>;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ClientError {
    #[error(
        "the router refused the RawSocket handshake: error {0} (1: serializer, 2: length, 3: reserved bits, \
         4: too many connections)"
    )]
    RawHandshake(u8),
    #[error("the router refused the WebSocket upgrade: {0}")]
    Upgrade(String),
    #[error("the router sent a bad frame: {0}")]
    Frame(#[from] FrameError),
    #[error("the router sent a bad message: {0}")]
    Wire(#[from] WireError),
    #[error("the router aborted the session: {reason}{text}")]
    Aborted { reason: String, text: String },
    #[error("the router closed the session: {reason}{text}")]
    Goodbye { reason: String, text: String },
    #[error("the router closed the WebSocket with code {code}")]
    Closed { code: u16 },
    #[error("the router refused the {request}: {error}{text}")]
    Refused { request: &'static str, error: String, text: String },
    #[error("the router sent {message} instead of {expected}")]
    Unexpected { message: &'static str, expected: &'static str },
    #[error("the broker sent {0}")]
    Peer(String),
}

impl Client {
    /// Starts a session and appends its first bytes to `out`. `seed` determines the WebSocket masks.
    pub fn open(plan: &ClientPlan, seed: u64, out: &mut Vec<u8>) -> Self {
        let mut mask = fastrand::Rng::with_seed(seed);
        let stage = match &plan.opening {
            Opening::Peer(plan) => Stage::Peer(PeerSession::open(plan, out)),
            Opening::Mqtt(mqtt) if plan.framing.is_websocket() => {
                let (key, (host, path)) = (mask.u128(..).to_le_bytes(), &mqtt.upgrade);
                upgrade::write_request(host, path, SubprotocolName::MQTT, key, out);
                Stage::MqttUpgrade { head: Vec::new(), key, plan: mqtt.clone().into() }
            }
            Opening::Mqtt(mqtt) => Stage::Mqtt(MqttSession::open(mqtt.clone(), plan.framing, out).into()),
            Opening::Relay { preamble } => {
                out.extend_from_slice(preamble);
                Stage::Established
            }
            Opening::Session { realm, authid, host, path, setup } => {
                let login = Login { realm: realm.clone(), authid: authid.clone(), setup: setup.clone() };
                if plan.framing == Framing::RawSocket {
                    let (serializer, message_bytes_max) = (plan.serializer, MESSAGE_BYTES_MAX);
                    out.extend(rawsocket::write(rawsocket::Handshake { serializer, message_bytes_max }));
                    Stage::RawHandshake { bytes: [0; 4], filled: 0, login }
                } else {
                    let key = mask.u128(..).to_le_bytes();
                    upgrade::write_request(host, path, plan.serializer, key, out);
                    Stage::Upgrade { head: Vec::new(), key, login }
                }
            }
        };
        let framer = Framer::new(plan.framing, Role::Client, plan.serializer, MESSAGE_BYTES_MAX);
        Self { stage, framer, frames: Frames { framing: plan.framing, serializer: plan.serializer, mask } }
    }

    /// Whether the session is established. Relay connections always are, because they have no handshake.
    pub fn is_established(&self) -> bool {
        matches!(self.stage, Stage::Established)
    }

    pub fn publisher(&self) -> Option<Box<Publisher>> {
        let Stage::Mqtt(session) = &self.stage else { return None };
        Some(session.publisher(self.frames.framing).into())
    }

    /// Handles the next part of the received bytes and advances `chunk` past it.
    #[inline]
    pub fn step<'b, 'c: 'b>(&'b mut self, chunk: &mut &'c mut [u8], out: &mut Vec<u8>) -> Result<Step<'b>> {
        match self.stage {
            Stage::RawHandshake { .. } | Stage::Upgrade { .. } | Stage::MqttUpgrade { .. } => {
                return self.step_handshake(chunk, out);
            }
            Stage::Mqtt(ref mut session) => return session.step(chunk, out),
            Stage::Peer(ref mut session) => return session.step(chunk, out),
            _ => {}
        }
        match self.framer.next(chunk)? {
            None => Ok(Step::NeedsInput),
            Some(Frame::Message(message)) => match self.stage {
                Stage::Established => Ok(Step::Message(message)),
                _ => self.stage.message(message, &mut self.frames, out),
            },
            Some(Frame::Ping(payload)) => {
                self.frames.write(FrameKind::Pong, payload, out);
                Ok(Step::Progress)
            }
            Some(Frame::Pong(_)) => Ok(Step::Progress),
            // Requires `Framer::accept_compressed`.
            Some(Frame::Compressed(_)) => unreachable!("compression was not agreed on"),
            // Requires `Framer::skip_too_large`.
            Some(Frame::TooLarge(_)) => unreachable!("no message is skipped"),
            Some(Frame::Close { .. }) if matches!(self.stage, Stage::Leaving | Stage::Gone) => Ok(Step::Gone),
            Some(Frame::Close { code }) => Err(ClientError::Closed { code }),
        }
    }

    /// Sends GOODBYE. From now on, everything but the answer is ignored.
    pub fn leave(&mut self, out: &mut Vec<u8>) {
        if let Stage::Mqtt(session) = &mut self.stage {
            return session.leave(out);
        }
        self.stage = Stage::Leaving;
        self.frames.message(out, |serializer, message| {
            encode::dict_uri(serializer, message, code::GOODBYE, &[], "wamp.close.close_realm");
        });
    }

    fn step_handshake(&mut self, chunk: &mut &mut [u8], out: &mut Vec<u8>) -> Result<Step<'static>> {
        if chunk.is_empty() {
            return Ok(Step::NeedsInput);
        }
        let login = match &mut self.stage {
            Stage::RawHandshake { bytes, filled, login } => {
                let taken = take(chunk, bytes.len() - *filled);
                bytes[*filled..][..taken.len()].copy_from_slice(taken);
                *filled += taken.len();
                if *filled < bytes.len() {
                    return Ok(Step::NeedsInput);
                }
                rawsocket::parse_answer(*bytes).map_err(ClientError::RawHandshake)?;
                login
            }
            Stage::Upgrade { head, key, login } => {
                if !read_upgrade(head, self.frames.serializer, *key, chunk)? {
                    return Ok(Step::NeedsInput);
                }
                login
            }
            Stage::MqttUpgrade { head, key, plan } => {
                if read_upgrade(head, SubprotocolName::MQTT, *key, chunk)? {
                    self.stage =
                        Stage::Mqtt(MqttSession::open((**plan).clone(), self.frames.framing, out).into());
                }
                return Ok(Step::Progress);
            }
            _ => return Ok(Step::Progress),
        };
        let setup = std::mem::replace(&mut login.setup, Setup::Nothing);
        self.frames.hello(&login.realm, login.authid.as_deref(), out);
        self.stage = Stage::Welcome { setup };
        Ok(Step::Progress)
    }
}

/// Collects the answer to an upgrade in `head`. Returns whether it is complete.
fn read_upgrade(
    head: &mut Vec<u8>,
    subprotocol: impl Into<SubprotocolName>,
    key: [u8; 16],
    chunk: &mut &mut [u8],
) -> Result<bool> {
    let before = head.len();
    head.extend_from_slice(chunk);
    let head_bytes = upgrade::parse_answer(head, subprotocol, key).map_err(ClientError::Upgrade)?;
    take(chunk, head_bytes.map_or(usize::MAX, |bytes| bytes.saturating_sub(before)));
    Ok(head_bytes.is_some())
}

impl Stage {
    /// Handles a message that arrives before the session is established or after GOODBYE.
    fn message(&mut self, bytes: &[u8], frames: &mut Frames, out: &mut Vec<u8>) -> Result<Step<'static>> {
        let message = decode(frames.serializer, bytes)?;
        match (&mut *self, message) {
            (Self::Leaving | Self::Gone, Message::Goodbye { .. } | Message::Abort { .. }) => {
                *self = Self::Gone;
                Ok(Step::Gone)
            }
            (Self::Leaving | Self::Gone, _) => Ok(Step::Progress),
            (Self::Welcome { setup }, Message::Welcome { .. }) => {
                let pending = frames.setup(setup, out);
                Ok(self.await_answers(pending))
            }
            (Self::Welcome { .. }, Message::Challenge { .. }) => Err(ClientError::Unexpected {
                message: "CHALLENGE",
                expected: "WELCOME to an anonymous session",
            }),
            (Self::Setup { pending }, Message::Subscribed { .. } | Message::Registered { .. }) => {
                let pending = *pending - 1;
                Ok(self.await_answers(pending))
            }
            (Self::Welcome { .. }, other) => Err(fault(other, "WELCOME")),
            (_, other) => Err(fault(other, "SUBSCRIBED or REGISTERED")),
        }
    }

    fn await_answers(&mut self, pending: usize) -> Step<'static> {
        *self = if pending == 0 { Self::Established } else { Self::Setup { pending } };
        if pending == 0 { Step::Ready } else { Step::Progress }
    }
}

/// The error for an unexpected message of the router.
pub fn fault(message: Message<'_>, expected: &'static str) -> ClientError {
    match message {
        Message::Abort { details, reason, .. } => {
            ClientError::Aborted { reason: reason.into_owned(), text: message_text(&details.to_owned()) }
        }
        Message::Goodbye { details, reason } => {
            ClientError::Goodbye { reason: reason.into_owned(), text: message_text(&details.to_owned()) }
        }
        Message::Error { kind, error, details, payload, .. } => {
            let args = payload.args.and_then(|args| OwnedValue::decode(details.serializer(), args).ok());
            ClientError::Refused {
                request: request_name(kind),
                error: error.into_owned(),
                text: args.map(|args| format!(" {args:?}")).unwrap_or_default(),
            }
        }
        other => ClientError::Unexpected { message: other.name(), expected },
    }
}

fn message_text(details: &OwnedValue) -> String {
    let text = details.get("message").and_then(OwnedValue::as_str);
    text.map(|text| format!(" ({text})")).unwrap_or_default()
}

const fn request_name(kind: u64) -> &'static str {
    match kind {
        code::PUBLISH => "PUBLISH",
        code::SUBSCRIBE => "SUBSCRIBE",
        code::UNSUBSCRIBE => "UNSUBSCRIBE",
        code::CALL => "CALL",
        code::REGISTER => "REGISTER",
        code::UNREGISTER => "UNREGISTER",
        _ => "request",
    }
}

/// Removes up to `count` bytes from the front of `chunk`.
pub fn take<'a>(chunk: &mut &'a mut [u8], count: usize) -> &'a mut [u8] {
    let count = count.min(chunk.len());
    let (taken, rest) = std::mem::take(chunk).split_at_mut(count);
    *chunk = rest;
    taken
}

/// Writes the frames of a connection.
#[derive(Debug)]
struct Frames {
    framing: Framing,
    serializer: Serializer,
    mask: fastrand::Rng,
}

impl Frames {
    fn write(&mut self, kind: FrameKind, payload: &[u8], out: &mut Vec<u8>) {
        let mask = self.mask.u32(..).to_le_bytes();
        write_client_frame(self.framing, self.serializer, kind, payload, mask, out);
    }

    fn message(&mut self, out: &mut Vec<u8>, write: impl FnOnce(Serializer, &mut Vec<u8>)) {
        let mut message = Vec::new();
        write(self.serializer, &mut message);
        self.write(FrameKind::Message, &message, out);
    }

    fn hello(&mut self, realm: &str, authid: Option<&str>, out: &mut Vec<u8>) {
        let role = || OwnedValue::Dict(Vec::new());
        let roles = ["publisher", "subscriber", "caller", "callee"].map(|name| (name.to_owned(), role()));
        let roles = OwnedValue::Dict(roles.into());
        let methods = OwnedValue::list(["trust"]);
        let mut details = vec![("agent", Field::Str(AGENT)), ("roles", Field::Value(&roles))];
        if let Some(authid) = authid {
            details.extend([("authid", Field::Str(authid)), ("authmethods", Field::Value(&methods))]);
        }
        self.message(out, |serializer, message| {
            encode::uri_dict(serializer, message, code::HELLO, realm, &details)
        });
    }

    /// Sends the requests of `setup` and returns their number.
    fn setup(&mut self, setup: &Setup, out: &mut Vec<u8>) -> usize {
        let (code, uris) = match setup {
            Setup::Nothing => return 0,
            Setup::Subscribe { topic } => (code::SUBSCRIBE, std::slice::from_ref(topic)),
            Setup::SubscribePrefix { prefix } => (code::SUBSCRIBE, std::slice::from_ref(prefix)),
            Setup::Register { procedures } => (code::REGISTER, procedures.as_slice()),
        };
        let options = [("match", Field::Str("prefix"))];
        let options = &options[..usize::from(matches!(setup, Setup::SubscribePrefix { .. }))];
        for (request, uri) in (1..).zip(uris) {
            self.message(out, |serializer, message| {
                encode::id_dict_uri(serializer, message, code, request, options, uri)
            });
        }
        uris.len()
    }
}

const AGENT: &str = concat!("signalbox-loadgen-", env!("CARGO_PKG_VERSION"));

#[cfg(test)]
mod tests {
    use super::*;
    use codec::transport::write_header;

    fn plan(framing: Framing, serializer: Serializer, setup: Setup) -> ClientPlan {
        let opening = Opening::Session {
            realm: "realm1".into(),
            authid: None,
            host: "127.0.0.1:1".into(),
            path: "/ws".into(),
            setup,
        };
        ClientPlan { address: None, framing, serializer, opening }
    }

    /// The router's side of a connection, for scripted tests.
    struct Peer {
        framing: Framing,
        serializer: Serializer,
        framer: Framer,
    }

    impl Peer {
        fn new(framing: Framing, serializer: Serializer) -> Self {
            Self {
                framing,
                serializer,
                framer: Framer::new(framing, Role::Server, serializer, MESSAGE_BYTES_MAX),
            }
        }

        fn answer_handshake(&self, request: &mut Vec<u8>) -> Vec<u8> {
            let request = std::mem::take(request);
            match self.framing {
                Framing::RawSocket => {
                    let handshake = rawsocket::parse_request(request.try_into().unwrap()).unwrap();
                    assert_eq!(handshake.serializer, self.serializer);
                    rawsocket::write(handshake).to_vec()
                }
                _ => {
                    let upgrade = upgrade::parse_request(&request, "/ws").unwrap().unwrap();
                    assert_eq!(upgrade.subprotocol, Some(self.serializer.into()));
                    let mut out = Vec::new();
                    upgrade::write_accept(&upgrade, &mut out);
                    out
                }
            }
        }

        fn frame(&self, message: &[u8]) -> Vec<u8> {
            let mut out = Vec::new();
            write_header(self.framing, self.serializer, FrameKind::Message, message.len(), &mut out);
            out.extend_from_slice(message);
            out
        }

        /// The message codes in `bytes`.
        fn codes(&mut self, bytes: &mut Vec<u8>) -> Vec<u64> {
            let mut bytes = std::mem::take(bytes);
            let mut chunk = &mut bytes[..];
            let mut codes = Vec::new();
            while let Some(Frame::Message(message)) = self.framer.next(&mut chunk).unwrap() {
                codes.push(decode(self.serializer, message).unwrap().code());
            }
            codes
        }

        fn encoded(&self, write: impl FnOnce(Serializer, &mut Vec<u8>)) -> Vec<u8> {
            let mut message = Vec::new();
            write(self.serializer, &mut message);
            self.frame(&message)
        }

        fn welcome(&self) -> Vec<u8> {
            self.encoded(|serializer, out| encode::id_dict(serializer, out, code::WELCOME, 7, &[]))
        }
    }

    /// Feeds `bytes` to the client and returns the names of its steps.
    fn feed(client: &mut Client, bytes: &[u8], out: &mut Vec<u8>) -> Vec<&'static str> {
        let mut bytes = bytes.to_vec();
        let mut chunk = &mut bytes[..];
        let mut steps = Vec::new();
        loop {
            match client.step(&mut chunk, out).unwrap() {
                Step::NeedsInput => return steps,
                Step::Progress | Step::Acknowledged => steps.push("progress"),
                Step::Ready => steps.push("ready"),
                Step::Message(_) => steps.push("message"),
                Step::Gone => steps.push("gone"),
            }
        }
    }

    fn opened(framing: Framing, serializer: Serializer, setup: Setup) -> (Client, Peer, Vec<u8>) {
        let mut out = Vec::new();
        let mut client = Client::open(&plan(framing, serializer, setup), 1, &mut out);
        let mut peer = Peer::new(framing, serializer);
        let answer = peer.answer_handshake(&mut out);
        assert_eq!(feed(&mut client, &answer, &mut out), ["progress"]);
        assert_eq!(peer.codes(&mut out), [code::HELLO]);
        (client, peer, out)
    }

    #[test]
    fn a_session_is_set_up_on_every_transport_and_serializer() {
        for framing in [Framing::RawSocket, Framing::WebSocket] {
            for serializer in Serializer::ALL {
                let setup = Setup::Register { procedures: vec!["a".into(), "b".into()] };
                let (mut client, mut peer, mut out) = opened(framing, serializer, setup);
                assert_eq!(feed(&mut client, &peer.welcome(), &mut out), ["progress"]);
                assert_eq!(peer.codes(&mut out), [code::REGISTER, code::REGISTER]);
                let registered = |peer: &Peer, request| {
                    peer.encoded(|serializer, out| {
                        encode::ids(serializer, out, code::REGISTERED, &[request, 9])
                    })
                };
                assert_eq!(feed(&mut client, &registered(&peer, 1), &mut out), ["progress"]);
                assert_eq!(feed(&mut client, &registered(&peer, 2), &mut out), ["ready"]);
                assert_eq!(feed(&mut client, &registered(&peer, 3), &mut out), ["message"]);
                client.leave(&mut out);
                assert_eq!(peer.codes(&mut out), [code::GOODBYE]);
                let goodbye = peer.encoded(|serializer, out| {
                    encode::dict_uri(serializer, out, code::GOODBYE, &[], "wamp.close.goodbye_and_out");
                });
                assert_eq!(feed(&mut client, &goodbye, &mut out), ["gone"]);
            }
        }
    }

    #[test]
    fn a_handshake_may_arrive_byte_by_byte() {
        for framing in [Framing::RawSocket, Framing::WebSocket] {
            let mut out = Vec::new();
            let mut client = Client::open(&plan(framing, Serializer::Cbor, Setup::Nothing), 2, &mut out);
            let peer = Peer::new(framing, Serializer::Cbor);
            let mut bytes = peer.answer_handshake(&mut out);
            bytes.extend(peer.welcome());
            let steps: Vec<_> = bytes.iter().flat_map(|byte| feed(&mut client, &[*byte], &mut out)).collect();
            assert_eq!(steps, ["progress", "ready"]);
        }
    }

    #[test]
    fn an_abort_is_reported_with_its_reason() {
        let (mut client, peer, mut out) = opened(Framing::RawSocket, Serializer::Json, Setup::Nothing);
        let mut abort = peer.encoded(|serializer, out| {
            let details = [("message", Field::Str("no such realm here"))];
            encode::dict_uri(serializer, out, code::ABORT, &details, "wamp.error.no_such_realm");
        });
        let error = client.step(&mut &mut abort[..], &mut out).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the router aborted the session: wamp.error.no_such_realm (no such realm here)"
        );
    }

    #[test]
    fn a_refused_handshake_is_reported() {
        let mut out = Vec::new();
        let plan = plan(Framing::RawSocket, Serializer::Json, Setup::Nothing);
        let mut client = Client::open(&plan, 3, &mut out);
        let error = client.step(&mut &mut [0x7f, 0x10, 0, 0][..], &mut out).unwrap_err();
        assert_eq!(error, ClientError::RawHandshake(1));
    }

    #[test]
    fn a_relay_connection_is_established_by_its_preamble() {
        let opening = Opening::Relay { preamble: *b"RLY1\x01\0\x05\0" };
        let (framing, serializer) = (Framing::RawSocket, Serializer::MsgPack);
        let plan = ClientPlan { address: None, framing, serializer, opening };
        let mut out = Vec::new();
        let mut client = Client::open(&plan, 4, &mut out);
        assert!(client.is_established());
        assert_eq!(out, b"RLY1\x01\0\x05\0");
        assert_eq!(feed(&mut client, &[0, 0, 0, 2, 0x91, 0x10], &mut out), ["message"]);
    }
}

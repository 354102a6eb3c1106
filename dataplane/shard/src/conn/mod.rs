//! A client connection: its framing, phase, outbound queue and, after login, its session.

mod addresses;
pub(crate) mod away;
mod bound;
pub(crate) mod bursts;
pub(crate) mod compression;
pub(crate) mod conns;
pub(crate) mod delivery;
pub(crate) mod dropping;
pub(crate) mod echo;
pub(crate) mod encryption;
pub(crate) mod forwarded;
pub(crate) mod handshake;
pub(crate) mod hosted;
pub(crate) mod http_side;
pub(crate) mod logins;
pub(crate) mod long_batches;
pub(crate) mod mqtt;
pub(crate) mod outbound;
pub(crate) mod outgoing;
pub(crate) mod pipelines;
pub(crate) mod queues;
mod ready;
mod refusals;
pub(crate) mod table;
mod timers;
pub(crate) mod vitals;
mod waiting;

use crate::conn::away::Away;
use crate::conn::compression::ConnDeflate;
use crate::conn::dropping::Dropped;
use crate::conn::hosted::Hosted;
use crate::conn::http_side::Http;
use crate::conn::mqtt::MqttConn;
use crate::conn::outbound::Outbound;
use crate::session::Session;
use crate::session::features::Features;
use crate::session::joining::LoggingIn;
use crate::tls::client::ClientTls;
use base::limits::{LOGIN_MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX};
use codec::transport::{FrameKind, Framer, Framing, Role, write_header};
use codec::wamp::Serializer;
use identity::{ConnId, Origin, Slot};
use router::env::timers::Tick;

/// Where a connection is in its life.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// The RawSocket handshake or HTTP upgrade is being received.
    Opening,
    /// The transport handshake is complete; HELLO is expected.
    Login,
    /// The shard that holds the session named in HELLO has been asked for it.
    Resuming,
    Open,
    /// Carries a session that lives in another slot, shard or node.
    Carrying,
    /// No session: every message is echoed.
    Echo,
    /// No session: HTTP requests arrive here and are answered by transports in other slots.
    Http,
    /// GOODBYE was sent; all input but the client's GOODBYE is ignored.
    Leaving,
    /// Input is ignored; queued output is still sent.
    Flushing,
    /// Writing is shut down; waits for the peer to close.
    Lingering,
}

/// A connection. Idle connections own no buffers. Fields that every message needs come first, so that sending
/// to one of many connections touches few cache lines.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Conn {
    pub session: Option<Box<Session>>,
    pub out: Outbound,
    /// `None` while its frames are being handled, and for MQTT.
    pub framer: Option<Framer>,
    /// Set if permessage-deflate was negotiated.
    deflate: Option<Box<ConnDeflate>>,
    /// Set if the connection is encrypted. Login asks [`Conn::tls_identity`].
    pub tls: Option<Box<ClientTls>>,
    pub id: ConnId,
    /// Longest message the peer accepts, in bytes.
    pub peer_message_max: u32,
    /// Bytes handed to the driver and not yet sent.
    sending_bytes: u32,
    /// Buffered bytes of an incomplete message.
    partial_bytes: u32,
    /// Additional login places that the buffered bytes take up before login.
    login_places: u16,
    pub last_heard: Tick,
    /// Dropped events that the session has not been told about.
    dropped: u32,
    pub phase: Phase,
    pub framing: Framing,
    pub serializer: Serializer,
    /// Listed in [`conns::Conns::ready`].
    dirty: bool,
    /// The driver has a `SendBuf` of this connection.
    sending: bool,
    /// The driver has been told to stop reading.
    pub paused: bool,
    /// A ping has been sent and not answered.
    pinged: bool,
    /// Data was sent since the peer last proved that it had received everything.
    unacknowledged: bool,
    /// The client asked for the trust level of publications.
    wants_trust_level: bool,
    /// The session is detached, so its events are kept.
    keeps_events: bool,
    pub listener: u16,
    pub origin: Origin,
    /// The PROXY header has been read.
    proxy_header_read: bool,
    /// A session on this connection has ended with GOODBYE.
    served: bool,
    /// Before login: when to close the connection. After login: when to check it next.
    pub deadline: Tick,
    /// When its only valid entry in the timer wheel fires.
    pub scheduled: Tick,
    /// The part of the transport handshake received so far.
    handshake: Vec<u8>,
    /// Received bytes postponed to a later turn.
    #[expect(clippy::box_collection, reason = "most connections have none")]
    pub postpone: Option<Box<Vec<u8>>>,
    /// Set for connections that receive HTTP requests and for HTTP transports.
    pub http: Option<Http>,
    gone: bool,
    /// Set when the session is detached or carried by another connection.
    pub away: Option<Box<Away>>,
    /// Set between HELLO and WELCOME in realms with users.
    pub login: Option<Box<LoggingIn>>,
    /// The tunnel through which it carries or requests a session; otherwise 0.
    pub tunnel: u64,
    /// Set if the client speaks MQTT.
    pub mqtt: Option<Box<MqttConn>>,
    /// Set for a session of the gateway.
    pub hosted: Option<Box<Hosted>>,
}

/// Idle connections are many.
const _: () = assert!(size_of::<Conn>() <= 320);

/// The front end that serves a connection.
pub(crate) enum Protocol {
    Wamp,
    Mqtt,
    Gateway,
}

impl Phase {
    /// Whether the connection counts as a pending login.
    pub const fn is_login(self) -> bool {
        matches!(self, Self::Opening | Self::Login | Self::Resuming)
    }
}

impl Conn {
    pub fn new(id: ConnId, listener: u16, origin: Origin, now: Tick) -> Self {
        Self {
            id,
            phase: Phase::Opening,
            framing: Framing::RawSocket,
            serializer: Serializer::Json,
            framer: None,
            listener,
            origin,
            proxy_header_read: false,
            served: false,
            dirty: false,
            sending: false,
            paused: false,
            pinged: false,
            unacknowledged: false,
            peer_message_max: u32::MAX,
            sending_bytes: 0,
            partial_bytes: 0,
            login_places: 0,
            wants_trust_level: false,
            keeps_events: false,
            dropped: 0,
            last_heard: now,
            deadline: now,
            scheduled: Tick::MAX,
            out: Outbound::default(),
            deflate: None,
            tls: None,
            handshake: Vec::new(),
            postpone: None,
            http: None,
            session: None,
            gone: false,
            away: None,
            login: None,
            tunnel: 0,
            mqtt: None,
            hosted: None,
        }
    }

    /// Makes a new connection one without a socket. It always counts as sending, so the driver never sees it.
    pub fn without_socket(self, serializer: Serializer, http: Http) -> Self {
        Self {
            phase: Phase::Login,
            serializer,
            sending: true,
            peer_message_max: MESSAGE_BYTES_MAX as u32,
            // It receives no bytes and only stores the message limit.
            framer: Some(Framer::new(Framing::RawSocket, Role::Server, serializer, LOGIN_MESSAGE_BYTES_MAX)),
            http: Some(http),
            ..self
        }
    }

    /// As [`Conn::without_socket`], for a session of the connection in slot `host`. It has no timer.
    pub fn hosted_by(self, host: Slot, serializer: Serializer) -> Self {
        Self {
            hosted: Some(Hosted::new(host)),
            scheduled: 0,
            ..self.without_socket(serializer, Http::Hosted)
        }
    }

    #[inline]
    pub const fn protocol(&self) -> Protocol {
        match (&self.mqtt, &self.hosted) {
            (None, None) => Protocol::Wamp,
            (Some(_), _) => Protocol::Mqtt,
            (None, Some(_)) => Protocol::Gateway,
        }
    }

    /// Notes that the peer is alive.
    #[inline]
    pub const fn heard(&mut self, now: Tick) {
        (self.last_heard, self.pinged) = (now, false);
    }

    /// The driver has output of this connection.
    pub const fn is_sending(&self) -> bool {
        self.sending
    }

    /// The connection has ended; its slot is freed when the session has left all tables.
    pub const fn is_gone(&self) -> bool {
        self.gone
    }

    /// It waits for its first login.
    pub const fn is_new(&self) -> bool {
        self.phase.is_login() && !self.served
    }

    /// Its last session has left all tables, so events are for the next one.
    pub const fn forget_losses(&mut self) {
        self.dropped = 0;
    }

    /// Copies from the session's features what event delivery needs to know.
    pub fn follow_features(&mut self) {
        self.wants_trust_level =
            self.session.as_ref().is_some_and(|it| it.features.has(Features::SUBSCRIBER_TRUST));
    }

    /// Bytes that wait for the client, in any form.
    pub fn queued_bytes(&self) -> usize {
        self.out.bytes() + self.backlog_bytes() + self.hosted.as_ref().map_or(0, |it| it.queued_bytes())
    }

    /// Drops the oldest events until at most `bytes_max` bytes remain. The next event reports the losses.
    pub fn drop_oldest(&mut self, bytes_max: usize) -> Dropped {
        let form = (self.framing, self.serializer);
        let dropped = self.out.drop_oldest_events(form, bytes_max);
        let losses = dropped.events + dropped.untold;
        if losses > 0 && !self.out.handle_losses(form, self.peer_message_max as usize, losses) {
            self.add_losses(losses);
        }
        dropped
    }

    /// Counts lost events; the next event that is queued reports them.
    pub fn add_losses(&mut self, events: u64) {
        self.dropped = self.dropped.saturating_add(u32::try_from(events).unwrap_or(u32::MAX));
    }

    /// Appends a control frame of the transport in the form in which it is queued.
    pub fn write_control(&self, kind: FrameKind, payload: &[u8], out: &mut Vec<u8>) {
        if self.mqtt.is_some() {
            return mqtt::websocket::write_control(kind, payload, out);
        }
        write_header(self.framing, self.serializer, kind, payload.len(), out);
        out.extend_from_slice(payload);
    }

    /// Bytes queued or being sent.
    pub fn held_bytes(&self) -> usize {
        self.out.bytes() + self.sending_bytes as usize
    }
}

//! Transport handshakes: PROXY header, RawSocket handshake, WebSocket upgrade.

use crate::conn::Phase;
use crate::conn::conns::Conns;
use crate::conn::http_side::is_for_gateway;
use crate::conn::mqtt::CONNECT;
use base::limits::{LOGIN_MESSAGE_BYTES_MAX, PROXY_BYTES_MAX};
use codec::http;
use codec::transport::proxy::{self, Source};
use codec::transport::{Credentials, Framer, Framing, Role, rawsocket, upgrade};
use codec::wamp::Serializer;
use identity::{Origin, Slot};
use model::config::{Listener, Transport};
use model::metrics::Counter;
use router::env::ShardEnv;
use router::env::text::shorten;
use std::borrow::Cow;

/// A head up to this length is parsed whenever a piece of it arrives.
const SHORT_HEAD_BYTES: usize = 1_024;
/// Empty lines before a request, which each parse has to skip again.
const EMPTY_LINES_BYTES_MAX: usize = 256;

/// Result of handling handshake bytes.
pub(crate) enum Opened<'b> {
    /// The handshake is incomplete, or was refused.
    Nothing,
    /// The handshake is complete; these bytes follow it.
    Rest(&'b mut [u8]),
    /// The client speaks HTTP; these are the bytes received so far.
    Http(Cow<'b, [u8]>),
    /// The client asks the gateway; these are the bytes received so far.
    Gateway(Vec<u8>),
}

impl Conns {
    /// Handles bytes received before the transport handshake is complete.
    pub(crate) fn open<'b>(&mut self, env: &mut ShardEnv, slot: Slot, bytes: &'b mut [u8]) -> Opened<'b> {
        let &Listener { transport, proxy_protocol, mqtt, .. } = self.listener(slot);
        let conn = self.at(slot);
        let bytes = match proxy_protocol && !conn.proxy_header_read {
            true => match self.read_proxy_header(env, slot, bytes) {
                Some(rest) => rest,
                None => return Opened::Nothing,
            },
            false => bytes,
        };
        if self.refuses_hello(env, slot, bytes) {
            return Opened::Nothing;
        }
        let takes_mqtt = transport == Transport::Mqtt || transport == Transport::Auto && mqtt;
        if !takes_mqtt && is_mqtt_connect(bytes) && self.at(slot).handshake.is_empty() {
            self.refused(
                env,
                slot,
                &"it speaks MQTT over TCP, which needs a listener with the transport mqtt",
            );
            self.close(env, slot, 1002);
            return Opened::Nothing;
        }
        match transport {
            Transport::RawSocket => self.open_rawsocket(env, slot, bytes),
            Transport::WebSocket => self.open_websocket(env, slot, bytes),
            Transport::Mqtt => self.open_mqtt(slot, bytes),
            Transport::Http => Opened::Http(Cow::Borrowed(bytes)),
            Transport::Auto => match self.at(slot).handshake.first().or(bytes.first()) {
                Some(&rawsocket::MAGIC) => self.open_rawsocket(env, slot, bytes),
                Some(&CONNECT) if mqtt => self.open_mqtt(slot, bytes),
                Some(_) => self.open_websocket(env, slot, bytes),
                None => Opened::Nothing,
            },
        }
    }

    /// Lets a connection of the gateway begin a transport handshake; proxies reuse connections for any path.
    pub(crate) fn reopen(&mut self, env: &mut ShardEnv, slot: Slot) {
        let conn = self.at(slot);
        (conn.phase, conn.http) = (Phase::Opening, None);
        self.forget_forwarded(slot);
        self.logins += 1;
        self.set_deadline(env, slot, self.config.timeouts.login);
        self.addresses.closed(slot);
        if self.logins > env.config.limits.logins_pending_max.div_ceil(env.config.shards as u32)
            || !self.admit_unless_proxy(env, slot)
        {
            self.close(env, slot, 1008);
        }
    }

    /// Reads the PROXY header. Returns the bytes after it once it is complete and valid.
    pub(super) fn read_proxy_header<'b>(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        bytes: &'b mut [u8],
    ) -> Option<&'b mut [u8]> {
        let conn = self.at(slot);
        let held = conn.handshake.len();
        conn.handshake.extend_from_slice(&bytes[..bytes.len().min(PROXY_BYTES_MAX - held)]);
        match proxy::parse(&conn.handshake) {
            Ok(None) => None,
            Ok(Some((source, header_bytes))) => {
                conn.handshake = Vec::new();
                conn.proxy_header_read = true;
                match source {
                    Source::Client(ip) => conn.origin = ip.into(),
                    Source::Hidden => conn.origin = Origin::Hidden,
                    Source::Proxy => {}
                }
                if !self.admit_unless_proxy(env, slot) {
                    self.close(env, slot, 1008);
                    return None;
                }
                // The header ends within `bytes`, because the bytes held before did not complete it.
                Some(&mut bytes[header_bytes - held..])
            }
            Err(error) => {
                env.metrics.count(Counter::ProxyHeadersRefused);
                self.refused(env, slot, &error);
                self.close(env, slot, 1002);
                None
            }
        }
    }

    fn open_mqtt<'b>(&mut self, slot: Slot, bytes: &'b mut [u8]) -> Opened<'b> {
        self.begin_mqtt(slot, false);
        Opened::Rest(bytes)
    }

    fn open_rawsocket<'b>(&mut self, env: &mut ShardEnv, slot: Slot, bytes: &'b mut [u8]) -> Opened<'b> {
        let message_bytes_max = self.listener(slot).message_max as usize;
        let conn = self.at(slot);
        let taken = (4 - conn.handshake.len()).min(bytes.len());
        conn.handshake.extend_from_slice(&bytes[..taken]);
        let first = conn.handshake.first().copied().unwrap_or(0x7f);
        let octets = match <[u8; 4]>::try_from(conn.handshake.as_slice()) {
            Ok(octets) => octets,
            // Refuses anything that is not a handshake at its first octet.
            Err(_) if first == 0x7f => return Opened::Nothing,
            Err(_) => [first, 0, 0, 0],
        };
        conn.handshake = Vec::new();
        match rawsocket::parse_request(octets) {
            Err(error) => {
                self.refused(env, slot, &error);
                if let Some(answer) = error.answer() {
                    self.push_bytes(env, slot, &answer);
                }
                self.close(env, slot, 1002);
                Opened::Nothing
            }
            Ok(request) => {
                let answer = rawsocket::Handshake { serializer: request.serializer, message_bytes_max };
                self.push_bytes(env, slot, &rawsocket::write(answer));
                self.at(slot).peer_message_max = request.message_bytes_max as u32;
                self.set_framing(slot, Framing::RawSocket, request.serializer);
                Opened::Rest(&mut bytes[taken..])
            }
        }
    }

    fn open_websocket<'b>(&mut self, env: &mut ShardEnv, slot: Slot, bytes: &'b mut [u8]) -> Opened<'b> {
        let conn = self.at(slot);
        let listener = usize::from(conn.listener);
        let held = conn.handshake.len();
        let bytes_max = env.config.limits.http_head_max as usize;
        let taken = bytes.len().min(bytes_max.saturating_sub(held));
        conn.handshake.extend_from_slice(&bytes[..taken]);
        // Parsing a long head again for each small piece would take quadratic time.
        if held > SHORT_HEAD_BYTES && held + taken < bytes_max && !bytes[..taken].contains(&b'\n') {
            return Opened::Nothing;
        }
        let head = std::mem::take(&mut conn.handshake);
        if head.get(..EMPTY_LINES_BYTES_MAX).is_some_and(|start| start.trim_ascii().is_empty()) {
            self.refuse_upgrade(env, slot, upgrade::UpgradeError::Malformed("too many empty lines"), &[]);
            return Opened::Nothing;
        }
        if is_for_gateway(self, &self.config.listeners[listener], &head) {
            return Opened::Gateway([&head, &bytes[taken..]].concat());
        }
        if self.config.listeners[listener].http {
            match http::is_request(&head) {
                None => {
                    self.at(slot).handshake = head;
                    return Opened::Nothing;
                }
                Some(false) => {}
                Some(true) => return Opened::Http([&head, &bytes[taken..]].concat().into()),
            }
        }
        let deflate = self.deflate_accepts(env, listener);
        let Listener { path, echo, origins, mqtt, .. } = &self.config.listeners[listener];
        let accepts =
            upgrade::Accepts { path, is_echo: *echo, has_mqtt: *mqtt, deflate, origins: Some(origins) };
        match upgrade::parse_request(&head, accepts) {
            Ok(None) if head.len() >= bytes_max => {
                self.refuse_upgrade(env, slot, upgrade::UpgradeError::TooLarge, &head);
            }
            Ok(None) => self.at(slot).handshake = head,
            Err(error) => {
                self.follow_proxy(slot, &head);
                self.refuse_upgrade(env, slot, error, &head);
            }
            Ok(Some(_)) if !self.admit_forwarded(env, slot, &head) => self.close(env, slot, 1008),
            Ok(Some(request)) => {
                let mut answer = Vec::new();
                upgrade::write_accept(&request, &mut answer);
                self.push_bytes(env, slot, &answer);
                let rest = request.head_bytes.saturating_sub(held).min(bytes.len());
                let conn = self.at(slot);
                conn.origin = conn.origin.for_page(request.is_foreign_page);
                if request.mqtt.is_some() {
                    self.begin_mqtt(slot, true);
                    return Opened::Rest(&mut bytes[rest..]);
                }
                self.keep_credentials(slot, request.credentials);
                let spoken = request.subprotocol.unwrap_or(Serializer::Json.into());
                self.set_framing(slot, spoken.framing(), spoken.serializer);
                self.set_up_compression(env, slot, request.deflate);
                if request.subprotocol.is_none() {
                    self.begin_echo(env, slot);
                }
                return Opened::Rest(&mut bytes[rest..]);
            }
        }
        Opened::Nothing
    }

    /// Keeps the credentials of a request for its login, unless a foreign page made the browser send them.
    pub(crate) fn keep_credentials(&mut self, slot: Slot, sent: Option<Box<Credentials>>) {
        let listener = self.listener(slot);
        if let Some(credentials) = sent.filter(|sent| sent.are_trusted(|origin| listener.names(origin))) {
            self.credentials.insert(slot, credentials);
        }
    }

    fn refuse_upgrade(&mut self, env: &mut ShardEnv, slot: Slot, error: upgrade::UpgradeError, head: &[u8]) {
        match origin_of(head).filter(|_| error == upgrade::UpgradeError::Origin) {
            Some(origin) => self.refused(env, slot, &format_args!("{error}: {}", shorten(origin))),
            None => self.refused(env, slot, &error),
        }
        let mut answer = Vec::new();
        upgrade::write_refusal(error, http::Date::at(env.unix_ms()).as_str(), &mut answer);
        self.push_bytes(env, slot, &answer);
        self.close(env, slot, 1002);
    }

    /// Sets up framing after the handshake. Until login only short messages are accepted.
    fn set_framing(&mut self, slot: Slot, framing: Framing, serializer: Serializer) {
        let conn = self.at(slot);
        conn.framing = framing;
        conn.serializer = serializer;
        conn.framer = Some(Framer::new(framing, Role::Server, serializer, LOGIN_MESSAGE_BYTES_MAX));
        conn.phase = Phase::Login;
    }
}

/// The `Origin` header of a request.
fn origin_of(head: &[u8]) -> Option<&str> {
    let lines = head.split(|byte| *byte == b'\n').filter_map(|line| str::from_utf8(line).ok());
    let mut headers = lines.filter_map(|line| line.split_once(':'));
    Some(headers.find(|(name, _)| name.eq_ignore_ascii_case("origin"))?.1.trim())
}

/// Whether these bytes begin with a CONNECT. Its protocol name follows a length of up to four bytes.
fn is_mqtt_connect(bytes: &[u8]) -> bool {
    bytes.first() == Some(&CONNECT) && bytes.windows(2).take(8).any(|pair| pair == b"MQ")
}

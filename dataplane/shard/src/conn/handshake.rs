//! Transport handshakes: PROXY header, RawSocket handshake, WebSocket upgrade.

use crate::conn::conns::Conns;
use crate::conn::http_side::is_for_gateway;
use crate::conn::mqtt::CONNECT;
use crate::conn::{Phase, echo, encryption, forwarded};
use base::limits::{LOGIN_MESSAGE_BYTES_MAX, PROXY_BYTES_MAX};
use codec::http;
use codec::transport::proxy::{self, Source};
use codec::transport::upgrade::UpgradeError;
use codec::transport::{Framer, Framing, Role, rawsocket, upgrade};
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

/// Handles bytes received before the transport handshake is complete.
pub(crate) fn open<'b>(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, bytes: &'b mut [u8]) -> Opened<'b> {
    let &Listener { transport, mqtt, .. } = conns.listener(slot);
    let Some(bytes) = read_proxy_header(conns, env, slot, bytes) else { return Opened::Nothing };
    if encryption::refuses_hello(conns, env, slot, bytes) {
        return Opened::Nothing;
    }
    let takes_mqtt = transport == Transport::Mqtt || transport == Transport::Auto && mqtt;
    if !takes_mqtt && is_mqtt_connect(bytes) && conns.at(slot).handshake.is_empty() {
        conns.refused(env, slot, &"it speaks MQTT over TCP, which needs a listener with the transport mqtt");
        conns.close(env, slot, 1002);
        return Opened::Nothing;
    }
    match (transport, conns.at(slot).handshake.first().or(bytes.first()).copied()) {
        (Transport::Http, _) => Opened::Http(Cow::Borrowed(bytes)),
        (Transport::Auto, None) => Opened::Nothing,
        (Transport::RawSocket, _) | (Transport::Auto, Some(rawsocket::MAGIC)) => {
            open_rawsocket(conns, env, slot, bytes)
        }
        (Transport::Mqtt, _) | (Transport::Auto, Some(CONNECT)) if takes_mqtt => {
            conns.begin_mqtt(slot, false);
            Opened::Rest(bytes)
        }
        _ => open_websocket(conns, env, slot, bytes),
    }
}

/// Lets a connection of the gateway begin a transport handshake; proxies reuse connections for any path.
pub(crate) fn reopen(conns: &mut Conns, env: &mut ShardEnv, slot: Slot) {
    let conn = conns.at(slot);
    (conn.phase, conn.http) = (Phase::Opening, None);
    forwarded::forget_forwarded(conns, slot);
    conns.await_login(env, slot, conns.config.timeouts.login);
    conns.addresses.closed(slot);
    if conns.logins.are_too_many(env) || !forwarded::admit_unless_proxy(conns, env, slot) {
        conns.close(env, slot, 1008);
    }
}

/// Reads the PROXY header if one is due. Returns the bytes after it once it is complete and valid.
pub(super) fn read_proxy_header<'b>(
    conns: &mut Conns,
    env: &mut ShardEnv,
    slot: Slot,
    bytes: &'b mut [u8],
) -> Option<&'b mut [u8]> {
    if !conns.listener(slot).proxy_protocol || conns.at(slot).proxy_header_read {
        return Some(bytes);
    }
    let conn = conns.at(slot);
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
            if !forwarded::admit_unless_proxy(conns, env, slot) {
                conns.close(env, slot, 1008);
                return None;
            }
            // The header ends within `bytes`, because the bytes held before did not complete it.
            Some(&mut bytes[header_bytes - held..])
        }
        Err(error) => {
            env.metrics.count(Counter::ProxyHeadersRefused);
            conns.refused(env, slot, &error);
            conns.close(env, slot, 1002);
            None
        }
    }
}

fn open_rawsocket<'b>(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, bytes: &'b mut [u8]) -> Opened<'b> {
    let message_bytes_max = conns.listener(slot).message_max as usize;
    let conn = conns.at(slot);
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
            conns.refused(env, slot, &error);
            if let Some(answer) = error.answer() {
                conns.push_bytes(env, slot, &answer);
            }
            conns.close(env, slot, 1002);
            Opened::Nothing
        }
        Ok(request) => {
            let answer = rawsocket::Handshake { serializer: request.serializer, message_bytes_max };
            conns.push_bytes(env, slot, &rawsocket::write(answer));
            conns.at(slot).peer_message_max = request.message_bytes_max as u32;
            set_framing(conns, slot, Framing::RawSocket, request.serializer);
            Opened::Rest(&mut bytes[taken..])
        }
    }
}

fn open_websocket<'b>(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, bytes: &'b mut [u8]) -> Opened<'b> {
    let conn = conns.at(slot);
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
        refuse_upgrade(conns, env, slot, UpgradeError::Malformed("too many empty lines"), &[]);
        return Opened::Nothing;
    }
    if is_for_gateway(conns, &conns.config.listeners[listener], &head) {
        return Opened::Gateway([&head, &bytes[taken..]].concat());
    }
    if conns.config.listeners[listener].http {
        match http::is_request(&head) {
            None => {
                conns.at(slot).handshake = head;
                return Opened::Nothing;
            }
            Some(false) => {}
            Some(true) => return Opened::Http([&head, &bytes[taken..]].concat().into()),
        }
    }
    let deflate = conns.deflate_accepts(env, listener);
    let Listener { path, echo, origins, mqtt, .. } = &conns.config.listeners[listener];
    let accepts = upgrade::Accepts { path, is_echo: *echo, has_mqtt: *mqtt, deflate, origins: Some(origins) };
    match upgrade::parse_request(&head, accepts) {
        Ok(None) if head.len() >= bytes_max => {
            refuse_upgrade(conns, env, slot, UpgradeError::TooLarge, &head)
        }
        Ok(None) => conns.at(slot).handshake = head,
        Err(error) => {
            forwarded::follow_proxy(conns, slot, &head);
            refuse_upgrade(conns, env, slot, error, &head);
        }
        Ok(Some(_)) if !forwarded::admit_forwarded(conns, env, slot, &head) => conns.close(env, slot, 1008),
        Ok(Some(request)) => {
            let mut answer = Vec::new();
            upgrade::write_accept(&request, &mut answer);
            conns.push_bytes(env, slot, &answer);
            let rest = request.head_bytes.saturating_sub(held).min(bytes.len());
            let conn = conns.at(slot);
            conn.origin = conn.origin.for_page(request.is_foreign_page);
            if request.mqtt.is_some() {
                conns.begin_mqtt(slot, true);
                return Opened::Rest(&mut bytes[rest..]);
            }
            conns.keep_credentials(slot, slot, request.credentials);
            let spoken = request.subprotocol.unwrap_or(Serializer::Json.into());
            set_framing(conns, slot, spoken.framing(), spoken.serializer);
            conns.set_up_compression(env, slot, request.deflate);
            if request.subprotocol.is_none() {
                echo::begin_echo(conns, env, slot);
            }
            return Opened::Rest(&mut bytes[rest..]);
        }
    }
    Opened::Nothing
}

fn refuse_upgrade(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, error: UpgradeError, head: &[u8]) {
    match origin_of(head).filter(|_| error == UpgradeError::Origin) {
        Some(origin) => conns.refused(env, slot, &format_args!("{error}: {}", shorten(origin))),
        None => conns.refused(env, slot, &error),
    }
    let mut answer = Vec::new();
    upgrade::write_refusal(error, http::Date::at(env.unix_ms()).as_str(), &mut answer);
    conns.push_bytes(env, slot, &answer);
    conns.close(env, slot, 1002);
}

/// Sets up framing after the handshake. Until login only short messages are accepted.
fn set_framing(conns: &mut Conns, slot: Slot, framing: Framing, serializer: Serializer) {
    let conn = conns.at(slot);
    conn.framing = framing;
    conn.serializer = serializer;
    conn.framer = Some(Framer::new(framing, Role::Server, serializer, LOGIN_MESSAGE_BYTES_MAX));
    conn.phase = Phase::Login;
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

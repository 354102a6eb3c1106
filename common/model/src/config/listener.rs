//! `[[listener]]`: where clients connect.

use super::key::keys;
use super::kind::Kind::{self, Integer, Size, Text};
use super::reader::{Section, Source};
use super::table::table;
use super::tls::{self, ClientCertificates, PEM_FILE, PEM_FILES, TlsFiles, TlsResumption, TlsVersion};
use super::value::{self, Value};
use crate::security::network::Network;
use base::labels;
use base::limits::MESSAGE_BYTES_MAX;
use base::uri::{UriRule, is_valid};
use codec::http::is_request;
use codec::transport::origins;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use toml::de::DeValue;

labels! {
    /// How peers speak on a listener.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Transport {
        WebSocket = "websocket",
        RawSocket = "rawsocket",
        /// Either: the first octet tells.
        Auto = "auto",
        /// Long-poll and server-sent events only.
        Http = "http",
        /// MQTT without WebSocket.
        Mqtt = "mqtt",
    }
}

labels! {
    /// Whether WebSocket messages may be compressed (permessage-deflate, RFC 7692).
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Compression {
        Off = "off",
        /// Each message by itself: no memory for a connection, and an event is compressed once for all its
        /// receivers.
        NoTakeover = "no_takeover",
        /// With earlier messages as context, where the client agrees.
        Takeover = "takeover",
    }
}

/// A Unix-domain socket that a listener listens on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnixSocket {
    pub path: PathBuf,
    /// Permissions of the socket's file.
    pub mode: u32,
}

table! {
    /// Where clients connect. A file with any `[[listener]]` replaces both default ones; at most 16.
    ///
    /// Each listener costs a socket and an accept operation on every shard. Changes of `connections_max` and
    /// `origins` apply to new connections.
    "[[listener]]" Listener {
        /// `"websocket"`, `"rawsocket"`, `"auto"` (both on one port, told apart by a connection's first
        /// byte), `"http"` (long-poll, server-sent events and the gateway only), or `"mqtt"`.
        ///
        /// Prefer RawSocket between servers: its frames are shorter and need no unmasking.
        transport: Transport = "websocket", Kind::Choice(Transport::NAMES), Data;
        /// IP address and port; port 0 lets the kernel choose. `"[::]:18080"` listens on all IPv6 and IPv4
        /// addresses. The default is `"127.0.0.1:18082"` for rawsocket and `"127.0.0.1:1883"` for mqtt.
        ///
        /// Loopback by default, so nobody puts a node without authentication on a network by accident. In
        /// every table, `[::]` serves only IPv6 if the file also has an IPv4 address with the same port.
        address: SocketAddr = "127.0.0.1:18080", ADDRESS, Data;
        /// Start without this listener if its address is already in use.
        ///
        /// The built-in configuration sets this for its MQTT listener, because many machines run another
        /// broker.
        optional: bool = false, Kind::Boolean, Data;
        /// URL path of the WebSocket endpoint. For websocket and auto.
        ///
        /// Most WAMP examples use the default.
        path: String = "/ws", Text(
            "a path of at most 255 visible ASCII characters that starts with \"/\"", is_url_path), Data;
        /// Maximum number of open connections on this listener, divided equally among the shards.
        ///
        /// The default is the size the node is designed for.
        connections_max: u32 = 1000000, Integer(1, 10_000_000), Now;
        /// Longest WAMP message or MQTT packet, received or sent. A rawsocket listener announces the largest
        /// power of two that fits.
        ///
        /// Enough for most calls and events, and small enough that one client is no burden: 512 half-sent
        /// messages fill their half of `memory.max`. 16MiB is RawSocket's limit.
        message_max: u32 = "1MiB", Size(512, MESSAGE_BYTES_MAX as u64), Data;
        /// Length of each shard's accept queue in the kernel.
        ///
        /// The kernel's own limit (`net.core.somaxconn`) is 4096 by default. Raise both when many clients
        /// reconnect at once.
        backlog: u32 = 4096, Integer(1, 65_535), Data;
        /// Compression of messages (permessage-deflate) for clients that offer it: `"off"`, `"no_takeover"`
        /// (each message separately) or `"takeover"` (with earlier messages as context). Not for rawsocket
        /// and http.
        ///
        /// It costs CPU for each message and helps on slow networks only. `"no_takeover"` needs no memory per
        /// connection, and compresses an event once for all its receivers. `"takeover"` compresses small
        /// messages better, but reserves 384 KiB per connection to compress and 64 KiB to decompress. These
        /// contexts may use an eighth of `memory.max`; further connections are compressed without context
        /// (`signalbox_compression_contexts_refused_total`).
        ///
        /// A logged-in client can make its shard decompress about 1,000 bytes for each byte that it sends, up
        /// to `message_max` per message (`signalbox_inflated_bytes_total`). So that other clients are still
        /// served, a shard decompresses 256 KiB plus one message per turn. It postpones the rest, and stops
        /// reading from their senders meanwhile (`signalbox_inflates_put_off_total`).
        compression: Compression = "off", Kind::Choice(Compression::NAMES), Data;
        /// Compression level, from fastest (1) to smallest (9).
        ///
        /// Higher levels take several times the CPU for a few per cent.
        compression_level: u8 = 3, Integer(1, 9), Data;
        /// Each connection begins with a PROXY header (version 1 or 2), which gives the client's address.
        ///
        /// Anyone who can connect can forge this header, so list your proxies in `proxy_from`.
        proxy_protocol: bool = false, Kind::Boolean, Data;
        /// With `proxy_protocol`: the addresses and networks that may connect; `[]`: all.
        ///
        /// Sources, limits and the audit log trust the address in the header.
        proxy_from: Vec<String> = [], Kind::List {
            max: 64,
            allowed: "networks, such as [\"10.0.0.0/24\"]",
            is_valid: |text| text.parse::<Network>().is_ok(),
        }, Data;
        /// Addresses and networks of HTTP proxies whose `X-Forwarded-For` names the client.
        ///
        /// The client is the last address in the header that is not one of these. Sources, limits, the rule
        /// for anonymous clients and the logs use it. Each proxy must set the header or append to it.
        trusted_proxies: Vec<String> = [], Kind::List {
            max: 64,
            allowed: "networks, such as [\"10.0.0.0/24\"]",
            is_valid: |text| text.parse::<Network>().is_ok(),
        }, Data;
        /// Echo WebSocket messages back instead of speaking WAMP. For test suites; only for websocket.
        echo: bool = false, Kind::Boolean, Data;
        /// Also serve long-poll and server-sent events, below `/wamp/longpoll/` and `/wamp/sse/`. For
        /// websocket and auto; always on for http.
        ///
        /// Off by default, so that a node exposes only the transports that it needs.
        http: bool = false, Kind::Boolean, Data;
        /// Also serve MQTT over WebSocket, at `/mqtt` and at `path`. For websocket and auto; auto then
        /// accepts plain MQTT too. Always on for mqtt.
        mqtt: bool = false, Kind::Boolean, Data;
        /// The realm of all MQTT clients of this listener; with `""` it comes from the user name, TLS or
        /// `mqtt.realm`.
        mqtt_realm: String = "", REALM, Data;
        /// The web pages that browsers may connect from, such as `["https://app.example"]`; `"*"` is all.
        /// `"https://*.app.example"` names all subdomains, and `"http://app.example:*"` all ports.
        ///
        /// Most WAMP servers admit every page, and the realm decides what a session may do. A page in a
        /// browser on this machine counts as a local client only if it comes from localhost or is listed
        /// here. `"*"` does not count as listing it.
        origins: Vec<String> = ["*"], ORIGINS, Now;
        /// Path of a Unix-domain socket to listen on instead of an address; `""` is none. Its clients count
        /// as local. A stale socket file is replaced.
        ///
        /// It opens no port, and the file's permissions decide who may connect. All shards accept from it in
        /// turn.
        socket: Option<UnixSocket> = "", Text(
            "the path of a socket of at most 107 bytes, or \"\"",
            |path| path.len() <= SOCKET_BYTES_MAX && !path.contains('\0')), Data;
        /// PEM file with the certificate chain of this listener, its own certificate first; `""`: no TLS. A
        /// list such as `["a.pem", "b.pem"]` serves several host names: a client gets the first certificate
        /// that matches the name it asks for (SNI), or else the first in the list.
        ///
        /// TLS lowers a shard's throughput of short messages by about 30 %. Changed TLS files apply to new
        /// connections within five seconds. With `proxy_protocol` the PROXY header comes first, in the clear.
        tls_certificate: Vec<PathBuf> = "", PEM_FILES, Now;
        /// PEM file with the private key of the certificate. With several certificates, list their keys in
        /// the same order.
        ///
        /// Keep keys in separate files that only the node may read.
        tls_key: Vec<PathBuf> = "", PEM_FILES, Now;
        /// Client certificates: `"off"`, `"requested"` (optional) or `"required"`.
        ///
        /// A certificate that a client presents must be signed by `tls_authorities`, or the connection is
        /// refused.
        tls_clients: ClientCertificates = "off", Kind::Choice(ClientCertificates::NAMES), Now;
        /// PEM file with the certificate authorities (CAs) that may sign client certificates.
        ///
        /// The system's CAs are not trusted.
        tls_authorities: PathBuf = "", PEM_FILE, Now;
        /// PEM file with certificate revocation lists (CRL, version 2), or a list of such files; `""`: none.
        ///
        /// Once this is set, each CA in a client's chain needs a CRL, or the client is refused. That way a
        /// forgotten CRL cannot let a revoked certificate in.
        tls_revocations: Vec<PathBuf> = "", PEM_FILES, Now;
        /// Lowest version of TLS that clients may speak: `"1.2"` or `"1.3"`.
        ///
        /// Older clients support only 1.2. Older versions are insecure and not offered.
        tls_version_min: TlsVersion = "1.2", Kind::Choice(TlsVersion::NAMES), Now;
        /// Which clients may resume a TLS session with a ticket: `"off"`, `"1.3"` or `"all"` (TLS 1.2 too).
        ///
        /// Tickets cost TLS 1.2 its forward secrecy: whoever gets the cluster key later can decrypt recorded
        /// connections. That does not apply to TLS 1.3.
        tls_resumption: TlsResumption = "1.3", Kind::Choice(TlsResumption::NAMES), Now;
        /// Let the kernel encrypt outgoing data (kTLS) where it can. Only for TLS 1.3 over TCP.
        ///
        /// It pays off with network cards that offload encryption, so measure first. A connection that needs
        /// a new key is closed: after 256 GiB of AES-GCM, or when its client asks for one.
        tls_kernel: bool = false, Kind::Boolean, Data;
    }
    also keys! {
        /// Permissions of the socket's file, octal.
        ///
        /// By default only processes of the same user may connect.
        mode = "600", Text("permissions in octal, such as \"660\"", |mode| read_mode(mode).is_some()), Data;
    }
}

/// `listener.mode` is read after the path.
impl Value for Option<UnixSocket> {
    fn read(value: &DeValue<'_>, kind: &Kind) -> Option<Self> {
        let socket = |path: &str| UnixSocket { path: path.into(), mode: 0o600 };
        value::text(value, kind).map(|path| (!path.is_empty()).then(|| socket(path)))
    }

    fn show(&self, _: &Kind) -> String {
        match self {
            Some(socket) => format!("{:?} of mode {:o}", socket.path, socket.mode),
            None => "none".to_owned(),
        }
    }
}

/// An IP address and a port.
pub(super) const ADDRESS: Kind =
    Text("an IP address and a port, such as \"127.0.0.1:18080\"", |text| text.parse::<SocketAddr>().is_ok());

/// Web pages.
pub(super) const ORIGINS: Kind = Kind::List {
    max: 64,
    allowed: "of \"*\" and origins, such as [\"https://app.example\"]",
    is_valid: origins::is_entry,
};

/// The name of a realm, or nothing.
pub(super) const REALM: Kind =
    Text("the name of a realm, or \"\"", |name| name.is_empty() || is_valid(name, UriRule::Loose));

/// The listeners of a file that names none.
fn defaults() -> Vec<Listener> {
    vec![Listener::of(Transport::WebSocket), Listener::of(Transport::RawSocket)]
}

pub(super) fn read(source: &Source<'_>) -> Vec<Listener> {
    let Some(sections) = source.root().sections(Listener::TABLE) else { return defaults() };
    if sections.is_empty() || sections.len() > LISTENERS_MAX {
        let found = format!("{} listeners", sections.len());
        source.root().refuse("listener", found, format!("1 to {LISTENERS_MAX} listeners"));
    }
    sections.iter().take(LISTENERS_MAX).map(listener).collect()
}

fn listener(section: &Section<'_>) -> Listener {
    let transport = section.read("transport", Transport::WebSocket);
    let mut listener = Listener::read(section, Listener::of(transport));
    let Listener { compression, echo, http, mqtt, .. } = listener;
    let name = transport.name();
    let upgrades = matches!(transport, Transport::WebSocket | Transport::Auto);
    if !upgrades && section.has("path") {
        section.refuse("path", format!("a path of a listener of {name}"), "paths of websocket listeners");
    }
    if !upgrades && compression != Compression::Off {
        let found = format!("compression of a listener of {name}");
        section.refuse("compression", found, "compression of websocket listeners");
    }
    if echo && transport != Transport::WebSocket {
        section.refuse("echo", "an echo without WebSocket", "echo of websocket listeners");
    }
    if http && (echo || matches!(transport, Transport::RawSocket | Transport::Mqtt)) {
        section.refuse("http", "HTTP transports", "HTTP transports of websocket and auto listeners");
    }
    if !http && transport == Transport::Http {
        section.refuse("http", "none", "HTTP transports of an http listener");
    }
    if upgrades && http && is_request(format!("GET {}/ ", listener.path).as_bytes()) != Some(false) {
        section.refuse("path", format!("{:?}", listener.path), "a path that HTTP transports do not have");
    }
    if mqtt && (echo || matches!(transport, Transport::RawSocket | Transport::Http)) {
        section.refuse("mqtt", "MQTT", "MQTT of mqtt, websocket and auto listeners");
    }
    if !mqtt && transport == Transport::Mqtt {
        section.refuse("mqtt", "none", "MQTT of an mqtt listener");
    }
    if !mqtt && !listener.mqtt_realm.is_empty() {
        section.refuse("mqtt_realm", "a realm without MQTT", "a realm with listener.mqtt = true");
    }
    let mode = section.read("mode", "600".to_owned());
    if let Some(socket) = &mut listener.socket {
        socket.mode = read_mode(&mode).expect("the value was checked");
        if section.has("address") {
            section.refuse("socket", "an address and a socket", "one of them");
        }
        if listener.optional {
            section.refuse("optional", "an optional socket", "optional listeners with an address");
        }
    }
    tls::check_pairs(section, &listener.tls_certificate, &listener.tls_key);
    let needs_authorities = listener.tls_clients != ClientCertificates::Off;
    if needs_authorities && listener.tls_certificate.is_empty() {
        let allowed = "with listener.tls_clients: the path of a PEM file";
        section.refuse_beside("tls_certificate", &[], "nothing", allowed);
    } else if needs_authorities && listener.tls_authorities.as_os_str().is_empty() {
        let allowed = "with listener.tls_clients: the path of a PEM file";
        section.refuse_beside("tls_authorities", &[], "nothing", allowed);
    }
    if !needs_authorities && !listener.tls_revocations.is_empty() {
        let found = "revocation lists without client certificates";
        section.refuse("tls_revocations", found, "revocation lists with listener.tls_clients");
    }
    listener
}

/// Three or four octal digits, the first of four being zero: permissions and nothing else.
fn read_mode(text: &str) -> Option<u32> {
    let is_octal = matches!(text.len(), 3 | 4) && text.bytes().all(|digit| matches!(digit, b'0'..=b'7'));
    u32::from_str_radix(text, 8).ok().filter(|mode| is_octal && *mode <= 0o777)
}

fn is_url_path(text: &str) -> bool {
    text.starts_with('/')
        && text.len() <= PATH_BYTES_MAX
        && text.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'?' | b'#'))
}

impl Listener {
    /// The defaults of a transport.
    pub fn of(transport: Transport) -> Self {
        let default = Self { transport, http: transport == Transport::Http, ..Self::default() };
        match transport {
            Transport::WebSocket | Transport::Auto => default,
            Transport::RawSocket => {
                Self { address: (Ipv4Addr::LOCALHOST, 18_082).into(), path: String::new(), ..default }
            }
            Transport::Http => Self { path: String::new(), ..default },
            Transport::Mqtt => Self {
                address: (Ipv4Addr::LOCALHOST, 1_883).into(),
                path: String::new(),
                mqtt: true,
                ..default
            },
        }
    }

    /// True when the list has this origin or a pattern for it, and not only `*`.
    pub fn names(&self, origin: &[u8]) -> bool {
        origins::names(&self.origins, origin)
    }

    /// Whether a request with this `Origin` and `Host` may be of a page that is no client of this machine.
    pub fn is_foreign_page(&self, origin: Option<&str>, host: &str) -> bool {
        origins::is_foreign(&self.origins, origin.map(str::as_bytes), host.as_bytes())
    }

    /// Whether a proxy at this address may tell where its clients are.
    pub fn trusts_proxy(&self, address: IpAddr) -> bool {
        let has = |text: &String| text.parse::<Network>().is_ok_and(|network| network.contains(address));
        self.proxy_from.is_empty() || self.proxy_from.iter().any(has)
    }

    /// `None`: connections are not encrypted.
    pub fn tls_files(&self) -> Option<TlsFiles<'_>> {
        (!self.tls_certificate.is_empty()).then_some(TlsFiles {
            table: Self::TABLE.name(),
            certificates: &self.tls_certificate,
            keys: &self.tls_key,
            clients: self.tls_clients,
            authorities: &self.tls_authorities,
            revocations: &self.tls_revocations,
            version_min: self.tls_version_min,
        })
    }

    /// True when pages of this origin may connect.
    pub fn admits(&self, origin: &[u8]) -> bool {
        origins::admits(&self.origins, origin)
    }
}

const LISTENERS_MAX: usize = 16;
/// Longest `path`.
const PATH_BYTES_MAX: usize = 255;
/// Longest path of a Unix-domain socket: what `sockaddr_un` holds with a NUL behind it (unix(7)).
const SOCKET_BYTES_MAX: usize = 107;

#[cfg(test)]
mod tests {
    use super::super::Config;
    use super::*;
    use std::path::Path;

    fn parse(text: &str) -> Result<Listener, String> {
        let config = Config::parse(&format!("[[listener]]\n{text}"), Path::new("test.toml"));
        config.map(|mut config| config.listeners.remove(0)).map_err(|error| error.to_string())
    }

    #[test]
    fn http_is_served_by_itself_or_beside_websocket() {
        assert!(
            parse("transport = \"http\"").is_ok_and(|listener| listener.http && listener.path.is_empty())
        );
        for transport in ["websocket", "auto"] {
            let text = format!("transport = \"{transport}\"");
            assert!(parse(&text).is_ok_and(|listener| !listener.http));
            assert!(parse(&format!("{text}\nhttp = true")).is_ok_and(|listener| listener.http));
        }
        for (text, key) in [
            ("transport = \"rawsocket\"\nhttp = true", "http"),
            ("transport = \"http\"\nhttp = false", "http"),
            ("transport = \"http\"\npath = \"/ws\"", "path"),
            ("transport = \"http\"\ncompression = \"takeover\"", "compression"),
            ("http = true\npath = \"/wamp/sse\"", "path"),
            ("echo = true\nhttp = true", "http"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.starts_with(&format!("test.toml:3: listener.{key}: found ")), "{error}");
        }
    }

    #[test]
    fn origins_are_all_or_those_that_are_named() {
        assert!(Listener::of(Transport::WebSocket).admits(b"https://anywhere.example"));
        let listener =
            parse("origins = [\"https://App.example\", \"http://localhost:8080\"]").expect("right");
        assert!(listener.names(b"https://app.example"));
        assert!(!Listener::of(Transport::WebSocket).names(b"https://app.example"));
        assert!(listener.admits(b"https://app.example") && listener.admits(b"http://localhost:8080"));
        for other in [&b"http://app.example"[..], b"https://app.example:444", b"null", b"*", b""] {
            assert!(!listener.admits(other));
        }
        assert!(parse("origins = []").is_ok_and(|listener| !listener.admits(b"https://app.example")));
        for wrong in ["a", "https://", "://a", "https://a/", "https://a b", "https://u@a"] {
            let error = parse(&format!("origins = [\"{wrong}\"]")).expect_err(wrong);
            assert!(error.starts_with("test.toml:2: listener.origins: found "), "{error}");
        }
    }
}

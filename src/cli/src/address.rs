//! The URL of an admin endpoint or a listener.

use base::labels;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use url::Url;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Address {
    pub protocol: Protocol,
    pub is_tls: bool,
    /// A name or an IP address without brackets.
    pub host: String,
    pub port: u16,
    /// Of HTTP and WebSocket.
    pub path: String,
    /// A Unix-domain socket, which takes the place of host and port.
    pub socket: Option<String>,
}

labels! {
    /// Each is named like its scheme without TLS.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Protocol {
        Admin = "http",
        WebSocket = "ws",
        RawSocket = "rs",
        Mqtt = "mqtt",
    }
}

impl Address {
    /// Whether a connection is encrypted, or stays on this machine.
    pub fn is_private(&self) -> bool {
        self.is_tls || self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }
}

impl FromStr for Address {
    type Err = String;

    /// An error does not repeat the text, which may have a password.
    fn from_str(text: &str) -> Result<Self, String> {
        let url = Url::parse(text).map_err(|_| ALLOWED)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("a URL takes no credentials; use --user and --password-file, or a context".into());
        }
        if let Some(name) = url.scheme().strip_prefix("unix") {
            let protocol = Protocol::from_name(name.strip_prefix('+').unwrap_or("ws"));
            let protocol = protocol.filter(|it| *it != Protocol::Admin).ok_or(ALLOWED)?;
            let socket = text.split_once(':').map(|(_, path)| path.strip_prefix("//").unwrap_or(path).into());
            return Ok(Self {
                protocol,
                is_tls: false,
                host: "localhost".into(),
                port: 80,
                path: "/ws".into(),
                socket,
            });
        }
        let plain = Protocol::from_name(url.scheme());
        let protocol =
            plain.or_else(|| Protocol::from_name(url.scheme().strip_suffix('s')?)).ok_or(ALLOWED)?;
        let is_tls = plain.is_none();
        let port = url.port_or_known_default().unwrap_or(match protocol {
            Protocol::Mqtt if is_tls => 8_883,
            Protocol::Mqtt => 1_883,
            _ => 18_082,
        });
        let host = url.host_str().ok_or(ALLOWED)?.trim_matches(['[', ']']).to_owned();
        // The default path of a listener, unless the URL asks for "/".
        let is_bare = protocol == Protocol::WebSocket && url.path() == "/" && !text.ends_with('/');
        let path = if is_bare { "/ws" } else { url.path() }.to_owned();
        Ok(Self { protocol, is_tls, host, port, path, socket: None })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.protocol.name();
        if let Some(socket) = &self.socket {
            return write!(f, "unix+{scheme}:{socket}");
        }
        let path = match self.protocol {
            Protocol::WebSocket => &self.path,
            _ => self.path.trim_end_matches('/'),
        };
        write!(
            f,
            "{scheme}{}://{}{path}",
            if self.is_tls { "s" } else { "" },
            authority(&self.host, self.port)
        )
    }
}

impl TryFrom<String> for Address {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Address> for String {
    fn from(address: Address) -> Self {
        address.to_string()
    }
}

/// Host and port as a URL has them.
pub fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

const ALLOWED: &str = "allowed: a URL such as http://127.0.0.1:18081, ws://127.0.0.1:18080/ws, \
    rs://127.0.0.1:18082, mqtt://127.0.0.1:1883 or unix:/run/socket; with TLS https, wss, rss or mqtts";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_gets_its_defaults_and_reads_back() {
        for (text, whole) in [
            ("https://a.example/admin/", "https://a.example:443/admin"),
            ("ws://[::1]:1", "ws://[::1]:1/ws"),
            ("wss://a/", "wss://a:443/"),
            ("rs://a", "rs://a:18082"),
            ("rss://a:1", "rss://a:1"),
            ("mqtts://a", "mqtts://a:8883"),
            ("unix:/a b", "unix+ws:/a b"),
            ("unix+rs:///a", "unix+rs:/a"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), whole);
            assert_eq!(whole.parse::<Address>().unwrap().to_string(), whole);
        }
        for wrong in ["", "a:1", "ftp://a", "ws://ann:secret@a", "unix+http:/a", "rs:"] {
            assert!(!wrong.parse::<Address>().unwrap_err().contains("secret"), "{wrong}");
        }
    }
}

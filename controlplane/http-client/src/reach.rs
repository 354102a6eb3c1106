//! The address policy of the bridge: decides which addresses it may connect to, and connects.
//!
//! A name is resolved once for each connection, and the checked address is the one that is dialled.

use model::config::Bridge;
use model::security::network::Network;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use url::{Host, Url};

#[derive(Debug, thiserror::Error)]
pub enum ReachError {
    #[error("{0} resolves to an internal address; to permit it, add the name or its network to bridge.allow")]
    Internal(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Connects to the host of a URL that the configuration names.
pub async fn connect(config: &Bridge, url: &Url) -> Result<TcpStream, ReachError> {
    let port = url.port_or_known_default().unwrap_or_default();
    let name = match url.host() {
        Some(Host::Ipv4(ip)) => return Ok(TcpStream::connect((ip, port)).await?),
        Some(Host::Ipv6(ip)) => return Ok(TcpStream::connect((ip, port)).await?),
        _ => url.host_str().unwrap_or_default(),
    };
    let is_named = |ip: IpAddr| {
        let covers = |entry: &str| entry.parse::<Network>().is_ok_and(|it| it.contains(ip.to_canonical()));
        config.allow.iter().any(|entry| entry.eq_ignore_ascii_case(name) || covers(entry))
    };
    let mut addresses = resolve(config, name, port).await?;
    addresses.retain(|address| is_public(address.ip()) || is_named(address.ip()));
    let mut error = ReachError::Internal(name.to_owned());
    for (index, address) in addresses.iter().enumerate() {
        let wait = if index + 1 < addresses.len() { NEXT_ADDRESS_AFTER } else { config.connect_timeout };
        match timeout(wait, TcpStream::connect(address)).await.unwrap_or_else(|late| Err(late.into())) {
            // Both ends of a connection to a public address of this machine have that address.
            Ok(stream) if stream.local_addr()?.ip() == address.ip() && !is_named(address.ip()) => {}
            Ok(stream) => return Ok(stream),
            Err(cause) => error = cause.into(),
        }
    }
    Err(error)
}

async fn resolve(config: &Bridge, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let pairs = config.hosts.iter().filter_map(|pair| pair.split_once('='));
    let fixed = pairs.filter(|(host, _)| host.eq_ignore_ascii_case(name));
    let fixed: Vec<_> = fixed.filter_map(|(_, ip)| Some(SocketAddr::new(ip.parse().ok()?, port))).collect();
    Ok(if fixed.is_empty() { lookup_host((name, port)).await?.collect() } else { fixed })
}

/// Whether an address is outside the loopback, private, link-local and other special ranges (RFC 6890).
pub fn is_public(ip: IpAddr) -> bool {
    let embedded = |high, low| is_public(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)).into());
    match ip.to_canonical() {
        IpAddr::V4(ip) => !matches!(
            ip.octets(),
            [0 | 10 | 127 | 224..=255, ..]
                | [100, 64..=127, ..]
                | [169, 254, ..]
                | [172, 16..=31, ..]
                | [192, 168, ..]
                | [192, 0, 0, _]
                | [198, 18 | 19, ..]
        ),
        IpAddr::V6(ip) => match ip.segments() {
            // NAT64 and 6to4 lead to the IPv4 address within.
            [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => embedded(high, low),
            // Teredo.
            [0x2001, 0, ..] => false,
            [first, ..] => first >> 13 == 1,
        },
    }
}

/// Whether `url` is `base` or a path below it.
pub fn is_below(url: &Url, base: &Url) -> bool {
    let Some(rest) = url.path().strip_prefix(base.path().trim_end_matches('/')) else { return false };
    url.origin() == base.origin() && (rest.is_empty() || rest.starts_with('/')) && !has_dot_segment(rest)
}

/// Whether a path has a segment `.` or `..`, even for a server that decodes slashes first.
pub fn has_dot_segment(path: &str) -> bool {
    let decoded = path.to_ascii_lowercase().replace("%2e", ".").replace("%2f", "/").replace("%5c", "/");
    decoded.split(['/', '\\']).any(|segment| matches!(segment.split(';').next(), Some("." | "..")))
}

const NEXT_ADDRESS_AFTER: Duration = Duration::from_secs(2);

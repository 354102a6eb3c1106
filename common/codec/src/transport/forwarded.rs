//! The client behind HTTP proxies, by `X-Forwarded-For`.
//!
//! Each proxy appends the address of its peer, so the header is read from the right: all that stands left of
//! the first untrusted address is the client's own claim. `Forwarded` is ignored, because a proxy that sets
//! only one of the two headers passes the other on as the client wrote it.

use super::proxy::Source;
use std::net::{IpAddr, SocketAddr};

/// Reads the head of a request that came from a trusted proxy.
pub fn source(head: &[u8], is_trusted: impl Fn(IpAddr) -> bool) -> Source {
    let lines = head.split(|octet| *octet == b'\n').skip(1).take_while(|line| !line.trim_ascii().is_empty());
    let values = lines.filter_map(|line| {
        let (name, value) = line.split_at_checked(HEADER.len())?;
        name.eq_ignore_ascii_case(HEADER).then_some(value)
    });
    let mut source = Source::Proxy;
    for entry in values.flat_map(|value| value.split(|octet| *octet == b',')) {
        source = match address(entry) {
            Some(hop) if is_trusted(hop) && !matches!(source, Source::Proxy) => source,
            Some(hop) => Source::Client(hop),
            None => Source::Hidden,
        };
    }
    source
}

/// Some proxies add the port.
fn address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry.trim_ascii()).ok()?;
    let address = text.parse().or_else(|_| text.parse().map(|address: SocketAddr| address.ip()));
    address.ok().map(|address| address.to_canonical())
}

const HEADER: &[u8] = b"x-forwarded-for:";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_is_the_last_untrusted_address() {
        let client = |text: &str| Source::Client(text.parse().unwrap());
        for (headers, expected) in [
            ("Host: a", Source::Proxy),
            ("Host: a\r\n\r\nX-Forwarded-For: 192.0.2.1", Source::Proxy),
            ("X-Forwarded-For: 127.0.0.1, 192.0.2.1, 127.0.0.2", client("192.0.2.1")),
            ("X-Forwarded-For: lies\r\nx-forwarded-for:[2001:db8::1]:80", client("2001:db8::1")),
            ("X-Forwarded-For: 127.0.0.3, 127.0.0.2", client("127.0.0.3")),
            ("X-Forwarded-For: 192.0.2.1, unknown, 127.0.0.2", Source::Hidden),
        ] {
            let head = format!("GET / HTTP/1.1\r\n{headers}\r\n\r\n");
            assert_eq!(source(head.as_bytes(), |hop| hop.is_loopback()), expected, "{headers}");
        }
    }
}

//! The origin of a connection, as far as the transport knows it.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    Ip(IpAddr),
    /// A local process as of its connecting to a Unix-domain socket (unix(7), `SO_PEERCRED`).
    Unix {
        pid: u32,
        uid: u32,
        gid: u32,
    },
    /// A client whose proxy does not reveal its address.
    Hidden,
    /// A browser on this machine that acts for a foreign web page. It is no client of this machine.
    Page(IpAddr),
}

impl From<IpAddr> for Origin {
    fn from(ip: IpAddr) -> Self {
        Self::Ip(ip.to_canonical())
    }
}

impl Origin {
    /// Identifies the client for limits by address, if it has one.
    pub fn network(self) -> Option<u128> {
        match self {
            Self::Ip(ip) | Self::Page(ip) => Some(network(ip)),
            Self::Unix { .. } | Self::Hidden => None,
        }
    }

    /// Whether the client is known to run on this machine.
    pub fn is_local(self) -> bool {
        match self {
            Self::Ip(ip) => ip.is_loopback(),
            Self::Unix { .. } => true,
            Self::Hidden | Self::Page(_) => false,
        }
    }

    /// Takes the standing of a local client away if a foreign page made the request.
    #[must_use]
    pub fn for_page(self, is_foreign: bool) -> Self {
        match self {
            Self::Ip(ip) if is_foreign && ip.is_loopback() => Self::Page(ip),
            Self::Unix { .. } if is_foreign => Self::Page(Ipv4Addr::LOCALHOST.into()),
            _ => self,
        }
    }
}

/// Identifies the addresses of one client: an IPv4 address, or a network of 2^64 IPv6 addresses.
pub fn network(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits() >> 64 | 1 << 127,
    }
}

/// The form used in logs and session details.
impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) | Self::Page(ip) => ip.fmt(f),
            Self::Unix { pid, uid, gid } => write!(f, "unix:pid={pid},uid={uid},gid={gid}"),
            Self::Hidden => f.write_str("unknown"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_and_loopback_addresses_are_of_this_machine() {
        let from = |ip: &str| Origin::from(ip.parse::<IpAddr>().expect("an address"));
        for local in [from("127.0.0.1"), from("127.9.9.9"), from("::1"), from("::ffff:127.0.0.1")] {
            assert!(local.is_local(), "{local}");
        }
        let process = Origin::Unix { pid: 7, uid: 1_000, gid: 100 };
        assert!(process.is_local());
        assert_eq!(process.to_string(), "unix:pid=7,uid=1000,gid=100");
        for other in [from("192.0.2.1"), from("2001:db8::1"), from("0.0.0.0"), Origin::Hidden] {
            assert!(!other.is_local(), "{other}");
        }
    }
}

//! Networks in CIDR notation.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// An address and how many of its leading bits count. IPv4 addresses inside IPv6 (`::ffff:1.2.3.4`) count as
/// IPv4.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network(IpNet);

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0:?} is no network; write an address and a number of bits, for example 10.0.0.0/8")]
pub struct NetworkError(String);

impl Network {
    /// How many leading bits count: of several that match, the longest is the most specific.
    pub fn bits(&self) -> u8 {
        self.0.prefix_len()
    }

    pub fn address(&self) -> IpAddr {
        self.0.addr()
    }

    /// The network of this size that an address is in; none if the address has fewer bits.
    pub fn around(address: IpAddr, bits: u8) -> Option<Self> {
        IpNet::new(address.to_canonical(), bits).ok().map(|network| Self(network.trunc()))
    }

    /// The spelling that [`Network::around`] gives.
    #[must_use]
    pub fn canonical(self) -> Self {
        let first = self.0.network();
        let mapping_bits = if first == first.to_canonical() { 0 } else { 96 };
        Self::around(first, self.bits().saturating_sub(mapping_bits)).unwrap_or(self)
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl FromStr for Network {
    type Err = NetworkError;

    /// An address alone is a network of one.
    fn from_str(text: &str) -> Result<Self, NetworkError> {
        let error = || NetworkError(text.chars().take(64).collect());
        let (address, bits) = text.split_once('/').map_or((text, None), |(at, bits)| (at, Some(bits)));
        // The parser of `ipnet` would accept leading zeros, which other programs read as octal.
        let address: IpAddr = address.parse().map_err(|_| error())?;
        let Some(bits) = bits else { return Ok(Self(address.into())) };
        bits.parse().ok().and_then(|bits| IpNet::new(address, bits).ok()).map(Self).ok_or_else(error)
    }
}

impl TryFrom<String> for Network {
    type Error = NetworkError;

    fn try_from(text: String) -> Result<Self, NetworkError> {
        text.parse()
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.to_string()
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_the_addresses_that_share_its_bits() {
        for (network, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.1"),
            ("0.0.0.0/0", "255.1.2.3", "::1"),
            ("192.168.1.7", "::ffff:192.168.1.7", "192.168.1.8"),
            ("2001:db8::/32", "2001:db8:1::1", "2001:db9::1"),
            ("::/0", "::1", "127.0.0.1"),
        ] {
            let network: Network = network.parse().unwrap();
            assert!(network.contains(inside.parse().unwrap()), "{network} {inside}");
            assert!(!network.contains(outside.parse().unwrap()), "{network} {outside}");
            assert_eq!(network.to_string().parse(), Ok(network));
        }
    }

    #[test]
    fn what_is_no_network_is_refused() {
        for bad in ["", "10.0.0.0/33", "10.0.0/8", "::/129", "a/8", "10.0.0.0/", "10.0.0.0/-1", "010.0.0.0/8"]
        {
            assert!(bad.parse::<Network>().is_err(), "{bad}");
        }
    }
}

//! Bans: whom they are for, and the table in which logins look them up.

use super::network::Network;
use super::object::folded;
use base::ids::RealmId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// The banned user, client id or network, normalised by [`Subject::parse`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Subject {
    User(String),
    ClientId(String),
    Address(Network),
}

/// A ban as the data plane knows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ban {
    pub subject: Subject,
    /// Milliseconds since 1970; 0: there is no ban any more.
    pub until_ms: u64,
}

/// The bans of all realms. A clone is cheap, and a change copies only the bucket that it is in.
#[derive(Clone, Default, Debug)]
pub struct Bans(Arc<Table>);

#[derive(Clone, Default, Debug)]
struct Table {
    /// The end of each ban, by the first byte of its key. No bucket is empty.
    buckets: BTreeMap<u8, Arc<HashMap<Key, u64>>>,
    /// How many banned networks have each prefix length. An address is looked up once for each.
    lengths: BTreeMap<u8, usize>,
}

/// A hash of realm and subject, for which nobody can find another source.
type Key = [u8; 16];

impl Subject {
    /// `kind` is `user`, `client_id` or `address`. The error is for the operator.
    pub fn parse(kind: &str, text: &str) -> Result<Self, String> {
        let bounded = |name: String| match name.len() {
            1..=NAME_BYTES_MAX => Ok(name),
            _ => Err(format!("{kind} has 1 to {NAME_BYTES_MAX} bytes")),
        };
        match kind {
            "user" => bounded(folded(text)).map(Self::User),
            "client_id" => bounded(text.to_owned()).map(Self::ClientId),
            "address" => text.parse().map(Network::canonical).map(Self::Address).map_err(|it| it.to_string()),
            _ => Err("a ban is for a user, a client_id or an address".to_owned()),
        }
    }

    pub const fn kind(&self) -> &'static str {
        match self {
            Self::User(_) => "user",
            Self::ClientId(_) => "client_id",
            Self::Address(_) => "address",
        }
    }

    pub fn value(&self) -> String {
        match self {
            Self::User(text) | Self::ClientId(text) => text.clone(),
            Self::Address(network) => network.to_string(),
        }
    }

    fn key(&self, realm: RealmId) -> Key {
        match self {
            Self::User(name) => key(realm, USER, name.as_bytes()),
            Self::ClientId(id) => key(realm, CLIENT_ID, id.as_bytes()),
            Self::Address(network) => network_key(realm, *network),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.value())
    }
}

impl Bans {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.buckets.is_empty()
    }

    /// Adds, replaces or removes a ban.
    pub fn put(&mut self, realm: RealmId, Ban { subject, until_ms }: &Ban) {
        let (table, key, is_there) = (Arc::make_mut(&mut self.0), subject.key(realm), *until_ms > 0);
        let bucket = Arc::make_mut(table.buckets.entry(key[0]).or_default());
        let was_there = if is_there { bucket.insert(key, *until_ms) } else { bucket.remove(&key) }.is_some();
        if bucket.is_empty() {
            table.buckets.remove(&key[0]);
        }
        if let Subject::Address(network) = subject {
            let count = table.lengths.entry(network.bits()).or_default();
            *count = *count + usize::from(is_there) - usize::from(was_there);
            table.lengths.retain(|_, count| *count > 0);
        }
    }

    /// Whether a client is banned at `now_ms`, by any of the things that are known of it.
    pub fn hits(
        &self,
        (realm, now_ms): (RealmId, u64),
        user: Option<&str>,
        client_id: Option<&str>,
        address: Option<IpAddr>,
    ) -> bool {
        let holds = |key: Key| {
            let until_ms = self.0.buckets.get(&key[0]).and_then(|bucket| bucket.get(&key));
            until_ms.is_some_and(|until_ms| now_ms < *until_ms)
        };
        let mut networks = self.0.lengths.keys().filter_map(|bits| Network::around(address?, *bits));
        user.is_some_and(|name| holds(key(realm, USER, folded(name).as_bytes())))
            || client_id.is_some_and(|id| holds(key(realm, CLIENT_ID, id.as_bytes())))
            || networks.any(|network| holds(network_key(realm, network)))
    }
}

fn network_key(realm: RealmId, network: Network) -> Key {
    match network.address() {
        IpAddr::V4(address) => key(realm, [4, network.bits()], &address.octets()),
        IpAddr::V6(address) => key(realm, [6, network.bits()], &address.octets()),
    }
}

fn key(realm: RealmId, kind: [u8; 2], value: &[u8]) -> Key {
    let hash = blake3::Hasher::new().update(&realm.0.to_le_bytes()).update(&kind).update(value).finalize();
    std::array::from_fn(|at| hash.as_bytes()[at])
}

const USER: [u8; 2] = [0, 0];
const CLIENT_ID: [u8; 2] = [1, 0];
/// No user name or client id is longer, even in lower case.
const NAME_BYTES_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;

    const REALM: RealmId = RealmId(7);

    fn ban(kind: &str, text: &str, until_ms: u64) -> Ban {
        Ban { subject: Subject::parse(kind, text).unwrap(), until_ms }
    }

    #[test]
    fn an_address_is_banned_however_either_side_writes_it() {
        for (network, inside, outside) in [
            ("10.1.2.3/16", "10.1.200.1", "10.2.0.1"),
            ("10.0.0.7", "::ffff:10.0.0.7", "10.0.0.8"),
            ("::ffff:10.0.0.0/104", "10.9.9.9", "11.0.0.1"),
            ("2001:db8::1/32", "2001:db8:5::1", "2001:db9::1"),
            ("0.0.0.0/0", "192.0.2.1", "::1"),
        ] {
            let mut bans = Bans::default();
            bans.put(REALM, &ban("address", network, 10));
            let hits = |text: &str| bans.hits((REALM, 9), None, None, text.parse().ok());
            assert!(hits(inside) && !hits(outside), "{network}");
        }
    }

    #[test]
    fn a_ban_holds_for_its_realm_and_kind_until_its_end() {
        let mut bans = Bans::default();
        bans.put(REALM, &ban("user", "Ann", 10));
        assert!(bans.hits((REALM, 9), Some("ANN"), None, None));
        assert!(!bans.hits((REALM, 10), Some("ann"), None, None));
        assert!(!bans.hits((RealmId(8), 9), Some("ann"), None, None));
        assert!(!bans.hits((REALM, 9), None, Some("ann"), None));
    }

    #[test]
    fn a_change_leaves_clones_alone_and_shares_the_other_buckets() {
        let mut bans = Bans::default();
        let all = |until_ms| {
            (0..2_000).map(move |n| ban("address", &format!("10.{}.{}.0/24", n / 256, n % 256), until_ms))
        };
        all(10).for_each(|ban| bans.put(REALM, &ban));
        let before = bans.clone();
        bans.put(REALM, &ban("client_id", "pump", 10));
        assert!(!before.hits((REALM, 0), None, Some("pump"), None));
        assert_eq!(bans.0.buckets.values().filter(|bucket| Arc::strong_count(bucket) == 1).count(), 1);
        all(0).chain([ban("client_id", "pump", 0)]).for_each(|ban| bans.put(REALM, &ban));
        assert!(bans.is_empty() && bans.0.lengths.is_empty());
    }
}

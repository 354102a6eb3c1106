//! [`RealmConfig`] describes a realm. The configuration file, the admin endpoint and the command line create
//! it, the store keeps it, and [`Realm`] is its form in frames and snapshots, for the data plane.

use crate::history::History;
use crate::rules::{Anonymous, Rules};
use base::ids::RealmId;
use base::uri::{UriRule, is_reserved, is_valid};
use rkyv::{Archive, Deserialize, Serialize};

/// A realm as an operator defines it: `[[realm]]`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RealmConfig {
    pub name: String,
    /// `degree`: all rules of the specification are enforced. Otherwise what real clients send is accepted.
    pub strict: bool,
    /// `uri`: the strict URI rule applies instead of the loose one.
    pub uri_strict: bool,
    pub anonymous: Anonymous,
    /// `features_off`, the bounds, the MQTT settings, the traffic rules, and `[[realm.role]]`.
    pub rules: Rules,
    /// Topics whose events are kept; [`History::check_all`] has put them in order.
    pub histories: Vec<History>,
}

impl RealmConfig {
    /// The names of [`strict`](Self::strict), that of `false` first.
    pub const DEGREES: &[&str; 2] = &["compatible", "strict"];
    /// The same of [`uri_strict`](Self::uri_strict).
    pub const URI_RULES: &[&str; 2] = &["loose", "strict"];

    /// A realm with the defaults.
    pub fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            strict: false,
            uri_strict: false,
            anonymous: Anonymous::Loopback,
            rules: Rules::default(),
            histories: Vec::new(),
        }
    }

    /// The tag of the nodes that serve its clients and store its partitions; empty if all nodes do.
    pub fn node_tag(&self) -> &str {
        &self.rules.traffic().node_tag
    }

    /// As people write [`strict`](Self::strict).
    pub fn degree(&self) -> &'static str {
        Self::DEGREES[usize::from(self.strict)]
    }

    /// As people write [`uri_strict`](Self::uri_strict).
    pub fn uri_rule(&self) -> &'static str {
        Self::URI_RULES[usize::from(self.uri_strict)]
    }

    /// True when a realm may be called `name`: a URI by the loose rule, and not one of those that WAMP
    /// reserves.
    pub fn is_valid_name(name: &str) -> bool {
        !is_reserved(name) && is_valid(name, UriRule::Loose)
    }
}

/// A realm in frames between the planes, whose archived form is frozen, and as a source of snapshots.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Archive, Serialize, Deserialize)]
#[rkyv(derive(Debug))]
pub struct Realm {
    pub id: RealmId,
    pub name: String,
    pub strict: bool,
    pub uri_strict: bool,
    pub anonymous: Anonymous,
    /// Packed [`Rules`].
    pub rules: Vec<u8>,
    pub histories: Vec<History>,
}

impl From<&RealmConfig> for Realm {
    fn from(config: &RealmConfig) -> Self {
        let RealmConfig { name, strict, uri_strict, anonymous, rules, histories } = config;
        Self {
            id: RealmId::of(name),
            name: name.clone(),
            strict: *strict,
            uri_strict: *uri_strict,
            anonymous: *anonymous,
            rules: rules.pack(),
            histories: histories.clone(),
        }
    }
}

impl Realm {
    /// A realm with the defaults but for `anonymous`.
    pub fn new(name: &str, anonymous: Anonymous) -> Self {
        Self::from(&RealmConfig { anonymous, ..RealmConfig::named(name) })
    }

    pub fn view(&self) -> RealmView<'_> {
        let Self { id, strict, uri_strict, anonymous, .. } = *self;
        RealmView { id, name: &self.name, strict, uri_strict, anonymous, rules: &self.rules }
    }
}

/// A realm inside a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RealmView<'a> {
    pub id: RealmId,
    pub name: &'a str,
    pub strict: bool,
    pub uri_strict: bool,
    pub anonymous: Anonymous,
    /// Packed [`Rules`].
    pub rules: &'a [u8],
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::limits::URI_BYTES_MAX;

    #[test]
    fn realm_names_are_loose_uris_outside_wamp() {
        for good in ["realm1", "com.example.Ähre", "a-b.c_d", "wampum"] {
            assert!(RealmConfig::is_valid_name(good), "{good}");
        }
        let long = "x".repeat(URI_BYTES_MAX + 1);
        for bad in ["", ".", "a..b", "a.", "a b", "a#b", "a\u{a0}b", "wamp", "wamp.a", &long] {
            assert!(!RealmConfig::is_valid_name(bad), "{bad}");
        }
    }
}

//! What a node does in its cluster (its roles), and the labels that operators give it (its tags).

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// A set of roles. The default has all of them; a node with none is a seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Roles(u8);

impl Roles {
    /// The names of the roles, in the order of their bits.
    pub const NAMES: [&str; 4] = ["clients", "storage", "voter", "bridge"];
    pub const ALL: Self = Self(0b1111);
    pub const NONE: Self = Self(0);

    /// None: one of the names is no role.
    pub fn from_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        let bit = |name| Self::NAMES.iter().position(|known| *known == name);
        names.into_iter().try_fold(Self::NONE, |roles, name| Some(Self(roles.0 | (1 << bit(name)?))))
    }

    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let all = Self::NAMES.into_iter().enumerate();
        all.filter_map(move |(bit, name)| self.has(bit).then_some(name))
    }

    /// Ignores the roles of later versions.
    pub const fn from_bits(bits: u8) -> Self {
        Self(bits & Self::ALL.0)
    }

    pub const fn bits(self) -> u8 {
        self.0
    }

    pub const fn serves_clients(self) -> bool {
        self.has(0)
    }

    /// It may hold replicas of partitions.
    pub const fn stores(self) -> bool {
        self.has(1)
    }

    /// It may be a voter or a standby of the consensus core.
    pub const fn votes(self) -> bool {
        self.has(2)
    }

    pub const fn bridges(self) -> bool {
        self.has(3)
    }

    /// A bridge is a client of its own node, so it needs a data plane too.
    pub const fn has_data_plane(self) -> bool {
        self.serves_clients() || self.bridges()
    }

    const fn has(self, bit: usize) -> bool {
        self.0 & (1 << bit) != 0
    }
}

impl Default for Roles {
    fn default() -> Self {
        Self::ALL
    }
}

/// `clients,voter`, or `seed`.
impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NONE => f.pad("seed"),
            roles => f.pad(&roles.names().collect::<Vec<_>>().join(",")),
        }
    }
}

/// A sorted set of at most [`TAGS_MAX`] tags, each of which has passed [`check_tag`].
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Tags(BTreeSet<String>);

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TagError {
    #[error("a tag has 1 to {TAG_BYTES_MAX} letters, digits, \"-\", \"_\" and \".\"")]
    Invalid,
    #[error("a node has at most {TAGS_MAX} tags")]
    TooMany,
}

impl Tags {
    pub fn new(tags: impl IntoIterator<Item = impl Into<String>>) -> Result<Self, TagError> {
        let mut set = BTreeSet::new();
        for tag in tags {
            let tag: String = tag.into();
            check_tag(&tag)?;
            set.insert(tag);
            if set.len() > TAGS_MAX {
                return Err(TagError::TooMany);
            }
        }
        Ok(Self(set))
    }

    pub fn contains(&self, tag: &str) -> bool {
        self.0.contains(tag)
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl TryFrom<Vec<String>> for Tags {
    type Error = TagError;

    fn try_from(tags: Vec<String>) -> Result<Self, TagError> {
        Self::new(tags)
    }
}

/// `eu,ssd`; empty without tags.
impl fmt::Display for Tags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.iter().collect::<Vec<_>>().join(","))
    }
}

/// Reads what `Display` wrote.
impl std::str::FromStr for Tags {
    type Err = TagError;

    fn from_str(text: &str) -> Result<Self, TagError> {
        Self::new(text.split_terminator(','))
    }
}

pub fn check_tag(tag: &str) -> Result<(), TagError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_valid = (1..=TAG_BYTES_MAX).contains(&tag.len()) && tag.bytes().all(is_allowed);
    if is_valid { Ok(()) } else { Err(TagError::Invalid) }
}

pub const TAGS_MAX: usize = 16;
pub const TAG_BYTES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_keep_their_names_and_bits() {
        for roles in (0..16).map(Roles::from_bits) {
            assert_eq!(Roles::from_names(roles.names()), Some(roles));
        }
        let roles = Roles::from_names(["voter", "storage", "voter"]).expect("known names");
        assert_eq!((roles.bits(), roles.to_string()), (0b0110, "storage,voter".to_owned()));
        assert!(roles.stores() && roles.votes() && !roles.has_data_plane() && !roles.serves_clients());
        assert!(Roles::from_names(["bridge"]).is_some_and(|roles| roles.has_data_plane()));
        assert_eq!(Roles::from_names(["seed"]), None);
        assert_eq!(Roles::from_bits(0xff), Roles::ALL);
    }

    #[test]
    fn tags_from_other_nodes_are_checked() {
        let read = |json: &str| serde_json::from_str::<Tags>(json).ok();
        let tags = read(r#"["ssd", "eu", "ssd"]"#).expect("valid tags");
        assert_eq!(serde_json::to_string(&tags).expect("JSON"), r#"["eu","ssd"]"#);
        assert_eq!((tags.to_string().parse(), "".parse()), (Ok(tags), Ok(Tags::default())));
        assert_eq!((read(r#"[""]"#), read(r#"["a,b"]"#)), (None, None));
        assert_eq!(Tags::new((0..=TAGS_MAX).map(|number| number.to_string())), Err(TagError::TooMany));
    }
}

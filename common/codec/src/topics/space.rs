//! The MQTT settings of a realm, and the mapping of names that follows from them.
//!
//! Invariants: `topic` undoes `uri` and the reverse; no topic becomes a reserved URI; a filter matches a
//! topic exactly if its pattern matches the URI of that topic.

use super::format::Format;
use super::level::{push_component, push_level, push_plain};
use base::ids::Match;
use base::limits::{URI_BYTES_MAX, URI_COMPONENTS_MAX};
use base::uri::{CLOSED_END, OPEN_END, UriRule, is_reserved, is_valid, is_valid_pattern};
use std::fmt;
use std::str::FromStr;

/// How the MQTT clients of a realm see its topics.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Space {
    /// MQTT clients cannot join.
    pub is_off: bool,
    /// Empty, or ends with a dot.
    prefix: String,
    /// By ascending prefix, each once.
    payloads: Vec<PayloadRule>,
}

/// The format of payloads whose URI begins with a prefix, written as `FORMAT:PREFIX`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PayloadRule {
    prefix: String,
    format: Format,
}

/// Why a topic or filter has no URI. The standard forbids all but the last.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TopicError {
    #[error("a topic cannot be empty")]
    Empty,
    #[error("a topic cannot contain U+0000")]
    Nul,
    #[error("+ and # belong in filters only, each as a whole level, and # as the last")]
    Wildcard,
    #[error("a topic may have {URI_COMPONENTS_MAX} levels and, as a URI, {URI_BYTES_MAX} bytes")]
    TooLong,
}

/// Why settings are refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SpaceError {
    #[error("a prefix is a URI of at most {PREFIX_BYTES_MAX} bytes, not below \"wamp.\" or \"$\"")]
    Prefix,
    #[error(
        "a payload rule is bytes, json, cbor or arguments, a colon and a URI prefix of at most \
         {PREFIX_BYTES_MAX} bytes, such as \"json:sensors.\""
    )]
    Rule,
    #[error("prefix {0:?} has two payload rules")]
    Twice(String),
}

impl Space {
    /// The URI of a topic name.
    #[inline]
    pub fn uri<'o>(&self, topic: &str, out: &'o mut String) -> Result<&'o str, TopicError> {
        self.begin(topic, out)?;
        if !push_plain::<b'/', b'.'>(topic, out) && push_levels(topic, out)? != Match::Exact {
            return Err(TopicError::Wildcard);
        }
        bounded(out)
    }

    /// As [`Self::uri`], if the name is valid and has nothing to escape.
    #[inline]
    pub fn plain_uri<'o>(&self, topic: &str, out: &'o mut String) -> Option<&'o str> {
        self.begin(topic, out).ok()?;
        push_plain::<b'/', b'.'>(topic, out).then_some(out)
    }

    /// The pattern of a topic filter.
    pub fn pattern<'o>(&self, filter: &str, out: &'o mut String) -> Result<(Match, &'o str), TopicError> {
        self.begin(filter, out)?;
        let policy = push_levels(filter, out)?;
        if self.prefix.is_empty() && filter.starts_with('+') && !filter.ends_with('#') {
            out.extend([".", CLOSED_END]);
        }
        Ok((policy, bounded(out)?))
    }

    /// The topic name of a valid URI; `None` if MQTT clients cannot see it.
    #[inline]
    pub fn topic<'o>(&self, uri: &str, out: &'o mut String) -> Option<&'o str> {
        out.clear();
        let is_whole = self.prefix.is_empty() || uri.starts_with('$');
        let rest = match is_whole {
            true => uri,
            false => uri.strip_prefix(&self.prefix).filter(|rest| !rest.starts_with('$'))?,
        };
        if !push_plain::<b'.', b'/'>(rest, out) && !is_reserved(uri) {
            for (index, component) in rest.split('.').enumerate() {
                push_level(component, is_whole && index == 0, out);
                out.push('/');
            }
            out.pop();
        }
        (!out.is_empty()).then_some(out)
    }

    /// The format of the rule with the longest prefix of `uri`.
    #[inline]
    pub fn format(&self, uri: &str) -> Format {
        let rule = self.payloads.iter().rfind(|rule| uri.starts_with(&rule.prefix));
        rule.map_or(Format::Bytes, |rule| rule.format)
    }

    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Puts topics below a URI, whose final dot may be left out.
    pub fn set_prefix(&mut self, prefix: &str) -> Result<(), SpaceError> {
        let uri = prefix.strip_suffix('.').unwrap_or(prefix);
        let is_free = !is_reserved(uri) && !uri.starts_with('$');
        self.prefix = match prefix {
            "" => String::new(),
            _ if is_free && uri.len() <= PREFIX_BYTES_MAX && is_valid(uri, UriRule::Loose) => {
                format!("{uri}.")
            }
            _ => return Err(SpaceError::Prefix),
        };
        Ok(())
    }

    pub fn payloads(&self) -> &[PayloadRule] {
        &self.payloads
    }

    pub fn add_payload(&mut self, rule: PayloadRule) -> Result<(), SpaceError> {
        let Err(at) = self.payloads.binary_search_by(|known| known.prefix.cmp(&rule.prefix)) else {
            return Err(SpaceError::Twice(rule.prefix));
        };
        self.payloads.insert(at, rule);
        Ok(())
    }

    /// Names that begin with `$` stay outside the prefix, where no leading wildcard finds them.
    #[inline]
    fn begin(&self, name: &str, out: &mut String) -> Result<(), TopicError> {
        out.clear();
        if !self.prefix.is_empty() && !name.starts_with('$') {
            out.push_str(&self.prefix);
        }
        match name.len() {
            0 => Err(TopicError::Empty),
            1..=NAME_BYTES_MAX => Ok(()),
            _ => Err(TopicError::TooLong),
        }
    }
}

impl FromStr for PayloadRule {
    type Err = SpaceError;

    fn from_str(text: &str) -> Result<Self, SpaceError> {
        let (name, prefix) = text.split_once(':').unwrap_or((text, ""));
        let fits =
            prefix.len() <= PREFIX_BYTES_MAX && is_valid_pattern(prefix, Match::Prefix, UriRule::Loose);
        let format = Format::from_name(name).filter(|_| fits);
        Ok(Self { prefix: prefix.to_owned(), format: format.ok_or(SpaceError::Rule)? })
    }
}

impl fmt::Display for PayloadRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.format.name(), self.prefix)
    }
}

fn push_levels(filter: &str, out: &mut String) -> Result<Match, TopicError> {
    let (mut levels, mut policy) = (filter.split('/').peekable(), Match::Exact);
    while let Some(level) = levels.next() {
        match level {
            "+" => policy = Match::Wildcard,
            "#" if levels.peek().is_none() => {
                policy = Match::Wildcard;
                out.push_str(OPEN_END);
            }
            _ if level.contains(['+', '#']) => return Err(TopicError::Wildcard),
            _ if level.contains('\0') => return Err(TopicError::Nul),
            _ => push_component(level, out.is_empty(), out),
        }
        out.push('.');
    }
    out.pop();
    Ok(policy)
}

#[inline]
fn bounded(uri: &str) -> Result<&str, TopicError> {
    let fits = uri.len() < URI_COMPONENTS_MAX
        || uri.len() <= URI_BYTES_MAX && uri.split('.').count() <= URI_COMPONENTS_MAX;
    if fits { Ok(uri) } else { Err(TopicError::TooLong) }
}

pub const PREFIX_BYTES_MAX: usize = 100;
/// No longer name fits a URI, even if it is all escapes.
const NAME_BYTES_MAX: usize = 3 * URI_BYTES_MAX;

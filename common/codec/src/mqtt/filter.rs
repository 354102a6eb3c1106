//! The syntax of topic names, topic filters (4.7) and shared subscriptions (4.8.2).

use super::field::text;
use super::reason::{Error, Reason};

/// A well-formed filter of SUBSCRIBE or UNSUBSCRIBE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filter<'a> {
    pub group: Option<Group<'a>>,
    /// The part that topics are matched against.
    pub filter: &'a str,
}

/// The prefix `$share/name/` or `$oshare/name/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group<'a> {
    pub name: &'a str,
    /// `$oshare`: one publisher's messages on one topic stay with one member.
    pub ordered: bool,
}

impl<'a> Filter<'a> {
    pub fn parse(text: &'a str) -> Result<Self, Error> {
        let invalid = |words| Err(Error::new(Reason::TOPIC_FILTER_INVALID, words));
        let (group, filter) = match text.split_once('/') {
            Some((prefix @ ("$share" | "$oshare"), rest)) => {
                let (name, filter) = rest.split_once('/').unwrap_or_default();
                if name.is_empty() || filter.is_empty() {
                    return invalid("a shared subscription needs a group and a filter: $share/group/filter");
                }
                if name.contains(WILDCARDS) {
                    return invalid("the name of a group cannot contain + or #");
                }
                (Some(Group { name, ordered: prefix == "$oshare" }), filter)
            }
            _ => (None, text),
        };
        if filter.is_empty() {
            return invalid("the topic filter is empty");
        }
        if filter.split('/').any(|level| level.len() > 1 && level.contains(WILDCARDS)) {
            return invalid("+ and # must fill a whole level of a filter, as in a/+/c or a/#");
        }
        if filter.contains("#/") {
            return invalid("# must be the last level of a filter; + stands for one level");
        }
        Ok(Self { group, filter })
    }
}

/// Checks a topic that a message is published to.
pub fn check_topic(topic: &[u8]) -> Result<&str, Error> {
    let topic = text(topic, "topic")?;
    if topic.is_empty() {
        return Err(Error::protocol("the topic is empty, and no topic alias stands for it"));
    }
    if memchr::memchr2(b'+', b'#', topic.as_bytes()).is_some() {
        let words = "a topic cannot contain + or #; wildcards are for subscriptions";
        return Err(Error::new(Reason::TOPIC_NAME_INVALID, words));
    }
    Ok(topic)
}

/// Matches a well-formed filter. A leading wildcard does not match a topic that starts with `$` (4.7.2).
pub fn matches(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && filter.starts_with(WILDCARDS) {
        return false;
    }
    let mut levels = topic.split('/');
    for wanted in filter.split('/') {
        match levels.next() {
            _ if wanted == "#" => return true,
            Some(level) if wanted == "+" || wanted == level => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

pub(super) const WILDCARDS: [char; 2] = ['+', '#'];

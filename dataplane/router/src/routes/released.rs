//! The forms in which members, node keys and addresses travel to other nodes and to the control plane.
//! Release 0.1.0 fixed them. No other module reads or writes them.
//!
//! Members and keys are routes, so they spread, are repaired and end as routes do. No client can hold such a
//! route or publish to it, since no URI contains a `#`.
//! ```text
//! #share GROUP MEMBER CLIENT BUSY POLICY PATTERN      a member of a shared subscription
//! #group NAME                                         a shard with members of a group of sessions
//! #nkey.SUBSCRIPTION.1..1.1.. ...                     a node key, with a component for each bit
//! #presence                                           a shard with subscribers to presence events
//! ```
//! In a relay frame, a member's address precedes the packed options. Only nodes with members get one.
//! ```text
//! MARK │ group u64 │ member u64 │ key u64 │ tries u8 │ flags u8 │ packed options
//! ```

use crate::mesh::Address;
use crate::routes::groups::{Entry, GroupId, Member};
use crate::values::Published;
use crate::values::extra::{Extra, take};
use crate::values::options::KEY_BITS;
use base::ids::Match;
use base::limits::URI_BYTES_MAX;
use model::relay::Frame;

/// The start of every member's route. No subscription matches it.
pub(crate) const MEMBER_HEAD: &str = "#share ";
/// The route to presence events. On their way, it also stands before their topics.
pub(crate) const PRESENCE: &str = "#presence";
/// Leaves room for the other parts of a member's route.
pub(crate) const PATTERN_BYTES_MAX: usize = URI_BYTES_MAX - 74;
/// No packed options begin with these flags.
const MARK: [u8; 2] = [0, 0x80];

/// The reason for which a shard holds the route of a topic.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TopicRoute<'a> {
    Subscription(Match, &'a str),
    Member(Entry<'a>),
    /// A group of sessions.
    Group(&'a str),
    /// A subscription id and a node key. With all bits of the key set, the URI matches every key's pattern.
    NodeKey(u64, u64),
    Presence,
}

impl<'a> TopicRoute<'a> {
    pub fn encode(self) -> (Match, String) {
        match self {
            Self::Subscription(policy, uri) => (policy, uri.to_owned()),
            Self::Member(Entry { group: GroupId(group), member, pattern: (policy, pattern) }) => {
                let client = member.client.map_or("-".into(), |client| format!("{client:x}"));
                let (id, busy, policy) = (member.id, u8::from(member.is_busy), policy.name());
                (Match::Exact, format!("{MEMBER_HEAD}{group:x} {id:x} {client} {busy} {policy} {pattern}"))
            }
            Self::Group(name) => (Match::Exact, format!("#group {name}")),
            Self::Presence => (Match::Exact, PRESENCE.to_owned()),
            Self::NodeKey(subscription, key) => {
                let bits: String =
                    (0..KEY_BITS).map(|bit| if key >> bit & 1 == 1 { ".1" } else { "." }).collect();
                (Match::Wildcard, format!("#nkey.{subscription}{bits}"))
            }
        }
    }

    /// The member or node key that a route stands for.
    pub fn decode(uri: &'a str) -> Option<Self> {
        if let Some(rest) = uri.strip_prefix("#nkey.") {
            let (subscription, bits) = rest.split_once('.')?;
            let key = bits.split('.').zip(0..).try_fold(0, |key, (component, bit)| match component {
                "1" if bit < KEY_BITS => Some(key | 1 << bit),
                "" if bit < KEY_BITS => Some(key),
                _ => None,
            });
            return Some(Self::NodeKey(subscription.parse().ok()?, key?));
        }
        let mut parts = uri.strip_prefix(MEMBER_HEAD)?.splitn(6, ' ');
        let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
        let group = GroupId(number()?);
        let member = Member { id: number()?, client: number(), is_busy: number()? != 0 };
        let name = parts.next()?;
        let policy = [Match::Exact, Match::Wildcard].into_iter().find(|policy| policy.name() == name)?;
        Some(Self::Member(Entry { group, member, pattern: (policy, parts.next()?) }))
    }
}

/// The copy of a publication for a member on another node. `extra` is an empty buffer.
pub(crate) fn write_copy<'a>(
    to: &Address,
    published: &Published<'a>,
    extra: &'a mut Vec<u8>,
) -> Published<'a> {
    extra.extend_from_slice(&MARK);
    extra.extend_from_slice([to.group, to.member, to.key].map(u64::to_le_bytes).as_flattened());
    extra.extend([to.tries, u8::from(to.was_denied) | u8::from(published.is_acknowledged) << 1]);
    extra.extend_from_slice(published.extra);
    Published { extra, ..*published }
}

/// Undoes [`write_copy`]; `None` if the frame has no address or is malformed.
pub(crate) fn read_copy<'a>(frame: &Frame<'a>) -> Option<(Address, Published<'a>)> {
    let mut extra = frame.extra.strip_prefix(&MARK)?;
    let mut number = || take(&mut extra).map(u64::from_le_bytes);
    let (group, member, key) = (number()?, number()?, number()?);
    let [tries, flags] = take(&mut extra)?;
    Extra::parse(extra)?;
    let published = Published::new(frame.uri, frame.id, extra, frame.serializer, frame.payload);
    let address = Address { group, member, key, tries, was_denied: flags & 1 != 0 };
    Some((address, Published { is_acknowledged: flags & 2 != 0, ..published }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::options::key_number;
    use base::uri::{UriRule, is_valid_pattern, matches};

    fn pattern(subscription: u64, key: u64) -> String {
        TopicRoute::NodeKey(subscription, key).encode().1
    }

    fn key_of(subscription: u64, pattern: &str) -> Option<u64> {
        let TopicRoute::NodeKey(of, key) = TopicRoute::decode(pattern)? else { return None };
        (of == subscription).then_some(key)
    }

    #[test]
    fn key_patterns_match_one_uri_and_are_invalid_for_clients() {
        for key in [0, 1, 5, key_number(b"node23"), (1 << KEY_BITS) - 1] {
            let pattern = pattern(77, key);
            assert_eq!(key_of(77, &pattern), Some(key));
            assert_eq!(key_of(7, &pattern), None);
            assert!(matches(&pattern, Match::Wildcard, &self::pattern(77, u64::MAX)));
            assert!(!is_valid_pattern(&pattern, Match::Wildcard, UriRule::Loose));
        }
        for other in ["#nkey.77", "#nkey.77.2", "a.b", &format!("{}.", pattern(77, 3))] {
            assert_eq!(key_of(77, other), None, "{other}");
        }
    }

    #[test]
    fn routes_have_their_released_forms() {
        let member = Member { id: 0xb, client: None, is_busy: true };
        let entry = Entry { group: GroupId(0xa), member, pattern: (Match::Wildcard, "x..y z") };
        let route = TopicRoute::Member(entry).encode();
        assert_eq!(route, (Match::Exact, "#share a b - 1 wildcard x..y z".into()));
        assert_eq!(TopicRoute::decode(&route.1).map(TopicRoute::encode), Some(route.clone()));
        assert_eq!(TopicRoute::Group("g").encode(), (Match::Exact, "#group g".into()));
        assert_eq!(pattern(7, 5), format!("#nkey.7.1..1{}", ".".repeat(45)));
    }
}

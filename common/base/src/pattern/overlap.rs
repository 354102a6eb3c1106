//! Finds out whether two patterns match common URIs.

use crate::ids::Match;
use crate::uri::{OPEN_END, matches, split_end};

/// The part of a pattern before its first wildcard: every URI that matches begins with it.
pub fn literal_head(policy: Match, pattern: &str) -> &str {
    if policy != Match::Wildcard {
        return pattern;
    }
    let pattern = split_end(pattern).0;
    let end = match pattern.find("..") {
        _ if pattern.starts_with('.') => 0,
        Some(dots) => dots + 1,
        None => pattern.len(),
    };
    &pattern[..end]
}

/// Whether a valid URI can match both patterns. Between patterns, URIs that an end hides count too.
pub fn overlap((policy, one): (Match, &str), (other_policy, other): (Match, &str)) -> bool {
    match (policy, other_policy) {
        (Match::Exact, _) => matches(other, other_policy, one),
        (_, Match::Exact) => matches(one, policy, other),
        (Match::Prefix, Match::Prefix) => one.starts_with(other) || other.starts_with(one),
        (Match::Prefix, Match::Wildcard) => begins(other, one),
        (Match::Wildcard, Match::Prefix) => begins(one, other),
        (Match::Wildcard, Match::Wildcard) => {
            let ((one, end), (other, other_end)) = (split_end(one), split_end(other));
            let (mut one, mut other) = (one.split('.'), other.split('.'));
            loop {
                match (one.next(), other.next()) {
                    (None, None) => return true,
                    (None, _) => return end == Some(OPEN_END),
                    (_, None) => return other_end == Some(OPEN_END),
                    (Some(one), Some(other)) if one.is_empty() || other.is_empty() || one == other => {}
                    _ => return false,
                }
            }
        }
    }
}

/// Whether a URI that matches `wildcard` can begin with `prefix`.
fn begins(wildcard: &str, prefix: &str) -> bool {
    let (wildcard, end) = split_end(wildcard);
    let mut expected = wildcard.split('.');
    let mut components = prefix.split('.').peekable();
    while let Some(component) = components.next() {
        let Some(expected) = expected.next() else { return end == Some(OPEN_END) };
        let is_last = components.peek().is_none();
        let fits = match expected.is_empty() {
            true => is_last || !component.is_empty(),
            false => expected == component || is_last && expected.starts_with(component),
        };
        if !fits {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pattern::testing::{pattern, policy, uri};
    use crate::uri::{UriRule, is_valid, is_valid_pattern};
    use proptest::prelude::*;

    /// A URI that matches both, made from the wildcard's or the longer pattern's own components.
    fn common_uri(one: (Match, &str), other: (Match, &str)) -> Option<String> {
        let fill = |pattern: &str, from: &str| -> String {
            let mut from = from.split('.');
            let filled = pattern.split('.').map(|component| match (component, from.next()) {
                ("", Some(other)) if !other.is_empty() => other.to_owned(),
                ("", _) => "z".to_owned(),
                (component, _) => component.to_owned(),
            });
            filled.collect::<Vec<_>>().join(".")
        };
        let mut tries = Vec::new();
        for (one, other) in [(one.1, other.1), (other.1, one.1)] {
            for uri in [one.to_owned(), fill(one, other)] {
                tries.extend([format!("{uri}z"), uri]);
            }
        }
        let is_common = |uri: &String| {
            is_valid(uri, UriRule::Loose) && matches(one.1, one.0, uri) && matches(other.1, other.0, uri)
        };
        tries.into_iter().find(is_common)
    }

    #[test]
    fn heads_end_at_the_first_wildcard() {
        for (pattern, head) in
            [("a.b", "a.b"), ("a..c", "a."), ("a.", "a."), (".b", ""), ("", ""), ("a.b..", "a.b."), (".", "")]
        {
            assert_eq!(literal_head(Match::Wildcard, pattern), head, "{pattern}");
            assert_eq!(literal_head(Match::Prefix, pattern), pattern);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn patterns_overlap_if_a_uri_matches_both(
            (one_policy, one) in (policy(), pattern()),
            (other_policy, other) in (policy(), pattern()),
            uri in uri(),
        ) {
            let are_valid = [(&one, one_policy), (&other, other_policy)]
                .into_iter()
                .all(|(pattern, policy)| is_valid_pattern(pattern, policy, UriRule::Loose));
            if !are_valid {
                return Ok(());
            }
            let (one, other) = ((one_policy, &*one), (other_policy, &*other));
            prop_assert_eq!(overlap(one, other), common_uri(one, other).is_some());
            prop_assert_eq!(overlap(one, other), overlap(other, one));
            if is_valid(&uri, UriRule::Loose) && matches(one.1, one.0, &uri) {
                prop_assert!(uri.starts_with(literal_head(one.0, one.1)));
                prop_assert!(!matches(other.1, other.0, &uri) || overlap(one, other));
            }
        }
    }
}

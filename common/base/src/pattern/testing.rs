//! Random patterns and a slow, obvious matcher, for the property tests of whatever matches URIs.

use crate::ids::Match;
use crate::uri::matches;
use proptest::prelude::*;

/// The order in which the dealer prefers patterns: a smaller key is better. For a wildcard it is the lengths
/// of the literal runs before each empty component, longest first.
pub fn preference(policy: Match, pattern: &str) -> (Match, std::cmp::Reverse<Vec<usize>>) {
    let runs = match policy {
        Match::Exact => vec![],
        Match::Prefix => vec![pattern.len()],
        Match::Wildcard => {
            let mut runs = vec![0];
            for component in pattern.split('.') {
                match component {
                    "" => runs.push(0),
                    _ => *runs.last_mut().unwrap() += 1,
                }
            }
            runs
        }
    };
    (policy, std::cmp::Reverse(runs))
}

/// Every pattern that matches, best first, found by trying them all.
pub fn oracle<'a, V>(
    entries: impl IntoIterator<Item = (&'a (Match, String), V)>,
    uri: &str,
) -> Vec<(Match, &'a str, V)> {
    let mut found: Vec<_> = entries
        .into_iter()
        .filter(|((policy, pattern), _)| matches(pattern, *policy, uri))
        .map(|((policy, pattern), value)| (*policy, pattern.as_str(), value))
        .collect();
    found.sort_by_key(|(policy, pattern, _)| preference(*policy, pattern));
    found
}

pub fn policy() -> impl Strategy<Value = Match> {
    prop_oneof![Just(Match::Exact), Just(Match::Prefix), Just(Match::Wildcard)]
}

/// Patterns over so few components that many match, with others that are not ASCII or share beginnings.
pub fn pattern() -> impl Strategy<Value = String> {
    let component =
        prop_oneof![Just("a"), Just("b"), Just(""), Just("ab"), Just("a-b"), Just("é"), Just("è")];
    prop::collection::vec(component, 0..6).prop_map(|components| components.join("."))
}

pub fn uri() -> impl Strategy<Value = String> {
    let component = prop_oneof![Just("a"), Just("b"), Just("ab"), Just("a-b"), Just("é"), Just("c")];
    prop_oneof![9 => prop::collection::vec(component, 1..6).prop_map(|parts| parts.join(".")), 1 => pattern()]
}

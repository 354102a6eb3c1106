//! Whether one resource includes all URIs of a pattern.

use crate::security::object::Resource;
use base::ids::Match;
use base::pattern::literal_head;
use base::uri::{OPEN_END, split_end};

pub(super) fn covers(resource: &Resource, (policy, pattern): (Match, &str)) -> bool {
    let end = if policy == Match::Wildcard { split_end(pattern).1 } else { None };
    let is_exact = policy == Match::Exact
        || policy == Match::Wildcard && end.is_none() && !pattern.split('.').any(str::is_empty);
    match resource.policy {
        _ if is_exact => resource.matches(pattern),
        Match::Exact => false,
        Match::Prefix => literal_head(policy, pattern).starts_with(&resource.uri),
        Match::Wildcard => {
            let (stem, own_end) = (stem((policy, pattern)), split_end(&resource.uri).1);
            let is_open = policy == Match::Prefix || end == Some(OPEN_END);
            // A filter that begins with a wildcard misses URIs which such a pattern of WAMP finds.
            let misses_some = own_end.is_some() && end.is_none() && begins_with_wildcard(stem);
            resource.matches(stem) && (!is_open || own_end == Some(OPEN_END)) && !misses_some
        }
    }
}

/// The components that all URIs of a pattern have. Those that vary are empty, so only wildcards match them.
pub(super) fn stem((policy, pattern): (Match, &str)) -> &str {
    match policy {
        Match::Exact => pattern,
        Match::Prefix => &pattern[..pattern.rfind('.').map_or(0, |dot| dot + 1)],
        Match::Wildcard => split_end(pattern).0,
    }
}

pub(super) fn begins_with_wildcard(pattern: &str) -> bool {
    pattern.is_empty() || pattern.starts_with('.')
}

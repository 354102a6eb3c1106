//! Marks: short texts that sessions hold and all nodes know, such as the membership of a group.
//!
//! A shard claims a mark as the route of an exact topic, so it spreads, is repaired and ends as routes do. No
//! client can hold such a route or publish to it, since no URI contains a `#`.
//! ```text
//! #mark SESSION TEXT
//! ```

use base::limits::URI_BYTES_MAX;

/// The route that stands for a mark.
pub fn route(session: u64, text: &str) -> String {
    format!("{HEAD}{session} {text}")
}

/// The session and the text, if a route stands for a mark.
pub fn of_route(uri: &str) -> Option<(u64, &str)> {
    let (session, text) = uri.strip_prefix(HEAD)?.split_once(' ')?;
    Some((session.parse().ok()?, text))
}

/// The mark of a session's `nth` join of a group.
pub fn join(group: &str, nth: u32) -> String {
    format!("group {nth} {group}")
}

/// The group, if a mark is that of a join.
pub fn joined_group(text: &str) -> Option<&str> {
    Some(text.strip_prefix("group ")?.split_once(' ')?.1)
}

const HEAD: &str = "#mark ";
pub const TEXT_BYTES_MAX: usize = 900;

const _: () = assert!(HEAD.len() + u64::MAX.ilog10() as usize + 2 + TEXT_BYTES_MAX <= URI_BYTES_MAX);

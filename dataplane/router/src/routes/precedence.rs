//! Precedence of patterns that match a procedure: exact, then the longest prefix, then the best wildcard.

use base::ids::Match;

pub(crate) type Precedence = (u8, Vec<usize>);

/// The precedence of a matching pattern; the greatest wins.
pub(crate) fn precedence(policy: Match, pattern: &str) -> Precedence {
    match policy {
        Match::Exact => (2, Vec::new()),
        Match::Prefix => (1, vec![pattern.split('.').count(), pattern.len()]),
        Match::Wildcard => (0, literal_runs(pattern)),
    }
}

/// Lengths, in components, of the literal runs of a wildcard pattern, from the left. A leading wildcard makes
/// the first run empty.
fn literal_runs(pattern: &str) -> Vec<usize> {
    let mut runs = vec![0];
    for component in pattern.split('.') {
        match (component.is_empty(), runs.last_mut()) {
            (false, Some(run)) => *run += 1,
            _ => runs.push(0),
        }
    }
    runs
}

//! The rows of surveys: how those of several shards merge, and which of them stay on a page.

use codec::wamp::OwnedValue;

/// Rows, in the order of their keys.
pub(super) type Rows = Vec<(String, OwnedValue)>;

/// The rows that a page keeps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Keep {
    FirstKeys,
    LastKeys,
    /// Those with the highest `rank`.
    Leaders,
}

impl Keep {
    /// By the options of a survey, which are the fourth of its terms.
    pub fn of(terms: &OwnedValue) -> Self {
        let options = terms.as_list().and_then(|terms| terms.get(3));
        let is_set = |name| options.and_then(|it| it.get(name)).and_then(OwnedValue::as_bool) == Some(true);
        match (is_set("leaders"), is_set("descending")) {
            (true, _) => Self::Leaders,
            (false, true) => Self::LastKeys,
            (false, false) => Self::FirstKeys,
        }
    }

    /// Removes all but `limit` rows. Returns whether there were more.
    pub fn trim(self, rows: &mut Rows, limit: usize) -> bool {
        let excess = rows.len().saturating_sub(limit);
        let rank = |row: &OwnedValue| row.get("rank").and_then(OwnedValue::as_f64).unwrap_or(0.0);
        match self {
            _ if excess == 0 => {}
            Self::FirstKeys => rows.truncate(limit),
            Self::LastKeys => _ = rows.drain(..excess),
            Self::Leaders => {
                rows.sort_by(|(_, one), (_, other)| rank(other).total_cmp(&rank(one)));
                rows.truncate(limit);
                rows.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
            }
        }
        excess > 0
    }
}

/// Adds a row, or merges it with the one that has its key.
pub(super) fn insert(rows: &mut Rows, key: String, row: OwnedValue) {
    let at = match rows.binary_search_by(|(known, _)| known.cmp(&key)) {
        Ok(at) => at,
        Err(at) => return rows.insert(at, (key, row)),
    };
    let time = |last: &OwnedValue| last.get("at_ms").and_then(OwnedValue::as_u64);
    // Several shards may have seen one client, and the latest sighting counts.
    if time(&rows[at].1).is_some_and(|known| time(&row) > Some(known)) {
        rows[at].1 = row;
        return;
    }
    merge(&mut rows[at].1, row, |name, known, new| match name {
        "holders" | "rank" | "sums" => add(known, new),
        "last" if time(&new) > time(known) => *known = new,
        _ => {}
    });
}

/// Adds the fields that a dictionary lacks, and has `both` decide about the others.
fn merge(known: &mut OwnedValue, new: OwnedValue, both: impl Fn(&str, &mut OwnedValue, OwnedValue)) {
    let (OwnedValue::Dict(known), OwnedValue::Dict(new)) = (known, new) else { return };
    for (name, value) in new {
        match known.iter().position(|(known, _)| *known == name) {
            Some(at) => both(&name, &mut known[at].1, value),
            None => known.push((name, value)),
        }
    }
}

/// Adds up numbers, and dictionaries of them.
fn add(sum: &mut OwnedValue, new: OwnedValue) {
    match (sum, new) {
        (OwnedValue::UInt(sum), OwnedValue::UInt(new)) => *sum = sum.saturating_add(new),
        (OwnedValue::Float(sum), OwnedValue::Float(new)) => *sum += new,
        (sum, new) => merge(sum, new, |_, sum, new| add(sum, new)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codec::wamp::Serializer;

    fn row(json: &str) -> OwnedValue {
        OwnedValue::decode(Serializer::Json, json.as_bytes()).unwrap()
    }

    #[test]
    fn rows_with_one_key_add_up_and_keep_the_latest_value() {
        let mut rows = Rows::new();
        for json in [
            r#"{"id": 1, "holders": 2, "sums": {"rate": 0.5, "of": {"a": 1}}, "last": {"at_ms": 1}}"#,
            r#"{"id": 2, "holders": 3, "sums": {"rate": 1.25, "of": {"b": 2}}, "last": {"at_ms": 3}}"#,
            r#"{"last": {"at_ms": 2}, "mqtt": "a"}"#,
        ] {
            insert(&mut rows, "a".to_owned(), row(json));
        }
        let sum = r#"{"id": 1, "holders": 5, "sums": {"rate": 1.75, "of": {"a": 1, "b": 2}},
            "last": {"at_ms": 3}, "mqtt": "a"}"#;
        assert_eq!(rows, [("a".to_owned(), row(sum))]);
    }

    #[test]
    fn a_page_keeps_the_first_the_last_or_the_leading_rows() {
        for (keep, kept) in [(Keep::FirstKeys, "ab"), (Keep::LastKeys, "bc"), (Keep::Leaders, "ac")] {
            let mut rows = Rows::new();
            for (key, rank) in [("c", 3.0), ("a", 2.0), ("b", 1.0)] {
                insert(&mut rows, key.to_owned(), OwnedValue::dict([("rank", rank)]));
            }
            assert!(keep.trim(&mut rows, 2) && !keep.trim(&mut rows, 2));
            assert_eq!(rows.into_iter().map(|(key, _)| key).collect::<String>(), kept);
        }
    }
}

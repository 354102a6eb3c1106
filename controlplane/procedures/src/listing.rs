//! Reads one page of a list from the result of a procedure, in any of the released forms.

use serde_json::Value;

#[derive(Default, PartialEq, Debug)]
pub struct Listing {
    pub rows: Vec<Value>,
    /// The keyword `after` for the next page, if there is one.
    pub next: Option<Value>,
    /// Some shards or nodes did not answer.
    pub partial: bool,
}

impl Listing {
    /// `result` is a bare list, or an object with one list and either `next`, or `more` and `after`.
    pub fn of(result: &Value) -> Self {
        let rows = result.as_array().or_else(|| result.as_object()?.values().find_map(Value::as_array));
        let next = match result.as_array() {
            // More may follow a full page.
            Some(rows) if rows.len().is_multiple_of(PAGE_MAX) => {
                rows.last().and_then(|row| SORT_KEYS.iter().find_map(|key| row.get(key)))
            }
            _ => result.get(if result["more"] == true { "after" } else { "next" }),
        };
        let next = next.filter(|next| !next.is_null()).cloned();
        Self { rows: rows.cloned().unwrap_or_default(), next, partial: result["partial"] == true }
    }
}

/// Rows of a full page of a bare list.
pub const PAGE_MAX: usize = 1_000;
/// A bare list is sorted by the first of these keys that its rows have.
const SORT_KEYS: [&str; 4] = ["id", "username", "name", "uri"];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Cursor, Items, Raw, Rows, Sessions};
    use serde_json::json;

    #[test]
    fn every_form_tells_where_a_list_continues() {
        for (count, more) in [(PAGE_MAX, true), (2, false)] {
            let rows: Vec<_> = (1..=count).map(|id| json!({ "id": id })).collect();
            let sessions = rows.iter().cloned().map(Raw::from).collect();
            let cursor = Cursor { more, partial: false, after: count as u64 };
            let (id, name) = (more.then_some(count), more.then(|| count.to_string()));
            for (page, next) in [
                (json!(rows), json!(id)),
                (json!(Sessions { sessions, cursor }), json!(id)),
                (json!(Items { items: rows.clone(), next: id, revision: Some(7) }), json!(id)),
                (
                    json!(Rows { rows: rows.clone(), next: name.clone(), partial: false, checked: None }),
                    json!(name),
                ),
            ] {
                let expected = Listing { rows: rows.clone(), next: more.then_some(next), partial: false };
                assert_eq!(Listing::of(&page), expected);
            }
        }
    }
}

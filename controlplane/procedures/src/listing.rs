//! One page of a list, and the released forms in which procedures return it.

use serde_json::{Value, json};

#[derive(Default, PartialEq, Debug)]
pub struct Listing {
    pub rows: Vec<Value>,
    /// The keyword `after` for the next page.
    pub after: Value,
    pub more: bool,
    /// Some shards or nodes did not answer.
    pub partial: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Paging {
    /// Only the rows. More may follow a full page.
    Bare,
    /// The rows under this key, with `more`, `partial` and `after`.
    More(&'static str),
    /// `items` and `next`.
    Items,
    /// `rows`, `next` and `partial`.
    Rows,
}

impl Paging {
    pub fn encode(self, Listing { rows, after, more, partial }: Listing) -> Value {
        let next = more.then_some(&after);
        match self {
            Self::Bare => rows.into(),
            Self::More(key) => json!({ key: rows, "more": more, "partial": partial, "after": after }),
            Self::Items => json!({ "items": rows, "next": next }),
            Self::Rows => json!({ "rows": rows, "next": next, "partial": partial }),
        }
    }

    pub fn decode(self, result: &Value) -> Listing {
        let (rows, after) = match self {
            Self::Bare => {
                let last = result.as_array().filter(|rows| rows.len().is_multiple_of(PAGE_MAX));
                let last = last.and_then(|rows| rows.last());
                (result, last.and_then(|row| SORT_KEYS.iter().find_map(|key| row.get(key))))
            }
            Self::More(key) => (&result[key], Some(&result["after"]).filter(|_| result["more"] == true)),
            Self::Items => (&result["items"], result.get("next")),
            Self::Rows => (&result["rows"], result.get("next")),
        };
        let (rows, after) = (rows.as_array().cloned(), after.cloned().unwrap_or_default());
        Listing {
            rows: rows.unwrap_or_default(),
            more: !after.is_null(),
            after,
            partial: result["partial"] == true,
        }
    }
}

/// Rows of a full page in the form [`Paging::Bare`].
pub const PAGE_MAX: usize = 1_000;
/// A bare list is sorted by the first of these keys that its rows have.
const SORT_KEYS: [&str; 4] = ["id", "username", "name", "uri"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_tells_where_a_list_continues() {
        for form in [Paging::Bare, Paging::More("users"), Paging::Items, Paging::Rows] {
            let rows = |count| (1..=count).map(|id| json!({ "id": id })).collect();
            let full =
                || Listing { rows: rows(PAGE_MAX), after: PAGE_MAX.into(), more: true, partial: false };
            assert_eq!(form.decode(&form.encode(full())), full(), "{form:?}");
            let last = form.decode(&form.encode(Listing { rows: rows(2), more: false, ..full() }));
            assert_eq!((last.rows.len(), last.more), (2, false), "{form:?}");
        }
    }
}

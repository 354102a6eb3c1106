//! Open calls that follow one path, or all with a prefix: monitors of groups and watches of the `crdt` store.

use crate::context::Context;
use crate::values::{BUSY, Refusal};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

pub struct Selection {
    pub path: String,
    pub is_prefix: bool,
}

impl Selection {
    pub fn of<'a, T>(&self, table: &'a BTreeMap<String, T>) -> impl Iterator<Item = (&'a String, &'a T)> {
        let rows = table.range::<str, _>((Included(&*self.path), Unbounded));
        rows.take_while(|(path, _)| **path == self.path || self.is_prefix && path.starts_with(&self.path))
    }
}

#[derive(Default)]
pub struct Streams {
    open: BTreeMap<u64, (String, Selection)>,
    /// Unsent changes with their sizes, by path.
    changes: BTreeMap<String, Vec<(Value, usize)>>,
}

impl Streams {
    /// The call gets exactly the changes that are noted from now on.
    pub fn open(&mut self, cx: &mut Context, id: u64, realm: &str, paths: Selection) -> Result<(), Refusal> {
        let of_realm = self.open.values().filter(|(other, _)| other == realm).count();
        if of_realm >= STREAMS_OF_REALM_MAX || self.open.len() >= STREAMS_MAX {
            return Err(Refusal::new(BUSY, "too many such calls are open on this node"));
        }
        self.flush(cx);
        self.open.insert(id, (realm.to_owned(), paths));
        Ok(())
    }

    pub fn close(&mut self, id: u64) {
        self.open.remove(&id);
    }

    pub fn note(&mut self, path: &str, change: impl FnOnce() -> Value) {
        if !self.open.is_empty() {
            self.changes.entry(path.to_owned()).or_default().push(sized(change()));
        }
    }

    pub fn flush(&mut self, cx: &mut Context) {
        if self.changes.is_empty() {
            return;
        }
        let changes = std::mem::take(&mut self.changes);
        for (id, (_, selection)) in &self.open {
            let rows = selection.of(&changes).flat_map(|(_, rows)| rows.iter().cloned());
            parts(rows).for_each(|part| cx.progress(*id, &json!({ "changes": part })));
        }
    }
}

pub fn sized(row: Value) -> (Value, usize) {
    let bytes = row.to_string().len();
    (row, bytes)
}

/// Divides rows among progressive results.
pub fn parts(mut rows: impl Iterator<Item = (Value, usize)>) -> impl Iterator<Item = Vec<Value>> {
    std::iter::from_fn(move || {
        let (mut part, mut bytes) = (Vec::new(), 0);
        while bytes < PART_BYTES
            && let Some((row, size)) = rows.next()
        {
            part.push(row);
            bytes += size;
        }
        (!part.is_empty()).then_some(part)
    })
}

/// A result takes no further row once it has this size.
const PART_BYTES: usize = 32 << 10;
const STREAMS_OF_REALM_MAX: usize = 4_096;
const STREAMS_MAX: usize = 16_384;

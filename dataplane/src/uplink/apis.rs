//! Compiles API specifications into the table that all shards share.

use apispec::{Spec, Table};
use model::security::SecurityChange;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Default, Debug)]
pub(super) struct Apis {
    specs: BTreeMap<String, Arc<Spec>>,
    /// While the complete set arrives: the ids that it has not named yet.
    unnamed: Option<BTreeSet<String>>,
}

impl Apis {
    /// Returns the new table, if there is one. Shards keep the old one until a set is complete.
    pub fn apply(&mut self, change: &SecurityChange) -> Option<Arc<Table>> {
        let is_due = match change {
            SecurityChange::Begin => {
                self.unnamed = Some(self.specs.keys().cloned().collect());
                false
            }
            SecurityChange::Api { id, source } => {
                self.put(id, source.as_deref());
                self.unnamed.is_none()
            }
            SecurityChange::End => {
                let gone = self.unnamed.take().unwrap_or_default();
                self.specs.retain(|id, _| !gone.contains(id));
                !gone.is_empty() || !self.specs.is_empty()
            }
            _ => false,
        };
        is_due.then(|| Arc::new(Table::new(self.specs.values().cloned())))
    }

    fn put(&mut self, id: &str, source: Option<&str>) {
        self.specs.remove(id);
        match source.map(|source| Spec::parse(source.as_bytes())) {
            Some(Ok(spec)) => {
                self.specs.insert(id.to_owned(), Arc::new(spec));
                if let Some(unnamed) = &mut self.unnamed {
                    unnamed.remove(id);
                }
            }
            // A control plane of a later release may accept more.
            Some(Err(error)) => tracing::error!(id, %error, "an API specification is not served"),
            None => {}
        }
    }
}

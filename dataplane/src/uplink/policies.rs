//! The rules of realms for the shards.

use crate::feed::RealmPolicy;
use common::ids::RealmId;
use common::security::SecurityChange;
use common::uplink::Collector;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Longest change: a realm with a million grants.
const CHANGE_BYTES_MAX: usize = 256 << 20;

type Changed = (SecurityChange, Vec<Arc<RealmPolicy>>);

#[derive(Debug)]
pub(super) struct Policies {
    parts: Collector<()>,
    /// Realms with users and rules, and whether the set under way has named them.
    realms: BTreeMap<String, bool>,
}

impl Default for Policies {
    fn default() -> Self {
        Self { parts: Collector::new(1, CHANGE_BYTES_MAX), realms: BTreeMap::new() }
    }
}

impl Policies {
    /// The rest of a change will not come.
    pub fn disconnected(&mut self) {
        self.parts.clear();
    }

    /// Takes a part of a change. Returns it, once it is complete, with what the shards must know.
    ///
    /// # Errors
    /// The parts are too long or are no change.
    pub fn take(&mut self, part: Vec<u8>, more: bool) -> Result<Option<Changed>, String> {
        let Some(bytes) = self.parts.take((), part, more).map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        let change =
            SecurityChange::decode(&bytes).map_err(|_| "a change of users is malformed".to_owned())?;
        let policies = self.apply(&change);
        Ok(Some((change, policies)))
    }

    fn apply(&mut self, change: &SecurityChange) -> Vec<Arc<RealmPolicy>> {
        match change {
            SecurityChange::Begin => {
                self.realms.values_mut().for_each(|is_named| *is_named = false);
                Vec::new()
            }
            SecurityChange::Realm(security) => {
                self.realms.insert(security.realm.clone(), true);
                vec![Arc::new(RealmPolicy::of(security))]
            }
            SecurityChange::RealmGone { realm } => {
                self.realms.remove(realm);
                vec![Arc::new(RealmPolicy::none(RealmId::of(realm)))]
            }
            SecurityChange::Users { .. } | SecurityChange::Api { .. } => Vec::new(),
            SecurityChange::End => {
                let gone = self.realms.iter().filter(|(_, is_named)| !**is_named);
                let gone = gone.map(|(realm, _)| Arc::new(RealmPolicy::none(RealmId::of(realm)))).collect();
                self.realms.retain(|_, is_named| *is_named);
                gone
            }
        }
    }
}

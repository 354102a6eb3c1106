//! The rules of realms for the shards.

use base::ids::RealmId;
use model::security::{Policy, RealmSecurity, Rule, SecurityChange, rule};
use model::uplink::Collector;
use shard::feed::RealmPolicy;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Longest change: a realm with a million grants.
const CHANGE_BYTES_MAX: usize = 256 << 20;

type Changed = (SecurityChange, Vec<Arc<RealmPolicy>>);

#[derive(Debug)]
pub(super) struct Policies {
    parts: Collector<()>,
    /// Realms with users and rules.
    realms: BTreeMap<String, Realm>,
}

#[derive(Debug)]
struct Realm {
    /// The set under way has named it.
    is_named: bool,
    /// Also kept while security is off.
    policy: Policy,
    /// The policy last sent to the shards.
    sent: Arc<RealmPolicy>,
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

    /// Takes a part of a change. Once it is complete, returns it with the update for the shards. Logins need
    /// no grants, so these are removed, and a patch with settings is returned as a realm.
    ///
    /// # Errors
    /// The parts are too long or are no change.
    pub fn take(&mut self, part: Vec<u8>, more: bool) -> Result<Option<Changed>, String> {
        let Some(bytes) = self.parts.take((), part, more).map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        let change =
            SecurityChange::decode(&bytes).map_err(|_| "a change of users is malformed".to_owned())?;
        Ok(Some(self.apply(change)))
    }

    fn apply(&mut self, mut change: SecurityChange) -> Changed {
        let none = |realm: &str| Arc::new(RealmPolicy::none(RealmId::of(realm)));
        let policies = match &mut change {
            SecurityChange::Begin => {
                self.realms.values_mut().for_each(|realm| realm.is_named = false);
                Vec::new()
            }
            SecurityChange::Realm(security) => {
                let grants = std::mem::take(&mut security.grants);
                let policy = Policy::of_rules(Arc::new((**security).clone()), rule::split(&grants));
                vec![self.put(security, policy)]
            }
            SecurityChange::Patch { realm, settings, rules } => {
                let policies = self.patch(realm, settings.as_deref(), std::mem::take(rules));
                if let Some(settings) = settings.take() {
                    change = SecurityChange::Realm(settings);
                }
                policies.into_iter().collect()
            }
            SecurityChange::RealmGone { realm } => {
                self.realms.remove(realm);
                vec![none(realm)]
            }
            SecurityChange::Users { .. } | SecurityChange::Api { .. } => Vec::new(),
            SecurityChange::End => {
                let gone = self.realms.iter().filter(|(_, realm)| !realm.is_named);
                let policies = gone.map(|(name, _)| none(name)).collect();
                self.realms.retain(|_, realm| realm.is_named);
                policies
            }
        };
        (change, policies)
    }

    /// `settings` have no grants.
    fn put(&mut self, settings: &RealmSecurity, policy: Policy) -> Arc<RealmPolicy> {
        let in_force = settings.is_enabled.then(|| policy.clone());
        let sent = Arc::new(RealmPolicy { policy: in_force, ..RealmPolicy::of(settings) });
        self.realms.insert(settings.realm.clone(), Realm { is_named: true, policy, sent: sent.clone() });
        sent
    }

    fn patch(
        &mut self,
        name: &str,
        settings: Option<&RealmSecurity>,
        rules: Vec<Rule>,
    ) -> Option<Arc<RealmPolicy>> {
        if let Some(settings) = settings {
            let before = self.realms.get(name).map(|realm| realm.policy.clone()).unwrap_or_default();
            return Some(self.put(settings, before.changed(Some(Arc::new(settings.clone())), rules)));
        }
        let realm = self.realms.get_mut(name)?;
        realm.policy = realm.policy.changed(None, rules);
        let in_force = realm.sent.policy.as_ref().map(|_| realm.policy.clone());
        realm.sent = Arc::new(RealmPolicy { policy: in_force, ..RealmPolicy::clone(&realm.sent) });
        Some(realm.sent.clone())
    }
}

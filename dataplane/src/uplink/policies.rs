//! The rules of realms for the shards.

use base::ids::RealmId;
use model::security::{Policy, RealmSecurity, Rule, SecurityChange, rule};
use shard::feed::RealmPolicy;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct Policies {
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

impl Policies {
    /// Returns the change for the logins, and the update for the shards. Logins need no grants, so these are
    /// removed, and a patch with settings is returned as a realm.
    pub fn apply(&mut self, mut change: SecurityChange) -> (SecurityChange, Vec<Arc<RealmPolicy>>) {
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
            SecurityChange::Users { .. } | SecurityChange::Api { .. } | SecurityChange::Bans { .. } => {
                Vec::new()
            }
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

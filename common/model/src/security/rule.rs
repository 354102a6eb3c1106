//! Grants in the form in which they change: one rule for each role and resource.

use super::object::{Grant, Resource, Roles};
use super::permission::PermissionSet;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The permissions granted and denied to a role on a resource. A rule without permissions revokes an earlier
/// one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rule {
    /// None: everybody.
    pub role: Option<String>,
    pub resource: Resource,
    pub granted: PermissionSet,
    pub denied: PermissionSet,
}

impl Rule {
    pub fn new(role: Option<String>, resource: Resource, permissions: PermissionSet, denies: bool) -> Self {
        let none = PermissionSet::default();
        let (granted, denied) = if denies { (none, permissions) } else { (permissions, none) };
        Self { role, resource, granted, denied }
    }

    pub fn is_empty(&self) -> bool {
        self.granted.0 | self.denied.0 == 0
    }
}

/// The rules of these grants. Those of one role and resource add up.
pub fn split(grants: &[Grant]) -> impl Iterator<Item = Rule> {
    grants.iter().flat_map(|grant| {
        let roles = match &grant.roles {
            Roles::All => vec![None],
            Roles::Named(names) => names.iter().map(Some).collect(),
        };
        roles.into_iter().flat_map(move |role| {
            let resources = grant.resources.iter().cloned();
            resources.map(move |resource| Rule::new(role.cloned(), resource, grant.permissions, grant.denies))
        })
    })
}

/// The reverse of [`split`], in a fixed order. Grants that differ in their resources only become one.
pub fn join(rules: impl Iterator<Item = Rule>) -> Vec<Grant> {
    let mut sums = BTreeMap::<_, PermissionSet>::new();
    for Rule { role, resource, granted, denied } in rules {
        for (denies, permissions) in [(false, granted), (true, denied)] {
            if permissions.0 != 0 {
                sums.entry((denies, role.clone(), resource.clone())).or_default().0 |= permissions.0;
            }
        }
    }
    let mut joined = BTreeMap::<_, Vec<Resource>>::new();
    for ((denies, role, resource), permissions) in sums {
        joined.entry((denies, role, permissions)).or_default().push(resource);
    }
    let grants = joined.into_iter().map(|((denies, role, permissions), resources)| {
        let roles = role.map_or(Roles::All, |role| Roles::Named(vec![role]));
        Grant { roles, permissions, resources, denies }
    });
    grants.collect()
}

/// The grants after `rules` have replaced those of their roles and resources.
pub fn replaced(grants: &[Grant], rules: &[Rule]) -> Vec<Grant> {
    let stays =
        |old: &Rule| !rules.iter().any(|new| (&new.role, &new.resource) == (&old.role, &old.resource));
    join(split(grants).filter(stays).chain(rules.iter().cloned()))
}

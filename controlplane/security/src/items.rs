//! The parts of a realm that can be taken out of a security file, and the orders that remove them. Pure.

use crate::directory::Members;
use crate::grant::StoredGrant;
use crate::source::StoredSource;
use model::security::{Method, Network, Permission, Resource, User};
use procedures::table::{GrantRevoke, GroupDelete, GroupUpdate, SourceDelete, UserDelete, UserUpdate};
use procedures::{Procedure, Request};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;
use std::fmt;

/// In the order of removal: what allows something goes before what restricts it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Item {
    User(String),
    /// A user and one of [`USER_FIELDS`].
    UserField(String, String),
    Grant(Permit),
    /// The groups of this group.
    Parents(String),
    Group(String),
    Source {
        user: String,
        cidr: String,
        method: String,
    },
    Denial(Permit),
}

/// One permission of a grant or denial.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Permit {
    role: String,
    resource: Resource,
    permission: String,
}

impl Item {
    pub fn all(members: &Members) -> BTreeSet<Self> {
        let mut all = BTreeSet::new();
        for (name, stored) in &members.users {
            all.insert(Self::User(name.clone()));
            let fields = USER_FIELDS.into_iter().filter(|field| has_field(&stored.user, field));
            all.extend(fields.map(|field| Self::UserField(name.clone(), field.to_owned())));
        }
        for (name, group) in &members.groups {
            all.insert(Self::Group(name.clone()));
            all.extend((!group.groups.is_empty()).then(|| Self::Parents(name.clone())));
        }
        all.extend(members.sources.values().map(|StoredSource { user, network, method, .. }| Self::Source {
            user: user.clone(),
            cidr: network.to_string(),
            method: method.name().to_owned(),
        }));
        all.extend(members.grants.values().flat_map(Self::of_grant));
        all
    }

    fn of_grant(grant: &StoredGrant) -> impl Iterator<Item = Self> {
        let StoredGrant { role, resource, denies, permissions, .. } = grant;
        permissions.iter().map(|permission| {
            let permission = permission.name().to_owned();
            let permit = Permit { role: role.clone(), resource: resource.clone(), permission };
            if *denies { Self::Denial(permit) } else { Self::Grant(permit) }
        })
    }

    /// The grants and denials that are removed with this user or group.
    pub fn permits(&self, members: &Members) -> Vec<Self> {
        let (Self::User(role) | Self::Group(role)) = self else { return Vec::new() };
        members.grants_of(role).flat_map(Self::of_grant).collect()
    }

    pub fn is_in(&self, members: &Members) -> bool {
        match self {
            Self::User(name) => members.users.contains_key(name),
            Self::UserField(name, field) => {
                members.users.get(name).is_some_and(|it| has_field(&it.user, field))
            }
            Self::Group(name) => members.groups.contains_key(name),
            Self::Parents(name) => members.groups.get(name).is_some_and(|group| !group.groups.is_empty()),
            Self::Source { user, cidr, method } => {
                let wanted = cidr.parse::<Network>().ok().zip(Method::named(method));
                let mut sources = members.user_sources.get(user).filter_map(|name| members.sources.get(name));
                sources.any(|source| Some((source.network, source.method)) == wanted)
            }
            Self::Grant(permit) => permit.is_in(members, false),
            Self::Denial(permit) => permit.is_in(members, true),
        }
    }

    /// The user or group whose removal removes this too.
    pub fn owner(&self) -> Option<Self> {
        match self {
            Self::UserField(name, _) => Some(Self::User(name.clone())),
            Self::Parents(name) => Some(Self::Group(name.clone())),
            _ => None,
        }
    }

    /// The call that removes it.
    pub fn removal(&self, realm: &str) -> Request {
        match self.clone() {
            Self::User(user) => UserDelete { user }.in_realm(realm),
            Self::UserField(user, field) => {
                UserUpdate { user, changes: json!({ field: null }) }.in_realm(realm)
            }
            Self::Group(group) => GroupDelete { group }.in_realm(realm),
            Self::Parents(group) => GroupUpdate { group, changes: json!({ "groups": [] }) }.in_realm(realm),
            Self::Source { user, cidr, method } => {
                SourceDelete { username: user, cidr, authmethod: Some(method) }.in_realm(realm)
            }
            Self::Grant(Permit { role, resource, permission })
            | Self::Denial(Permit { role, resource, permission }) => {
                let grant = json!({
                    "roles": [role], "permissions": [permission], "uri": resource.written(),
                    "match": resource.policy.name(), "deny": matches!(self, Self::Denial(_)),
                });
                GrantRevoke { grant }.in_realm(realm)
            }
        }
    }
}

impl Permit {
    fn is_in(&self, members: &Members, denies: bool) -> bool {
        let key = StoredGrant::key(self.role.clone(), self.resource.clone(), denies);
        let found = members.grants.get(&key.name()).zip(Permission::named(&self.permission));
        found.is_some_and(|(grant, permission)| grant.permissions.has(permission))
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name}"),
            Self::UserField(name, field) => write!(f, "{field} of user {name}"),
            Self::Group(name) => write!(f, "group {name}"),
            Self::Parents(name) => write!(f, "groups of group {name}"),
            Self::Source { user, cidr, method } => write!(f, "source {method} from {cidr} for {user}"),
            Self::Grant(permit) => write!(f, "grant of {permit}"),
            Self::Denial(permit) => write!(f, "denial of {permit}"),
        }
    }
}

impl fmt::Display for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { role, resource, permission } = self;
        write!(f, "{permission} on {:?} ({}) for {role}", resource.written(), resource.policy.name())
    }
}

fn has_field(user: &User, field: &str) -> bool {
    match field {
        "password" => user.password.is_some(),
        "authorized_keys" => !user.authorized_keys.is_empty(),
        "groups" => !user.groups.is_empty(),
        "aliases" => !user.aliases.is_empty(),
        _ => false,
    }
}

/// Fields that let a user in or give it rights.
const USER_FIELDS: [&str; 4] = ["password", "authorized_keys", "groups", "aliases"];

//! The parts of a realm's security.

use super::certificate::Certificates;
use super::credential::Credential;
use super::dynamic_auth::{Authenticator, Authorizer};
use super::method::Method;
use super::network::Network;
use super::permission::PermissionSet;
use super::wamp_options::WampOptions;
use base::ids::Match;
use serde::{Deserialize, Serialize};

/// The security settings, groups, sources and grants of a realm.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RealmSecurity {
    pub realm: String,
    /// If false, every session that joins has all permissions.
    pub is_enabled: bool,
    /// False: nobody may join.
    pub allows_connections: bool,
    /// The methods of authentication that clients may use, the preferred first.
    pub methods: Vec<Method>,
    /// The realm whose users may log in here too, with their groups there; empty: none. A user that this
    /// realm has itself comes first.
    pub users_of: String,
    pub groups: Vec<Group>,
    pub sources: Vec<Source>,
    pub grants: Vec<Grant>,
    pub keys: Vec<VerifyingKey>,
    pub authenticator: Option<Authenticator>,
    pub authorizer: Option<Authorizer>,
    pub limits: RealmLimits,
    /// Set if certificates log in without a stored user.
    pub certificates: Option<Certificates>,
    /// A subscription by pattern needs no grant that covers it, and gets only what is granted.
    pub wide_subscriptions: bool,
    pub wamp: WampOptions,
}

/// Limits of a realm on each node; 0 is no limit.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RealmLimits {
    pub sessions_max: u32,
    pub user_sessions_max: u32,
    /// Requests a second of all sessions.
    pub message_rate_max: u32,
    /// Requests a second of all sessions of one user.
    pub user_message_rate_max: u32,
}

/// The form of the names and aliases of users, in which upper and lower case do not differ. Look a user up
/// by the folded authid.
pub fn folded(name: &str) -> String {
    name.to_lowercase()
}

/// A user of a realm.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct User {
    /// [`folded`], as its aliases.
    pub name: String,
    pub aliases: Vec<String>,
    pub is_disabled: bool,
    pub groups: Vec<String>,
    /// The user's metadata for WELCOME, as JSON; empty if there is none.
    pub meta: String,
    pub password: Option<Credential>,
    /// Ed25519 keys for `cryptosign`.
    pub authorized_keys: Vec<[u8; 32]>,
    /// Tickets issued before this time, in milliseconds since 1970, are void.
    pub tickets_since_ms: u64,
    /// And so are those issued exactly at these times.
    pub revoked_tickets: Vec<u64>,
    pub api_keys: Vec<ApiKey>,
}

/// A secret with which HTTP requests log in as a user.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiKey {
    pub name: String,
    /// See [`super::opaque::digest`].
    pub digest: String,
    pub created_ms: u64,
    pub expires_ms: Option<u64>,
}

/// A group of users, who have its grants and those of its own groups.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    pub name: String,
    pub groups: Vec<String>,
    /// As [`User::meta`].
    pub meta: String,
}

/// From where these users may use a method.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Source {
    pub users: Roles,
    pub network: Network,
    pub method: Method,
}

/// Grants or denies permissions to roles.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Grant {
    pub roles: Roles,
    pub permissions: PermissionSet,
    pub resources: Vec<Resource>,
    /// Denies the permissions instead, overriding all grants.
    #[serde(default)]
    pub denies: bool,
}

/// Names of users and groups.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Roles {
    All,
    Named(Vec<String>),
}

/// URIs. A prefix is one of the string, as in subscriptions; the empty prefix is every URI. A wildcard
/// may end like the pattern of an MQTT filter. Components may be [placeholders](super::placeholder).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Resource {
    #[serde(rename = "match", default)]
    pub policy: Match,
    pub uri: String,
}

/// A key that signs tickets or tokens.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct VerifyingKey {
    /// Empty: it fits any `kid`.
    pub id: String,
    /// The `iss` of the tokens that it signs; empty for tickets of this cluster.
    pub issuer: String,
    /// As in JOSE, for example `EdDSA` or `RS256`.
    pub algorithm: String,
    /// The key as a JSON Web Key.
    pub jwk: String,
    /// The `aud` of its tokens; empty: the name of the realm.
    pub audience: String,
    /// The path of the claim that names the user; empty: `sub`.
    pub authid_claim: String,
    /// The path of the claim that lists the groups; empty: `groups` or `roles`, if the token has one.
    pub roles_claim: String,
}

//! The realm of the administrators as it begins.

use crate::directory::Directory;
use crate::user::{StoredUser, show_meta};
use model::security::User;
use model::security::order::ADMIN_REALM;
use serde_json::{Value, json};

/// The argument of `realm.load` that makes it.
pub fn realm() -> Value {
    let reading: Vec<_> = READABLE.iter().map(|uri| json!({ "uri": uri, "match": "wildcard" })).collect();
    json!({
        "uri": ADMIN_REALM,
        "description": "Administrators of the cluster",
        "security_enabled": true,
        "allow_connections": true,
        "authmethods": METHODS,
        "groups": [{ "name": "administrators" }, { "name": "viewers" }],
        "users": [{ "username": USER, "groups": ["administrators"] }],
        "grants": [
            // A grant for any URI does not cover the router's own procedures.
            { "roles": ["administrators"], "permissions": EVERYTHING, "resources": [
                { "uri": "any" },
                { "uri": "signalbox.", "match": "prefix" },
                { "uri": "bondy.", "match": "prefix" },
            ] },
            { "roles": ["viewers"], "permissions": ["wamp.call"], "resources": reading },
        ],
    })
}

/// Whether the one-time token counts: [`USER`] is not deleted or disabled, and no administrator has a
/// password, key or bearer token.
pub fn is_unclaimed(directory: &Directory) -> bool {
    let Some(members) = directory.get(ADMIN_REALM) else { return true };
    let administers = |user: &User| {
        let has_credentials = user.password.is_some() || !user.authorized_keys.is_empty();
        let meta = show_meta(&user.meta).0;
        has_credentials && (user.name == USER || user.groups != ["viewers"])
            || meta["role"] == "administrator" && meta["realm"].is_null()
    };
    members.users.get(USER).is_some_and(|first| !first.user.is_disabled)
        && !members.users.values().any(|stored| administers(&stored.user))
}

/// The bearer tokens by name, each with the user that stands for it.
pub fn tokens(directory: &Directory) -> impl Iterator<Item = (&str, &StoredUser)> {
    let users = directory.get(ADMIN_REALM).into_iter().flat_map(|members| &members.users);
    users.filter_map(|(name, user)| Some((name.strip_prefix(TOKEN_PREFIX)?, user)))
}

pub const TOKEN_PREFIX: &str = "token:";

pub const USER: &str = "admin";
const METHODS: [&str; 6] = ["cryptosign", "wamp-scram", "scram", "wampcra", "ticket", "password"];
const EVERYTHING: [&str; 13] = [
    "wamp.call",
    "wamp.cancel",
    "wamp.publish",
    "wamp.register",
    "wamp.subscribe",
    "wamp.unregister",
    "wamp.unsubscribe",
    "wamp.disclose_caller",
    "wamp.disclose_publisher",
    "wamp.disclose_session_info",
    "signalbox.issue",
    "signalbox.revoke",
    "signalbox.authenticate",
];
/// Procedures for viewers. An empty component is any.
const READABLE: [&str; 8] = [
    "signalbox..get",
    "signalbox..list",
    "signalbox..grants",
    "signalbox..match",
    "signalbox.http_gateway.api.get",
    "signalbox.http_gateway.api.list",
    "signalbox.realm.security.status",
    "signalbox.realm.security.is_enabled",
];

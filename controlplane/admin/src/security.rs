//! The routes to the procedures about users and their rights.

use crate::access::Need;
use crate::route::{Passed, Route};

pub(super) fn settings() -> Vec<Route> {
    vec![
        Route::calls("POST /realms", "realm.create", Passed::Body, "Create a secured realm")
            .takes("SecurityInput")
            .answers("Security"),
        Route::calls("GET /realms/{realm}/security", "realm.get", Passed::Nothing, "Show security settings")
            .answers("Security"),
        Route::calls(
            "PUT /realms/{realm}/security",
            "realm.update",
            Passed::Body,
            "Change security settings",
        )
        .takes("SecurityInput")
        .answers("Security"),
        Route::calls(
            "GET /realms/{realm}/security_enabled",
            "realm.security.is_enabled",
            Passed::Nothing,
            "Show whether security is on",
        )
        .answers("boolean"),
        Route::calls(
            "PUT /realms/{realm}/security_enabled",
            "realm.security.enable",
            Passed::Nothing,
            "Enable security",
        ),
        Route::calls(
            "DELETE /realms/{realm}/security_enabled",
            "realm.security.disable",
            Passed::Nothing,
            "Disable security",
        ),
        Route::calls(
            "DELETE /realms/{realm}/decisions",
            "realm.decisions.clear",
            Passed::Nothing,
            "Clear cached decisions",
        ),
    ]
}

pub(super) fn users() -> Vec<Route> {
    vec![
        Route::calls("GET /realms/{realm}/users", "user.list", Passed::Keywords, "List users")
            .paged()
            .query("group", "string", "Only direct members of this group")
            .query("enabled", "boolean", "Only enabled or only disabled users")
            .answers("[User]"),
        Route::calls("POST /realms/{realm}/users", "user.add", Passed::Body, "Add a user")
            .takes("UserInput")
            .answers("User"),
        Route::calls("GET /realms/{realm}/users/{user}", "user.get", Passed::Nothing, "Show a user")
            .answers("User"),
        Route::calls("PUT /realms/{realm}/users/{user}", "user.update", Passed::Body, "Change a user")
            .takes("UserInput")
            .answers("User"),
        Route::calls("DELETE /realms/{realm}/users/{user}", "user.delete", Passed::Nothing, "Remove a user"),
        Route::calls(
            "POST /realms/{realm}/users/{user}/change_password",
            "user.change_password",
            Passed::Fields(&["new_password", "old_password"]),
            "Change a password",
        )
        .takes("{new_password: string, old_password?: string}"),
        Route::calls(
            "GET /realms/{realm}/users/{user}/enabled",
            "user.is_enabled",
            Passed::Nothing,
            "Show whether a user is enabled",
        )
        .answers("boolean"),
        Route::calls(
            "PUT /realms/{realm}/users/{user}/enabled",
            "user.enable",
            Passed::Nothing,
            "Enable a user",
        )
        .answers("User"),
        Route::calls(
            "DELETE /realms/{realm}/users/{user}/enabled",
            "user.disable",
            Passed::Nothing,
            "Disable a user",
        )
        .answers("User"),
        Route::calls(
            "POST /realms/{realm}/users/{user}/aliases",
            "user.add_alias",
            Passed::Fields(&["alias"]),
            "Add an alias",
        )
        .takes("{alias: string}")
        .answers("User"),
        Route::calls(
            "PUT /realms/{realm}/users/{user}/aliases/{alias}",
            "user.add_alias",
            Passed::Nothing,
            "Put an alias",
        )
        .answers("User"),
        Route::calls(
            "DELETE /realms/{realm}/users/{user}/aliases/{alias}",
            "user.remove_alias",
            Passed::Nothing,
            "Remove an alias",
        )
        .answers("User"),
        Route::calls(
            "PUT /realms/{realm}/users/{user}/groups/{group}",
            "user.add_group",
            Passed::Nothing,
            "Join a group",
        )
        .answers("User"),
        Route::calls(
            "DELETE /realms/{realm}/users/{user}/groups/{group}",
            "user.remove_group",
            Passed::Nothing,
            "Leave a group",
        )
        .answers("User"),
    ]
}

pub(super) fn groups() -> Vec<Route> {
    vec![
        Route::calls("GET /realms/{realm}/groups", "group.list", Passed::Keywords, "List groups")
            .paged()
            .answers("[Group]"),
        Route::calls("POST /realms/{realm}/groups", "group.add", Passed::Body, "Add a group")
            .takes("GroupInput")
            .answers("Group"),
        Route::calls("GET /realms/{realm}/groups/{group}", "group.get", Passed::Nothing, "Show a group")
            .answers("Group"),
        Route::calls("PUT /realms/{realm}/groups/{group}", "group.update", Passed::Body, "Change a group")
            .takes("GroupInput")
            .answers("Group"),
        Route::calls(
            "DELETE /realms/{realm}/groups/{group}",
            "group.delete",
            Passed::Nothing,
            "Remove a group",
        ),
        Route::calls(
            "PUT /realms/{realm}/groups/{group}/groups/{parent}",
            "group.add_group",
            Passed::Nothing,
            "Add a parent group",
        )
        .answers("Group"),
        Route::calls(
            "DELETE /realms/{realm}/groups/{group}/groups/{parent}",
            "group.remove_group",
            Passed::Nothing,
            "Remove a parent group",
        )
        .answers("Group"),
    ]
}

pub(super) fn grants() -> Vec<Route> {
    vec![
        Route::calls("GET /realms/{realm}/grants", "realm.grants", Passed::Keywords, "List grants")
            .paged()
            .answers("[Grant]"),
        Route::calls("POST /realms/{realm}/grants", "grant.create", Passed::Body, "Add a grant")
            .takes("GrantInput"),
        Route::calls("PUT /realms/{realm}/grants", "grant.revoke", Passed::Body, "Revoke a grant")
            .takes("GrantInput"),
        Route::calls(
            "GET /realms/{realm}/users/{user}/grants",
            "user.grants",
            Passed::Keywords,
            "List a user's grants",
        )
        .paged()
        .answers("[Grant]"),
        Route::calls(
            "GET /realms/{realm}/groups/{group}/grants",
            "group.grants",
            Passed::Keywords,
            "List a group's grants",
        )
        .paged()
        .answers("[Grant]"),
        Route::calls(
            "GET /realms/{realm}/users/{user}/authorized",
            "rbac.authorize",
            Passed::Query(&["permission", "uri"]),
            "Check a permission",
        )
        .query("permission", "string", "For example wamp.call")
        .query("uri", "string", "The procedure or topic")
        .answers("boolean"),
    ]
}

pub(super) fn sources() -> Vec<Route> {
    vec![
        Route::calls("GET /realms/{realm}/sources", "source.list", Passed::Keywords, "List sources")
            .paged()
            .answers("[Source]"),
        Route::calls("POST /realms/{realm}/sources", "source.add", Passed::Body, "Add a source")
            .takes("Source"),
        Route::calls(
            "DELETE /realms/{realm}/sources",
            "source.delete",
            Passed::Query(&["username", "cidr"]),
            "Remove a source",
        )
        .query("username", "string", "A user, or all")
        .query("cidr", "string", "The network"),
        Route::calls(
            "GET /realms/{realm}/users/{user}/sources",
            "source.match",
            Passed::Nothing,
            "Match a user's sources",
        )
        .answers("[Source]"),
    ]
}

pub(super) fn api_keys() -> Vec<Route> {
    vec![
        Route::calls(
            "GET /realms/{realm}/users/{user}/api_keys",
            "user.api_key.list",
            Passed::Nothing,
            "List a user's API keys",
        )
        .answers("[{name: string, created: string, expires: string|null}]"),
        Route::calls(
            "POST /realms/{realm}/users/{user}/api_keys",
            "user.api_key.add",
            Passed::Body,
            "Make an API key",
        )
        .takes("{name: string, expires_in?: integer}")
        .answers("{key: string, name: string, created: string, expires: string|null}"),
        Route::calls(
            "DELETE /realms/{realm}/users/{user}/api_keys/{name}",
            "user.api_key.delete",
            Passed::Nothing,
            "Remove an API key",
        ),
    ]
}

pub(super) fn tickets() -> Vec<Route> {
    vec![
        Route::calls(
            "POST /realms/{realm}/users/{user}/tickets",
            "ticket.issue",
            Passed::Keywords,
            "Issue a ticket",
        )
        .takes("{expiry_time_secs?: integer, allow_sso?: boolean, client_id?: any, device_id?: any}")
        .answers("Ticket"),
        Route::calls(
            "DELETE /realms/{realm}/users/{user}/tickets",
            "ticket.revoke_all",
            Passed::Nothing,
            "Revoke a user's tickets",
        ),
        Route::calls(
            "POST /realms/{realm}/tickets/verify",
            "ticket.verify",
            Passed::Fields(&["ticket"]),
            "Verify a ticket",
        )
        .takes("{ticket: string}")
        .answers("TicketCheck"),
        Route::calls(
            "POST /realms/{realm}/tickets/revoke",
            "ticket.revoke",
            Passed::Fields(&["ticket"]),
            "Revoke a ticket",
        )
        .takes("{ticket: string}"),
        Route::calls("GET /realms/{realm}/jwks", "realm.keys.list", Passed::Nothing, "Show the public keys")
            .needs(Need::ReadRealm)
            .answers("{keys: [object]}"),
        Route::calls(
            "POST /realms/{realm}/jwks/rotate",
            "realm.keys.rotate",
            Passed::Keywords,
            "Rotate the signing key",
        )
        .takes("{revoke?: boolean}")
        .answers("{keys: [object]}"),
    ]
}

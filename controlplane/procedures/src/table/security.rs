//! Realms, users, groups, sources, grants, tickets and API specifications.

use crate::arguments::{Field, Procedure};
use crate::declaration::Access::{Gateway, Operator, Read, Write};
use crate::declaration::Section::{self, ApiKeys, Apis, Grants, Realms, Sources, Tickets, Users};
use crate::declaration::{Declaration, Need, Service, procedure};
use crate::kinds::{Given, Groups};
use crate::listing::Paging::Bare;
use crate::page::Page;
use serde_json::Value;

procedures! {
    SecurityProcedure in Security;

    RealmCreate(#[body] realm: Value as "SecurityInput")
        = procedure("realm.create", Operator).without_realm().answers("Security")
        .route(Realms, "POST /realms", "Create a secured realm");
    /// `configured`: the realm comes from the configuration, so only its rules are stored.
    RealmLoad(realm: Value) { configured: Option<bool> } = procedure("realm.load", Operator).without_realm();
    RealmList() { page: Page } = procedure("realm.list", Operator).without_realm().lists(Bare, "[Security]");
    RealmGet() = procedure("realm.get", Read).answers("Security")
        .route(Realms, "GET /realms/{realm}/security", "Show security settings");
    RealmUpdate(#[body] settings: Value as "SecurityInput")
        = procedure("realm.update", Operator).answers("Security")
        .route(Realms, "PUT /realms/{realm}/security", "Change security settings");
    RealmDelete() { force: Option<bool> } = procedure("realm.delete", Operator);
    DecisionsClear() = procedure("realm.decisions.clear", Write)
        .route(Realms, "DELETE /realms/{realm}/decisions", "Clear cached decisions");
    SecurityEnable() = procedure("realm.security.enable", Operator)
        .route(Realms, "PUT /realms/{realm}/security_enabled", "Enable security");
    SecurityDisable() = procedure("realm.security.disable", Operator)
        .route(Realms, "DELETE /realms/{realm}/security_enabled", "Disable security");
    SecurityStatus() = procedure("realm.security.status", Read).answers("'enabled'|'disabled'");
    SecurityIsEnabled() = procedure("realm.security.is_enabled", Read).answers("boolean")
        .route(Realms, "GET /realms/{realm}/security_enabled", "Show whether security is on");

    UserList() {
        page: Page,
        group: Option<String> = "Only direct members of this group",
        enabled: Option<bool> = "Only enabled or only disabled users",
    } = procedure("user.list", Read).lists(Bare, "[User]")
        .route(Users, "GET /realms/{realm}/users", "List users");
    UserAdd(#[body] user: Value as "UserInput") = procedure("user.add", Write).answers("User")
        .route(Users, "POST /realms/{realm}/users", "Add a user");
    UserGet(user: String) = procedure("user.get", Read).answers("User")
        .route(Users, "GET /realms/{realm}/users/{user}", "Show a user");
    UserUpdate(user: String, #[body] changes: Value as "UserInput")
        = procedure("user.update", Write).answers("User")
        .route(Users, "PUT /realms/{realm}/users/{user}", "Change a user");
    UserDelete(user: String) = procedure("user.delete", Write)
        .route(Users, "DELETE /realms/{realm}/users/{user}", "Remove a user");
    /// `initial`: the password yields to any that another node has for the user.
    UserChangePassword(user: String, new_password: String, old_password: Option<String>) {
        old: Given<Option<String>>, initial: Option<bool>,
    } = procedure("user.change_password", Write)
        .route(Users, "POST /realms/{realm}/users/{user}/change_password", "Change a password");
    UserIsEnabled(user: String) = procedure("user.is_enabled", Read).answers("boolean")
        .route(Users, "GET /realms/{realm}/users/{user}/enabled", "Show whether a user is enabled");
    UserEnable(user: String) = procedure("user.enable", Write).answers("User")
        .route(Users, "PUT /realms/{realm}/users/{user}/enabled", "Enable a user");
    UserDisable(user: String) = procedure("user.disable", Write).answers("User")
        .route(Users, "DELETE /realms/{realm}/users/{user}/enabled", "Disable a user");
    UserAddAlias(user: String, alias: String) = procedure("user.add_alias", Write).answers("User")
        .route(Users, "POST /realms/{realm}/users/{user}/aliases", "Add an alias")
        .route(Users, "PUT /realms/{realm}/users/{user}/aliases/{alias}", "Put an alias");
    UserRemoveAlias(user: String, alias: String) = procedure("user.remove_alias", Write).answers("User")
        .route(Users, "DELETE /realms/{realm}/users/{user}/aliases/{alias}", "Remove an alias");
    UserAddGroup(user: String, groups: Groups) = procedure("user.add_group", Write).answers("User")
        .route(Users, "PUT /realms/{realm}/users/{user}/groups/{group}", "Join a group");
    UserAddGroups(user: String, groups: Groups) = procedure("user.add_groups", Write).answers("User");
    UserRemoveGroup(user: String, groups: Groups) = procedure("user.remove_group", Write).answers("User")
        .route(Users, "DELETE /realms/{realm}/users/{user}/groups/{group}", "Leave a group");
    UserRemoveGroups(user: String, groups: Groups) = procedure("user.remove_groups", Write).answers("User");

    GroupList() { page: Page } = procedure("group.list", Read).lists(Bare, "[Group]")
        .route(Section::Groups, "GET /realms/{realm}/groups", "List groups");
    GroupAdd(#[body] group: Value as "GroupInput") = procedure("group.add", Write).answers("Group")
        .route(Section::Groups, "POST /realms/{realm}/groups", "Add a group");
    GroupGet(group: String) = procedure("group.get", Read).answers("Group")
        .route(Section::Groups, "GET /realms/{realm}/groups/{group}", "Show a group");
    GroupUpdate(group: String, #[body] changes: Value as "GroupInput")
        = procedure("group.update", Write).answers("Group")
        .route(Section::Groups, "PUT /realms/{realm}/groups/{group}", "Change a group");
    GroupDelete(group: String) = procedure("group.delete", Write)
        .route(Section::Groups, "DELETE /realms/{realm}/groups/{group}", "Remove a group");
    GroupAddGroup(group: String, parents: Groups) = procedure("group.add_group", Write).answers("Group")
        .route(Section::Groups, "PUT /realms/{realm}/groups/{group}/groups/{parent}", "Add a parent group");
    GroupAddGroups(group: String, parents: Groups) = procedure("group.add_groups", Write).answers("Group");
    GroupRemoveGroup(group: String, parents: Groups) = procedure("group.remove_group", Write).answers("Group")
        .route(
            Section::Groups, "DELETE /realms/{realm}/groups/{group}/groups/{parent}", "Remove a parent group",
        );
    GroupRemoveGroups(group: String, parents: Groups)
        = procedure("group.remove_groups", Write).answers("Group");

    RealmGrants() { page: Page } = procedure("realm.grants", Read).lists(Bare, "[Grant]")
        .route(Grants, "GET /realms/{realm}/grants", "List grants");
    UserGrants(user: String) { page: Page } = procedure("user.grants", Read).lists(Bare, "[Grant]")
        .route(Grants, "GET /realms/{realm}/users/{user}/grants", "List a user's grants");
    GroupGrants(group: String) { page: Page } = procedure("group.grants", Read).lists(Bare, "[Grant]")
        .route(Grants, "GET /realms/{realm}/groups/{group}/grants", "List a group's grants");
    GrantCreate(#[body] grant: Value as "GrantInput") = procedure("grant.create", Write)
        .route(Grants, "POST /realms/{realm}/grants", "Add a grant");
    GrantRevoke(#[body] grant: Value as "GrantInput") = procedure("grant.revoke", Write)
        .route(Grants, "PUT /realms/{realm}/grants", "Revoke a grant");
    Authorize(
        user: String, permission: String = "For example wamp.call", uri: String = "The procedure or topic"
    ) = procedure("rbac.authorize", Read).answers("boolean")
        .route(Grants, "GET /realms/{realm}/users/{user}/authorized", "Check a permission");

    SourceList() { page: Page } = procedure("source.list", Read).lists(Bare, "[Source]")
        .route(Sources, "GET /realms/{realm}/sources", "List sources");
    SourceAdd(#[body] source: Value as "Source") = procedure("source.add", Write)
        .route(Sources, "POST /realms/{realm}/sources", "Add a source");
    SourceGet(username: String, cidr: String) = procedure("source.get", Read).answers("[Source]");
    SourceDelete(username: String = "A user, or all", cidr: String = "The network") {
        authmethod: Option<String>,
    } = procedure("source.delete", Write).route(Sources, "DELETE /realms/{realm}/sources", "Remove a source");
    SourceMatch(user: String, address: Option<String>) = procedure("source.match", Read).answers("[Source]")
        .route(Sources, "GET /realms/{realm}/users/{user}/sources", "Match a user's sources");

    ApiKeyList(user: String) = procedure("user.api_key.list", Read)
        .answers("[{name: string, created: string, expires: string|null}]")
        .route(ApiKeys, "GET /realms/{realm}/users/{user}/api_keys", "List a user's API keys");
    ApiKeyAdd(user: String, #[body] key: Value as "{name: string, expires_in?: integer}")
        = procedure("user.api_key.add", Write)
        .answers("{key: string, name: string, created: string, expires: string|null}")
        .route(ApiKeys, "POST /realms/{realm}/users/{user}/api_keys", "Make an API key");
    ApiKeyDelete(user: String, name: String) = procedure("user.api_key.delete", Write)
        .route(ApiKeys, "DELETE /realms/{realm}/users/{user}/api_keys/{name}", "Remove an API key");

    /// Without a user, for the caller.
    TicketIssue(user: Given<String>) {
        expiry_time_secs: Option<i64>, allow_sso: Option<bool>,
        client_id: Option<Value>, device_id: Option<Value>,
    } = procedure("ticket.issue", Write).answers("Ticket")
        .route(Tickets, "POST /realms/{realm}/users/{user}/tickets", "Issue a ticket");
    TicketRevokeAll(user: String) = procedure("ticket.revoke_all", Write)
        .route(Tickets, "DELETE /realms/{realm}/users/{user}/tickets", "Revoke a user's tickets");
    TicketVerify(ticket: Value as "string") = procedure("ticket.verify", Read).answers("TicketCheck")
        .route(Tickets, "POST /realms/{realm}/tickets/verify", "Verify a ticket");
    TicketRevoke(ticket: String) = procedure("ticket.revoke", Write)
        .route(Tickets, "POST /realms/{realm}/tickets/revoke", "Revoke a ticket");
    KeysList() = procedure("realm.keys.list", Read).answers("{keys: [object]}")
        .route(Tickets, "GET /realms/{realm}/jwks", "Show the public keys").needs(Need::ReadRealm);
    KeysRotate() { revoke: Option<bool> }
        = procedure("realm.keys.rotate", Operator).answers("{keys: [object]}")
        .route(Tickets, "POST /realms/{realm}/jwks/rotate", "Rotate the signing key");

    /// The keywords of this and the next are the fields of the client's form.
    OauthToken() = procedure("oauth2.token", Gateway);
    OauthRevoke() = procedure("oauth2.revoke", Gateway);
    OidcAdmit(login: Value) = procedure("oidc.admit", Gateway);
    OidcLogout(ticket: String) = procedure("oidc.logout", Gateway);

    /// Takes a specification or its text. `configured`: it is from `api.files`.
    ApiLoad(specification: Value) { configured: Option<bool> }
        = procedure("http_gateway.api.load", Write).without_realm().answers("ApiSummary");
    ApiAdd(specification: Value) { configured: Option<bool> }
        = procedure("http_gateway.api.add", Write).without_realm().answers("ApiSummary");
    ApiList() { page: Page, realm: Option<String> = "Only those of this realm" }
        = procedure("http_gateway.api.list", Read).without_realm().lists(Bare, "[ApiSummary]")
        .route(Apis, "GET /api_specs", "List APIs");
    ApiGet(id: String) = procedure("http_gateway.api.get", Read).without_realm().answers("object")
        .route(Apis, "GET /api_specs/{id}", "Show an API");
    ApiInfo(id: String) = procedure("http_gateway.api.info", Read).without_realm().answers("ApiSummary")
        .route(Apis, "GET /api_specs/{id}/info", "Inspect an API");
    ApiDelete(id: String) = procedure("http_gateway.api.delete", Write).without_realm()
        .route(Apis, "DELETE /api_specs/{id}", "Remove an API");
}

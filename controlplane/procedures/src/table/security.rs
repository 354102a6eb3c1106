//! Realms, users, groups, sources, grants, tickets and API specifications.

use crate::arguments::{Field, Procedure};
use crate::declaration::Access::{Gateway, Operator, Read, ReadPrivate, Write};
use crate::declaration::Audit::{BeforePasswords, Document, First, LastIfDone, Names, Specification};
use crate::declaration::Section::{self, ApiKeys, Apis, Grants, Realms, Sources, Tickets, Users};
use crate::declaration::{Declaration, Need, Service, procedure};
use crate::kinds::{Given, Groups};
use crate::page::Page;
use crate::types::*;
use serde_json::Value;

arguments! {
    Banned {
        user: Option<String> = "A name or an alias; give one of user, client_id and address",
        client_id: Option<String> = "An MQTT client id",
        address: Option<String> = "An address or a network",
    }
}

procedures! {
    SecurityProcedure in Security;

    RealmCreate(#[body] realm: Value as SecurityInput) -> Security
        = procedure("realm.create", Operator(Document)).without_realm()
        .route(Realms, "POST /realms", "Create a secured realm");
    /// `configured`: the realm comes from the configuration, so only its rules are stored.
    RealmLoad(realm: Value) { configured: Option<bool> } -> RealmLoaded
        = procedure("realm.load", Operator(Document)).without_realm();
    RealmList() { page: Page } -> Vec<Security> = procedure("realm.list", ReadPrivate).without_realm();
    RealmGet() -> Security = procedure("realm.get", Read)
        .route(Realms, "GET /realms/{realm}/security", "Show security settings");
    RealmUpdate(#[body] settings: Value as SecurityInput) -> Security
        = procedure("realm.update", Operator(Document))
        .route(Realms, "PUT /realms/{realm}/security", "Change security settings");
    RealmDelete() { force: Option<bool> } = procedure("realm.delete", Operator(Names));
    DecisionsClear() = procedure("realm.decisions.clear", Write(Names))
        .route(Realms, "DELETE /realms/{realm}/decisions", "Clear cached decisions");
    SecurityEnable() = procedure("realm.security.enable", Operator(Names))
        .route(Realms, "PUT /realms/{realm}/security_enabled", "Enable security");
    SecurityDisable() = procedure("realm.security.disable", Operator(Names))
        .route(Realms, "DELETE /realms/{realm}/security_enabled", "Disable security");
    SecurityStatus() -> Switch = procedure("realm.security.status", Read);
    SecurityIsEnabled() -> bool = procedure("realm.security.is_enabled", Read)
        .route(Realms, "GET /realms/{realm}/security_enabled", "Show whether security is on");

    UserList() {
        page: Page,
        group: Option<String> = "Only direct members of this group",
        enabled: Option<bool> = "Only enabled or only disabled users",
    } -> Vec<User> = procedure("user.list", Read)
        .route(Users, "GET /realms/{realm}/users", "List users");
    UserAdd(#[body] user: Value as UserInput) -> User = procedure("user.add", Write(Document))
        .route(Users, "POST /realms/{realm}/users", "Add a user");
    UserGet(user: String) -> User = procedure("user.get", Read)
        .route(Users, "GET /realms/{realm}/users/{user}", "Show a user");
    UserUpdate(user: String, #[body] changes: Value as UserInput) -> User
        = procedure("user.update", Write(Document))
        .route(Users, "PUT /realms/{realm}/users/{user}", "Change a user");
    UserDelete(user: String) = procedure("user.delete", Write(Names))
        .route(Users, "DELETE /realms/{realm}/users/{user}", "Remove a user");
    /// `initial`: the password yields to any that another node has for the user.
    UserChangePassword(user: String, new_password: String, old_password: Option<String>) {
        old: Given<Option<String>>, initial: Option<bool>,
    } = procedure("user.change_password", Write(BeforePasswords))
        .route(Users, "POST /realms/{realm}/users/{user}/change_password", "Change a password");
    UserIsEnabled(user: String) -> bool = procedure("user.is_enabled", Read)
        .route(Users, "GET /realms/{realm}/users/{user}/enabled", "Show whether a user is enabled");
    UserEnable(user: String) -> User = procedure("user.enable", Write(Names))
        .route(Users, "PUT /realms/{realm}/users/{user}/enabled", "Enable a user");
    UserDisable(user: String) -> User = procedure("user.disable", Write(Names))
        .route(Users, "DELETE /realms/{realm}/users/{user}/enabled", "Disable a user");
    UserAddAlias(user: String, alias: String) -> User = procedure("user.add_alias", Write(Names))
        .route(Users, "POST /realms/{realm}/users/{user}/aliases", "Add an alias")
        .route(Users, "PUT /realms/{realm}/users/{user}/aliases/{alias}", "Put an alias");
    UserRemoveAlias(user: String, alias: String) -> User = procedure("user.remove_alias", Write(Names))
        .route(Users, "DELETE /realms/{realm}/users/{user}/aliases/{alias}", "Remove an alias");
    UserAddGroup(user: String, groups: Groups) -> User = procedure("user.add_group", Write(Names))
        .route(Users, "PUT /realms/{realm}/users/{user}/groups/{group}", "Join a group");
    UserAddGroups(user: String, groups: Groups) -> User = procedure("user.add_groups", Write(Names));
    UserRemoveGroup(user: String, groups: Groups) -> User = procedure("user.remove_group", Write(Names))
        .route(Users, "DELETE /realms/{realm}/users/{user}/groups/{group}", "Leave a group");
    UserRemoveGroups(user: String, groups: Groups) -> User = procedure("user.remove_groups", Write(Names));

    GroupList() { page: Page } -> Vec<Group> = procedure("group.list", Read)
        .route(Section::Groups, "GET /realms/{realm}/groups", "List groups");
    GroupAdd(#[body] group: Value as GroupInput) -> Group = procedure("group.add", Write(Names))
        .route(Section::Groups, "POST /realms/{realm}/groups", "Add a group");
    GroupGet(group: String) -> Group = procedure("group.get", Read)
        .route(Section::Groups, "GET /realms/{realm}/groups/{group}", "Show a group");
    GroupUpdate(group: String, #[body] changes: Value as GroupInput) -> Group
        = procedure("group.update", Write(Names))
        .route(Section::Groups, "PUT /realms/{realm}/groups/{group}", "Change a group");
    GroupDelete(group: String) = procedure("group.delete", Write(Names))
        .route(Section::Groups, "DELETE /realms/{realm}/groups/{group}", "Remove a group");
    GroupAddGroup(group: String, parents: Groups) -> Group = procedure("group.add_group", Write(Names))
        .route(Section::Groups, "PUT /realms/{realm}/groups/{group}/groups/{parent}", "Add a parent group");
    GroupAddGroups(group: String, parents: Groups) -> Group = procedure("group.add_groups", Write(Names));
    GroupRemoveGroup(group: String, parents: Groups) -> Group = procedure("group.remove_group", Write(Names))
        .route(
            Section::Groups, "DELETE /realms/{realm}/groups/{group}/groups/{parent}", "Remove a parent group",
        );
    GroupRemoveGroups(group: String, parents: Groups) -> Group
        = procedure("group.remove_groups", Write(Names));

    RealmGrants() { page: Page } -> Vec<Grant> = procedure("realm.grants", Read)
        .route(Grants, "GET /realms/{realm}/grants", "List grants");
    UserGrants(user: String) { page: Page } -> Vec<Grant> = procedure("user.grants", Read)
        .route(Grants, "GET /realms/{realm}/users/{user}/grants", "List a user's grants");
    GroupGrants(group: String) { page: Page } -> Vec<Grant> = procedure("group.grants", Read)
        .route(Grants, "GET /realms/{realm}/groups/{group}/grants", "List a group's grants");
    GrantCreate(#[body] grant: Value as GrantInput) = procedure("grant.create", Write(Names))
        .route(Grants, "POST /realms/{realm}/grants", "Add a grant");
    GrantRevoke(#[body] grant: Value as GrantInput) = procedure("grant.revoke", Write(Names))
        .route(Grants, "PUT /realms/{realm}/grants", "Revoke a grant");
    Authorize(
        user: String, permission: String = "For example wamp.call", uri: String = "The procedure or topic"
    ) -> bool = procedure("rbac.authorize", Read)
        .route(Grants, "GET /realms/{realm}/users/{user}/authorized", "Check a permission");
    Explain(user: String) {
        permission: String = "For example wamp.publish",
        uri: Option<String> = "A procedure, topic or pattern",
        policy: Option<String> = "How the uri is matched: exact, prefix or wildcard",
        topic: Option<String> = "An MQTT topic or filter, in place of uri",
        client_id: Option<String> = "The client id of an MQTT client",
        groups: Option<String> = "The groups of a user that is not stored, separated by commas",
    } -> Decision = procedure("rbac.explain", Read)
        .route(Grants, "GET /realms/{realm}/users/{user}/decision", "Find the rule that decides");

    SourceList() { page: Page } -> Vec<Source> = procedure("source.list", Read)
        .route(Sources, "GET /realms/{realm}/sources", "List sources");
    SourceAdd(#[body] source: Value as Source) = procedure("source.add", Write(Names))
        .route(Sources, "POST /realms/{realm}/sources", "Add a source");
    SourceGet(username: String, cidr: String) -> Vec<Source> = procedure("source.get", Read);
    SourceDelete(username: String = "A user, or all", cidr: String = "The network") {
        authmethod: Option<String>,
    } = procedure("source.delete", Write(Names))
        .route(Sources, "DELETE /realms/{realm}/sources", "Remove a source");
    SourceMatch(user: String, address: Option<String>) -> Vec<Source> = procedure("source.match", Read)
        .route(Sources, "GET /realms/{realm}/users/{user}/sources", "Match a user's sources");

    BanList() { page: Page } -> Vec<Ban> = procedure("ban.list", Read)
        .route(Section::Bans, "GET /realms/{realm}/bans", "List bans");
    BanAdd() {
        who: Banned,
        seconds: Option<u64> = "How long it lasts; an hour by default",
        reason: Option<String> = "A note for other operators",
    } -> Ban = procedure("ban.add", Write(Names))
        .route(Section::Bans, "POST /realms/{realm}/bans", "Add a ban");
    BanRemove() { who: Banned } = procedure("ban.remove", Write(Names))
        .route(Section::Bans, "DELETE /realms/{realm}/bans", "Remove a ban");

    ApiKeyList(user: String) -> Vec<ApiKey> = procedure("user.api_key.list", Read)
        .route(ApiKeys, "GET /realms/{realm}/users/{user}/api_keys", "List a user's API keys");
    ApiKeyAdd(user: String, #[body] key: Value as ApiKeyInput) -> NewApiKey
        = procedure("user.api_key.add", Write(Document))
        .route(ApiKeys, "POST /realms/{realm}/users/{user}/api_keys", "Make an API key");
    ApiKeyDelete(user: String, name: String) = procedure("user.api_key.delete", Write(LastIfDone))
        .route(ApiKeys, "DELETE /realms/{realm}/users/{user}/api_keys/{name}", "Remove an API key");

    /// Without a user, for the caller.
    TicketIssue(user: Given<String>) {
        expiry_time_secs: Option<i64>, allow_sso: Option<bool>,
        client_id: Option<Value>, device_id: Option<Value>,
    } -> Ticket = procedure("ticket.issue", Write(Names))
        .route(Tickets, "POST /realms/{realm}/users/{user}/tickets", "Issue a ticket");
    TicketRevokeAll(user: String) = procedure("ticket.revoke_all", Write(LastIfDone))
        .route(Tickets, "DELETE /realms/{realm}/users/{user}/tickets", "Revoke a user's tickets");
    TicketVerify(ticket: Value as String) -> TicketCheck = procedure("ticket.verify", Read)
        .route(Tickets, "POST /realms/{realm}/tickets/verify", "Verify a ticket");
    TicketRevoke(ticket: String) = procedure("ticket.revoke", Write(First(0)))
        .route(Tickets, "POST /realms/{realm}/tickets/revoke", "Revoke a ticket");
    KeysList() -> KeySet = procedure("realm.keys.list", Read)
        .route(Tickets, "GET /realms/{realm}/jwks", "Show the public keys").needs(Need::ReadRealm);
    KeysRotate() { revoke: Option<bool> } -> KeySet = procedure("realm.keys.rotate", Operator(Names))
        .route(Tickets, "POST /realms/{realm}/jwks/rotate", "Rotate the signing key");

    /// The keywords of this and the next are the fields of the client's form.
    OauthToken() -> OauthBody = procedure("oauth2.token", Gateway(First(0)));
    OauthRevoke() -> OauthBody = procedure("oauth2.revoke", Gateway(First(0)));
    OidcAdmit(login: Value) -> String = procedure("oidc.admit", Gateway(First(1)));
    OidcLogout(ticket: String) -> OauthBody = procedure("oidc.logout", Gateway(First(0)));

    /// Takes a specification or its text. `configured`: it is from `api.files`.
    ApiLoad(specification: Value) { configured: Option<bool> } -> ApiSummary
        = procedure("http_gateway.api.load", Write(Specification)).without_realm();
    ApiAdd(specification: Value) { configured: Option<bool> } -> ApiSummary
        = procedure("http_gateway.api.add", Write(Specification)).without_realm();
    ApiList() { page: Page, realm: Option<String> = "Only those of this realm" } -> Vec<ApiSummary>
        = procedure("http_gateway.api.list", Read).without_realm()
        .route(Apis, "GET /api_specs", "List APIs");
    ApiGet(id: String) -> Object = procedure("http_gateway.api.get", Read).without_realm()
        .route(Apis, "GET /api_specs/{id}", "Show an API");
    ApiInfo(id: String) -> ApiSummary = procedure("http_gateway.api.info", Read).without_realm()
        .route(Apis, "GET /api_specs/{id}/info", "Inspect an API");
    ApiDelete(id: String) = procedure("http_gateway.api.delete", Write(First(1))).without_realm()
        .route(Apis, "DELETE /api_specs/{id}", "Remove an API");
}

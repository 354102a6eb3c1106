//! Security settings, users, groups, sources, grants, tickets and API specifications.

use crate::json::Object;
use crate::types::realms::MatchName;
use base::ids::Match;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

json_types! {
    [derive(Serialize)]

    /// The settings of a realm, with what it inherits.
    struct Security: Component {
        uri: String,
        description: String,
        security_status: Switch,
        allow_connections: bool,
        authmethods: Vec<&'static str>,
        is_prototype: bool,
        prototype_uri: Option<String>,
        is_sso_realm: bool,
        sso_realm_uri: Option<String>,
        password_opts: PasswordOptions,
        authenticator: Option<Object>,
        authorizer: Option<Object>,
        issuers: Vec<Object>,
        oauth2_opts: Object,
        oidc_providers: Object,
        limits: Limits,
        certificates: Option<Object>,
        wide_subscriptions: bool,
        wamp_opts: Object,
    }
    enum Switch { Enabled, Disabled }
    #[schemars(extend("required" = []))]
    struct Limits: Component {
        sessions_max: Option<u32>,
        user_sessions_max: Option<u32>,
        message_rate_max: Option<u32>,
        user_message_rate_max: Option<u32>,
        username_bytes_min: Option<u32>,
        password_bytes_min: Option<u32>,
    }
    #[schemars(extend("required" = []))]
    struct PasswordOptions: Component { protocol: PasswordProtocol, params: KdfParameters }
    enum PasswordProtocol { Cra, Scram }
    #[schemars(extend("required" = []))]
    struct KdfParameters { kdf: KdfName, iterations: u32, memory?: u32 }
    enum KdfName { Pbkdf2, Argon2id13 }
    struct RealmLoaded { uri: String, changed: usize }
    #[derive(Deserialize)]
    struct SecurityLoaded { realms: usize, changed: u64 }

    struct User: Component {
        #[serde(flatten)] settings: UserSettings,
        has_password: bool,
        has_authorized_keys: bool,
    }
    struct UserSettings {
        username: String,
        aliases: Vec<String>,
        groups: Vec<String>,
        enabled: bool,
        meta: Object,
        authorized_keys: Vec<String>,
        sso_realm_uri?: String,
        #[serde(skip_serializing_if = "Option::is_none")] #[schemars(with = "PasswordOptions")]
        password_opts: Option<PasswordOptions>,
    }
    struct Group: Component { name: String, groups: Vec<String>, meta: Object }
    #[schemars(extend("required" = ["usernames", "cidr", "authmethod"]))]
    struct Source: Component {
        id?: String,
        usernames: Names,
        cidr: String,
        authmethod: &'static str,
        meta: Object,
    }
    struct Grant: Component {
        id: String,
        roles: Names,
        permissions: Vec<&'static str>,
        resources: Vec<Resource>,
        deny: bool,
        meta: Object,
    }
    #[schemars(extend("required" = ["uri"]))]
    struct Resource: Component {
        uri: String,
        #[serde(with = "MatchName")] r#match: Match,
        /// The MQTT topic or filter from which it was made.
        topic?: String,
    }
    /// Whether a user may do something, and why.
    struct Decision: Component {
        verdict: Verdict,
        reason: Ground,
        text: String,
        user: String,
        groups: Vec<String>,
        resource: Resource,
        rules: Vec<DecidingRule>,
    }
    enum Verdict { Allowed, Partly, Refused, Undecided }
    struct DecidingRule {
        grant: Grant,
        /// The realm itself, or its prototype.
        realm: String,
        /// The groups that lead from the user to the role of the grant.
        through: Vec<String>,
    }

    struct ApiKey { name: String, created: String, expires: Option<String> }
    struct NewApiKey { key: String, #[serde(flatten)] about: ApiKey }
    struct Ticket: Component { id: String, ticket: String, issued_at: u64, expires_at: u64, scope: Scope }
    struct Scope { realm: Option<String>, realms: Vec<String>, client_id: Value, device_id: Value }
    struct TicketCheck: Component {
        valid: bool,
        reason?: String,
        #[serde(flatten)] claims: Option<TicketClaims>,
    }
    struct TicketClaims { authid: String, realm: String, issued_at: u64, expires_at: u64 }
    /// A JSON Web Key Set.
    struct KeySet { keys: Vec<Object> }

    /// The body of an answer of the OAuth2 server: tokens, an error, or neither.
    #[derive(Default)]
    struct OauthBody {
        #[serde(flatten)] tokens: Option<OauthTokens>,
        error?: &'static str,
        error_description?: &'static str,
    }
    struct OauthTokens {
        token_type: &'static str,
        access_token: String,
        expires_in: u32,
        scope: String,
        refresh_token?: String,
    }

    struct ApiSummary: Component {
        id: String,
        name: String,
        realm_uri: String,
        host: String,
        routes: usize,
        origin: Origin,
        paths?: Vec<String>,
        clashes?: Vec<String>,
    }
    enum Origin { Config, Store }
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Names {
    All,
    #[serde(untagged)]
    Named(Vec<String>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum Ground {
    Grant,
    Denial,
    NoGrant,
    WideSubscription,
    NotSecured,
    NoGrantNeeded,
    Authorizer,
    Arguments,
    UserDisabled,
    Banned,
}

// These only describe documents. The crate `security` reads them key by key, to name the one that is wrong.
json_types! {
    []

    #[schemars(extend("required" = []))]
    struct SecurityInput: Component {
        uri: String,
        description: String,
        security_enabled: Option<bool>,
        allow_connections: Option<bool>,
        authmethods: Vec<String>,
        is_prototype: bool,
        prototype_uri: Option<String>,
        is_sso_realm: bool,
        sso_realm_uri: Option<String>,
        password_opts: Option<PasswordOptions>,
        authenticator: Option<Object>,
        authorizer: Option<Object>,
        issuers: Option<Vec<Object>>,
        oauth2_opts: Option<Object>,
        oidc_providers: Option<Object>,
        limits: Option<Limits>,
        certificates: Option<Object>,
        wide_subscriptions: Option<bool>,
        wamp_opts: Option<Object>,
        users: Vec<UserInput>,
        groups: Vec<GroupInput>,
        sources: Vec<Source>,
        grants: Vec<GrantInput>,
    }
    #[schemars(extend("required" = []))]
    struct UserInput: Component {
        #[serde(flatten)] settings: UserSettings,
        password: Option<String>,
        password_hash: Option<String>,
    }
    struct GroupInput: Component { #[serde(flatten)] group: Option<Group> }
    #[schemars(extend("required" = ["roles", "permissions"]))]
    struct GrantInput: Component {
        roles: Names,
        permissions: Vec<String>,
        resources: Vec<ResourceInput>,
        #[serde(flatten)] resource: Option<Resource>,
        deny: bool,
        meta: Object,
    }
    /// Has `uri` or `topic`.
    struct ResourceInput { #[serde(flatten)] resource: Option<Resource> }
    struct ApiKeyInput { name: String, expires_in?: u32 }
}

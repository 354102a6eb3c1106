//! The command line's part about users, groups, sources, grants, sessions, tickets and tokens, and the orders
//! that the commands become.

use super::Secret;
use super::fleets::{CheckArgs, long_name};
use crate::commands::{Show, Wanted};
use clap::{Args, Subcommand, ValueEnum};
use procedures::{Procedure, table};
use serde_json::{Value, json};
use std::io;

/// Options of commands about one realm.
#[derive(Debug, Args)]
pub struct InRealm {
    /// The realm that the command is about [default: the context's, the only one, or realm1]
    #[arg(short, long)]
    pub realm: Option<String>,
}

#[derive(Debug, Args)]
pub struct Named {
    pub(super) name: String,
    #[command(flatten)]
    pub(super) at: InRealm,
}

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user; without other options, the password is asked for
    Add {
        name: String,
        #[command(flatten)]
        at: InRealm,
        /// Make it a member of a group. May be given more than once
        #[arg(short, long = "group", value_name = "GROUP")]
        groups: Vec<String>,
        /// An Ed25519 public key for cryptosign, 64 hexadecimal digits. May be given more than once
        #[arg(long = "key", value_name = "HEX")]
        keys: Vec<String>,
        #[command(flatten)]
        password: Secret,
    },
    /// List the users of a realm
    List(InRealm),
    /// Show a user
    Show(Named),
    /// Set the password of a user
    Password {
        name: String,
        #[command(flatten)]
        at: InRealm,
        #[command(flatten)]
        password: Secret,
    },
    /// Let a disabled user log in again
    Enable(Named),
    /// End the sessions of a user, and let it log in no more
    Disable(Named),
    /// Make a user a member of groups
    Join(Membership),
    /// Take a user out of groups
    Leave(Membership),
    /// Delete a user with its grants and sources
    Remove(Named),
}

#[derive(Debug, Args)]
pub struct Membership {
    name: String,
    #[arg(required = true)]
    groups: Vec<String>,
    #[command(flatten)]
    at: InRealm,
}

#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// Add a group
    Add {
        name: String,
        #[command(flatten)]
        at: InRealm,
        /// Give it everything that another group has. May be given more than once
        #[arg(short, long = "group", value_name = "GROUP")]
        groups: Vec<String>,
    },
    /// List the groups of a realm
    List(InRealm),
    /// Delete a group with its grants
    Remove(Named),
}

#[derive(Debug, Subcommand)]
pub enum SourceCommand {
    /// Let a user, or all, log in by a method from a network; other ways then need a source too
    Add {
        /// A user, "all" or "anonymous"
        user: String,
        /// Such as 10.0.0.0/8
        cidr: String,
        /// Such as wampcra or trust
        method: String,
        #[command(flatten)]
        at: InRealm,
    },
    /// List the sources of a realm
    List(InRealm),
    /// Remove the sources of a user for a network
    Remove {
        user: String,
        cidr: String,
        #[command(flatten)]
        at: InRealm,
    },
}

#[derive(Debug, Subcommand)]
pub enum GrantCommand {
    /// Allow a user, a group or all to do something
    Add(GrantArgs),
    /// List the grants of a realm
    List(InRealm),
    /// Take a grant back; name it as it was added
    Remove(GrantArgs),
    /// Say whether a user may do something, and which rule decides; fails unless it is allowed
    Check {
        #[command(flatten)]
        question: CheckArgs,
        #[command(flatten)]
        at: InRealm,
    },
}

#[derive(Debug, Args)]
pub struct GrantArgs {
    /// A user, a group, "all" or "anonymous"
    role: String,
    /// Such as call, or subscribe,publish; "all" is everything about messages
    #[arg(value_delimiter = ',', required = true)]
    permissions: Vec<String>,
    /// A procedure or topic, or "any". ${user} and ${client_id} stand for the names of each session
    uri: String,
    /// How the URI is compared
    #[arg(long = "match", value_enum, default_value_t = Compare::Exact)]
    compare: Compare,
    /// It is an MQTT topic or filter, such as devices/+/state
    #[arg(long, conflicts_with = "compare")]
    mqtt: bool,
    /// Forbid it, whatever else allows it
    #[arg(long)]
    deny: bool,
    #[command(flatten)]
    at: InRealm,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Compare {
    Exact,
    Prefix,
    Wildcard,
}

#[derive(Debug, Subcommand)]
pub enum SessionCommand {
    /// List the sessions of the whole cluster
    List {
        #[command(flatten)]
        filter: SessionFilter,
        /// List the persistent sessions of MQTT clients instead, connected or not, with their queues
        #[arg(long, conflicts_with = "address")]
        stored: bool,
    },
    /// End sessions of the whole cluster
    Kill {
        /// The id of a session
        #[arg(required_unless_present_any = ["user", "address"], conflicts_with_all = ["user", "address"])]
        #[arg(value_parser = session_id)]
        id: Option<u64>,
        #[command(flatten)]
        filter: SessionFilter,
    },
    /// Show the stored session of an MQTT client
    Show(StoredSession),
    /// Delete the stored session of an MQTT client with its queue, and disconnect the client
    Remove(StoredSession),
}

#[derive(Debug, Args)]
pub struct StoredSession {
    client_id: String,
    /// Needed if several users have this client id; "" for anonymous clients
    #[arg(long)]
    user: Option<String>,
    #[command(flatten)]
    at: InRealm,
}

#[derive(Debug, Args)]
pub struct SessionFilter {
    /// Only of this realm
    #[arg(short, long)]
    pub realm: Option<String>,
    /// Only of this user
    #[arg(short, long)]
    pub user: Option<String>,
    /// Only from this address or network
    #[arg(short, long, value_name = "CIDR", conflicts_with = "user")]
    pub address: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum ApiKeyCommand {
    /// Make a key with which HTTP requests log in as a user, and print it
    Add {
        user: String,
        /// Letters, digits, - and _
        name: String,
        #[command(flatten)]
        at: InRealm,
        /// Days until it is void; without it, never
        #[arg(long, value_name = "DAYS")]
        days: Option<u32>,
    },
    /// List the API keys of a user
    List {
        user: String,
        #[command(flatten)]
        at: InRealm,
    },
    /// Make an API key void
    Remove {
        user: String,
        name: String,
        #[command(flatten)]
        at: InRealm,
    },
}

#[derive(Debug, Subcommand)]
pub enum TicketCommand {
    /// Print a ticket, with which a user can log in instead of a password
    Issue {
        user: String,
        #[command(flatten)]
        at: InRealm,
        /// Hours until it is void; without it, 30 days
        #[arg(long, value_name = "HOURS")]
        hours: Option<u32>,
        /// For a user of an SSO realm: valid in all realms that are linked to it
        #[arg(long)]
        sso: bool,
    },
    /// Make all tickets of a user void
    Revoke {
        user: String,
        #[command(flatten)]
        at: InRealm,
    },
}

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Make a bearer token for the admin endpoint and print it
    Add {
        /// 0-9, a-z, - and _
        name: String,
        #[arg(long, value_enum, default_value_t = TokenRole::Administrator)]
        role: TokenRole,
        /// Limit the token to this realm
        #[arg(long)]
        realm: Option<String>,
        /// Days until it is void; without it, it stays valid until it is removed
        #[arg(long, value_name = "DAYS")]
        days: Option<u32>,
    },
    /// List the tokens, without their secrets
    List,
    /// Make a token void
    Remove { name: String },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum TokenRole {
    Administrator,
    /// Reading only
    Viewer,
}

impl InRealm {
    pub fn order(self, procedure: impl Procedure, show: Show) -> Wanted {
        let mut request = procedure.request();
        request.args.insert(0, self.realm.into());
        Wanted { request, show }
    }

    pub fn done(self, text: String, procedure: impl Procedure) -> Wanted {
        self.order(procedure, Show::Done(text))
    }
}

impl UserCommand {
    pub fn order(self) -> io::Result<Wanted> {
        Ok(match self {
            Self::Add { name, at, groups, keys, password } => {
                let has_keys = !keys.is_empty();
                let mut user = json!({ "username": name, "groups": groups, "authorized_keys": keys });
                if let Some(password) = password.read_unless(has_keys)? {
                    user["password"] = password.into();
                }
                at.order(table::UserAdd { user }, Show::Added(format!("user {name}")))
            }
            Self::List(at) => at.order(table::UserList::default(), Show::Table(USERS)),
            Self::Show(Named { name, at }) => at.order(table::UserGet { user: name }, Show::Fields),
            Self::Password { name, at, password } => {
                let missing = || io::Error::other("the new password must be a text");
                let new_password = password.read_unless(false)?.ok_or_else(missing)?;
                let text = format!("the password of {name} is changed");
                at.done(text, table::UserChangePassword { user: name, new_password, ..Default::default() })
            }
            Self::Enable(Named { name, at }) => {
                at.done(format!("user {name} may log in"), table::UserEnable { user: name })
            }
            Self::Disable(Named { name, at }) => {
                at.done(format!("user {name} is disabled"), table::UserDisable { user: name })
            }
            Self::Join(Membership { name, groups, at }) => {
                let text = format!("user {name} is a member of {}", groups.join(", "));
                at.done(text, table::UserAddGroups { user: name, groups })
            }
            Self::Leave(Membership { name, groups, at }) => {
                let text = format!("user {name} is no member of {}", groups.join(", "));
                at.done(text, table::UserRemoveGroups { user: name, groups })
            }
            Self::Remove(Named { name, at }) => {
                at.done(format!("user {name} removed"), table::UserDelete { user: name })
            }
        })
    }
}

impl GroupCommand {
    pub fn order(self) -> Wanted {
        match self {
            Self::Add { name, at, groups } => {
                let group = json!({ "name": name, "groups": groups });
                at.order(table::GroupAdd { group }, Show::Added(format!("group {name}")))
            }
            Self::List(at) => {
                at.order(table::GroupList::default(), Show::Table(&[("GROUP", "name"), ("HAS", "groups")]))
            }
            Self::Remove(Named { name, at }) => {
                at.done(format!("group {name} removed"), table::GroupDelete { group: name })
            }
        }
    }
}

impl SourceCommand {
    pub fn order(self) -> Wanted {
        match self {
            Self::Add { user, cidr, method, at } => {
                let text = format!("{user} may log in by {method} from {cidr}");
                let source = json!({ "usernames": [user], "cidr": cidr, "authmethod": method });
                at.done(text, table::SourceAdd { source })
            }
            Self::List(at) => at.order(table::SourceList::default(), Show::Table(SOURCES)),
            Self::Remove { user, cidr, at } => {
                let text = format!("sources of {user} at {cidr} removed");
                at.done(text, table::SourceDelete { username: user, cidr, authmethod: None })
            }
        }
    }
}

impl GrantCommand {
    pub fn order(self) -> Wanted {
        match self {
            Self::Add(grant) => {
                let text = if grant.deny { "forbidden" } else { "granted" };
                grant.order(|grant| table::GrantCreate { grant }, text)
            }
            Self::List(at) => at.order(table::RealmGrants::default(), Show::Table(GRANTS)),
            Self::Remove(grant) => grant.order(|grant| table::GrantRevoke { grant }, "revoked"),
            Self::Check { question, at } => at.order(question.question(), Show::Decision),
        }
    }
}

impl GrantArgs {
    fn order<P: Procedure>(self, procedure: fn(Value) -> P, text: &str) -> Wanted {
        let permissions: Vec<String> = match &self.permissions[..] {
            [all] if all == "all" => MESSAGES.iter().map(|name| format!("wamp.{name}")).collect(),
            names => names.iter().map(|name| long_name(name)).collect(),
        };
        let field = if self.mqtt { "topic" } else { "uri" };
        let grant = json!({
            "roles": [self.role], "permissions": permissions,
            field: self.uri, "match": name_of(&self.compare), "deny": self.deny,
        });
        self.at.done(text.to_owned(), procedure(grant))
    }
}

/// A choice as the command line spells it.
fn name_of(choice: &impl ValueEnum) -> Option<String> {
    choice.to_possible_value().map(|value| value.get_name().to_owned())
}

fn session_id(text: &str) -> Result<u64, &'static str> {
    text.parse()
        .or(Err("a session id is a number, which `signalbox session list` shows beside the client id; \
        `signalbox session remove` takes the client id of a persistent session"))
}

impl StoredSession {
    pub fn show(self) -> Wanted {
        let session = table::StoredSession { client_id: self.client_id, user: self.user };
        self.at.order(table::MqttSessionGet { session }, Show::StoredSession)
    }

    pub fn remove(self) -> Wanted {
        let text = format!("removed the session of {}", self.client_id);
        let session = table::StoredSession { client_id: self.client_id, user: self.user };
        self.at.done(text, table::MqttSessionDelete { session })
    }
}

impl From<SessionFilter> for table::SessionFilter {
    fn from(SessionFilter { user, address, .. }: SessionFilter) -> Self {
        Self { user, address }
    }
}

impl ApiKeyCommand {
    pub fn order(self) -> Wanted {
        match self {
            Self::Add { user, name, at, days } => {
                let key = json!({ "name": name, "expires_in": days.map(|days| u64::from(days) * 86_400) });
                at.order(table::ApiKeyAdd { user, key }, Show::Field("key"))
            }
            Self::List { user, at } => {
                let columns = &[("NAME", "name"), ("CREATED", "created"), ("EXPIRES", "expires")];
                at.order(table::ApiKeyList { user }, Show::Table(columns))
            }
            Self::Remove { user, name, at } => {
                at.done(format!("API key {name} of {user} is void"), table::ApiKeyDelete { user, name })
            }
        }
    }
}

impl TicketCommand {
    pub fn order(self) -> Wanted {
        match self {
            Self::Issue { user, at, hours, sso } => {
                let expiry_time_secs = hours.map(|hours| i64::from(hours) * 3_600);
                let (user, allow_sso) = (Some(user), Some(sso));
                let issue = table::TicketIssue { user, expiry_time_secs, allow_sso, ..Default::default() };
                at.order(issue, Show::Field("ticket"))
            }
            Self::Revoke { user, at } => {
                at.done(format!("all tickets of {user} are void"), table::TicketRevokeAll { user })
            }
        }
    }
}

impl TokenCommand {
    pub fn order(self) -> Wanted {
        match self {
            Self::Add { name, role, realm, days } => {
                let expires_in = days.map(|days| u64::from(days) * 86_400);
                let create = table::TokenCreate { name, role: name_of(&role), realm, expires_in };
                Wanted { request: create.request(), show: Show::Field("token") }
            }
            Self::List => {
                Wanted { request: table::TokenList::default().request(), show: Show::Table(TOKENS) }
            }
            Self::Remove { name } => {
                let text = format!("token {name} is void");
                Wanted::done(table::TokenRevoke { name }.request(), text)
            }
        }
    }
}

/// `signalbox realm show`
pub fn realm_show(name: &str) -> Wanted {
    Wanted { request: table::RealmGet {}.in_realm(name), show: Show::Fields }
}

/// `signalbox realm secure`
pub fn realm_secure(name: &str, methods: &[String], off: bool) -> Wanted {
    let mut settings = json!({ "security_enabled": !off });
    if !methods.is_empty() {
        settings["authmethods"] = methods.into();
    }
    let text = if off { "everything is allowed in" } else { "grants decide what sessions may do in" };
    Wanted::done(table::RealmUpdate { settings }.in_realm(name), format!("{text} realm {name}"))
}

const USERS: &[(&str, &str)] = &[
    ("USER", "username"),
    ("ENABLED", "enabled"),
    ("GROUPS", "groups"),
    ("PASSWORD", "has_password"),
    ("KEYS", "has_authorized_keys"),
];
const SOURCES: &[(&str, &str)] = &[("USERS", "usernames"), ("NETWORK", "cidr"), ("METHOD", "authmethod")];
const GRANTS: &[(&str, &str)] =
    &[("ROLES", "roles"), ("DENY", "deny"), ("PERMISSIONS", "permissions"), ("RESOURCES", "resources")];
const TOKENS: &[(&str, &str)] = &[
    ("TOKEN", "name"),
    ("ROLE", "role"),
    ("EXPIRES", "expires"),
    ("ENABLED", "enabled"),
    ("REALM", "realm"),
];
const MESSAGES: [&str; 7] =
    ["call", "cancel", "publish", "register", "subscribe", "unregister", "unsubscribe"];

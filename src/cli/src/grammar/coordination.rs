//! `signalbox kv`, `lock`, `name` and `session-group`.

use super::security::{InRealm, Named};
use crate::commands::{Show, Wanted};
use clap::{ArgGroup, Args, Subcommand};
use procedures::KeyPage;
use procedures::table::{self, KeySpace};
use serde_json::Value;

#[derive(Debug, Subcommand)]
pub enum CoordinationCommand {
    /// Read and change the keys of a realm's stores
    #[command(subcommand)]
    Kv(KvCommand),
    /// Show, acquire or release locks
    #[command(subcommand)]
    Lock(LockCommand),
    /// Look up, register or free names
    #[command(subcommand)]
    Name(NameCommand),
    /// Show the groups that sessions have joined; for groups of users, see `group`
    #[command(subcommand)]
    SessionGroup(SessionGroupCommand),
}

#[derive(Debug, Subcommand)]
pub enum KvCommand {
    /// Print the value of a key; fails if there is none
    Get {
        #[command(flatten)]
        key: Named,
        #[command(flatten)]
        store: Store,
    },
    /// Set a key, and print its new version
    Put {
        #[command(flatten)]
        key: Named,
        /// JSON; anything else counts as a text
        #[arg(allow_negative_numbers = true)]
        value: String,
        #[command(flatten)]
        store: Store,
        /// Delete the key after this time
        #[arg(long)]
        ttl_ms: Option<u64>,
        /// Only if the key has this version; 0: only if it is absent
        #[arg(long)]
        if_version: Option<u64>,
    },
    /// Delete a key
    Delete {
        #[command(flatten)]
        key: Named,
        #[command(flatten)]
        store: Store,
        /// Only if the key has this version
        #[arg(long)]
        if_version: Option<u64>,
    },
    /// List keys with their values
    List {
        #[command(flatten)]
        keys: Many,
        #[command(flatten)]
        store: Store,
    },
}

#[derive(Debug, Subcommand)]
pub enum LockCommand {
    /// Acquire a lock and print its token; fails if another holds it
    Acquire {
        #[command(flatten)]
        lock: Named,
        /// Release it after this time
        #[arg(long)]
        ttl_ms: u64,
        /// Wait this long for it
        #[arg(long, value_parser = clap::value_parser!(u64).range(..=50_000))]
        wait_ms: Option<u64>,
        /// A note for those who ask for the owner
        #[arg(long)]
        label: Option<String>,
    },
    /// Start the time to live of a lock again
    Refresh {
        #[command(flatten)]
        lock: Named,
        /// As printed by `acquire`
        #[arg(long)]
        token: u64,
    },
    /// Release a lock; fails if the token does not hold it
    #[command(group = ArgGroup::new("proof").args(["token", "force"]).required(true))]
    Release {
        #[command(flatten)]
        lock: Named,
        /// As printed by `acquire`
        #[arg(long)]
        token: Option<u64>,
        /// Take it from any holder
        #[arg(long)]
        force: bool,
    },
    /// Show the owner of a lock
    Show(Named),
    /// List the locks that are held
    List(Many),
}

#[derive(Debug, Subcommand)]
pub enum NameCommand {
    /// Register a name and print its token
    Register {
        #[command(flatten)]
        name: Scoped,
        /// Give it up after this time
        #[arg(long)]
        ttl_ms: u64,
        /// Renew the registration that has this token
        #[arg(long)]
        token: Option<u64>,
    },
    /// Give up a name; fails if the token does not own it
    Unregister {
        #[command(flatten)]
        name: Scoped,
        /// As printed by `register`
        #[arg(long)]
        token: u64,
    },
    /// Take a name from its owner
    Free(Named),
    /// Show the owner of a name
    Lookup(Named),
    /// List names
    List(Many),
}

#[derive(Debug, Subcommand)]
pub enum SessionGroupCommand {
    /// List the groups that have members
    List(Many),
    /// List the members of a group
    Members {
        #[command(flatten)]
        group: Named,
        /// Continue after this session
        #[arg(long)]
        after: Option<u64>,
    },
}

#[derive(Debug, Args)]
pub struct Many {
    /// Only entries that begin like this
    prefix: Option<String>,
    /// Continue after this entry
    #[arg(long)]
    after: Option<String>,
    #[command(flatten)]
    at: InRealm,
}

#[derive(Debug, Args)]
pub struct Scoped {
    #[command(flatten)]
    one: Named,
    /// By default `consistent` for a new name; the other scopes need a session
    #[arg(long, value_parser = ["consistent", "strong"])]
    scope: Option<String>,
}

#[derive(Debug, Args)]
pub struct Store {
    /// The linearizable store, or the eventual one
    #[arg(long, default_value = "raft", value_parser = ["raft", "crdt"])]
    store: String,
    /// A separate set of keys
    #[arg(long)]
    namespace: Option<String>,
}

impl CoordinationCommand {
    pub fn order(self) -> Wanted {
        match self {
            Self::Kv(command) => command.order(),
            Self::Lock(command) => command.order(),
            Self::Name(command) => command.order(),
            Self::SessionGroup(SessionGroupCommand::List(Many { prefix, after, at })) => {
                let which = table::GroupWhich { page: page(prefix, after), local: None };
                at.order(which, Show::Sorted(&[("GROUP", "group"), ("MEMBERS", "members")]))
            }
            Self::SessionGroup(SessionGroupCommand::Members { group: Named { name, at }, after }) => {
                let members = table::GroupMembers { group: name, after, ..Default::default() };
                at.order(members, Show::Sorted(&[("SESSION", "session"), ("NODE", "node")]))
            }
        }
    }
}

impl KvCommand {
    fn order(self) -> Wanted {
        let space = |Store { store, namespace }| KeySpace { store: Some(store), namespace };
        match self {
            Self::Get { key: Named { name, at }, store } => {
                at.order(table::KvGet { key: name, space: space(store), ..Default::default() }, FOUND)
            }
            Self::Put { key: Named { name: key, at }, value, store, ttl_ms, if_version } => {
                let (value, space) =
                    (serde_json::from_str(&value).unwrap_or(Value::String(value)), space(store));
                let put = table::KvPut { key, value, space, ttl_ms, if_version, ..Default::default() };
                at.order(put, Show::Field("revision"))
            }
            Self::Delete { key: Named { name: key, at }, store, if_version } => {
                let delete = table::KvDelete { key, space: space(store), if_version, ..Default::default() };
                at.order(delete, Show::Fields)
            }
            Self::List { keys: Many { prefix, after, at }, store } => {
                let list =
                    table::KvList { page: page(prefix, after), space: space(store), ..Default::default() };
                at.order(list, Show::Sorted(KEYS))
            }
        }
    }
}

impl LockCommand {
    fn order(self) -> Wanted {
        match self {
            Self::Acquire { lock: Named { name, at }, ttl_ms, wait_ms, label } => {
                at.order(table::LockAcquire { name, ttl_ms: Some(ttl_ms), wait_ms, label }, ACQUIRED)
            }
            Self::Refresh { lock: Named { name, at }, token } => {
                at.order(table::LockRefresh { name, token: Some(token), ttl_ms: None }, Show::Fields)
            }
            Self::Release { lock: Named { name, at }, token, force } => {
                let show = if force { FREED } else { RELEASED };
                at.order(table::LockRelease { name, token, force: Some(force) }, show)
            }
            Self::Show(Named { name, at }) => {
                at.order(table::LockGet { name, ..Default::default() }, Show::Fields)
            }
            Self::List(Many { prefix, after, at }) => {
                let list = table::LockList { page: page(prefix, after), ..Default::default() };
                at.order(list, Show::Sorted(LOCKS))
            }
        }
    }
}

impl NameCommand {
    fn order(self) -> Wanted {
        match self {
            Self::Register { name: Scoped { one: Named { name, at }, scope }, ttl_ms, token } => {
                let (scope, ttl_ms) = (scope.or_else(|| Some("consistent".to_owned())), Some(ttl_ms));
                let register = table::NameRegister { name, scope, ttl_ms, token, ..Default::default() };
                at.order(register, Show::Field("token"))
            }
            Self::Unregister { name: Scoped { one: Named { name, at }, scope }, token } => {
                at.order(table::NameUnregister { name, scope, token: Some(token) }, RELEASED)
            }
            Self::Free(Named { name, at }) => at.order(table::NameFree { name }, FREED),
            Self::Lookup(Named { name, at }) => {
                at.order(table::NameLookup { name, ..Default::default() }, Show::Fields)
            }
            Self::List(Many { prefix, after, at }) => {
                let list = table::NameList { page: page(prefix, after), ..Default::default() };
                at.order(list, Show::Sorted(NAMES))
            }
        }
    }
}

const fn page(prefix: Option<String>, after: Option<String>) -> KeyPage {
    KeyPage { prefix, after, limit: None }
}

const FOUND: Show = Show::If { flag: "found", field: Some("value"), otherwise: "there is no such key" };
const ACQUIRED: Show = Show::If {
    flag: "acquired",
    field: Some("token"),
    otherwise: "the lock is held; `signalbox lock show` names its owner, and --wait-ms waits for it",
};
const RELEASED: Show = Show::If { flag: "released", field: None, otherwise: "this token does not hold it" };
const FREED: Show = Show::If { flag: "released", field: None, otherwise: "nobody holds it" };
const KEYS: &[(&str, &str)] =
    &[("KEY", "key"), ("VERSION", "version"), ("TTL_MS", "ttl_ms"), ("VALUE", "value")];
const LOCKS: &[(&str, &str)] = &[("LOCK", "name"), ("WAITING", "waiting"), ("OWNER", "owner")];
const NAMES: &[(&str, &str)] =
    &[("NAME", "name"), ("SCOPE", "scope"), ("SESSION", "session"), ("NODE", "node")];

//! `signalbox kv`, `lock`, `name` and `session-group`.

use super::security::InRealm;
use crate::commands::{Show, Wanted};
use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};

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
        key: One,
        #[command(flatten)]
        store: Store,
    },
    /// Set a key, and print its new version
    Put {
        #[command(flatten)]
        key: One,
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
        key: One,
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
        lock: One,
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
        lock: One,
        /// As printed by `acquire`
        #[arg(long)]
        token: u64,
    },
    /// Release a lock; fails if the token does not hold it
    #[command(group = ArgGroup::new("proof").args(["token", "force"]).required(true))]
    Release {
        #[command(flatten)]
        lock: One,
        /// As printed by `acquire`
        #[arg(long)]
        token: Option<u64>,
        /// Take it from any holder
        #[arg(long)]
        force: bool,
    },
    /// Show the owner of a lock
    Show(One),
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
    Free(One),
    /// Show the owner of a name
    Lookup(One),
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
        group: One,
        /// Continue after this session
        #[arg(long)]
        after: Option<u64>,
    },
}

#[derive(Debug, Args)]
pub struct One {
    name: String,
    #[command(flatten)]
    at: InRealm,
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
    one: One,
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
        let mut wanted = match self {
            Self::Kv(command) => command.order(),
            Self::Lock(command) => command.order(),
            Self::Name(command) => command.order(),
            Self::SessionGroup(SessionGroupCommand::List(groups)) => {
                groups.order("group.which", Show::Sorted(&[("GROUP", "group"), ("MEMBERS", "members")]))
            }
            Self::SessionGroup(SessionGroupCommand::Members { group, after }) => {
                let show = Show::Sorted(&[("SESSION", "session"), ("NODE", "node")]);
                group.order("group.members", json!({ "after": after }), show)
            }
        };
        if let Value::Object(kwargs) = &mut wanted.kwargs {
            kwargs.retain(|keyword, value| keyword == "value" || !value.is_null());
        }
        wanted
    }
}

impl KvCommand {
    fn order(self) -> Wanted {
        let (Store { store, namespace }, mut wanted) = match self {
            Self::Get { key, store } => (store, key.order("kv.get", json!({}), FOUND)),
            Self::Put { key, value, store, ttl_ms, if_version } => {
                let value = serde_json::from_str(&value).unwrap_or(Value::String(value));
                let kwargs = json!({ "value": value, "ttl_ms": ttl_ms, "if_version": if_version });
                (store, key.order("kv.put", kwargs, Show::Field("revision")))
            }
            Self::Delete { key, store, if_version } => {
                (store, key.order("kv.delete", json!({ "if_version": if_version }), Show::Fields))
            }
            Self::List { keys, store } => (store, keys.order("kv.list", Show::Sorted(KEYS))),
        };
        wanted.kwargs["store"] = store.into();
        wanted.kwargs["namespace"] = namespace.into();
        wanted
    }
}

impl LockCommand {
    fn order(self) -> Wanted {
        match self {
            Self::Acquire { lock, ttl_ms, wait_ms, label } => {
                let kwargs = json!({ "ttl_ms": ttl_ms, "wait_ms": wait_ms, "label": label });
                lock.order("lock.acquire", kwargs, ACQUIRED)
            }
            Self::Refresh { lock, token } => {
                lock.order("lock.refresh", json!({ "token": token }), Show::Fields)
            }
            Self::Release { lock, token, force } => {
                let show = if force { FREED } else { RELEASED };
                lock.order("lock.release", json!({ "token": token, "force": force }), show)
            }
            Self::Show(lock) => lock.order("lock.get", json!({}), Show::Fields),
            Self::List(locks) => locks.order("lock.list", Show::Sorted(LOCKS)),
        }
    }
}

impl NameCommand {
    fn order(self) -> Wanted {
        match self {
            Self::Register { name: Scoped { one, scope }, ttl_ms, token } => {
                let scope = scope.as_deref().unwrap_or("consistent");
                let kwargs = json!({ "scope": scope, "ttl_ms": ttl_ms, "token": token });
                one.order("name.register", kwargs, Show::Field("token"))
            }
            Self::Unregister { name: Scoped { one, scope }, token } => {
                one.order("name.unregister", json!({ "scope": scope, "token": token }), RELEASED)
            }
            Self::Free(name) => name.order("name.free", json!({}), FREED),
            Self::Lookup(name) => name.order("name.lookup", json!({}), Show::Fields),
            Self::List(names) => names.order("name.list", Show::Sorted(NAMES)),
        }
    }
}

impl One {
    fn order(self, procedure: &'static str, kwargs: Value, show: Show) -> Wanted {
        Wanted { kwargs, ..self.at.order(procedure, &[self.name.into()], show) }
    }
}

impl Many {
    fn order(self, procedure: &'static str, show: Show) -> Wanted {
        let kwargs = json!({ "prefix": self.prefix, "after": self.after });
        Wanted { kwargs, ..self.at.order(procedure, &[], show) }
    }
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

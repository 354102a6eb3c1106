//! Keys, locks, names and groups of sessions. Only the store `raft` and the locks have revisions.

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

json_types! {
    [derive(Serialize)]

    struct KeyValue: Component {
        key: String,
        found: bool,
        value: Value,
        version: u64,
        ttl_ms: Option<u64>,
        revision?: u64,
    }
    struct KeyValues { items: Vec<KeyValue>, revision?: u64 }
    struct StoreInfo { store: &'static str, keys: usize, bytes: usize, bytes_max: usize, revision?: u64 }
    /// `deleted`: a key that was to be deleted existed.
    struct Written { revision: u64, deleted?: bool }

    struct Lock: Component { name: String, owner: Option<LockOwner>, waiting: usize, revision?: u64 }
    struct LockOwner: Component {
        node: String,
        session: Option<u64>,
        token: u64,
        label: Option<String>,
        ttl_ms: Option<u64>,
    }
    struct Acquired { acquired: bool, token?: u64, #[serde(flatten)] denied: Option<Denied> }
    struct Denied { owner: Option<LockOwner> }
    struct Checked { valid: bool }
    struct Refreshed { token: u64, ttl_ms: Option<u64> }
    struct Released { released: bool }

    struct Binding: Component {
        name: String,
        #[schemars(with = "String")] scope: model::names::Scope,
        node: Option<String>,
        session: Option<u64>,
        token: Option<u64>,
        procedure: Option<String>,
    }
    struct SessionGroup { group: String, members: usize }
    struct GroupMember { session: u64, node: String, joins: u32 }
}

/// One page of a list.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub struct Items<T, Next = String> {
    pub items: Vec<T>,
    /// The keyword `after` for the next page, if there is one.
    pub next: Option<Next>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(required)]
    pub revision: Option<u64>,
}

// These only describe arguments, and results that shards write.
json_types! {
    []

    struct Fence: Component { name: String, token: u64 }
    struct Step {
        op: Operation,
        key: String,
        value?: Value,
        ttl_ms?: u64,
        if_version?: u64,
        if_value?: Value,
    }
    enum Operation { Put, Delete, Check, Refresh }
    struct Joins { joins: BTreeMap<String, u32> }
    struct Published { publication: u64 }
}

//! Stores, locks, names and groups of sessions. WAMP clients may give the subject by keyword too.
//!
//! Shards forward these calls by the list in [`model::coordination`].

use crate::arguments::{Field, Procedure};
use crate::declaration::Access::{Read, Write};
use crate::declaration::Section::Coordination;
use crate::declaration::{Declaration, Service, procedure};
use crate::kinds::{Condition, Given, Key, KeyLimit, Milliseconds, Word};
use crate::listing::Paging::Items;
use crate::page::KeyPage;
use serde_json::Value;

arguments! {
    /// How current the state must be for a read.
    Consistency { consistency: Option<Word> = "linearizable or local", #[unlisted] min_revision: Option<u64> }
}

arguments! {
    KeySpace { store: Option<Word> = "raft or crdt", namespace: Option<Word> = "A separate set of keys" }
}

procedures! {
    CoordinationProcedure in Coordination;

    KvList() { read: Consistency, page: KeyPage, space: KeySpace }
        = procedure("kv.list", Read)
        .lists(Items, "{items: [KeyValue], next: string|null, revision?: integer}")
        .route(Coordination, "GET /realms/{realm}/kv", "List keys");
    KvGet(key: Key) { read: Consistency, space: KeySpace } = procedure("kv.get", Read).answers("KeyValue")
        .route(Coordination, "GET /realms/{realm}/kv/{key}", "Show a key");
    KvGetMany() { #[either] keys: Option<Value>, read: Consistency, space: KeySpace }
        = procedure("kv.get_many", Read).answers("{items: [KeyValue], revision?: integer}");
    KvInfo() { read: Consistency, space: KeySpace } = procedure("kv.info", Read).answers("object");
    KvWatch() {
        #[either] prefix: Option<Word>, key: Option<Word>, after_revision: Option<u64>,
        consistency: Option<Word>, space: KeySpace,
    } = procedure("kv.watch", Read).wamp_only();
    KvPut(key: Key) {
        #[either] value: Value, space: KeySpace, ttl_ms: Option<Milliseconds>, if_version: Condition<u64>,
        if_value: Given<Value>, lock: Condition<Value> as "Fence", durable: Option<bool>,
    } = procedure("kv.put", Write).answers(REVISION)
        .route(Coordination, "PUT /realms/{realm}/kv/{key}", "Set a key");
    KvDelete(key: Key) {
        space: KeySpace, if_version: Condition<u64> = "Only if the key has this version",
        #[unlisted] if_value: Given<Value>, #[unlisted] lock: Condition<Value>,
        #[unlisted] durable: Option<bool>,
    } = procedure("kv.delete", Write).answers("{deleted: boolean, revision?: integer}")
        .route(Coordination, "DELETE /realms/{realm}/kv/{key}", "Delete a key");
    KvRefresh(key: Key) {
        namespace: Option<Word>, ttl_ms: Option<Milliseconds>, lock: Condition<Value> as "Fence",
        #[unlisted] store: Option<Word>, #[unlisted] if_version: Condition<u64>,
        #[unlisted] if_value: Given<Value>, #[unlisted] durable: Option<bool>,
    } = procedure("kv.refresh", Write).answers(REVISION)
        .route(Coordination, "POST /realms/{realm}/kv/{key}/refresh", "Restart the time to live of a key");
    KvTransact() {
        #[either] #[required] steps: Option<Value> as "[{op: 'put'|'delete'|'check'|'refresh', key: string,
            value?: any, ttl_ms?: integer, if_version?: integer, if_value?: any}]",
        namespace: Option<Word>, lock: Condition<Value> as "Fence", #[unlisted] store: Option<Word>,
    } = procedure("kv.transact", Write).answers(REVISION)
        .route(Coordination, "POST /realms/{realm}/kv", "Change several keys at once");

    LockList() { read: Consistency, page: KeyPage }
        = procedure("lock.list", Read).lists(Items, "{items: [Lock], next: string|null, revision: integer}")
        .route(Coordination, "GET /realms/{realm}/locks", "List locks");
    LockGet(name: Key) { read: Consistency } = procedure("lock.get", Read).answers("Lock")
        .route(Coordination, "GET /realms/{realm}/locks/{name}", "Show a lock");
    LockCheck(name: Key) { #[either] token: u64 } = procedure("lock.check", Read).answers("{valid: boolean}");
    LockAcquire(name: Key) {
        #[required] ttl_ms: Option<Milliseconds>, wait_ms: Option<Milliseconds>, label: Option<Word>,
    } = procedure("lock.acquire", Write)
        .answers("{acquired: boolean, token?: integer, owner?: LockOwner|null}")
        .route(Coordination, "POST /realms/{realm}/locks/{name}", "Acquire a lock");
    LockRefresh(name: Key) { #[either] #[required] token: Option<u64>, ttl_ms: Option<Milliseconds> }
        = procedure("lock.refresh", Write).answers("{token: integer, ttl_ms: integer|null}")
        .route(Coordination, "POST /realms/{realm}/locks/{name}/refresh", "Keep a lock for longer");
    LockRelease(name: Key) {
        #[either] token: Option<u64> = "The holder's token", force: Option<bool> = "Take it from any holder",
    } = procedure("lock.release", Write).answers(RELEASED)
        .route(Coordination, "DELETE /realms/{realm}/locks/{name}", "Release a lock");

    NameList() {
        read: Consistency, page: KeyPage, scope: Option<Word> = "local, eventual, consistent or strong",
    } = procedure("name.list", Read).lists(Items, "{items: [Binding], next: string|null}")
        .route(Coordination, "GET /realms/{realm}/names", "List names");
    NameLookup(name: Key) { read: Consistency, scope: Option<Word> = "local, eventual, consistent or strong" }
        = procedure("name.lookup", Read).answers("Binding")
        .route(Coordination, "GET /realms/{realm}/names/{name}", "Look up a name");
    NameRegister(name: Key) {
        #[required] scope: Option<Word>, #[required] ttl_ms: Option<Milliseconds>, token: Option<u64>,
        timeout_ms: Option<Milliseconds>, #[unlisted] session: Option<u64>, #[unlisted] priority: Option<u64>,
    } = procedure("name.register", Write).answers("Binding")
        .route(Coordination, "POST /realms/{realm}/names/{name}", "Register a name");
    NameUnregister(name: Key) {
        scope: Option<Word> = "local, eventual, consistent or strong",
        token: Option<u64> = "The owner's token",
    } = procedure("name.unregister", Write).answers(RELEASED)
        .route(Coordination, "DELETE /realms/{realm}/names/{name}", "Give up a name");
    NameFree(name: Key) = procedure("name.free", Write).answers(RELEASED)
        .route(Coordination, "DELETE /realms/{realm}/names/{name}/owner", "Take a name from its owner");

    GroupWhich() { page: KeyPage, local: Option<bool> = "Only members on this node" }
        = procedure("group.which", Read)
        .lists(Items, "{items: [{group: string, members: integer}], next: string|null}")
        .route(Coordination, "GET /realms/{realm}/session_groups", "List groups of sessions");
    GroupMembers(group: Key) {
        local: Option<bool> = "Only members on this node",
        after: Option<u64> = "The last session of the previous page",
        limit: Option<KeyLimit> = "Most entries in the answer",
    } = procedure("group.members", Read)
        .lists(Items, "{items: [{session: integer, node: string, joins: integer}], next: integer|null}")
        .route(Coordination, "GET /realms/{realm}/session_groups/{name}", "List a group's sessions");
    GroupMonitor() { #[either] group: Option<Key>, prefix: Option<Word> }
        = procedure("group.monitor", Read).wamp_only();
    // Shards answer these four themselves.
    GroupJoin(group: Key) = procedure("group.join", Write).wamp_only();
    GroupLeave(group: Key) = procedure("group.leave", Write).wamp_only();
    GroupBroadcast(group: Key) = procedure("group.broadcast", Write).wamp_only();
    GroupBroadcastLocal(group: Key) = procedure("group.broadcast_local", Write).wamp_only();
}

const REVISION: &str = "{revision: integer}";
const RELEASED: &str = "{released: boolean}";

//! Stores, locks, names and groups of sessions. WAMP clients may give the subject by keyword too.
//!
//! Shards forward these calls by the list in [`model::coordination`], which also says which of them write.

use crate::arguments::{Field, Procedure};
use crate::declaration::Section::Coordination;
use crate::declaration::{Declaration, Service, forwarded};
use crate::kinds::{Condition, Given, Key, KeyLimit, Milliseconds, Word};
use crate::page::KeyPage;
use crate::types::*;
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

    KvList() { read: Consistency, page: KeyPage, space: KeySpace } -> Items<KeyValue> = forwarded("kv.list")
        .route(Coordination, "GET /realms/{realm}/kv", "List keys");
    KvGet(key: Key) { read: Consistency, space: KeySpace } -> KeyValue = forwarded("kv.get")
        .route(Coordination, "GET /realms/{realm}/kv/{key}", "Show a key");
    KvGetMany() { #[either] keys: Option<Value>, read: Consistency, space: KeySpace } -> KeyValues
        = forwarded("kv.get_many");
    KvInfo() { read: Consistency, space: KeySpace } -> StoreInfo = forwarded("kv.info");
    KvWatch() {
        #[either] prefix: Option<Word>, key: Option<Word>, after_revision: Option<u64>,
        consistency: Option<Word>, space: KeySpace,
    } = forwarded("kv.watch").wamp_only();
    KvPut(key: Key) {
        #[either] value: Value, space: KeySpace, ttl_ms: Option<Milliseconds>, if_version: Condition<u64>,
        if_value: Given<Value>, lock: Condition<Value> as Fence, durable: Option<bool>,
    } -> Written = forwarded("kv.put")
        .route(Coordination, "PUT /realms/{realm}/kv/{key}", "Set a key");
    KvDelete(key: Key) {
        space: KeySpace, if_version: Condition<u64> = "Only if the key has this version",
        #[unlisted] if_value: Given<Value>, #[unlisted] lock: Condition<Value>,
        #[unlisted] durable: Option<bool>,
    } -> Written = forwarded("kv.delete")
        .route(Coordination, "DELETE /realms/{realm}/kv/{key}", "Delete a key");
    KvRefresh(key: Key) {
        namespace: Option<Word>, ttl_ms: Option<Milliseconds>, lock: Condition<Value> as Fence,
        #[unlisted] store: Option<Word>, #[unlisted] if_version: Condition<u64>,
        #[unlisted] if_value: Given<Value>, #[unlisted] durable: Option<bool>,
    } -> Written = forwarded("kv.refresh")
        .route(Coordination, "POST /realms/{realm}/kv/{key}/refresh", "Restart the time to live of a key");
    KvTransact() {
        #[either] #[required] steps: Option<Value> as Vec<Step>,
        namespace: Option<Word>, lock: Condition<Value> as Fence, #[unlisted] store: Option<Word>,
    } -> Written = forwarded("kv.transact")
        .route(Coordination, "POST /realms/{realm}/kv", "Change several keys at once");

    LockList() { read: Consistency, page: KeyPage } -> Items<Lock> = forwarded("lock.list")
        .route(Coordination, "GET /realms/{realm}/locks", "List locks");
    LockGet(name: Key) { read: Consistency } -> Lock = forwarded("lock.get")
        .route(Coordination, "GET /realms/{realm}/locks/{name}", "Show a lock");
    LockCheck(name: Key) { #[either] token: u64 } -> Checked = forwarded("lock.check");
    LockAcquire(name: Key) {
        #[required] ttl_ms: Option<Milliseconds>, wait_ms: Option<Milliseconds>, label: Option<Word>,
    } -> Acquired = forwarded("lock.acquire")
        .route(Coordination, "POST /realms/{realm}/locks/{name}", "Acquire a lock");
    LockRefresh(name: Key) { #[either] #[required] token: Option<u64>, ttl_ms: Option<Milliseconds> }
        -> Refreshed = forwarded("lock.refresh")
        .route(Coordination, "POST /realms/{realm}/locks/{name}/refresh", "Keep a lock for longer");
    LockRelease(name: Key) {
        #[either] token: Option<u64> = "The holder's token", force: Option<bool> = "Take it from any holder",
    } -> Released = forwarded("lock.release")
        .route(Coordination, "DELETE /realms/{realm}/locks/{name}", "Release a lock");

    NameList() {
        read: Consistency, page: KeyPage, scope: Option<Word> = "local, eventual, consistent or strong",
    } -> Items<Binding> = forwarded("name.list")
        .route(Coordination, "GET /realms/{realm}/names", "List names");
    NameLookup(name: Key) { read: Consistency, scope: Option<Word> = "local, eventual, consistent or strong" }
        -> Binding = forwarded("name.lookup")
        .route(Coordination, "GET /realms/{realm}/names/{name}", "Look up a name");
    NameRegister(name: Key) {
        #[required] scope: Option<Word>, #[required] ttl_ms: Option<Milliseconds>, token: Option<u64>,
        timeout_ms: Option<Milliseconds>, #[unlisted] session: Option<u64>, #[unlisted] priority: Option<u64>,
    } -> Binding = forwarded("name.register")
        .route(Coordination, "POST /realms/{realm}/names/{name}", "Register a name");
    NameUnregister(name: Key) {
        scope: Option<Word> = "local, eventual, consistent or strong",
        token: Option<u64> = "The owner's token",
    } -> Released = forwarded("name.unregister")
        .route(Coordination, "DELETE /realms/{realm}/names/{name}", "Give up a name");
    NameFree(name: Key) -> Released = forwarded("name.free")
        .route(Coordination, "DELETE /realms/{realm}/names/{name}/owner", "Take a name from its owner");

    GroupWhich() { page: KeyPage, local: Option<bool> = "Only members on this node" } -> Items<SessionGroup>
        = forwarded("group.which")
        .route(Coordination, "GET /realms/{realm}/session_groups", "List groups of sessions");
    GroupMembers(group: Key) {
        local: Option<bool> = "Only members on this node",
        after: Option<u64> = "The last session of the previous page",
        limit: Option<KeyLimit> = "Most entries in the answer",
    } -> Items<GroupMember, u64> = forwarded("group.members")
        .route(Coordination, "GET /realms/{realm}/session_groups/{name}", "List a group's sessions");
    GroupMonitor() { #[either] group: Option<Key>, prefix: Option<Word> } = forwarded("group.monitor")
        .wamp_only();
    // Shards answer these four themselves.
    GroupJoin(group: Key) -> Raw<Joins> = forwarded("group.join").wamp_only();
    GroupLeave(group: Key) -> Raw<Joins> = forwarded("group.leave").wamp_only();
    GroupBroadcast(group: Key) -> Raw<Published> = forwarded("group.broadcast").wamp_only();
    GroupBroadcastLocal(group: Key) -> Raw<Published> = forwarded("group.broadcast_local").wamp_only();
}

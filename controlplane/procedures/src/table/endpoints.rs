//! The admin routes that call no procedure. Their handlers read the body themselves.

use crate::arguments::{Field, Procedure};
use crate::declaration::Need::{Change, Nothing, Operator, Read, ReadRealm};
use crate::declaration::Section::{Administrators, Apis, Cluster, Console, Messages, Node, Realms};
use crate::declaration::{Declaration, Service, endpoint};
use crate::kinds::{Given, Limit, Search};
use crate::page::Page;
use crate::table::node::Topics;
use crate::types::{self, *};
use serde_json::Value;

procedures! {
    Endpoint in Endpoint;

    ShowIndex() -> String = endpoint(Node, "GET /", "Show the start page").needs(Nothing).answers_as(TEXT);
    PingNode() -> String = endpoint(Node, "GET /ping", "Ping the node").needs(Nothing).answers_as(TEXT);
    CheckReady() -> String = endpoint(Node, "GET /ready", "Check readiness").needs(Nothing).answers_as(TEXT);
    CheckHealth() -> String = endpoint(Node, "GET /livez", "Check health").needs(Nothing).answers_as(TEXT);
    ShowMetrics() -> String = endpoint(Node, "GET /metrics", "Show metrics").needs(Read).answers_as(TEXT);
    ShowStatus() -> Status = endpoint(Node, "GET /status", "Show the status").needs(Read);
    ShowCores() -> Cores = endpoint(Node, "GET /cores", "Show the cores").needs(Read);
    ReloadConfig() -> Reloaded = endpoint(Node, "POST /reload", "Reload the configuration").needs(Change);
    RestartData() -> Restarting = endpoint(Node, "POST /restart/data", "Restart the data plane")
        .needs(Change);
    ShowOpenApi() -> Object = endpoint(Node, "GET /openapi.json", "Show this document").needs(Nothing);
    CallProcedure(#[body] call: Value as Call) -> Value = endpoint(Node, "POST /call", "Call a procedure");

    ShowCluster() -> types::Cluster = endpoint(Cluster, "GET /cluster", "Show the cluster").needs(Read);
    ListConflicts() {
        limit: Option<Limit> = "Most entries in the answer",
        search: Option<Search> = "A part of the object's name",
    } -> Conflicts = endpoint(Cluster, "GET /cluster/conflicts", "Show recent conflicts").needs(Read);
    JoinCluster(#[body] target: Value as JoinTarget) -> Joining
        = endpoint(Cluster, "POST /cluster/join", "Join a cluster").needs(Change);
    LeaveCluster() -> Left = endpoint(Cluster, "POST /cluster/leave", "Leave the cluster").needs(Change);
    ForgetNode(node: String) -> Forgotten = endpoint(Cluster, "POST /cluster/forget/{node}", "Forget a node")
        .needs(Change);
    ShowConsensus() -> Consensus = endpoint(Cluster, "GET /consensus", "Show the consensus core").needs(Read);

    ListRealms() { page: Page } -> types::Realms = endpoint(Realms, "GET /realms", "List realms")
        .needs(ReadRealm);
    ShowRealm(realm: String) -> Realm = endpoint(Realms, "GET /realms/{realm}", "Show a realm")
        .needs(ReadRealm);
    PutRealm(realm: String, #[body] settings: Value as RealmInput) -> RealmChange
        = endpoint(Realms, "PUT /realms/{realm}", "Put a realm").needs(Change);
    RemoveRealm(realm: String) { force: Given<Value> as bool = "With false, a realm that has users stays" }
        -> RealmChange = endpoint(Realms, "DELETE /realms/{realm}", "Remove a realm").needs(Change);
    LoadSecurity(#[body] realms: Value as Vec<SecurityInput>) -> SecurityLoaded
        = endpoint(Realms, "POST /security", "Load a security file").needs(Operator);
    /// The specification travels as its own text, so that errors name the sender's lines.
    UploadApi(#[body] text: String as Object) -> Raw<ApiSummary>
        = endpoint(Apis, "POST /api_specs", "Load an API");

    TestPublish(#[body] message: Value as TestPublication) -> TestPublished
        = endpoint(Messages, "POST /client/publish", "Publish as the test client");
    TestInvoke(#[body] call: Value as TestCall) -> TestResult
        = endpoint(Messages, "POST /client/call", "Call as the test client");
    TestSubscribe() {
        realm: String,
        topics: Topics,
        retained: Option<bool> = "Begin with the retained messages",
    } -> String = endpoint(Messages, "GET /client/subscribe", "Subscribe as the test client")
        .answers_as("text/event-stream");

    GetAsset(version: String, file: String) -> String
        = endpoint(Console, "GET /console/assets/{version}/{file}", "Get a file of the console")
        .needs(Nothing).answers_as("*/*");
    GetFolderAsset(version: String, folder: String, file: String) -> String
        = endpoint(Console, "GET /console/assets/{version}/{folder}/{file}", "Get a file in a folder")
        .needs(Nothing).answers_as("*/*");
    FollowEvents() -> String = endpoint(Console, "GET /console/events", "Follow cores and nodes")
        .answers_as("text/event-stream");
    SetFirstPassword(#[body] password: Value as FirstPassword) -> Account
        = endpoint(Administrators, "POST /first-admin", "Set the first password").needs(Nothing);
    ShowCaller() -> Caller = endpoint(Administrators, "GET /me", "Show the caller");
}

const TEXT: &str = "text/plain";

//! The admin routes that call no procedure. Their handlers read the body themselves.

use crate::arguments::{Field, Procedure};
use crate::declaration::Need::{Change, Nothing, Operator, Read, ReadRealm};
use crate::declaration::Section::{Administrators, Apis, Cluster, Console, Node, Realms};
use crate::declaration::{Declaration, Service, endpoint};
use crate::kinds::{Limit, Search};
use crate::page::Page;
use serde_json::Value;

procedures! {
    Endpoint in Endpoint;

    ShowIndex() = endpoint(Node, "GET /", "Show the start page").needs(Nothing).answers_as(TEXT);
    PingNode() = endpoint(Node, "GET /ping", "Ping the node").needs(Nothing).answers_as(TEXT);
    CheckReady() = endpoint(Node, "GET /ready", "Check readiness").needs(Nothing).answers_as(TEXT);
    CheckHealth() = endpoint(Node, "GET /livez", "Check health").needs(Nothing).answers_as(TEXT);
    ShowMetrics() = endpoint(Node, "GET /metrics", "Show metrics").needs(Read).answers_as(TEXT);
    ShowStatus() = endpoint(Node, "GET /status", "Show the status").needs(Read).answers("Status");
    ShowCores() = endpoint(Node, "GET /cores", "Show the cores").needs(Read)
        .answers("{pid: integer|null, inside_us: [integer], cores: [Core]}");
    ReloadConfig() = endpoint(Node, "POST /reload", "Reload the configuration").needs(Change)
        .answers("{changed: [Setting], needs_restart: NeedsRestart, note: string|null,
            no_longer_in_files: {count: integer, names: [string], removed: boolean}}");
    RestartData() = endpoint(Node, "POST /restart/data", "Restart the data plane").needs(Change)
        .answers("{epoch: string, supervised: boolean}");
    ShowOpenApi() = endpoint(Node, "GET /openapi.json", "Show this document").needs(Nothing)
        .answers("object");
    CallProcedure(#[body] call: Value as "{procedure: string, args?: [any], kwargs?: object}")
        = endpoint(Node, "POST /call", "Call a procedure").answers("any");

    ShowCluster() = endpoint(Cluster, "GET /cluster", "Show the cluster").needs(Read).answers("Cluster");
    ListConflicts() {
        limit: Option<Limit> = "Most entries in the answer",
        search: Option<Search> = "A part of the object's name",
    } = endpoint(Cluster, "GET /cluster/conflicts", "Show recent conflicts").needs(Read)
        .answers("{conflicts: [Conflict], total: integer, competing: integer}");
    JoinCluster(target: String) = endpoint(Cluster, "POST /cluster/join", "Join a cluster").needs(Change)
        .answers("{asked: [string]}");
    LeaveCluster() = endpoint(Cluster, "POST /cluster/leave", "Leave the cluster").needs(Change)
        .answers("{left: boolean, kept_sessions: integer, kept_messages: integer}");
    ForgetNode(node: String) = endpoint(Cluster, "POST /cluster/forget/{node}", "Forget a node").needs(Change)
        .answers("{forgotten: string}");
    ShowConsensus() = endpoint(Cluster, "GET /consensus", "Show the consensus core").needs(Read)
        .answers("Consensus");

    ListRealms() { page: Page } = endpoint(Realms, "GET /realms", "List realms").needs(ReadRealm)
        .answers("{realms: [Realm]}");
    ShowRealm(realm: String) = endpoint(Realms, "GET /realms/{realm}", "Show a realm").needs(ReadRealm)
        .answers("Realm");
    PutRealm(realm: String, #[body] settings: Value as "RealmInput")
        = endpoint(Realms, "PUT /realms/{realm}", "Put a realm").needs(Change).answers("RealmChange");
    RemoveRealm(realm: String) { force: Option<bool> = "With false, a realm that has users stays" }
        = endpoint(Realms, "DELETE /realms/{realm}", "Remove a realm").needs(Change).answers("RealmChange");
    LoadSecurity(#[body] realms: Value as "[SecurityInput]")
        = endpoint(Realms, "POST /security", "Load a security file").needs(Operator)
        .answers("{realms: integer, changed: integer}");
    /// The specification travels as its own text, so that errors name the sender's lines.
    UploadApi(#[body] text: String as "object")
        = endpoint(Apis, "POST /api_specs", "Load an API").answers("ApiSummary");

    GetAsset(version: String, file: String)
        = endpoint(Console, "GET /console/assets/{version}/{file}", "Get a file of the console")
        .needs(Nothing).answers_as("*/*");
    FollowEvents()
        = endpoint(Console, "GET /console/events", "Follow cores and nodes").answers_as("text/event-stream");
    SetFirstPassword(token: String, password: String)
        = endpoint(Administrators, "POST /first-admin", "Set the first password").needs(Nothing)
        .answers("{realm: string, username: string}");
    ShowCaller() = endpoint(Administrators, "GET /me", "Show the caller")
        .answers("{name: string, role: Role, realm: string|null}");
}

const TEXT: &str = "text/plain";

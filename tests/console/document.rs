//! `/openapi.json` is valid, complete and true.

use serde_json::json;
use std::collections::BTreeSet;
use testkit::endpoint::{Endpoint, least_query, run};
use testkit::{Client, Node, Wire};

/// Commands, and the request that does the same.
const COMMANDS: &[(&str, &str)] = &[
    ("api-key-add", "POST /realms/{realm}/users/{user}/api_keys"),
    ("api-key-list", "GET /realms/{realm}/users/{user}/api_keys"),
    ("api-key-remove", "DELETE /realms/{realm}/users/{user}/api_keys/{name}"),
    ("api-list", "GET /api_specs"),
    ("api-load", "POST /api_specs"),
    ("api-remove", "DELETE /api_specs/{id}"),
    ("api-show", "GET /api_specs/{id}"),
    ("backup-create", "POST /backups"),
    ("ban-add", "POST /realms/{realm}/bans"),
    ("ban-flapping", "GET /console/flapping"),
    ("ban-list", "GET /realms/{realm}/bans"),
    ("ban-remove", "DELETE /realms/{realm}/bans"),
    ("cluster-conflicts", "GET /cluster/conflicts"),
    ("cluster-forget", "POST /cluster/forget/{node}"),
    ("cluster-join", "POST /cluster/join"),
    ("cluster-leave", "POST /cluster/leave"),
    ("cluster-members cluster-status", "GET /cluster"),
    ("cluster-rebalance", "POST /cluster/rebalance"),
    ("consensus-recover", "POST /consensus/recover"),
    ("consensus-remove", "DELETE /consensus/members/{node}"),
    ("consensus-status", "GET /consensus"),
    ("consensus-transfer", "POST /consensus/transfer"),
    ("grant-add", "POST /realms/{realm}/grants"),
    ("import-crossbar import-mosquitto", "POST /security"),
    ("grant-check", "GET /realms/{realm}/users/{user}/decision"),
    ("grant-list", "GET /realms/{realm}/grants"),
    ("grant-remove", "PUT /realms/{realm}/grants"),
    ("group-add", "POST /realms/{realm}/groups"),
    ("group-list", "GET /realms/{realm}/groups"),
    ("group-remove", "DELETE /realms/{realm}/groups/{group}"),
    ("kv-delete", "DELETE /realms/{realm}/kv/{key}"),
    ("kv-get", "GET /realms/{realm}/kv/{key}"),
    ("kv-list", "GET /realms/{realm}/kv"),
    ("kv-put", "PUT /realms/{realm}/kv/{key}"),
    ("lock-acquire", "POST /realms/{realm}/locks/{name}"),
    ("lock-list", "GET /realms/{realm}/locks"),
    ("lock-refresh", "POST /realms/{realm}/locks/{name}/refresh"),
    ("lock-release", "DELETE /realms/{realm}/locks/{name}"),
    ("lock-show", "GET /realms/{realm}/locks/{name}"),
    ("name-free", "DELETE /realms/{realm}/names/{name}/owner"),
    ("name-list", "GET /realms/{realm}/names"),
    ("name-lookup", "GET /realms/{realm}/names/{name}"),
    ("name-register", "POST /realms/{realm}/names/{name}"),
    ("name-unregister", "DELETE /realms/{realm}/names/{name}"),
    ("partition-list", "GET /partitions"),
    ("partition-move", "POST /partitions/{partition}/move"),
    ("partition-pause", "POST /partitions/pause"),
    ("partition-recover", "POST /partitions/recover"),
    ("partition-resume", "POST /partitions/resume"),
    ("realm-add", "PUT /realms/{realm}"),
    ("realm-authenticator realm-authorizer realm-limits realm-secure", "PUT /realms/{realm}/security"),
    ("realm-clear-decisions", "DELETE /realms/{realm}/decisions"),
    ("realm-list", "GET /realms"),
    ("realm-certificates realm-wide-subscriptions", "PUT /realms/{realm}/security"),
    ("realm-load", "POST /security"),
    ("realm-remove", "DELETE /realms/{realm}"),
    ("realm-show", "GET /realms/{realm}/security"),
    ("reload tls-reload", "POST /reload"),
    ("restart-data", "POST /restart/data"),
    ("retained-get", "GET /realms/{realm}/retained/message"),
    ("retained-list", "GET /realms/{realm}/retained"),
    ("retained-remove", "DELETE /realms/{realm}/retained"),
    ("session-group-list", "GET /realms/{realm}/session_groups"),
    ("session-group-members", "GET /realms/{realm}/session_groups/{name}"),
    ("session-kill", "DELETE /realms/{realm}/sessions"),
    ("session-list", "GET /realms/{realm}/sessions"),
    ("session-remove", "DELETE /realms/{realm}/mqtt_sessions/{client_id}"),
    ("session-show", "GET /realms/{realm}/mqtt_sessions/{client_id}"),
    ("source-add", "POST /realms/{realm}/sources"),
    ("source-list", "GET /realms/{realm}/sources"),
    ("source-remove", "DELETE /realms/{realm}/sources"),
    ("status", "GET /status"),
    ("ticket-issue", "POST /realms/{realm}/users/{user}/tickets"),
    ("ticket-revoke", "DELETE /realms/{realm}/users/{user}/tickets"),
    ("token-add", "POST /tokens"),
    ("token-list", "GET /tokens"),
    ("token-remove", "DELETE /tokens/{name}"),
    ("top", "GET /cores"),
    ("user-add", "POST /realms/{realm}/users"),
    ("user-disable", "DELETE /realms/{realm}/users/{user}/enabled"),
    ("user-enable", "PUT /realms/{realm}/users/{user}/enabled"),
    ("user-join", "PUT /realms/{realm}/users/{user}/groups/{group}"),
    ("user-leave", "DELETE /realms/{realm}/users/{user}/groups/{group}"),
    ("user-list", "GET /realms/{realm}/users"),
    ("user-password", "POST /realms/{realm}/users/{user}/change_password"),
    ("user-remove", "DELETE /realms/{realm}/users/{user}"),
    ("user-show", "GET /realms/{realm}/users/{user}"),
    ("webhook-failed", "GET /webhooks/{name}/failed"),
    ("webhook-list", "GET /webhooks"),
    ("webhook-resend", "POST /webhooks/{name}/resend"),
];

/// Commands that do not talk to a running node.
const LOCAL: &str = "api-check backup-restore backup-verify bridge completions config-check config-default \
                     context-add context-list context-remove context-show context-use control data manual \
                     run store-reset version";
/// Commands that are clients of a listener.
const CLIENTS: &str = "call pub reply sub";

#[test]
fn public_validators_accept_the_document() {
    let endpoint = Endpoint::of(&Node::start());
    let mut ids = BTreeSet::new();
    for (request, operation) in endpoint.operations() {
        assert!(ids.insert(operation["operationId"].as_str()), "{request} repeats a summary");
    }
    testkit::openapi::validate(&endpoint.document.to_string());
}

#[test]
fn every_command_has_a_route() {
    let (node, folder) = (Node::start(), tempfile::tempdir().unwrap());
    let routes: BTreeSet<_> = Endpoint::of(&node).operations().map(|(request, _)| request).collect();
    // The manual has a page for each command.
    run(&node, &["manual", folder.path().to_str().unwrap()]).unwrap();
    for page in folder.path().read_dir().unwrap().map(Result::unwrap) {
        if std::fs::read_to_string(page.path()).unwrap().contains(".SH SUBCOMMANDS") {
            continue;
        }
        let name = page.file_name().into_string().unwrap();
        let command = name.trim_start_matches("signalbox-").trim_end_matches(".1");
        let is_in = |names: &str| names.split(' ').any(|name| name == command);
        let is_served = COMMANDS.iter().any(|(names, route)| is_in(names) && routes.contains(*route));
        assert!(is_served || is_in(LOCAL) || is_in(CLIENTS), "{command} has no route");
    }
}

#[test]
fn bodies_and_answers_fit_their_schemas() {
    let node = Node::start();
    let endpoint = Endpoint::of(&node);
    let mut client = Client::join(&node, Wire::PLAIN);
    client.register("com.example.add");
    client.subscribe("com.example.news");
    let session = endpoint.get("/realms/realm1/sessions")["sessions"][0]["session"].take();
    let grant = json!({ "roles": ["staff"], "permissions": ["wamp.call"], "uri": "a.", "match": "prefix" });
    for (request, body) in [
        ("PUT /realms/b", json!({ "history": [{ "uri": "a" }], "roles": [{ "name": "a", "uri_max": 99 }] })),
        ("POST /security", json!([{ "uri": "c", "groups": [{ "name": "staff" }] }])),
        ("POST /realms", json!({ "uri": "a", "groups": [{ "name": "top" }] })),
        ("PUT /realms/a/security", json!({ "limits": { "sessions_max": 5 } })),
        ("POST /realms/a/groups", json!({ "name": "staff" })),
        ("PUT /realms/a/groups/staff", json!({ "meta": { "floor": 2 } })),
        ("POST /realms/a/users", json!({ "username": "ann" })),
        ("POST /realms/a/users/ann/change_password", json!({ "new_password": "long enough" })),
        ("PUT /realms/a/users/ann", json!({ "groups": ["staff"] })),
        ("POST /realms/a/users/ann/aliases", json!({ "alias": "anna" })),
        ("POST /realms/a/users/ann/api_keys", json!({ "name": "phone" })),
        ("POST /realms/a/grants", grant.clone()),
        ("POST /realms/a/sources", json!({ "usernames": "all", "cidr": "::1/128", "authmethod": "ticket" })),
        ("POST /realms/a/jwks/rotate", json!({ "revoke": true })),
        ("POST /tokens", json!({ "name": "ci", "expires_in": 600 })),
        ("POST /backups", json!(null)),
        ("POST /reload", json!(null)),
        ("POST /call", json!({ "procedure": "signalbox.ping" })),
    ] {
        endpoint.done(request, body);
    }
    let ticket = endpoint.done("POST /realms/a/users/ann/tickets", json!({ "expiry_time_secs": 600 }));
    let ticket = json!({ "ticket": ticket["ticket"] });
    assert_eq!(endpoint.done("POST /realms/a/tickets/verify", ticket.clone())["valid"], true);
    endpoint.done("POST /realms/a/tickets/revoke", ticket.clone());
    assert_eq!(endpoint.done("POST /realms/a/tickets/verify", ticket)["valid"], false);
    assert_eq!(endpoint.get("/realms/a/users/ann/authorized?permission=wamp.call&uri=a.b"), true);
    assert_eq!(
        endpoint.get("/realms/a/users/ann/decision?permission=wamp.call&uri=a.b")["verdict"],
        "allowed"
    );

    for (request, operation) in endpoint.operations() {
        let realm = if operation["tags"][0] == "Sessions" { "realm1" } else { "a" };
        let request = request.replace("{realm}", realm).replace("{session}", &session.to_string());
        let request = request.replace("{user}", "ann").replace("{group}", "staff");
        let mut parameters = operation["parameters"].as_array().unwrap().iter();
        let lacks_input =
            request.contains('{') || parameters.any(|one| one["in"] == "query" && one["required"] == true);
        let is_json = operation["responses"]["200"]["content"]["application/json"].is_object();
        // tests/coordination/operators.rs checks these on a node with a Raft group.
        let needs_consensus = operation["tags"][0] == "Coordination";
        // These need one of two parameters. They are checked above and in messages.rs.
        let lacks_input =
            lacks_input || request.ends_with("/decision") || request.ends_with("/retained/message");
        if request.starts_with("GET") && is_json && !needs_consensus && !lacks_input {
            endpoint.done(&format!("{request}?{}", least_query(operation)), json!(null));
        }
    }

    endpoint.done("PUT /realms/a/grants", grant);
    for switch in [
        "security_enabled",
        "users/ann/enabled",
        "users/ann/aliases/annie",
        "users/ann/groups/top",
        "groups/staff/groups/top",
    ] {
        endpoint.done(&format!("PUT /realms/a/{switch}"), json!(null));
        endpoint.done(&format!("DELETE /realms/a/{switch}"), json!(null));
    }
    for part in [
        "/decisions",
        "/sources?username=all&cidr=::1/128",
        "/users/ann/tickets",
        "/users/ann",
        "/groups/staff",
        "",
    ] {
        endpoint.done(&format!("DELETE /realms/a{part}"), json!(null));
    }
    for request in [
        &format!("DELETE /realms/realm1/sessions?session={session}"),
        "DELETE /tokens/ci",
        "POST /restart/data",
    ] {
        endpoint.done(request, json!(null));
    }
}

#[test]
fn every_error_has_a_code_and_a_message() {
    let node = Node::start();
    let endpoint = Endpoint::of(&node);
    for (request, body, status, code) in [
        ("GET /nothing", "", 404, "not_found"),
        ("GET /realms/none", "", 404, "not_found"),
        ("GET /realms/realm1/users/nobody", "", 404, "not_found"),
        ("PATCH /tokens", "", 405, "method_not_allowed"),
        ("POST /ready", "", 405, "method_not_allowed"),
        ("GET /realms/%ff/users", "", 400, "invalid_argument"),
        ("GET /realms?limit=many", "", 400, "invalid_argument"),
        ("POST /realms/realm1/users", "{", 400, "invalid_argument"),
        ("PUT /realms/a", "{", 400, "invalid_argument"),
        ("POST /call", &" ".repeat(65_537), 413, "payload_size_exceeded"),
        ("POST /cluster/leave", "", 409, "conflict"),
    ] {
        let (found, error) = endpoint.ask(request, body.into());
        assert_eq!((found, error["code"].as_str()), (status, Some(code)), "{request}");
        assert!(error["message"] == error["error"] && error["message"] != "", "{error}");
    }
}

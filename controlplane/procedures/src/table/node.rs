//! Sessions, tokens, webhooks, backups, the consensus core and the lists of the console.

use crate::arguments::{Field, Procedure};
use crate::declaration::Access::{Operator, Read, ReadAll, Write};
use crate::declaration::Section::{Administrators, Backups, Cluster, Console, Sessions, Webhooks};
use crate::declaration::{Declaration, Service, procedure};
use crate::kinds::Search;
use crate::listing::Paging::{Bare, More, Rows};
use crate::page::{IdPage, Page, RowPage};
use serde_json::Value;

arguments! {
    SessionFilter {
        user: Option<String> = "Only sessions of this user",
        address: Option<String> = "Only sessions from this address or network",
    }
}

arguments! {
    StoredSession {
        #[positional] client_id: String,
        user: Option<String> = "Needed if several users have this client id; empty for anonymous clients",
    }
}

arguments! {
    RoutePage { page: IdPage, search: Option<Search> = "A part of the URI, in any case" }
}

arguments! {
    FailedEvents {
        id: Option<u64> = "Only the event with this id",
        since: Option<String> = "Only events from this time on (RFC 3339)",
        until: Option<String> = "Only events up to this time (RFC 3339)",
        status: Option<u64> = "Only events whose last attempt got this status",
        after: Option<u64> = "Only events after this id",
    }
}

arguments! {
    RouteSearch {
        page: RowPage,
        realm: Option<String> = "The realm to search",
        session: Option<u64> = "Only those of this session",
    }
}

procedures! {
    NodeProcedure in Node;

    Ping() = procedure("ping", Read).answers("string");
    ClusterMembers() = procedure("cluster.members", ReadAll).answers("[{id: string, state: string}]");
    ConsensusTransfer() { node: Option<String> as "string|null" }
        = procedure("consensus.transfer", Operator).answers("Consensus")
        .route(Cluster, "POST /consensus/transfer", "Change the leader");
    ConsensusRemove(node: String) = procedure("consensus.remove", Operator).answers("Consensus")
        .route(Cluster, "DELETE /consensus/members/{node}", "Remove a voter or standby");
    ConsensusRecover() { #[required] accept_data_loss: Option<bool> }
        = procedure("consensus.recover", Operator).answers("Consensus")
        .route(Cluster, "POST /consensus/recover", "Recover from a lost majority");

    SessionList() { page: IdPage, filter: SessionFilter } = procedure("session.list", Read)
        .lists(More("sessions"), "{sessions: [Session], more: boolean, partial: boolean, after: integer}")
        .route(Sessions, "GET /realms/{realm}/sessions", "List sessions");
    SessionGet(session: Value as "integer") = procedure("session.get", Read).answers("Session")
        .route(Sessions, "GET /realms/{realm}/sessions/{session}", "Show a session");
    SessionTrace(session: Value as "integer") { seconds: Option<u64> }
        = procedure("session.trace", Write).answers("{left_ms: integer, total: integer}")
        .route(Sessions, "POST /realms/{realm}/sessions/{session}/trace", "Trace a session");
    SessionKill() {
        session: Option<u64> = "Only this session; give one of session, user and address",
        filter: SessionFilter,
        reason: Option<String> = "A URI for the clients",
        message: Option<String> = "A text for the clients",
    } = procedure("session.kill", Write).answers("{ended: integer}")
        .route(Sessions, "DELETE /realms/{realm}/sessions", "End sessions");
    RegistrationList() { routes: RoutePage } = procedure("registration.list", Read)
        .lists(
            More("registrations"),
            "{registrations: [Registration], more: boolean, partial: boolean, after: integer}",
        )
        .route(Sessions, "GET /realms/{realm}/registrations", "List registrations");
    SubscriptionList() { routes: RoutePage } = procedure("subscription.list", Read)
        .lists(
            More("subscriptions"),
            "{subscriptions: [Subscription], more: boolean, partial: boolean, after: integer}",
        )
        .route(Sessions, "GET /realms/{realm}/subscriptions", "List subscriptions");
    MqttSessionList() { page: Page, user: Option<String> = "Only sessions of this user" }
        = procedure("mqtt_session.list", Read).lists(Bare, "[MqttSession]")
        .route(Sessions, "GET /realms/{realm}/mqtt_sessions", "List stored MQTT sessions");
    MqttSessionGet() { session: StoredSession } = procedure("mqtt_session.get", Read).answers("MqttSession")
        .route(Sessions, "GET /realms/{realm}/mqtt_sessions/{client_id}", "Show a stored MQTT session");
    MqttSessionDelete() { session: StoredSession } = procedure("mqtt_session.delete", Write)
        .route(Sessions, "DELETE /realms/{realm}/mqtt_sessions/{client_id}", "Delete a stored MQTT session");

    ConsoleRealms() { page: RowPage } = procedure("console.realms.list", Read).lists(Rows, ROWS)
        .route(Console, "GET /console/realms", "Search realms");
    ConsoleRefusals() { page: RowPage } = procedure("console.refusals.list", ReadAll).lists(Rows, ROWS)
        .route(Console, "GET /console/refusals", "Search refused clients");
    ConsoleSessions() {
        page: RowPage,
        realm: Option<String> = "The realm to search",
        registration: Option<u64> = "Only the callees of this registration",
        subscription: Option<u64> = "Only the subscribers of this subscription",
    } = procedure("console.sessions.list", Read).lists(Rows, ROWS)
        .route(Console, "GET /console/sessions", "Search sessions");
    ConsoleTrace(session: Value as "integer") {
        realm: Option<String> = "The realm of the session",
        after: Option<String> = "`next` of the page before",
        limit: Option<u64> = "Most rows, up to 50",
    } = procedure("console.trace.list", Read)
        .lists(Rows, "{trace: object|null, rows: [object], next: string|null, partial: boolean}")
        .route(Console, "GET /console/sessions/{session}/trace", "Read the trace of a session");
    ConsoleRegistrations() { routes: RouteSearch }
        = procedure("console.registrations.list", Read).lists(Rows, ROWS)
        .route(Console, "GET /console/registrations", "Search registrations");
    ConsoleSubscriptions() { routes: RouteSearch }
        = procedure("console.subscriptions.list", Read).lists(Rows, ROWS)
        .route(Console, "GET /console/subscriptions", "Search subscriptions");

    TokenList() { page: Page } = procedure("token.list", Operator)
        .lists(Bare, "[{name: string, role: Role, realm: string|null, expires: string|null,
            enabled: boolean}]")
        .route(Administrators, "GET /tokens", "List tokens");
    /// `expires_in`: seconds.
    TokenCreate() {
        name: String, role: Option<String> as "Role", realm: Option<String>, expires_in: Option<u64>,
    } = procedure("token.create", Operator)
        .answers("{name: string, role: Role, realm: string|null, expires: string|null, token: string}")
        .route(Administrators, "POST /tokens", "Create a token");
    TokenRevoke(name: String) = procedure("token.revoke", Operator)
        .route(Administrators, "DELETE /tokens/{name}", "Revoke a token");

    WebhookList() = procedure("webhook.list", Read)
        .lists(More("webhooks"), "{webhooks: [{name: string, realm: string, topic: string, target: string,
            state: 'sending'|'standby'|'connecting', queued: integer, delivered: integer, failed: integer,
            dropped: integer}]}")
        .route(Webhooks, "GET /webhooks", "List webhooks");
    WebhookFailed(name: String) {
        events: FailedEvents, limit: Option<u64> = "Events per page: 100 by default, at most 1000",
    } = procedure("webhook.failed.list", Read)
        .lists(More("failed"), "{failed: [{id: integer, message_id: string, time: string, topic: string,
            status: integer|null, error: string, attempts: [{time: string, status: integer|null,
            answer: string}]}], more: boolean, after: integer|null}")
        .route(Webhooks, "GET /webhooks/{name}/failed", "List failed events");
    WebhookResend(name: String) { events: FailedEvents }
        = procedure("webhook.resend", Write).answers("{queued: integer}")
        .route(Webhooks, "POST /webhooks/{name}/resend", "Resend failed events");

    BackupList() { page: Page } = procedure("backup.list", Operator).lists(Bare, "[Backup]")
        .route(Backups, "GET /backups", "List backups");
    BackupCreate() = procedure("backup.create", Operator).answers("Backup")
        .route(Backups, "POST /backups", "Create a backup");
}

const ROWS: &str = "{rows: [object], next: string|null, partial: boolean, checked?: integer}";

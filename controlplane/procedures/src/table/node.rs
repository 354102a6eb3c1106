//! Sessions, tokens, webhooks, backups, the consensus core, partitions and the lists of the console.

use crate::arguments::{Field, Procedure};
use crate::declaration::Access::{Operator, Read, ReadAll, ReadPrivate, Write};
use crate::declaration::Audit::{First, Names, TokenName};
use crate::declaration::Section::{Administrators, Backups, Cluster, Console, Sessions, Webhooks};
use crate::declaration::{Declaration, Section, Service, procedure};
use crate::kinds::{KeyLimit, Search};
use crate::page::{IdPage, Page, RowPage};
use crate::types::{self, *};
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
    Topics {
        topic: Option<String> = "An MQTT topic or filter",
        uri: Option<String> = "A URI or pattern, in place of `topic`",
        r#match: Option<String> = "How `uri` matches: exact, prefix or wildcard",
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
        sort: Option<String> = "`uri`, or `holders` for the 200 with the most",
        descending: Option<bool> = "The last URI first",
    }
}

procedures! {
    NodeProcedure in Node;

    Ping() -> &'static str = procedure("ping", Read);
    ClusterMembers() -> Vec<Member> = procedure("cluster.members", ReadAll);
    ClusterRebalance() {
        rate: Option<u64> = "Sessions to end each second: 100 by default; 0 only counts them",
        keep: Option<u64> = "No node is left with fewer sessions; pass `keep` of the first step",
        pool: Option<String> = "One of `pools`; by default the nodes without a tag that a realm is bound to",
    } -> Rebalancing = procedure("cluster.rebalance", Operator(First(0)))
        .route(Cluster, "POST /cluster/rebalance", "Move clients from full nodes, for one step");
    ConsensusTransfer() { node: Option<String> as Option<String> } -> Consensus
        = procedure("consensus.transfer", Operator(First(0)))
        .route(Cluster, "POST /consensus/transfer", "Change the leader");
    ConsensusRemove(node: String) -> Consensus = procedure("consensus.remove", Operator(First(0)))
        .route(Cluster, "DELETE /consensus/members/{node}", "Remove a voter or standby");
    ConsensusRecover() { #[required] accept_data_loss: Option<bool> } -> Consensus
        = procedure("consensus.recover", Operator(First(0)))
        .route(Cluster, "POST /consensus/recover", "Recover from a lost majority");

    PartitionList() -> Partitions = procedure("partition.list", ReadAll)
        .route(Cluster, "GET /partitions", "List partitions");
    PartitionMove(partition: String) { from: String, to: String } -> Partitions
        = procedure("partition.move", Operator(First(1)))
        .route(Cluster, "POST /partitions/{partition}/move", "Move a replica");
    PartitionPause() -> Partitions = procedure("partition.pause", Operator(First(0)))
        .route(Cluster, "POST /partitions/pause", "Pause the balancer");
    PartitionResume() -> Partitions = procedure("partition.resume", Operator(First(0)))
        .route(Cluster, "POST /partitions/resume", "Resume the balancer");
    PartitionRecover() { #[required] accept_data_loss: Option<bool> } -> Partitions
        = procedure("partition.recover", Operator(First(0)))
        .route(Cluster, "POST /partitions/recover", "Recover partitions that have lost their majority");

    SessionList() { page: IdPage, filter: SessionFilter } -> types::Sessions
        = procedure("session.list", Read)
        .route(Sessions, "GET /realms/{realm}/sessions", "List sessions");
    SessionGet(session: Value as u64) -> Raw<Session> = procedure("session.get", Read)
        .route(Sessions, "GET /realms/{realm}/sessions/{session}", "Show a session");
    SessionTrace(session: Value as u64) { seconds: Option<u64> } -> Raw<Trace>
        = procedure("session.trace", Write(Names))
        .route(Sessions, "POST /realms/{realm}/sessions/{session}/trace", "Trace a session");
    SessionKill() {
        session: Option<u64> = "Only this session; give one of session, user and address",
        filter: SessionFilter,
        reason: Option<String> = "A URI for the clients",
        message: Option<String> = "A text for the clients",
    } -> Ended = procedure("session.kill", Write(Names))
        .route(Sessions, "DELETE /realms/{realm}/sessions", "End sessions");
    RegistrationList() { routes: RoutePage } -> Registrations = procedure("registration.list", Read)
        .route(Sessions, "GET /realms/{realm}/registrations", "List registrations");
    SubscriptionList() { routes: RoutePage } -> Subscriptions = procedure("subscription.list", Read)
        .route(Sessions, "GET /realms/{realm}/subscriptions", "List subscriptions");
    MqttSessionList() { page: Page, user: Option<String> = "Only sessions of this user" } -> Vec<MqttSession>
        = procedure("mqtt_session.list", Read)
        .route(Sessions, "GET /realms/{realm}/mqtt_sessions", "List stored MQTT sessions");
    MqttSessionGet() { session: StoredSession } -> MqttSession = procedure("mqtt_session.get", Read)
        .route(Sessions, "GET /realms/{realm}/mqtt_sessions/{client_id}", "Show a stored MQTT session");
    MqttSessionDelete() { session: StoredSession } = procedure("mqtt_session.delete", Write(Names))
        .route(Sessions, "DELETE /realms/{realm}/mqtt_sessions/{client_id}", "Delete a stored MQTT session");

    MqttQueueList() {
        session: StoredSession,
        after: Option<u64> = "The last position of the previous page",
        limit: Option<KeyLimit> = "Messages per page: 100 by default, at most 1000",
    } -> Items<Message, u64> = procedure("mqtt_session.queue.list", Read)
        .route(Section::Messages, "GET /realms/{realm}/mqtt_sessions/{client_id}/queue", "List a queue");
    RetainedList() {
        topics: Topics,
        search: Option<Search> = "A part of the topic, in any case",
        after: Option<String> = "`next` of the page before",
        limit: Option<KeyLimit> = "Messages per page: 100 by default, at most 1000",
    } -> Rows<Message> = procedure("retained.list", Read)
        .route(Section::Messages, "GET /realms/{realm}/retained", "List retained messages");
    RetainedGet() { topics: Topics } -> Message = procedure("retained.get", Read)
        .route(Section::Messages, "GET /realms/{realm}/retained/message", "Show a retained message");
    RetainedDelete() { topics: Topics, after: Option<String> = "`next` of the answer before" }
        -> RetainedRemoved = procedure("retained.delete", Write(Names))
        .route(Section::Messages, "DELETE /realms/{realm}/retained", "Remove retained messages");

    ConsoleRealms() { page: RowPage } -> Rows<RealmRow> = procedure("console.realms.list", Read)
        .route(Console, "GET /console/realms", "Search realms");
    ConsoleRefusals() { page: RowPage } -> Rows = procedure("console.refusals.list", ReadAll)
        .route(Console, "GET /console/refusals", "Search refused clients");
    ConsoleFlapping() { page: RowPage, realm: Option<String> = "Only those of this realm" } -> Rows
        = procedure("console.flapping.list", Read)
        .route(Console, "GET /console/flapping", "Search flapping clients");
    ConsoleSessions() {
        page: RowPage,
        realm: Option<String> = "The realm to search",
        registration: Option<u64> = "Only the callees of this registration",
        subscription: Option<u64> = "Only the subscribers of this subscription",
        sort: Option<String> = "A key of the rows, or `client_id` or `peer`; by default `session`",
        descending: Option<bool> = "The last or highest first",
    } -> Rows = procedure("console.sessions.list", Read)
        .route(Console, "GET /console/sessions", "Search sessions");
    ConsoleTrace(session: Value as u64) {
        realm: Option<String> = "The realm of the session",
        after: Option<String> = "`next` of the page before",
        limit: Option<u64> = "Most rows, up to 50",
    } -> TracePage = procedure("console.trace.list", Read)
        .route(Console, "GET /console/sessions/{session}/trace", "Read the trace of a session");
    ConsoleRegistrations() { routes: RouteSearch } -> RouteRows
        = procedure("console.registrations.list", Read)
        .route(Console, "GET /console/registrations", "Search registrations");
    ConsoleSubscriptions() { routes: RouteSearch } -> RouteRows
        = procedure("console.subscriptions.list", Read)
        .route(Console, "GET /console/subscriptions", "Search subscriptions");
    ConsoleTraffic() {
        page: RowPage,
        by: Option<String> = "`realm`, `session`, `topic` or `procedure`",
        realm: Option<String> = "The realm; without it, `by=realm` lists all realms",
        sort: Option<String> = "`rate`, `bytes_rate`, `sent_bytes_rate`, `error_rate` or `latency_us`",
    } -> TrafficPage = procedure("console.traffic.list", Read)
        .route(Console, "GET /console/traffic", "Sample traffic");
    ConsoleTopics() {
        page: RowPage,
        realm: Option<String> = "The realm of the topics",
        under: Option<String> = "The `uri` of the row whose children are wanted",
    } -> TopicPage = procedure("console.topics.list", Read)
        .route(Console, "GET /console/topics", "List live topics");
    TopicValues() { seconds: Option<u64> = "For how long: 600 at most and by default; 0 ends it" }
        -> ValuesShown = procedure("topic.show_values", Write(Names))
        .route(Console, "POST /realms/{realm}/topics/values", "Show the payloads of live topics");

    TokenList() { page: Page } -> Vec<Token> = procedure("token.list", ReadPrivate)
        .route(Administrators, "GET /tokens", "List tokens");
    /// `expires_in`: seconds.
    TokenCreate() {
        name: String, role: Option<String> as Role, realm: Option<String>, expires_in: Option<u64>,
    } -> NewToken = procedure("token.create", Operator(Names))
        .route(Administrators, "POST /tokens", "Create a token");
    TokenRevoke(name: String) = procedure("token.revoke", Operator(TokenName))
        .route(Administrators, "DELETE /tokens/{name}", "Revoke a token");

    WebhookList() -> Raw<types::Webhooks> = procedure("webhook.list", Read)
        .route(Webhooks, "GET /webhooks", "List webhooks");
    WebhookFailed(name: String) {
        events: FailedEvents, limit: Option<u64> = "Events per page: 100 by default, at most 1000",
    } -> Raw<FailedPage> = procedure("webhook.failed.list", Read)
        .route(Webhooks, "GET /webhooks/{name}/failed", "List failed events");
    WebhookResend(name: String) { events: FailedEvents } -> Raw<Queued>
        = procedure("webhook.resend", Write(First(0)))
        .route(Webhooks, "POST /webhooks/{name}/resend", "Resend failed events");

    BackupList() { page: Page } -> Vec<Backup> = procedure("backup.list", ReadPrivate)
        .route(Backups, "GET /backups", "List backups");
    BackupCreate() -> Backup = procedure("backup.create", Operator(Names))
        .route(Backups, "POST /backups", "Create a backup");
}

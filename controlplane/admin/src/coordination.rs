//! Names, locks, groups of sessions and stores, for administrators. The procedures take the realm, then
//! their subject if they have one, and all else by keyword.

use crate::orders::{Given, Orders, invalid};
use crate::route::{Passed, Route};
use base::uri::wamp;
use coordination::Call;
use model::coordination::Procedure;
use model::security::order::{Order, Reply};

pub(super) async fn perform(orders: &Orders, procedure: &Procedure, order: Order) -> Result<Reply, Reply> {
    let has_subject = matches!(procedure.subjects, ["name" | "key" | "group"]);
    let Given { realm, args, kwargs, .. } = Given::read(order, has_subject.into())?;
    if procedure.is_stream() || procedure.writes && procedure.service() == "group" {
        return Err(invalid(format!("call {} by WAMP or through the API gateway", procedure.name)));
    }
    let name = realm.clone();
    if orders.handle.view(move |view| view.node.catalog().get(&name).is_none()).await == Some(true) {
        return Err(Reply::failed(wamp::NO_SUCH_REALM, "there is no such realm"));
    }
    let procedure = procedure.name.to_owned();
    Ok(orders.front.call(Call { realm, session: None, is_operator: true, procedure, args, kwargs }).await)
}

pub(super) fn stores() -> Vec<Route> {
    vec![
        in_store(listing(reading("GET /realms/{realm}/kv", "kv.list", "List keys")))
            .answers("{items: [KeyValue], next: string|null, revision?: integer}"),
        in_store(reading("GET /realms/{realm}/kv/{key}", "kv.get", "Show a key")).answers("KeyValue"),
        route("PUT /realms/{realm}/kv/{key}", "kv.put", "Set a key")
            .takes(
                "{value: any, store?: string, namespace?: string, ttl_ms?: integer, if_version?: integer, \
                 if_value?: any, lock?: Fence, durable?: boolean}",
            )
            .answers(REVISION),
        in_store(route("DELETE /realms/{realm}/kv/{key}", "kv.delete", "Delete a key"))
            .query("if_version", "integer", "Only if the key has this version")
            .answers("{deleted: boolean, revision?: integer}"),
        route("POST /realms/{realm}/kv/{key}/refresh", "kv.refresh", "Restart the time to live of a key")
            .takes("{namespace?: string, ttl_ms?: integer, lock?: Fence}")
            .answers(REVISION),
        route("POST /realms/{realm}/kv", "kv.transact", "Change several keys at once")
            .takes(
                "{steps: [{op: 'put'|'delete'|'check'|'refresh', key: string, value?: any, ttl_ms?: integer, \
                 if_version?: integer, if_value?: any}], namespace?: string, lock?: Fence}",
            )
            .answers(REVISION),
    ]
}

pub(super) fn locks() -> Vec<Route> {
    vec![
        listing(reading("GET /realms/{realm}/locks", "lock.list", "List locks"))
            .answers("{items: [Lock], next: string|null, revision: integer}"),
        reading("GET /realms/{realm}/locks/{name}", "lock.get", "Show a lock").answers("Lock"),
        route("POST /realms/{realm}/locks/{name}", "lock.acquire", "Acquire a lock")
            .takes("{ttl_ms: integer, wait_ms?: integer, label?: string}")
            .answers("{acquired: boolean, token?: integer, owner?: LockOwner|null}"),
        route("POST /realms/{realm}/locks/{name}/refresh", "lock.refresh", "Keep a lock for longer")
            .takes("{token: integer, ttl_ms?: integer}")
            .answers("{token: integer, ttl_ms: integer|null}"),
        route("DELETE /realms/{realm}/locks/{name}", "lock.release", "Release a lock")
            .query("token", "integer", "The holder's token")
            .query("force", "boolean", "Take it from any holder")
            .answers(RELEASED),
    ]
}

pub(super) fn names() -> Vec<Route> {
    let scoped = |route: Route| route.query("scope", "string", "local, eventual, consistent or strong");
    vec![
        scoped(listing(reading("GET /realms/{realm}/names", "name.list", "List names")))
            .answers("{items: [Binding], next: string|null}"),
        scoped(reading("GET /realms/{realm}/names/{name}", "name.lookup", "Look up a name"))
            .answers("Binding"),
        route("POST /realms/{realm}/names/{name}", "name.register", "Register a name")
            .takes("{scope: string, ttl_ms: integer, token?: integer, timeout_ms?: integer}")
            .answers("Binding"),
        scoped(route("DELETE /realms/{realm}/names/{name}", "name.unregister", "Give up a name"))
            .query("token", "integer", "The owner's token")
            .answers(RELEASED),
        route("DELETE /realms/{realm}/names/{name}/owner", "name.free", "Take a name from its owner")
            .answers(RELEASED),
    ]
}

pub(super) fn groups() -> Vec<Route> {
    let local = |route: Route| route.query("local", "boolean", "Only members on this node");
    vec![
        local(listing(route("GET /realms/{realm}/session_groups", "group.which", "List groups of sessions")))
            .answers("{items: [{group: string, members: integer}], next: string|null}"),
        local(route("GET /realms/{realm}/session_groups/{name}", "group.members", "List a group's sessions"))
            .query("after", "integer", "The last session of the previous page")
            .query("limit", "integer", "Most entries in the answer")
            .answers("{items: [{session: integer, node: string, joins: integer}], next: integer|null}"),
    ]
}

fn route(request: &'static str, procedure: &'static str, summary: &'static str) -> Route {
    Route::calls(request, procedure, Passed::Keywords, summary)
}

fn reading(request: &'static str, procedure: &'static str, summary: &'static str) -> Route {
    route(request, procedure, summary).query("consistency", "string", "linearizable or local")
}

fn listing(route: Route) -> Route {
    route
        .query("prefix", "string", "Only entries that begin like this")
        .query("after", "string", "The last entry of the previous page")
        .query("limit", "integer", "Most entries in the answer")
}

fn in_store(route: Route) -> Route {
    route.query("store", "string", "raft or crdt").query("namespace", "string", "A separate set of keys")
}

const REVISION: &str = "{revision: integer}";
const RELEASED: &str = "{released: boolean}";

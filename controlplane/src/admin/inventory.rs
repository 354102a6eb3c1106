//! Lists the registrations and subscriptions of a realm, and the nodes of the cluster.

use crate::admin::orders::{Given, unknown};
use crate::admin::sessions::ask_router;
use crate::io::driver::Handle;
use common::security::order::{Order, Reply};
use common::uri::wamp;
use serde_json::{Value, json};
use uuid::Uuid;

pub async fn perform(handle: &Handle, order: Order) -> Result<Value, Reply> {
    match order.procedure.as_str() {
        "registration.list" => routes(handle, &Given::read(order, 0)?, "registration", "callees").await,
        "subscription.list" => routes(handle, &Given::read(order, 0)?, "subscription", "subscribers").await,
        "cluster.members" => members(handle, &Given::read(order, 0)?).await,
        other => Err(unknown(other)),
    }
}

/// Keywords: `limit` and `after` (an id).
async fn routes(handle: &Handle, given: &Given, kind: &str, peers: &str) -> Result<Value, Reply> {
    let ask = |name: &str, args, kwargs| {
        ask_router(handle, &given.realm, format!("wamp.{kind}.{name}"), args, kwargs)
    };
    let limit = given.named_number("limit")?.unwrap_or(PAGE_MAX).clamp(1, PAGE_MAX);
    let after = given.named_number("after")?.unwrap_or(0);
    let page = ask("list", json!([]), json!({ "limit": limit, "after": after })).await?;
    let lists = ["exact", "prefix", "wildcard"].map(|policy| page["value"][policy].as_array());
    let mut ids: Vec<_> = lists.into_iter().flatten().flatten().filter_map(Value::as_u64).collect();
    ids.sort_unstable();
    let mut found = Vec::with_capacity(ids.len());
    for id in &ids {
        let sessions = ask(&format!("list_{peers}"), json!([id]), json!({ "limit": PEERS_MAX }));
        match tokio::try_join!(ask("get", json!([id]), json!({})), sessions) {
            Ok((route, sessions)) => {
                let (uri, policy) = (&route["value"]["uri"], &route["value"]["match"]);
                found.push(json!({ "id": id, "uri": uri, "match": policy, peers: sessions["value"] }));
            }
            // It has ended since.
            Err(Reply::Failed { uri, .. }) if uri != wamp::UNAVAILABLE => {}
            Err(failed) => return Err(failed),
        }
    }
    let (list, after) = (format!("{kind}s"), ids.last().unwrap_or(&after));
    Ok(json!({ list: found, "more": page["more"], "partial": page["partial"], "after": after }))
}

/// This node comes first.
async fn members(handle: &Handle, given: &Given) -> Result<Value, Reply> {
    if !given.asker.is_operator {
        return Err(Reply::failed(wamp::NOT_AUTHORIZED, "this is for administrators of all realms"));
    }
    let members = handle.view(|view| {
        let own = (Uuid::from_bytes(view.store.actor().node), "alive");
        let others =
            view.cluster().members.into_iter().map(|row| (row.member.identity.node, row.member.state.name()));
        [own]
            .into_iter()
            .chain(others)
            .map(|(id, state)| json!({ "id": id.to_string(), "state": state }))
            .collect()
    });
    members.await.ok_or_else(|| Reply::failed(wamp::UNAVAILABLE, "the control plane is stopping"))
}

/// Registrations or subscriptions in one answer.
const PAGE_MAX: u64 = 100;
/// Sessions that are shown of each.
const PEERS_MAX: u64 = 1_000;

//! Lists the registrations and subscriptions of a realm, and the nodes of the cluster.

use crate::sessions::ask_router;
use base::uri::wamp;
use drivers::io::driver::Handle;
use model::security::order::Reply;
use procedures::table::RoutePage;
use procedures::{Call, Listing};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use uuid::Uuid;

/// The meta API's names for a kind of route and for its sessions.
pub const CALLS: [&str; 2] = ["registration", "callees"];
pub const TOPICS: [&str; 2] = ["subscription", "subscribers"];

pub async fn list(
    handle: &Handle,
    call: &Call,
    it: RoutePage,
    [kind, peers]: [&str; 2],
) -> Result<Listing, Reply> {
    let ask = |name: &str, args, kwargs| {
        let (handle, realm, procedure) = (handle.clone(), call.realm.clone(), format!("wamp.{kind}.{name}"));
        async move { ask_router(&handle, &realm, procedure, args, kwargs).await }
    };
    let ((limit, mut after), search) = (it.page.within(PAGE_MAX), it.search.unwrap_or_default());
    let scanned = if search.is_empty() { limit } else { SEARCHED_MAX };
    let page = ask("list", json!([]), json!({ "limit": scanned, "after": after })).await?;
    let lists = ["exact", "prefix", "wildcard"].map(|policy| page["value"][policy].as_array());
    let mut ids: Vec<_> = lists.into_iter().flatten().flatten().filter_map(Value::as_u64).collect();
    ids.sort_unstable();
    let (mut found, started) = (Vec::new(), Instant::now());
    // Questions go out together, so that a silent node delays a batch only once.
    for batch in ids.chunks(BATCH) {
        let describe = |&id: &u64| {
            let (route, search) = (ask("get", json!([id]), json!({})), search.clone());
            let sessions = ask(&format!("list_{peers}"), json!([id]), json!({ "limit": PEERS_MAX }));
            async move { (id, describe(route, sessions, &search).await) }
        };
        let mut described = batch.iter().map(describe).collect::<JoinSet<_>>().join_all().await;
        described.sort_unstable_by_key(|(id, _)| *id);
        for (id, route) in described {
            match route {
                _ if found.len() as u64 == limit => break,
                Ok(Some((route, sessions))) => {
                    found.push(
                        json!({ "id": id, "uri": route["uri"], "match": route["match"], peers: sessions }),
                    );
                }
                Ok(None) => {}
                // It has ended since.
                Err(Reply::Failed { uri, .. }) if uri != wamp::UNAVAILABLE => {}
                Err(failed) => return Err(failed),
            }
            after = id;
        }
        if found.len() as u64 == limit || started.elapsed() > SEARCH_TIME {
            break;
        }
    }
    let more = page["more"] == true || ids.last().is_some_and(|last| *last > after);
    Ok(Listing { rows: found, after: after.into(), more, partial: page["partial"] == true })
}

/// A route and its sessions, which are asked for only if its URI contains `search`.
async fn describe(
    route: impl Future<Output = Result<Value, Reply>>,
    sessions: impl Future<Output = Result<Value, Reply>>,
    search: &str,
) -> Result<Option<(Value, Value)>, Reply> {
    let route = route.await?["value"].take();
    if !route["uri"].as_str().is_some_and(|uri| uri.to_lowercase().contains(search)) {
        return Ok(None);
    }
    Ok(Some((route, sessions.await?["value"].take())))
}

/// This node comes first.
pub async fn members(handle: &Handle) -> Result<Value, Reply> {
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
/// Routes that one search looks at, and for how long. The caller continues with `after`.
const SEARCHED_MAX: u64 = 10_000;
const SEARCH_TIME: Duration = Duration::from_secs(5);
/// Routes that are looked at together.
const BATCH: usize = 25;

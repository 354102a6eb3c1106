//! Lists the registrations and subscriptions of a realm.

use crate::sessions::ask_router;
use base::uri::wamp;
use drivers::io::driver::Handle;
use model::security::order::Reply;
use procedures::table::RoutePage;
use procedures::types::{Cursor, Registration, Registrations, RouteDetails, Subscription, Subscriptions};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

pub async fn calls(handle: &Handle, realm: &str, it: RoutePage) -> Result<Registrations, Reply> {
    let (found, cursor) = list(handle, realm, it, ["registration", "callees"]).await?;
    let rows = found.into_iter().map(|(route, callees)| Registration { route, callees });
    Ok(Registrations { registrations: rows.collect(), cursor })
}

pub async fn topics(handle: &Handle, realm: &str, it: RoutePage) -> Result<Subscriptions, Reply> {
    let (found, cursor) = list(handle, realm, it, ["subscription", "subscribers"]).await?;
    let rows = found.into_iter().map(|(route, subscribers)| Subscription { route, subscribers });
    Ok(Subscriptions { subscriptions: rows.collect(), cursor })
}

/// `kind` and `peers`: the meta API's names for the routes and for their sessions.
async fn list(
    handle: &Handle,
    realm: &str,
    it: RoutePage,
    [kind, peers]: [&str; 2],
) -> Result<(Vec<(RouteDetails, Vec<u64>)>, Cursor), Reply> {
    let ask = |name: &str, args, kwargs| {
        let (handle, realm, procedure) = (handle.clone(), realm.to_owned(), format!("wamp.{kind}.{name}"));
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
                Ok(route) => found.extend(route),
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
    Ok((found, Cursor { more, partial: page["partial"] == true, after }))
}

/// A route and its sessions, which are asked for only if its URI contains `search`.
async fn describe(
    route: impl Future<Output = Result<Value, Reply>>,
    sessions: impl Future<Output = Result<Value, Reply>>,
    search: &str,
) -> Result<Option<(RouteDetails, Vec<u64>)>, Reply> {
    let route = serde_json::from_value::<RouteDetails>(route.await?["value"].take()).ok();
    let Some(route) = route.filter(|route| route.uri.to_lowercase().contains(search)) else {
        return Ok(None);
    };
    Ok(Some((route, serde_json::from_value(sessions.await?["value"].take()).unwrap_or_default())))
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

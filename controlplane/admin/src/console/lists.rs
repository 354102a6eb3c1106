//! The lists of the console. Each covers the whole cluster and answers with one page: `rows`, the cursor
//! `next` if there are more, and `partial` if a node has not answered. `checked` counts the items searched.

use crate::console::trace;
use crate::orders::{Given, unknown};
use crate::sessions::ask_router;
use base::uri::wamp;
use drivers::io::driver::{Handle, View};
use model::security::order::{ADMIN_REALM, Order, Reply};
use serde_json::{Map, Value, json};
use tokio::task::JoinSet;

pub async fn perform(handle: &Handle, order: Order) -> Result<Value, Reply> {
    let procedure = order.procedure.clone();
    if procedure == "console.trace.list" {
        return trace::read(handle, Given::read(order, 1)?).await;
    }
    let given = Given::read(order, 0)?;
    match procedure.strip_prefix("console.").and_then(|name| name.strip_suffix(".list")) {
        Some("realms") => realms(handle, &given).await,
        Some("refusals") if !given.asker.is_operator => {
            Err(Reply::failed(wamp::NOT_AUTHORIZED, "this is for administrators of all realms"))
        }
        Some("subscriptions") => subscriptions(handle, given).await,
        Some(subject @ ("sessions" | "registrations" | "refusals")) => survey(handle, &given, subject).await,
        _ => Err(unknown(&procedure)),
    }
}

/// A search that finds no URI is tried again as an MQTT topic or filter.
async fn subscriptions(handle: &Handle, mut given: Given) -> Result<Value, Reply> {
    let page = survey(handle, &given, "subscriptions").await?;
    let search = given.named_text("search")?.unwrap_or_default();
    if page["rows"][0].is_object() || !search.contains(['/', '+']) {
        return Ok(page);
    }
    let realm = given.named_text("realm")?.unwrap_or(&given.realm).to_owned();
    let filter = search.trim_end_matches('/').to_owned();
    let pattern = handle.view(move |view| {
        let space = view.node.catalog().get(&realm)?.config.rules.mqtt();
        space.pattern(&filter, &mut String::new()).ok().map(|(_, pattern)| pattern.to_owned())
    });
    let Some(pattern) = pattern.await.flatten() else { return Ok(page) };
    given.kwargs.insert("search".to_owned(), pattern.into());
    survey(handle, &given, "subscriptions").await
}

pub(super) async fn survey(handle: &Handle, given: &Given, subject: &str) -> Result<Value, Reply> {
    // The realm is no part of the path: its name may have a slash, which proxies decode or refuse.
    let realm = given.named_text("realm")?.unwrap_or(&given.realm);
    if realm != given.asker.realm && !given.asker.is_operator {
        return Err(Reply::failed(wamp::NOT_AUTHORIZED, "you may administer your own realm only"));
    }
    let keys = ["search", "after", "limit", "session", "registration", "subscription", "seconds"];
    let terms: Map<_, _> =
        keys.into_iter().filter_map(|key| Some((key.to_owned(), given.named(key)?.clone()))).collect();
    let answer = match ask_router(handle, realm, format!("survey.{subject}"), json!([]), terms.into()).await {
        Err(Reply::Failed { uri, .. }) if uri == wamp::NO_SUCH_PROCEDURE => {
            return Err(Reply::failed(
                wamp::UNAVAILABLE,
                "the data plane is older than the console; restart it",
            ));
        }
        answer => answer?,
    };
    let (keys, rows): (Vec<_>, Vec<_>) = answer["value"]["rows"].as_object().into_iter().flatten().unzip();
    let checked = &answer["value"]["checked"];
    let next = keys.last().filter(|_| answer["more"] == true);
    Ok(json!({ "rows": rows, "next": next, "partial": answer["partial"], "checked": checked }))
}

/// Sessions are counted for the realms on the page only.
async fn realms(handle: &Handle, given: &Given) -> Result<Value, Reply> {
    let text = |key| given.named_text(key).map(|text| text.unwrap_or_default().to_owned());
    let (search, after, asker) = (text("search")?, text("after")?, given.asker.clone());
    let limit = given.named_number("limit")?.unwrap_or(REALMS_MAX).clamp(1, REALMS_MAX) as usize;
    let is_wanted = move |name: &str| {
        let is_shown =
            if asker.is_operator { name != ADMIN_REALM || name == search } else { name == asker.realm };
        is_shown && name > after.as_str() && name.contains(&search)
    };
    let rows = handle.view(move |view| first_realms(view, is_wanted, limit + 1)).await;
    let mut rows = rows.ok_or_else(|| Reply::failed(wamp::UNAVAILABLE, "the control plane is stopping"))?;
    let next = (rows.len() > limit).then(|| rows[limit - 1]["name"].clone());
    rows.truncate(limit);
    let mut counts = JoinSet::new();
    for (at, row) in rows.iter().enumerate() {
        let (handle, realm) = (handle.clone(), row["name"].as_str().unwrap_or_default().to_owned());
        counts.spawn(async move {
            (at, ask_router(&handle, &realm, "wamp.session.count".to_owned(), json!([]), json!({})).await)
        });
    }
    let mut partial = false;
    for (at, count) in counts.join_all().await {
        let count = count.unwrap_or_default();
        partial |= count["partial"] != false;
        rows[at]["sessions"] = count["value"].clone();
    }
    Ok(json!({ "rows": rows, "next": next, "partial": partial }))
}

fn first_realms(view: &View<'_>, is_wanted: impl Fn(&str) -> bool, count: usize) -> Vec<Value> {
    let mut found: Vec<_> =
        view.node.catalog().iter().filter(|entry| is_wanted(&entry.config.name)).collect();
    found.sort_unstable_by_key(|entry| &entry.config.name);
    let rows = found.into_iter().take(count).map(|entry| {
        let members = view.control_plane.security().directory().get(&entry.config.name);
        json!({
            "name": entry.config.name,
            "origin": entry.origin.name(),
            "anonymous": entry.config.anonymous.name(),
            "users": members.map_or(0, |members| members.users.len()),
        })
    });
    rows.collect()
}

const REALMS_MAX: u64 = 50;

//! The lists of the console. Each covers the whole cluster and answers with one page.

use crate::reply::Stopping;
use crate::sessions::ask_router;
use base::uri::wamp;
use drivers::io::driver::{Handle, View};
use model::security::order::{ADMIN_REALM, Asker, Reply};
use procedures::table::ConsoleSubscriptions;
use procedures::types::{RealmRow, Rows};
use procedures::{Call, Procedure, Request, RowPage};
use serde_json::{Value, json};
use tokio::task::JoinSet;

/// A search that finds no URI is tried again as an MQTT topic or filter.
pub async fn subscriptions(
    handle: &Handle,
    call: &Call,
    mut it: ConsoleSubscriptions,
) -> Result<Rows, Reply> {
    let page = survey(handle, call, "subscriptions", it.clone().request()).await?;
    let search = it.routes.page.search.take().unwrap_or_default();
    if !page.rows.is_empty() || !search.contains(['/', '+']) {
        return Ok(page);
    }
    let realm = it.routes.realm.as_ref().unwrap_or(&call.realm).clone();
    let filter = search.trim_end_matches('/').to_owned();
    let pattern = handle.view(move |view| {
        let space = view.node.catalog().get(&realm)?.config.rules.mqtt();
        space.pattern(&filter, &mut String::new()).ok().map(|(_, pattern)| pattern.to_owned())
    });
    let Some(pattern) = pattern.await.flatten() else { return Ok(page) };
    it.routes.page.search = Some(pattern);
    survey(handle, call, "subscriptions", it.request()).await
}

/// The data plane gets the keywords of `request`, but for `realm`.
pub async fn survey(handle: &Handle, call: &Call, subject: &str, request: Request) -> Result<Rows, Reply> {
    // The realm is no part of the path: its name may have a slash, which proxies decode or refuse.
    let mut terms = request.kwargs;
    let realm = terms.remove("realm");
    let realm = realm.as_ref().and_then(Value::as_str).unwrap_or(&call.realm);
    if realm != call.asker.realm && !call.asker.is_operator {
        return Err(Reply::failed(wamp::NOT_AUTHORIZED, "you may administer your own realm only"));
    }
    let answer = match ask_router(handle, realm, format!("survey.{subject}"), json!([]), terms.into()).await {
        Err(Reply::Failed { uri, .. }) if uri == wamp::NO_SUCH_PROCEDURE => {
            return Err(Reply::failed(
                wamp::UNAVAILABLE,
                "the data plane is older than the console; restart it",
            ));
        }
        answer => answer?,
    };
    let rows = answer["value"]["rows"].as_object();
    Ok(Rows {
        rows: rows.into_iter().flat_map(|rows| rows.values()).map(|row| row.clone().into()).collect(),
        next: rows.and_then(|rows| rows.keys().next_back()).filter(|_| answer["more"] == true).cloned(),
        partial: answer["partial"] == true,
        checked: answer["value"]["checked"].as_u64(),
    })
}

/// Sessions are counted for the realms on the page only.
pub async fn realms(handle: &Handle, asker: Asker, page: RowPage) -> Result<Rows<RealmRow>, Reply> {
    let (search, after) = (page.search.unwrap_or_default(), page.after.unwrap_or_default());
    let limit = page.limit.unwrap_or(REALMS_MAX).clamp(1, REALMS_MAX) as usize;
    let is_wanted = move |name: &str| {
        let is_shown =
            if asker.is_operator { name != ADMIN_REALM || name == search } else { name == asker.realm };
        is_shown && name > after.as_str() && name.contains(&search)
    };
    let mut rows = handle.view(move |view| first_realms(view, is_wanted, limit + 1)).await.ok_or(Stopping)?;
    let next = (rows.len() > limit).then(|| rows[limit - 1].name.clone());
    rows.truncate(limit);
    let mut counts = JoinSet::new();
    for (at, row) in rows.iter().enumerate() {
        let (handle, realm) = (handle.clone(), row.name.clone());
        counts.spawn(async move {
            (at, ask_router(&handle, &realm, "wamp.session.count".to_owned(), json!([]), json!({})).await)
        });
    }
    let mut partial = false;
    for (at, count) in counts.join_all().await {
        let count = count.unwrap_or_default();
        partial |= count["partial"] != false;
        rows[at].sessions = count["value"].as_u64();
    }
    Ok(Rows { rows, next, partial, checked: None })
}

fn first_realms(view: &View<'_>, is_wanted: impl Fn(&str) -> bool, count: usize) -> Vec<RealmRow> {
    let mut found: Vec<_> =
        view.node.catalog().iter().filter(|entry| is_wanted(&entry.config.name)).collect();
    found.sort_unstable_by_key(|entry| &entry.config.name);
    let directory = view.control_plane.security().directory();
    let rows = found.into_iter().take(count).map(|entry| RealmRow {
        name: entry.config.name.clone(),
        origin: entry.origin.name(),
        anonymous: entry.config.anonymous.name(),
        users: directory.get(&entry.config.name).map_or(0, |members| members.users.len()),
        sessions: None,
    });
    rows.collect()
}

const REALMS_MAX: u64 = 50;

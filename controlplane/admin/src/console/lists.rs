//! The lists of the console. Each covers the whole cluster and answers with one page.

use crate::console::surveys::{Survey, one_of, page_of};
use crate::reply::Stopping;
use crate::sessions::ask_router;
use drivers::io::driver::{Handle, View};
use model::security::order::{ADMIN_REALM, Asker, Reply};
use procedures::table::{ConsoleSessions, RouteSearch};
use procedures::types::{Object, RealmRow, RouteRows, Rows};
use procedures::{Call, Procedure, Request, RowPage};
use serde_json::{Value, json};
use std::cmp::Reverse;
use tokio::task::JoinSet;

pub async fn sessions(handle: &Handle, call: &Call, mut it: ConsoleSessions) -> Result<Rows, Reply> {
    let sort = one_of("sort", it.sort.take().as_deref(), &SESSION_COLUMNS)?;
    let is_descending = it.descending.take() == Some(true);
    let mut request = it.request();
    if sort != "session" || is_descending {
        request.kwargs.insert("options".to_owned(), json!({ "sort": sort, "descending": is_descending }));
    }
    survey(handle, call, "sessions", request).await
}

/// Registrations or subscriptions.
pub async fn routes(
    handle: &Handle,
    call: &Call,
    subject: &str,
    it: RouteSearch,
) -> Result<RouteRows, Reply> {
    let (survey, page) = (Survey::new(handle, call, it.realm.as_deref(), subject)?, &it.page);
    let mut terms = json!({ "search": page.search, "session": it.session });
    if one_of("sort", it.sort.as_deref(), &["uri", "holders"])? == "holders" {
        let answer = survey.leaders(terms).await?;
        let mut rows: Vec<_> = answer.rows.into_iter().map(|(_, row)| row).collect();
        rows.sort_by_cached_key(|row| (Reverse(row["holders"].as_u64()), row["uri"].to_string()));
        let (rows, next) = page_of(objects(rows), page)?;
        let (partial, checked, truncated) = (answer.partial, answer.checked, Some(answer.more));
        return Ok(RouteRows { rows, next, partial, checked, truncated });
    }
    (terms["after"], terms["limit"]) = (json!(page.after), json!(page.limit));
    // Release 0.1.0 would miss topics in the spelling of MQTT.
    let is_plain = |char: char| char.is_alphanumeric() || "._-".contains(char);
    let is_descending = it.descending == Some(true);
    if is_descending || page.search.as_ref().is_some_and(|search| !search.chars().all(is_plain)) {
        terms["options"] = json!({ "descending": is_descending });
    }
    let answer = survey.ask(terms).await?;
    let (partial, checked) = (answer.partial, answer.checked);
    let (rows, next) = answer.into_page(is_descending);
    Ok(RouteRows { rows: objects(rows), next, partial, checked, truncated: None })
}

/// The data plane gets the keywords of `request`, but for `realm`.
pub async fn survey(handle: &Handle, call: &Call, subject: &str, request: Request) -> Result<Rows, Reply> {
    let mut terms = request.kwargs;
    let realm = terms.remove("realm");
    let is_descending = terms.get("options").is_some_and(|options| options["descending"] == true);
    let survey = Survey::new(handle, call, realm.as_ref().and_then(Value::as_str), subject)?;
    let answer = survey.ask(terms.into()).await?;
    let (partial, checked) = (answer.partial, answer.checked);
    let (rows, next) = answer.into_page(is_descending);
    Ok(Rows { rows: objects(rows), next, partial, checked })
}

fn objects(rows: Vec<Value>) -> Vec<Object> {
    rows.into_iter().map(Object::from).collect()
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
const SESSION_COLUMNS: [&str; 10] = [
    "session",
    "authid",
    "authrole",
    "client_id",
    "transport",
    "peer",
    "node",
    "subscriptions",
    "registrations",
    "queued_bytes",
];

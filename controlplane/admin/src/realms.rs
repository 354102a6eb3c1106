//! Realms at run time: list, put, remove.
//!
//! A put or removal is checked, stored, then put in force; it is answered when every shard of the data plane
//! uses it, so a client can use the realm as soon as the command returns.

use crate::access::{is_named, needs_token};
use crate::answer::{Answer, fail, refusal, stopping};
use crate::arguments::{of_query, parse_query};
use crate::request::read_body;
use axum::body::Body;
use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use base::ids::{Match, RealmId};
use drivers::io::driver::{Change, ChangeError, Handle, View};
use local::admin::realm::{rule_keys, show_wanted, take_rules};
use model::config::RealmConfig;
use model::history::{History, HistoryError};
use model::rules::Rules;
use model::security::json;
use model::security::order::{ADMIN_REALM, Asker};
use model::snapshot::Anonymous;
use procedures::table::ListRealms;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::time::Duration;
use store::catalog::{Entry, RealmError};
use store::db::StoreError;
use tokio::time::timeout;

/// The body of PUT for a realm, without its [`rules`]. Omitted fields get their defaults.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Wanted {
    degree: Degree,
    uri: Rule,
    #[serde(with = "Who")]
    anonymous: Anonymous,
    history: Vec<WantedHistory>,
}

/// A topic whose events are kept. Omitted fields get their defaults.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WantedHistory {
    uri: String,
    #[serde(rename = "match", default)]
    policy: Policy,
    events_max: Option<u32>,
    bytes_max: Option<u64>,
    age_max_ms: Option<u64>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "lowercase")]
enum Policy {
    #[default]
    Exact,
    Prefix,
    Wildcard,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Degree {
    Compatible,
    Strict,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Rule {
    Loose,
    Strict,
}

#[derive(Deserialize)]
#[serde(remote = "Anonymous", rename_all = "lowercase")]
enum Who {
    Nobody,
    Loopback,
    Anybody,
}

impl Default for Wanted {
    fn default() -> Self {
        Self {
            degree: Degree::Compatible,
            uri: Rule::Loose,
            anonymous: Anonymous::Loopback,
            history: Vec::new(),
        }
    }
}

pub async fn list(
    State(handle): State<Handle>,
    Extension(asker): Extension<Asker>,
    RawQuery(query): RawQuery,
) -> Answer {
    let ListRealms { page } = of_query(query).map_err(refusal)?;
    let realms = handle.view(move |view| {
        let named = listed(view).map(|entry| (&entry.config.name, entry));
        rows(view, page.select_all(named.filter(|(name, _)| asker.is_operator || **name == asker.realm)))
    });
    Ok(Json(json!({ "realms": realms.await.ok_or_else(stopping)? })))
}

pub async fn get(
    State(handle): State<Handle>,
    Extension(asker): Extension<Asker>,
    Path(name): Path<String>,
) -> Answer {
    if !asker.is_operator && name != asker.realm {
        return Err(fail(StatusCode::FORBIDDEN, "you may administer your own realm only"));
    }
    let realm = handle.view(move |view| rows(view, listed(view).filter(|entry| entry.config.name == name)));
    let realm = realm.await.ok_or_else(stopping)?.pop();
    realm.map(Json).ok_or_else(|| fail(StatusCode::NOT_FOUND, "there is no such realm"))
}

/// Whoever deletes a realm deletes its users, and whoever puts it says whom it admits. So where there are
/// users or rules, this needs a token like changing these.
async fn check_rules(handle: &Handle, asker: &Asker, name: &str) -> Result<(), Response> {
    let name = name.to_owned();
    let has_rules = handle.view(move |view| {
        name == ADMIN_REALM || view.control_plane.security().directory().get(&name).is_some()
    });
    if !is_named(asker) && has_rules.await.ok_or_else(stopping)? {
        return Err(needs_token());
    }
    Ok(())
}

pub async fn put(
    State(handle): State<Handle>,
    Extension(asker): Extension<Asker>,
    Path(name): Path<String>,
    body: Body,
) -> Answer {
    check_rules(&handle, &asker, &name).await?;
    let (wanted, rules) = read(body).await?;
    let config = wanted.realm(name).map_err(|error| fail(StatusCode::BAD_REQUEST, error))?;
    let name = config.name.clone();
    let change = handle.realm_put(RealmConfig { rules, ..config }).await;
    in_force(&name, change).await
}

pub async fn remove(
    State(handle): State<Handle>,
    Extension(asker): Extension<Asker>,
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
) -> Answer {
    check_rules(&handle, &asker, &name).await?;
    let force = parse_query(&query.unwrap_or_default(), &[]).get("force").map_or(Some(true), Value::as_bool);
    if !force.ok_or_else(|| fail(StatusCode::BAD_REQUEST, "force must be true or false"))? {
        let name = name.clone();
        let has_users = handle.view(move |view| {
            view.control_plane.security().directory().get(&name).is_some_and(|it| !it.users.is_empty())
        });
        if has_users.await.ok_or_else(stopping)? {
            return Err(fail(StatusCode::CONFLICT, "the realm has users; force=true deletes them too"));
        }
    }
    let change = handle.realm_remove(name.clone()).await;
    in_force(&name, change).await
}

/// The realms of the node, without that of the administrators.
pub fn listed<'a>(view: &'a View<'_>) -> impl Iterator<Item = &'a Entry> {
    view.node.catalog().iter().filter(|entry| entry.config.name != ADMIN_REALM)
}

/// Realms as JSON.
pub fn rows<'a>(view: &View<'_>, realms: impl Iterator<Item = &'a Entry>) -> Vec<Value> {
    let sessions = view.node.registry().sessions_by_realm();
    let sessions = |entry: &Entry| sessions.get(&RealmId::of(&entry.config.name)).copied().unwrap_or(0);
    realms.map(|entry| show(entry, sessions(entry))).collect()
}

/// A realm as JSON.
fn show(entry: &Entry, sessions: u64) -> Value {
    let mut shown = show_wanted(&entry.config);
    shown.insert("name".to_owned(), json!(entry.config.name));
    shown.insert("origin".to_owned(), json!(entry.origin.name()));
    shown.insert("sessions".to_owned(), json!(sessions));
    Value::Object(shown)
}

impl WantedHistory {
    fn history(self) -> History {
        let policy = match self.policy {
            Policy::Exact => Match::Exact,
            Policy::Prefix => Match::Prefix,
            Policy::Wildcard => Match::Wildcard,
        };
        let default = History::of(policy, &self.uri);
        History {
            events_max: self.events_max.unwrap_or(default.events_max),
            bytes_max: self.bytes_max.unwrap_or(default.bytes_max),
            age_max_ms: self.age_max_ms.unwrap_or(default.age_max_ms),
            ..default
        }
    }
}

impl Wanted {
    fn realm(self, name: String) -> Result<RealmConfig, HistoryError> {
        let mut histories: Vec<_> = self.history.into_iter().map(WantedHistory::history).collect();
        History::check_all(&mut histories)?;
        Ok(RealmConfig {
            strict: matches!(self.degree, Degree::Strict),
            uri_strict: matches!(self.uri, Rule::Strict),
            anonymous: self.anonymous,
            histories,
            ..RealmConfig::named(&name)
        })
    }
}

/// An empty body asks for the defaults.
async fn read(body: Body) -> Result<(Wanted, Rules), Response> {
    let bytes = read_body(body).await?;
    if bytes.is_empty() {
        return Ok(Default::default());
    }
    let bad = |error: String| fail(StatusCode::BAD_REQUEST, format!("the body: {error}"));
    let mut given: Map<String, Value> = json::parse(&bytes).map_err(|error| bad(error.to_string()))?;
    let rules = take_rules(&mut given).map_err(bad)?;
    check_keys(&given).map_err(bad)?;
    let wanted = serde_json::from_value(given.into()).map_err(|error| bad(error.to_string()))?;
    Ok((wanted, rules))
}

/// Keys of [`Wanted`].
const KEYS: [&str; 4] = ["degree", "uri", "anonymous", "history"];

/// Rejects unknown keys; the error lists the known ones.
fn check_keys(left: &Map<String, Value>) -> Result<(), String> {
    let Some(key) = left.keys().find(|key| !KEYS.contains(&key.as_str())) else { return Ok(()) };
    let known: Vec<&str> = KEYS.into_iter().chain(rule_keys()).collect();
    Err(format!("{key:?} is no key of a realm; there are {}", known.join(", ")))
}

/// Waits until all shards use the change, for a while.
async fn in_force(name: &str, change: Option<Result<Change, ChangeError>>) -> Answer {
    let change = change.ok_or_else(stopping)?.map_err(|error| fail(status_of(&error), error))?;
    let note = match change.taken {
        None => Some("stored; no data plane is linked, the next one will use it"),
        Some(taken) => match timeout(TAKEN_MAX, taken).await {
            Ok(Ok(())) => None,
            Ok(Err(_)) => return Err(stopping()),
            Err(_) => Some("stored; the data plane has not confirmed it yet"),
        },
    };
    Ok(Json(json!({ "name": name, "stored": true, "in_force": note.is_none(), "note": note })))
}

fn status_of(error: &ChangeError) -> StatusCode {
    match error {
        ChangeError::Realm(error) => match error {
            RealmError::Name { .. } | RealmError::Reserved { .. } | RealmError::History(_) => {
                StatusCode::BAD_REQUEST
            }
            RealmError::Unknown { .. } => StatusCode::NOT_FOUND,
            RealmError::Administrators
            | RealmError::Configured { .. }
            | RealmError::Collision { .. }
            | RealmError::Full { .. } => StatusCode::CONFLICT,
        },
        ChangeError::Store(error) => match error {
            StoreError::Full { .. } | StoreError::Tombstones => StatusCode::INSUFFICIENT_STORAGE,
            StoreError::Object(_) | StoreError::Future(_) => StatusCode::BAD_REQUEST,
            StoreError::Poisoned
            | StoreError::Busy
            | StoreError::Read(_)
            | StoreError::Copy(_)
            | StoreError::Closed => StatusCode::SERVICE_UNAVAILABLE,
        },
    }
}

/// How long a change of realms waits for the data plane.
const TAKEN_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_is_none_is_answered_with_all_there_are() {
        let left = |text: &str| serde_json::from_str::<Map<String, Value>>(text).expect("an object");
        assert_eq!(check_keys(&left(r#"{"degree": "strict", "history": []}"#)), Ok(()));
        let error = check_keys(&left(r#"{"feature_off": []}"#)).unwrap_err();
        let all = KEYS.into_iter().chain(rule_keys());
        for known in ["\"feature_off\" is no key"].into_iter().chain(all) {
            assert!(error.contains(known), "{known}: {error}");
        }
        for key in KEYS {
            let wanted = json!({ key: null });
            let error = serde_json::from_value::<Wanted>(wanted).map(|_| ()).unwrap_err().to_string();
            assert!(!error.contains("unknown field"), "{error}");
        }
    }
}

//! Realms at run time: list, put, remove.
//!
//! A put or removal is checked, stored, then put in force; it is answered when every shard of the data plane
//! uses it, so a client can use the realm as soon as the command returns.

use crate::access::{is_named, needs_token};
use crate::answer::{Failure, fail};
use crate::coverage;
use crate::reply::Stopping;
use crate::request::read_body;
use crate::rules::{rule_keys, take_rules};
use axum::body::Body;
use axum::http::StatusCode;
use base::ids::RealmId;
use drivers::io::driver::{Change, ChangeError, Handle, View};
use model::config::RealmConfig;
use model::history::History;
use model::security::json;
use model::security::order::{ADMIN_REALM, Asker};
use procedures::Page;
use procedures::table::RemoveRealm;
use procedures::types::{self, Degree, Realm, RealmChange, RealmOptions, RealmSettings, Realms, UriRule};
use serde_json::{Map, Value, json};
use std::time::Duration;
use store::catalog::{Entry, RealmError};
use store::db::StoreError;
use tokio::time::timeout;
use tracing::warn;

pub async fn list(handle: &Handle, asker: Asker, page: Page) -> Result<Realms, Stopping> {
    let realms = handle.view(move |view| {
        let named = listed(view).map(|entry| (&entry.config.name, entry));
        rows(view, page.select_all(named.filter(|(name, _)| asker.is_operator || **name == asker.realm)))
    });
    Ok(Realms { realms: realms.await.ok_or(Stopping)? })
}

pub async fn get(handle: &Handle, asker: &Asker, name: String) -> Result<Realm, Failure> {
    if !asker.is_operator && name != asker.realm {
        return Err(fail(StatusCode::FORBIDDEN, "you may administer your own realm only"));
    }
    let realm = handle.view(move |view| rows(view, listed(view).filter(|entry| entry.config.name == name)));
    realm.await.ok_or(Stopping)?.pop().ok_or_else(|| fail(StatusCode::NOT_FOUND, "there is no such realm"))
}

/// Deleting a realm deletes its users, and putting it changes who may join. So for a realm with users or
/// rules, both need a token.
async fn check_rules(handle: &Handle, asker: &Asker, name: &str) -> Result<(), Failure> {
    let name = name.to_owned();
    let has_rules = handle.view(move |view| {
        name == ADMIN_REALM || view.control_plane.security().directory().get(&name).is_some()
    });
    if !is_named(asker) && has_rules.await.ok_or(Stopping)? {
        return Err(needs_token());
    }
    Ok(())
}

/// An empty body asks for the defaults.
pub async fn put(handle: &Handle, asker: &Asker, name: String, body: Body) -> Result<RealmChange, Failure> {
    check_rules(handle, asker, &name).await?;
    let bytes = read_body(body).await?;
    let config = read(&name, if bytes.is_empty() { b"{}" } else { &bytes });
    let mut config = config.map_err(|error| fail(StatusCode::BAD_REQUEST, format!("the body: {error}")))?;
    History::check_all(&mut config.histories).map_err(|error| fail(StatusCode::BAD_REQUEST, error))?;
    let new = config.clone();
    let warnings = handle.view(move |view| warnings(view, &new)).await.ok_or(Stopping)?;
    let change = in_force(name, handle.realm_put(config).await).await?;
    for text in &warnings {
        warn!(realm = change.name, "{text}");
    }
    Ok(RealmChange { warnings: Some(warnings).filter(|all| !all.is_empty()), ..change })
}

/// Effects of a put that its sender may not expect.
fn warnings(view: &View<'_>, new: &RealmConfig) -> Vec<String> {
    let reset = view.node.catalog().get(&new.name).and_then(|old| reset_settings(&old.config, new));
    let gap = coverage::of_realm(view, &new.name, new.node_tag());
    reset.into_iter().chain(gap.map(|warning| warning.text)).collect()
}

/// Names the settings that go back to their defaults, if there are any.
fn reset_settings(old: &RealmConfig, new: &RealmConfig) -> Option<String> {
    let default = RealmConfig::named(&new.name);
    let [old, new, default] = [old, new, &default].map(|realm| json!(RealmSettings::from(realm)));
    let is_reset = |key: &str| old[key] != default[key] && new[key] == default[key];
    let reset = old.as_object()?.iter().filter(|(key, _)| is_reset(key)).map(|(key, value)| match value {
        Value::Array(_) => key.clone(),
        _ => format!("{key} (was {value})"),
    });
    let list = reset.collect::<Vec<_>>().join(", ");
    (!list.is_empty())
        .then(|| format!("the realm existed, and these settings are back at their defaults: {list}"))
}

pub async fn remove(handle: &Handle, asker: &Asker, it: RemoveRealm) -> Result<RealmChange, Failure> {
    check_rules(handle, asker, &it.realm).await?;
    let force = it.force.as_ref().map_or(Some(true), Value::as_bool);
    if !force.ok_or_else(|| fail(StatusCode::BAD_REQUEST, "force must be true or false"))? {
        let name = it.realm.clone();
        let has_users = handle.view(move |view| {
            view.control_plane.security().directory().get(&name).is_some_and(|it| !it.users.is_empty())
        });
        if has_users.await.ok_or(Stopping)? {
            return Err(fail(StatusCode::CONFLICT, "the realm has users; force=true deletes them too"));
        }
    }
    in_force(it.realm.clone(), handle.realm_remove(it.realm).await).await
}

/// The realms of the node, without that of the administrators.
pub fn listed<'a>(view: &'a View<'_>) -> impl Iterator<Item = &'a Entry> {
    view.node.catalog().iter().filter(|entry| entry.config.name != ADMIN_REALM)
}

pub fn rows<'a>(view: &View<'_>, realms: impl Iterator<Item = &'a Entry>) -> Vec<Realm> {
    let sessions = view.node.registry().sessions_by_realm();
    let show = |Entry { config, origin, .. }: &Entry| {
        let sessions = sessions.get(&RealmId::of(&config.name)).copied().unwrap_or(0);
        Realm { name: config.name.clone(), origin: origin.name(), sessions, settings: config.into() }
    };
    realms.map(show).collect()
}

fn read(name: &str, body: &[u8]) -> Result<RealmConfig, String> {
    let mut given: Map<String, Value> = json::parse(body).map_err(|error| error.to_string())?;
    let rules = take_rules(&mut given)?;
    check_keys(&given)?;
    let options: RealmOptions = serde_json::from_value(given.into()).map_err(|error| error.to_string())?;
    Ok(RealmConfig {
        strict: options.degree == Degree::Strict,
        uri_strict: options.uri == UriRule::Strict,
        anonymous: options.anonymous,
        histories: options.history.into_iter().map(history).collect(),
        rules,
        ..RealmConfig::named(name)
    })
}

fn history(wanted: types::History) -> History {
    let default = History::of(wanted.r#match, &wanted.uri);
    History {
        events_max: wanted.events_max.unwrap_or(default.events_max),
        bytes_max: wanted.bytes_max.unwrap_or(default.bytes_max),
        age_max_ms: wanted.age_max_ms.unwrap_or(default.age_max_ms),
        ..default
    }
}

/// Keys of [`RealmOptions`].
const KEYS: [&str; 4] = ["degree", "uri", "anonymous", "history"];

/// Rejects unknown keys; the error lists the known ones.
fn check_keys(left: &Map<String, Value>) -> Result<(), String> {
    let Some(key) = left.keys().find(|key| !KEYS.contains(&key.as_str())) else { return Ok(()) };
    let known: Vec<&str> = KEYS.into_iter().chain(rule_keys()).collect();
    Err(format!("{key:?} is no key of a realm; there are {}", known.join(", ")))
}

/// Waits until all shards use the change, for a while.
async fn in_force(name: String, change: Option<Result<Change, ChangeError>>) -> Result<RealmChange, Failure> {
    let change = change.ok_or(Stopping)?.map_err(|error| fail(status_of(&error), error))?;
    // A node that needs no data plane has nothing to wait for.
    let has_no_shards = change.taken.is_none() && !change.needs_data_plane;
    let note = match change.taken {
        None if has_no_shards => Some("stored, and sent to the nodes that have a data plane"),
        None => Some("stored; no data plane is linked, the next one will use it"),
        Some(taken) => match timeout(TAKEN_MAX, taken).await {
            Ok(Ok(())) => None,
            Ok(Err(_)) => return Err(Stopping.into()),
            Err(_) => Some("stored; the data plane has not confirmed it yet"),
        },
    };
    let in_force = note.is_none() || has_no_shards;
    Ok(RealmChange { name, stored: true, in_force, note: note.map(str::to_owned), warnings: None })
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
            let wanted = serde_json::json!({ key: null });
            let error = serde_json::from_value::<RealmOptions>(wanted).map(|_| ()).unwrap_err().to_string();
            assert!(error.contains("null"), "{error}");
        }
    }
}

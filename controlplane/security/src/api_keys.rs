//! Procedures about the API keys of a user. A key is shown once; only its digest is stored.

use crate::data::Data;
use crate::plan::{Draft, Interrupt, shown};
use crate::refusal::Refusal;
use crate::users::find;
use base::time::iso_8601;
use model::security::{ApiKey, User, opaque};
use procedures::types::{self, NewApiKey};
use serde_json::Value;

/// `key` has `name` and perhaps `expires_in`, in seconds.
pub fn add(draft: &mut Draft<'_>, username: &str, key: Value) -> Result<NewApiKey, Interrupt> {
    let mut stored = find(draft, username)?.clone();
    let User { name: username, api_keys, .. } = &mut stored.user;
    let mut data = Data::new("key", key)?;
    let name = data.required("name", NAME_BYTES_MAX)?;
    let seconds = data.bounded("expires_in", 1..=u32::MAX)?;
    data.end()?;
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        return Err(Refusal::invalid_value("the name of a key has letters, digits, - and _").into());
    }
    if api_keys.iter().any(|key| key.name == name) {
        return Err(Refusal::already_exists(format!("user {username:?} has an API key {name:?}")).into());
    }
    if api_keys.len() >= KEYS_MAX {
        return Err(Refusal::property_range_limit(format!("a user can have {KEYS_MAX} API keys")).into());
    }
    let text = opaque::join(opaque::API_KEY, username, &opaque::digest(draft.random("API key")?));
    let expires_ms = seconds.map(|seconds| draft.wall_ms + u64::from(seconds) * 1_000);
    let key = ApiKey { name, digest: opaque::digest(&text), created_ms: draft.wall_ms, expires_ms };
    let about = show(&key);
    api_keys.push(key);
    draft.put_user(draft.realm, &stored)?;
    Ok(NewApiKey { key: text, about })
}

pub fn list(draft: &Draft<'_>, username: &str) -> Result<Vec<types::ApiKey>, Refusal> {
    Ok(find(draft, username)?.user.api_keys.iter().map(show).collect())
}

pub fn delete(draft: &mut Draft<'_>, username: &str, name: &str) -> Result<(), Refusal> {
    let mut stored = find(draft, username)?.clone();
    let User { name: username, api_keys, .. } = &mut stored.user;
    // The error does not quote the name, for which somebody may have sent the key itself.
    let missing = || Refusal::not_found(format!("user {:?} has no API key of this name", shown(username)));
    let at = api_keys.iter().position(|key| key.name == name).ok_or_else(missing)?;
    api_keys.remove(at);
    draft.put_user(draft.realm, &stored)
}

fn show(ApiKey { name, created_ms, expires_ms, .. }: &ApiKey) -> types::ApiKey {
    types::ApiKey { name: name.clone(), created: iso_8601(*created_ms), expires: expires_ms.map(iso_8601) }
}

/// Keys of one user.
const KEYS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 64;

//! Procedures about the API keys of a user. A key is shown once; only its digest is stored.

use crate::data::Data;
use crate::password::Secrets;
use crate::plan::{Call, Context, Draft, Plan, shown};
use crate::refusal::Refusal;
use crate::users::find;
use base::time::iso_8601;
use model::security::{ApiKey, opaque};
use serde_json::{Value, json};

/// `key` has `name` and perhaps `expires_in`, in seconds.
pub fn add(
    context: Context<'_>,
    call: &Call,
    secrets: &mut Secrets,
    username: &str,
    key: Value,
) -> Result<Plan, Refusal> {
    let (username, before) = find(context, call, username)?;
    let mut data = Data::new("key", key)?;
    let name = data.required("name", NAME_BYTES_MAX)?;
    let seconds = data.bounded("expires_in", 1..=u32::MAX)?;
    data.end()?;
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        return Err(Refusal::invalid_value("the name of a key has letters, digits, - and _"));
    }
    if before.user.api_keys.iter().any(|key| key.name == name) {
        return Err(Refusal::already_exists(format!("user {username:?} has an API key {name:?}")));
    }
    if before.user.api_keys.len() >= KEYS_MAX {
        return Err(Refusal::property_range_limit(format!("a user can have {KEYS_MAX} API keys")));
    }
    let Some(random) = secrets.random("API key") else { return Ok(Plan::answer(Value::Null)) };
    let text = opaque::join(opaque::API_KEY, &username, &opaque::digest(random));
    let expires_ms = seconds.map(|seconds| context.wall_ms + u64::from(seconds) * 1_000);
    let key = ApiKey { name, digest: opaque::digest(&text), created_ms: context.wall_ms, expires_ms };
    let mut answer = show(&key);
    answer["key"] = text.into();
    let mut draft = Draft::new(context);
    draft.change_user(&call.realm, before, |stored| stored.user.api_keys.push(key))?;
    Ok(Plan::write(draft, |_| answer))
}

pub fn list(context: Context<'_>, call: &Call, username: &str) -> Result<Plan, Refusal> {
    let (_, stored) = find(context, call, username)?;
    Ok(Plan::answer(stored.user.api_keys.iter().map(show).collect()))
}

pub fn delete(context: Context<'_>, call: &Call, username: &str, name: &str) -> Result<Plan, Refusal> {
    let (username, before) = find(context, call, username)?;
    // The error does not quote the name, for which somebody may have sent the key itself.
    let missing = || Refusal::not_found(format!("user {:?} has no API key of this name", shown(&username)));
    let at = before.user.api_keys.iter().position(|key| key.name == name).ok_or_else(missing)?;
    let mut draft = Draft::new(context);
    draft.change_user(&call.realm, before, |stored| _ = stored.user.api_keys.remove(at))?;
    Ok(Plan::write(draft, |_| Value::Null))
}

fn show(key: &ApiKey) -> Value {
    json!({ "name": key.name, "created": iso_8601(key.created_ms), "expires": key.expires_ms.map(iso_8601) })
}

/// Keys of one user.
const KEYS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 64;

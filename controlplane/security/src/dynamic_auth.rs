//! The deciding procedures of a realm, read from JSON and shown as JSON.
//!
//! An empty [`AuthCallback::realm`] stands for the realm that uses the procedure, which may have inherited
//! it.

use crate::data::Data;
use crate::names;
use crate::plan::shown;
use crate::refusal::Refusal;
use crate::source::names_or_all;
use base::limits::URI_BYTES_MAX;
use base::uri::{self, UriRule};
use model::security::order::ADMIN_REALM;
use model::security::{AuthCallback, Authenticator, Authorizer, Method};
use procedures::GROUPS_MAX;
use serde_json::{Value, json};

pub fn parse_authenticator(value: Value) -> Result<Authenticator, Refusal> {
    let mut data = Data::new("realm's authenticator", value)?;
    let names = data.texts("authmethods", Method::ALL.len())?.unwrap_or_default();
    let method = |name: &String| {
        Method::named(name).filter(|method| Authenticator::METHODS.contains(method)).ok_or_else(|| {
            let allowed = Authenticator::METHODS.map(Method::name).join(", ");
            Refusal::invalid_value(format!("an authenticator decides {allowed}, not {:?}", shown(name)))
        })
    };
    let mut methods = names.iter().map(method).collect::<Result<Vec<_>, _>>()?;
    if methods.is_empty() {
        methods.push(Method::Ticket);
    }
    Ok(Authenticator { callback: parse(data)?, methods })
}

pub fn parse_authorizer(value: Value) -> Result<Authorizer, Refusal> {
    let mut data = Data::new("realm's authorizer", value)?;
    let roles = names_or_all(&mut data, "roles")?;
    if roles.len() > GROUPS_MAX {
        return Err(Refusal::property_range_limit(format!("an authorizer has at most {GROUPS_MAX} roles")));
    }
    for role in roles.iter().filter(|role| ![names::ALL, names::ANONYMOUS].contains(&role.as_str())) {
        names::group(role)?;
    }
    Ok(Authorizer { callback: parse(data)?, roles })
}

fn parse(mut data: Data) -> Result<AuthCallback, Refusal> {
    let is_uri = |text: &str| uri::is_valid(text, UriRule::Loose) && !uri::is_reserved(text);
    let procedure = data.required("procedure", URI_BYTES_MAX)?;
    if !is_uri(&procedure) || uri::order_name(&procedure).is_some() {
        let text = "procedure must be a URI that is not below wamp., signalbox. or bondy.";
        return Err(Refusal::invalid_value(text));
    }
    let realm = data.text("realm", URI_BYTES_MAX)?.unwrap_or_default();
    if !realm.is_empty() && !is_uri(&realm) || realm == ADMIN_REALM {
        return Err(Refusal::invalid_value(format!("realm must name a realm other than {ADMIN_REALM}")));
    }
    let timeout_ms = data.bounded("timeout_ms", 1..=TIMEOUT_MS_MAX)?.unwrap_or(TIMEOUT_MS);
    let cache_ms = data.bounded("cache_ms", 0..=CACHE_MS_MAX)?.unwrap_or(CACHE_MS);
    data.end()?;
    Ok(AuthCallback { procedure, realm, timeout_ms, cache_ms, generation: 0 })
}

pub fn show_authenticator(authenticator: &Authenticator) -> Value {
    let mut shown = show(&authenticator.callback);
    shown["authmethods"] = authenticator.methods.iter().map(|method| method.name()).collect();
    shown
}

pub fn show_authorizer(authorizer: &Authorizer) -> Value {
    let mut shown = show(&authorizer.callback);
    shown["roles"] = json!(authorizer.roles);
    shown
}

fn show(AuthCallback { procedure, realm, timeout_ms, cache_ms, .. }: &AuthCallback) -> Value {
    json!({ "procedure": procedure, "realm": realm, "timeout_ms": timeout_ms, "cache_ms": cache_ms })
}

const TIMEOUT_MS: u32 = 5_000;
const TIMEOUT_MS_MAX: u32 = 60_000;
const CACHE_MS: u32 = 60_000;
const CACHE_MS_MAX: u32 = 86_400_000;

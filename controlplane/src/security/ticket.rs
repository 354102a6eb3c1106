//! Tickets: tokens that the router signs for a user, who can log in with them instead of a password.
//!
//! A realm gets its first key with its first ticket. A ticket is not stored: it counts until it expires, the
//! user's tickets are revoked, or its key is gone. A single one is revoked by the time at which it was
//! issued.

use crate::objects::document::{Document, Fields};
use crate::objects::value::Kind;
use crate::security::password::Secrets;
use crate::security::plan::{Call, Context, Draft, Plan};
use crate::security::refusal::Refusal;
use crate::security::user::StoredUser;
use crate::security::users;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use common::security::token::{self, Claims};
use common::security::{Permission, Policy, VerifyingKey};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use std::fmt;
use std::sync::Arc;

/// A key of a realm. Fields: `seed`, and `created`, a number.
#[derive(Clone, PartialEq, Eq)]
pub struct SigningKey {
    pub id: String,
    seed: [u8; 32],
    created_ms: u64,
}

impl SigningKey {
    /// `seed`: random and secret.
    fn new(seed: [u8; 32], created_ms: u64) -> Self {
        let mut key = Self { id: String::new(), seed, created_ms };
        key.id = blake3::hash(key.pair().public_key().as_ref()).to_hex()[..16].to_owned();
        key
    }

    pub fn read(id: &str, document: &Document) -> Option<Self> {
        let seed = document.get("seed")?.try_into().ok()?;
        Some(Self { id: id.to_owned(), seed, created_ms: document.number("created") })
    }

    fn fields(&self) -> Fields {
        let created = self.created_ms.to_le_bytes().to_vec();
        [("seed", self.seed.to_vec()), ("created", created)]
            .into_iter()
            .map(|(name, bytes)| (name.to_owned(), Some(bytes)))
            .collect()
    }

    fn pair(&self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&self.seed).expect("any 32 bytes are a seed")
    }

    /// The public part, as a JSON Web Key.
    fn jwk(&self) -> Value {
        let x = BASE64_URL_SAFE_NO_PAD.encode(self.pair().public_key());
        json!({ "kty": "OKP", "crv": "Ed25519", "x": x, "kid": self.id, "alg": "EdDSA", "use": "sig" })
    }

    pub fn public(&self) -> VerifyingKey {
        let (id, jwk) = (self.id.clone(), self.jwk().to_string());
        VerifyingKey { id, algorithm: "EdDSA".to_owned(), jwk, ..VerifyingKey::default() }
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningKey").field("id", &self.id).finish_non_exhaustive()
    }
}

/// For the caller, or for the user that an administrator names. Keywords: `expiry_time_secs`, `client_id`,
/// `device_id`.
pub fn issue(context: Context<'_>, call: &Call, secrets: &mut Secrets) -> Result<Plan, Refusal> {
    let name = match call.args.first() {
        Some(_) => call.text(0, "the name of the user")?.to_owned(),
        None => call.asker.authid.clone(),
    };
    let (name, user) = users::find(context, &Call { args: vec![json!(name)], ..call.clone() })?;
    let is_own = call.asker.realm == call.realm && common::security::folded(&call.asker.authid) == name;
    let is_allowed = call.asker.is_operator || is_own && may_issue(context, call, user);
    if !is_allowed {
        return Err(Refusal::not_authorized("you may not get this ticket"));
    }
    if user.user.is_disabled {
        return Err(Refusal::not_authorized(format!("user {name:?} is disabled")));
    }
    let expiry_ms = match call.kwargs.get("expiry_time_secs") {
        None | Some(Value::Null) => EXPIRY_MS_MAX,
        Some(seconds) => {
            let seconds = seconds.as_u64().filter(|seconds| (1..=EXPIRY_MS_MAX / 1_000).contains(seconds));
            let text = format!("expiry_time_secs is 1 to {}", EXPIRY_MS_MAX / 1_000);
            seconds.ok_or_else(|| Refusal::property_range_limit(text))? * 1_000
        }
    };
    let (mut draft, realm) = (Draft::new(context), call.realm.as_str());
    let newest = context.members(realm).keys.values().max_by_key(|key| (key.created_ms, &key.id));
    let key = match newest {
        Some(key) => key.clone(),
        None => match put_new_key(&mut draft, realm, secrets)? {
            Some(key) => key,
            None => return Ok(Plan::answer(Value::Null)),
        },
    };
    let since_ms = context.directory.user(realm, &name).map_or(0, |user| user.tickets_since_ms);
    let issued_ms = readable(context.wall_ms.max(since_ms));
    let expires_ms = issued_ms + expiry_ms;
    let claims =
        Claims { subject: name, audience: realm.to_owned(), issued_ms, expires_ms, ..Claims::default() };
    let ticket = token::sign(&key.pair(), &key.id, &claims);
    let id = |name: &str| call.kwargs.get(name).cloned().unwrap_or_default();
    let answer = json!({
        "id": issued_ms.to_string(),
        "ticket": ticket,
        "issued_at": issued_ms / 1_000,
        "expires_at": expires_ms / 1_000,
        "scope": { "realm": realm, "client_id": id("client_id"), "device_id": id("device_id") },
    });
    Ok(Plan::write(draft, move |_| answer))
}

/// Whether the realm lets its own users get tickets.
fn may_issue(context: Context<'_>, call: &Call, user: &StoredUser) -> bool {
    let Some(security) = context.directory.security(&call.realm).filter(|security| security.is_enabled)
    else {
        return true;
    };
    let policy = Policy::new(Arc::new(security));
    let access = policy.access(&user.user.name, &policy.all_groups(&user.user.groups));
    ["signalbox", "bondy"]
        .iter()
        .any(|product| access.allows(Permission::Issue, &format!("{product}.ticket.scope.local")))
}

/// A time that is the same after it was written in seconds and read again.
fn readable(ms: u64) -> u64 {
    let is_readable = |ms: &u64| (*ms as f64 / 1_000.0 * 1_000.0) as u64 == *ms;
    (ms..).find(is_readable).unwrap_or(ms)
}

/// Whose ticket it is and how long it counts, or that it does not.
pub fn verify(context: Context<'_>, call: &Call, _: &mut Secrets) -> Result<Plan, Refusal> {
    let claims = match claims(context, call) {
        Ok(claims) => claims,
        Err(refusal) => return Ok(Plan::answer(json!({ "valid": false, "reason": refusal.text }))),
    };
    let user = context.directory.user(&call.realm, &claims.subject).filter(|user| !user.is_disabled);
    let is_valid = user.is_some_and(|user| {
        claims.issued_ms >= user.tickets_since_ms && !user.revoked_tickets.contains(&claims.issued_ms)
    });
    Ok(Plan::answer(json!({
        "valid": is_valid,
        "authid": claims.subject,
        "realm": claims.audience,
        "issued_at": claims.issued_ms / 1_000,
        "expires_at": claims.expires_ms / 1_000,
    })))
}

/// Makes one ticket void.
pub fn revoke(context: Context<'_>, call: &Call, _: &mut Secrets) -> Result<Plan, Refusal> {
    let claims = claims(context, call)?;
    change_user(context, call, &claims.subject, |user| {
        let tickets = &mut user.user.revoked_tickets;
        // Those that have expired do not count anyway.
        tickets.retain(|issued_ms| issued_ms + EXPIRY_MS_MAX > context.wall_ms);
        if tickets.len() >= REVOKED_MAX && !tickets.contains(&claims.issued_ms) {
            let text = format!("{REVOKED_MAX} tickets of this user are revoked; revoke all of them");
            return Err(Refusal::property_range_limit(text));
        }
        tickets.push(claims.issued_ms);
        tickets.sort_unstable();
        tickets.dedup();
        Ok(())
    })
}

/// Makes all tickets of a user void that there are.
pub fn revoke_all(context: Context<'_>, call: &Call, _: &mut Secrets) -> Result<Plan, Refusal> {
    let name = call.text(0, "the name of the user")?;
    change_user(context, call, name, |user| {
        user.end_tickets(context.wall_ms);
        Ok(())
    })
}

fn change_user(
    context: Context<'_>,
    call: &Call,
    name: &str,
    change: impl FnOnce(&mut StoredUser) -> Result<(), Refusal>,
) -> Result<Plan, Refusal> {
    let (name, before) = users::find(context, &Call { args: vec![json!(name)], ..call.clone() })?;
    let mut user = before.clone();
    change(&mut user)?;
    let mut draft = Draft::new(context);
    draft.put(Kind::User, (&call.realm, &name), Some(before.fields()), user.fields())?;
    Ok(Plan::write(draft, |_| Value::Null))
}

fn claims(context: Context<'_>, call: &Call) -> Result<Claims, Refusal> {
    let keys: Vec<_> = context.members(&call.realm).keys.values().map(SigningKey::public).collect();
    let claims = token::verify(call.text(0, "the ticket")?, &keys, &call.realm, context.wall_ms);
    claims.map_err(|error| Refusal::bad_signature(format!("the ticket does not count: {error}")))
}

/// The public keys of a realm, as a JSON Web Key Set.
pub fn list_keys(context: Context<'_>, call: &Call, _: &mut Secrets) -> Result<Plan, Refusal> {
    let keys: Vec<_> = context.members(&call.realm).keys.values().map(SigningKey::jwk).collect();
    Ok(Plan::answer(json!({ "keys": keys })))
}

/// New tickets get a new key. Earlier ones count on, unless the keyword `revoke` is true.
pub fn rotate_keys(context: Context<'_>, call: &Call, secrets: &mut Secrets) -> Result<Plan, Refusal> {
    let (mut draft, realm) = (Draft::new(context), call.realm.clone());
    if put_new_key(&mut draft, &realm, secrets)?.is_none() {
        return Ok(Plan::answer(Value::Null));
    }
    let mut before: Vec<_> = context.members(&realm).keys.values().collect();
    before.sort_unstable_by_key(|key| std::cmp::Reverse(key.created_ms));
    // A key has signed nothing since the next one was made.
    let mut unused_since_ms = context.wall_ms;
    for (at, key) in before.into_iter().enumerate() {
        let is_expired = unused_since_ms + EXPIRY_MS_MAX < context.wall_ms;
        if call.is_set("revoke") || is_expired || at + 1 >= KEYS_MAX {
            draft.delete(Kind::SigningKey, (&realm, &key.id));
        }
        unused_since_ms = key.created_ms;
    }
    Ok(Plan::write(draft, move |directory| {
        let keys = directory.get(&realm).map(|members| members.keys.values().map(SigningKey::jwk).collect());
        json!({ "keys": keys.unwrap_or_else(Vec::new) })
    }))
}

/// None: its seed is yet to be drawn.
fn put_new_key(
    draft: &mut Draft<'_>,
    realm: &str,
    secrets: &mut Secrets,
) -> Result<Option<SigningKey>, Refusal> {
    let Some(seed) = secrets.random("signing key") else { return Ok(None) };
    let key = SigningKey::new(seed, draft.context.wall_ms);
    draft.put(Kind::SigningKey, (realm, &key.id), None, key.fields())?;
    Ok(Some(key))
}

/// How long a ticket counts at most, and if nothing else is said.
const EXPIRY_MS_MAX: u64 = 30 * 86_400_000;
/// Tickets of a user that are revoked one by one.
const REVOKED_MAX: usize = 256;
/// Keys of a realm.
const KEYS_MAX: usize = 8;

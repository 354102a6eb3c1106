//! Tickets: tokens that the router signs for a user, who can log in with them instead of a password.
//!
//! A realm gets its first key with its first ticket. A ticket is not stored: it counts until it expires, the
//! user's tickets are revoked, or its key is gone. A single one is revoked by the time at which it was
//! issued.
//!
//! A single sign-on ticket is signed by the SSO realm and names each realm in which it counts.

use crate::password::Secrets;
use crate::plan::{Call, Context, Draft, Plan, shown};
use crate::refusal::Refusal;
use crate::user::StoredUser;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use model::security::token::{self, Claims};
use model::security::{Permission, User, VerifyingKey, folded};
use procedures::table::TicketIssue;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use std::fmt;
use store::document::{Document, Fields};
use store::value::Kind;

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

/// For the caller, or for the user that an administrator names.
pub fn issue(
    context: Context<'_>,
    call: &Call,
    secrets: &mut Secrets,
    it: TicketIssue,
) -> Result<Plan, Refusal> {
    let name = it.user.unwrap_or_else(|| call.asker.authid.clone());
    let (directory, realm) = (context.directory, call.realm.as_str());
    let (user, home) = account(context, call, &name)?;
    let is_sso = is_sso(context, call, &user, home, it.allow_sso)?;
    let name = user.name;
    if user.is_disabled {
        return Err(Refusal::not_authorized(format!("user {name:?} is disabled")));
    }
    let expiry_ms = match it.expiry_time_secs {
        None => EXPIRY_MS_MAX,
        Some(seconds) => {
            let seconds =
                u64::try_from(seconds).ok().filter(|seconds| (1..=EXPIRY_MS_MAX / 1_000).contains(seconds));
            let text = format!("expiry_time_secs is 1 to {}", EXPIRY_MS_MAX / 1_000);
            seconds.ok_or_else(|| Refusal::property_range_limit(text))? * 1_000
        }
    };
    let (mut draft, signer) = (Draft::new(context), if is_sso { home } else { realm });
    let Some(key) = newest_key(&mut draft, signer, secrets)? else { return Ok(Plan::answer(Value::Null)) };
    // A linked realm may have a user of its own with this name, who is somebody else.
    let linked = directory.dependents(home).map(String::as_str);
    let realms: Vec<_> = if is_sso { linked.chain([home]).collect() } else { vec![realm] };
    let accounts = realms.into_iter().filter_map(|realm| {
        let (user, its_home) = directory.account(realm, &name)?;
        (its_home == home && user.name == name).then_some((realm, user.tickets_since_ms))
    });
    let (realms, since_ms): (Vec<_>, Vec<_>) = accounts.unzip();
    let since_ms = since_ms.into_iter().max().unwrap_or(0);
    let issued_ms = readable(context.wall_ms.max(since_ms));
    let expires_ms = issued_ms + expiry_ms;
    let claims =
        Claims { subject: name, audience: realm.to_owned(), issued_ms, expires_ms, ..Claims::default() };
    let ticket = token::sign_for(&key.pair(), &key.id, &claims, &realms);
    if ticket.len() > token::TOKEN_BYTES_MAX {
        return Err(Refusal::property_range_limit("too many realms for one ticket; set allow_sso to false"));
    }
    let answer = json!({
        "id": issued_ms.to_string(),
        "ticket": ticket,
        "issued_at": issued_ms / 1_000,
        "expires_at": expires_ms / 1_000,
        "scope": {
            "realm": (!is_sso).then_some(realm), "realms": realms,
            "client_id": it.client_id, "device_id": it.device_id,
        },
    });
    Ok(Plan::write(draft, move |_| answer))
}

/// Signs a ticket for one realm; with a `client` it is an access token. None: the order is planned again.
pub fn sign(
    draft: &mut Draft<'_>,
    secrets: &mut Secrets,
    realm: &str,
    user: &User,
    client: &str,
    seconds: u32,
) -> Result<Option<(String, Claims)>, Refusal> {
    let Some(key) = newest_key(draft, realm, secrets)? else { return Ok(None) };
    let mut issued_ms = readable(draft.context.wall_ms.max(user.tickets_since_ms));
    while user.revoked_tickets.contains(&issued_ms) {
        issued_ms = readable(issued_ms + 1);
    }
    let claims = Claims {
        subject: user.name.clone(),
        audience: realm.to_owned(),
        issued_ms,
        expires_ms: issued_ms + u64::from(seconds) * 1_000,
        client: client.to_owned(),
        ..Claims::default()
    };
    Ok(Some((token::sign(&key.pair(), &key.id, &claims), claims)))
}

/// Makes a ticket void that its holder gives back. One that does not count, or is of another client, is
/// ignored.
pub fn withdraw(
    context: Context<'_>,
    call: &Call,
    secrets: &mut Secrets,
    text: &str,
    client: &str,
) -> Result<Plan, Refusal> {
    let (keys, mut draft) = (context.directory.ticket_keys(&call.realm), Draft::new(context));
    if let Ok(claims) = token::verify(text, &keys, &call.realm, context.wall_ms)
        && claims.client == client
        && let Ok((home, before)) = context.record(&call.realm, &claims.subject)
        && let Some([random, ..]) = secrets.random("place")
    {
        let lifetime = claims.issued_ms..claims.expires_ms;
        draft.change_user(home, before, |stored| stored.withdraw(lifetime, context.wall_ms, random))?;
    }
    Ok(Plan::write(draft, |_| json!({})))
}

/// The key that signs for a realm, which may be its first. None: as for [`put_new_key`].
fn newest_key(
    draft: &mut Draft<'_>,
    realm: &str,
    secrets: &mut Secrets,
) -> Result<Option<SigningKey>, Refusal> {
    match draft.context.members(realm).keys.values().max_by_key(|key| (key.created_ms, &key.id)) {
        Some(key) => Ok(Some(key.clone())),
        None => put_new_key(draft, realm, secrets),
    }
}

/// Decides the scope of a ticket, or refuses it. Users get the widest one unless they decline it;
/// administrators have to ask for it.
fn is_sso(
    context: Context<'_>,
    call: &Call,
    user: &User,
    home: &str,
    allow: Option<bool>,
) -> Result<bool, Refusal> {
    let directory = context.directory;
    let is_possible = context.members(home).settings.as_ref().is_some_and(|settings| settings.is_sso_realm)
        && (home == call.realm || directory.sso_realm(&call.realm) == Some(home));
    let is_wanted = allow.unwrap_or(!call.asker.is_operator);
    if call.asker.is_operator {
        return Ok(is_wanted && is_possible);
    }
    let may = |scope| !directory.is_enabled(&call.realm) || is_granted(context, &call.realm, user, scope);
    // A linked realm decides itself who logs in under a name, so the SSO realm must agree.
    let home_agrees =
        || directory.user(home, &user.name).is_some_and(|there| is_granted(context, home, &there, "sso"));
    let is_sso = is_wanted && is_possible && may("sso") && home_agrees();
    let is_own = call.asker.realm == call.realm && call.asker.authid == user.name;
    if is_own && (is_sso || may("local")) {
        Ok(is_sso)
    } else {
        Err(Refusal::not_authorized("you may not get this ticket"))
    }
}

/// Whether the grants of a realm let a user get tickets of this scope.
fn is_granted(context: Context<'_>, realm: &str, user: &User, scope: &str) -> bool {
    let access = context.directory.access(realm, &user.name, &user.groups);
    ["signalbox", "bondy"]
        .iter()
        .any(|product| access.allows(Permission::Issue, &format!("{product}.ticket.scope.{scope}")))
}

fn account<'a>(context: Context<'a>, call: &'a Call, name: &str) -> Result<(User, &'a str), Refusal> {
    let missing =
        || Refusal::not_found(format!("there is no user {:?} in realm {:?}", shown(name), call.realm));
    context.directory.account(&call.realm, &folded(name)).ok_or_else(missing)
}

/// A time that is the same after it was written in seconds and read again.
fn readable(ms: u64) -> u64 {
    let is_readable = |ms: &u64| (*ms as f64 / 1_000.0 * 1_000.0) as u64 == *ms;
    (ms..).find(is_readable).unwrap_or(ms)
}

/// Whose ticket it is and how long it counts, or that it does not.
pub fn verify(context: Context<'_>, call: &Call, ticket: &Value) -> Result<Plan, Refusal> {
    let ticket = ticket.as_str().ok_or_else(|| Refusal::invalid_argument("the ticket must be a text"));
    let claims = match ticket.and_then(|ticket| claims(context, call, ticket)) {
        Ok(claims) => claims,
        Err(refusal) => return Ok(Plan::answer(json!({ "valid": false, "reason": refusal.text }))),
    };
    let user = context.directory.account(&call.realm, &claims.subject).map(|(user, _)| user);
    let user = user.filter(|user| user.name == claims.subject && !user.is_disabled);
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
pub fn revoke(context: Context<'_>, call: &Call, ticket: &str) -> Result<Plan, Refusal> {
    let claims = claims(context, call, ticket)?;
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
pub fn revoke_all(context: Context<'_>, call: &Call, name: &str) -> Result<Plan, Refusal> {
    change_user(context, call, name, |user| {
        user.end_tickets(context.wall_ms);
        Ok(())
    })
}

fn change_user(
    context: Context<'_>,
    call: &Call,
    name: &str,
    change: impl Fn(&mut StoredUser) -> Result<(), Refusal>,
) -> Result<Plan, Refusal> {
    let (User { name, .. }, home) = account(context, call, name)?;
    let mut draft = Draft::new(context);
    // The record in the SSO realm counts in all linked realms.
    for realm in [call.realm.as_str(), home] {
        let Some(before) = context.members(realm).users.get(&name) else { continue };
        let mut user = before.clone();
        change(&mut user)?;
        draft.put(Kind::User, (realm, &name), Some(before.fields()), user.fields())?;
    }
    Ok(Plan::write(draft, |_| Value::Null))
}

fn claims(context: Context<'_>, call: &Call, ticket: &str) -> Result<Claims, Refusal> {
    let keys = context.directory.ticket_keys(&call.realm);
    let claims = token::verify(ticket, &keys, &call.realm, context.wall_ms);
    claims.map_err(|error| Refusal::bad_signature(format!("the ticket does not count: {error}")))
}

/// The public keys of a realm, as a JSON Web Key Set.
pub fn list_keys(context: Context<'_>, call: &Call) -> Result<Plan, Refusal> {
    let keys: Vec<_> = context.members(&call.realm).keys.values().map(SigningKey::jwk).collect();
    Ok(Plan::answer(json!({ "keys": keys })))
}

/// New tickets get a new key. Earlier ones count on, unless `revoke` is true.
pub fn rotate_keys(
    context: Context<'_>,
    call: &Call,
    secrets: &mut Secrets,
    revoke: bool,
) -> Result<Plan, Refusal> {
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
        if revoke || is_expired || at + 1 >= KEYS_MAX {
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
pub const EXPIRY_SECS_MAX: u32 = 30 * 86_400;
const EXPIRY_MS_MAX: u64 = EXPIRY_SECS_MAX as u64 * 1_000;
/// Tickets of a user that are revoked one by one.
const REVOKED_MAX: usize = 256;
/// Keys of a realm.
const KEYS_MAX: usize = 8;

//! Tickets: tokens that the router signs for a user, who can log in with them instead of a password.
//!
//! A realm gets its first key with its first ticket. A ticket is not stored: it counts until it expires, the
//! user's tickets are revoked, or its key is gone. A single one is revoked by the time at which it was
//! issued.
//!
//! A single sign-on ticket is signed by the SSO realm and names each realm in which it counts.

use crate::directory::Members;
use crate::plan::{Draft, Interrupt, Later, NOBODY, key};
use crate::refusal::Refusal;
use crate::user::StoredUser;
use model::security::token::{self, Claims};
use model::security::{Permission, User, VerifyingKey, folded, jwks};
use procedures::table::TicketIssue;
use procedures::types::{KeySet, OauthBody, Scope, Ticket, TicketCheck, TicketClaims};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::Value;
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
        jwks::public_key(&self.seed, &self.id)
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
pub fn issue(draft: &mut Draft<'_>, it: TicketIssue) -> Result<Ticket, Interrupt> {
    let name = it.user.unwrap_or_else(|| draft.asker.authid.clone());
    let (directory, realm) = (draft.directory, draft.realm);
    let (user, home) = account(draft, &name)?;
    let is_sso = is_sso(draft, &user, home, it.allow_sso)?;
    let name = user.name;
    if user.is_disabled {
        return Err(Refusal::not_authorized(format!("user {name:?} is disabled")).into());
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
    let key = newest_key(draft, if is_sso { home } else { realm })?;
    // A linked realm may have a user of its own with this name, who is somebody else.
    let linked = directory.dependents(home).map(String::as_str);
    let realms: Vec<_> = if is_sso { linked.chain([home]).collect() } else { vec![realm] };
    let accounts = realms.into_iter().filter_map(|realm| {
        let (user, its_home) = directory.account(realm, &name)?;
        (its_home == home && user.name == name).then_some((realm, user.tickets_since_ms))
    });
    let (realms, since_ms): (Vec<_>, Vec<_>) = accounts.unzip();
    let since_ms = since_ms.into_iter().max().unwrap_or(0);
    let issued_ms = readable(draft.wall_ms.max(since_ms));
    let expires_ms = issued_ms + expiry_ms;
    let claims =
        Claims { subject: name, audience: realm.to_owned(), issued_ms, expires_ms, ..Claims::default() };
    let ticket = token::sign_for(&key.seed, &key.id, &claims, &realms);
    if ticket.len() > token::TOKEN_BYTES_MAX {
        return Err(
            Refusal::property_range_limit("too many realms for one ticket; set allow_sso to false").into()
        );
    }
    let scope = Scope {
        realm: (!is_sso).then(|| realm.to_owned()),
        realms: realms.into_iter().map(str::to_owned).collect(),
        client_id: it.client_id.into(),
        device_id: it.device_id.into(),
    };
    let (issued_at, expires_at) = (issued_ms / 1_000, expires_ms / 1_000);
    Ok(Ticket { id: issued_ms.to_string(), ticket, issued_at, expires_at, scope })
}

/// Signs a ticket for the realm of the order; with a `client` it is an access token.
pub fn sign(
    draft: &mut Draft<'_>,
    user: &User,
    client: &str,
    secs: u32,
) -> Result<(String, Claims), Interrupt> {
    let key = newest_key(draft, draft.realm)?;
    let mut issued_ms = readable(draft.wall_ms.max(user.tickets_since_ms));
    while user.revoked_tickets.contains(&issued_ms) {
        issued_ms = readable(issued_ms + 1);
    }
    let claims = Claims {
        subject: user.name.clone(),
        audience: draft.realm.to_owned(),
        issued_ms,
        expires_ms: issued_ms + u64::from(secs) * 1_000,
        client: client.to_owned(),
        ..Claims::default()
    };
    Ok((token::sign(&key.seed, &key.id, &claims), claims))
}

/// Makes a ticket void that its holder gives back. One that does not count, or is of another client, is
/// ignored.
pub fn withdraw(draft: &mut Draft<'_>, text: &str, client: &str) -> Result<OauthBody, Interrupt> {
    if let Ok(claims) = claims(draft, text)
        && claims.client == client
        && let Ok((home, stored)) = draft.record(draft.realm, &claims.subject)
    {
        let mut stored = stored.clone();
        stored.withdraw(claims.issued_ms..claims.expires_ms, draft.wall_ms, draft.random("place")?[0]);
        draft.put_user(home, &stored)?;
    }
    Ok(OauthBody::default())
}

/// The key that signs for a realm, which may be its first.
fn newest_key(draft: &mut Draft<'_>, realm: &str) -> Result<SigningKey, Interrupt> {
    let newest = draft.members(realm).keys.values().max_by_key(|key| (key.created_ms, &key.id));
    newest.map_or_else(|| put_new_key(draft, realm), |key| Ok(key.clone()))
}

/// Decides the scope of a ticket, or refuses it. Users get the widest one unless they decline it;
/// administrators have to ask for it.
fn is_sso(draft: &Draft<'_>, user: &User, home: &str, allow: Option<bool>) -> Result<bool, Refusal> {
    let directory = draft.directory;
    let is_possible = draft.members(home).settings.as_ref().is_some_and(|settings| settings.is_sso_realm)
        && (home == draft.realm || directory.sso_realm(draft.realm) == Some(home));
    let is_wanted = allow.unwrap_or(!draft.asker.is_operator);
    if draft.asker.is_operator {
        return Ok(is_wanted && is_possible);
    }
    let may = |scope| !directory.is_enabled(draft.realm) || is_granted(draft, draft.realm, user, scope);
    // A linked realm decides itself who logs in under a name, so the SSO realm must agree.
    let home_agrees =
        || directory.user(home, &user.name).is_some_and(|there| is_granted(draft, home, &there, "sso"));
    let is_sso = is_wanted && is_possible && may("sso") && home_agrees();
    let is_own = draft.asker.realm == draft.realm && draft.asker.authid == user.name;
    if is_own && (is_sso || may("local")) {
        Ok(is_sso)
    } else {
        Err(Refusal::not_authorized("you may not get this ticket"))
    }
}

/// Whether the grants of a realm let a user get tickets of this scope.
fn is_granted(draft: &Draft<'_>, realm: &str, user: &User, scope: &str) -> bool {
    let access = draft.directory.access(realm, &user.name, &user.groups);
    ["signalbox", "bondy"]
        .iter()
        .any(|product| access.allows(Permission::Issue, &format!("{product}.ticket.scope.{scope}")))
}

fn account<'a>(draft: &Draft<'a>, name: &str) -> Result<(User, &'a str), Refusal> {
    draft.directory.account(draft.realm, &folded(name)).ok_or_else(|| draft.missing("user", name))
}

/// A time that is the same after it was written in seconds and read again.
fn readable(ms: u64) -> u64 {
    let is_readable = |ms: &u64| (*ms as f64 / 1_000.0 * 1_000.0) as u64 == *ms;
    (ms..).find(is_readable).unwrap_or(ms)
}

/// Whose ticket it is and how long it counts, or that it does not.
pub fn verify(draft: &Draft<'_>, ticket: &Value) -> TicketCheck {
    let ticket = ticket.as_str().ok_or_else(|| Refusal::invalid_argument("the ticket must be a text"));
    let claims = match ticket.and_then(|ticket| claims(draft, ticket)) {
        Ok(claims) => claims,
        Err(refusal) => return TicketCheck { valid: false, reason: Some(refusal.text), claims: None },
    };
    let user = draft.directory.account(draft.realm, &claims.subject).map(|(user, _)| user);
    let user = user.filter(|user| user.name == claims.subject && !user.is_disabled);
    let is_valid = user.is_some_and(|user| {
        claims.issued_ms >= user.tickets_since_ms && !user.revoked_tickets.contains(&claims.issued_ms)
    });
    let (issued_at, expires_at) = (claims.issued_ms / 1_000, claims.expires_ms / 1_000);
    let claims = TicketClaims { authid: claims.subject, realm: claims.audience, issued_at, expires_at };
    TicketCheck { valid: is_valid, reason: None, claims: Some(claims) }
}

/// Makes one ticket void.
pub fn revoke(draft: &mut Draft<'_>, ticket: &str) -> Result<(), Refusal> {
    let claims = claims(draft, ticket)?;
    for (realm, mut user) in records(draft, &claims.subject)? {
        let tickets = &mut user.user.revoked_tickets;
        // Those that have expired do not count anyway.
        tickets.retain(|issued_ms| issued_ms + EXPIRY_MS_MAX > draft.wall_ms);
        if tickets.len() >= REVOKED_MAX && !tickets.contains(&claims.issued_ms) {
            let text = format!("{REVOKED_MAX} tickets of this user are revoked; revoke all of them");
            return Err(Refusal::property_range_limit(text));
        }
        tickets.push(claims.issued_ms);
        draft.put_user(realm, &user)?;
    }
    Ok(())
}

/// Makes all tickets of a user void that there are.
pub fn revoke_all(draft: &mut Draft<'_>, name: &str) -> Result<(), Refusal> {
    records(draft, name)?.into_iter().try_for_each(|(realm, mut user)| {
        user.end_tickets(draft.wall_ms);
        draft.put_user(realm, &user)
    })
}

/// The records of a user by realm. The one in the SSO realm counts in all linked realms.
fn records<'a>(draft: &Draft<'a>, name: &str) -> Result<Vec<(&'a str, StoredUser)>, Refusal> {
    let (User { name, .. }, home) = account(draft, name)?;
    let record = |realm| Some((realm, draft.members(realm).users.get(&name)?.clone()));
    Ok([draft.realm, home].into_iter().filter_map(record).collect())
}

fn claims(draft: &Draft<'_>, ticket: &str) -> Result<Claims, Refusal> {
    let keys = draft.directory.ticket_keys(draft.realm);
    let claims = token::verify(ticket, &keys, draft.realm, draft.wall_ms);
    claims.map_err(|error| Refusal::bad_signature(format!("the ticket does not count: {error}")))
}

/// The public keys of a realm, as a JSON Web Key Set.
pub fn list_keys(members: &Members) -> KeySet {
    KeySet { keys: members.keys.values().map(|key| key.jwk().into()).collect() }
}

/// New tickets get a new key. Earlier ones count on, unless `revoke` is true.
pub fn rotate_keys(draft: &mut Draft<'_>, revoke: bool) -> Result<Later<KeySet>, Interrupt> {
    let realm = draft.realm.to_owned();
    put_new_key(draft, &realm)?;
    let mut before: Vec<_> = draft.members(&realm).keys.values().collect();
    before.sort_unstable_by_key(|key| std::cmp::Reverse(key.created_ms));
    // A key has signed nothing since the next one was made.
    let mut unused_since_ms = draft.wall_ms;
    for (at, key) in before.into_iter().enumerate() {
        let is_expired = unused_since_ms + EXPIRY_MS_MAX < draft.wall_ms;
        if revoke || is_expired || at + 1 >= KEYS_MAX {
            draft.delete(Kind::SigningKey, &realm, &key.id);
        }
        unused_since_ms = key.created_ms;
    }
    Ok(Box::new(move |directory| Some(list_keys(directory.get(&realm).unwrap_or(&NOBODY)))))
}

fn put_new_key(draft: &mut Draft<'_>, realm: &str) -> Result<SigningKey, Interrupt> {
    let new = SigningKey::new(draft.random("signing key")?, draft.wall_ms);
    draft.put(Kind::SigningKey, key(realm, &new.id), None, new.fields())?;
    Ok(new)
}

/// How long a ticket counts at most, and by default.
pub const EXPIRY_SECS_MAX: u32 = 30 * 86_400;
const EXPIRY_MS_MAX: u64 = EXPIRY_SECS_MAX as u64 * 1_000;
/// Tickets of a user that are revoked one by one.
const REVOKED_MAX: usize = 256;
/// Keys of a realm.
const KEYS_MAX: usize = 8;

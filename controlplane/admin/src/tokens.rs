//! Bearer tokens of the admin endpoint.
//!
//! A token is a user of the administration realm without credentials, so it is stored, replicated, disabled
//! and deleted like one. Its `meta` has the hash of the token, its role and its end. A token is 244 random
//! bits, so a quick hash is enough, and nobody can guess one.
//!
//! `NAME.SECRET`, where the user is `token:NAME`.

use crate::reply::{Stopping, invalid, own_order, value};
use base::time::iso_8601;
use base::uri::wamp;
use blake3::Hash;
use drivers::io::driver::Handle;
use local::clock::wall_us;
use model::security::order::{ADMIN_REALM, Asker, Reply};
use procedures::table::{RealmGet, TokenCreate, UserAdd, UserDelete, UserGet};
use procedures::types::{Caller, NewToken, Role, Token};
use procedures::{Page, Procedure};
use security::administrators::{self, TOKEN_PREFIX};
use security::user::{StoredUser, show_meta};
use serde_json::{Value, json};

pub async fn revoke(handle: &Handle, asker: &Asker, name: &str) -> Result<(), Reply> {
    ask(handle, asker, UserDelete { user: user_of(name) }).await.map(drop)
}

/// Only this answer shows the token.
pub async fn create(handle: &Handle, asker: &Asker, it: TokenCreate) -> Result<NewToken, Reply> {
    let (name, realm) = (it.name.as_str(), it.realm.as_deref());
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_plain) {
        return Err(invalid(format!("the name of a token is 1 to {NAME_BYTES_MAX} of 0-9, a-z, - and _")));
    }
    let role = it.role.map_or(Ok(Role::Administrator), |role| serde_json::from_value(role.into()));
    let role = role.map_err(|_| invalid("the role of a token is administrator or viewer"))?;
    let expires_ms = it.expires_in.map(|seconds| now_ms().saturating_add(seconds.saturating_mul(1_000)));
    if let Some(realm) = realm {
        check_realm(handle, realm).await?;
    }
    let secret = random();
    let mut meta = json!({ "role": role, "realm": realm, "expires_ms": expires_ms });
    meta[hash_key(realm)] = hash(&secret).to_hex().as_str().into();
    let user = json!({ "username": user_of(name), "meta": meta });
    ask(handle, asker, UserAdd { user }).await?;
    let (expires, token) = (expires_ms.map(iso_8601), format!("{name}.{secret}"));
    Ok(NewToken { holder: Caller { name: it.name, role, realm: it.realm }, expires, token })
}

async fn check_realm(handle: &Handle, realm: &str) -> Result<(), Reply> {
    if realm == ADMIN_REALM {
        return Err(invalid("leave the realm out to get a token for all realms"));
    }
    value(handle.order(own_order(RealmGet {}.in_realm(realm))).await).map(drop)
}

pub async fn list(handle: &Handle, page: Page) -> Result<Vec<Token>, Stopping> {
    let show = |(name, StoredUser { user, .. }): (&str, &StoredUser)| {
        let meta = show_meta(&user.meta).0;
        let realm = meta["realm"].as_str().map(str::to_owned);
        let holder = Caller { name: name.to_owned(), role: role(&meta), realm };
        Token { holder, expires: meta["expires_ms"].as_u64().map(iso_8601), enabled: !user.is_disabled }
    };
    let listed = handle.view(move |view| {
        let tokens = administrators::tokens(view.control_plane.security().directory());
        page.select_all(tokens.map(|token| (token.0, token))).map(show).collect()
    });
    listed.await.ok_or(Stopping)
}

pub fn caller(asker: Asker) -> Caller {
    let role = if asker.is_viewer { Role::Viewer } else { Role::Administrator };
    Caller { name: asker.authid, role, realm: (!asker.is_operator).then_some(asker.realm) }
}

/// A token whose role is unknown may only read.
fn role(meta: &Value) -> Role {
    if meta["role"] == json!(Role::Administrator) { Role::Administrator } else { Role::Viewer }
}

/// The holder of this token.
pub async fn find(handle: &Handle, token: &str) -> Option<Asker> {
    let (name, secret) = token.split_once('.')?;
    if name.len() > NAME_BYTES_MAX || !name.bytes().all(is_plain) {
        return None;
    }
    let reader = Asker { realm: ADMIN_REALM.to_owned(), is_operator: true, ..Asker::default() };
    let user = ask(handle, &reader, UserGet { user: user_of(name) }).await.ok()?;
    let meta = &user["meta"];
    let realm = meta["realm"].as_str();
    // Hashes are compared in constant time.
    let is_it = Hash::from_hex(meta[hash_key(realm)].as_str()?).ok()? == hash(secret);
    let is_over = meta["expires_ms"].as_u64().is_some_and(|end| end <= now_ms());
    (is_it && !is_over && user["enabled"] == true).then(|| Asker {
        authid: user_of(name),
        realm: realm.unwrap_or(ADMIN_REALM).to_owned(),
        is_operator: realm.is_none(),
        is_viewer: role(meta) == Role::Viewer,
        ..reader
    })
}

/// The key of the hash in `meta`. Earlier releases would accept the token of one realm for all realms, so
/// they must not find its hash.
const fn hash_key(realm: Option<&str>) -> &'static str {
    if realm.is_some() { "realm_token" } else { "token" }
}

/// 244 random bits as text.
pub fn random() -> String {
    format!("{}{}", uuid::Uuid::new_v4().simple(), uuid::Uuid::new_v4().simple())
}

pub fn hash(secret: &str) -> Hash {
    blake3::hash(secret.as_bytes())
}

async fn ask(handle: &Handle, asker: &Asker, procedure: impl Procedure) -> Result<Value, Reply> {
    let order = procedure.in_realm(ADMIN_REALM).order(asker.clone());
    value(handle.order(order).await).map_err(|reply| match reply {
        Reply::Failed { uri, .. } if uri == "signalbox.error.not_found" => {
            Reply::failed(&uri, "there is no such token")
        }
        Reply::Failed { uri, .. } if uri == "signalbox.error.already_exists" => {
            Reply::failed(&uri, "there is a token of this name; revoke it first")
        }
        Reply::Failed { uri, .. } if uri == wamp::NO_SUCH_REALM => {
            Reply::failed(&uri, "the administration realm is not there yet; try again in a moment")
        }
        other => other,
    })
}

fn user_of(name: &str) -> String {
    format!("{TOKEN_PREFIX}{name}")
}

const fn is_plain(byte: u8) -> bool {
    matches!(byte, b'0'..=b'9' | b'a'..=b'z' | b'-' | b'_')
}

fn now_ms() -> u64 {
    wall_us() / 1_000
}

const NAME_BYTES_MAX: usize = 64;

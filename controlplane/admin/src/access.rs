//! Authenticates a request to the admin endpoint, and checks its sender against the [`Need`] of the route.
//!
//! The node's own operator has a token too: the file `operator.token`, new at each start, which only the
//! owner of the data folder can read.

use crate::answer::{Failure, fail};
use crate::audit::{AuditLog, Entry, if_exists};
use crate::guard::{self, Refusal};
use crate::passwords::{self, Attempts};
use crate::request::Client;
use crate::tokens;
use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use blake3::Hash;
use drivers::io::driver::Handle;
use drivers::reload::Facts;
use model::security::order::{ADMIN_REALM, Asker};
use procedures::Need;
use security::names::ANONYMOUS;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

/// Checks the credentials of requests.
#[derive(Clone)]
pub struct Gate {
    handle: Handle,
    audit: AuditLog,
    facts: Arc<Facts>,
    /// The hash of the operator's token.
    operator: Hash,
    passwords: Arc<Attempts>,
    is_open: bool,
    origins: Arc<[String]>,
}

impl Gate {
    pub fn new(
        handle: Handle,
        audit: AuditLog,
        facts: Arc<Facts>,
        operator: Hash,
        is_open: bool,
        origins: Arc<[String]>,
    ) -> Self {
        Self { handle, audit, facts, operator, passwords: Arc::default(), is_open, origins }
    }
}

/// Middleware: lets the request pass with an [`Asker`], or refuses it.
pub(super) async fn check(
    State((gate, need)): State<(Gate, Need)>,
    Extension(client): Extension<Client>,
    mut request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let asker = asker(&gate, client, request.headers()).await?;
    let refusal = match &asker {
        Some(asker) => refusal_of_asker(asker, need, &request),
        None if !need.may_be_open() || !gate.is_open => return Err(needs_token()),
        None if need == Need::Change => guard::check_change(&gate.facts, client, request.headers()).err(),
        None => guard::check_read(&gate.facts, &gate.origins, request.headers()).err(),
    };
    let asker = asker.unwrap_or_else(|| {
        let (realm, authid, origin) = (ADMIN_REALM.to_owned(), ANONYMOUS.to_owned(), client.0.to_string());
        Asker { realm, authid, origin, is_operator: true, is_viewer: need != Need::Change }
    });
    // Procedures leave their own lines.
    let is_refused_change = refusal.is_some() && !request.method().is_safe();
    let entry = (need == Need::Change || is_refused_change).then(|| {
        Entry::new(&asker, request.method().as_str(), vec![without_secret(request.uri().path()).into()])
    });
    let response = match refusal {
        Some(refusal) => fail(StatusCode::FORBIDDEN, refusal).into_response(),
        None => {
            request.extensions_mut().insert(asker);
            next.run(request).await
        }
    };
    if let Some(entry) = entry {
        let status = response.status();
        let outcome = if status.is_success() { Ok(()) } else { Err(status.as_str()) };
        gate.audit.write(entry, outcome).await;
    }
    Ok(response)
}

/// A token or API key may stand in place of its name.
fn without_secret(path: &str) -> &str {
    let start = path.rsplit_once('/').map(|(start, _)| start);
    start.filter(|start| *start == "/tokens" || start.ends_with("/api_keys")).unwrap_or(path)
}

fn refusal_of_asker(asker: &Asker, need: Need, request: &Request) -> Option<Refusal> {
    let (changes, headers) = (!request.method().is_safe(), request.headers());
    match need {
        _ if changes && headers.contains_key(ORIGIN) && !is_own_page(headers) => Some(Refusal::Origin),
        Need::Token | Need::ReadRealm => None,
        _ if !asker.is_operator => Some(Refusal::OneRealm),
        _ => (changes && asker.is_viewer).then_some(Refusal::Viewer),
    }
}

/// Whether a page of this endpoint sends the request with a bearer token. A password does not count, because
/// browsers add it by themselves.
fn is_own_page(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let is_bearer = text(AUTHORIZATION.as_str()).to_ascii_lowercase().starts_with("bearer ");
    let is_host =
        text(ORIGIN.as_str()).split_once("://").is_some_and(|(_, host)| host == text(HOST.as_str()));
    is_bearer && (is_host || text("sec-fetch-site") == "same-origin")
}

/// None: the request has no credentials.
pub(super) async fn asker(
    gate: &Gate,
    client: Client,
    headers: &HeaderMap,
) -> Result<Option<Asker>, Failure> {
    let Some(header) = headers.get(AUTHORIZATION) else { return Ok(None) };
    let (scheme, rest) = header.to_str().ok().and_then(|header| header.split_once(' ')).unwrap_or_default();
    let (origin, rest) = (client.0.to_string(), rest.trim());
    let found = match scheme.to_ascii_lowercase().as_str() {
        "bearer" if tokens::hash(rest) == gate.operator => {
            let (realm, authid) = (ADMIN_REALM.to_owned(), "operator".to_owned());
            Some(Asker { realm, authid, is_operator: true, ..Asker::default() })
        }
        "bearer" => tokens::find(&gate.handle, rest).await,
        "basic" => passwords::find(&gate.handle, &gate.passwords, client.0.ip(), rest).await,
        _ => return Err(unauthorized("the scheme of Authorization must be Bearer or Basic")),
    };
    let found =
        found.ok_or_else(|| unauthorized("the token or password is wrong, has expired or was revoked"));
    found.map(|asker| Some(Asker { origin, ..asker }))
}

/// Whether a request that passed [`check`] had credentials.
pub(super) fn is_named(asker: &Asker) -> bool {
    // No user can have this name.
    asker.authid != ANONYMOUS
}

/// The answer to a request that needs a token and has none.
pub(super) fn needs_token() -> Failure {
    unauthorized("this needs a token: Authorization: Bearer TOKEN")
}

fn unauthorized(text: &str) -> Failure {
    fail(StatusCode::UNAUTHORIZED, text)
}

/// Writes a secret to a file that only the owner can read. An older file is replaced.
pub fn write_secret(path: &Path, secret: &str) -> io::Result<()> {
    let begun = path.with_extension("new");
    if_exists(std::fs::remove_file(&begun))?;
    let mut file: File = File::options().write(true).create_new(true).mode(0o600).open(&begun)?;
    writeln!(file, "{secret}").and_then(|()| file.sync_all())?;
    std::fs::rename(&begun, path)
}

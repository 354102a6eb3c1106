//! The relying party of OpenID Connect: the authorization code flow with PKCE.
//!
//! ```text
//! login ─ cookie of the attempt ─▶ provider ─▶ callback ─ code ─▶ tokens, UserInfo ─▶ cookie with a ticket
//! ```
//! No node remembers an attempt. Its cookie is `SECRET.TIME.PAGE`; state, nonce and code verifier are digests
//! of it. So any node can take the callback, and only from the browser that began. The browser also keeps
//! the ID token, as `PROVIDER~TOKEN`, because the provider wants it back at the logout.

use crate::endpoints::discovery::{Discovery, Metadata, Tokens, encoded};
use crate::endpoints::response::Response;
use crate::orders::Orders;
use crate::reply::value;
use base::uri::wamp;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use codec::transport::Credentials;
use drivers::io::fetch::FetchError;
use local::clock::wall_us;
use model::security::opaque::digest;
use model::security::order::{Asker, Order, Reply};
use model::security::token::TokenError;
use procedures::Procedure;
use procedures::table::{OidcAdmit, OidcLogout};
use ring::rand::{SecureRandom, SystemRandom};
use security::provider::{IdTokenError, Identity, Provider};
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

/// The keywords of the gateway's order.
#[derive(Deserialize)]
struct Request {
    provider: String,
    query: Value,
    cookies: String,
}

/// One request of a browser.
struct Visit<'a> {
    orders: &'a Orders,
    discovery: &'a Discovery,
    realm: String,
    provider: Provider,
    request: Request,
}

pub async fn respond(orders: &Orders, discovery: &Discovery, order: Order) -> Result<Response, Response> {
    let request: Request = serde_json::from_str(&order.kwargs).map_err(|_| Response::unavailable())?;
    let (realm, name) = (order.asker.realm.clone(), request.provider.clone());
    let provider = orders.handle.view(move |view| {
        let members = view.control_plane.security().directory().get(&realm)?;
        members.settings.as_ref()?.providers.get(&name).cloned()
    });
    let unknown = || Response::error(404, "unknown_provider", "the realm has no such provider");
    let provider = provider.await.flatten().ok_or_else(unknown)?;
    let visit = Visit { orders, discovery, realm: order.asker.realm, provider, request };
    match order.procedure.as_str() {
        "oidc.login" => visit.login().await,
        "oidc.callback" => visit.callback().await,
        "oidc.logout" => visit.logout().await,
        _ => Err(Response::unavailable()),
    }
}

impl Visit<'_> {
    async fn login(&self) -> Result<Response, Response> {
        let page = BASE64_URL_SAFE_NO_PAD.encode(self.landing()?);
        let metadata = self.metadata().await?;
        let mut random = [0; 32];
        SystemRandom::new().fill(&mut random).map_err(|_| Response::unavailable())?;
        let attempt = format!("{}.{}.{page}", digest(random), wall_us() / 1_000_000);
        let [state, nonce, verifier] = self.derive(&attempt);
        let location = with_query(
            &metadata.authorization_endpoint,
            &[
                ("response_type", "code"),
                ("client_id", &self.provider.client_id),
                ("redirect_uri", &self.provider.redirect_uri),
                ("scope", &self.provider.scopes.join(" ")),
                ("state", &state),
                ("nonce", &nonce),
                ("code_challenge", &digest(verifier)),
                ("code_challenge_method", "S256"),
            ],
        );
        Ok(Response::redirect(
            location,
            [self.cookie(&self.attempt_name(&state), &attempt, ATTEMPT_SECS, "lax")],
        ))
    }

    async fn callback(&self) -> Result<Response, Response> {
        if let Some(error) = self.parameter("error") {
            self.discovery.log(&self.provider, format!("the callback has the error {error:.64}")).await;
            return Err(Response::error(403, "access_denied", "the provider has refused the login"));
        }
        let missing = || Response::error(400, "missing_code_or_state", "the callback needs code and state");
        let (code, state) = self.parameter("code").zip(self.parameter("state")).ok_or_else(missing)?;
        let stale =
            || Response::error(400, "invalid_state", "this browser has begun no such login, or too long ago");
        let (attempt, page) = self.attempt(state).ok_or_else(stale)?;
        let metadata = self.metadata().await?;
        let (identity, id_token) = match self.identify(metadata, code, attempt).await {
            Ok(identified) => identified,
            Err(cause) => {
                self.discovery.log(&self.provider, cause.to_string()).await;
                return Err(Response::error(
                    400,
                    "token_exchange_failed",
                    "the provider gave no valid ID token",
                ));
            }
        };
        match value(self.orders.perform(self.order(OidcAdmit { login: identity })).await) {
            Ok(Value::String(ticket)) => {
                let spent = self.cookie(&self.attempt_name(state), "", 0, "lax");
                let ticket = self.realm_cookie(TICKET, &ticket, self.provider.ticket_expiry_secs);
                Ok(Response::redirect(page, [ticket, self.hint_cookie(&id_token).await, spent]))
            }
            Err(Reply::Failed { uri, text }) if uri != wamp::UNAVAILABLE => {
                self.discovery.log(&self.provider, text).await;
                Err(Response::error(403, "access_denied", "this user may not log in here"))
            }
            _ => Err(Response::unavailable()),
        }
    }

    async fn logout(&self) -> Result<Response, Response> {
        let mut page = self.landing()?;
        if let Some(ticket) = Credentials::ticket_in(&self.request.cookies, &self.realm) {
            let order = self.order(OidcLogout { ticket: ticket.into() });
            value(self.orders.handle.order(order).await).map_err(|_| Response::unavailable())?;
        }
        if let Ok(metadata) = self.metadata().await
            && let Some(url) = &metadata.end_session_endpoint
        {
            let mut fields =
                vec![("client_id", &*self.provider.client_id), ("post_logout_redirect_uri", &page)];
            fields.extend(self.hint().map(|hint| ("id_token_hint", hint)));
            page = with_query(url, &fields);
        }
        Ok(Response::redirect(page, [TICKET, HINT].map(|prefix| self.realm_cookie(prefix, "", 0))))
    }

    /// Returns the argument of `oidc.admit`, and the ID token.
    async fn identify(
        &self,
        mut metadata: Arc<Metadata>,
        code: &str,
        attempt: &str,
    ) -> Result<(Value, String), FetchError> {
        // RFC 9207: the code of one provider must not be sent to another.
        if self.parameter("iss").is_some_and(|issuer| issuer != self.provider.issuer) {
            return Err("the callback names another issuer".into());
        }
        let [_, nonce, verifier] = self.derive(attempt);
        let tokens = metadata.redeem(&self.provider, code, &verifier).await?;
        let check = |keys: &[_]| self.provider.identify(&tokens.id_token, keys, &nonce, wall_us() / 1_000);
        let mut identity = check(&metadata.keys);
        if matches!(identity, Err(IdTokenError::Token(TokenError::Key))) {
            metadata = self.discovery.metadata(&self.provider, true).await.unwrap_or(metadata);
            identity = check(&metadata.keys);
        }
        let mut identity = identity?;
        self.complete(&mut identity, &metadata, &tokens).await;
        let admission = identity.admission()?;
        if let Some(claim) = identity.missing_role_claim() {
            let lack =
                format!("no token and no UserInfo has the role_claim {claim}, so the user has no groups");
            self.discovery.note(&self.provider, lack).await;
        }
        Ok((admission, tokens.id_token))
    }

    /// Adds the claims that the ID token lacks. A failing UserInfo endpoint does not end the login.
    async fn complete(&self, identity: &mut Identity<'_>, metadata: &Metadata, tokens: &Tokens) {
        if let Some(access_token) = &tokens.access_token {
            identity.add_access_token(access_token, &metadata.keys);
        }
        if !identity.needs_user_info() {
            return;
        }
        let added = metadata.user_info(&self.provider, tokens).await.and_then(|claims| {
            claims.map_or(Ok(()), |claims| identity.add_user_info(claims)).map_err(FetchError::from)
        });
        if let Err(error) = added {
            self.discovery.note(&self.provider, format!("UserInfo: {error}")).await;
        }
    }

    async fn metadata(&self) -> Result<Arc<Metadata>, Response> {
        let away = || Response::error(502, "provider_unavailable", "the provider cannot be reached");
        self.discovery.metadata(&self.provider, false).await.ok_or_else(away)
    }

    /// State, nonce and code verifier.
    fn derive(&self, attempt: &str) -> [String; 3] {
        ["state", "nonce", "verifier"]
            .map(|purpose| digest(format!("{purpose} {} {} {attempt}", self.realm, self.request.provider)))
    }

    /// The cookie of the attempt with this state, and the page that follows it.
    fn attempt(&self, state: &str) -> Option<(&str, String)> {
        let attempt = self.sent_cookie(&self.attempt_name(state))?;
        let (began, page) = attempt.split_once('.')?.1.split_once('.')?;
        let page = self.provider.landing(str::from_utf8(&BASE64_URL_SAFE_NO_PAD.decode(page).ok()?).ok()?)?;
        let is_fresh = (wall_us() / 1_000_000).abs_diff(began.parse().ok()?) <= u64::from(ATTEMPT_SECS);
        (is_fresh && self.derive(attempt)[0] == state).then_some((attempt, page))
    }

    /// One of 16 names, so that tabs can log in side by side and cookies cannot pile up. With the prefix, no
    /// other host of the domain can set it.
    fn attempt_name(&self, state: &str) -> String {
        let prefix = if self.provider.is_secure() { "__Host-" } else { "" };
        format!("{prefix}signalbox_login_{:x}", state.bytes().fold(0, u8::wrapping_add) % 16)
    }

    /// The cookie that keeps an ID token for the logout, or removes that of an earlier login.
    async fn hint_cookie(&self, id_token: &str) -> String {
        if id_token.len() > HINT_BYTES_MAX {
            let lack =
                format!("the logout gets no id_token_hint: the ID token has over {HINT_BYTES_MAX} bytes");
            self.discovery.note(&self.provider, lack).await;
            return self.realm_cookie(HINT, "", 0);
        }
        let seconds = self.provider.ticket_expiry_secs + HINT_EXTRA_SECS;
        self.realm_cookie(HINT, &format!("{}~{id_token}", self.request.provider), seconds)
    }

    /// The ID token of this browser's login, unless that was at another provider.
    fn hint(&self) -> Option<&str> {
        let (provider, id_token) = self.sent_cookie(&format!("{HINT}{}", self.realm))?.split_once('~')?;
        (provider == self.request.provider && id_token.len() <= HINT_BYTES_MAX).then_some(id_token)
    }

    fn sent_cookie(&self, name: &str) -> Option<&str> {
        let mut cookies = self.request.cookies.split(';').filter_map(|cookie| cookie.trim().split_once('='));
        cookies.find(|(other, _)| *other == name).map(|(_, text)| text)
    }

    fn realm_cookie(&self, prefix: &str, text: &str, seconds: u32) -> String {
        let Provider { cookie_domain: domain, cookie_same_site, .. } = &self.provider;
        let cookie = self.cookie(&format!("{prefix}{}", self.realm), text, seconds, cookie_same_site);
        if domain.is_empty() { cookie } else { format!("{cookie}; Domain={domain}") }
    }

    fn cookie(&self, name: &str, text: &str, seconds: u32, same_site: &str) -> String {
        let secure = if self.provider.is_secure() || same_site == "none" { "; Secure" } else { "" };
        format!("{name}={text}; Path=/; Max-Age={seconds}; HttpOnly; SameSite={same_site}{secure}")
    }

    fn landing(&self) -> Result<String, Response> {
        let text = "redirect_uri must be a path, or a URL of one of the provider's redirect_origins";
        let page = self.provider.landing(self.parameter("redirect_uri").unwrap_or("/"));
        page.ok_or_else(|| Response::error(400, "invalid_redirect_uri", text))
    }

    fn parameter(&self, name: &str) -> Option<&str> {
        self.request.query[name].as_str()
    }

    fn order(&self, procedure: impl Procedure) -> Order {
        procedure.request().order(Asker::gateway(&self.realm))
    }
}

fn with_query(url: &str, fields: &[(&str, &str)]) -> String {
    format!("{url}{}{}", if url.contains('?') { '&' } else { '?' }, encoded(fields))
}

/// The time that a user has at the provider.
const ATTEMPT_SECS: u32 = 600;
/// The names of cookies, before that of the realm.
const TICKET: &str = "signalbox_ticket_";
const HINT: &str = "signalbox_hint_";
/// Browsers drop cookies of over 4 KiB, and nginx by default refuses a response whose head is longer.
const HINT_BYTES_MAX: usize = 2_800;
/// The session at the provider may outlast the ticket.
const HINT_EXTRA_SECS: u32 = 86_400;

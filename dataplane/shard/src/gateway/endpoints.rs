//! The routes of OAuth2 and OpenID Connect. The control plane answers them, but never sees a password.
//!
//! ```text
//! token, revoke ─▶ logins: the client's password, then the user's ─┐
//! jwks, login, callback, logout ───────────────────────────────────┴▶ order ─▶ control plane ─▶ response
//! ```
//! Invariant: a connection has at most one password with the logins thread, so each answer finds its request.

use crate::conn::conns::Conns;
use crate::conn::logins::logins_max;
use crate::gateway::Gateway;
use crate::gateway::connection::Exchange;
use crate::gateway::incoming::Incoming;
use crate::gateway::outcome::{Outcome, Token};
use crate::gateway::routing::named_charset;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::service::logins::client;
use apispec::{Endpoint, Form, parse_form};
use auth::values as login;
use auth::values::{Answer, Hello, Password, Presented, Refusal, Step, TICKETS_SINCE};
use base::limits::LOGIN_PLACE_BYTES;
use codec::wamp::{OwnedValue, Serializer};
use identity::{ConnId, Origin, Slot};
use model::metrics::Counter;
use model::security::order::{ADMIN_REALM, Asker, Order};
use model::uplink::{Class, Request};
use router::context::Context;
use router::env::ShardEnv;
use router::uplink::Waiter;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct Endpoints {
    /// Parked requests, by the number of their token.
    parked: BTreeMap<u64, Parked>,
    /// Request and keyword of each password that is being checked, by slot and generation. It stays until its
    /// answer, even if the request does not.
    checks: BTreeMap<(Slot, u32), (u64, &'static str)>,
    /// Requests of OAuth2 that wait for their turn with the control plane, and those that it has. The latter
    /// stay until their answer, even if the request does not.
    queued: BTreeSet<u64>,
    ordered: BTreeSet<u64>,
}

struct Parked {
    token: Token,
    peer: Origin,
    /// The reason for the log if the credentials or the grant are refused.
    cause: Option<String>,
    realm: String,
    procedure: &'static str,
    kwargs: Vec<(&'static str, OwnedValue)>,
    /// Keyword, name and password; the last one is checked first.
    logins: Vec<(&'static str, String, Password)>,
}

impl<F: Frontends> Exchange<'_, F> {
    /// Answers a request, or returns `None` to park it.
    pub fn begin_endpoint(
        &mut self,
        token: Token,
        request: &Incoming<'_>,
        endpoint: &Endpoint,
    ) -> Option<Outcome> {
        // A wave of ordinary requests waits as other logins do.
        let bytes = request.body.len() + request.head.query.len() + request.head.cookies().len();
        let share = logins_max(self.env()) as usize;
        let parked_max =
            if bytes <= LOGIN_PLACE_BYTES { share.max(PARKED_LONG_MAX) } else { PARKED_LONG_MAX };
        if self.endpoints.parked.len() >= parked_max
            || self.endpoints.checks_for(self.sessions.conn(token.slot).id)
        {
            return Some(unavailable());
        }
        let parked = Parked::read(token, request, endpoint);
        let refusal = parked.map(|parked| self.endpoints.advance(self.sessions, parked)).err();

        refusal.inspect(|refusal| log_refusal(&mut self.sessions.router.cx, request.peer, refusal, None))
    }
}

impl Endpoints {
    /// Forgets a parked request whose client has left or whose time is over.
    pub(super) fn abandon(&mut self, token: Token) {
        self.parked.remove(&token.number);
        self.queued.remove(&token.number);
    }

    fn checks_for(&self, conn: ConnId) -> bool {
        self.checks.contains_key(&(conn.slot, conn.generation))
    }

    /// Has the next password checked, or gives the order in its turn.
    fn advance(&mut self, sessions: &mut Sessions<impl Frontends>, mut parked: Parked) {
        let cx = &mut sessions.router.cx;
        let Token { slot, number } = parked.token;
        if let Some((keyword, name, password)) = parked.logins.pop() {
            let (conn, realm) = (cx.clients.at(slot), parked.realm.clone());
            let hello =
                Hello { realm, authid: Some(name), client: client(conn.origin, None), ..Hello::default() };
            self.checks.insert((slot, conn.id.generation), (number, keyword));
            sessions.request_login(slot, Step::Verify(Box::new(hello), password));
        } else if parked.procedure.starts_with("oauth2.") {
            self.queued.insert(number);
        } else {
            // These wait for a provider, and must not hold up the others.
            parked.order(&mut cx.env);
        }
        self.parked.insert(number, parked);
        self.order_queued(&mut sessions.router.cx.env);
    }

    fn order_queued(&mut self, env: &mut ShardEnv) {
        while self.ordered.len() < ORDERS_MAX.div_ceil(env.config.shards)
            && let Some(number) = self.queued.pop_first()
        {
            self.parked.get_mut(&number).expect("abandon() removes both").order(env);
            self.ordered.insert(number);
        }
    }
}

impl Gateway {
    pub fn checks_password_of(&self, conn: ConnId) -> bool {
        self.endpoints.checks_for(conn)
    }

    #[cold]
    pub fn password_checked(&mut self, sessions: &mut Sessions<impl Frontends>, answer: Answer) {
        let Answer { conn, outcome } = answer;
        let Some((number, keyword)) = self.endpoints.checks.remove(&(conn.slot, conn.generation)) else {
            return;
        };
        let is_open = sessions.router.cx.clients.get(conn).is_some();
        let Some(mut parked) = self.endpoints.parked.remove(&number).filter(|_| is_open) else { return };
        parked.cause = match &outcome {
            login::Outcome::Refused(Refusal::Disallowed(ban)) => Some(ban.to_string()),
            login::Outcome::Welcome(_) if keyword != CLIENT => {
                Some("the user is not in the group resource_owners".to_owned())
            }
            _ => None,
        };
        let (counter, refusal) = match outcome {
            login::Outcome::Welcome(admitted) => {
                let since = admitted.authextra.into_iter().find(|(key, _)| key == TICKETS_SINCE);
                parked.kwargs.extend(admitted.user.zip(since).map(|(user, (_, since_ms))| {
                    (keyword, OwnedValue::dict([("name", user.authid.into()), ("since_ms", since_ms)]))
                }));
                (Counter::LoginsAccepted, None)
            }
            login::Outcome::Refused(Refusal::Limited) => (
                Counter::LoginsLimited,
                Some(error(429, "temporarily_unavailable", "too many logins have failed")),
            ),
            login::Outcome::Refused(Refusal::Busy) => (Counter::LoginsBusy, Some(unavailable())),
            login::Outcome::Refused(Refusal::Banned) => {
                (Counter::LoginsBanned, Some(error(403, "access_denied", "this client is banned")))
            }
            // Without an owner the control plane refuses the grant, as it does for one who may have none.
            _ => (Counter::LoginsFailed, (keyword == CLIENT).then(invalid_client)),
        };
        sessions.count(counter);
        match refusal {
            Some(refusal) => self.answer(sessions, &parked, refusal),
            None => self.endpoints.advance(sessions, parked),
        }
    }

    #[cold]
    pub fn endpoint_answered(
        &mut self,
        sessions: &mut Sessions<impl Frontends>,
        number: u64,
        result: Option<&str>,
    ) {
        self.endpoints.ordered.remove(&number);
        self.endpoints.order_queued(&mut sessions.router.cx.env);
        if let Some(parked) = self.endpoints.parked.remove(&number) {
            self.answer(sessions, &parked, result.and_then(response).unwrap_or_else(unavailable));
        }
    }

    fn answer(&mut self, sessions: &mut Sessions<impl Frontends>, parked: &Parked, outcome: Outcome) {
        log_refusal(&mut sessions.router.cx, parked.peer, &outcome, parked.cause.as_deref());
        self.finish(sessions, parked.token, outcome);
    }
}

impl Parked {
    fn order(&mut self, env: &mut ShardEnv) {
        let kwargs = OwnedValue::dict(self.kwargs.drain(..)).to_bytes(Serializer::Json);
        let order = Box::new(Order {
            asker: Asker::gateway(&self.realm),
            procedure: self.procedure.to_owned(),
            args: String::new(),
            kwargs: String::from_utf8_lossy(&kwargs).into_owned(),
        });
        let waiter = Waiter::Endpoint(self.token.number);
        env.control.request(env.now, Class::Internal, waiter, |id| Request::Order { id, order });
    }

    fn read(token: Token, request: &Incoming<'_>, endpoint: &Endpoint) -> Result<Self, Outcome> {
        let realm = request.route.realm.to_string();
        if realm == ADMIN_REALM {
            return Err(error(403, "access_denied", "the gateway does not serve this realm"));
        }
        let order = |procedure, kwargs| {
            let (peer, realm) = (request.peer, realm.clone());
            Self { token, peer, cause: None, realm, procedure, kwargs, logins: Vec::new() }
        };
        let of_browser = |procedure, provider: &str| {
            let (query, cookies) = (parse_form(request.head.query.as_bytes()), request.head.cookies());
            let kwargs =
                vec![("provider", provider.into()), ("query", query), ("cookies", (*cookies).into())];
            Ok(order(procedure, kwargs))
        };
        match endpoint {
            Endpoint::Token => order("oauth2.token", Vec::new()).with_form(request),
            Endpoint::Revoke => order("oauth2.revoke", Vec::new()).with_form(request),
            Endpoint::Jwks => Ok(order("oauth2.jwks", Vec::new())),
            Endpoint::OidcLogin { provider } => of_browser("oidc.login", provider),
            Endpoint::OidcCallback { provider } => of_browser("oidc.callback", provider),
            Endpoint::OidcLogout { .. } if request.is_foreign => {
                Err(error(403, "access_denied", "only pages in listener.origins may log out"))
            }
            Endpoint::OidcLogout { provider } => of_browser("oidc.logout", provider),
        }
    }

    /// Adds the parameters and the logins of an OAuth2 client's request.
    fn with_form(mut self, request: &Incoming<'_>) -> Result<Self, Outcome> {
        let form = Form::read(request.body, named_charset(request.head), FIELDS_MAX).map_err(|_| {
            error(400, "invalid_request", "the form has too many fields, or is not in its charset")
        })?;
        let (count, form) = (form.field_count(), form.last_values());
        if form.as_dict().unwrap_or_default().len() != count {
            return Err(error(400, "invalid_request", "a parameter is repeated"));
        }
        // A parameter without a value counts as omitted (RFC 6749, 3.2).
        let field = |name: &str| form.get(name)?.as_str().filter(|text| !text.is_empty());
        let login = |keyword, name: &str, password: &str| {
            let password = Password { text: field(password)?.to_owned(), unescaped: None };
            Some((keyword, field(name)?.to_owned(), password))
        };
        if field("grant_type") == Some("password") {
            let missing = || error(400, "invalid_request", "username or password is missing");
            self.logins.push(login("owner", "username", "password").ok_or_else(missing)?);
        }
        // A browser adds a password that it remembers to the requests of any page.
        let authorization = request.head.header("authorization").filter(|_| !request.is_foreign);
        self.logins.push(match authorization.and_then(Presented::of_authorization) {
            Some(Presented::Basic { user, password }) => {
                let name = unescaped(&user).filter(|_| user.contains('%')).unwrap_or(user);
                (CLIENT, name, Password { unescaped: unescaped(&password), text: password })
            }
            _ => login(CLIENT, "client_id", "client_secret").ok_or_else(invalid_client)?,
        });
        let passed = ["grant_type", "refresh_token", "token"].into_iter();
        self.kwargs.extend(passed.filter_map(|name| Some((name, field(name)?.into()))));
        Ok(self)
    }
}

/// Does not show the secrets.
impl std::fmt::Debug for Parked {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.procedure)
    }
}

/// Logs an outcome if it is an error. `cause` replaces the texts that are vague on purpose.
fn log_refusal(cx: &mut Context<Conns>, peer: Origin, outcome: &Outcome, cause: Option<&str>) {
    let Outcome::Response { status: 400.., body, .. } = outcome else { return };
    let Ok(error) = OwnedValue::decode(Serializer::Json, body) else { return };
    let [Some(code), Some(text)] = ["error", "error_description"].map(|key| error.get(key)?.as_str()) else {
        return;
    };
    let text = cause.filter(|_| matches!(code, "invalid_client" | "invalid_grant")).unwrap_or(text);
    cx.clients.log_refusal(&cx.env, peer, &format_args!("OAuth2 {code}: {text}"));
}

/// The text as the value of a form, where that is another one.
fn unescaped(text: &str) -> Option<String> {
    let form = parse_form(format!("={text}").as_bytes());
    form.get("")?.as_str().filter(|read| *read != text && !text.contains('&')).map(str::to_owned)
}

fn response(result: &str) -> Option<Outcome> {
    let result = OwnedValue::decode(Serializer::Json, result.as_bytes()).ok()?;
    let header = |pair: &OwnedValue| {
        let [name, value] = pair.as_list()? else { return None };
        Some((name.as_str()?.to_owned(), value.as_str()?.to_owned()))
    };
    Some(Outcome::Response {
        status: result.get("status")?.as_u64()?.try_into().ok()?,
        headers: result.get("headers")?.as_list()?.iter().map(header).collect::<Option<_>>()?,
        body: result.get("body")?.as_str()?.into(),
    })
}

/// An error in the form of RFC 6749, 5.2.
fn error(status: u16, code: &'static str, text: &'static str) -> Outcome {
    let mut headers = vec![("content-type".to_owned(), "application/json".to_owned())];
    if status == 401 {
        headers.push(("www-authenticate".to_owned(), "Basic realm=\"oauth2\"".to_owned()));
    }
    let body = OwnedValue::dict([("error", code), ("error_description", text)]).to_bytes(Serializer::Json);
    Outcome::Response { status, headers, body }
}

fn invalid_client() -> Outcome {
    error(401, "invalid_client", "the client's credentials are missing or wrong")
}

fn unavailable() -> Outcome {
    error(503, "temporarily_unavailable", "try again later")
}

/// The keyword of the client in an order.
const CLIENT: &str = "client";
/// Parameters of an OAuth2 request.
const FIELDS_MAX: usize = 256;
/// A shard parks no long request while it has this many.
const PARKED_LONG_MAX: usize = 256;
/// Orders of OAuth2 that all shards of a node have with the control plane at a time.
const ORDERS_MAX: usize = 64;

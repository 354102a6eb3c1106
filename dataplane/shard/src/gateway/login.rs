//! The credentials of a request, and the session that a connection keeps for them.

use crate::gateway::connection::{Exchange, Step};
use crate::gateway::hosted::{self, Visitor};
use crate::gateway::outcome::{Failure, Fallible};
use crate::gateway::respond::Style;
use crate::service::frontends::Frontends;
use apispec::Security;
use auth::values::Presented;
use base::uri::wamp;
use codec::http::Request;
use codec::wamp::{OwnedValue, Serializer};
use identity::{ConnId, Identity, Origin, Slot};
use model::metrics::Counter;
use model::security::order::ADMIN_REALM;
use std::borrow::Cow;
use std::rc::Rc;
use std::time::Instant;

/// The session of a connection, and the terms on which further requests may use it.
#[derive(Debug)]
pub(super) struct Login {
    pub session: ConnId,
    pub serializer: Serializer,
    realm: String,
    /// Behind a trusted proxy it changes from request to request.
    origin: Origin,
    shown: Shown<'static>,
    is_foreign_page: bool,
    since: Instant,
    /// `None` until the session is established.
    member: Option<Rc<Member>>,
}

/// The result of a login.
#[derive(Debug)]
pub(crate) struct Member {
    pub session: u64,
    pub identity: Rc<Identity>,
    pub authextra: OwnedValue,
    /// The version of the realm's policy at the time.
    policy: u32,
}

/// Credentials as they stand in a request.
pub(super) struct Shown<'h> {
    scheme: Scheme,
    secret: Cow<'h, str>,
    /// The client's certificate does not count, because a foreign page made the request.
    is_foreign: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Scheme {
    Nothing,
    Basic,
    Bearer,
    ApiKey,
    Cookie,
}

impl<'h> Shown<'h> {
    /// Finds the credentials that `security` asks for; without it, any. Browsers add cookies and passwords to
    /// the requests of every page, so those of foreign pages are ignored.
    pub fn read(head: &Request<'h>, security: Option<&Security>, style: &mut Style) -> Fallible<Self> {
        let is_foreign = style.is_foreign;
        let authorization = head.header("authorization");
        let of = |scheme| move |secret: &'h str| (scheme, Cow::Borrowed(secret));
        let is_basic = |header: &&str| !is_foreign && after_scheme(header, "basic").is_some();
        let basic = || authorization.filter(is_basic).map(of(Scheme::Basic));
        let bearer = || after_scheme(authorization?, "bearer").map(of(Scheme::Bearer));
        let key = |name: &str| {
            head.header(name).map(|key| after_scheme(key, "bearer").unwrap_or(key)).map(of(Scheme::ApiKey))
        };
        let cookie = || Some((Scheme::Cookie, head.cookies())).filter(|it| !is_foreign && !it.1.is_empty());
        let nothing = || Some((Scheme::Nothing, Cow::Borrowed("")));
        let found = match security {
            None if authorization.is_some() => bearer().or_else(basic),
            None => key("x-api-key").or_else(cookie).or_else(nothing),
            Some(Security::Open) => nothing(),
            Some(Security::Basic) => basic(),
            Some(Security::Bearer | Security::OAuth2) => bearer(),
            Some(Security::ApiKey { header }) => key(header),
            Some(Security::Oidc { .. }) => bearer().or_else(cookie),
        };
        match (&found, security) {
            (Some((Scheme::Bearer, _)), _) => style.challenge = INVALID_TOKEN,
            (_, None | Some(Security::Basic)) if !is_foreign => {
                style.challenge = "Basic realm=\"api\", charset=\"UTF-8\""
            }
            _ => {}
        }
        let (scheme, secret) = found.ok_or_else(|| missing(security, is_foreign))?;
        Ok(Self { scheme, secret, is_foreign })
    }

    /// A bearer token from the query (RFC 6750, 2.3), because an `EventSource` cannot send headers.
    pub fn token(token: &'h str, style: &mut Style) -> Self {
        style.challenge = INVALID_TOKEN;
        Self { scheme: Scheme::Bearer, secret: token.into(), is_foreign: style.is_foreign }
    }

    fn presented(&self) -> Option<Presented> {
        let secret = self.secret.to_string();
        Some(match self.scheme {
            Scheme::Nothing => Presented::Nothing,
            Scheme::Basic => Presented::of_authorization(&secret)?,
            Scheme::Bearer => Presented::Bearer(secret),
            Scheme::ApiKey => Presented::ApiKey(secret),
            Scheme::Cookie => Presented::Cookie(secret),
        })
    }

    /// Compares all bytes: behind a proxy, the previous request may be another client's.
    fn equals(&self, other: &Shown<'_>) -> bool {
        let pairs = self.secret.bytes().zip(other.secret.bytes());
        (self.scheme, self.is_foreign, self.secret.len())
            == (other.scheme, other.is_foreign, other.secret.len())
            && pairs.fold(0, |differences, (one, other)| differences | (one ^ other)) == 0
    }
}

impl std::fmt::Debug for Shown<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.scheme.fmt(f)
    }
}

impl<F: Frontends> Exchange<'_, F> {
    /// Returns true if the connection has a session on these terms; otherwise it waits for one. Without
    /// `realm` it is the configured one.
    pub fn log_in(
        &mut self,
        realm: Option<&str>,
        serializer: Serializer,
        shown: &Shown<'_>,
    ) -> Fallible<bool> {
        let origin = self.conn().origin;
        let cx = &self.sessions.router.cx;
        let (config, now) = (&cx.clients.config, cx.env.now);
        let realm = realm.unwrap_or(&config.gateway.realm);
        let is_new_request = self.state.step == Step::Head;
        let is_foreign_page = self.state.style.is_foreign_page;
        let suits = |login: &Login| {
            (&*login.realm, login.origin, login.is_foreign_page) == (realm, origin, is_foreign_page)
                && login.shown.equals(shown)
                && (!is_new_request || self.is_current(login))
        };
        if self.state.login.as_ref().is_some_and(suits) {
            self.use_serializer(serializer);
            return Ok(true);
        }
        if !is_new_request {
            return Err(Failure::route_changed());
        }
        if realm == ADMIN_REALM {
            return Err(Failure::new(403, wamp::NOT_AUTHORIZED, "the gateway does not serve this realm"));
        }
        let presented =
            shown.presented().ok_or_else(|| unauthenticated("Authorization: Basic is malformed"))?;
        let (realm, slots, time) = (realm.to_owned(), config.hosted_slots(), config.timeouts.login);
        self.log_out();
        let Some(mut session) = self.session_slots.take(slots.end - slots.start) else {
            self.env().metrics.count(Counter::LimitReached);
            return Err(Failure::new(503, wamp::UNAVAILABLE, "the node has reached gateway.sessions_max"));
        };
        session.slot.0 += slots.start;
        let tls = self.conn().tls_identity().filter(|_| !shown.is_foreign);
        let visitor = Visitor { host: self.slot, realm: &realm, serializer, presented, tls, is_foreign_page };
        hosted::open(self.sessions, session, visitor);
        let Shown { scheme, is_foreign, .. } = *shown;
        let shown = Shown { scheme, secret: shown.secret.to_string().into(), is_foreign };
        let login =
            Login { session, serializer, realm, origin, shown, is_foreign_page, since: now, member: None };
        self.state.login = Some(login);
        self.wait(Step::LoggingIn, time);
        Ok(false)
    }

    /// Sets the format of the session's payloads. It has no request under way.
    pub fn use_serializer(&mut self, serializer: Serializer) {
        if let Some(login) = self.state.login.as_mut().filter(|login| login.serializer != serializer)
            && let Some(conn) = self.sessions.router.cx.clients.get(login.session)
        {
            (login.serializer, conn.serializer) = (serializer, serializer);
        }
    }

    /// Whether a login still counts: it is recent, and neither its user nor the realm's policy has changed.
    fn is_current(&self, login: &Login) -> bool {
        let cx = &self.sessions.router.cx;
        let session = cx.clients.find(login.session.slot).and_then(|conn| conn.session.as_ref());
        let Some((session, member)) = session.zip(login.member.as_ref()) else { return false };
        cx.env.now < login.since + cx.clients.config.gateway.recheck
            && Rc::ptr_eq(&session.identity, &member.identity)
            && cx.routes.realms[session.realm].rights.version == member.policy
    }

    /// Completes the login, unless its session has ended already.
    pub fn joined(&mut self, authextra: OwnedValue) {
        let cx = &mut self.sessions.router.cx;
        let Some(login) = &mut self.state.login else { return };
        let Some(session) = &cx.clients.at(login.session.slot).session else { return };
        login.member = Some(Rc::new(Member {
            session: session.id,
            identity: session.identity.clone(),
            authextra,
            policy: cx.routes.realms[session.realm].rights.version,
        }));
        self.state.step = Step::LoggedIn;
    }

    pub fn log_out(&mut self) {
        if let Some(login) = self.state.login.take()
            && hosted::close(self.sessions, login.session)
        {
            let first = self.clients().config.hosted_slots().start;
            self.session_slots.give_back(Slot(login.session.slot.0 - first));
        }
    }

    /// The slot of the session, after [`Exchange::log_in`] has returned true.
    pub fn session_slot(&self) -> Slot {
        self.state.login.as_ref().expect("the request has logged in").session.slot
    }

    /// The client that has logged in. A realm without users takes everybody for anonymous, whatever
    /// they show, which only an open route accepts.
    pub fn member(&self, is_open: bool) -> Fallible<Rc<Member>> {
        let member = self.state.login.as_ref().and_then(|login| login.member.clone());
        member.filter(|member| is_open || !member.identity.is_anonymous()).ok_or_else(|| {
            unauthenticated("this path needs a user, but the realm took the client for anonymous")
        })
    }
}

/// The rest of a header that begins with this scheme of authentication.
pub(super) fn after_scheme<'h>(header: &'h str, scheme: &str) -> Option<&'h str> {
    let (named, rest) = header.split_once(' ')?;
    named.eq_ignore_ascii_case(scheme).then(|| rest.trim())
}

fn missing(security: Option<&Security>, is_foreign: bool) -> Failure {
    let header = match security {
        None | Some(Security::Open) => "Authorization: Basic, Authorization: Bearer or X-API-Key",
        Some(Security::Basic) => "Authorization: Basic",
        Some(Security::Bearer | Security::OAuth2) => "Authorization: Bearer",
        Some(Security::ApiKey { header }) => header,
        Some(Security::Oidc { .. }) => "Cookie or Authorization: Bearer",
    };
    let note =
        if is_foreign { "; cookies and passwords count only for pages in listener.origins" } else { "" };
    unauthenticated(format!("this path takes credentials in the header {header}{note}"))
}

fn unauthenticated(message: impl Into<Cow<'static, str>>) -> Failure {
    Failure::new(401, wamp::AUTHENTICATION_FAILED, message)
}

/// RFC 6750, 3.1.
const INVALID_TOKEN: &str = "Bearer error=\"invalid_token\"";

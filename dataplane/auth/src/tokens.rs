//! Logins by a ticket of this cluster or a token of another issuer.

use super::values::{Hello, Outcome, Presented, Step};
use super::{Auth, FAILED, Now, admit, is_name, sources};
use identity::{Evidence, GroupSource};
use model::security::token::{self, Claims};
use model::security::{Method, RealmSecurity, User, VerifyingKey, folded};

impl Step {
    /// The realm, and the secret of this step that may be a token.
    pub fn token(&self) -> Option<(&str, &str)> {
        let (hello, text) = match self {
            Self::Hello(hello) => {
                let credentials = hello.client.credentials.as_ref()?;
                (&**hello, credentials.bearer().or_else(|| credentials.ticket(&hello.realm))?)
            }
            Self::Authenticate(challenge, proof) => (&challenge.hello, &*proof.signature),
            Self::Renew(hello, proof) => (&**hello, &*proof.signature),
            Self::Request(hello, Presented::Bearer(text)) => (&**hello, &**text),
            Self::Connect(hello, password) => (&**hello, &*password.text),
            _ => return None,
        };
        Some((&hello.realm, text))
    }
}

impl Auth {
    /// Checks a ticket or token. Most clients know no method `jwt`, so `ticket` and `cookie` take both.
    pub(super) fn by_token(&self, now: Now, hello: &Hello, method: Method, text: &str) -> Outcome {
        let realm = self.directory.realm(&hello.realm).filter(|(_, security)| security.allows_connections);
        let Some((_, security)) = realm else { return FAILED };
        let claims = match token::verify(text, &security.keys, &hello.realm, now.unix_ms) {
            Ok(claims) => claims,
            Err(error) => {
                self.log_cause(now, hello, format_args!("a token does not count: {error}"));
                return FAILED;
            }
        };
        let proof = (Evidence::of_token(text, &claims), Some(claims.expires_ms));
        let outcome = if !claims.issuer.is_empty() {
            self.bearer(security, hello, method, claims)
        } else if method != Method::Jwt || !claims.client.is_empty() {
            self.ticket(security, hello, method, &claims)
        } else {
            FAILED
        };
        outcome.with_user(|user| (user.evidence, user.expires_ms) = proof)
    }

    /// Checks the HTTP request's credentials for this method; `None` if it had none.
    pub(super) fn by_header(&self, now: Now, hello: &Hello, method: Method) -> Option<Outcome> {
        let credentials = hello.client.credentials.as_ref()?;
        let text = match method {
            Method::Cookie => credentials.ticket(&hello.realm),
            Method::Jwt | Method::Ticket => credentials.bearer(),
            _ => None,
        };
        Some(self.by_token(now, hello, method, text?))
    }

    /// Checks the token with which a session wants to go on. `hello` has the method of its login.
    pub(super) fn renew_login(&self, now: Now, hello: &Hello, text: &str) -> Outcome {
        let user = match hello.methods.first().map(|method| self.by_token(now, hello, *method, text)) {
            Some(Outcome::Welcome(admitted)) => admitted.user.map(Box::new),
            _ => None,
        };
        Outcome::Renewed { session: hello.session, user }
    }

    fn ticket(&self, security: &RealmSecurity, hello: &Hello, method: Method, ticket: &Claims) -> Outcome {
        let is_access_token = !ticket.client.is_empty();
        let authextra =
            Vec::from_iter(is_access_token.then(|| ("client_id".to_owned(), ticket.client.as_str().into())));
        let is_allowed = |user: &User| {
            let allows =
                |method| sources::allows(security, method, (&user.name, &user.groups), hello.client.ip);
            allows(method) || is_access_token && method == Method::Ticket && allows(Method::Jwt)
        };
        let is_valid = |user: &User| {
            folded(&ticket.subject) == user.name
                && !user.is_disabled
                && ticket.issued_ms >= user.tickets_since_ms
                && !user.revoked_tickets.contains(&ticket.issued_ms)
        };
        match self.directory.user(security, hello.authid.as_ref().unwrap_or(&ticket.subject)).filter(is_valid)
        {
            Some(user) if !is_allowed(&user) => Outcome::Refused(sources::refusal(security, method)),
            Some(user) => admit(hello, method, user, authextra),
            None => FAILED,
        }
    }

    /// Admits the bearer of another issuer's token. Its user need not be known here, but may not be disabled.
    fn bearer(&self, security: &RealmSecurity, hello: &Hello, method: Method, claims: Claims) -> Outcome {
        let known = self.directory.user(security, &claims.subject);
        // `sub` is case-sensitive (RFC 7519, 4.1.2). Another claim holds a user name, which is not.
        let is_name_claim =
            |key: &VerifyingKey| key.issuer == claims.issuer && !matches!(&*key.authid_claim, "" | "sub");
        let folds = self.settings.fold_subjects || security.keys.iter().any(is_name_claim);
        let name = if folds { folded(&claims.subject) } else { claims.subject };
        let is_other = hello.authid.as_ref().is_some_and(|authid| folded(authid) != folded(&name));
        if is_other || known.as_ref().is_some_and(|user| user.is_disabled) || !is_name(&name) {
            return FAILED;
        }
        // Of subjects that differ in case, one at most is the stored user.
        let known = known.filter(|_| name == folded(&name));
        let is_stored = known.is_some() || folds;
        let mut user = known.unwrap_or_else(|| User { name, ..User::default() });
        let has_groups = claims.groups.is_some();
        user.groups = claims.groups.unwrap_or(user.groups);
        // HELLO may have named no user or another one, so the sources are checked for the token's user.
        let is_allowed = sources::allows(security, Method::Jwt, (&user.name, &user.groups), hello.client.ip);
        if !is_allowed || method == Method::Cookie && !security.methods.contains(&method) {
            let barred = if is_allowed { method } else { Method::Jwt };
            return Outcome::Refused(sources::refusal(security, barred));
        }
        admit(hello, method, user, Vec::new()).with_user(|user| {
            (user.provider, user.is_stored) = ("token", is_stored);
            if has_groups {
                user.source = GroupSource::Token;
            }
        })
    }
}

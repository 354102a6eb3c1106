//! Logins of HTTP requests and MQTT clients, which bring their proof along and cannot be challenged.

use super::hashing::Progress::{self, Done};
use super::hashing::{Costly, Purpose};
use super::values::{Challenge, Hello, Outcome, Password, Presented, Refusal, Task};
use super::{Auth, FAILED, Now, PASSWORD_BYTES_MAX, admit, folded, is_name, sources};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use codec::transport::Credentials;
use codec::wamp::{OwnedValue, Serializer};
use identity::Evidence;
use model::security::token::{TOKEN_BYTES_MAX, is_token};
use model::security::{Method, opaque};

pub(super) fn is_api_key(text: &str) -> bool {
    opaque::split(opaque::API_KEY, text).is_some()
}

impl Presented {
    /// Reads the value of `Authorization`. `None`: it is malformed, or of another scheme.
    pub fn of_authorization(value: &str) -> Option<Self> {
        let (scheme, rest) = value.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::Bearer(rest.trim().to_owned()));
        }
        let bytes =
            BASE64_STANDARD.decode(rest.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        // Some clients send ISO 8859-1 (RFC 7617, B.2).
        let text = String::from_utf8(bytes)
            .unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect());
        let (user, password) = text.split_once(':')?;
        Some(Self::Basic { user: user.to_owned(), password: password.to_owned() })
    }
}

impl Auth {
    pub(super) fn by_request(&mut self, now: Now, hello: Hello, presented: Presented) -> Progress {
        let authextra = Some(OwnedValue::Dict(Vec::new()).to_bytes(Serializer::MsgPack));
        let hello = Hello { authid: None, methods: vec![Method::Tls, Method::Anonymous], authextra, ..hello };
        Done(match presented {
            Presented::Nothing => self.hello(now, hello),
            Presented::Basic { user, password } => {
                let hello = Hello { authid: Some(user), ..hello };
                let password = Password { text: password, unescaped: None };
                return self.by_password(now, hello, password, Purpose::Session);
            }
            Presented::Bearer(text) => self.counted(now, &hello, |auth| auth.by_bearer(now, &hello, &text)),
            Presented::ApiKey(text) => {
                // In `Authorization` a scheme stands before the key.
                let key = text.rsplit(' ').next().unwrap_or_default();
                self.counted(now, &hello, |auth| auth.by_api_key(now, &hello, key).unwrap_or(FAILED))
            }
            Presented::Cookie(header) => match Credentials::ticket_in(&header, &hello.realm) {
                Some(text) => {
                    self.counted(now, &hello, |auth| auth.by_token(now, &hello, Method::Cookie, text))
                }
                None => self.hello(now, hello),
            },
        })
    }

    /// Checks a password that may also be a ticket, token or API key. These name their user themselves, since
    /// MQTT 3 allows no password without some user name.
    pub(super) fn by_secret(&mut self, now: Now, hello: Hello, secret: Password) -> Progress {
        let text = &secret.text;
        if hello.authid.is_some() && !is_token(text) && !is_api_key(text) {
            if self.lacks_passwords(&hello.realm) {
                return Done(Outcome::Refused(self.barred(&hello).unwrap_or(Refusal::NoMethod)));
            }
            return self.by_password(now, hello, secret, Purpose::Session);
        }
        let hello = Hello { authid: None, ..hello };
        Done(self.counted(now, &hello, |auth| auth.by_bearer(now, &hello, text)))
    }

    /// Whether a realm accepts no plain-text passwords.
    fn lacks_passwords(&self, realm: &str) -> bool {
        self.directory.realm(realm).is_some_and(|(_, security)| {
            ![Method::Password, Method::Ticket].iter().any(|it| security.methods.contains(it))
        })
    }

    /// Checks the password of the user that `hello` names, by a method that takes one as text.
    pub(super) fn by_password(
        &mut self,
        now: Now,
        hello: Hello,
        password: Password,
        purpose: Purpose,
    ) -> Progress {
        if let Some(refusal) = self.barred(&hello) {
            return Done(Outcome::Refused(refusal));
        }
        let name =
            hello.authid.as_deref().filter(|name| is_name(name) && password.text.len() <= PASSWORD_BYTES_MAX);
        let Some((name, (_, security))) = name.zip(self.directory.realm(&hello.realm)) else {
            return Done(FAILED);
        };
        let mut methods = [Method::Password, Method::Ticket].into_iter();
        let method = match self.directory.user(security, name) {
            Some(user) => {
                methods.find(|it| sources::allows(security, *it, (&user.name, &user.groups), hello.client.ip))
            }
            None if purpose == Purpose::Verify => None,
            None => match methods.find(|it| self.authenticator(&hello, *it).is_some()) {
                Some(method) => return Done(self.consult_about(now, &hello, method, &password.text)),
                None => None,
            },
        };
        // Without a method the login fails after the hashing, so its timing reveals nothing.
        let in_realm =
            [Method::Password, Method::Ticket].into_iter().find(|it| security.methods.contains(it));
        let method = method.or(in_realm).unwrap_or(Method::Password);
        let challenge = Box::new(Challenge { hello, method, task: Task::Secret });
        let costly = Costly::Password(self.credential(&challenge));
        Progress::Hash { challenge, costly, password, purpose }
    }

    /// The refusal that applies regardless of the proof.
    fn barred(&self, hello: &Hello) -> Option<Refusal> {
        let (_, security) = self.directory.realm(&hello.realm)?;
        (!security.allows_connections).then_some(Refusal::Closed)
    }

    /// Checks a token or key, and counts a failure.
    fn counted(&mut self, now: Now, hello: &Hello, check: impl FnOnce(&Self) -> Outcome) -> Outcome {
        let outcome = self.barred(hello).map_or_else(|| check(self), Outcome::Refused);
        self.settle_token(now, hello, outcome)
    }

    fn by_bearer(&self, now: Now, hello: &Hello, text: &str) -> Outcome {
        if text.starts_with(opaque::API_KEY) {
            return self.by_api_key(now, hello, text).unwrap_or(FAILED);
        }
        match self.by_token(now, hello, Method::Ticket, text) {
            outcome
                if outcome.has_failed()
                    && text.len() <= TOKEN_BYTES_MAX
                    && self.authenticator(hello, Method::Ticket).is_some() =>
            {
                self.consult_about(now, hello, Method::Ticket, text)
            }
            outcome => outcome,
        }
    }

    /// Checks an API key that a WAMP client sends as its ticket. HELLO may name only the key's user.
    pub(super) fn by_key_as_ticket(&self, now: Now, hello: &Hello, text: &str) -> Outcome {
        let is_own = |(name, _): (String, _)| hello.authid.as_ref().is_none_or(|it| folded(it) == name);
        match self.barred(hello) {
            Some(refusal) => Outcome::Refused(refusal),
            None if opaque::split(opaque::API_KEY, text).is_some_and(is_own) => {
                self.by_api_key(now, hello, text).unwrap_or(FAILED)
            }
            None => FAILED,
        }
    }

    fn by_api_key(&self, now: Now, hello: &Hello, text: &str) -> Option<Outcome> {
        let ((name, _), digest) = (opaque::split(opaque::API_KEY, text)?, opaque::digest(text));
        let (_, security) = self.directory.realm(&hello.realm)?;
        let user = self.directory.user(security, &name)?;
        let expires_ms = user.api_keys.iter().find(|key| key.digest == digest)?.expires_ms;
        if user.is_disabled {
            return Some(Outcome::Refused(super::DISABLED));
        }
        if !sources::allows(security, Method::Ticket, (&user.name, &user.groups), hello.client.ip) {
            return Some(Outcome::Refused(sources::refusal(security, Method::Ticket)));
        }
        let outcome = admit(hello, Method::Ticket, user, Vec::new()).with_user(|user| {
            (user.evidence, user.expires_ms) = (Evidence::of_api_key(&digest), expires_ms);
        });
        expires_ms.is_none_or(|at_ms| now.unix_ms < at_ms).then_some(outcome)
    }
}

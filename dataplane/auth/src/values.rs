//! Messages between shards and the login service.

use base::ids::{RealmId, ShardId};
use codec::transport::Credentials;
use codec::wamp::OwnedValue;
use identity::{AdmittedUser, ConnId, Identity};
use model::security::{AuthCallback, Method, RealmSecurity, User};
use std::net::IpAddr;
use std::sync::{Arc, Weak};

/// A client wants to log in, or answers a challenge.
#[derive(Debug)]
pub struct Request {
    pub shard: ShardId,
    pub conn: ConnId,
    pub step: Step,
}

impl Request {
    pub fn client(&self) -> &Client {
        match &self.step {
            Step::Authenticate(challenge, _) | Step::Decided(challenge, _) => &challenge.hello.client,
            Step::Hello(hello)
            | Step::Renew(hello, _)
            | Step::Request(hello, _)
            | Step::Connect(hello, _)
            | Step::Verify(hello, _) => &hello.client,
        }
    }
}

#[derive(Debug)]
pub enum Step {
    Hello(Box<Hello>),
    /// The challenge that the connection kept, and the answer. A challenge comes back once.
    Authenticate(Box<Challenge>, Proof),
    /// The answer to [`Outcome::Ask`].
    Decided(Box<Challenge>, Decision),
    /// A session shows a later ticket or token of its user.
    Renew(Box<Hello>, Proof),
    /// An HTTP request wants a session. It is never challenged.
    Request(Box<Hello>, Presented),
    /// An MQTT client wants a session for a password, ticket, token or API key.
    Connect(Box<Hello>, Password),
    /// Checks the password of a stored user for the OAuth2 server. No session follows; the `authextra` of the
    /// answer has [`TICKETS_SINCE`].
    Verify(Box<Hello>, Password),
}

/// A password that came with an HTTP request or with CONNECT.
pub struct Password {
    pub text: String,
    /// The unescaped form: only some OAuth2 clients escape their secret as RFC 6749, 2.3.1 requires.
    pub unescaped: Option<String>,
}

/// Key of [`model::security::User::tickets_since_ms`] as it was when the password was right.
pub const TICKETS_SINCE: &str = "tickets_since_ms";

/// The credentials of an HTTP request.
#[derive(Clone, PartialEq, Eq)]
pub enum Presented {
    Nothing,
    Basic {
        user: String,
        password: String,
    },
    Bearer(String),
    ApiKey(String),
    /// The whole header.
    Cookie(String),
}

/// HELLO and what is known of its sender.
#[derive(Clone, Default, Debug)]
pub struct Hello {
    pub realm: String,
    /// The id that the session will have.
    pub session: u64,
    pub authid: Option<String>,
    /// The only group that the session wants to act for.
    pub authrole: Option<String>,
    /// The client's methods in its order of preference. Empty: the methods that need no challenge.
    pub methods: Vec<Method>,
    pub pubkey: Option<[u8; 32]>,
    pub nonce: Option<String>,
    pub channel_binding: Option<String>,
    /// Set if the client speaks SCRAM in the messages of RFC 5802.
    pub sasl: Option<Box<super::sasl::ClientFirst>>,
    /// All of `authextra` in MessagePack, for an authenticator; `None` if it is too long.
    pub authextra: Option<Vec<u8>>,
    pub client: Client,
    /// The realm's settings admit this client without a name.
    pub admits_anonymous: bool,
    /// An authenticator may choose another realm.
    pub may_move: bool,
}

#[derive(Clone, Default, Debug)]
pub struct Client {
    /// `None` if a proxy hides it.
    pub ip: Option<IpAddr>,
    /// The channel binding `tls-exporter`.
    pub exporter: Option<[u8; 32]>,
    /// The certificate (DER) that the client has proved to hold.
    pub certificate: Option<Vec<u8>>,
    pub credentials: Option<Box<Credentials>>,
    /// The connection as the meta API describes it.
    pub transport: Vec<(String, OwnedValue)>,
    /// Alive while the connection waits for its login. `None`: an answer is always needed.
    pub presence: Option<Weak<()>>,
}

impl Client {
    /// Whether the client has stopped waiting for the answer.
    pub fn has_left(&self) -> bool {
        self.presence.as_ref().is_some_and(|presence| presence.strong_count() == 0)
    }
}

/// AUTHENTICATE.
#[derive(Clone, Default)]
pub struct Proof {
    pub signature: String,
    pub nonce: Option<String>,
    pub channel_binding: Option<String>,
    pub cbind_data: Option<String>,
}

/// A login that waits for its client. The connection keeps it, so that logins take no memory elsewhere.
#[derive(Clone, Debug)]
pub struct Challenge {
    pub(super) hello: Hello,
    pub(super) method: Method,
    pub(super) task: Task,
}

impl Challenge {
    pub fn method(&self) -> Method {
        self.method
    }
}

/// The expected response to a challenge.
#[derive(Clone, Debug)]
pub(super) enum Task {
    /// The answer is a password, ticket or token.
    Secret,
    WampCra {
        text: String,
    },
    Scram(super::scram::Exchange),
    /// The realm's authenticator decides.
    Dynamic(Box<super::dynamic::Stage>),
    /// The bytes to sign.
    Cryptosign {
        message: [u8; 32],
    },
}

/// The answer to a [`Request`].
#[derive(Clone, Debug)]
pub struct Answer {
    pub conn: ConnId,
    pub outcome: Outcome,
}

#[derive(Clone, Debug)]
pub enum Outcome {
    Challenge {
        extra: OwnedValue,
        challenge: Box<Challenge>,
    },
    /// Call the authenticator, and come back with [`Step::Decided`].
    Ask {
        question: Box<Question>,
        challenge: Box<Challenge>,
    },
    Welcome(Box<Admitted>),
    Refused(Refusal),
    /// The answer to [`Step::Renew`]; no user if the token does not count.
    Renewed {
        session: u64,
        user: Option<Box<AdmittedUser>>,
    },
}

/// A call of a procedure that decides.
#[derive(Clone)]
pub struct Question {
    pub callback: AuthCallback,
    /// A list in MessagePack.
    pub args: Vec<u8>,
}

/// The end of such a call.
#[derive(Clone)]
pub enum Decision {
    Answer(OwnedValue),
    /// The procedure raised an error.
    Error,
    /// It is not registered, cannot be reached or took too long.
    Unavailable,
}

/// The result of a successful login.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Admitted {
    /// Set if an authenticator has chosen another realm than the client.
    pub realm: Option<String>,
    /// Set if an anonymous session has another name or role than usual.
    pub anonymous: Option<Identity>,
    /// `None`: an anonymous session.
    pub user: Option<AdmittedUser>,
    /// `WELCOME.Details.authextra`.
    pub authextra: Vec<(String, OwnedValue)>,
}

/// Why a login was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The user, its credentials, or both.
    Failed,
    /// The user may not use the method. To the client it is the same as [`Refusal::Failed`].
    Disallowed(Ban),
    /// Client and realm have no method in common.
    NoMethod,
    /// The user does not belong to the group that the client asked for.
    NoRole,
    /// The realm admits nobody.
    Closed,
    /// An operator has banned its user, client id or address.
    Banned,
    /// Too many logins have failed. The client should try again later.
    Limited,
    /// Too many logins wait. The client should try again later.
    Busy,
    /// The authenticator gave no answer. The client should try again later.
    Undecided,
}

/// The setting that keeps a user from a method.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Ban {
    #[error("the realm's authmethods lack {}, which these credentials need", .0.name())]
    Realm(Method),
    #[error("no source allows this user the method {} from this address", .0.name())]
    Sources(Method),
    #[error("the user is disabled")]
    Disabled,
}

impl Outcome {
    /// Changes the admitted user, if there is one.
    pub(super) fn with_user(mut self, change: impl FnOnce(&mut AdmittedUser)) -> Self {
        if let Self::Welcome(admitted) = &mut self
            && let Some(user) = &mut admitted.user
        {
            change(user);
        }
        self
    }

    /// Whether it counts against the limits on failed logins.
    pub(super) const fn has_failed(&self) -> bool {
        matches!(self, Self::Refused(Refusal::Failed | Refusal::Disallowed(_)))
    }
}

/// Changes of users and login rules that the sessions of a realm must follow.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserChanges {
    pub realm: RealmId,
    /// The new record of each user; `None`: it is gone.
    pub users: Vec<(String, Option<Arc<User>>)>,
    pub rules: Option<LoginRules>,
    /// Sessions stay although their password, key or token was replaced or revoked.
    pub spares_old_secrets: bool,
}

/// How clients may log in to a realm.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum LoginRules {
    /// The realm has no users.
    #[default]
    None,
    Of(Arc<RealmSecurity>),
}

impl UserChanges {
    pub(super) fn of_users(realm: &str, users: Vec<(String, Option<Arc<User>>)>) -> Self {
        Self { realm: RealmId::of(realm), users, rules: None, spares_old_secrets: false }
    }

    pub(super) fn of_rules(realm: &str, rules: LoginRules) -> Self {
        Self { rules: Some(rules), ..Self::of_users(realm, Vec::new()) }
    }
}

/// Shows the name of a type and none of the secrets in it.
macro_rules! debug_by_name {
    ($($name:ident),*) => {$(
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(stringify!($name))
            }
        }
    )*};
}
pub(super) use debug_by_name;

debug_by_name!(Password, Presented, Proof, Question, Decision);

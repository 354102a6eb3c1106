//! Why the service refuses a login or ends a session.

use base::uri::wamp;

/// Why a session or a login ends. Each front end maps it to the form of its protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause<'a> {
    Violation,
    ShuttingDown,
    InvalidRealmName,
    NoSuchRealm,
    /// Client and realm have no method of authentication in common.
    NoMethod,
    NoSuchRole,
    LoginFailed,
    NotAuthorized,
    /// The node lacks the memory to go on.
    Unavailable,
    /// The user or the realm has too many sessions.
    SessionLimit,
    /// The realm is bound to nodes with a tag that this one lacks.
    WrongNode,
    /// Any other URI that was given with the request to end the session.
    Other(&'a str),
}

/// Why a client may not join, and the text for it.
pub(crate) type JoinError = (Cause<'static>, String);

impl<'a> Cause<'a> {
    pub const KILLED: Self = Self::Other(wamp::KILLED);

    /// Reads the reason that the meta API was given.
    pub fn named(uri: &'a str) -> Self {
        use Cause::*;
        let of_logins = [InvalidRealmName, NoSuchRealm, NoMethod, NoSuchRole, LoginFailed];
        let mut known = [Violation, ShuttingDown, NotAuthorized, Unavailable].into_iter().chain(of_logins);
        known.find(|cause| cause.uri() == uri).unwrap_or(Other(uri))
    }

    /// Its name in WAMP and in the responses of the gateway.
    pub const fn uri(self) -> &'a str {
        match self {
            Self::Violation => wamp::PROTOCOL_VIOLATION,
            Self::ShuttingDown => wamp::SYSTEM_SHUTDOWN,
            Self::InvalidRealmName => wamp::INVALID_URI,
            Self::NoSuchRealm => wamp::NO_SUCH_REALM,
            Self::NoMethod => wamp::NO_MATCHING_AUTH_METHOD,
            Self::NoSuchRole => wamp::NO_SUCH_ROLE,
            Self::LoginFailed => wamp::AUTHENTICATION_FAILED,
            Self::NotAuthorized => wamp::NOT_AUTHORIZED,
            Self::Unavailable | Self::SessionLimit | Self::WrongNode => wamp::UNAVAILABLE,
            Self::Other(uri) => uri,
        }
    }
}

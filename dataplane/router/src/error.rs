//! The errors of requests, and the URIs under which WAMP clients and other nodes know them.

use base::uri::wamp;
use std::mem::discriminant;

/// Why a request fails, or why the router ends a subscription or registration. Each front end maps it to an
/// error of its protocol. `U` holds a URI: borrowed, owned, or as a span of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RouterError<U = &'static str> {
    InvalidUri,
    InvalidArgument,
    PayloadTooLarge,
    FeatureNotSupported,
    NotAuthorized,
    DisclosureRefused,
    /// The realm's authorizer gave no usable answer.
    AuthorizationFailed,
    AuthenticationFailed,
    /// A limit is reached, or a node or the store has failed. The request may succeed later.
    Unavailable,
    /// The event was delivered, but a limit keeps it from being retained. Repeating it changes nothing.
    RetainLimit,
    /// The session's address, user or realm sends too many requests a second.
    RateLimited,
    /// The chosen callee did not take the call, so another one may get it.
    NoAvailableCallee,
    /// The callee has lost its connection and may resume its session.
    SessionUnattached,
    Canceled,
    Timeout,
    NoSuchProcedure,
    NoSuchSubscription,
    NoSuchRegistration,
    NoSuchSession,
    NoSuchRealm,
    ProcedureExists,
    /// Another callee has taken the registration, or its name has ended.
    Unregistered,
    HistoryUnavailable,
    /// A URI that a callee, the control plane or an administrator chose, and that names none of the above.
    Custom(U),
}

/// An error, and a text that explains it.
pub type Refused<E = RouterError> = (E, String);

pub fn refuse<T, E>(error: E, text: impl Into<String>) -> Result<T, Refused<E>> {
    Err((error, text.into()))
}

impl<U> RouterError<U> {
    /// Every variant but [`Self::Custom`], in the order of declaration. A URI is read as its first row.
    const URIS: [(Self, &'static str); 23] = [
        (Self::InvalidUri, wamp::INVALID_URI),
        (Self::InvalidArgument, wamp::INVALID_ARGUMENT),
        (Self::PayloadTooLarge, wamp::PAYLOAD_SIZE_EXCEEDED),
        (Self::FeatureNotSupported, wamp::FEATURE_NOT_SUPPORTED),
        (Self::NotAuthorized, wamp::NOT_AUTHORIZED),
        (Self::DisclosureRefused, wamp::OPTION_DISALLOWED_DISCLOSE_ME),
        (Self::AuthorizationFailed, wamp::AUTHORIZATION_FAILED),
        (Self::AuthenticationFailed, wamp::AUTHENTICATION_FAILED),
        (Self::Unavailable, wamp::UNAVAILABLE),
        (Self::RetainLimit, wamp::UNAVAILABLE),
        (Self::RateLimited, wamp::UNAVAILABLE),
        (Self::NoAvailableCallee, wamp::NO_AVAILABLE_CALLEE),
        (Self::SessionUnattached, wamp::SESSION_UNATTACHED),
        (Self::Canceled, wamp::CANCELED),
        (Self::Timeout, wamp::TIMEOUT),
        (Self::NoSuchProcedure, wamp::NO_SUCH_PROCEDURE),
        (Self::NoSuchSubscription, wamp::NO_SUCH_SUBSCRIPTION),
        (Self::NoSuchRegistration, wamp::NO_SUCH_REGISTRATION),
        (Self::NoSuchSession, wamp::NO_SUCH_SESSION),
        (Self::NoSuchRealm, wamp::NO_SUCH_REALM),
        (Self::ProcedureExists, wamp::PROCEDURE_ALREADY_EXISTS),
        (Self::Unregistered, wamp::UNREGISTERED),
        (Self::HistoryUnavailable, wamp::HISTORY_UNAVAILABLE),
    ];

    /// Changes how the URI of a custom error is held.
    pub fn map<V>(self, convert: impl FnOnce(U) -> V) -> RouterError<V> {
        match self {
            Self::Custom(uri) => RouterError::Custom(convert(uri)),
            own => own.row().0,
        }
    }

    /// The row of one of the router's own errors, for any type of URI.
    fn row<V>(&self) -> (RouterError<V>, &'static str) {
        let mut rows = Self::URIS.into_iter().zip(RouterError::URIS);
        let row = rows.find(|((own, _), _)| discriminant(own) == discriminant(self));
        row.expect("each of the router's errors has a URI").1
    }
}

impl<U: AsRef<str>> RouterError<U> {
    /// Reads an error of a client, another node or the control plane.
    #[cold]
    pub fn from_uri(uri: U) -> Self {
        let row = Self::URIS.into_iter().find(|(_, known)| *known == uri.as_ref());
        row.map_or(Self::Custom(uri), |(error, _)| error)
    }

    pub fn borrowed(&self) -> RouterError<&str> {
        match self {
            Self::Custom(uri) => RouterError::Custom(uri.as_ref()),
            own => own.row().0,
        }
    }

    #[cold]
    pub fn uri(&self) -> &str {
        match self {
            Self::Custom(uri) => uri.as_ref(),
            own => own.row::<()>().1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::Item;
    use crate::values::Answer;

    #[test]
    fn every_variant_has_a_row() {
        let declaration = include_str!("error.rs").split_once("str> {\n").expect("the enum").1;
        let lines = declaration.lines().map(str::trim).take_while(|line| *line != "Custom(U),");
        let declared: Vec<_> = lines.filter(|line| !line.starts_with("///")).collect();
        assert_eq!(declared, RouterError::<()>::URIS.map(|(error, _)| format!("{error:?},")));
    }

    #[test]
    fn any_uri_is_passed_on_unchanged() {
        for (error, uri) in RouterError::<&str>::URIS {
            assert_eq!((error.uri(), error.map(str::to_owned).uri()), (uri, uri));
            let read = if uri == wamp::UNAVAILABLE { RouterError::Unavailable } else { error };
            assert_eq!(RouterError::from_uri(uri), read);
        }
        for uri in ["com.example.error", "wamp.error.timeout.x", wamp::KILLED, ""] {
            let error = RouterError::from_uri(uri);
            assert_eq!((error, error.map(str::to_owned).uri()), (RouterError::Custom(uri), uri));
        }
    }

    #[test]
    fn errors_do_not_enlarge_answers_or_items() {
        assert_eq!((size_of::<Answer<'_>>(), size_of::<Item>()), (24, 112));
    }
}

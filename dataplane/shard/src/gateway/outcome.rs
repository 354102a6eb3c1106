//! The ends that a request can come to.

use apispec::{EvalError, FormError, Headers};
use base::uri::wamp;
use codec::http::Problem;
use codec::wamp::OwnedValue;
use identity::Slot;
use std::borrow::Cow;

pub(super) const INVALID_BODY: &str = "invalid_body";

/// The result of a step in serving a request.
pub(super) type Fallible<T = ()> = Result<T, Failure>;

/// Names a parked request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Token {
    /// The slot of its connection.
    pub slot: Slot,
    /// Unique in the shard.
    pub number: u64,
}

/// The end of an action.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// Sent as it is. Names of headers are in lower case.
    Response { status: u16, headers: Headers, body: Vec<u8> },
    /// `action.result`, for the operation's `on_result`.
    Result(OwnedValue),
    /// `action.error`, for the operation's `on_error`.
    Error(OwnedValue),
    /// An error in the gateway's own shape.
    Failed(Failure),
}

/// An error as clients get it: a status, and JSON with a code for programs and a message for people.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(super) status: u16,
    pub(super) code: Cow<'static, str>,
    pub message: Cow<'static, str>,
}

impl Failure {
    pub fn new(status: u16, code: &'static str, message: impl Into<Cow<'static, str>>) -> Self {
        Self { status, code: code.into(), message: message.into() }
    }

    pub(super) fn invalid_body(cause: impl std::fmt::Display) -> Self {
        Self::new(400, INVALID_BODY, format!("the body is invalid: {cause}"))
    }

    /// `part`: "form" or "query".
    pub(super) fn of_form(part: &str, error: FormError) -> Self {
        let (status, code) = match error {
            FormError::TooMany(_) => (413, Problem::TooLarge.name()),
            FormError::Utf8 => (400, if part == "form" { INVALID_BODY } else { "invalid_request" }),
            FormError::Charset => (415, Problem::MediaType.name()),
        };
        Self::new(status, code, format!("the {part} {error}"))
    }

    pub(super) fn route_changed() -> Self {
        Self::new(503, wamp::UNAVAILABLE, "the route changed during the request")
    }

    pub(super) fn shutting_down() -> Self {
        Self::new(503, wamp::SYSTEM_SHUTDOWN, "the node is shutting down")
    }

    pub(super) fn untranslatable() -> Self {
        Self::new(502, "invalid_result", "the result cannot be expressed in the requested format")
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        let status = problem.status()[..3].parse().expect("a status line begins with its number");
        Self::new(status, problem.name(), problem.to_string())
    }
}

impl From<EvalError> for Failure {
    fn from(EvalError { status, message }: EvalError) -> Self {
        Self::new(status, if status < 500 { "invalid_request" } else { "invalid_expression" }, message)
    }
}

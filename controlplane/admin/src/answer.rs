//! The errors of the admin endpoint, and their JSON.

use crate::reply::Stopping;
use axum::Json;
use axum::http::StatusCode;
use axum::http::header::WWW_AUTHENTICATE;
use axum::response::{IntoResponse, Response};
use base::uri::wamp;
use model::security::order::Reply;
use procedures::{Rejection, types};
use serde_json::json;

#[derive(Debug)]
pub struct Failure {
    status: StatusCode,
    message: String,
    /// The error of the procedure that refused the request.
    uri: Option<String>,
}

pub fn fail(status: StatusCode, error: impl ToString) -> Failure {
    Failure { status, message: error.to_string(), uri: None }
}

impl From<Stopping> for Failure {
    fn from(stopping: Stopping) -> Self {
        fail(StatusCode::SERVICE_UNAVAILABLE, stopping)
    }
}

impl From<Reply> for Failure {
    fn from(reply: Reply) -> Self {
        let Reply::Failed { uri, text } = reply else { return fail(StatusCode::INTERNAL_SERVER_ERROR, "") };
        Self { status: status_of(&uri), message: text, uri: Some(uri) }
    }
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Self {
        Reply::from(rejection).into()
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let Self { status, message, uri } = self;
        // Without a URI, the code is the one that procedures use for this status.
        let code = match (&uri, status) {
            (Some(uri), _) => uri.rsplit('.').next().unwrap_or_default(),
            (_, StatusCode::BAD_REQUEST) => "invalid_argument",
            (_, StatusCode::UNAUTHORIZED) => "not_authenticated",
            (_, StatusCode::FORBIDDEN) => "not_authorized",
            (_, StatusCode::PAYLOAD_TOO_LARGE) => "payload_size_exceeded",
            (_, StatusCode::SERVICE_UNAVAILABLE) => "unavailable",
            _ => &status.canonical_reason().unwrap_or_default().to_lowercase().replace(' ', "_"),
        };
        let challenge =
            (status == StatusCode::UNAUTHORIZED && uri.is_none()).then_some([(WWW_AUTHENTICATE, "Bearer")]);
        let body = types::Error { code: code.to_owned(), error: message.clone(), message, uri };
        (status, challenge, Json(json!(body))).into_response()
    }
}

/// docs/reference/admin.md has this table too.
fn status_of(uri: &str) -> StatusCode {
    match uri.rsplit('.').next().unwrap_or_default() {
        "not_authorized" => StatusCode::FORBIDDEN,
        "no_such_procedure" | "no_such_realm" | "no_such_session" | "not_found" => StatusCode::NOT_FOUND,
        "already_exists" | "active_users" => StatusCode::CONFLICT,
        "payload_size_exceeded" => StatusCode::PAYLOAD_TOO_LARGE,
        "too_many_requests" => StatusCode::TOO_MANY_REQUESTS,
        _ if uri == wamp::UNAVAILABLE => StatusCode::SERVICE_UNAVAILABLE,
        _ if uri.starts_with("signalbox.") && apispec::status_of(uri) != 500 => {
            StatusCode::from_u16(apispec::status_of(uri)).unwrap_or(StatusCode::BAD_REQUEST)
        }
        _ => StatusCode::BAD_REQUEST,
    }
}

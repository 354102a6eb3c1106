//! The answers of the admin endpoint, and its errors as JSON.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base::uri::wamp;
use model::security::order::Reply;
use serde_json::{Value, json};

/// The result of most handlers.
pub type Answer = Result<Json<Value>, Response>;

/// An error as JSON. Its code is the one that procedures use for this status.
pub fn fail(status: StatusCode, error: impl ToString) -> Response {
    let code = match status {
        StatusCode::BAD_REQUEST => "invalid_argument".to_owned(),
        StatusCode::UNAUTHORIZED => "not_authenticated".to_owned(),
        StatusCode::FORBIDDEN => "not_authorized".to_owned(),
        StatusCode::PAYLOAD_TOO_LARGE => "payload_size_exceeded".to_owned(),
        StatusCode::SERVICE_UNAVAILABLE => "unavailable".to_owned(),
        _ => status.canonical_reason().unwrap_or_default().to_lowercase().replace(' ', "_"),
    };
    let message = error.to_string();
    (status, Json(json!({ "code": code, "message": message, "error": message }))).into_response()
}

pub fn stopping() -> Response {
    fail(StatusCode::SERVICE_UNAVAILABLE, "the control plane is stopping")
}

/// Why a procedure refused a request.
pub fn refusal(reply: impl Into<Reply>) -> Response {
    let Reply::Failed { uri, text } = reply.into() else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let body = json!({ "code": uri.rsplit('.').next(), "message": text, "error": text, "uri": uri });
    (status_of(&uri), Json(body)).into_response()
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

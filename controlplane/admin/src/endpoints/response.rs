//! The answer of an endpoint, as the gateway sends it.

use security::oauth::error;
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Serialize)]
pub struct Response {
    status: u16,
    headers: Vec<(&'static str, String)>,
    body: String,
}

impl Response {
    pub fn json(status: u16, body: &Value) -> Self {
        Self {
            status,
            headers: vec![("content-type", "application/json".to_owned()), ("pragma", "no-cache".to_owned())],
            body: body.to_string(),
        }
    }

    /// The texts are fixed, so nothing of a request or a provider is sent back.
    pub fn error(status: u16, code: &'static str, text: &'static str) -> Self {
        Self::json(status, &json!(error((code, text))))
    }

    pub fn unavailable() -> Self {
        Self::error(503, "temporarily_unavailable", "try again later")
    }

    pub fn redirect(location: String, cookies: impl IntoIterator<Item = String>) -> Self {
        let mut headers = vec![("location", location), ("referrer-policy", "no-referrer".to_owned())];
        headers.extend(cookies.into_iter().map(|cookie| ("set-cookie", cookie)));
        Self { status: 302, headers, body: String::new() }
    }
}

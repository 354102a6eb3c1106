//! The page to try an API: one file that holds its OpenAPI document and loads nothing.

use super::action::Document;
use base64::prelude::{BASE64_STANDARD, Engine};
use ring::digest::{SHA256, digest};

pub(super) fn document(openapi: &str) -> Document {
    let hash = |text: &str| BASE64_STANDARD.encode(digest(&SHA256, text.as_bytes()));
    let policy = format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
        hash(SCRIPT),
        hash(STYLE),
    );
    // Without `<`, no text of the specification can end its element.
    let data = openapi.replace('<', "\\u003c");
    let body = format!(
        "<!doctype html><html lang=en><meta charset=utf-8><title>API</title>\
         <meta name=viewport content=\"width=device-width, initial-scale=1\"><style>{STYLE}</style>\
         <main></main><script id=api type=application/json>{data}</script><script>{SCRIPT}</script></html>"
    );
    let headers = vec![("content-security-policy".to_owned(), policy)];
    Document { content_type: "text/html; charset=utf-8", headers, body: body.into() }
}

const SCRIPT: &str = include_str!("page.js");
const STYLE: &str = include_str!("page.css");

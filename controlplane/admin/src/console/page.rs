//! The files of the console, embedded in the executable.
//!
//! Their addresses are relative, so a proxy may add a prefix. They contain a hash of all files, so a browser
//! can keep them for ever and never mixes two versions.

use crate::answer::{Failure, fail};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use std::sync::LazyLock;

/// Whether the request comes from a browser that opens a page.
pub fn is_wanted(headers: &HeaderMap) -> bool {
    // Browsers name XHTML too. Java's HTTP client, which is none, begins with `text/html` and does not.
    let accept = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    accept == "text/html" || accept.contains("application/xhtml+xml")
}

pub fn index() -> Response {
    file("text/html; charset=utf-8", "no-store", INDEX.replace("{version}", &VERSION))
}

pub fn asset(version: &str, name: &str) -> Result<Response, Failure> {
    let Some((_, text)) = ASSETS.iter().find(|(known, _)| *known == name && version == *VERSION) else {
        let text = "this version of the console has no such file; reload the page";
        return Err(fail(StatusCode::NOT_FOUND, text));
    };
    let kind = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Ok(file(kind, "max-age=31536000, immutable", *text))
}

fn file(kind: &'static str, caching: &'static str, body: impl IntoResponse) -> Response {
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, caching),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    (headers, body).into_response()
}

pub(super) static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = blake3::Hasher::new();
    for text in ASSETS.iter().map(|(_, text)| *text).chain([INDEX]) {
        hasher.update(text.as_bytes());
    }
    format!("{}-{}", env!("CARGO_PKG_VERSION"), &hasher.finalize().to_hex()[..12])
});

/// With trusted types and no policy for them, the browser refuses to turn any text into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! embedded {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("assets/", $name)))),*] };
}

const INDEX: &str = include_str!("assets/index.html");
const ASSETS: &[(&str, &str)] = embedded![
    "api.js",
    "app.js",
    "cluster/state.js",
    "cluster/troubles.js",
    "format.js",
    "icon.svg",
    "menu.js",
    "shell.js",
    "style/layout.css",
    "style/tables.css",
    "style/theme.css",
    "style/views.css",
    "ui/address.js",
    "ui/chart.js",
    "ui/dialog.js",
    "ui/form.js",
    "ui/html.js",
    "ui/list.js",
    "ui/pages.js",
    "ui/parts.js",
    "ui/poll.js",
    "ui/table.js",
    "vendor/hooks.umd.js",
    "vendor/htm.umd.js",
    "vendor/preact.umd.js",
    "vendor/uPlot.iife.min.js",
    "vendor/uPlot.min.css",
    "views/bans.js",
    "views/check.js",
    "views/client.js",
    "views/cores.js",
    "views/grants.js",
    "views/groups.js",
    "views/match.js",
    "views/message.js",
    "views/nodes.js",
    "views/overview.js",
    "views/partitions.js",
    "views/realms.js",
    "views/refusals.js",
    "views/retained.js",
    "views/routes.js",
    "views/session.js",
    "views/sessions.js",
    "views/stored.js",
    "views/tokens.js",
    "views/topics.js",
    "views/traffic.js",
    "views/user.js",
    "views/users.js",
    "views/webhooks.js",
];

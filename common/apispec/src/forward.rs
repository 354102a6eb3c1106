//! The `forward` action: a request to another HTTP server.
//!
//! Invariants: a caller cannot choose the host, leave the path that the specification names, or add to its
//! query.

use super::context::{Context, Input};
use super::error::{EvalError, SpecError};
use super::expr::{Expr, Node};
use super::field::Field;
use super::function::{Function, text};
use super::headers::Headers;
use super::method::Method;
use super::pattern::REST;
use super::scope::{ACTION_SETTINGS, Scope};
use super::security::Security;
use super::url;
use codec::wamp::OwnedValue;
use std::borrow::Cow;
use std::time::Duration;

#[derive(Debug)]
pub struct Forward {
    /// With its scheme, and without a final slash.
    pub host: String,
    pub timeout: Duration,
    pub connect_timeout: Duration,
    pub retry_timeout: Duration,
    pub retries: u32,
    method: Expr,
    path: Expr,
    query: Expr,
    headers: Expr,
    body: Option<Expr>,
    /// Headers of the caller that are not passed on.
    withheld: Vec<String>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct ForwardRequest {
    pub method: Method,
    pub url: String,
    pub headers: Headers,
    /// `None`: the bytes that the caller sent.
    pub body: Option<OwnedValue>,
}

impl Forward {
    pub fn eval(&self, context: &dyn Context) -> Result<ForwardRequest, EvalError> {
        let method = self.method.eval_as(context, "http_method", METHOD, |value| method(&value))?;
        let mut url = self.host.clone() + &self.path.eval_as(context, "path", PATH, |value| path(&value))?;
        let query = self.query.eval(context)?;
        let query = url::encode(&text(&query), |byte| url::in_segment(byte) || b"/?%".contains(&byte));
        if !query.is_empty() {
            url.extend(["?", &query]);
        }
        let mut headers = self.headers.headers(context)?;
        if let Some(sent) = context.input(Input::Headers) {
            let sent = |name: &str| sent.get(name).and_then(OwnedValue::as_str);
            let hop_by_hop = sent("connection").unwrap_or_default();
            headers.retain(|(name, value)| {
                let is_private = self.withheld.contains(name)
                    || hop_by_hop.split(',').any(|other| other.trim().eq_ignore_ascii_case(name));
                !is_private || sent(name) != Some(value)
            });
        }
        let body = self.body.as_ref().map(|body| body.eval(context).map(Cow::into_owned)).transpose()?;
        Ok(ForwardRequest { method, url, headers, body })
    }

    pub(super) fn read(
        action: &Field,
        scope: &Scope<'_>,
        security: &Security,
        timeout: Duration,
    ) -> Result<Self, SpecError> {
        action.allow_keys(&[KEYS, ACTION_SETTINGS])?;
        let or_input = |key, input| {
            action.get(key).unwrap_or_else(|| Field { expr: Expr::input(input), pointer: String::new() })
        };
        let url_part = |key, input, expected, is_valid: fn(&OwnedValue) -> bool| {
            or_input(key, input).checked(expected, is_valid).map(|expr| escape_tags(expr, input))
        };
        let duration = |key, seconds| {
            scope.setting_of(action, key)?.map_or(Ok(Duration::from_secs(seconds)), Field::millis)
        };
        let body = action.get("body").map(|body| body.expr).filter(|body| !body.is_input(Input::Body));
        let mut withheld = Vec::new();
        if !action.get("forward_credentials").map_or(Ok(false), Field::flag)? {
            withheld.extend(["authorization", "cookie", "x-csrf-token"].map(str::to_owned));
            if let Security::ApiKey { header } = security {
                withheld.push(header.clone());
            }
        }
        Ok(Self {
            host: action.require("host")?.fixed("an address such as https://example.com:8443", host)?,
            timeout,
            connect_timeout: duration("connect_timeout", 8)?,
            retry_timeout: duration("retry_timeout", 5)?,
            retries: scope.setting_of(action, "retries")?.map_or(Ok(0), Field::number)?,
            method: or_input("http_method", Input::Method)
                .checked(METHOD, |value| method(value).is_some())?,
            path: url_part("path", Input::Path, PATH, |value| path(value).is_some())?,
            query: url_part("query_string", Input::QueryString, "text", |value| value.as_str().is_some())?,
            headers: or_input("headers", Input::Headers).headers()?,
            body,
            withheld,
        })
    }

    pub(super) fn exprs(&self) -> Vec<&Expr> {
        [&self.method, &self.path, &self.query, &self.headers].into_iter().chain(&self.body).collect()
    }
}

/// Percent-encodes the request's data in a text that becomes the `part` of a URL.
fn escape_tags(expr: Expr, part: Input) -> Expr {
    let Node::Text(pieces) = expr.node() else { return expr };
    let escape = |piece: &Expr| match piece.node() {
        Node::Text(_) => escape_tags(piece.clone(), part),
        Node::Constant(_) | Node::Apply(Function::UrlEncode, _) => piece.clone(),
        _ if piece.is_input(part) => piece.clone(),
        _ if part == Input::Path && piece.key_of(Input::Bindings) == Some(REST) => piece.clone(),
        _ => Expr::new(Node::Apply(Function::UrlEncode, vec![piece.clone()])),
    };
    Expr::new(Node::Text(pieces.iter().map(escape).collect()))
}

fn host(value: &OwnedValue) -> Option<String> {
    let text = value.as_str()?;
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    let is_valid = matches!(scheme, "http" | "https")
        && rest.starts_with(|c| !matches!(c, '/' | ':'))
        && rest.bytes().all(|byte| url::is_unreserved(byte) || b":[]/".contains(&byte));
    is_valid.then(|| format!("{scheme}://{}", rest.trim_end_matches('/')))
}

fn method(value: &OwnedValue) -> Option<Method> {
    Method::parse(&value.as_str()?.to_ascii_uppercase())
}

/// Also refuses dot segments that only some servers see: behind an encoded slash or before a semicolon.
fn path(value: &OwnedValue) -> Option<String> {
    let path = value.as_str()?.trim_start_matches('/');
    let climbs =
        url::decode_text(path.as_bytes()).split(['/', '\\', ';']).any(|part| matches!(part, "." | ".."));
    (!climbs)
        .then(|| format!("/{}", url::encode(path, |byte| url::in_segment(byte) || b"/%".contains(&byte))))
}

const METHOD: &str = "an HTTP method";
const PATH: &str = "text without dot segments";
const KEYS: &[&str] =
    &["type", "host", "path", "query_string", "headers", "body", "http_method", "forward_credentials"];

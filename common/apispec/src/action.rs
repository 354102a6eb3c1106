//! The work that an operation asks of the gateway.

use super::context::{Context, Input};
use super::error::{EvalError, SpecError};
use super::expr::Expr;
use super::field::Field;
use super::forward::Forward;
use super::headers::Headers;
use super::scope::{ACTION_SETTINGS, Scope};
use super::security::{Endpoint, Security};
use super::source::hint;
use base::uri::{self, UriRule};
use codec::wamp::OwnedValue;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug)]
pub enum Action {
    /// The response needs no result.
    Static,
    Call(Wamp),
    Publish(Wamp),
    Forward(Forward),
    Endpoint(Endpoint),
    Document(Document),
}

impl Action {
    pub(super) fn read(action: &Field, scope: &Scope<'_>, security: &Security) -> Result<Self, SpecError> {
        if action.keys()?.is_empty() {
            return Ok(Self::Static);
        }
        action.forbid(&[Input::Result, Input::Error])?;
        let timeout = scope.setting_of(action, "timeout")?.map_or(Ok(TIMEOUT), Field::millis)?;
        match action.require("type")?.text()?.as_str() {
            "static" => action.allow_keys(&[&["type", "headers", "body"]]).map(|()| Self::Static),
            "wamp_call" => Wamp::read(action, "procedure", timeout).map(Self::Call),
            "wamp_publish" => Wamp::read(action, "topic", timeout).map(Self::Publish),
            "forward" => Forward::read(action, scope, security, timeout).map(Self::Forward),
            other => {
                Err(action.require("type")?.error(format!("unknown type {other:?}, {}", hint(other, TYPES))))
            }
        }
    }

    pub(super) fn exprs(&self) -> Vec<&Expr> {
        match self {
            Self::Call(wamp) | Self::Publish(wamp) => {
                vec![&wamp.uri, &wamp.options, &wamp.args, &wamp.kwargs]
            }
            Self::Forward(forward) => forward.exprs(),
            Self::Static | Self::Endpoint(_) | Self::Document(_) => Vec::new(),
        }
    }
}

/// A finished answer, sent as it is.
#[derive(Clone, Debug)]
pub struct Document {
    pub content_type: &'static str,
    pub headers: Headers,
    pub body: Arc<str>,
}

/// A call or a publication.
#[derive(Debug)]
pub struct Wamp {
    pub timeout: Duration,
    uri: Expr,
    options: Expr,
    args: Expr,
    kwargs: Expr,
}

/// `args` is a list; `options` and `kwargs` are dictionaries.
#[derive(Clone, PartialEq, Debug)]
pub struct WampRequest<'a> {
    pub uri: Cow<'a, str>,
    pub options: Cow<'a, OwnedValue>,
    pub args: Cow<'a, OwnedValue>,
    pub kwargs: Cow<'a, OwnedValue>,
}

impl Wamp {
    pub fn eval<'a>(&'a self, context: &'a dyn Context) -> Result<WampRequest<'a>, EvalError> {
        Ok(WampRequest {
            uri: self.uri.eval_as(context, "the procedure or topic", "a URI", uri)?,
            options: self.options.eval_as(context, "options", "an object", dict)?,
            args: self.args.eval_as(context, "args", "a list", list)?,
            kwargs: self.kwargs.eval_as(context, "kwargs", "an object", dict)?,
        })
    }

    fn read(action: &Field, target: &str, timeout: Duration) -> Result<Self, SpecError> {
        action.allow_keys(&[&["type", target], OPTIONS, ARGS, KWARGS, ACTION_SETTINGS])?;
        let part =
            |names: &[&str], expected, convert: fn(Cow<'_, OwnedValue>) -> Option<Cow<'_, OwnedValue>>| {
                match names.iter().find_map(|name| action.get(name)) {
                    Some(field) => field.checked(expected, |value| convert(Cow::Borrowed(value)).is_some()),
                    None => Ok(Expr::constant(OwnedValue::Null)),
                }
            };
        Ok(Self {
            timeout,
            uri: action.require(target)?.checked("a URI", |value| uri(Cow::Borrowed(value)).is_some())?,
            options: part(OPTIONS, "an object", dict)?,
            args: part(ARGS, "a list", list)?,
            kwargs: part(KWARGS, "an object", dict)?,
        })
    }
}

fn uri(value: Cow<'_, OwnedValue>) -> Option<Cow<'_, str>> {
    let text = match value {
        Cow::Borrowed(OwnedValue::Str(text)) => Cow::Borrowed(text.as_str()),
        Cow::Owned(OwnedValue::Str(text)) => Cow::Owned(text),
        _ => return None,
    };
    uri::is_valid(&text, UriRule::Loose).then_some(text)
}

fn list(value: Cow<'_, OwnedValue>) -> Option<Cow<'_, OwnedValue>> {
    if value.as_list().is_some() {
        Some(value)
    } else {
        is_nothing(&value).then_some(Cow::Owned(OwnedValue::List(Vec::new())))
    }
}

fn dict(value: Cow<'_, OwnedValue>) -> Option<Cow<'_, OwnedValue>> {
    if value.as_dict().is_some() {
        Some(value)
    } else {
        is_nothing(&value).then_some(Cow::Owned(OwnedValue::Dict(Vec::new())))
    }
}

fn is_nothing(value: &OwnedValue) -> bool {
    value.is_null() || value.as_str() == Some("")
}

const TIMEOUT: Duration = Duration::from_secs(60);
const TYPES: &[&str] = &["static", "wamp_call", "wamp_publish", "forward"];
// Each key with its older names.
const OPTIONS: &[&str] = &["options", "details"];
const ARGS: &[&str] = &["args", "arguments"];
const KWARGS: &[&str] = &["kwargs", "arguments_kw", "payload"];

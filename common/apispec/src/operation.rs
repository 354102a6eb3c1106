//! One method of a path: its action, and the replies made from the outcome.

use super::action::Action;
use super::context::{Context, Input, Inputs, Values};
use super::error::{EvalError, SpecError};
use super::expr::{Expr, Node};
use super::field::Field;
use super::function::{Function, text};
use super::headers::Headers;
use super::method::Method;
use super::scope::{BODY_SETTINGS, Scope};
use super::security::Security;
use super::source::Source;
use super::status::{self, status_of};
use super::url;
use codec::wamp::OwnedValue;
use std::borrow::Cow;
use std::time::Duration;

#[derive(Debug)]
pub struct Operation {
    pub action: Action,
    pub body_bytes_max: usize,
    pub body_timeout: Duration,
    pub(super) result: Response,
    error: Response,
    /// The default status of a result with a body, and of one without.
    pub(super) success: (u16, u16),
    status_codes: Expr,
    inputs: Inputs,
    response_inputs: Inputs,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Reply<'a> {
    pub status: u16,
    pub headers: Headers,
    /// `None`: a result has no body, and an error has the gateway's own.
    pub body: Option<Cow<'a, OwnedValue>>,
}

impl Operation {
    /// Whether the action or a response reads the input.
    pub fn reads(&self, input: Input) -> bool {
        self.inputs.contains(input)
    }

    /// Copies the inputs that the responses read, to be kept while the action runs.
    pub fn capture(&self, context: &dyn Context) -> Values {
        let mut values = Values::default();
        for input in Input::ALL.into_iter().filter(|input| self.response_inputs.contains(*input)) {
            if let Some(value) = context.input(input) {
                values.set(input, value.into_owned());
            }
        }
        values
    }

    pub fn on_result<'a>(&'a self, context: &'a dyn Context) -> Result<Reply<'a>, EvalError> {
        self.result.eval(context, |has_body| {
            let default = if has_body { self.success.0 } else { self.success.1 };
            self.upstream_status(context, Input::Result).unwrap_or(default)
        })
    }

    pub fn on_error<'a>(&'a self, context: &'a dyn Context) -> Result<Reply<'a>, EvalError> {
        self.error.eval(context, |_| {
            let error = context.input(Input::Error);
            let uri = error.as_ref().and_then(|error| error.get("error_uri")?.as_str()).unwrap_or_default();
            let listed = || status::from_value(self.status_codes.value()?.get(uri)?);
            self.upstream_status(context, Input::Error).or_else(listed).unwrap_or_else(|| status_of(uri))
        })
    }

    fn upstream_status(&self, context: &dyn Context, outcome: Input) -> Option<u16> {
        let Action::Forward(_) = self.action else { return None };
        status::from_value(context.input(outcome)?.get("status_code")?)
    }

    /// An operation that the gateway adds by itself.
    pub(super) fn built_in(action: Action) -> Self {
        Self {
            action,
            body_bytes_max: BUILT_IN_BODY_BYTES_MAX,
            body_timeout: BODY_TIMEOUT,
            result: Response::default(),
            error: Response::default(),
            success: (200, 200),
            status_codes: Expr::empty_dict(),
            inputs: Inputs::default(),
            response_inputs: Inputs::default(),
        }
    }

    pub(super) fn read<'a>(
        source: &Source<'a>,
        scope: &Scope<'a>,
        method: Method,
        security: &Security,
        headers: &Expr,
    ) -> Result<Self, SpecError> {
        source.allow_keys(&[&["action", "response"], BODY_SETTINGS])?;
        let mut scope = scope.enter(source)?;
        let written = match source.get("action") {
            Some(action) => scope.field(&action)?,
            None => Field { expr: Expr::empty_dict(), pointer: source.pointer.clone() },
        };
        let action = Action::read(&written, &scope, security)?;
        if matches!(action, Action::Static) {
            scope.result = source.get("action");
        }
        let responses = source.get("response").map(|response| scope.field(&response)).transpose()?;
        responses.iter().try_for_each(|field| field.allow_keys(&[&["on_result", "on_error"]]))?;
        let response = |key, absent| {
            Response::read(responses.as_ref().and_then(|field| field.get(key)), headers, absent)
        };
        let (mut result, mut error) =
            (response("on_result", Input::Error)?, response("on_error", Input::Result)?);
        match action {
            Action::Static => {
                result.headers.splice(1..1, written.get("headers").map(Field::headers).transpose()?);
                result.body = result.body.or(written.get("body").map(|body| body.expr));
            }
            Action::Forward(_) => {
                result.pass_on(Input::Result);
                error.pass_on(Input::Error);
            }
            Action::Call(_) => {
                let keys = vec!["args".to_owned(), "kwargs".to_owned()];
                let values = keys
                    .iter()
                    .map(|key| Expr::new(Node::Member(Expr::input(Input::Result), key.clone())))
                    .collect();
                result.body.get_or_insert(Expr::new(Node::Dict(keys, values)));
            }
            _ => _ = result.body.get_or_insert(Expr::input(Input::Result)),
        }
        let success = match method {
            Method::Post if scope.flag("is_collection", false)? => (201, 201),
            _ if method.is_safe() => (200, 200),
            _ => (200, 204),
        };
        Ok(Self {
            body_bytes_max: scope.setting("body_max_bytes")?.map_or(Ok(BODY_BYTES_MAX), Field::number)?
                as usize,
            body_timeout: scope.setting("body_read_seconds")?.map_or(Ok(BODY_TIMEOUT), Field::millis)?,
            inputs: Expr::inputs(result.exprs().chain(error.exprs()).chain(action.exprs())),
            response_inputs: Expr::inputs(result.exprs().chain(error.exprs())),
            status_codes: scope.status_codes,
            action,
            result,
            error,
            success,
        })
    }

    pub(super) fn has_error_body(&self) -> bool {
        self.error.body.is_some()
    }
}

/// `on_result` or `on_error`.
#[derive(Default, Debug)]
pub(super) struct Response {
    pub status: Option<Expr>,
    pub body: Option<Expr>,
    /// Those of the path, the action and the response. Later ones replace earlier ones of the same name.
    headers: Vec<Expr>,
    location: Option<Expr>,
}

impl Response {
    fn read(field: Option<Field>, path_headers: &Expr, absent: Input) -> Result<Self, SpecError> {
        let mut headers = vec![path_headers.clone()];
        let Some(field) = field else { return Ok(Self { headers, ..Self::default() }) };
        field.allow_keys(&[&["status_code", "headers", "body", "uri"]])?;
        field.forbid(&[absent])?;
        headers.extend(field.get("headers").map(Field::headers).transpose()?);
        let status =
            |field: Field| field.checked(status::EXPECTED, |value| status::from_value(value).is_some());
        Ok(Self {
            status: field.get("status_code").map(status).transpose()?,
            body: field.get("body").map(|body| body.expr),
            headers,
            location: field.get("uri").map(|uri| uri.expr),
        })
    }

    /// Defaults to the upstream's body. Its headers describe that body, so they go only with it.
    fn pass_on(&mut self, outcome: Input) {
        let get = |key: &str, default| {
            Expr::new(Node::Apply(Function::Get, vec![Expr::input(outcome), Expr::constant(key), default]))
        };
        if self.body.as_ref().is_none_or(|body| body.key_of(outcome) == Some("body")) {
            self.body = Some(get("body", Expr::constant("")));
            self.headers.insert(0, get("headers", Expr::empty_dict()));
        }
    }

    fn eval<'a>(
        &'a self,
        context: &'a dyn Context,
        default_status: impl FnOnce(bool) -> u16,
    ) -> Result<Reply<'a>, EvalError> {
        let body = self.body.as_ref().map(|body| body.eval(context)).transpose()?;
        let body = body.filter(|body| body.as_str() != Some(""));
        let status = match &self.status {
            Some(expr) => {
                expr.eval_as(context, "status_code", status::EXPECTED, |value| status::from_value(&value))?
            }
            None => default_status(body.is_some()),
        };
        let mut headers = Headers::new();
        let mut replace = |layer: Headers| {
            headers.retain(|(name, _)| layer.iter().all(|(other, _)| other != name));
            headers.extend(layer);
        };
        for layer in &self.headers {
            replace(layer.headers(context)?);
        }
        if let Some(location) = &self.location {
            let location = url::encode(&text(&*location.eval(context)?), |byte| byte.is_ascii_graphic());
            if !location.is_empty() {
                replace(vec![("location".to_owned(), location)]);
            }
        }
        Ok(Reply { status, headers, body: body.filter(|_| !matches!(status, 204 | 205 | 304)) })
    }

    pub fn exprs(&self) -> impl Iterator<Item = &Expr> {
        self.headers.iter().chain(&self.status).chain(&self.body).chain(&self.location)
    }
}

const BODY_BYTES_MAX: u32 = 25_000_000;
const BUILT_IN_BODY_BYTES_MAX: usize = 16 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(15);

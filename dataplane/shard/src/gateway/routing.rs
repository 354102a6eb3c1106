//! From the head of a request to its action: route, method, formats, login and body.

use crate::conn::forwarded;
use crate::conn::http_side::is_wamp_path;
use crate::gateway::connection::{Exchange, Step};
use crate::gateway::direct::Direct;
use crate::gateway::incoming::Incoming;
use crate::gateway::login::Shown;
use crate::gateway::outcome::{Failure, Fallible};
use crate::service::frontends::Frontends;
use crate::session::request::Verb;
use apispec::{Action, Charset, Input, Media, Method, Route, Security};
use codec::http::{HeaderRoom, Problem, Request, answer};
use model::security::order::ADMIN_REALM;
use std::borrow::Cow;
use std::time::Duration;

/// Longest body that the router itself reads without a login.
const STRANGER_BODY_BYTES_MAX: usize = 16 << 10;

/// The body of a request.
struct Body<'r, 'b> {
    /// All of it, if it came after the head.
    whole: Option<Cow<'b, [u8]>>,
    /// The bytes after the head.
    rest: &'r mut &'b [u8],
}

impl<F: Frontends> Exchange<'_, F> {
    /// Serves a request as far as possible. After waiting for its login or its body (`whole`) it starts over,
    /// so it always runs by the current routes.
    pub fn serve<'b>(&mut self, head: &[u8], whole: Option<Cow<'b, [u8]>>, rest: &mut &'b [u8]) -> Fallible {
        forwarded::follow_proxy(&mut self.sessions.router.cx.clients, self.slot, head);
        let mut room = HeaderRoom::default();
        let head = Request::parse(head, &mut room)?;
        let cx = &mut self.sessions.router.cx;
        let listener = cx.clients.listener(self.slot);
        if is_wamp_path(listener, head.path) {
            self.state.step = Step::Misdirected;
            return Ok(());
        }
        self.state.style.read(&head, listener)?;
        let path = apispec::normalize(head.path).ok_or(Problem::Malformed("the path is malformed"))?;
        let body = Body { whole, rest };
        match self.apis.find(head.host, &path).cloned() {
            Some(route) => self.serve_route(&head, &route, &path, body),
            None if cx.clients.config.gateway.direct => self.serve_direct(&head, &path, body),
            None => Err(Problem::Path.into()),
        }
    }

    fn serve_direct(&mut self, head: &Request<'_>, path: &str, body: Body<'_, '_>) -> Fallible {
        let target = Direct::target(path).ok_or(Problem::Path)?;
        let (method, allow) =
            if target.0 == Verb::Subscribe { ("GET", "GET, OPTIONS") } else { ("POST", "POST, OPTIONS") };
        if head.method != method {
            return self.list_methods(head, allow);
        }
        if head.is_encoded {
            return Err(Problem::Encoded.into());
        }
        let direct = Direct::read(target, head, &mut self.state.style)?;
        let shown = match &direct.query.access_token {
            Some(token) => Shown::token(token, &mut self.state.style),
            None => Shown::read(head, None, &mut self.state.style)?,
        };
        let time = self.clients().config.gateway.timeout;
        if self.log_in(direct.query.realm.as_deref(), direct.serializer, &shown)?
            && let Some(body) = self.read_body(head, body, usize::MAX, time)?
        {
            self.run_direct(head, &direct, &body)?;
        }
        Ok(())
    }

    fn serve_route(&mut self, head: &Request<'_>, route: &Route, path: &str, body: Body<'_, '_>) -> Fallible {
        let mut request = self.incoming(head, route, path);
        if *route.realm == *ADMIN_REALM {
            return Err(Problem::Path.into());
        }
        // Headers that depend on the login or the body are left out of errors.
        self.state.style.headers = route.headers.headers(&request).unwrap_or_default();
        if !route.allows_scheme(request.is_tls) {
            return Err(Failure::new(403, "scheme_not_allowed", "this path is not served by this scheme"));
        }
        let is_preflight = head.method == "OPTIONS" && head.header("access-control-request-method").is_some();
        let operation = Method::parse(head.method).and_then(|method| route.operation(method));
        let Some(operation) = operation.filter(|_| !is_preflight) else {
            if let Some(reply) = operation.and_then(|written| written.on_result(&request).ok()) {
                self.state.style.headers = reply.headers;
                self.state.style.headers.retain(|(name, _)| name.starts_with("access-control-"));
            }
            return self.list_methods(head, &route.allow);
        };
        let is_wamp = matches!(operation.action, Action::Call(_) | Action::Publish(_));
        let is_forward = matches!(operation.action, Action::Forward(_));
        if head.is_encoded && (!is_forward || operation.reads(Input::Body)) {
            return Err(Problem::Encoded.into());
        }
        let style = &mut self.state.style;
        let accepted = style.negotiate(head, &route.provides, matches!(operation.action, Action::Call(_)));
        if is_wamp || matches!(operation.action, Action::Static) {
            accepted?;
        }
        let is_open = matches!(route.security, Security::Open);
        if is_wamp || is_forward || !is_open {
            let shown = Shown::read(head, Some(&route.security), style)?;
            if !self.log_in(Some(&route.realm), self.state.style.serializer, &shown)? {
                return Ok(());
            }
            request.member = Some(self.member(is_open)?);
        }
        if is_forward && !self.authorize_forward(route)? {
            return Ok(());
        }
        let bytes_max = match request.member.is_some() {
            true => operation.body_bytes_max,
            false => operation.body_bytes_max.min(STRANGER_BODY_BYTES_MAX),
        };
        match self.read_body(head, body, bytes_max, operation.body_timeout)? {
            Some(body) => self.run_action(Incoming { body: &body, ..request }, operation),
            None => Ok(()),
        }
    }

    /// Returns the body if it is complete; otherwise the connection waits for it.
    fn read_body<'b>(
        &mut self,
        head: &Request<'_>,
        Body { mut whole, rest }: Body<'_, 'b>,
        bytes_max: usize,
        time: Duration,
    ) -> Fallible<Option<Cow<'b, [u8]>>> {
        if whole.is_none() {
            let cx = &mut self.sessions.router.cx;
            let message_max = cx.clients.listener(self.slot).message_max as usize;
            self.state.reader.expect(head.length, bytes_max.min(message_max))?;
            whole = self.state.reader.body_in_place(rest)?;
        }
        self.state.style.is_read = whole.is_some();
        if whole.is_none() {
            if head.expects_continue {
                self.queue(|_, out| answer::go_on(out));
            }
            self.wait(Step::Body, time);
        }
        Ok(whole)
    }

    /// Answers OPTIONS, or refuses another method that the path does not have.
    fn list_methods(&mut self, head: &Request<'_>, allow: &str) -> Fallible {
        let style = &mut self.state.style;
        style.suggest("allow", allow);
        if head.method != "OPTIONS" {
            return Err(Failure::new(405, "method_not_allowed", "this path wants another method"));
        }
        style.suggest("access-control-allow-methods", allow);
        style.suggest("access-control-max-age", "600");
        if let Some(wanted) = head.header("access-control-request-headers") {
            style.suggest("access-control-allow-headers", wanted);
        }
        self.respond(204, "", &[]);
        Ok(())
    }
}

/// The format that a request names for its body. Browsers name `text/plain` unless told otherwise.
pub(super) fn named_media(head: &Request<'_>) -> Fallible<Media> {
    match head.header("content-type") {
        Some(named) if !named.get(..10).is_some_and(|start| start.eq_ignore_ascii_case("text/plain")) => {
            Media::parse(named).ok_or_else(unsupported_media)
        }
        _ => Ok(Media::Json),
    }
}

/// The real format of a body, and its content. curl calls everything a form; editors put a BOM before JSON.
pub(super) fn content(named: Media, body: &[u8]) -> (Media, &[u8]) {
    let text = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body).trim_ascii();
    match (named, text.first()) {
        (Media::Json, _) | (Media::Form, Some(b'[' | b'{' | b'"')) => (Media::Json, text),
        (Media::Form, _) if !text.contains(&b'=') => (Media::Json, text),
        _ => (named, body),
    }
}

/// The charset that a request names for its body.
pub(super) fn named_charset(head: &Request<'_>) -> Charset {
    Charset::of(head.header("content-type").unwrap_or_default())
}

pub(super) fn unsupported_media() -> Failure {
    Failure::new(415, "unsupported_media_type", "this path takes no body of this Content-Type")
}

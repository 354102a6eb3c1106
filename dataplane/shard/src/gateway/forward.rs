//! The action that passes a request on to another server, as a call of the router to the bridge.

use crate::gateway::Gateway;
use crate::gateway::connection::{Exchange, Step};
use crate::gateway::hosted::{self, Submission};
use crate::gateway::incoming::Incoming;
use crate::gateway::outcome::{Failure, Fallible, Outcome, Token};
use crate::gateway::trace::forward_context;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::session::request::Verb;
use apispec::{Context, Forward, ForwardRequest, Headers, Input, Method, Route};
use base::ids::RealmId;
use base::uri::wamp;
use codec::http::Problem;
use codec::wamp::{OwnedValue, Payload, Serializer};
use identity::Origin;
use router::dealer::own::BridgeAnswer;
use router::error::RouterError;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Forwards {
    /// Parked requests by their number; at most one for each connection.
    open: BTreeMap<u64, Token>,
}

impl<F: Frontends> Exchange<'_, F> {
    /// Answers a request, or returns `None` to park it.
    pub fn begin_forward(
        &mut self,
        token: Token,
        request: &Incoming<'_>,
        forward: &Forward,
    ) -> Option<Outcome> {
        let args = match argument(request, forward) {
            Ok(argument) => OwnedValue::list([argument]).to_bytes(Serializer::MsgPack),
            Err(failure) => return Some(Outcome::Failed(failure)),
        };
        let cx = &mut self.sessions.router.cx;
        cx.env.budget.spend(REQUEST_NS + args.len());
        if cx.clients.config.listeners.iter().all(|listener| args.len() > listener.message_max as usize) {
            return Some(Outcome::Failed(Problem::TooLarge.into()));
        }
        let realm = cx.routes.realm_of(RealmId::of(&request.route.realm));
        self.sessions.router.dealer.call_bridge(cx, token.number, realm, &args);
        self.forwards.open.insert(token.number, token);
        None
    }

    /// Forgets a parked request whose client has left or whose time is over.
    pub fn abandon_forward(&mut self, token: Token) {
        if self.forwards.open.remove(&token.number).is_some() {
            self.sessions.router.dealer.cancel_own(&mut self.sessions.router.cx, token.number);
        }
    }

    /// Returns true if the request may be forwarded; otherwise the connection waits for the decision.
    /// The session asks by a call without effect, so grants, limits and the authorizer apply as to any other.
    pub fn authorize_forward(&mut self, route: &Route) -> Fallible<bool> {
        if self.state.permit.as_ref() == Some(&route.spec) {
            return Ok(true);
        }
        if self.state.step == Step::Body {
            return Err(Failure::route_changed());
        }
        let (uri, payload) = (route.forward_uri(), Payload { args: None, kwargs: None });
        let request = Submission { verb: Verb::Call, uri: &uri, options: &[], payload };
        hosted::submit(self.sessions, self.session_slot(), &request);
        self.state.permit = Some(route.spec.clone());
        let time = self.clients().config.gateway.timeout;
        self.wait(Step::Authorizing, time);
        Ok(false)
    }
}

impl Gateway {
    /// Passes the bridge's answers to their clients, as far as the turn's budget allows.
    pub fn take_forwarded(&mut self, sessions: &mut Sessions<impl Frontends>) {
        while !sessions.is_budget_spent()
            && let Some(answer) = sessions.router.dealer.own.bridge_answers.pop_front()
        {
            let body = answer.value.get("body").and_then(OwnedValue::as_bin).unwrap_or_default();
            sessions.spend(REQUEST_NS + body.len());
            if let Some(token) = self.forwards.open.remove(&answer.token) {
                self.finish(sessions, token, outcome(answer));
            }
        }
    }
}

fn argument(request: &Incoming<'_>, forward: &Forward) -> Fallible<OwnedValue> {
    let ForwardRequest { method, url, mut headers, body } = forward.eval(request)?;
    // The client's coding goes with the client's body.
    if body.is_some() {
        remove_copied(&mut headers, request, |name| name == CONTENT_ENCODING);
    } else if let Some(coding) = request.head.header(CONTENT_ENCODING) {
        add_missing(&mut headers, CONTENT_ENCODING, coding);
    }
    let body = match body {
        None => request.body.to_vec(),
        Some(OwnedValue::Null) => Vec::new(),
        Some(OwnedValue::Bin(bytes)) => bytes,
        Some(OwnedValue::Str(text)) => text.into_bytes(),
        Some(value) => {
            remove_copied(&mut headers, request, |name| name.starts_with("content-"));
            add_missing(&mut headers, "content-type", "application/json");
            value.to_bytes(Serializer::Json)
        }
    };
    // The server trusts these headers, and a client can write anything into them.
    remove_copied(&mut headers, request, |name| {
        name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "x-real-ip")
    });
    if let Origin::Ip(ip) = request.peer {
        add_missing(&mut headers, "x-forwarded-for", &ip.to_string());
    }
    forward_context(request.head, &mut headers);
    add_missing(&mut headers, "x-forwarded-host", request.head.host);
    add_missing(&mut headers, "x-forwarded-proto", if request.is_tls { "https" } else { "http" });
    // The response to HEAD names the length of the body, which the gateway counts itself.
    let method = if method == Method::Head && request.head.method == "HEAD" { Method::Get } else { method };
    let ms = |time: Duration| OwnedValue::UInt(time.as_millis() as u64);
    Ok(OwnedValue::dict([
        ("method", method.name().into()),
        ("url", url.into()),
        ("headers", OwnedValue::dict(headers)),
        ("body", body.into()),
        ("timeout_ms", ms(forward.timeout)),
        ("connect_timeout_ms", ms(forward.connect_timeout)),
        ("pause_ms", ms(forward.retry_timeout)),
        ("retries", forward.retries.into()),
    ]))
}

/// Removes the chosen headers if the client has sent them.
fn remove_copied(headers: &mut Headers, request: &Incoming<'_>, is_chosen: impl Fn(&str) -> bool) {
    let Some(sent) = request.input(Input::Headers) else { return };
    headers.retain(|(name, value)| {
        !is_chosen(name) || sent.get(name).and_then(OwnedValue::as_str) != Some(value)
    });
}

fn add_missing(headers: &mut Headers, name: &str, value: &str) {
    if headers.iter().all(|(present, _)| present != name) {
        headers.push((name.to_owned(), value.to_owned()));
    }
}

fn outcome(BridgeAnswer { error, value, .. }: BridgeAnswer) -> Outcome {
    let Some(error) = error else {
        let status = value.get("status_code").and_then(OwnedValue::as_u64);
        return if status < Some(400) { Outcome::Result(value) } else { Outcome::Error(value) };
    };
    let text = value.as_str().unwrap_or_default().to_owned();
    let unavailable = |text| Failure::new(503, wamp::UNAVAILABLE, text);
    Outcome::Failed(match error {
        RouterError::NoSuchProcedure => {
            unavailable("the bridge is down, or no upstream.realm names this realm".into())
        }
        RouterError::Unavailable | RouterError::NoAvailableCallee => unavailable(text),
        RouterError::Custom(uri) if uri == "signalbox.error.too_many_requests" => unavailable(text),
        RouterError::Timeout => Failure::new(504, wamp::TIMEOUT, text),
        RouterError::InvalidArgument => Failure::new(400, "invalid_request", text),
        RouterError::PayloadTooLarge => Problem::TooLarge.into(),
        _ => Failure::new(502, "bad_gateway", text),
    })
}

const CONTENT_ENCODING: &str = "content-encoding";
/// Estimated cost of a request or an answer, beside a nanosecond for each byte.
const REQUEST_NS: usize = 5_000;

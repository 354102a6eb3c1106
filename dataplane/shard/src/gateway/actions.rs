//! Starts the actions of requests, and turns their outcomes into responses.

use crate::gateway::connection::{Exchange, Step};
use crate::gateway::hosted::{self, Submission};
use crate::gateway::incoming::Incoming;
use crate::gateway::outcome::{Failure, Fallible, Outcome, Token};
use crate::gateway::respond::OCTET_STREAM;
use crate::gateway::routing::{content, named_charset, named_media, unsupported_media};
use crate::gateway::trace::TraceHeaders;
use crate::service::frontends::Frontends;
use crate::session::request::Verb;
use apispec::{Action, Charset, Form, Input, Media, Operation, Reply, Wamp, status_of};
use arrayvec::ArrayVec;
use codec::http::{Problem, Request, media_type};
use codec::wamp::encode::Field;
use codec::wamp::{OwnedValue, Payload};
use model::coordination::Procedure;
use router::values::options::{IDEMPOTENCY_KEY, IDEMPOTENCY_KEY_BYTES_MAX};
use std::sync::Arc;
use std::time::Duration;

/// Options that decide how many answers a request gets, so the gateway alone sets them.
const OWN_OPTIONS: [&str; 3] = ["acknowledge", "progress", "receive_progress"];
/// Options of a call or publication.
const OPTIONS_MAX: usize = 26;
/// Time for the bridge to report its own time-out.
const BRIDGE_TIME: Duration = Duration::from_secs(1);
/// Estimated cost of decoding a byte into a tree and using it.
pub(super) const DECODE_NS: usize = 20;
/// The same for a field of a form, beside its bytes.
const FIELD_NS: usize = 300;

impl<F: Frontends> Exchange<'_, F> {
    pub fn run_action(&mut self, mut request: Incoming<'_>, operation: &Arc<Operation>) -> Fallible {
        if operation.reads(Input::Body) {
            request.content = Some(self.decode_body(&request)?);
        }
        if operation.reads(Input::QueryParams) {
            request.query =
                Some(self.read_form("query", request.head.query.as_bytes(), Charset::Utf8)?.last_values());
        }
        self.state.style.is_deprecated = request.route.is_deprecated;
        let token = Token { slot: self.slot, number: self.env().token() };
        let (outcome, time) = match &operation.action {
            Action::Static => {
                let (status, media, body) = self.render(operation.on_result(&request)?);
                self.respond_with_tag(request.head, status, media, &body);
                return Ok(());
            }
            Action::Document(document) => {
                self.state.style.headers.clone_from(&document.headers);
                self.respond_with_tag(request.head, 200, document.content_type, document.body.as_bytes());
                return Ok(());
            }
            Action::Call(wamp) => return self.run_wamp(&request, operation, Verb::Call, wamp),
            Action::Publish(wamp) => return self.run_wamp(&request, operation, Verb::Publish, wamp),
            Action::Endpoint(endpoint) => {
                let time = self.clients().config.gateway.timeout;
                (self.begin_endpoint(token, &request, endpoint), time)
            }
            Action::Forward(forward) => {
                let attempt = forward.connect_timeout + forward.timeout;
                let retries = (forward.retry_timeout + attempt).saturating_mul(forward.retries);
                let time = retries.saturating_add(attempt + BRIDGE_TIME);
                (self.begin_forward(token, &request, forward), time)
            }
        };
        self.state.operation = Some((operation.clone(), operation.capture(&request)));
        match outcome {
            Some(outcome) => self.conclude(outcome),
            None => self.wait(Step::Parked(token), time),
        }
        Ok(())
    }

    fn decode_body(&mut self, request: &Incoming<'_>) -> Fallible<OwnedValue> {
        if request.body.is_empty() {
            return Ok(OwnedValue::Dict(Vec::new()));
        }
        let (media, body) = content(named_media(request.head)?, request.body);
        if !request.route.accepts.contains(&media) {
            return Err(unsupported_media());
        }
        if media == Media::Form {
            return self.read_form("form", body, named_charset(request.head)).map(Form::with_lists);
        }
        self.env().budget.spend(body.len() * DECODE_NS);
        media.decode(body).map_err(Failure::invalid_body)
    }

    /// `part`: what errors call it.
    pub fn read_form(&mut self, part: &str, bytes: &[u8], charset: Charset) -> Fallible<Form> {
        let fields_max = self.clients().config.gateway.form_fields_max as usize;
        let form = Form::read(bytes, charset, fields_max).map_err(|error| Failure::of_form(part, error))?;
        self.env().budget.spend(bytes.len() * DECODE_NS + form.field_count() * FIELD_NS);
        Ok(form)
    }

    fn run_wamp(
        &mut self,
        request: &Incoming<'_>,
        operation: &Arc<Operation>,
        verb: Verb,
        wamp: &Wamp,
    ) -> Fallible {
        let made = wamp.eval(request)?;
        let options = made.options.as_dict().unwrap_or_default().iter();
        let options = options.map(|(key, value)| (key.as_str(), Field::Value(value)));
        let options: Vec<_> = options.filter(|(key, _)| !OWN_OPTIONS.contains(key)).collect();
        let [args, kwargs] =
            [&made.args, &made.kwargs].map(|part| part.to_bytes(self.state.style.serializer));
        let has_kwargs = made.kwargs.as_dict().is_some_and(|entries| !entries.is_empty());
        let payload = Payload { args: Some(&args), kwargs: has_kwargs.then_some(&kwargs) };
        self.state.operation = Some((operation.clone(), operation.capture(request)));
        self.submit(
            request.head,
            &Submission { verb, uri: &made.uri, options: &options, payload },
            wamp.timeout,
        )
    }

    /// Calls or publishes in the connection's session, and waits so long for the answer; zero is the default.
    pub fn submit(&mut self, head: &Request<'_>, request: &Submission<'_>, time: Duration) -> Fallible {
        let trace = TraceHeaders::of(head);
        let mut options = ArrayVec::<_, OPTIONS_MAX>::new();
        options.extend(trace.iter().flat_map(TraceHeaders::options));
        if request.verb == Verb::Publish {
            options.push(("acknowledge", Field::Bool(true)));
        } else if let Some(key) = head.header("idempotency-key") {
            if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) {
                return Err(Problem::Malformed("Idempotency-Key is empty or too long").into());
            }
            options.push((IDEMPOTENCY_KEY, Field::Str(key)));
        }
        options.extend(self.state.style.streams.then_some(("receive_progress", Field::Bool(true))));
        if options.try_extend_from_slice(request.options).is_err() {
            return Err(Failure::new(400, "invalid_request", "the action has too many options"));
        }
        let cx = &mut self.sessions.router.cx;
        // Forms and expressions can make a payload longer than its body.
        if request.payload.bytes_len() > cx.clients.listener(self.slot).message_max as usize {
            return Err(Problem::TooLarge.into());
        }
        self.state.style.patience = if time.is_zero() { cx.clients.config.gateway.timeout } else { time };
        self.state.style.is_endless =
            self.state.style.streams && Procedure::of(request.uri).is_some_and(Procedure::is_stream);
        if !hosted::submit(self.sessions, self.session_slot(), &Submission { options: &options, ..*request })
        {
            let cause = "arguments must be a list or a dictionary, and not nested too deeply";
            return Err(Failure::invalid_body(cause));
        }
        self.wait(Step::Submitted, self.state.style.patience);
        Ok(())
    }

    /// Answers the parked request if it is this one.
    pub fn finish(&mut self, token: Token, outcome: Outcome) {
        if self.state.step == Step::Parked(token) && self.has_socket() {
            self.conclude(outcome);
        }
    }

    /// Answers the current request.
    pub fn conclude(&mut self, outcome: Outcome) {
        let concluded = match outcome {
            Outcome::Response { status, headers, body } => {
                let own = &mut self.state.style.headers;
                own.retain(|(name, _)| headers.iter().all(|(given, _)| given != name));
                own.extend(headers);
                return self.respond(status, OCTET_STREAM, &body);
            }
            Outcome::Result(result) => self.send_result(result, false),
            Outcome::Error(error) => self.send_error(&error),
            Outcome::Failed(failure) => Err(failure),
        };
        if let Err(failure) = concluded {
            self.fail(&failure, None);
        }
    }

    /// Sends a result in the form that the operation gives it. `more`: it is progressive.
    pub fn send_result(&mut self, result: OwnedValue, more: bool) -> Fallible {
        let Some((operation, mut values)) = self.state.operation.take() else { return Ok(()) };
        values.set(Input::Result, result);
        let (status, media, body) = self.render(operation.on_result(&values)?);
        self.state.operation = Some((operation, values));
        self.respond_or_stream(status, media, &body, more);
        Ok(())
    }

    fn send_error(&mut self, error: &OwnedValue) -> Fallible {
        let uri = error.get("error_uri").and_then(OwnedValue::as_str).unwrap_or("bad_gateway");
        let mut status = status_of(uri);
        if let Some((operation, mut values)) = self.state.operation.take() {
            values.set(Input::Error, error.clone());
            let reply = operation.on_error(&values)?;
            if reply.body.is_some() {
                let (status, media, body) = self.render(reply);
                self.respond_with_error(status, media, &body);
                return Ok(());
            }
            (status, self.state.style.headers) = (reply.status, reply.headers);
        }
        let message = error_text(error).to_owned().into();
        self.fail(&Failure { status, code: uri.to_owned().into(), message }, Some(error));
        Ok(())
    }

    /// Adopts the headers of a reply. Returns its status, and the type and bytes of its body.
    fn render(&mut self, Reply { status, headers, body }: Reply<'_>) -> (u16, &'static str, Vec<u8>) {
        let style = &mut self.state.style;
        style.headers = headers;
        let (media, body) = match body.as_deref() {
            None => ("", Vec::new()),
            Some(OwnedValue::Bin(bytes)) if !style.streams => (OCTET_STREAM, bytes.clone()),
            Some(OwnedValue::Str(text)) if style.has("content-type") && !style.streams => {
                ("", text.clone().into())
            }
            Some(value) => (media_type(style.serializer), value.to_bytes(style.serializer)),
        };
        (status, media, body)
    }
}

/// The text of a WAMP error, which by convention is its first argument.
fn error_text(error: &OwnedValue) -> &str {
    let first = || error.get("args")?.as_list()?.first()?.as_str();
    first().or_else(|| error.get("kwargs")?.get("message")?.as_str()).unwrap_or("the request has failed")
}

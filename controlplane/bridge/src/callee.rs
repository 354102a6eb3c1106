//! Registers procedures and answers their calls, many at a time.

use crate::client::HttpError;
use crate::headers;
use crate::session::{EMPTY, Session};
use base::uri::wamp;
use codec::wamp::OwnedValue;
use codec::wamp::message::code;
use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use tokio::task::JoinSet;
use tracing::warn;

pub struct Call {
    pub procedure: String,
    pub args: OwnedValue,
    pub kwargs: OwnedValue,
    /// The headers of its trace context.
    pub context: Vec<(String, String)>,
    /// The number of calls that this session is working on already.
    pub open: usize,
}

/// Arguments and keywords of the result, or an error.
pub type Outcome = Result<(Vec<OwnedValue>, OwnedValue), CallError>;

pub struct CallError {
    pub uri: &'static str,
    pub text: String,
    pub kwargs: OwnedValue,
}

pub const BAD_GATEWAY: &str = "signalbox.error.bad_gateway";
pub const TOO_MANY_REQUESTS: &str = "signalbox.error.too_many_requests";

impl CallError {
    pub fn new(uri: &'static str, text: impl Into<String>) -> Self {
        Self { uri, text: text.into(), kwargs: EMPTY }
    }

    pub fn invalid(text: impl Into<String>) -> Self {
        Self::new(wamp::INVALID_ARGUMENT, text)
    }
}

/// Never `wamp.error.unavailable`: the router would give the call to another node's bridge.
impl From<HttpError> for CallError {
    fn from(error: HttpError) -> Self {
        let uri = if matches!(error, HttpError::Timeout) { wamp::TIMEOUT } else { BAD_GATEWAY };
        Self::new(uri, error.to_string())
    }
}

/// Serves until the session ends. Registrations that are refused or revoked are tried again.
pub async fn serve<F: Future<Output = Outcome> + 'static>(
    mut session: Session,
    procedures: &[String],
    perform: impl Fn(Call) -> F,
) -> io::Result<Infallible> {
    let mut missing: Vec<&String> = procedures.iter().collect();
    let (mut requested, mut registered) = (HashMap::new(), HashMap::<u64, &String>::new());
    let (mut tasks, mut open, mut logged) = (JoinSet::new(), HashMap::new(), HashSet::new());
    let mut retry = tokio::time::interval(REGISTER_PAUSE);
    loop {
        let mut message = tokio::select! {
            message = session.receive() => message?,
            _ = retry.tick() => {
                for uri in missing.drain(..) {
                    requested.insert(session.request(code::REGISTER, ("invoke", "roundrobin"), uri), uri);
                }
                continue;
            }
            Some(ended) = tasks.join_next() => {
                if let Ok((request, outcome)) = ended && open.remove(&request).is_some() {
                    answer(&mut session, request, outcome);
                }
                continue;
            }
        };
        let (request, id) = (message.number(1), message.number(2));
        match message.number(0) {
            code::REGISTERED => registered.extend(requested.remove(&request).map(|uri| (id, uri))),
            code::ERROR => {
                let Some(uri) = requested.remove(&id) else { continue };
                if logged.insert(uri) {
                    warn!(uri, reason = message.text(4), "the bridge cannot register and keeps trying");
                }
                missing.push(uri);
            }
            code::UNREGISTERED => {
                let id = message.take(2).and_then(|details| details.get("registration")?.as_u64());
                missing.extend(id.and_then(|id| registered.remove(&id)));
            }
            code::INVOCATION => match registered.get(&id).zip(message.payload()) {
                Some((uri, (args, kwargs))) => {
                    let (procedure, context) =
                        ((*uri).clone(), headers::of_context(&message.take(3).unwrap_or(EMPTY)));
                    let outcome = perform(Call { procedure, args, kwargs, context, open: open.len() });
                    open.insert(request, tasks.spawn_local(async move { (request, outcome.await) }));
                }
                None => answer(&mut session, request, Err(CallError::invalid("the call has no JSON form"))),
            },
            code::INTERRUPT => {
                let Some(task) = open.remove(&request) else { continue };
                task.abort();
                answer(&mut session, request, Err(CallError::new(wamp::CANCELED, "the call was canceled")));
            }
            _ => {}
        }
    }
}

fn answer(session: &mut Session, request: u64, outcome: Outcome) {
    let error = |CallError { uri, text, kwargs }| {
        let head = [code::ERROR, code::INVOCATION, request].map(OwnedValue::from);
        head.into_iter().chain([EMPTY, uri.into(), OwnedValue::list([text]), kwargs])
    };
    let fits = match outcome {
        Ok((args, kwargs)) => session.send([code::YIELD.into(), request.into(), EMPTY, args.into(), kwargs]),
        Err(failure) => session.send(error(failure)),
    };
    if !fits {
        session.send(error(CallError::new(BAD_GATEWAY, "the answer is longer than listener.message_max")));
    }
}

const REGISTER_PAUSE: Duration = Duration::from_secs(1);

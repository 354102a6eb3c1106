//! Handles the replies that the session of a connection gets.

use crate::gateway::actions::error_text;
use crate::gateway::connection::{Exchange, Step};
use crate::gateway::hosted::{self, Reply};
use crate::gateway::outcome::{Failure, Outcome};
use crate::service::frontends::Frontends;
use crate::session::rules::is_set;
use base::uri::wamp;
use codec::http::media_type;
use codec::wamp::encode::{self, Field};
use codec::wamp::{Dict, OwnedValue, Payload, Serializer, transcode};

impl<F: Frontends> Exchange<'_, F> {
    /// Handles the next reply. Returns false if there is none.
    pub fn take_reply(&mut self) -> bool {
        let Some(login) = &self.state.login else { return false };
        let (session, from) = (login.session, login.serializer);
        let mut frame = Vec::new();
        let Some(reply) = hosted::take_reply(self.sessions, session, &mut frame) else { return false };
        let is_limited = self.sessions.router.cx.clients.get(session).is_some_and(|conn| conn.take_limited());
        if let Err(mut failure) = self.handle_reply(reply, from, is_limited) {
            // The rest of a call must not be taken for the answer to the next request.
            self.log_out();
            if is_limited {
                failure.status = 429;
            }
            self.fail(&failure, None);
        }
        self.env().pool.put_back(frame);
        true
    }

    fn handle_reply(&mut self, reply: Reply<'_>, from: Serializer, is_limited: bool) -> Result<(), Failure> {
        let (step, is_direct) = (self.state.step, self.state.operation.is_none());
        match reply {
            Reply::Joined { details } => self.joined(&details),
            Reply::Ended { .. }
                if matches!(step, Step::Head | Step::Parked(_) | Step::Misdirected | Step::Closing) =>
            {
                self.log_out();
            }
            Reply::Ended { reason, message } => {
                let status = status_of_end(&reason);
                return Err(Failure {
                    status,
                    code: reason.into_owned().into(),
                    message: message.into_owned().into(),
                });
            }
            Reply::Result { .. } if step == Step::Authorizing => self.state.step = Step::LoggedIn,
            _ if !matches!(step, Step::Authorizing | Step::Submitted | Step::Streaming) => {}
            Reply::Result { request, details, payload } => {
                let more = is_set(&details, "progress");
                match is_direct {
                    true => self.pass_result(from, payload, more)?,
                    false => {
                        self.send_result(tree(("request_id", request.into()), details, from, payload)?, more)?
                    }
                }
            }
            Reply::Published { publication, .. } if is_direct => {
                self.pass_fields(&[("publication_id", Field::UInt(publication))], false);
            }
            Reply::Published { request, publication } => {
                let result = OwnedValue::dict([("request_id", request), ("publication_id", publication)]);
                self.conclude(Outcome::Result(result));
            }
            Reply::Error { details, uri, payload } => {
                let error = tree(("error_uri", (*uri).into()), details, from, payload)?;
                self.conclude(match is_limited {
                    true => {
                        Outcome::Failed(Failure::new(429, wamp::UNAVAILABLE, error_text(&error).to_owned()))
                    }
                    false => Outcome::Error(error),
                });
            }
        }
        Ok(())
    }

    /// Answers as if the dealer had ended the call for its time.
    pub fn time_out(&mut self) {
        const TEXT: &str = "there was no answer in time";
        if matches!(self.state.step, Step::Parked(_)) {
            return self.fail(&Failure::new(504, wamp::TIMEOUT, TEXT), None);
        }
        self.conclude(Outcome::Error(OwnedValue::dict([
            ("error_uri", wamp::TIMEOUT.into()),
            ("details", NO_KWARGS),
            ("args", OwnedValue::list([TEXT])),
            ("kwargs", NO_KWARGS),
        ])));
    }

    /// Sends a result without decoding its payload.
    fn pass_result(&mut self, from: Serializer, payload: Payload<'_>, more: bool) -> Result<(), Failure> {
        let to = self.state.style.serializer;
        let mut room = self.env().pool.buffer();
        let payload = match from == to {
            true => payload,
            false => {
                transcode::payload(from, payload, to, &mut room).map_err(|_| Failure::untranslatable())?
            }
        };
        let (no_args, no_kwargs) = (NO_ARGS, NO_KWARGS);
        let args = payload.args.map_or(Field::Value(&no_args), Field::Encoded);
        let kwargs = payload.kwargs.map_or(Field::Value(&no_kwargs), Field::Encoded);
        self.pass_fields(&[("args", args), ("kwargs", kwargs)], more);
        self.env().pool.put_back(room);
        Ok(())
    }

    fn pass_fields(&mut self, fields: encode::Fields<'_>, more: bool) {
        let to = self.state.style.serializer;
        let mut body = self.env().pool.buffer();
        encode::dict(to, &mut body, fields);
        self.respond_or_stream(200, media_type(to), &body, more);
        self.env().pool.put_back(body);
    }
}

/// A result or an error as expressions see it.
fn tree(
    first: (&str, OwnedValue),
    details: Dict<'_>,
    from: Serializer,
    payload: Payload<'_>,
) -> Result<OwnedValue, Failure> {
    let part = |bytes: Option<&[u8]>, absent| {
        bytes.map_or(Ok(absent), |bytes| {
            OwnedValue::decode(from, bytes).map_err(|_| Failure::untranslatable())
        })
    };
    let (args, kwargs) = (part(payload.args, NO_ARGS)?, part(payload.kwargs, NO_KWARGS)?);
    Ok(OwnedValue::dict([first, ("details", details.to_owned()), ("args", args), ("kwargs", kwargs)]))
}

/// The status for a refused login, or for a session that ends during a request.
fn status_of_end(reason: &str) -> u16 {
    match reason {
        wamp::AUTHENTICATION_FAILED | wamp::NO_MATCHING_AUTH_METHOD => 401,
        wamp::NOT_AUTHORIZED | wamp::NO_SUCH_ROLE => 403,
        wamp::NO_SUCH_REALM => apispec::status_of(reason),
        wamp::INVALID_URI | wamp::PROTOCOL_VIOLATION => 400,
        _ => 503,
    }
}

const NO_ARGS: OwnedValue = OwnedValue::List(Vec::new());
const NO_KWARGS: OwnedValue = OwnedValue::Dict(Vec::new());

//! Handles the replies that the session of a connection gets.

use crate::conn::hosted::{Body, Reply};
use crate::gateway::connection::{Exchange, Step};
use crate::gateway::hosted;
use crate::gateway::outcome::{Failure, Fallible, Outcome};
use crate::gateway::respond::OCTET_STREAM;
use crate::service::frontends::Frontends;
use base::uri::wamp;
use codec::http::media_type;
use codec::wamp::encode::{self, Field};
use codec::wamp::{OwnedValue, Payload, Serializer, transcode};
use router::values::options::unpacked;

impl<F: Frontends> Exchange<'_, F> {
    /// Handles the next reply. Returns false if there is none.
    pub fn take_reply(&mut self) -> bool {
        let Some(login) = &self.state.login else { return false };
        let (session, from) = (login.session, login.serializer);
        let Some(reply) = hosted::take_reply(self.sessions, session) else { return false };
        if let Err(failure) = self.handle_reply(reply, from) {
            // The rest of a call must not be taken for the answer to the next request.
            self.log_out();
            self.fail(&failure, None);
        }
        true
    }

    fn handle_reply(&mut self, reply: Reply, from: Serializer) -> Fallible {
        let (step, is_direct) = (self.state.step, self.state.operation.is_none());
        match reply {
            Reply::Joined { authextra } => self.joined(authextra),
            Reply::Ended { .. }
                if matches!(step, Step::Head | Step::Parked(_) | Step::Misdirected | Step::Closing) =>
            {
                self.log_out();
            }
            Reply::Ended { status, uri, text } => {
                return Err(Failure { status, code: uri.into(), message: text.into() });
            }
            Reply::Result { .. } if step == Step::Authorizing => self.state.step = Step::LoggedIn,
            _ if !matches!(step, Step::Authorizing | Step::Submitted | Step::Streaming) => {}
            Reply::Result { request, more, body } => {
                if is_direct {
                    self.pass_result(from, body.payload(), more)?;
                } else {
                    self.send_result(tree(("request_id", request.into()), from, &body, more)?, more)?;
                }
                self.env().pool.put_back(body.bytes);
            }
            Reply::Subscribed => self.subscribed(),
            Reply::Published { publication, .. } if is_direct => {
                self.pass_fields(&[("publication_id", Field::UInt(publication))], false);
            }
            Reply::Published { request, publication } => {
                let result = OwnedValue::dict([("request_id", request), ("publication_id", publication)]);
                self.conclude(Outcome::Result(result));
            }
            Reply::Error { uri, body } => {
                self.conclude(Outcome::Error(tree(("error_uri", uri.into()), from, &body, false)?))
            }
            Reply::Refused { uri, text } => self.conclude(router_error(&uri, &text)),
            Reply::RateLimited { text } => {
                self.conclude(Outcome::Failed(Failure::new(429, wamp::UNAVAILABLE, text)))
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
        self.conclude(router_error(wamp::TIMEOUT, TEXT));
    }

    /// Sends a result without decoding its payload.
    fn pass_result(&mut self, from: Serializer, payload: Payload<'_>, more: bool) -> Fallible {
        let to = self.state.style.serializer;
        let mut room = self.env().pool.buffer();
        if let Some(format) = self.state.style.raw {
            let bytes = format.bytes(from, payload, &mut room).ok_or_else(Failure::untranslatable)?;
            self.respond_or_stream(200, OCTET_STREAM, bytes, more);
            self.env().pool.put_back(room);
            return Ok(());
        }
        let payload = if from == to { Ok(payload) } else { transcode::payload(from, payload, to, &mut room) };
        let payload = payload.map_err(|_| Failure::untranslatable())?;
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

/// A result or an error as expressions see it. `more`: it is progressive.
fn tree(first: (&str, OwnedValue), from: Serializer, body: &Body, more: bool) -> Fallible<OwnedValue> {
    let part = |bytes: Option<&[u8]>, absent| {
        bytes.map_or(Ok(absent), |it| OwnedValue::decode(from, it)).map_err(|_| Failure::untranslatable())
    };
    let (args, kwargs) = (part(body.payload().args, NO_ARGS)?, part(body.payload().kwargs, NO_KWARGS)?);
    let attributes = unpacked(&body.ppt).filter_map(|(key, field)| match field {
        Field::Str(text) => Some((key, OwnedValue::from(text))),
        Field::Bin(bytes) => Some((key, bytes.to_vec().into())),
        _ => None,
    });
    let details = OwnedValue::dict(attributes.chain(more.then(|| ("progress", true.into()))));
    Ok(OwnedValue::dict([first, ("details", details), ("args", args), ("kwargs", kwargs)]))
}

fn router_error(uri: &str, text: &str) -> Outcome {
    let (uri, args) = (("error_uri", uri.into()), ("args", OwnedValue::list([text])));
    Outcome::Error(OwnedValue::dict([uri, ("details", NO_KWARGS), args, ("kwargs", NO_KWARGS)]))
}

pub(super) const NO_ARGS: OwnedValue = OwnedValue::List(Vec::new());
pub(super) const NO_KWARGS: OwnedValue = OwnedValue::Dict(Vec::new());

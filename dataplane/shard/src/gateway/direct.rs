//! `POST /call/PROCEDURE` and `POST /publish/TOPIC`, whose bodies are payloads as they are.

use crate::conn::http_side::{CALL_PATH, PUBLISH_PATH};
use crate::gateway::actions::DECODE_NS;
use crate::gateway::connection::Exchange;
use crate::gateway::hosted;
use crate::gateway::outcome::{Failure, Fallible, INVALID_BODY};
use crate::gateway::respond::Style;
use crate::gateway::routing::{content, named_charset, named_media};
use crate::service::frontends::Frontends;
use crate::session::request::Verb;
use apispec::Media;
use codec::http::{Request, unescaped};
use codec::wamp::encode::Field;
use codec::wamp::{OwnedValue, Payload, Serializer};
use std::borrow::Cow;
use std::time::Duration;

/// The head of such a request.
pub(super) struct Direct<'h> {
    pub realm: Option<Cow<'h, str>>,
    pub serializer: Serializer,
    verb: Verb,
    uri: Cow<'h, str>,
    media: Media,
    timeout: Duration,
    retain: bool,
    /// The body is a dictionary of `args` and `kwargs`.
    envelope: bool,
}

impl<'h> Direct<'h> {
    pub fn target(path: &str) -> Option<(Verb, &str)> {
        let call = path.strip_prefix(CALL_PATH).map(|uri| (Verb::Call, uri));
        call.or_else(|| Some((Verb::Publish, path.strip_prefix(PUBLISH_PATH)?)))
    }

    pub fn read((verb, uri): (Verb, &'h str), head: &Request<'h>, style: &mut Style) -> Fallible<Self> {
        let invalid = |part: &str| Failure::new(400, "invalid_request", format!("{part} is malformed"));
        let media = named_media(head)?;
        let serializer = media.serializer().unwrap_or(Serializer::Json);
        let mut provides = Serializer::ALL;
        provides.swap(0, serializer.index());
        style.negotiate(head, &provides, verb == Verb::Call)?;
        let uri = unescaped(uri).ok_or_else(|| invalid("the URI"))?;
        let (mut realm, mut timeout, mut retain, mut envelope) = (None, Duration::MAX, false, false);
        for (name, value) in head.query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "true")))
        {
            match name {
                "realm" if realm.is_some() => return Err(invalid(name)),
                "realm" => realm = Some(unescaped(value).ok_or_else(|| invalid(name))?),
                "timeout" => timeout = Duration::from_millis(value.parse().map_err(|_| invalid(name))?),
                "retain" => retain = value.parse().map_err(|_| invalid(name))?,
                "envelope" => envelope = value.parse().map_err(|_| invalid(name))?,
                "" => {}
                _ => {
                    let text = format!("the query takes realm, envelope, timeout and retain, not {name:.64}");
                    return Err(Failure::new(400, "invalid_request", text));
                }
            }
        }
        Ok(Self { realm, serializer, verb, uri, media, timeout, retain, envelope })
    }
}

impl<F: Frontends> Exchange<'_, F> {
    pub fn run_direct(&mut self, head: &Request<'_>, direct: &Direct<'_>, body: &[u8]) -> Fallible {
        let Direct { verb, serializer, .. } = *direct;
        let (media, body) = content(direct.media, body);
        let [args, kwargs] = match (media, body) {
            (_, []) => [None, None],
            (Media::Form, form) => {
                let form = self.read_form("form", form, named_charset(head))?;
                [None, Some(form.with_lists().to_bytes(serializer).into())]
            }
            (_, body) if direct.envelope => {
                self.env().budget.spend(body.len() * DECODE_NS);
                open_envelope(serializer, body)?
            }
            (_, body @ [first, ..]) if begins_dict(serializer, *first) => [None, Some(body.into())],
            (_, body) => [Some(body.into()), None],
        };
        let payload = Payload { args: args.as_deref(), kwargs: kwargs.as_deref() };
        let retain = direct.retain.then_some(("retain", Field::Bool(true)));
        let request = hosted::Submission { verb, uri: &direct.uri, options: retain.as_slice(), payload };
        let time_max = self.clients().config.gateway.timeout;
        self.submit(head, &request, direct.timeout.min(time_max)).map_err(|failure| {
            if failure.code != INVALID_BODY {
                return failure;
            }
            // Only a refused body is decoded by itself, to find the place of its mistake.
            self.env().budget.spend(body.len() * DECODE_NS);
            media.decode(body).err().map_or(failure, Failure::invalid_body)
        })?;
        // A time that the client has asked for holds for a watch too.
        self.state.style.is_endless &= direct.timeout == Duration::MAX;
        Ok(())
    }
}

fn open_envelope(serializer: Serializer, body: &[u8]) -> Fallible<[Option<Cow<'_, [u8]>>; 2]> {
    const PARTS: [&str; 2] = ["args", "kwargs"];
    let envelope = OwnedValue::decode(serializer, body).map_err(Failure::invalid_body)?;
    if !envelope.as_dict().is_some_and(|all| all.iter().all(|(key, _)| PARTS.contains(&key.as_str()))) {
        return Err(Failure::invalid_body("an envelope is a dictionary of args and kwargs"));
    }
    Ok(PARTS.map(|key| envelope.get(key).map(|part| part.to_bytes(serializer).into())))
}

const fn begins_dict(serializer: Serializer, first: u8) -> bool {
    match serializer {
        Serializer::Json => first == b'{',
        Serializer::MsgPack => matches!(first, 0x80..=0x8f | 0xde | 0xdf),
        Serializer::Cbor => matches!(first, 0xa0..=0xbf),
    }
}

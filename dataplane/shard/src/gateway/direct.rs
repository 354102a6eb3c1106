//! The paths that need no specification. The bodies of `/call` and `/publish` are payloads as they are.

use crate::conn::http_side::DIRECT_PATHS;
use crate::gateway::actions::DECODE_NS;
use crate::gateway::connection::Exchange;
use crate::gateway::hosted;
use crate::gateway::outcome::{Failure, Fallible, INVALID_BODY};
use crate::gateway::query::{Query, invalid, malformed};
use crate::gateway::respond::{OCTET_STREAM, Style};
use crate::gateway::routing::{content, named_charset, named_media};
use crate::service::frontends::Frontends;
use crate::session::delivery::AS_MQTT;
use crate::session::request::Verb;
use apispec::Media;
use base::ids::Match;
use base::uri::wamp;
use codec::http::{Request, unescaped};
use codec::topics::Space;
use codec::wamp::encode::Field;
use codec::wamp::{OwnedValue, Payload, Serializer};
use router::values::RealmIndex;
use std::borrow::Cow;
use std::rc::Rc;

/// The head of such a request.
pub(super) struct Direct<'h> {
    pub verb: Verb,
    pub query: Query<'h>,
    pub serializer: Serializer,
    /// `name` is an MQTT topic or filter, and no URI.
    pub has_levels: bool,
    name: Cow<'h, str>,
    media: Media,
}

impl<'h> Direct<'h> {
    pub fn target(path: &str) -> Option<(Verb, &str)> {
        DIRECT_PATHS.iter().find_map(|(start, verb)| Some((*verb, path.strip_prefix(start)?)))
    }

    pub fn read((verb, name): (Verb, &'h str), head: &Request<'h>, style: &mut Style) -> Fallible<Self> {
        let (mut query, is_stream) = (Query::read(verb, head.query)?, verb == Verb::Subscribe);
        query.raw |= !is_stream && head.header("content-type").is_some_and(is_octet_stream);
        if query.raw && query.envelope {
            return Err(invalid("a raw body cannot be an envelope"));
        }
        let media = if query.raw || is_stream { Media::Json } else { named_media(head)? };
        let serializer = media.serializer().unwrap_or(Serializer::Json);
        if !is_stream {
            let mut provides = Serializer::ALL;
            provides.swap(0, serializer.index());
            let accepted = style.negotiate(head, &provides, verb == Verb::Call);
            if !query.raw {
                accepted?;
            }
        }
        let mut name = unescaped(name).ok_or_else(|| malformed("the URI"))?;
        // In release 0.1.0 these characters are a part of the URI, so only newer kinds of requests guess.
        let guess = || (is_stream || query.raw) && query.policy.is_none() && name.contains(['/', '+', '#']);
        let has_levels = query.has_levels.unwrap_or_else(guess);
        // Normalizing a path drops empty levels.
        if has_levels && let Some(sent) = Self::target(head.path).filter(|(sent, _)| *sent == verb) {
            name = unescaped(sent.1).ok_or_else(|| malformed("the topic"))?;
        }
        Ok(Self { verb, query, serializer, has_levels, name, media })
    }

    /// The URI or pattern that the path names.
    pub fn resolve<'a>(&'a self, space: &Space, room: &'a mut String) -> Fallible<(Match, &'a str)> {
        let resolved = match self.verb {
            _ if !self.has_levels => return Ok((self.query.policy.unwrap_or(Match::Exact), &self.name)),
            Verb::Subscribe if self.query.policy.is_some() => {
                return Err(invalid("match is for URIs; an MQTT filter has + and #"));
            }
            Verb::Subscribe if self.name.starts_with("$share/") => {
                return Err(invalid("shared subscriptions are for MQTT clients"));
            }
            Verb::Subscribe => space.pattern(&self.name, room),
            _ => space.uri(&self.name, room).map(|uri| (Match::Exact, uri)),
        };
        resolved.map_err(|error| Failure::new(400, wamp::INVALID_URI, error.to_string()))
    }
}

impl<F: Frontends> Exchange<'_, F> {
    pub fn run_direct(&mut self, head: &Request<'_>, direct: &Direct<'_>, body: &[u8]) -> Fallible {
        if direct.verb == Verb::Subscribe {
            return self.subscribe(head, direct);
        }
        let ((_, space), mut room) = (self.realm_and_space(), String::new());
        let (serializer, (_, uri)) = (direct.serializer, direct.resolve(&space, &mut room)?);
        if direct.query.raw {
            let (format, mut args) = (space.format(uri), self.env().pool.buffer());
            let (serializer, payload) = format.payload(body, &mut args);
            self.use_serializer(serializer);
            self.state.style.raw = Some(format).filter(|_| !self.state.style.streams);
            let outcome = self.submit_direct(head, direct, uri, payload);
            self.env().pool.put_back(args);
            return outcome;
        }
        let (media, body) = content(direct.media, body);
        let [args, kwargs] = match (media, body) {
            (_, []) => [None, None],
            (Media::Form, form) => {
                let form = self.read_form("form", form, named_charset(head))?;
                [None, Some(form.with_lists().to_bytes(serializer).into())]
            }
            (_, body) if direct.query.envelope => {
                self.env().budget.spend(body.len() * DECODE_NS);
                open_envelope(serializer, body)?
            }
            (_, body @ [first, ..]) if begins_dict(serializer, *first) => [None, Some(body.into())],
            (_, body) => [Some(body.into()), None],
        };
        let payload = Payload { args: args.as_deref(), kwargs: kwargs.as_deref() };
        self.submit_direct(head, direct, uri, payload).map_err(|failure| {
            if failure.code != INVALID_BODY {
                return failure;
            }
            // Only a refused body is decoded by itself, to find the place of its mistake.
            self.env().budget.spend(body.len() * DECODE_NS);
            media.decode(body).err().map_or(failure, Failure::invalid_body)
        })
    }

    fn submit_direct(
        &mut self,
        head: &Request<'_>,
        Direct { verb, query, has_levels, .. }: &Direct<'_>,
        uri: &str,
        payload: Payload<'_>,
    ) -> Fallible {
        let flags = [("retain", query.retain), (AS_MQTT, query.retain && (*has_levels || query.raw))];
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(key, _)| (key, Field::Bool(true)));
        let given = query.options.iter().map(|(key, value)| (key.as_str(), Field::Value(value)));
        let options: Vec<_> = flags.chain(given).collect();
        let time_max = self.clients().config.gateway.timeout;
        let request = hosted::Submission { verb: *verb, uri, options: &options, payload };
        self.submit(head, &request, query.timeout.map_or(time_max, |time| time.min(time_max)))?;
        // A time that the client has asked for holds for a watch too.
        self.state.style.is_endless &= query.timeout.is_none();
        Ok(())
    }

    /// The realm of the session, and how it maps MQTT's topics and payloads.
    pub fn realm_and_space(&mut self) -> (RealmIndex, Rc<Space>) {
        let slot = self.session_slot();
        let realm = self.sessions.session(slot).realm;
        (realm, Rc::clone(self.sessions.router.cx.routes.realms[realm].rules.space()))
    }
}

fn is_octet_stream(content_type: &str) -> bool {
    content_type.split(';').next().is_some_and(|name| name.trim().eq_ignore_ascii_case(OCTET_STREAM))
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

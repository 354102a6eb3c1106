//! A request that names a URI, and so is subject to rules, limits and permissions.
//!
//! Its options stay encoded, and the service reads them as typed values through methods. They are parsed on
//! demand: most requests have none, and permissions are checked before a bad option can end the session.

use crate::session::features::Features;
use crate::session::options::{call_key, call_terms};
use crate::session::rules::is_set;
use crate::session::{Session, delivery};
use base::limits::AUDIENCE_ENTRIES_MAX;
use codec::trace::{WAMP_PARENT, WAMP_STATE};
use codec::wamp::{Dict, DictBuf, Message, OwnedValue, Payload};
use model::metrics::Counter;
use router::context::Violation;
use router::env::ShardEnv;
use router::mesh::Terms;
use router::values::extra::{self, Extra, PublishOptions, Refused};
use router::values::options::{BadOption, idempotency_key, passthru};
use std::borrow::Cow;

pub(crate) use router::context::Request as Verb;

/// The name of a verb in traces and in the texts of errors.
pub(crate) const fn name_of(verb: Verb) -> &'static str {
    match verb {
        Verb::Publish => "PUBLISH",
        Verb::Subscribe => "SUBSCRIBE",
        Verb::Unsubscribe => "UNSUBSCRIBE",
        Verb::Register => "REGISTER",
        Verb::Unregister => "UNREGISTER",
        Verb::Call => "CALL",
    }
}

/// Its options and payload are well formed, in the serializer of its session.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub verb: Verb,
    pub id: u64,
    pub uri: &'a str,
    pub payload: &'a Payload<'a>,
    pub(super) options: &'a Dict<'a>,
}

impl<'a> Request<'a> {
    #[inline(always)]
    pub const fn new(
        verb: Verb,
        id: u64,
        options: &'a Dict<'a>,
        uri: &'a str,
        payload: &'a Payload<'a>,
    ) -> Self {
        Self { verb, id, uri, payload, options }
    }

    #[inline]
    pub fn of(message: &'a Message<'a>) -> Option<Self> {
        let none = &Payload { args: None, kwargs: None };
        let (verb, id, options, uri, payload) = match message {
            Message::Publish { request, options, topic, payload } => {
                (Verb::Publish, request, options, topic, payload)
            }
            Message::Call { request, options, procedure, payload } => {
                (Verb::Call, request, options, procedure, payload)
            }
            Message::Subscribe { request, options, topic } => {
                (Verb::Subscribe, request, options, topic, none)
            }
            Message::Register { request, options, procedure } => {
                (Verb::Register, request, options, procedure, none)
            }
            _ => return None,
        };
        Some(Self::new(verb, *id, options, uri, payload))
    }

    /// The options as the client has sent them.
    pub const fn original_options(&self) -> &'a Dict<'a> {
        self.options
    }

    /// The encoded options for the dynamic authorizer. With a trace context, no verdict could be cached.
    pub fn untraced_options(&self) -> Cow<'a, [u8]> {
        if self.options.get(WAMP_PARENT).is_none() {
            return self.options.bytes().into();
        }
        let others = self.options.iter().filter(|(key, _)| ![WAMP_PARENT, WAMP_STATE].contains(&&**key));
        let others: Vec<_> = others.map(|(key, value)| (key.to_string(), value.to_owned())).collect();
        match others.is_empty() {
            true => Cow::default(),
            false => OwnedValue::Dict(others).to_bytes(self.options.serializer()).into(),
        }
    }

    pub fn bytes_len(&self) -> usize {
        self.options.bytes().len() + self.uri.len() + self.payload.bytes_len()
    }

    pub fn wants_answer(&self) -> bool {
        self.verb != Verb::Publish || is_set(self.options, "acknowledge")
    }

    /// Further parts of this call follow.
    pub fn has_more_parts(&self) -> bool {
        is_set(self.options, "progress")
    }

    /// The call has several parts or several results.
    pub fn is_progressive(&self) -> bool {
        self.has_more_parts() || is_set(self.options, "receive_progress")
    }

    /// Its receivers are to learn who sent it.
    #[inline]
    pub fn discloses(&self) -> bool {
        !self.options.is_empty() && is_set(self.options, "disclose_me")
    }

    /// Passes the same request to `handle` as one that [discloses](Self::discloses) its sender.
    pub fn disclosed<T>(&self, handle: impl FnOnce(&Request<'_>) -> T) -> T {
        handle(&Request { options: &self.options.with_flag("disclose_me", &mut Vec::new()), ..*self })
    }

    #[inline(always)]
    pub fn publish_options(&self, strict: bool) -> Result<PublishOptions, BadOption> {
        PublishOptions::read(self.options, strict)
    }

    /// Packs the less common options of a publication. The inner error is the text of a refusal.
    #[cold]
    pub fn publish_extra(
        self,
        session: &Session,
        env: &mut ShardEnv,
        asked: &mut PublishOptions,
    ) -> Result<Result<Vec<u8>, String>, Violation> {
        let packed = match extra::pack(self.options, &session.identity.disclosed(session.id), session.strict)
        {
            Ok(packed) => packed,
            Err(Refused::BadOption(bad)) => return Err(bad.into()),
            Err(Refused::TooLong) => {
                env.metrics.count(Counter::LimitReached);
                return Ok(Err(format!("the lists of receivers may have {AUDIENCE_ENTRIES_MAX} entries")));
            }
        };
        if session.strict && Extra::parse(&packed).is_some_and(|extra| !extra.ppt.is_empty()) {
            session.check_announced("PUBLISH", Features::PASSTHRU, "payload_passthru_mode")?;
        }
        if asked.retain.is_some() {
            asked.retain = Some(extra::retained_ttl(self.options, session.strict)?);
        }
        Ok(delivery::pack(packed, asked, self.options, env.unix_ms()))
    }

    #[inline(always)]
    pub const fn has_options(&self) -> bool {
        !self.options.is_empty()
    }

    /// The terms, the routing key and the packed attributes of a call. Only a hosted session passes on an
    /// idempotency key.
    pub fn call_options(
        self,
        session: &Session,
        env: &ShardEnv,
        is_hosted: bool,
    ) -> Result<(Terms, u64, Vec<u8>), Violation> {
        let mut terms = call_terms(self.options, session.strict)?;
        if terms.timeout_ms > 0 {
            let time_max = env.config.limits.call_timeout_max.as_millis();
            terms.timeout_ms = terms.timeout_ms.min(u32::try_from(time_max).unwrap_or(u32::MAX).max(1));
            terms.flags |= Terms::CEDES_TIME;
        }
        let (flags, key) = call_key(self.options, session.strict)?;
        terms.flags |= flags;
        let ppt = passthru(self.options, "CALL", session.strict)?;
        if terms.is(Terms::PROGRESS) {
            let feature = Features::CALLER_PROGRESSIVE_INVOCATIONS;
            session.check_announced("CALL", feature, "progressive_call_invocations")?;
        }
        if !ppt.is_empty() {
            session.check_announced("CALL", Features::PASSTHRU, "payload_passthru_mode")?;
        }
        Ok((terms, key, if ppt.is_empty() && is_hosted { idempotency_key(self.options) } else { ppt }))
    }
}

/// A copy of a request that has to wait.
#[derive(Debug)]
pub(crate) struct OwnedRequest {
    verb: Verb,
    id: u64,
    uri: String,
    options: DictBuf,
    payload: [Option<Vec<u8>>; 2],
}

impl OwnedRequest {
    pub fn of(&Request { verb, id, uri, payload, options }: &Request<'_>) -> Box<Self> {
        let payload = [payload.args, payload.kwargs].map(|part| part.map(Vec::from));
        Box::new(Self { verb, id, uri: uri.to_owned(), options: DictBuf::of(options), payload })
    }

    pub fn bytes_len(&self) -> usize {
        let payload: usize = self.payload.iter().flatten().map(Vec::len).sum();
        size_of::<Self>() + self.uri.len() + self.options.dict().bytes().len() + payload
    }

    pub fn borrowed<T>(&self, handle: impl FnOnce(&Request<'_>) -> T) -> T {
        let [args, kwargs] = self.payload.each_ref().map(Option::as_deref);
        handle(&Request::new(self.verb, self.id, &self.options.dict(), &self.uri, &Payload { args, kwargs }))
    }
}

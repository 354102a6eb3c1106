//! A request that names a URI, and so is subject to rules, limits and permissions.

use codec::wamp::message::code;
use codec::wamp::{Dict, Message, Payload};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verb {
    Publish,
    Call,
    Subscribe,
    Register,
}

/// Its options and payload are well formed, in the serializer of its session.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub verb: Verb,
    pub id: u64,
    pub options: Dict<'a>,
    pub uri: &'a str,
    pub payload: Payload<'a>,
}

impl Verb {
    /// The code by which errors and traces name it.
    pub const fn code(self) -> u64 {
        match self {
            Self::Publish => code::PUBLISH,
            Self::Call => code::CALL,
            Self::Subscribe => code::SUBSCRIBE,
            Self::Register => code::REGISTER,
        }
    }
}

impl<'a> Request<'a> {
    #[inline]
    pub fn of(message: &'a Message<'a>) -> Option<Self> {
        let none = &Payload::default();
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
        Some(Self { verb, id: *id, options: *options, uri, payload: *payload })
    }
}

//! Writes any parsed message again.

use crate::wamp::encode::{Field, Parts};
use crate::wamp::{Dict, Message, OwnedValue, Serializer, transcode};

/// `message`, whose payload is in `from`, as bytes in `serializer`.
pub(super) fn rewrite(serializer: Serializer, message: &Message<'_>, from: Serializer) -> Vec<u8> {
    let mut ids = [0; 2];
    let (before, count, dict, after) = split(message, &mut ids);
    let dict: Option<Vec<(String, OwnedValue)>> =
        dict.map(|dict| dict.iter().map(|(key, value)| (key.into_owned(), value.to_owned())).collect());
    let fields: Option<Vec<(&str, Field<'_>)>> = dict
        .as_ref()
        .map(|dict| dict.iter().map(|(key, value)| (key.as_str(), Field::Value(value))).collect());
    let mut tail = Vec::new();
    let payload = transcode::payload(from, message.payload(), serializer, &mut tail).unwrap();
    let mut out = Vec::new();
    Parts { code: message.code(), before, ids: &ids[..count], dict: fields.as_deref(), after, payload }
        .write(serializer, &mut out);
    out
}

type Split<'m> = (Option<&'m str>, usize, Option<Dict<'m>>, Option<&'m str>);

/// The parts of a message but its payload; its ids, so many, go to `ids`.
fn split<'m>(message: &'m Message<'_>, ids: &mut [u64; 2]) -> Split<'m> {
    let mut take = |first: u64, second: u64| *ids = [first, second];
    match message {
        Message::Hello { realm: text, details: dict }
        | Message::Challenge { method: text, extra: dict }
        | Message::Authenticate { signature: text, extra: dict } => (Some(text), 0, Some(*dict), None),
        Message::Abort { details: dict, reason: text, .. }
        | Message::Goodbye { details: dict, reason: text } => (None, 0, Some(*dict), Some(text)),
        Message::Welcome { session: id, details: dict }
        | Message::Cancel { request: id, options: dict }
        | Message::Result { request: id, details: dict, .. }
        | Message::Interrupt { request: id, options: dict }
        | Message::Yield { request: id, options: dict, .. } => {
            take(*id, 0);
            (None, 1, Some(*dict), None)
        }
        Message::Unsubscribed { request, details } | Message::Unregistered { request, details } => {
            take(*request, 0);
            (None, 1, *details, None)
        }
        Message::Publish { request, options: dict, topic: text, .. }
        | Message::Subscribe { request, options: dict, topic: text }
        | Message::Call { request, options: dict, procedure: text, .. }
        | Message::Register { request, options: dict, procedure: text } => {
            take(*request, 0);
            (None, 1, Some(*dict), Some(text))
        }
        Message::Published { request: first, publication: second }
        | Message::Subscribed { request: first, subscription: second }
        | Message::Unsubscribe { request: first, subscription: second }
        | Message::Registered { request: first, registration: second }
        | Message::Unregister { request: first, registration: second } => {
            take(*first, *second);
            (None, 2, None, None)
        }
        Message::Event { subscription: first, publication: second, details, .. }
        | Message::Invocation { request: first, registration: second, details, .. } => {
            take(*first, *second);
            (None, 2, Some(*details), None)
        }
        Message::Error { kind, request, details, error, .. } => {
            take(*kind, *request);
            (None, 2, Some(*details), Some(error))
        }
    }
}

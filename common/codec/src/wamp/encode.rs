//! Writing messages. Every function appends one whole message to `out`.

use super::cbor::Cbor;
use super::json::Json;
use super::message::code;
use super::msgpack::MsgPack;
use super::owned::OwnedValue;
use super::serializer::Serializer;
use super::value::{Payload, Scalar};
use super::writer::Format;

/// Details or options to write: a few known entries, in order, without building a tree.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Field<'a> {
    Bool(bool),
    UInt(u64),
    Str(&'a str),
    Bin(&'a [u8]),
    Value(&'a OwnedValue),
    /// In the serializer that is written.
    Encoded(&'a [u8]),
}

/// The entries of a dictionary to write.
pub type Fields<'a> = &'a [(&'a str, Field<'a>)];

/// EVENT `[36, subscription, publication, details, args?, kwargs?]`. The payload is in the same serializer
/// already.
pub fn event(
    serializer: Serializer,
    out: &mut Vec<u8>,
    subscription: u64,
    publication: u64,
    details: Fields<'_>,
    payload: Payload<'_>,
) {
    let ids = &[subscription, publication];
    Parts { code: code::EVENT, ids, dict: Some(details), payload, ..Parts::default() }.write(serializer, out);
}

/// INVOCATION `[68, request, registration, details, args?, kwargs?]`.
pub fn invocation(
    serializer: Serializer,
    out: &mut Vec<u8>,
    request: u64,
    registration: u64,
    details: Fields<'_>,
    payload: Payload<'_>,
) {
    let ids = &[request, registration];
    Parts { code: code::INVOCATION, ids, dict: Some(details), payload, ..Parts::default() }
        .write(serializer, out);
}

/// RESULT `[50, request, details, args?, kwargs?]`.
pub fn result(
    serializer: Serializer,
    out: &mut Vec<u8>,
    request: u64,
    details: Fields<'_>,
    payload: Payload<'_>,
) {
    Parts { code: code::RESULT, ids: &[request], dict: Some(details), payload, ..Parts::default() }
        .write(serializer, out);
}

/// ERROR `[8, kind, request, details, error, args?, kwargs?]`.
pub fn error(
    serializer: Serializer,
    out: &mut Vec<u8>,
    kind: u64,
    request: u64,
    details: Fields<'_>,
    error: &str,
    payload: Payload<'_>,
) {
    let (ids, dict, after) = (&[kind, request], Some(details), Some(error));
    Parts { code: code::ERROR, ids, dict, after, payload, ..Parts::default() }.write(serializer, out);
}

/// PUBLISH, for clients.
pub fn publish(
    serializer: Serializer,
    out: &mut Vec<u8>,
    request: u64,
    options: Fields<'_>,
    topic: &str,
    payload: Payload<'_>,
) {
    let (ids, dict, after) = (&[request], Some(options), Some(topic));
    Parts { code: code::PUBLISH, ids, dict, after, payload, ..Parts::default() }.write(serializer, out);
}

/// CALL, for clients.
pub fn call(
    serializer: Serializer,
    out: &mut Vec<u8>,
    request: u64,
    options: Fields<'_>,
    procedure: &str,
    payload: Payload<'_>,
) {
    let (ids, dict, after) = (&[request], Some(options), Some(procedure));
    Parts { code: code::CALL, ids, dict, after, payload, ..Parts::default() }.write(serializer, out);
}

/// YIELD, for clients.
pub fn yield_(
    serializer: Serializer,
    out: &mut Vec<u8>,
    request: u64,
    options: Fields<'_>,
    payload: Payload<'_>,
) {
    Parts { code: code::YIELD, ids: &[request], dict: Some(options), payload, ..Parts::default() }
        .write(serializer, out);
}

/// Messages that are a type code and a few ids: PUBLISHED, SUBSCRIBED, UNSUBSCRIBED, REGISTERED,
/// UNREGISTERED, and for clients UNSUBSCRIBE and UNREGISTER.
pub fn ids(serializer: Serializer, out: &mut Vec<u8>, code: u64, ids: &[u64]) {
    Parts { code, ids, ..Parts::default() }.write(serializer, out);
}

/// `[code, id, dictionary]`: WELCOME, INTERRUPT and, for clients, CANCEL; UNSUBSCRIBED and UNREGISTERED on
/// revocation.
pub fn id_dict(serializer: Serializer, out: &mut Vec<u8>, code: u64, id: u64, dict: Fields<'_>) {
    Parts { code, ids: &[id], dict: Some(dict), ..Parts::default() }.write(serializer, out);
}

/// `[code, dictionary, uri]`: ABORT, GOODBYE.
pub fn dict_uri(serializer: Serializer, out: &mut Vec<u8>, code: u64, dict: Fields<'_>, uri: &str) {
    Parts { code, dict: Some(dict), after: Some(uri), ..Parts::default() }.write(serializer, out);
}

/// `[code, uri, dictionary]`: HELLO, CHALLENGE, AUTHENTICATE.
pub fn uri_dict(serializer: Serializer, out: &mut Vec<u8>, code: u64, uri: &str, dict: Fields<'_>) {
    Parts { code, before: Some(uri), dict: Some(dict), ..Parts::default() }.write(serializer, out);
}

/// `[code, request, dictionary, uri]`: SUBSCRIBE, REGISTER.
pub fn id_dict_uri(
    serializer: Serializer,
    out: &mut Vec<u8>,
    code: u64,
    request: u64,
    dict: Fields<'_>,
    uri: &str,
) {
    Parts { code, ids: &[request], dict: Some(dict), after: Some(uri), ..Parts::default() }
        .write(serializer, out);
}

/// A dictionary by itself.
pub fn dict(serializer: Serializer, out: &mut Vec<u8>, fields: Fields<'_>) {
    match serializer {
        Serializer::Json => Json::dict(out, fields, put::<Json>),
        Serializer::MsgPack => MsgPack::dict(out, fields, put::<MsgPack>),
        Serializer::Cbor => Cbor::dict(out, fields, put::<Cbor>),
    }
}

/// A list of dictionaries, for a payload.
pub fn list_of_dicts(serializer: Serializer, out: &mut Vec<u8>, dicts: &[Vec<(&str, Field<'_>)>]) {
    match serializer {
        Serializer::Json => Json::list(out, dicts, |out, dict| Json::dict(out, dict, put::<Json>)),
        Serializer::MsgPack => {
            MsgPack::list(out, dicts, |out, dict| MsgPack::dict(out, dict, put::<MsgPack>))
        }
        Serializer::Cbor => Cbor::list(out, dicts, |out, dict| Cbor::dict(out, dict, put::<Cbor>)),
    }
}

/// The elements of a message; all messages have theirs in this order.
#[derive(Clone, Copy, Default)]
pub(super) struct Parts<'a> {
    pub code: u64,
    pub before: Option<&'a str>,
    pub ids: &'a [u64],
    pub dict: Option<Fields<'a>>,
    pub after: Option<&'a str>,
    pub payload: Payload<'a>,
}

/// Room for a list header, a type code, two ids and an empty dictionary in any format.
const HEAD_BYTES_MAX: usize = 64;

impl Parts<'_> {
    // Inlined into each function above, where most parts are constants.
    #[inline(always)]
    pub fn write(self, serializer: Serializer, out: &mut Vec<u8>) {
        let text_bytes = self.before.map_or(0, str::len) + self.after.map_or(0, str::len);
        out.reserve(HEAD_BYTES_MAX + text_bytes + self.payload.bytes_len());
        match serializer {
            Serializer::Json => self.put::<Json>(out),
            Serializer::MsgPack => self.put::<MsgPack>(out),
            Serializer::Cbor => self.put::<Cbor>(out),
        }
    }

    #[inline(always)]
    fn put<F: Format>(self, out: &mut Vec<u8>) {
        let payload = match self.payload {
            Payload { kwargs: Some(_), .. } => 2,
            Payload { args: Some(_), .. } => 1,
            _ => 0,
        };
        let texts = usize::from(self.before.is_some()) + usize::from(self.after.is_some());
        F::begin(out, false, 1 + self.ids.len() + usize::from(self.dict.is_some()) + texts + payload);
        F::uint(out, self.code);
        if let Some(text) = self.before {
            F::separate(out, false, 1);
            F::str(out, text);
        }
        for id in self.ids {
            F::separate(out, false, 1);
            F::uint(out, *id);
        }
        if let Some(dict) = self.dict {
            F::separate(out, false, 1);
            match dict {
                // Fast path: most messages have an empty dictionary, whose bytes are constant.
                [] => F::dict(out, &[] as Fields<'_>, put::<F>),
                dict => F::dict(out, dict, put::<F>),
            }
        }
        if let Some(text) = self.after {
            F::separate(out, false, 1);
            F::str(out, text);
        }
        if payload > 0 {
            F::separate(out, false, 1);
            match self.payload.args {
                Some(args) => out.extend_from_slice(args),
                None => F::list(out, &[], |_, ()| {}),
            }
        }
        if let Some(kwargs) = self.payload.kwargs {
            F::separate(out, false, 1);
            out.extend_from_slice(kwargs);
        }
        F::end(out, false);
    }
}

fn put<F: Format>(out: &mut Vec<u8>, field: &Field<'_>) {
    match field {
        Field::Bool(value) => F::scalar(out, Scalar::Bool(*value)),
        Field::UInt(value) => F::uint(out, *value),
        Field::Str(value) => F::str(out, value),
        Field::Bin(value) => F::scalar(out, Scalar::Bin(value)),
        Field::Value(value) => value.put::<F>(out),
        Field::Encoded(bytes) => out.extend_from_slice(bytes),
    }
}

//! Options of requests in the form in which the router passes them on.

use crate::mesh::Wish;
use codec::trace::{Context, PARENT_BYTES_MAX, STATE_BYTES_MAX, WAMP_PARENT, WAMP_STATE};
use codec::wamp::encode::Field;
use codec::wamp::{Dict, Value, message};
use model::share::routing_key;

/// An invalid value for a known option. The text is sent in ABORT.
#[derive(Debug)]
pub struct BadOption(pub String);

pub fn is_text(value: &Value<'_>, text: &str) -> bool {
    matches!(value, Value::Str(found) if **found == *text)
}

/// Packed attributes of payload passthru mode (WAMP, advanced profile, "Payload Passthru Mode") and of
/// payload codecs: `length u16 │ text` for each key of [`PASSTHRU`] and, if there is a codec, of [`CODEC`].
/// Empty if neither is used.
pub type Passthru = Vec<u8>;

/// The keys of payload passthru mode; the first one is required.
const PASSTHRU: [&str; 4] = ["ppt_scheme", "ppt_serializer", "ppt_cipher", "ppt_keyid"];
/// The keys of the codec with which Autobahn turns a payload into one string; the first one is required.
const CODEC: [&str; 3] = [message::CODEC, "enc_key", "enc_serializer"];
/// Maximum length of their values, in bytes.
const PASSTHRU_TEXT_MAX: usize = 1_024;
const ABSENT: u16 = u16::MAX;
/// Flag in the length of a byte string; only `enc_key` may be one.
const BYTES: u16 = 1 << 15;
/// Maximum length of packed attributes.
pub(crate) const PASSTHRU_BYTES_MAX: usize = (PASSTHRU.len() + CODEC.len()) * (2 + PASSTHRU_TEXT_MAX);

/// Packs the attributes without interpreting their values.
pub fn passthru(dict: &Dict<'_>, message: &'static str, strict: bool) -> Result<Passthru, BadOption> {
    let is_used = matches!(dict.get(PASSTHRU[0]), Some(Value::Str(scheme)) if !scheme.is_empty());
    let has_codec = message::has_codec(dict);
    let mut packed = Vec::new();
    if dict.is_empty() || !is_used && !has_codec && !strict {
        return Ok(packed);
    }
    let keys = PASSTHRU.into_iter().map(|key| (key, is_used));
    for (key, is_used) in keys.chain(CODEC.into_iter().map(|key| (key, has_codec))) {
        let value = match dict.get(key) {
            Some(Value::Str(text)) if text.len() <= PASSTHRU_TEXT_MAX => Some((0, text.as_bytes().to_vec())),
            Some(Value::Bin(bytes)) if key == CODEC[1] && bytes.len() <= PASSTHRU_TEXT_MAX => {
                Some((BYTES, bytes.to_vec()))
            }
            // An attribute that is too long cannot be ignored: without it the payload might be misread.
            Some(value) if strict || matches!(value, Value::Str(_) | Value::Bin(_)) => {
                let allowed = format!("a string of at most {PASSTHRU_TEXT_MAX} bytes");
                return Err(BadOption(format!("{message}.Options.{key} must be {allowed}")));
            }
            _ => None,
        };
        match value.filter(|_| is_used) {
            Some((kind, bytes)) => {
                packed.extend_from_slice(&(bytes.len() as u16 | kind).to_le_bytes());
                packed.extend_from_slice(&bytes);
            }
            None if is_used || has_codec => packed.extend_from_slice(&ABSENT.to_le_bytes()),
            None => {}
        }
    }
    Ok(packed)
}

/// The option and detail that brings a request's `Idempotency-Key` to its callee.
pub const IDEMPOTENCY_KEY: &str = "_idempotency_key";
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;
/// Packed attributes that are all absent.
const NO_ATTRIBUTES: &[u8] = &[u8::MAX; 2 * (PASSTHRU.len() + CODEC.len())];

/// Packs the idempotency key of a call, if any. It follows the attributes, where older nodes ignore it.
#[cold]
pub fn idempotency_key(dict: &Dict<'_>) -> Passthru {
    match dict.get(IDEMPOTENCY_KEY) {
        Some(Value::Str(key)) if key.len() <= IDEMPOTENCY_KEY_BYTES_MAX => {
            [NO_ATTRIBUTES, &(key.len() as u16).to_le_bytes(), key.as_bytes()].concat()
        }
        _ => Vec::new(),
    }
}

/// Most bytes by which the idempotency key and the trace context make the attributes of a call longer.
pub(crate) const CALL_KEYS_BYTES_MAX: usize =
    3 * 2 + IDEMPOTENCY_KEY_BYTES_MAX + PARENT_BYTES_MAX + STATE_BYTES_MAX;

/// Adds a trace context to the attributes of a call. It follows all keys, where older nodes ignore it.
pub(crate) fn with_context(packed: &[u8], context: &Context<'_>) -> Passthru {
    let (keys, missing, _) = split_attributes(packed);
    let mut out =
        Vec::with_capacity(packed.len() + missing.len() + 4 + context.parent.len() + context.state.len());
    out.extend_from_slice(keys);
    out.extend_from_slice(missing);
    for ((), text) in context.named([(); 2]) {
        out.extend_from_slice(&(text.len() as u16).to_le_bytes());
        out.extend_from_slice(text.as_bytes());
    }
    out
}

/// Whether packed attributes say something about the payload.
pub(crate) fn is_passthru(packed: &[u8]) -> bool {
    !packed.is_empty() && !packed.starts_with(NO_ATTRIBUTES)
}

/// All keys up to the idempotency key, absent. Release 0.1.0 ignores bytes that follow these keys.
pub(super) const NO_KEYS: &[u8] = &[u8::MAX; NO_ATTRIBUTES.len() + 2];

/// Splits packed attributes into their keys, the bytes that would complete those, and the rest.
pub(super) fn split_attributes(packed: &[u8]) -> (&[u8], &'static [u8], &[u8]) {
    if let Some(rest) = packed.strip_prefix(NO_KEYS) {
        return (&[], NO_KEYS, rest);
    }
    let (mut missing, mut rest) = (NO_KEYS, packed);
    while let ([_, _, fewer @ ..], Some((length, after))) = (missing, rest.split_first_chunk()) {
        let length = u16::from_le_bytes(*length);
        let length = if length == ABSENT { 0 } else { length & !BYTES };
        (missing, rest) = (fewer, after.get(length.into()..).unwrap_or_default());
    }
    (&packed[..packed.len() - rest.len()], missing, rest)
}

/// Unpacks the attributes. Stops early if the bytes are malformed.
pub fn unpacked(mut packed: &[u8]) -> impl Iterator<Item = (&'static str, Field<'_>)> {
    let keys = PASSTHRU.into_iter().chain(CODEC).chain([IDEMPOTENCY_KEY, WAMP_PARENT, WAMP_STATE]);
    keys.map_while(move |key| {
        let (length, rest) = packed.split_first_chunk::<2>()?;
        let length = u16::from_le_bytes(*length);
        if length == ABSENT {
            packed = rest;
            return Some(None);
        }
        let (text, rest) = rest.split_at_checked((length & !BYTES).into())?;
        packed = rest;
        let is_text = length & BYTES == 0;
        let field = if is_text { Field::Str(std::str::from_utf8(text).ok()?) } else { Field::Bin(text) };
        Some(Some((key, field)))
    })
    .flatten()
}

/// The hash of a routing or resource key. An integer counts as its decimal digits.
pub fn key_hash(value: &Value<'_>) -> Option<u64> {
    match value {
        Value::Str(text) => Some(routing_key(text.as_bytes())),
        Value::UInt(number) => Some(routing_key(number.to_string().as_bytes())),
        Value::Int(number) => Some(routing_key(number.to_string().as_bytes())),
        _ => None,
    }
}

/// The options of REGISTER except for the matching policy.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct RegisterOptions {
    /// Every INVOCATION discloses the caller.
    pub disclose_caller: bool,
    /// INVOCATION contains the call's timeout.
    pub forward_timeout: bool,
    pub wish: Wish,
}

/// Number of bits of a node key that are reported to other shards and nodes.
pub(crate) const KEY_BITS: u32 = 48;

/// The hash of a node key, equal on all nodes.
pub fn key_number(text: &[u8]) -> u64 {
    routing_key(text) & ((1 << KEY_BITS) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use codec::wamp::{Message, Serializer, decode};

    fn with<T>(options: &str, read: impl FnOnce(&Dict<'_>) -> T) -> T {
        let call = format!("[48, 1, {options}, \"a.b\"]");
        match decode(Serializer::Json, call.as_bytes()).expect("a message") {
            Message::Call { options, .. } => read(&options),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn passthru_attributes_come_back_as_they_were() {
        let text = r#"{"ppt_scheme": "mqtt", "ppt_keyid": "k", "ppt_serializer": "native", "other": 1}"#;
        let packed = with(text, |dict| passthru(dict, "CALL", true)).unwrap();
        let all: Vec<_> = unpacked(&packed).collect();
        let text = |key, text| (key, Field::Str(text));
        assert_eq!(
            all,
            [text("ppt_scheme", "mqtt"), text("ppt_serializer", "native"), text("ppt_keyid", "k")]
        );
        // Other nodes read it.
        assert_eq!(packed, b"\x04\0mqtt\x06\0native\xff\xff\x01\0k");
        assert!(packed.len() <= PASSTHRU_BYTES_MAX);
        for strict in [false, true] {
            let read = |text: &str| with(text, |dict| passthru(dict, "CALL", strict));
            assert!(read(r#"{"ppt_keyid": "k"}"#).unwrap().is_empty());
            assert!(read(r#"{"ppt_scheme": "", "ppt_cipher": null}"#).unwrap().is_empty());
            let long = format!(r#"{{"ppt_scheme": "x", "ppt_cipher": "{}"}}"#, "c".repeat(1_025));
            assert!(read(&long).is_err());
            for wrong in
                [r#"{"ppt_scheme": 1}"#, r#"{"ppt_keyid": []}"#, r#"{"ppt_scheme": "x", "ppt_cipher": 1}"#]
            {
                let packed = read(wrong);
                assert_eq!(packed.is_err(), strict, "{wrong}");
                assert!(packed.is_err() || unpacked(&packed.unwrap()).all(|(key, _)| key == "ppt_scheme"));
            }
        }
        for cut in 0..packed.len() {
            assert!(unpacked(&packed[..cut]).count() <= 3);
        }
    }

    #[test]
    fn a_trace_context_follows_all_other_attributes() {
        let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let context = Context::new(parent, "a=b").unwrap();
        for packed in [
            Vec::new(),
            with(r#"{"ppt_scheme": "x"}"#, |dict| passthru(dict, "CALL", true)).unwrap(),
            with(r#"{"_idempotency_key": "k"}"#, idempotency_key),
        ] {
            let traced = with_context(&packed, &context);
            let added = [(WAMP_PARENT, Field::Str(parent)), (WAMP_STATE, Field::Str("a=b"))];
            assert!(unpacked(&traced).eq(unpacked(&packed).chain(added)));
            assert_eq!(is_passthru(&traced), is_passthru(&packed));
        }
    }

    #[test]
    fn attributes_of_a_codec_follow_those_of_payload_passthru_mode() {
        for strict in [false, true] {
            let packed = |text: &str| with(text, |dict| passthru(dict, "CALL", strict)).unwrap();
            let alone = packed(r#"{"enc_algo": "cryptobox", "enc_key": "\u0000AQI="}"#);
            assert_eq!(alone, b"\xff\xff\xff\xff\xff\xff\xff\xff\x09\0cryptobox\x02\x80\x01\x02\xff\xff");
            let all: Vec<_> = unpacked(&alone).collect();
            assert_eq!(all, [("enc_algo", Field::Str("cryptobox")), ("enc_key", Field::Bin(&[1, 2]))]);
            let both = packed(r#"{"enc_algo": "x", "enc_serializer": "json", "ppt_scheme": "y"}"#);
            let keys: Vec<_> = unpacked(&both).map(|(key, _)| key).collect();
            assert_eq!(keys, ["ppt_scheme", "enc_algo", "enc_serializer"]);
            assert!(packed(r#"{"enc_serializer": "json"}"#).is_empty());
        }
    }
}

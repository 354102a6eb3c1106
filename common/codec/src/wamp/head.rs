//! The beginning of a message that is too long: enough to answer its sender.

use super::cbor::CborReader;
use super::json::JsonReader;
use super::message::code;
use super::msgpack::MsgPackReader;
use super::reader::{OPEN_IN_REQUEST, Reader};
use super::serializer::Serializer;
use super::value::Dict;
use base::ids::is_wamp_id;

/// The beginning of a request, or of the answer to an INVOCATION.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Head<'a> {
    /// The type code.
    pub code: u64,
    /// The request's id; that of the INVOCATION, for an answer.
    pub request: u64,
    /// Of PUBLISH and CALL, when they could be read.
    pub options: Option<Dict<'a>>,
}

impl<'a> Head<'a> {
    /// Reads the beginning of a message, which may be truncated anywhere. Returns `None` if it is not a
    /// request or is too short.
    #[cold]
    pub fn read(serializer: Serializer, beginning: &'a [u8]) -> Option<Self> {
        match serializer {
            Serializer::Json => {
                let text = simdutf8::compat::from_utf8(beginning);
                let whole = text.map_or_else(|error| error.valid_up_to(), str::len);
                read::<JsonReader<'_>>(&beginning[..whole])
            }
            Serializer::MsgPack => read::<MsgPackReader<'_>>(beginning),
            Serializer::Cbor => read::<CborReader<'_>>(beginning),
        }
    }
}

fn read<'a, R: Reader<'a>>(beginning: &'a [u8]) -> Option<Head<'a>> {
    let mut reader = R::new(beginning).ok()?;
    reader.open(false).ok()?;
    let code = number(&mut reader)?;
    let is_request = match code {
        code::ERROR => number(&mut reader)? == code::INVOCATION,
        code::PUBLISH | code::SUBSCRIBE | code::UNSUBSCRIBE => true,
        code::CALL | code::REGISTER | code::UNREGISTER | code::YIELD => true,
        _ => false,
    };
    let request = number(&mut reader).filter(|id| is_request && is_wamp_id(*id))?;
    let mut options = None;
    if matches!(code, code::PUBLISH | code::CALL) && reader.more() == Ok(true) {
        let bytes = reader.options(OPEN_IN_REQUEST).ok();
        options = bytes.map(|bytes| Dict::checked(R::SERIALIZER, bytes));
    }
    Some(Head { code, request, options })
}

fn number<'a, R: Reader<'a>>(reader: &mut R) -> Option<u64> {
    reader.more().ok().filter(|more| *more)?;
    reader.uint().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wamp::transcode;

    #[test]
    fn a_request_is_known_by_its_beginning_wherever_it_is_cut() {
        let rows = [
            (r#"[48,7,{"progress":true},"a.b",["ééééé",[1,2,3]]]"#, Some((48, 7))),
            (r#"[16,300,{"acknowledge":true},"a.b",["x"]]"#, Some((16, 300))),
            (r#"[70,9007199254740992,{},["x"]]"#, Some((70, 9_007_199_254_740_992))),
            (r#"[8,68,12,{},"a.b",["x"]]"#, Some((8, 12))),
            (r#"[64,1,{},"a.b"]"#, Some((64, 1))),
            (r#"[8,48,12,{},"a.b",["x"]]"#, None),
            (r#"[1,"realm1",{}]"#, None),
            (r#"[6,{},"a.b"]"#, None),
            (r#"[48,0,{},"a.b"]"#, None),
            (r#"{"a":1}"#, None),
        ];
        for (text, expected) in rows {
            for serializer in Serializer::ALL {
                let mut message = Vec::new();
                transcode::value(Serializer::Json, text.as_bytes(), serializer, &mut message).unwrap();
                let head = Head::read(serializer, &message);
                assert_eq!(head.map(|head| (head.code, head.request)), expected, "{serializer:?} {text}");
                let mut known = false;
                for end in 0..message.len() {
                    let cut = Head::read(serializer, &message[..end]);
                    assert!(cut.is_some() || !known, "{serializer:?} {text} at {end}");
                    known = cut.is_some();
                    if let (Some(cut), Some(whole)) = (cut, head) {
                        assert_eq!((cut.code, cut.request), (whole.code, whole.request));
                        assert!(cut.options.is_none() || cut.options == whole.options);
                    }
                }
            }
        }
    }
}

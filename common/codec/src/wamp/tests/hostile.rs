//! Malicious and malformed input.

use super::super::*;
use super::{golden, hex, publish, rewrite};
use base::limits::{DEPTH_MAX, REQUEST_DEPTH_MAX};

fn error(serializer: Serializer, bytes: &[u8]) -> WireError {
    match decode(serializer, bytes) {
        Ok(message) => panic!("{serializer:?} {bytes:x?} is {message:?}"),
        Err(error) => error,
    }
}

fn json_error(text: &str) -> String {
    error(Serializer::Json, text.as_bytes()).to_string()
}

#[test]
fn every_truncation_is_malformed() {
    for serializer in Serializer::ALL {
        for (name, bytes) in golden(serializer) {
            for len in 0..bytes.len() {
                let error = error(serializer, &bytes[..len]);
                // JSON may be truncated inside a character.
                let is_malformed = matches!(error, WireError::Malformed { .. } | WireError::Odd { .. });
                assert!(is_malformed, "{serializer:?} {name} at {len}: {error}");
            }
        }
    }
}

#[test]
fn nothing_may_follow_a_message() {
    for serializer in Serializer::ALL {
        for (name, mut bytes) in golden(serializer) {
            bytes.push(b'0');
            let error = error(serializer, &bytes);
            assert!(matches!(error, WireError::Malformed { .. }), "{serializer:?} {name}: {error}");
        }
    }
}

#[test]
fn one_element_too_many_or_too_few_is_an_arity_error() {
    for (name, bytes) in golden(Serializer::Json) {
        let text = String::from_utf8(bytes).unwrap();
        let elements: Vec<serde_json::Value> = serde_json::from_str(&text).unwrap();
        let message = decode(Serializer::Json, text.as_bytes()).unwrap();
        // Optional elements may be missing, so only the shortest form of a message can be too short.
        let shortest =
            message.payload().is_empty() && !text.starts_with("[35,0") && !text.starts_with("[67,0");
        for serializer in Serializer::ALL {
            let encoded = |count: usize| {
                let mut elements = elements.clone();
                elements.resize(count, serde_json::json!({}));
                let json = serde_json::to_vec(&elements).unwrap();
                let mut out = Vec::new();
                transcode::value(Serializer::Json, &json, serializer, &mut out).unwrap();
                out
            };
            if shortest {
                let error = error(serializer, &encoded(elements.len() - 1));
                assert!(matches!(error, WireError::Arity { .. }), "{serializer:?} {name}: {error}");
            }
            let error = error(serializer, &encoded(8));
            assert!(
                matches!(error, WireError::Arity { .. } | WireError::Field { .. }),
                "{serializer:?} {name}: {error}"
            );
        }
    }
    assert_eq!(json_error("[32,1,{}]"), "SUBSCRIBE must have 4 elements");
    assert_eq!(json_error(r#"[16,1,{},"a",[],{},1]"#), "PUBLISH must have 4 to 6 elements");
    assert_eq!(json_error("[35,1,{},1]"), "UNSUBSCRIBED must have 2 or 3 elements");
}

#[test]
fn what_is_no_message_is_told_apart_from_what_is_not_well_formed() {
    for text in ["{}", "1", "null", "[]", r#"["a"]"#, "[-1]", "[1.0]", "[true]", "[null]", r#""a""#] {
        let mut bytes = Vec::new();
        for serializer in Serializer::ALL {
            bytes.clear();
            transcode::value(Serializer::Json, text.as_bytes(), serializer, &mut bytes).unwrap();
            assert_eq!(error(serializer, &bytes), WireError::NotAMessage, "{serializer:?} {text}");
        }
    }
    assert_eq!(json_error("[7]"), "unknown message type 7");
    assert_eq!(json_error("[18446744073709551615,1]"), "unknown message type 18446744073709551615");
    assert_eq!(json_error("hello"), "not well-formed JSON at byte 0: an unexpected character");
    assert_eq!(json_error(""), "not well-formed JSON at byte 0: it ends too early");
}

#[test]
fn ids_are_integers_from_one_to_two_to_the_53rd() {
    let what = "SUBSCRIBE.Request must be an integer from 1 to 9007199254740992";
    for id in [
        "0",
        "-1",
        "9007199254740993",
        "1.5",
        "0.0",
        "1e30",
        "true",
        "null",
        r#""1""#,
        "[]",
        "99999999999999999999",
    ] {
        for serializer in Serializer::ALL {
            let text = format!(r#"[32,{id},{{}},"a"]"#);
            let mut bytes = Vec::new();
            transcode::value(Serializer::Json, text.as_bytes(), serializer, &mut bytes).unwrap();
            assert_eq!(error(serializer, &bytes).to_string(), what, "{serializer:?} {id}");
        }
    }
    let message = decode(Serializer::Json, br#"[32,9007199254740992,{},"a"]"#).unwrap();
    assert!(matches!(message, Message::Subscribe { request: base::ids::ID_MAX, .. }));
    // Libraries of languages with one kind of number write large ones as floats.
    for id in ["7e15", "7000000000000000.0"] {
        for serializer in Serializer::ALL {
            let mut bytes = Vec::new();
            let text = format!("[34,1,{id}]");
            transcode::value(Serializer::Json, text.as_bytes(), serializer, &mut bytes).unwrap();
            let expected = Message::Unsubscribe { request: 1, subscription: 7_000_000_000_000_000 };
            assert_eq!(decode(serializer, &bytes), Ok(expected), "{serializer:?} {id}");
        }
    }
    // Signed encodings of a positive number are integers as well.
    let bytes = hex("93 22 d300000000000000ff d17fff");
    let message = decode(Serializer::MsgPack, &bytes).unwrap();
    assert_eq!(message, Message::Unsubscribe { request: 255, subscription: 32_767 });
    assert_eq!(
        json_error("[34,1,0]"),
        "UNSUBSCRIBE.Subscription must be an integer from 1 to 9007199254740992"
    );
    assert_eq!(json_error("[35,-1]"), "UNSUBSCRIBED.Request must be an integer from 0 to 9007199254740992");
    assert_eq!(json_error(r#"[8,"x",1,{},"a"]"#), "ERROR.Type must be a non-negative integer");
}

#[test]
fn fields_of_another_kind_are_named() {
    assert_eq!(json_error("[1,2,{}]"), "HELLO.Realm must be a string");
    assert_eq!(json_error(r#"[1,"a",[]]"#), "HELLO.Details must be a dictionary with string keys");
    assert_eq!(json_error(r#"[48,1,{},"a",{}]"#), "CALL.Arguments must be a list");
    assert_eq!(
        json_error(r#"[48,1,{},"a",[],[]]"#),
        "CALL.ArgumentsKw must be a dictionary with string keys"
    );
}

#[test]
fn keys_that_are_no_strings_are_mended_or_refused() {
    // In options, in keyword arguments, and below the arguments.
    let rows = [
        (Serializer::MsgPack, "94 30 01 81 01 02 a161", "94 30 01 81 a131 02 a161"),
        (Serializer::Cbor, "84 1830 01 a1 01 02 6161", "84 1830 01 a1 6131 02 6161"),
        (
            Serializer::MsgPack,
            "96 30 01 80 a161 92 d6ff00000000 8101a178 83 c3 02 c0 03 cb3ff8000000000000 04",
            "96 30 01 80 a161 92 d6ff00000000 81a131a178 83 a474727565 02 a46e756c6c 03 a3312e35 04",
        ),
        (
            Serializer::Cbor,
            "86 1830 01 a0 6161 82 c100 9fbf20c10aff ff a3 f5 02 f6 03 f93e00 04",
            "86 1830 01 a0 6161 82 c100 9fbf622d31c10aff ff a3 6474727565 02 646e756c6c 03 63312e35 04",
        ),
    ];
    for (serializer, bytes, expected) in rows {
        assert_eq!(error(serializer, &hex(bytes)), WireError::Key, "{bytes}");
        let mended = transcode::mended(serializer, &hex(bytes)).unwrap();
        assert_eq!(mended, hex(expected), "{bytes}: {mended:x?}");
        decode(serializer, &mended).unwrap();
    }
    for (serializer, bytes) in [
        (Serializer::MsgPack, "96 30 01 80 a161 90 81 c403616263 02"),
        (Serializer::MsgPack, "95 30 01 80 a161 91 81 90 02"),
        (Serializer::Cbor, "86 1830 01 a0 6161 80 a1 43616263 02"),
        (Serializer::Cbor, "86 1830 01 a0 6161 80 bf 43616263 02 ff"),
    ] {
        assert_eq!(error(serializer, &hex(bytes)), WireError::Key, "{bytes}");
        assert_eq!(transcode::mended(serializer, &hex(bytes)), Err(WireError::Key), "{bytes}");
    }
}

#[test]
fn what_readers_fail_over_becomes_what_they_take() {
    for (serializer, bytes, expected) in [
        // Bytes that a library took for text.
        (Serializer::MsgPack, "95 10 01 80 a161 92a2c32801", "95 10 01 80 a161 92c402c32801"),
        (Serializer::Cbor, "85 10 01 a0 6161 8262c32801", "85 10 01 a0 6161 8242c32801"),
        // Timestamps of three bytes, and of more nanoseconds than a second has.
        (Serializer::MsgPack, "95 10 01 80 a161 91c703ff010203", "95 10 01 80 a161 91c403010203"),
        (
            Serializer::MsgPack,
            "95 10 01 80 a161 92d7ffffffffff00000000d6ff00000001",
            "95 10 01 80 a161 92c408ffffffff00000000d6ff00000001",
        ),
        // Tags for times and numbers on values that are none; others stay.
        (
            Serializer::Cbor,
            "85 10 01 a0 6161 83 c06161 d818c100 c1f97e00",
            "85 10 01 a0 6161 83 6161 d818c100 f97e00",
        ),
        (Serializer::Cbor, "85 c110 01 a0 c06161 81a1c261620c", "85 c110 01 a0 6161 81a161620c"),
        (Serializer::Cbor, "85 10 01 a0 6161 81c0d82562c328", "85 10 01 a0 6161 8142c328"),
    ] {
        assert!(error(serializer, &hex(bytes)).is_mendable());
        assert_eq!(transcode::mended(serializer, &hex(bytes)), Ok(hex(expected)));
    }
    // A list that is named in another place: what it is there cannot be told without the whole message.
    let shared = hex("85 10 01 a0 6161 82 d81c80 d81d00");
    let error = transcode::mended(Serializer::Cbor, &shared).unwrap_err();
    assert!(error.to_string().contains("a reference to another part"), "{error}");
}

#[test]
fn numbers_that_json_does_not_have_become_null() {
    let text = r#"[16,1,{"a":NaN},"NaN",[NaN, -Infinity,"\"Infinity",{"I":Infinity,"N":-1}],{}]"#;
    assert_eq!(json_error(text), "NaN and infinities are not JSON");
    assert_eq!(json_error("[16,1,{},\"a\",[-Infinity]]"), "NaN and infinities are not JSON");
    let mended = transcode::mended(Serializer::Json, text.as_bytes()).unwrap();
    let expected = r#"[16,1,{"a":null},"NaN",[null, null,"\"Infinity",{"I":null,"N":-1}],{}]"#;
    assert_eq!(String::from_utf8(mended).unwrap(), expected);
    for text in ["NaN", "[NaNaN]", "[--Infinity]", "[Nan]", "\"NaN", "\"\\", "\"NaN\n\"", ""] {
        let mended = transcode::mended(Serializer::Json, text.as_bytes()).unwrap();
        assert!(!error(Serializer::Json, &mended).is_mendable(), "{text}");
    }
}

#[test]
fn half_surrogate_pairs_are_text_in_json_and_replaced_elsewhere() {
    for (text, expected) in [
        (r#""hello \ud83d""#, "hello \u{fffd}"),
        (r#""\ud83d\ude00\ud83d""#, "😀\u{fffd}"),
        (r#""\udc00\ud800""#, "\u{fffd}\u{fffd}"),
        (r#""\ud800\ud800\udc00x""#, "\u{fffd}\u{10000}x"),
        (r#""\ud800\n\ud800\u0041""#, "\u{fffd}\n\u{fffd}A"),
    ] {
        let bytes = publish(Serializer::Json, format!("[{text}]").as_bytes());
        let message = decode(Serializer::Json, &bytes).unwrap();
        assert_eq!(message.payload().args, Some(format!("[{text}]").as_bytes()));
        for to in Serializer::ALL {
            let mut out = Vec::new();
            transcode::value(Serializer::Json, text.as_bytes(), to, &mut out).unwrap();
            assert_eq!(OwnedValue::decode(to, &out), Ok(OwnedValue::from(expected)), "{text} in {to:?}");
        }
    }
    let topic = decode(Serializer::Json, br#"[32,1,{"\ud800":1},"a.\ud800"]"#).unwrap();
    assert!(matches!(topic, Message::Subscribe { topic, .. } if topic == "a.\u{fffd}"));
}

#[test]
fn a_byte_order_mark_before_a_message_is_passed_over() {
    let message = decode(Serializer::Json, "\u{feff} [34,1,2]".as_bytes()).unwrap();
    assert_eq!(message, Message::Unsubscribe { request: 1, subscription: 2 });
    json_error("[34,\u{feff}1,2]");
    json_error("\u{feff}\u{feff}[34,1,2]");
}

#[test]
fn a_payload_of_a_codec_is_one_string_beside_its_name() {
    // From the test vectors of the specification: singlemessage/basic/publish.json.
    let json = concat!(
        r#"[16,123456789,{"enc_algo":"cryptobox","enc_serializer":"msgpack"},"com.myapp.encrypted","#,
        r#""\u0000gqVjb2xvcqZvcmFuZ2Wlc2l6ZXOTFwAqBw=="]"#
    );
    let msgpack = hex(
        "9510ce075bcd1582a8656e635f616c676fa963727970746f626f78ae656e635f73657269616c697a6572a76d73677061636b\
         b3636f6d2e6d796170702e656e63727970746564c41982a5636f6c6f72a66f72616e6765a573697a65739317002a07",
    );
    let cbor = hex(
        "85101a075bcd15a268656e635f616c676f6963727970746f626f786e656e635f73657269616c697a6572676d73677061636b\
         73636f6d2e6d796170702e656e63727970746564581982a5636f6c6f72a66f72616e6765a573697a65739317002a07",
    );
    let encoded = [json.as_bytes().to_vec(), msgpack, cbor];
    for from in Serializer::ALL {
        let message = decode(from, &encoded[from.index()]).unwrap();
        assert!(message.payload().args.is_some() && message.payload().kwargs.is_none());
        for to in Serializer::ALL {
            let out = rewrite(to, &message, from);
            assert_eq!(out, encoded[to.index()], "{from:?} {to:?}");
        }
    }
    for text in [
        r#"[48,1,{"enc_algo":"x"},"a","text"]"#,
        r#"[70,1,{"enc_algo":"x"},"text"]"#,
        r#"[8,68,1,{"enc_algo":"x"},"a","text"]"#,
    ] {
        assert_eq!(decode(Serializer::Json, text.as_bytes()).unwrap().payload().args, Some(&b"\"text\""[..]));
    }
    for text in [
        r#"[48,1,{},"a","text"]"#,
        r#"[48,1,{"enc_algo":""},"a","text"]"#,
        r#"[48,1,{"enc_algo":"x"},"a",1]"#,
        r#"[48,1,{"enc_algo":"x"},"a",{}]"#,
    ] {
        assert_eq!(json_error(text), "CALL.Arguments must be a list", "{text}");
    }
    assert_eq!(json_error(r#"[48,1,{"enc_algo":"x"},"a","text",{}]"#), "CALL must have 4 to 6 elements");
}

#[test]
fn null_and_undefined_count_as_an_empty_dictionary_and_as_no_payload() {
    let empty = decode(Serializer::Json, br#"[16,1,{},"a"]"#).unwrap();
    assert_eq!(decode(Serializer::Json, br#" [ 16 , 1 , null , "a" , null , null ] "#).unwrap(), empty);
    assert_eq!(decode(Serializer::Json, b"[16,1,{ \t\r\n},\"a\"]").unwrap(), empty);
    let bytes = hex("94 10 01 80 a161");
    let empty = decode(Serializer::MsgPack, &bytes).unwrap();
    for bytes in ["96 10 01 c0 a161 c0 c0", "96 10 01 d40000 a161 d40000 d40000", "94 10 01 de0000 a161"] {
        assert_eq!(decode(Serializer::MsgPack, &hex(bytes)).unwrap(), empty);
    }
    let bytes = hex("84 10 01 a0 6161");
    let empty = decode(Serializer::Cbor, &bytes).unwrap();
    for bytes in [
        "86 10 01 f6 6161 f6 f6",
        "86 10 01 f7 6161 f7 f7",
        "9f 10 01 bfff 7f6161ff ff",
        "d9d9f7 84 10 01 a0 6161",
        "84 10 c6 01 c6c7 a0 c6 6161",
    ] {
        assert_eq!(decode(Serializer::Cbor, &hex(bytes)).unwrap(), empty, "{bytes}");
    }
}

#[test]
fn the_last_of_equal_keys_wins_and_null_is_absent() {
    let text = br#"{"a":1,"b":{"x":[1]},"a":2,"c":3,"c":null,"\u0061":"z","d":-5,"e":1.0}"#;
    for serializer in Serializer::ALL {
        let mut encoded = Vec::new();
        transcode::value(Serializer::Json, text, serializer, &mut encoded).unwrap();
        let mut message = Vec::new();
        let fields = [("ignored", encode::Field::Bool(true))];
        encode::call(
            serializer,
            &mut message,
            1,
            &fields,
            "a",
            Payload { args: None, kwargs: Some(&encoded) },
        );
        let Message::Call { payload, .. } = decode(serializer, &message).unwrap() else { panic!() };
        let dict = Dict::checked(serializer, payload.kwargs.unwrap());
        assert_eq!(dict.iter().count(), 8);
        assert_eq!(dict.get("a").unwrap().as_str(), Some("z"));
        assert_eq!(dict.get("c"), None);
        assert_eq!(dict.get("absent"), None);
        assert_eq!(dict.get("d"), Some(Value::Int(-5)));
        assert_eq!(dict.get("e"), Some(Value::Float(1.0)));
        let list = dict.get("b").unwrap().as_dict().unwrap().get("x").unwrap().as_list().unwrap();
        assert_eq!(list.iter().collect::<Vec<_>>(), [Value::UInt(1)]);
        assert_eq!(dict.to_owned().get("d"), Some(&OwnedValue::Int(-5)));
    }
}

/// A list, or a dictionary under an empty key, around the next one, `levels` deep.
fn nest(serializer: Serializer, dicts: bool, levels: usize) -> Vec<u8> {
    let (open, close) = match (serializer, dicts) {
        (Serializer::Json, false) => (&b"["[..], "]"),
        (Serializer::Json, true) => (&b"{\"\":"[..], "}"),
        (Serializer::MsgPack, false) => (&[0x91][..], ""),
        (Serializer::MsgPack, true) => (&[0x81, 0xa0][..], ""),
        (Serializer::Cbor, false) => (&[0x81][..], ""),
        (Serializer::Cbor, true) => (&[0xa1, 0x60][..], ""),
    };
    let mut bytes = open.repeat(levels);
    bytes.push(if serializer == Serializer::Json { b'1' } else { 1 });
    bytes.extend(close.repeat(levels).bytes());
    bytes
}

#[test]
fn nesting_has_a_limit() {
    for serializer in Serializer::ALL {
        for dicts in [false, true] {
            let wrap = |levels: usize| {
                let mut args = Vec::new();
                match serializer {
                    Serializer::Json => args.push(b'['),
                    Serializer::MsgPack => args.push(0x91),
                    Serializer::Cbor => args.push(0x81),
                }
                args.extend(nest(serializer, dicts, levels));
                if serializer == Serializer::Json {
                    args.push(b']');
                }
                args
            };
            let publish = |levels| publish(serializer, &wrap(levels));
            let too_deep = WireError::TooDeep { depth_max: REQUEST_DEPTH_MAX };
            // The message and its arguments are two levels.
            decode(serializer, &publish(REQUEST_DEPTH_MAX - 2)).unwrap();
            assert_eq!(error(serializer, &publish(REQUEST_DEPTH_MAX - 1)), too_deep);
            assert_eq!(error(serializer, &publish(1_000_000)), too_deep);
            // A callee may answer with more than it was given.
            let answer = |levels| {
                let mut out = Vec::new();
                let args = wrap(levels);
                encode::yield_(serializer, &mut out, 1, &[], Payload { args: Some(&args), kwargs: None });
                out
            };
            let deepest = answer(DEPTH_MAX - 2);
            let message = decode(serializer, &deepest).unwrap();
            for to in Serializer::ALL {
                rewrite(to, &message, serializer);
            }
            let too_deep = WireError::TooDeep { depth_max: DEPTH_MAX };
            assert_eq!(error(serializer, &answer(DEPTH_MAX - 1)), too_deep);
            let value = nest(serializer, dicts, DEPTH_MAX);
            assert!(OwnedValue::decode(serializer, &value).is_ok());
            for to in Serializer::ALL {
                transcode::value(serializer, &value, to, &mut Vec::new()).unwrap();
            }
            assert_eq!(
                OwnedValue::decode(serializer, &nest(serializer, dicts, DEPTH_MAX + 1)),
                Err(too_deep.clone())
            );
        }
    }
    // Tags are no levels, but a value has few of them.
    let tagged = |tags: usize| [vec![0xc6; tags], vec![1]].concat();
    assert_eq!(OwnedValue::decode(Serializer::Cbor, &tagged(4)), Ok(OwnedValue::UInt(1)));
    let too_deep = WireError::TooDeep { depth_max: DEPTH_MAX };
    assert_eq!(OwnedValue::decode(Serializer::Cbor, &tagged(5)), Err(too_deep));
    let too_deep = WireError::TooDeep { depth_max: REQUEST_DEPTH_MAX };
    assert_eq!(error(Serializer::Cbor, &publish(Serializer::Cbor, &tagged(1_000_000))), too_deep);
}

#[test]
fn a_claim_larger_than_the_input_is_refused_where_it_is_read() {
    let claims = [
        (Serializer::MsgPack, ["dd ffffffff", "df ffffffff", "db ffffffff", "c6 ffffffff", "c9 ffffffff 01"]),
        (Serializer::MsgPack, ["dc ffff", "de ffff", "da ffff", "c5 ffff", "c8 ffff 01"]),
        (
            Serializer::Cbor,
            [
                "9b ffffffffffffffff",
                "bb ffffffffffffffff",
                "7b ffffffffffffffff",
                "5b ffffffffffffffff",
                "bb 8000000000000000",
            ],
        ),
        (
            Serializer::Cbor,
            ["9a ffffffff", "ba ffffffff", "7a ffffffff", "5f 5affffffff", "7f 7bfffffffffffffffd"],
        ),
    ];
    for (serializer, claims) in claims {
        for claim in claims {
            let mut bytes = hex(claim);
            assert!(OwnedValue::decode(serializer, &bytes).is_err(), "{claim}");
            bytes.extend([1; 64]);
            assert!(OwnedValue::decode(serializer, &bytes).is_err(), "{claim}");
            let error = error(serializer, &publish(serializer, &bytes));
            assert!(
                matches!(error, WireError::Malformed { .. } | WireError::Field { .. }),
                "{claim}: {error}"
            );
        }
    }
}

#[test]
fn text_is_utf8_everywhere() {
    let bad = [
        (Serializer::MsgPack, "93 01 a1ff 80"),
        (Serializer::MsgPack, "93 01 a161 81a1ffc0"),
        (Serializer::MsgPack, "95 10 01 80 a161 91a1ff"),
        (Serializer::MsgPack, "95 10 01 80 a161 9181a2c328c0"),
        (Serializer::Cbor, "83 01 61ff a0"),
        (Serializer::Cbor, "83 01 6161 a161fff6"),
        (Serializer::Cbor, "85 10 01 a0 6161 8161ff"),
        (Serializer::Cbor, "85 10 01 a0 6161 81a162c328f6"),
        // RFC 8949, 3.2.3: a character may not be spread over chunks.
        (Serializer::Cbor, "85 10 01 a0 6161 817f61c361a9ff"),
    ];
    for (serializer, bytes) in bad {
        let error = error(serializer, &hex(bytes)).to_string();
        assert!(error.ends_with("text is not UTF-8"), "{bytes}: {error}");
    }
    let error = error(Serializer::Json, b"[16,1,{},\"a\",[\"\xed\xa0\x80\"]]").to_string();
    assert!(error.ends_with("text is not UTF-8"), "{error}");
}

#[test]
fn json_is_read_as_strictly_as_another_reader_does() {
    let accepted = [
        "[]",
        "[ ]",
        "{}",
        "{ }",
        "[1,2]",
        "[\n1\t,\r2 ]",
        r#"{"a":1}"#,
        r#"{ "a" : 1 , "b" : [ ] }"#,
        "[0]",
        "[-0]",
        "[0.0]",
        "[1e5]",
        "[1E+5]",
        "[-1.5e-5]",
        r#"["\"\\\/\b\f\n\r\t"]"#,
        r#"["\u00e9\uD83D\uDE00"]"#,
        "[null,true,false]",
        "[\"\u{7f}\u{80}\"]",
        "[123456789012345678901234567890]",
        "[[],[{}],{\"\":{}}]",
        r#"["\u0000"]"#,
    ];
    let refused = [
        "",
        "[",
        "]",
        "{",
        "}",
        "[,]",
        "[1,]",
        "[,1]",
        "[1 2]",
        "{,}",
        r#"{"a"}"#,
        r#"{"a":}"#,
        r#"{"a":1,}"#,
        r#"{a:1}"#,
        r#"{1:1}"#,
        r#"{"a":1 "b":2}"#,
        "[01]",
        "[1.]",
        "[.5]",
        "[-]",
        "[+1]",
        "[1e]",
        "[1e+]",
        "[0x1]",
        "[1.e1]",
        "[- 1]",
        "[NaN]",
        "[Infinity]",
        "[nul]",
        "[nulll]",
        "[True]",
        r#"["\x"]"#,
        r#"["\u12"]"#,
        r#"["\u12g4"]"#,
        "[\"\n\"]",
        "[\"\u{0}\"]",
        "[\"\u{1f}\"]",
        r#"["a]"#,
        r#"['a']"#,
        "[1]]",
        "[1}",
        r#"{"a":1]"#,
        "[[]",
        "\u{feff}\u{feff}[]",
        "[1]\u{a0}",
        "[\u{b}1]",
        "[//\n1]",
        r#"["\"]"#,
        r#"["\u+123"]"#,
        r#"["\ud83d\u"]"#,
        "[--1]",
        "[1-]",
        "[truefalse]",
        "[1true]",
    ];
    for text in accepted {
        assert!(serde_json::from_str::<serde_json::Value>(text).is_ok(), "{text}");
        assert!(OwnedValue::decode(Serializer::Json, text.as_bytes()).is_ok(), "{text}");
    }
    for text in refused {
        assert!(serde_json::from_str::<serde_json::Value>(text).is_err(), "{text}");
        assert!(OwnedValue::decode(Serializer::Json, text.as_bytes()).is_err(), "{text}");
        if text.starts_with('[') {
            decode(Serializer::Json, &publish(Serializer::Json, text.as_bytes())).unwrap_err();
        }
    }
}

#[test]
fn integers_have_no_more_digits_than_parsers_take() {
    let check =
        |text: String| decode(Serializer::Json, &publish(Serializer::Json, text.as_bytes())).map(drop);
    let digits = "1".repeat(4_000);
    assert_eq!(check(format!("[{digits},0.{digits}{digits}]")), Ok(()));
    assert!(matches!(check(format!("[{digits}1]")), Err(WireError::Odd { .. })));
}

#[test]
fn a_special_character_is_found_at_every_place_of_a_string() {
    for len in 0..100 {
        for at in 0..len {
            for special in ['"', '\\', '\n', '\u{0}', '\u{1f}'] {
                let mut text = vec!['é'; len];
                text[at] = special;
                let value = OwnedValue::list([text.into_iter().collect::<String>()]);
                let bytes = value.to_bytes(Serializer::Json);
                let text: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
                assert_eq!(text[0].as_str(), value.as_list().unwrap()[0].as_str());
                if special != '\u{0}' || at > 0 {
                    assert_eq!(OwnedValue::decode(Serializer::Json, &bytes), Ok(value));
                }
                let mut raw = format!("[\"{}\"]", "a".repeat(len)).into_bytes();
                raw[2 + at] = special as u8;
                assert!(OwnedValue::decode(Serializer::Json, &raw).is_err());
            }
        }
    }
}

#[test]
fn what_cbor_reserves_is_malformed() {
    for bytes in [
        "1c",
        "1d",
        "1e",
        "1f",
        "3f",
        "5c",
        "7d",
        "9e",
        "bc",
        "dc",
        "df",
        "fc",
        "fd",
        "fe",
        "ff",
        "f800",
        "f81f",
        "f8",
        "81ff",
        "a1ff01",
        "bf01ff",
        "9fff00",
        "5f6161ff",
        "7f4161ff",
        "5f5f4161ffff",
        "7fff00",
        "9f",
        "bf",
        "5f",
        "7f",
        "c1",
        "c1ff",
        "9fc1ff",
        "5fc14161ff",
        "bf0102",
        "d8",
        "fb00",
    ] {
        assert!(OwnedValue::decode(Serializer::Cbor, &hex(bytes)).is_err(), "{bytes}");
        let args = [&[0x81][..], &hex(bytes)].concat();
        error(Serializer::Cbor, &publish(Serializer::Cbor, &args));
    }
    assert!(OwnedValue::decode(Serializer::MsgPack, &[0xc1]).is_err());
    error(Serializer::MsgPack, &publish(Serializer::MsgPack, &[0x91, 0xc1]));
}

#[test]
fn a_message_of_a_million_empty_lists_is_checked_and_transcoded() {
    let value = OwnedValue::List(vec![OwnedValue::List(Vec::new()); 1_000_000]);
    for from in Serializer::ALL {
        let message = publish(from, &value.to_bytes(from));
        let message = decode(from, &message).unwrap();
        for to in Serializer::ALL {
            let out = rewrite(to, &message, from);
            let Message::Publish { payload, .. } = decode(to, &out).unwrap() else { panic!() };
            assert_eq!(OwnedValue::decode(to, payload.args.unwrap()).unwrap(), value);
        }
    }
}

//! The codec alone: against `mqtt-protocol-core`, under damage, and with each kind of bad packet.

use super::samples::Samples;
use codec::mqtt::Version::{V5, V31, V311};
use codec::mqtt::*;
use mqtt_protocol_core::mqtt::packet::{self as library, v3_1_1, v5_0};
use rig::mqtt::laws::{check, read};

const SEEDS: u64 = 4_000;

#[test]
fn valid_packets_are_read_back_and_the_library_agrees() {
    for seed in 0..SEEDS {
        let mut samples = Samples::new(seed);
        let (packet, version) = (samples.packet(), samples.version);
        let bytes = written(&packet, version);
        assert_eq!(check(&bytes, version), Some(packet), "seed {seed}");
        if version != V31 {
            assert_eq!(through_library(&bytes, version), Some(bytes), "seed {seed}");
        }
    }
}

#[test]
fn a_publish_has_the_bytes_that_the_library_builds()
-> Result<(), mqtt_protocol_core::mqtt::result_code::MqttError> {
    for seed in 0..SEEDS {
        let message = Samples { version: V5, ..Samples::new(seed) }.publish();
        let (ours, mut list) = (message.properties.clone(), library::Properties::new());
        macro_rules! add {
            ($($values:expr => $name:ident),*) => {
                $(list.extend($values.into_iter().map(|it| library::$name::new(it).expect("valid").into()));)*
            };
        }
        let format =
            |utf8| if utf8 { library::PayloadFormat::String } else { library::PayloadFormat::Binary };
        add!(
            ours.utf8.map(format) => PayloadFormatIndicator,
            ours.message_expiry => MessageExpiryInterval,
            ours.content_type => ContentType,
            ours.response_topic => ResponseTopic,
            ours.correlation_data => CorrelationData,
            ours.topic_alias => TopicAlias,
            ours.subscription_ids => SubscriptionIdentifier
        );
        for (name, value) in ours.user {
            list.push(library::UserProperty::new(name, value)?.into());
        }
        let theirs = v5_0::Publish::builder()
            .topic_name(&*message.topic)?
            .qos((message.qos as u8).try_into().expect("a QoS"))
            .packet_id((message.id != 0).then_some(message.id))
            .retain(message.retain)
            .dup(message.dup)
            .payload(message.payload.clone())
            .props(list);
        assert_eq!(
            written(&Packet::Publish(message), V5),
            theirs.build()?.to_continuous_buffer(),
            "seed {seed}"
        );
    }
    Ok(())
}

#[test]
fn a_damaged_packet_passes_only_if_the_library_takes_it_too() {
    let mut passed = 0;
    for seed in 0..10 * SEEDS {
        let mut samples = Samples::new(seed);
        let mut bytes = written(&samples.packet(), samples.version);
        let Samples { mut rng, version } = samples;
        for _ in 0..rng.u8(1..3) {
            let at = rng.usize(..bytes.len().min(80));
            bytes[at] = if rng.bool() { bytes[at] ^ 1 << rng.u8(..8) } else { rng.u8(..0x2B) };
        }
        let version = match check(&bytes, version) {
            None => continue,
            // The library wrongly refuses a password without a user name.
            Some(Packet::Connect(connect)) if connect.user_name.is_none() && connect.password.is_some() => {
                continue;
            }
            // It knows no bridges.
            Some(Packet::Connect(connect)) if connect.is_bridge => continue,
            Some(Packet::Connect(connect)) => connect.version,
            Some(_) => version,
        };
        assert!(version == V31 || through_library(&bytes, version).is_some(), "seed {seed}");
        passed += 1;
    }
    assert!((SEEDS..9 * SEEDS).contains(&passed), "{passed} passed");
}

/// Version, first byte, body, reason code, and a part of the words.
#[rustfmt::skip]
const BAD: &[(Version, u8, &[u8], u8, &str)] = &[
    (V5, 0x00, b"", 0x81, "type 0"),
    (V5, 0x10, b"\0\x04MQTT\x06\x02\0\0\0\0", 0x84, "level 6"),
    (V5, 0x10, b"\0\x04MQ\nT\x04\x02\0\0\0\0", 0x84, "MQ\\nT"),
    (V5, 0x11, b"\0\x04MQTT\x04\x02\0\0\0\0", 0x81, "must be 0000"),
    (V5, 0x10, b"\0\x04MQTT\x04\x03\0\0\0\0", 0x81, "reserved"),
    (V5, 0x10, b"\0\x04MQTT\x04\x22\0\0\0\0", 0x81, "without a will"),
    (V5, 0x10, b"\0\x04MQTT\x04\x1E\0\0\0\0\0\x01a\0\0", 0x81, "QoS 3"),
    (V5, 0x10, b"\0\x04MQTT\x04\x06\0\0\0\0\0\x01#\0\0", 0x90, "will topic"),
    (V5, 0x10, b"\0\x04MQTT\x04\x42\0\0\0\0\0\0", 0x81, "needs a user name"),
    (V5, 0x10, b"\0\x04MQTT\x04\x82\0\0\0\0", 0x81, "user name is missing"),
    (V5, 0x10, b"\0\x04MQTT\x04\x02\0\0\0\0\0\0", 0x81, "2 byte(s) after"),
    (V5, 0x10, b"\0\x04MQTT\x04\x02\0\0\0\x01\0", 0x81, "client identifier contains a NUL"),
    (V5, 0x10, b"\0\x04MQTT\x05\x02\0\0\x03\x21\0\0\0\0", 0x82, "Receive Maximum cannot be 0"),
    (V5, 0x10, b"\0\x04MQTT\x05\x02\0\0\x03\x16\0\0\0\0", 0x82, "needs an Authentication Method"),
    (V5, 0x20, b"\x02\0\0", 0x81, "reserved"),
    (V5, 0x36, b"\0\x01a\0\x01\0", 0x81, "QoS 3"),
    (V5, 0x38, b"\0\x01a\0", 0x81, "DUP"),
    (V5, 0x32, b"\0\x01a\0\0\0", 0x82, "identifier is 0"),
    (V5, 0x30, b"\xFF\xFFa", 0x81, "topic is missing or cut short"),
    (V5, 0x30, b"\0\0\0", 0x82, "topic is empty"),
    (V5, 0x30, b"\0\x01+\0", 0x90, "wildcards"),
    (V5, 0x30, b"\0\x04a\xED\xA0\x80\0", 0x81, "not UTF-8 at byte 1"),
    (V5, 0x30, b"\0\x01a\xFF\xFF\xFF\x7F", 0x81, "list of properties"),
    (V5, 0x30, b"\0\x01a\xFF\xFF\xFF\xFF\0", 0x81, "more than 4 bytes"),
    (V5, 0x30, b"\0\x01a\x80\0", 0x81, "fewest bytes"),
    (V5, 0x30, b"\0\x01a\x01\xFF", 0x81, "no property 0xFF"),
    (V5, 0x30, b"\0\x01a\x02\x24\0", 0x81, "PUBLISH cannot carry the property Maximum QoS"),
    (V5, 0x30, b"\0\x01a\x04\x01\0\x01\0", 0x82, "more than once"),
    (V5, 0x30, b"\0\x01a\x02\x01\x02", 0x82, "0 or 1"),
    (V5, 0x30, b"\0\x01a\x03\x23\0\0", 0x94, "Topic Alias"),
    (V5, 0x30, b"\0\x01a\x04\x08\0\x01#", 0x82, "Response Topic"),
    (V5, 0x40, b"\0\x01\x92", 0x82, "reason code 0x92"),
    (V311, 0x40, b"\0\x01\0", 0x81, "protocol version"),
    (V311, 0x6A, b"\0\x01", 0x81, "must be 0010"),
    (V5, 0x82, b"\0\x01\0", 0x82, "at least one"),
    (V5, 0x82, b"\0\x01\0\0\x01a\x03", 0x82, "QoS 3"),
    (V5, 0x82, b"\0\x01\0\0\x01a\x30", 0x82, "Retain Handling 3"),
    (V311, 0x82, b"\0\x01\0\x01a\x04", 0x81, "reserved bits"),
    (V5, 0x82, b"\0\x01\x04\x0B\x01\x0B\x02\0\x01a\0", 0x82, "more than once"),
    (V5, 0xC0, b"\0", 0x81, "PINGREQ"),
    (V311, 0xF0, b"", 0x81, "needs MQTT 5"),
    (V5, 0xF0, b"\x18\0", 0x82, "Authentication Method"),
];

#[test]
fn bad_packets_get_their_code_and_reason() {
    for &(version, first, body, code, words) in BAD {
        let error = read(&[&[first, body.len() as u8], body].concat(), version).expect_err(words);
        assert!(error.reason == Reason(code) && error.words.contains(words), "{words}: {error:?}");
    }
}

#[test]
fn unusual_but_valid_packets_pass() {
    for (version, bytes) in [
        (V5, &b"\x10\x10\0\x04MQTT\x05\x42\0\0\0\0\0\0\x01p"[..]),
        (V31, b"\x10\x0F\0\x06MQIsdp\x03\xC2\0\0\0\x01c"),
        (V31, b"\x6A\x02\0\x01"),
        (V311, b"\xC0\x80\0"),
        (V5, b"\x30\x06\0\0\x03\x23\0\x01"),
        (V5, b"\xE0\0"),
    ] {
        assert!(check(bytes, version).is_some(), "{bytes:x?}");
    }
}

#[test]
fn lists_that_would_multiply_memory_are_bounded() {
    for (filters, user) in [(10_001, 0), (1, 1_025)] {
        let properties = Properties { user: vec![Default::default(); user], ..Properties::default() };
        let packet =
            Packet::Unsubscribe(Unsubscribe { id: 1, filters: vec![String::new(); filters], properties });
        assert_eq!(read(&written(&packet, V5), V5).expect_err("too many").reason, Reason::QUOTA_EXCEEDED);
    }
}

#[test]
fn answers_fit_the_version_and_the_size_limit_of_their_receiver() {
    let (reason, properties) = (Reason::BANNED, Properties::words("a\0\u{FFFF}b"));
    assert_eq!(properties.reason_string.as_deref(), Some("a  b"));
    let connack = Packet::Connack(Connack { session_present: true, reason, properties });
    assert_eq!(written(&connack, V311), b"\x20\x02\0\x05");
    let mut out = Vec::new();
    assert!(!connack.write_within(V5, 4, &mut out) && connack.write_within(V5, 11, &mut out));
    Ack { reason, ..Ack::new(Kind::Puback, 1) }.write_with_words(V5, "too long", 10, &mut out);
    assert_eq!(out, b"\x20\x03\0\x8A\0\x40\x03\0\x01\x80");
}

#[test]
fn filters_are_parsed_and_matched() {
    for bad in ["", "a+", "a/#/b", "#/", "a#", "$share/g", "$share//a", "$share/g/", "$oshare/+/a"] {
        assert_eq!(Filter::parse(bad).expect_err(bad).reason, Reason::TOPIC_FILTER_INVALID);
    }
    let group = Some(Group { name: "g", ordered: true });
    assert_eq!(Filter::parse("$oshare/g//+"), Ok(Filter { group, filter: "/+" }));
    assert!(matches("a/#", "a") && matches("+/+", "/") && matches("$a/#", "$a/b"));
    assert!(!matches("a/+", "a") && !matches("+", "a/") && !matches("#", "$a"));
}

fn written(packet: &Packet, version: Version) -> Vec<u8> {
    let mut bytes = Vec::new();
    packet.write(version, &mut bytes).expect("a valid packet");
    bytes
}

/// The bytes that the library writes for the packet that it reads from `bytes`.
fn through_library(bytes: &[u8], version: Version) -> Option<Vec<u8>> {
    let (frame @ Frame { first, body }, _) = Frame::read(bytes, PACKET_BYTES_MAX).ok()??;
    macro_rules! again {
        ($($kind:ident $input:tt)*) => {
            match frame.kind() {
                $(Kind::$kind if version == V5 => v5_0::$kind::parse $input.ok()?.0.to_continuous_buffer(),
                Kind::$kind => v3_1_1::$kind::parse $input.ok()?.0.to_continuous_buffer(),)*
                Kind::Auth => v5_0::Auth::parse(body).ok()?.0.to_continuous_buffer(),
            }
        };
    }
    Some(again! {
        Connect(body) Connack(body) Publish(first & 0xF, body.into()) Puback(body) Pubrec(body) Pubrel(body)
        Pubcomp(body) Subscribe(body) Suback(body) Unsubscribe(body) Unsuback(body) Pingreq(body)
        Pingresp(body) Disconnect(body)
    })
}

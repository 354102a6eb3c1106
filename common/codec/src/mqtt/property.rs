//! One property (2.2.2): its encoding, its valid values and the packets that may carry it.

use super::field::{Reader, put_binary, put_varint};
use super::filter::WILDCARDS;
use super::kind::Kind;
use super::reason::{Error, Reason};

/// The owner of a list of properties.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Place {
    Packet(Kind),
    Will,
}

#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Number(u32),
    Text(&'a str),
    Binary(&'a [u8]),
    Pair(&'a str, &'a str),
}

pub(super) struct Property<'a> {
    pub id: u8,
    pub value: Value<'a>,
    /// Identifier and value as they were sent.
    pub encoded: &'a [u8],
}

/// Checks and yields the properties of an encoded list. Callers stop at the first error.
pub(super) struct List<'a> {
    reader: Reader<'a>,
    place: Place,
    /// One bit for each identifier.
    seen: u64,
}

impl<'a> List<'a> {
    pub fn new(encoded: &'a [u8], place: Place) -> Self {
        Self { reader: Reader(encoded), place, seen: 0 }
    }

    fn read(&mut self) -> Result<Property<'a>, Error> {
        let (start, reader) = (self.reader.0, &mut self.reader);
        let id = reader.u8("property identifier")?;
        let (name, shape, places) = rule(id)?;
        let (owner, bit) = match self.place {
            Place::Packet(kind) => (kind.name(), 1 << kind as u8),
            Place::Will => ("a will", WILL),
        };
        if places & bit == 0 {
            return Err(Error::malformed(format!("{owner} cannot carry the property {name}")));
        }
        let value = match shape {
            Shape::Flag => Value::Number(reader.u8(name)?.into()),
            Shape::U16 => Value::Number(reader.u16(name)?.into()),
            Shape::U32 => Value::Number(u32::from_be_bytes(reader.array(name)?)),
            Shape::Varint => Value::Number(reader.varint(name)? as u32),
            Shape::Text => Value::Text(reader.text(name)?),
            Shape::Binary => Value::Binary(reader.binary(name)?),
            Shape::Pair => Value::Pair(reader.text(name)?, reader.text(name)?),
        };
        let repeats = id == USER || id == SUBSCRIPTION_ID && bit == PUBLISH;
        if self.seen & 1 << id != 0 && !repeats {
            return Err(Error::protocol(format!("{owner} has the property {name} more than once")));
        }
        self.seen |= 1 << id;
        match (id, value) {
            (TOPIC_ALIAS, Value::Number(0)) => {
                Err(Error::new(Reason::TOPIC_ALIAS_INVALID, "the Topic Alias cannot be 0"))
            }
            (SUBSCRIPTION_ID | RECEIVE_MAXIMUM | MAXIMUM_PACKET_SIZE, Value::Number(0)) => {
                Err(Error::protocol(format!("the {name} cannot be 0; leave the property out instead")))
            }
            (_, Value::Number(number @ 2..)) if shape == Shape::Flag => {
                Err(Error::protocol(format!("the property {name} must be 0 or 1, not {number}")))
            }
            (RESPONSE_TOPIC, Value::Text(topic)) if topic.is_empty() || topic.contains(WILDCARDS) => {
                Err(Error::protocol("the Response Topic cannot be empty or contain + or #"))
            }
            _ => Ok(Property { id, value, encoded: &start[..start.len() - reader.0.len()] }),
        }
    }
}

impl<'a> Iterator for List<'a> {
    type Item = Result<Property<'a>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        (!self.reader.is_empty()).then(|| self.read())
    }
}

/// Appends a property, unless a string is too long for MQTT.
pub(super) fn put(id: u8, value: Value<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    if try_put(id, value, out).is_err() {
        out.truncate(start);
    }
}

fn try_put(id: u8, value: Value<'_>, out: &mut Vec<u8>) -> Result<(), Error> {
    let (name, shape, _) = rule(id)?;
    out.push(id);
    match (value, shape) {
        (Value::Number(number), Shape::Flag) => out.push(number as u8),
        (Value::Number(number), Shape::U16) => out.extend((number as u16).to_be_bytes()),
        (Value::Number(number), Shape::U32) => out.extend(number.to_be_bytes()),
        (Value::Number(number), _) => put_varint(number as usize, out),
        (Value::Text(text), _) => put_binary(text.as_bytes(), name, out)?,
        (Value::Binary(bytes), _) => put_binary(bytes, name, out)?,
        (Value::Pair(key, text), _) => {
            put_binary(key.as_bytes(), name, out)?;
            put_binary(text.as_bytes(), name, out)?;
        }
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq)]
enum Shape {
    Flag,
    U16,
    U32,
    Varint,
    Text,
    Binary,
    Pair,
}

// Sets of places. The will has the bit of the reserved packet type.
const WILL: u16 = 1;
const CONNECT: u16 = 1 << Kind::Connect as u8;
const CONNACK: u16 = 1 << Kind::Connack as u8;
const PUBLISH: u16 = 1 << Kind::Publish as u8;
const SUBSCRIBE: u16 = 1 << Kind::Subscribe as u8;
const UNSUBSCRIBE: u16 = 1 << Kind::Unsubscribe as u8;
const DISCONNECT: u16 = 1 << Kind::Disconnect as u8;
const AUTH: u16 = 1 << Kind::Auth as u8;

macro_rules! rules {
    ($($id:literal $constant:ident $name:literal $shape:ident in $places:expr;)*) => {
        $(pub(super) const $constant: u8 = $id;)*

        /// The name, shape and places of a property.
        fn rule(id: u8) -> Result<(&'static str, Shape, u16), Error> {
            match id {
                $($id => Ok(($name, Shape::$shape, $places)),)*
                _ => Err(Error::malformed(format!("MQTT 5 has no property {id:#04X}"))),
            }
        }
    };
}

rules! {
    0x01 UTF8 "Payload Format Indicator" Flag in PUBLISH | WILL;
    0x02 MESSAGE_EXPIRY "Message Expiry Interval" U32 in PUBLISH | WILL;
    0x03 CONTENT_TYPE "Content Type" Text in PUBLISH | WILL;
    0x08 RESPONSE_TOPIC "Response Topic" Text in PUBLISH | WILL;
    0x09 CORRELATION_DATA "Correlation Data" Binary in PUBLISH | WILL;
    0x0B SUBSCRIPTION_ID "Subscription Identifier" Varint in PUBLISH | SUBSCRIBE;
    0x11 SESSION_EXPIRY "Session Expiry Interval" U32 in CONNECT | CONNACK | DISCONNECT;
    0x12 ASSIGNED_CLIENT_ID "Assigned Client Identifier" Text in CONNACK;
    0x13 SERVER_KEEP_ALIVE "Server Keep Alive" U16 in CONNACK;
    0x15 AUTH_METHOD "Authentication Method" Text in CONNECT | CONNACK | AUTH;
    0x16 AUTH_DATA "Authentication Data" Binary in CONNECT | CONNACK | AUTH;
    0x17 REQUEST_PROBLEM_INFORMATION "Request Problem Information" Flag in CONNECT;
    0x18 WILL_DELAY "Will Delay Interval" U32 in WILL;
    0x19 REQUEST_RESPONSE_INFORMATION "Request Response Information" Flag in CONNECT;
    0x1A RESPONSE_INFORMATION "Response Information" Text in CONNACK;
    0x1C SERVER_REFERENCE "Server Reference" Text in CONNACK | DISCONNECT;
    0x1F REASON_STRING "Reason String" Text in !(CONNECT | WILL | PUBLISH | SUBSCRIBE | UNSUBSCRIBE);
    0x21 RECEIVE_MAXIMUM "Receive Maximum" U16 in CONNECT | CONNACK;
    0x22 TOPIC_ALIAS_MAXIMUM "Topic Alias Maximum" U16 in CONNECT | CONNACK;
    0x23 TOPIC_ALIAS "Topic Alias" U16 in PUBLISH;
    0x24 MAXIMUM_QOS "Maximum QoS" Flag in CONNACK;
    0x25 RETAIN_AVAILABLE "Retain Available" Flag in CONNACK;
    0x26 USER "User Property" Pair in u16::MAX;
    0x27 MAXIMUM_PACKET_SIZE "Maximum Packet Size" U32 in CONNECT | CONNACK;
    0x28 WILDCARDS_AVAILABLE "Wildcard Subscription Available" Flag in CONNACK;
    0x29 SUBSCRIPTION_IDS_AVAILABLE "Subscription Identifiers Available" Flag in CONNACK;
    0x2A SHARED_AVAILABLE "Shared Subscription Available" Flag in CONNACK;
}

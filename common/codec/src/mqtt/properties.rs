//! Lists of properties: a view for PUBLISH, and a value for every packet.

use super::field::{Reader, put_varint};
use super::kind::{Kind, Version};
use super::property::{self as id, List, Place, Property, Value, put};
use super::reason::{Error, Reason};

/// User properties that are copied out of one packet. An empty one takes 5 bytes there and 48 here.
const USER_PROPERTIES_MAX: usize = 1024;
/// Reason strings quote the client's input, which can be as long as a string may be.
const WORDS_CHARS_MAX: usize = 1024;

/// The checked properties of a PUBLISH, in place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublishProperties<'a> {
    /// The sender says that the payload is UTF-8.
    pub utf8: bool,
    /// Seconds.
    pub message_expiry: Option<u32>,
    pub topic_alias: Option<u16>,
    pub content_type: Option<&'a str>,
    pub response_topic: Option<&'a str>,
    pub correlation_data: Option<&'a [u8]>,
    /// Only a server may send them.
    pub has_subscription_ids: bool,
    encoded: &'a [u8],
}

impl<'a> PublishProperties<'a> {
    pub fn read(encoded: &'a [u8]) -> Result<Self, Error> {
        let mut found = Self { encoded, ..Self::default() };
        for property in found.list() {
            let Property { id, value, .. } = property?;
            match (id, value) {
                (id::UTF8, Value::Number(flag)) => found.utf8 = flag == 1,
                (id::MESSAGE_EXPIRY, _) => found.message_expiry = Field::of(value),
                (id::TOPIC_ALIAS, _) => found.topic_alias = Field::of(value),
                (id::CONTENT_TYPE, Value::Text(text)) => found.content_type = Some(text),
                (id::RESPONSE_TOPIC, Value::Text(text)) => found.response_topic = Some(text),
                (id::CORRELATION_DATA, Value::Binary(data)) => found.correlation_data = Some(data),
                (id::SUBSCRIPTION_ID, _) => found.has_subscription_ids = true,
                _ => {}
            }
        }
        Ok(found)
    }

    /// The user properties, in order.
    pub fn user(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        self.list().map_while(Result::ok).filter_map(|property| match property.value {
            Value::Pair(name, value) => Some((name, value)),
            _ => None,
        })
    }

    /// Appends the properties that reach subscribers unchanged: all but those of a `Hop`.
    pub fn forward(&self, out: &mut Vec<u8>) {
        if self.message_expiry.is_none() && self.topic_alias.is_none() && !self.has_subscription_ids {
            return out.extend_from_slice(self.encoded);
        }
        for property in self.list().map_while(Result::ok) {
            if !matches!(property.id, id::MESSAGE_EXPIRY | id::TOPIC_ALIAS | id::SUBSCRIPTION_ID) {
                out.extend_from_slice(property.encoded);
            }
        }
    }

    fn list(&self) -> List<'a> {
        List::new(self.encoded, Place::Packet(Kind::Publish))
    }
}

macro_rules! properties {
    ($($field:ident: $type:ty = $id:ident,)*) => {
        /// The properties of any packet; empty before MQTT 5. Times are seconds.
        #[derive(Clone, Default, PartialEq, Eq)]
        pub struct Properties {
            $(pub $field: Option<$type>,)*
            pub subscription_ids: Vec<u32>,
            pub user: Vec<(String, String)>,
        }

        impl Properties {
            /// The list without its length. Leaves out strings of more than 65,535 bytes.
            pub fn encode(&self) -> Vec<u8> {
                let mut out = Vec::new();
                $(if let Some(field) = &self.$field {
                    put(id::$id, field.value(), &mut out);
                })*
                for number in &self.subscription_ids {
                    put(id::SUBSCRIPTION_ID, number.value(), &mut out);
                }
                for (name, value) in &self.user {
                    put(id::USER, Value::Pair(name, value), &mut out);
                }
                out
            }

            fn add(&mut self, property: Property<'_>) {
                match (property.id, property.value) {
                    $((id::$id, value) => self.$field = Field::of(value),)*
                    (id::SUBSCRIPTION_ID, Value::Number(number)) => self.subscription_ids.push(number),
                    (id::USER, Value::Pair(name, value)) => self.user.push((name.into(), value.into())),
                    _ => {}
                }
            }
        }

        /// Shows only those that are present.
        impl std::fmt::Debug for Properties {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_map()
                    $(.entries(self.$field.iter().map(|field| (stringify!($field), field))))*
                    .entries(self.subscription_ids.iter().map(|number| ("subscription_id", number)))
                    .entries(self.user.iter().map(|pair| ("user", pair)))
                    .finish()
            }
        }
    };
}

properties! {
    utf8: bool = UTF8,
    message_expiry: u32 = MESSAGE_EXPIRY,
    content_type: String = CONTENT_TYPE,
    response_topic: String = RESPONSE_TOPIC,
    correlation_data: Vec<u8> = CORRELATION_DATA,
    session_expiry: u32 = SESSION_EXPIRY,
    assigned_client_id: String = ASSIGNED_CLIENT_ID,
    server_keep_alive: u16 = SERVER_KEEP_ALIVE,
    auth_method: String = AUTH_METHOD,
    auth_data: Vec<u8> = AUTH_DATA,
    request_problem_information: bool = REQUEST_PROBLEM_INFORMATION,
    will_delay: u32 = WILL_DELAY,
    request_response_information: bool = REQUEST_RESPONSE_INFORMATION,
    response_information: String = RESPONSE_INFORMATION,
    server_reference: String = SERVER_REFERENCE,
    reason_string: String = REASON_STRING,
    receive_maximum: u16 = RECEIVE_MAXIMUM,
    topic_alias_maximum: u16 = TOPIC_ALIAS_MAXIMUM,
    topic_alias: u16 = TOPIC_ALIAS,
    maximum_qos: u8 = MAXIMUM_QOS,
    retain_available: bool = RETAIN_AVAILABLE,
    maximum_packet_size: u32 = MAXIMUM_PACKET_SIZE,
    wildcards_available: bool = WILDCARDS_AVAILABLE,
    subscription_ids_available: bool = SUBSCRIPTION_IDS_AVAILABLE,
    shared_available: bool = SHARED_AVAILABLE,
}

impl Properties {
    /// Only a reason string, unless it is empty. Characters that a client may refuse (1.5.4) are replaced.
    pub fn words(words: &str) -> Self {
        let is_noncharacter = |c: char| matches!(c, '\u{FDD0}'..='\u{FDEF}') || c as u32 & 0xFFFE == 0xFFFE;
        let safe = |c: char| if c.is_control() || is_noncharacter(c) { ' ' } else { c };
        let words: String = words.chars().take(WORDS_CHARS_MAX).map(safe).collect();
        Self { reason_string: (!words.is_empty()).then_some(words), ..Self::default() }
    }

    pub(super) fn read(reader: &mut Reader<'_>, version: Version, place: Place) -> Result<Self, Error> {
        Self::decode(if version.is_v5() { reader.properties()? } else { &[] }, place)
    }

    /// The end of an acknowledgement, DISCONNECT or AUTH, where defaults may be left out (3.4.2.1).
    pub(super) fn read_with_reason(
        mut reader: Reader<'_>,
        version: Version,
        kind: Kind,
    ) -> Result<(Reason, Self), Error> {
        let (mut reason, mut properties) = Default::default();
        if version.is_v5() && !reader.is_empty() {
            reason = Reason(reader.u8("reason code")?).check(kind)?;
        }
        if !reader.is_empty() {
            properties = Self::read(&mut reader, version, Place::Packet(kind))?;
        }
        reader.end(kind.name())?;
        Ok((reason, properties))
    }

    pub(super) fn decode(encoded: &[u8], place: Place) -> Result<Self, Error> {
        let mut properties = Self::default();
        for property in List::new(encoded, place) {
            properties.add(property?);
            if properties.user.len() > USER_PROPERTIES_MAX {
                let words = format!("the packet has more than {USER_PROPERTIES_MAX} user properties");
                return Err(Error::new(Reason::QUOTA_EXCEEDED, words));
            }
        }
        if properties.auth_data.is_some() && properties.auth_method.is_none() {
            return Err(Error::protocol("Authentication Data needs an Authentication Method"));
        }
        Ok(properties)
    }

    pub(super) fn write(&self, version: Version, out: &mut Vec<u8>) {
        if version.is_v5() {
            let encoded = self.encode();
            put_varint(encoded.len(), out);
            out.extend(encoded);
        }
    }
}

/// The type of a field of [`Properties`].
trait Field: Sized {
    fn of(value: Value<'_>) -> Option<Self>;
    fn value(&self) -> Value<'_>;
}

macro_rules! fields {
    ($($type:ty: $variant:ident, $read:expr, $write:expr;)*) => {
        $(impl Field for $type {
            fn of(value: Value<'_>) -> Option<Self> {
                if let Value::$variant(inner) = value { Some($read(inner)) } else { None }
            }

            fn value(&self) -> Value<'_> {
                Value::$variant($write(self))
            }
        })*
    };
}

fields! {
    bool: Number, |number| number == 1, |&flag| u32::from(flag);
    u8: Number, |number| number as u8, |&number| u32::from(number);
    u16: Number, |number| number as u16, |&number| u32::from(number);
    u32: Number, |number| number, |&number| number;
    String: Text, String::from, String::as_str;
    Vec<u8>: Binary, Vec::from, Vec::as_slice;
}

//! Reason codes (2.4), and the error that carries one.

use super::kind::{Kind, Qos};
use mqtt_protocol_core::mqtt::result_code as codes;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;

/// An error to report to a client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{words}")]
pub struct Error {
    pub reason: Reason,
    pub words: Cow<'static, str>,
}

impl Error {
    #[cold]
    pub fn new(reason: Reason, words: impl Into<Cow<'static, str>>) -> Self {
        Self { reason, words: words.into() }
    }

    /// The packet cannot be parsed.
    #[cold]
    pub fn malformed(words: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Reason::MALFORMED_PACKET, words)
    }

    /// The packet can be parsed, but breaks a rule.
    #[cold]
    pub fn protocol(words: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Reason::PROTOCOL_ERROR, words)
    }
}

/// A reason code of MQTT 5. Packets of older versions carry the nearest code that they have.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reason(pub u8);

impl Reason {
    pub fn granted(qos: Qos) -> Self {
        Self(qos as u8)
    }

    #[inline]
    pub fn is_error(self) -> bool {
        self.0 >= 0x80
    }

    /// Refuses a code that packets of this type do not carry.
    pub(super) fn check(self, kind: Kind) -> Result<Self, Error> {
        let allowed = match kind {
            Kind::Connack => codes::ConnectReasonCode::try_from(self.0).is_ok(),
            Kind::Puback | Kind::Pubrec => codes::PubackReasonCode::try_from(self.0).is_ok(),
            Kind::Pubrel | Kind::Pubcomp => codes::PubrelReasonCode::try_from(self.0).is_ok(),
            Kind::Suback => codes::SubackReasonCode::try_from(self.0).is_ok(),
            Kind::Unsuback => codes::UnsubackReasonCode::try_from(self.0).is_ok(),
            Kind::Disconnect => codes::DisconnectReasonCode::try_from(self.0).is_ok(),
            Kind::Auth => codes::AuthReasonCode::try_from(self.0).is_ok(),
            _ => false,
        };
        if !allowed {
            return Err(Error::protocol(format!("{} cannot carry the reason code {self}", kind.name())));
        }
        Ok(self)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#04X} ({})", self.0, self.name())
    }
}

impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

macro_rules! reasons {
    ($($code:literal $constant:ident $name:literal)*) => {
        impl Reason {
            $(pub const $constant: Self = Self($code);)*

            pub fn name(self) -> &'static str {
                match self.0 {
                    $($code => $name,)*
                    _ => "unknown",
                }
            }
        }
    };
}

reasons! {
    0x00 SUCCESS "success"
    0x01 GRANTED_QOS_1 "granted QoS 1"
    0x02 GRANTED_QOS_2 "granted QoS 2"
    0x04 DISCONNECT_WITH_WILL "disconnect with will"
    0x10 NO_MATCHING_SUBSCRIBERS "no matching subscribers"
    0x11 NO_SUBSCRIPTION_EXISTED "no subscription existed"
    0x18 CONTINUE_AUTHENTICATION "continue authentication"
    0x19 REAUTHENTICATE "reauthenticate"
    0x80 UNSPECIFIED_ERROR "unspecified error"
    0x81 MALFORMED_PACKET "malformed packet"
    0x82 PROTOCOL_ERROR "protocol error"
    0x83 IMPLEMENTATION_SPECIFIC_ERROR "implementation specific error"
    0x84 UNSUPPORTED_PROTOCOL_VERSION "unsupported protocol version"
    0x85 CLIENT_ID_NOT_VALID "client id not valid"
    0x86 BAD_USER_NAME_OR_PASSWORD "bad user name or password"
    0x87 NOT_AUTHORIZED "not authorized"
    0x88 SERVER_UNAVAILABLE "server unavailable"
    0x89 SERVER_BUSY "server busy"
    0x8A BANNED "banned"
    0x8B SERVER_SHUTTING_DOWN "server shutting down"
    0x8C BAD_AUTHENTICATION_METHOD "bad authentication method"
    0x8D KEEP_ALIVE_TIMEOUT "keep alive timeout"
    0x8E SESSION_TAKEN_OVER "session taken over"
    0x8F TOPIC_FILTER_INVALID "topic filter invalid"
    0x90 TOPIC_NAME_INVALID "topic name invalid"
    0x91 PACKET_ID_IN_USE "packet id in use"
    0x92 PACKET_ID_NOT_FOUND "packet id not found"
    0x93 RECEIVE_MAXIMUM_EXCEEDED "receive maximum exceeded"
    0x94 TOPIC_ALIAS_INVALID "topic alias invalid"
    0x95 PACKET_TOO_LARGE "packet too large"
    0x96 MESSAGE_RATE_TOO_HIGH "message rate too high"
    0x97 QUOTA_EXCEEDED "quota exceeded"
    0x98 ADMINISTRATIVE_ACTION "administrative action"
    0x99 PAYLOAD_FORMAT_INVALID "payload format invalid"
    0x9A RETAIN_NOT_SUPPORTED "retain not supported"
    0x9B QOS_NOT_SUPPORTED "QoS not supported"
    0x9C USE_ANOTHER_SERVER "use another server"
    0x9D SERVER_MOVED "server moved"
    0x9E SHARED_SUBSCRIPTIONS_NOT_SUPPORTED "shared subscriptions not supported"
    0x9F CONNECTION_RATE_EXCEEDED "connection rate exceeded"
    0xA0 MAXIMUM_CONNECT_TIME "maximum connect time"
    0xA1 SUBSCRIPTION_IDS_NOT_SUPPORTED "subscription ids not supported"
    0xA2 WILDCARDS_NOT_SUPPORTED "wildcards not supported"
}

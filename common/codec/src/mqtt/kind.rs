//! Protocol versions, packet types and qualities of service.

use base::labels;
use serde::{Deserialize, Serialize};

labels! {
    /// The values are the protocol levels of CONNECT.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    pub enum Version {
        V31 = "3.1" as 3,
        #[default]
        V311 = "3.1.1" as 4,
        V5 = "5" as 5,
    }
}

impl Version {
    #[inline]
    pub fn is_v5(self) -> bool {
        self == Self::V5
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Qos {
    /// At most once.
    #[default]
    Zero = 0,
    /// At least once.
    One = 1,
    /// Exactly once.
    Two = 2,
}

impl Qos {
    pub const ALL: [Self; 3] = [Self::Zero, Self::One, Self::Two];

    #[inline]
    pub fn new(level: u8) -> Option<Self> {
        match level {
            0 => Some(Self::Zero),
            1 => Some(Self::One),
            2 => Some(Self::Two),
            _ => None,
        }
    }
}

labels! {
    /// A packet type (2.1.2).
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub enum Kind {
        Connect = "CONNECT" as 1,
        Connack = "CONNACK" as 2,
        Publish = "PUBLISH" as 3,
        Puback = "PUBACK" as 4,
        Pubrec = "PUBREC" as 5,
        Pubrel = "PUBREL" as 6,
        Pubcomp = "PUBCOMP" as 7,
        Subscribe = "SUBSCRIBE" as 8,
        Suback = "SUBACK" as 9,
        Unsubscribe = "UNSUBSCRIBE" as 10,
        Unsuback = "UNSUBACK" as 11,
        Pingreq = "PINGREQ" as 12,
        Pingresp = "PINGRESP" as 13,
        Disconnect = "DISCONNECT" as 14,
        Auth = "AUTH" as 15,
    }
}

impl Kind {
    /// The type in the first byte of a packet. Framing has refused type 0.
    #[inline]
    pub(super) fn of(first: u8) -> Self {
        match first >> 4 {
            1 => Self::Connect,
            2 => Self::Connack,
            3 => Self::Publish,
            4 => Self::Puback,
            5 => Self::Pubrec,
            6 => Self::Pubrel,
            7 => Self::Pubcomp,
            8 => Self::Subscribe,
            9 => Self::Suback,
            10 => Self::Unsubscribe,
            11 => Self::Unsuback,
            12 => Self::Pingreq,
            13 => Self::Pingresp,
            14 => Self::Disconnect,
            _ => Self::Auth,
        }
    }

    /// The first byte of a packet, with the flags that its type prescribes (2.1.3).
    #[inline]
    pub(super) fn first(self) -> u8 {
        let flags = if matches!(self, Self::Pubrel | Self::Subscribe | Self::Unsubscribe) { 2 } else { 0 };
        (self as u8) << 4 | flags
    }
}

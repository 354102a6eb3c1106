//! The formats of WAMP messages.

/// A serializer; the numbers are RawSocket's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum Serializer {
    Json = 1,
    MsgPack = 2,
    Cbor = 3,
}

impl Serializer {
    pub const ALL: [Self; 3] = [Self::Json, Self::MsgPack, Self::Cbor];

    /// Zero-based, for tables indexed by serializer.
    #[inline]
    pub const fn index(self) -> usize {
        self as usize - 1
    }

    pub const fn from_rawsocket(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Json),
            2 => Some(Self::MsgPack),
            3 => Some(Self::Cbor),
            _ => None,
        }
    }

    /// The format's own name.
    pub const fn format(self) -> &'static str {
        match self {
            Self::Json => "JSON",
            Self::MsgPack => "MessagePack",
            Self::Cbor => "CBOR",
        }
    }

    /// True when WebSocket carries it in text frames.
    #[inline]
    pub const fn is_text(self) -> bool {
        matches!(self, Self::Json)
    }
}

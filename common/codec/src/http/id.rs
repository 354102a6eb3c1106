//! The id of a transport. It is a secret: whoever has it may use the transport.

use base::hex;
use std::fmt;

/// The place of a transport on its node, and a secret. Its text has a fixed number of hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TransportId {
    pub shard: u8,
    pub slot: u32,
    pub secret: [u8; Self::SECRET_BYTES],
}

impl TransportId {
    pub const SECRET_BYTES: usize = 16;
    /// Bytes of [`TransportId::to_bytes`].
    pub const BYTES: usize = 1 + 4 + Self::SECRET_BYTES;

    /// Accepts only the form that [`fmt::Display`] writes: lower-case digits.
    pub fn parse(text: &str) -> Option<Self> {
        let is_lower = !text.bytes().any(|digit| digit.is_ascii_uppercase());
        hex::decode_array(text).filter(|_| is_lower).map(Self::from_bytes)
    }

    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[0] = self.shard;
        bytes[1..5].copy_from_slice(&self.slot.to_be_bytes());
        bytes[5..].copy_from_slice(&self.secret);
        bytes
    }

    pub fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        let [shard, a, b, c, d, secret @ ..] = bytes;
        Self { shard, slot: u32::from_be_bytes([a, b, c, d]), secret }
    }
}

impl fmt::Display for TransportId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", hex::display(&self.to_bytes()))
    }
}

/// Without the secret.
impl fmt::Debug for TransportId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "transport {} of shard {}", self.slot, self.shard)
    }
}

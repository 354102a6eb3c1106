//! Errors for invalid messages.

/// Why bytes are not a WAMP message. The text is fit for ABORT `wamp.error.protocol_violation`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WireError {
    #[error("not well-formed {format} at byte {offset}: {what}")]
    Malformed { format: &'static str, offset: usize, what: &'static str },
    /// Lenient libraries write it, and strict ones refuse it.
    #[error("not well-formed {format} at byte {offset}: {what}")]
    Odd { format: &'static str, offset: usize, what: &'static str },
    #[error("nested deeper than {depth_max} levels")]
    TooDeep { depth_max: usize },
    #[error("a message must be a list that begins with a type code")]
    NotAMessage,
    #[error("the key of a dictionary is not a string")]
    Key,
    #[error("NaN and infinities are not JSON")]
    NotFinite,
    #[error("unknown message type {code}")]
    UnknownType { code: u64 },
    #[error("{message} must have {expected} elements")]
    Arity { message: &'static str, expected: &'static str },
    #[error("{message}.{field} must be {expected}")]
    Field { message: &'static str, field: &'static str, expected: &'static str },
}

impl WireError {
    /// True for encodings that some libraries write and others reject. [`mended`](super::transcode::mended)
    /// may find a form that all of them read.
    pub const fn is_mendable(&self) -> bool {
        matches!(self, Self::Key | Self::NotFinite | Self::Odd { .. })
    }
}

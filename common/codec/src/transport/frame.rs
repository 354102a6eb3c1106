//! Types that all kinds of framing share.

/// Which end of the connection we are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Server,
    Client,
}

/// The framing of a connection, once its handshake is over.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum Framing {
    RawSocket = 0,
    WebSocket = 1,
    /// WebSocket messages that hold one or more WAMP messages each ([`batch`](super::batch)).
    Batched = 2,
    /// The same, with the other terminator of JSON messages.
    BatchedCan = 3,
}

impl Framing {
    #[inline]
    pub const fn is_websocket(self) -> bool {
        !matches!(self, Self::RawSocket)
    }

    #[inline]
    pub const fn is_batched(self) -> bool {
        matches!(self, Self::Batched | Self::BatchedCan)
    }
}

/// The result of reading from a framer.
#[derive(PartialEq, Eq, Debug)]
pub enum Frame<'a> {
    /// One whole WAMP message, or a batch of them.
    Message(&'a [u8]),
    /// The same, compressed by permessage-deflate; only once [`Framer::accept_compressed`] was called.
    /// [`Framer::is_text`] tells whether it is text, which is not checked.
    Compressed(&'a [u8]),
    /// The beginning of a message that is over the limit, at most
    /// [`BEGINNING_BYTES_MAX`](base::limits::BEGINNING_BYTES_MAX) of it. The rest was thrown away; only once
    /// [`Framer::skip_too_large`] was called. Of a batch nothing is thrown away: it comes in many such
    /// pieces, for a [`LongBatch`](super::LongBatch).
    TooLarge(&'a [u8]),
    /// Answer with a pong of the same payload.
    Ping(&'a [u8]),
    Pong(&'a [u8]),
    /// WebSocket only: the peer's close code (1005 when it gave none). Answer with a close frame and close.
    Close {
        code: u16,
    },
}

/// Why a stream cannot go on. The text is fit for a log line and a close reason.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FrameError {
    #[error("frame of {bytes} bytes is over the limit of {bytes_max}")]
    TooLarge { bytes: u64, bytes_max: usize },
    #[error("a message is over the limit of {bytes_max} bytes")]
    MessageTooLarge { bytes_max: usize },
    #[error("{0}")]
    Protocol(&'static str),
    #[error("text is not valid UTF-8")]
    Utf8,
    #[error("a compressed message cannot be decompressed")]
    Compression,
    #[error("{frame} frame, but the serializer needs {expected}")]
    WrongType { frame: &'static str, expected: &'static str },
}

impl FrameError {
    /// The WebSocket close code (RFC 6455, 7.4.1): 1009, 1002, 1007 or 1003.
    pub const fn close_code(&self) -> u16 {
        match self {
            Self::TooLarge { .. } | Self::MessageTooLarge { .. } => 1009,
            Self::Protocol(_) => 1002,
            Self::Utf8 | Self::Compression => 1007,
            Self::WrongType { .. } => 1003,
        }
    }
}

/// The type of an outgoing frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrameKind {
    Message,
    Ping,
    Pong,
    /// WebSocket only; the payload begins with the close code.
    Close,
}

/// Bytes of the header that `write_header` writes at most, and of all that `write_message` adds to a
/// message.
pub const HEADER_BYTES_MAX: usize = 14;

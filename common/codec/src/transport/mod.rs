//! Framing of WAMP messages on a byte stream: RawSocket and WebSocket, sans-IO, both roles.
//!
//! A [`Framer`] takes received chunks and yields frames that borrow from the chunk when they are whole in it,
//! and from its own buffer when they are not.

pub mod batch;
mod credentials;
pub mod deflate;
pub mod forwarded;
mod frame;
mod framer;
mod long_batch;
pub mod origins;
pub mod proxy;
pub mod rawsocket;
pub(crate) mod request;
mod spares;
mod subprotocol;
pub mod upgrade;
pub mod websocket;
mod write;

pub use credentials::Credentials;
pub use frame::{Frame, FrameError, FrameKind, Framing, HEADER_BYTES_MAX, Role};
pub use framer::Framer;
pub use long_batch::{BatchPart, LongBatch};
pub use spares::Spares;
pub use subprotocol::{Subprotocol, SubprotocolName};
pub use write::{
    HEADER_ROOM, finish_frame, is_compressed, walk_own_frame, write_client_frame, write_client_message,
    write_header, write_message,
};

#[cfg(test)]
mod oracle;
#[cfg(test)]
mod tests;

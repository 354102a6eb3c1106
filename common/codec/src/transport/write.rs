//! Frames as they are written, in every framing.

use super::frame::{FrameKind, Framing};
use super::{batch, rawsocket, websocket};
use crate::wamp::Serializer;

/// Appends the header of a server's frame whose payload of `payload_bytes` follows. WebSocket messages are
/// text or binary by `serializer`. The payload of a batched message is a batch; [`write_message`] makes it
/// one.
///
/// # Panics
/// When RawSocket has no such frame: a close, or more than 2^24 bytes.
#[inline]
pub fn write_header(
    framing: Framing,
    serializer: Serializer,
    kind: FrameKind,
    payload_bytes: usize,
    out: &mut Vec<u8>,
) {
    match framing {
        Framing::RawSocket => out.extend_from_slice(&rawsocket::prefix(kind, payload_bytes)),
        _ => websocket::write_header(kind, serializer.is_text(), payload_bytes, None, out),
    }
}

/// Appends one message as a server's frame.
///
/// # Panics
/// As [`write_header`].
#[inline]
pub fn write_message(framing: Framing, serializer: Serializer, message: &[u8], out: &mut Vec<u8>) {
    if framing.is_batched() {
        let (before, after) = batch::overhead(serializer);
        write_header(framing, serializer, FrameKind::Message, before + message.len() + after, out);
        batch::write(framing, serializer, message, out);
    } else {
        write_header(framing, serializer, FrameKind::Message, message.len(), out);
        out.extend_from_slice(message);
    }
}

/// Octets to leave free before a message that is encoded in place, for [`finish_frame`].
pub const HEADER_ROOM: usize = rawsocket::PREFIX_BYTES;

/// Turns what was appended to `out` from `start` on, [`HEADER_ROOM`] free octets and a message, into a
/// server's frame. Most messages stay where they are; short and very long WebSocket ones move by a few
/// octets.
///
/// # Panics
/// As [`write_header`].
#[inline(always)]
pub fn finish_frame(framing: Framing, serializer: Serializer, start: usize, out: &mut Vec<u8>) {
    let message_bytes = out.len() - start - HEADER_ROOM;
    match framing {
        Framing::RawSocket => {
            let prefix = rawsocket::prefix(FrameKind::Message, message_bytes);
            out[start..start + HEADER_ROOM].copy_from_slice(&prefix);
        }
        Framing::WebSocket => websocket::finish_frame(serializer.is_text(), start, HEADER_ROOM, out),
        Framing::Batched | Framing::BatchedCan => {
            if serializer.is_text() {
                out.push(batch::terminator(framing));
                websocket::finish_frame(true, start, HEADER_ROOM, out);
            } else {
                // The length takes the room; the frame's header needs another.
                out[start..start + HEADER_ROOM].copy_from_slice(&batch::length(message_bytes));
                out.resize(out.len() + HEADER_ROOM, 0);
                out.copy_within(start..start + HEADER_ROOM + message_bytes, start + HEADER_ROOM);
                websocket::finish_frame(false, start, HEADER_ROOM, out);
            }
        }
    }
}

/// Appends one message as a client's frame.
///
/// # Panics
/// As [`write_header`].
pub fn write_client_message(
    framing: Framing,
    serializer: Serializer,
    message: &[u8],
    mask: [u8; 4],
    out: &mut Vec<u8>,
) {
    let mut batch = Vec::new();
    let payload = if framing.is_batched() {
        batch::write(framing, serializer, message, &mut batch);
        &batch
    } else {
        message
    };
    write_client_frame(framing, serializer, FrameKind::Message, payload, mask, out);
}

/// Appends a client's whole frame; WebSocket payloads are masked with `mask`. A batched message's payload is
/// a batch.
///
/// # Panics
/// As [`write_header`].
pub fn write_client_frame(
    framing: Framing,
    serializer: Serializer,
    kind: FrameKind,
    payload: &[u8],
    mask: [u8; 4],
    out: &mut Vec<u8>,
) {
    match framing {
        Framing::RawSocket => {
            out.extend_from_slice(&rawsocket::prefix(kind, payload.len()));
            out.extend_from_slice(payload);
        }
        _ => {
            websocket::write_header(kind, serializer.is_text(), payload.len(), Some(mask), out);
            let start = out.len();
            out.extend_from_slice(payload);
            websocket::apply_mask(&mut out[start..], mask);
        }
    }
}

/// The length of the whole frame (header and payload) that `bytes` begins with, as written by
/// [`write_header`], and where its payload begins. Used to walk an outbound buffer of our own frames. `None`:
/// not a whole frame.
#[inline]
pub fn walk_own_frame(framing: Framing, bytes: &[u8]) -> Option<(usize, usize)> {
    let (payload_start, payload_bytes) = match framing {
        Framing::RawSocket => (rawsocket::PREFIX_BYTES, rawsocket::own_payload_bytes(*bytes.first_chunk()?)),
        _ => websocket::walk_own_header(bytes)?,
    };
    let frame_bytes = payload_start.checked_add(payload_bytes)?;
    (frame_bytes <= bytes.len()).then_some((frame_bytes, payload_start))
}

/// Whether one of our own frames has a compressed message.
#[inline]
pub fn is_compressed(framing: Framing, frame: &[u8]) -> bool {
    framing.is_websocket() && frame.first().is_some_and(|first| first & websocket::COMPRESSED_BIT != 0)
}

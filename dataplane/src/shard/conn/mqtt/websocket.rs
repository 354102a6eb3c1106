//! Puts queued packets into WebSocket messages.
//!
//! A control frame waits among the packets, as the body of a packet of the reserved type 0.

use common::limits::CONTROL_FRAME_BYTES_MAX;
use common::transport::{FrameKind, Framing, write_header, write_message};
use common::wamp::Serializer;

const CONTROL: u8 = 0;
/// A message of this length takes no further packets, because clients gather a message before they read it.
const FULL_BYTES: usize = 8 << 10;

const _: () = assert!(CONTROL_FRAME_BYTES_MAX + 2 < 0x80, "the length of a control frame fits one octet");

/// Appends a control frame to queued packets.
pub(crate) fn write_control(kind: FrameKind, payload: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&[CONTROL, payload.len() as u8 + 2]);
    write_header(Framing::WebSocket, Serializer::MsgPack, kind, payload.len(), out);
    out.extend_from_slice(payload);
}

/// Appends the frames for queued packets.
pub(crate) fn frame(mut packets: &[u8], out: &mut Vec<u8>) {
    while let Some(&first) = packets.first() {
        let mut bytes = packet_bytes(packets);
        if first == CONTROL {
            out.extend_from_slice(&packets[2..bytes]);
        } else {
            while bytes < FULL_BYTES && packets.get(bytes).is_some_and(|first| *first != CONTROL) {
                bytes += packet_bytes(&packets[bytes..]);
            }
            write_message(Framing::WebSocket, Serializer::MsgPack, &packets[..bytes], out);
        }
        packets = &packets[bytes..];
    }
}

/// The length of the first of some queued packets.
pub(crate) fn packet_bytes(packets: &[u8]) -> usize {
    let digits = packets[1..].iter().take_while(|digit| **digit >= 0x80).count() + 1;
    1 + digits + packets[1..=digits].iter().rfold(0, |sum, digit| sum << 7 | usize::from(digit & 0x7f))
}

//! Puts queued packets into WebSocket messages.
//!
//! A control frame waits among the packets, as the body of a packet of the reserved type 0.

use base::limits::CONTROL_FRAME_BYTES_MAX;
use codec::mqtt::Header;
use codec::transport::{FrameKind, Framing, write_header, write_message};
use codec::wamp::Serializer;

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
            out.extend_from_slice(packets.get(2..bytes).unwrap_or_default());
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
fn packet_bytes(packets: &[u8]) -> usize {
    let bytes = match packets {
        [_, length @ ..0x80, ..] => Some(2 + usize::from(*length)),
        _ => Header::read(packets, packets.len()).ok().flatten().map(|header| header.packet_bytes),
    };
    bytes.unwrap_or(usize::MAX).min(packets.len())
}

//! MQTT packets in a byte stream, which may itself be split into WebSocket messages.

use crate::client::{ClientError, Result, take};
use base::limits::MESSAGE_BYTES_MAX;
use codec::mqtt::{Frame, Header};
use codec::transport::{self, FrameKind, Framer, Framing, Role, write_client_frame};
use codec::wamp::Serializer;

#[derive(Debug)]
pub struct Input {
    websocket: Option<Framer>,
    /// Bytes that could not be read in place. Those before `at` are done.
    held: Vec<u8>,
    at: usize,
}

impl Input {
    pub fn new(framing: Framing) -> Self {
        let framer = || Framer::new(framing, Role::Client, BINARY, 2 * MESSAGE_BYTES_MAX);
        Self { websocket: framing.is_websocket().then(framer), held: Vec::new(), at: 0 }
    }

    /// The next whole packet. Answers to WebSocket pings go to `out`.
    #[inline]
    pub fn next<'b, 'c: 'b>(
        &'b mut self,
        chunk: &mut &'c mut [u8],
        out: &mut Vec<u8>,
    ) -> Result<Option<Frame<'b>>> {
        if self.websocket.is_none()
            && self.at == self.held.len()
            && let Some(header) = Header::read(chunk, usize::MAX)?
            && header.packet_bytes <= chunk.len()
        {
            let body = &take(chunk, header.packet_bytes)[header.header_bytes..];
            return Ok(Some(Frame { first: header.first, body }));
        }
        loop {
            let rest = &self.held[self.at..];
            let missing = match Header::read(rest, usize::MAX)? {
                Some(header) if header.packet_bytes <= rest.len() => {
                    let body = self.at + header.header_bytes..self.at + header.packet_bytes;
                    self.at = body.end;
                    return Ok(Some(Frame { first: header.first, body: &self.held[body] }));
                }
                Some(header) => header.packet_bytes - rest.len(),
                None => 1,
            };
            if chunk.is_empty() {
                return Ok(None);
            }
            self.hold(missing, chunk, out)?;
        }
    }

    fn hold(&mut self, missing: usize, chunk: &mut &mut [u8], out: &mut Vec<u8>) -> Result {
        self.held.drain(..std::mem::take(&mut self.at));
        let Some(framer) = &mut self.websocket else {
            self.held.extend_from_slice(take(chunk, missing));
            return Ok(());
        };
        match framer.next(chunk)? {
            Some(transport::Frame::Message(bytes)) => self.held.extend_from_slice(bytes),
            Some(transport::Frame::Ping(payload)) => write_frame(FrameKind::Pong, payload, out),
            Some(transport::Frame::Close { code }) => return Err(ClientError::Closed { code }),
            _ => {}
        }
        Ok(())
    }
}

#[derive(Debug)]
pub struct Output {
    /// On a WebSocket, the packet before it is framed.
    unframed: Option<Vec<u8>>,
}

impl Output {
    pub fn new(framing: Framing) -> Self {
        Self { unframed: framing.is_websocket().then(Vec::new) }
    }

    #[inline]
    pub fn packet(&mut self, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(packet) = &mut self.unframed else { return write(out) };
        packet.clear();
        write(packet);
        write_frame(FrameKind::Message, packet, out);
    }
}

fn write_frame(kind: FrameKind, payload: &[u8], out: &mut Vec<u8>) {
    write_client_frame(Framing::WebSocket, BINARY, kind, payload, fastrand::u32(..).to_le_bytes(), out);
}

/// Any serializer whose WebSocket messages are binary.
const BINARY: Serializer = Serializer::MsgPack;

//! Splits a batch that is longer than one message may be, while it arrives. The limit applies to each of its
//! messages, as it does without batches.
//!
//! Invariant: at most one message is buffered, and of one over the limit only the beginning.

use super::batch::{CANCEL, LENGTH_BYTES, RECORD_SEPARATOR};
use super::frame::FrameError;
use crate::wamp::Serializer;
use base::limits::BEGINNING_BYTES_MAX;

#[derive(Debug)]
pub struct LongBatch {
    is_text: bool,
    message_bytes_max: usize,
    /// The open message so far, or the part of its length that has arrived.
    kept: Vec<u8>,
    /// Bytes that the open binary message lacks; `None` until its length is known.
    missing: Option<usize>,
    is_too_large: bool,
}

#[derive(PartialEq, Eq, Debug)]
pub enum BatchPart {
    Message(Vec<u8>),
    /// The beginning of a message over the limit.
    TooLarge(Vec<u8>),
}

impl LongBatch {
    pub fn new(serializer: Serializer, message_bytes_max: usize) -> Self {
        let is_text = serializer.is_text();
        Self { is_text, message_bytes_max, kept: Vec::new(), missing: None, is_too_large: false }
    }

    /// The next message that ends in `piece`, which is advanced past it. `None`: the piece is used up.
    pub fn next(&mut self, piece: &mut &[u8]) -> Option<BatchPart> {
        if self.is_text {
            let end = memchr::memchr2(RECORD_SEPARATOR, CANCEL, piece);
            self.keep(take(piece, end.unwrap_or(usize::MAX)));
            end?;
            take(piece, 1);
        } else {
            let missing = self.missing.or_else(|| self.read_length(piece))?;
            let part = take(piece, missing);
            self.keep(part);
            self.missing = Some(missing - part.len()).filter(|missing| *missing > 0);
            if self.missing.is_some() {
                return None;
            }
        }
        let kept = std::mem::take(&mut self.kept);
        Some(match std::mem::take(&mut self.is_too_large) {
            true => BatchPart::TooLarge(kept),
            false => BatchPart::Message(kept),
        })
    }

    /// Checks the end of the batch.
    ///
    /// # Errors
    /// Its last message is incomplete.
    pub fn finish(self) -> Result<(), FrameError> {
        let is_whole = self.kept.is_empty() && self.missing.is_none();
        if is_whole { Ok(()) } else { Err(FrameError::Protocol("a batch ends inside a message")) }
    }

    pub const fn buffered_bytes(&self) -> usize {
        self.kept.capacity()
    }

    fn read_length(&mut self, piece: &mut &[u8]) -> Option<usize> {
        self.kept.extend_from_slice(take(piece, LENGTH_BYTES - self.kept.len()));
        let length = u32::from_be_bytes(*self.kept.first_chunk()?) as usize;
        self.kept.clear();
        self.is_too_large = length > self.message_bytes_max;
        Some(length)
    }

    fn keep(&mut self, mut part: &[u8]) {
        self.is_too_large |= self.kept.len() + part.len() > self.message_bytes_max;
        if self.is_too_large {
            self.kept.truncate(BEGINNING_BYTES_MAX);
            self.kept.shrink_to(BEGINNING_BYTES_MAX);
            part = &part[..part.len().min(BEGINNING_BYTES_MAX - self.kept.len())];
        }
        self.kept.extend_from_slice(part);
    }
}

/// Splits up to `bytes` off the front of `piece`.
fn take<'p>(piece: &mut &'p [u8], bytes: usize) -> &'p [u8] {
    let (taken, rest) = piece.split_at(bytes.min(piece.len()));
    *piece = rest;
    taken
}

#[cfg(test)]
mod tests {
    use super::super::{Frame, Framer, Framing, Role, batch, websocket};
    use super::*;
    use crate::transport::FrameKind;
    use proptest::prelude::*;

    const LIMIT: usize = 5_000;

    /// A client's message in fragments of this length, with a ping after each.
    fn fragmented(is_text: bool, payload: &[u8], fragment_bytes: usize) -> Vec<u8> {
        let (mut stream, mask) = (Vec::new(), [1, 2, 3, 4]);
        let count = payload.len().div_ceil(fragment_bytes);
        for (index, fragment) in payload.chunks(fragment_bytes).enumerate() {
            let start = stream.len();
            websocket::write_header(FrameKind::Message, is_text, fragment.len(), Some(mask), &mut stream);
            stream[start] &= if index == 0 { 0x7f } else { 0x70 };
            stream[start] |= if index + 1 == count { 0x80 } else { 0 };
            let start = stream.len();
            stream.extend_from_slice(fragment);
            websocket::apply_mask(&mut stream[start..], mask);
            websocket::write_header(FrameKind::Ping, false, 0, Some(mask), &mut stream);
        }
        stream
    }

    proptest! {
        #[test]
        fn each_message_of_a_long_batch_is_whole_or_reported(
            mut lengths in prop::collection::vec(prop_oneof![0usize..50, LIMIT - 2..LIMIT + 3], 0..6),
            fragment_bytes in 100usize..40_000,
            chunk_bytes in prop_oneof![1usize..20, 20usize..60_000],
            is_text: bool,
        ) {
            lengths.insert(lengths.len() / 2, 3 * LIMIT);
            let serializer = if is_text { Serializer::Json } else { Serializer::Cbor };
            let (mut payload, mut expected) = (Vec::new(), Vec::new());
            for length in lengths {
                let message: Vec<u8> = (b'a'..=b'z').cycle().take(length).collect();
                batch::write(Framing::Batched, serializer, &message, &mut payload);
                expected.push(match length > LIMIT {
                    true => BatchPart::TooLarge(message[..BEGINNING_BYTES_MAX].to_vec()),
                    false => BatchPart::Message(message),
                });
            }
            let mut stream = fragmented(is_text, &payload, fragment_bytes).repeat(2);
            let mut framer = Framer::new(Framing::Batched, Role::Server, serializer, LIMIT);
            framer.skip_too_large(true);
            let (mut long, mut found, mut batches) = (LongBatch::new(serializer, LIMIT), Vec::new(), 0);
            for mut chunk in stream.chunks_mut(chunk_bytes) {
                while let Some(frame) = framer.next(&mut chunk).expect("right") {
                    let Frame::TooLarge(mut piece) = frame else { continue };
                    found.extend(std::iter::from_fn(|| long.next(&mut piece)));
                    prop_assert!(long.buffered_bytes() <= 2 * LIMIT);
                    if !framer.is_inside_message() {
                        let ended = std::mem::replace(&mut long, LongBatch::new(serializer, LIMIT));
                        prop_assert_eq!(ended.finish(), Ok(()));
                        prop_assert_eq!(&std::mem::take(&mut found), &expected);
                        batches += 1;
                    }
                }
            }
            prop_assert_eq!(batches, 2);
        }
    }

    #[test]
    fn a_batch_may_not_end_inside_a_message() {
        for (serializer, mut piece) in
            [(Serializer::Json, &b"[1]"[..]), (Serializer::Cbor, &[0, 0]), (Serializer::Cbor, &[0, 0, 0, 1])]
        {
            let mut long = LongBatch::new(serializer, LIMIT);
            assert_eq!(long.next(&mut piece), None);
            assert!(long.finish().is_err());
        }
    }
}

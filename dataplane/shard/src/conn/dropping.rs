//! Finds and drops events in queues of encoded frames, and reports the losses in the next event.

use codec::transport::{Framing, batch, walk_own_frame, write_message};
use codec::wamp::encode::{self, Field};
use codec::wamp::message::decode;
use codec::wamp::{Message, Serializer};
use std::ops::Range;

/// The form in which a connection gets its messages.
pub(crate) type Form = (Framing, Serializer);

/// Events that were dropped from a queue.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Dropped {
    pub events: u64,
    /// Earlier losses that the dropped events would have reported.
    pub untold: u64,
}

/// Key in the details of an event: the number of events lost before it.
pub(crate) const LOSSES: &str = "_dropped";
/// The key starts within this many bytes, after the code and the two ids.
const LOSSES_WITHIN_BYTES: usize = 64;

/// Length of the leading frames that fit into `room`, or of the first frame if none fits and `one` is set.
pub(crate) fn front(framing: Framing, bytes: &[u8], room: usize, one: bool) -> usize {
    if bytes.len() <= room {
        return bytes.len();
    }
    let mut end = 0;
    while let Some((frame_bytes, _)) = walk_own_frame(framing, &bytes[end..])
        && (end + frame_bytes <= room || one && end == 0)
    {
        end += frame_bytes;
    }
    end
}

/// Removes events from a buffer of frames, beginning at `start`, until `excess` bytes are gone.
pub(crate) fn drop_events(
    buffer: &mut Vec<u8>,
    start: usize,
    (framing, serializer): Form,
    excess: &mut usize,
    dropped: &mut Dropped,
) {
    let (mut read, mut write) = (start, start);
    while *excess > 0 {
        let Some((frame_bytes, payload_at)) = walk_own_frame(framing, &buffer[read..]) else { break };
        if is_event(framing, serializer, &buffer[read..read + frame_bytes], payload_at) {
            *excess = excess.saturating_sub(frame_bytes);
            dropped.events += 1;
            dropped.untold +=
                reported_losses(framing, serializer, &buffer[read + payload_at..read + frame_bytes]);
        } else {
            buffer.copy_within(read..read + frame_bytes, write);
            write += frame_bytes;
        }
        read += frame_bytes;
    }
    buffer.copy_within(read.., write);
    buffer.truncate(write + buffer.len() - read);
}

/// The frames without the events that `keep` refuses, by subscription and topic; events of exact
/// subscriptions name no topic. `None`: all stay.
pub(crate) fn without_events(
    (framing, serializer): Form,
    frames: &[u8],
    keep: &mut impl FnMut(u64, Option<&str>) -> bool,
) -> Option<Vec<u8>> {
    let (mut kept, mut at) = (Vec::new(), 0);
    while let Some((frame_bytes, payload_at)) = walk_own_frame(framing, &frames[at..]) {
        let frame = &frames[at..at + frame_bytes];
        at += frame_bytes;
        let is_refused = is_event(framing, serializer, frame, payload_at)
            && match decode(serializer, &frame[payload_at..]) {
                Ok(Message::Event { subscription, details, .. }) => {
                    let topic = details.get("topic");
                    !keep(subscription, topic.as_ref().and_then(|topic| topic.as_str()))
                }
                _ => false,
            };
        if !is_refused {
            kept.extend_from_slice(frame);
        }
    }
    (kept.len() < frames.len()).then_some(kept)
}

/// The range of the first event in a buffer of frames.
pub(crate) fn first_event((framing, serializer): Form, frames: &[u8]) -> Option<Range<usize>> {
    let mut at = 0;
    while let Some((frame_bytes, payload_at)) = walk_own_frame(framing, &frames[at..]) {
        let frame = at..at + frame_bytes;
        if is_event(framing, serializer, &frames[frame.clone()], payload_at) {
            return Some(frame);
        }
        at = frame.end;
    }
    None
}

/// The frame of an event with `losses` added to those it reports. `None`: it would be too long.
pub(crate) fn with_losses(
    (framing, serializer): Form,
    message_max: usize,
    frame: &[u8],
    losses: u64,
) -> Option<Vec<u8>> {
    let (_, payload_at) = walk_own_frame(framing, frame)?;
    let message = batch::split(framing, serializer, &frame[payload_at..]).next()?.ok()?;
    let Ok(Message::Event { subscription, publication, details, payload, .. }) = decode(serializer, message)
    else {
        return None;
    };
    let told = reported_losses(framing, serializer, &frame[payload_at..]);
    let others = details.iter().filter(|(key, _)| *key != *LOSSES);
    let others: Vec<_> = others.map(|(key, value)| (key, value.to_owned())).collect();
    let mut fields = vec![(LOSSES, Field::UInt(losses + told))];
    fields.extend(others.iter().map(|(key, value)| (&**key, Field::Value(value))));
    let (mut message, mut frame) = (Vec::new(), Vec::new());
    encode::event(serializer, &mut message, subscription, publication, &fields, payload);
    (message.len() <= message_max).then(|| {
        write_message(framing, serializer, &message, &mut frame);
        frame
    })
}

/// The number of losses that an EVENT encoded here reports.
fn reported_losses(framing: Framing, serializer: Serializer, payload: &[u8]) -> u64 {
    let head = &payload[..payload.len().min(LOSSES_WITHIN_BYTES)];
    if !head.windows(LOSSES.len()).any(|text| text == LOSSES.as_bytes()) {
        return 0;
    }
    let message = batch::split(framing, serializer, payload).next();
    match message.and_then(Result::ok).map(|message| decode(serializer, message)) {
        Some(Ok(Message::Event { details, .. })) => {
            details.get(LOSSES).and_then(|losses| losses.as_whole()).unwrap_or_default()
        }
        _ => 0,
    }
}

pub(crate) fn is_message(framing: Framing, frame: &[u8]) -> bool {
    match framing {
        Framing::RawSocket => frame[0] & 7 == 0,
        _ => matches!(frame[0] & 0x0f, 1 | 2),
    }
}

/// Recognises an EVENT by the first bytes of a frame that was encoded here.
fn is_event(framing: Framing, serializer: Serializer, frame: &[u8], payload_at: usize) -> bool {
    let message = match framing.is_batched() && !serializer.is_text() {
        true => frame.get(payload_at + 4..).unwrap_or_default(),
        false => &frame[payload_at..],
    };
    is_message(framing, frame)
        && match serializer {
            Serializer::Json => message.starts_with(b"[36,"),
            // An array of four to six elements that begins with 36: fixarray and fixint here, a CBOR array
            // and uint8 after 0x18 below.
            Serializer::MsgPack => {
                message.len() > 1 && (0x94..=0x96).contains(&message[0]) && message[1] == 36
            }
            Serializer::Cbor => {
                message.len() > 2 && (0x84..=0x86).contains(&message[0]) && message[1..3] == [0x18, 36]
            }
        }
}

use crate::conn::compression::Codecs;
use crate::conn::dropping::LOSSES;
use crate::conn::outbound::*;
use codec::transport::deflate::Deflater;
use codec::transport::{Frame, FrameKind, Framer, Role, write_header};
use codec::wamp::{OwnedValue, Payload, Serializer, encode};
use router::env::queue::FULL_BYTES;

fn frame(framing: Framing, serializer: Serializer, message: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    write_message(framing, serializer, message, &mut out);
    out
}

fn event(serializer: Serializer, publication: u64) -> Vec<u8> {
    let mut message = Vec::new();
    encode::event(serializer, &mut message, 7, publication, &[], Payload::default());
    message
}

fn reply(serializer: Serializer, request: u64) -> Vec<u8> {
    let mut message = Vec::new();
    encode::result(serializer, &mut message, request, &[], Payload::default());
    message
}

#[test]
fn dropping_removes_the_oldest_events_and_keeps_replies() {
    for framing in [Framing::RawSocket, Framing::WebSocket, Framing::Batched, Framing::BatchedCan] {
        for serializer in Serializer::ALL {
            let mut pool = Pool::default();
            let mut queue = Outbound::default();
            let mut expected = Vec::new();
            for n in 1..=20 {
                let (event, reply) = (
                    frame(framing, serializer, &event(serializer, n)),
                    frame(framing, serializer, &reply(serializer, n)),
                );
                queue.append(&mut pool, |out| out.extend_from_slice(&event));
                queue.append(&mut pool, |out| out.extend_from_slice(&reply));
                if n > 10 {
                    expected.extend_from_slice(&event);
                }
                expected.extend_from_slice(&reply);
            }
            let dropped = queue.drop_oldest_events((framing, serializer), expected.len());
            assert_eq!((dropped.events, dropped.untold), (10, 0));
            assert_eq!(queue.bytes(), expected.len());
            let sent = queue.take(&mut pool);
            assert_eq!(sent.segments[0].as_slice(), expected);
        }
    }
}

#[test]
fn the_answer_to_a_handshake_is_not_a_frame() {
    for (framing, answer) in
        [(Framing::RawSocket, &[0x7f, 0xf1, 0, 0][..]), (Framing::WebSocket, b"HTTP/1.1 101 \r\n\r\n")]
    {
        let serializer = Serializer::Cbor;
        let mut pool = Pool::default();
        let mut queue = Outbound::default();
        queue.append_unframed(&mut pool, answer);
        for n in 1..=4 {
            let event = frame(framing, serializer, &event(serializer, n));
            queue.append(&mut pool, |out| out.extend_from_slice(&event));
        }
        let last = frame(framing, serializer, &event(serializer, 4));
        let expected = [answer, &last].concat();
        assert_eq!(queue.drop_oldest_events((framing, serializer), expected.len()).events, 3);
        assert_eq!(queue.take(&mut pool).segments[0].as_slice(), expected);
    }
}

#[test]
fn output_of_one_turn_is_sent_as_one_batch() {
    for serializer in Serializer::ALL {
        let framing = Framing::Batched;
        let mut pool = Pool::default();
        let mut queue = Outbound::default();
        queue.append_unframed(&mut pool, b"answer");
        let replies: Vec<Vec<u8>> = (1..=50).map(|n| reply(serializer, n)).collect();
        for (index, reply) in replies.iter().enumerate() {
            let reply = frame(framing, serializer, reply);
            if index == 30 {
                queue.append_shared(&mut Pool::default(), Bytes::from(reply));
            } else {
                queue.append(&mut pool, |out| out.extend_from_slice(&reply));
            }
        }
        let before = queue.bytes();
        let sent = queue.take_rewritten(&mut pool, false, batch::coalesce);
        assert!(queue.is_empty());
        assert!(sent.bytes() < before);
        let mut bytes: Vec<u8> =
            sent.segments.iter().flat_map(|segment| segment.as_slice()).copied().collect();
        assert!(bytes.starts_with(b"answer"));
        let mut chunk = &mut bytes[6..];
        let mut framer = Framer::new(framing, Role::Client, serializer, 1 << 20);
        let (mut frames, mut messages) = (0, Vec::new());
        while let Ok(Some(Frame::Message(bytes))) = framer.next(&mut chunk) {
            frames += 1;
            messages.extend(batch::split(framing, serializer, bytes).map(|m| m.expect("right").to_vec()));
        }
        assert_eq!((frames, messages), (3, replies), "what is shared goes by itself");
    }
}

#[test]
fn shared_frames_keep_their_place_and_can_be_dropped() {
    let (framing, serializer) = (Framing::RawSocket, Serializer::MsgPack);
    let mut pool = Pool::default();
    let mut queue = Outbound::default();
    let small = frame(framing, serializer, &reply(serializer, 1));
    queue.append(&mut pool, |out| out.extend_from_slice(&small));
    queue.append_shared(&mut Pool::default(), Bytes::from_static(&[9; 100]));
    queue.append(&mut pool, |out| out.extend_from_slice(&small));
    assert_eq!(queue.bytes(), 2 * small.len() + 100);
    assert_eq!(queue.drop_oldest_events((framing, serializer), 50).events, 1);
    let sent = queue.take(&mut pool);
    assert_eq!(sent.segments.len(), 2);
    assert!(sent.segments.iter().all(|segment| segment.as_slice() == small));
    assert!(queue.is_empty());
    pool.recycle(sent);
}

#[test]
fn full_buffers_are_not_extended() {
    let (framing, serializer) = (Framing::RawSocket, Serializer::MsgPack);
    let mut pool = Pool::default();
    for _ in 0..2 {
        let mut queue = Outbound::default();
        let mut expected = Vec::new();
        while queue.bytes() < 3 * FULL_BYTES {
            let frame = frame(framing, serializer, &reply(serializer, queue.bytes() as u64 + 1));
            queue.append(&mut pool, |out| out.extend_from_slice(&frame));
            expected.extend_from_slice(&frame);
        }
        let sent = queue.take(&mut pool);
        assert_eq!((sent.segments.len(), sent.bytes()), (3, expected.len()));
        let bytes: Vec<u8> = sent.segments.iter().flat_map(|segment| segment.as_slice()).copied().collect();
        assert_eq!(bytes, expected);
        pool.recycle(sent);
        assert_eq!(pool.buffers.len(), 3, "all are used again");
    }
}

#[test]
fn reframing_drops_frames_of_the_transport() {
    for framing in [Framing::RawSocket, Framing::WebSocket, Framing::Batched, Framing::BatchedCan] {
        for serializer in Serializer::ALL {
            let mut pool = Pool::default();
            let mut queue = Outbound::default();
            queue.append_unframed(&mut pool, b"answer");
            let long = vec![b'x'; 70_000];
            let messages: Vec<Vec<u8>> =
                (1..=3).map(|n| reply(serializer, n)).chain([long, event(serializer, 4)]).collect();
            for (at, message) in messages.iter().enumerate() {
                let framed = frame(framing, serializer, message);
                if at == 1 {
                    queue.append_shared(&mut Pool::default(), framed.into());
                } else {
                    queue.append(&mut pool, |out| {
                        out.extend_from_slice(&framed);
                        write_header(framing, serializer, FrameKind::Ping, 2, out);
                        out.extend_from_slice(b"hi");
                    });
                }
            }
            queue.reframe(&mut pool, (framing, serializer), |_| None);
            let wanted: Vec<u8> =
                messages.iter().flat_map(|message| frame(Framing::RawSocket, serializer, message)).collect();
            assert_eq!(queue.bytes(), wanted.len(), "{framing:?} {serializer:?}");
            let sent = queue.take(&mut pool);
            assert_eq!(sent.segments.iter().flat_map(Segment::as_slice).copied().collect::<Vec<_>>(), wanted);
        }
    }
}

#[test]
fn complete_frames_are_taken_from_the_front() {
    let (framing, serializer) = (Framing::RawSocket, Serializer::MsgPack);
    let frames: Vec<Vec<u8>> = (1..=9).map(|n| frame(framing, serializer, &[n; 100])).collect();
    for bytes_max in [0, 1, 103, 104, 105, 400, 10_000] {
        let mut pool = Pool::default();
        let mut queue = Outbound::default();
        for (at, frame) in frames.iter().enumerate() {
            if at % 4 == 2 {
                queue.append_shared(&mut Pool::default(), frame.clone().into());
            } else {
                queue.append(&mut pool, |out| out.extend_from_slice(frame));
            }
        }
        let mut all = Vec::new();
        while !queue.is_empty() {
            let before = queue.bytes();
            let taken = queue.take_front(&mut pool, framing, bytes_max);
            assert_eq!(taken.len() % 104, 0, "frames are whole");
            assert!(!taken.is_empty() && taken.len() <= bytes_max.max(104), "{bytes_max}: {}", taken.len());
            assert_eq!(queue.bytes(), before - taken.len());
            all.extend(taken);
        }
        assert_eq!(all, frames.concat(), "{bytes_max}");
    }
}

#[test]
fn losses_reported_by_a_dropped_event_are_kept() {
    for framing in [Framing::RawSocket, Framing::WebSocket, Framing::Batched, Framing::BatchedCan] {
        for serializer in Serializer::ALL {
            let mut pool = Pool::default();
            let mut queue = Outbound::default();
            for losses in [7, 0, 70_000] {
                let details = [(LOSSES, encode::Field::UInt(losses))];
                let details = if losses == 0 { &[] } else { &details[..] };
                let mut message = Vec::new();
                encode::event(serializer, &mut message, 1 << 50, 1 << 52, details, Payload::default());
                let frame = frame(framing, serializer, &message);
                queue.append(&mut pool, |out| out.extend_from_slice(&frame));
            }
            let dropped = queue.drop_oldest_events((framing, serializer), 0);
            assert_eq!(dropped, Dropped { events: 3, untold: 70_007 }, "{framing:?} {serializer:?}");
        }
    }
}

#[test]
fn the_first_queued_event_reports_earlier_losses() {
    for framing in [Framing::RawSocket, Framing::WebSocket, Framing::Batched, Framing::BatchedCan] {
        for serializer in Serializer::ALL {
            let mut pool = Pool::default();
            let mut queue = Outbound::default();
            let event = |details: encode::Fields<'_>| {
                let (mut message, args) = (Vec::new(), OwnedValue::list([7]).to_bytes(serializer));
                let payload = Payload { args: Some(&args), kwargs: None };
                encode::event(serializer, &mut message, 7, 1 << 52, details, payload);
                frame(framing, serializer, &message)
            };
            let lost = |losses| (LOSSES, encode::Field::UInt(losses));
            let topic = ("topic", encode::Field::Str("a.b"));
            let reply = frame(framing, serializer, &reply(serializer, 1));
            assert!(!queue.handle_losses((framing, serializer), 1_000, 3));
            queue.append(&mut pool, |out| out.extend_from_slice(&reply));
            assert!(!queue.handle_losses((framing, serializer), 1_000, 3));
            queue.append_shared(&mut Pool::default(), event(&[topic]).into());
            queue.append(&mut pool, |out| out.extend_from_slice(&event(&[])));
            assert!(!queue.handle_losses((framing, serializer), 20, 3), "the client takes nothing longer");
            assert!(queue.handle_losses((framing, serializer), 1_000, 3));
            assert!(queue.handle_losses((framing, serializer), 1_000, 70_000));
            let wanted = [reply, event(&[lost(70_003), topic]), event(&[])].concat();
            assert_eq!(queue.bytes(), wanted.len());
            let sent = queue.take(&mut pool);
            let sent: Vec<u8> = sent.segments.iter().flat_map(Segment::as_slice).copied().collect();
            assert_eq!(sent, wanted, "{framing:?} {serializer:?}");
        }
    }
}

#[test]
fn reframing_decompresses_messages() {
    let (framing, serializer) = (Framing::WebSocket, Serializer::Json);
    let mut pool = Pool::default();
    let mut queue = Outbound::default();
    let mut message = Vec::new();
    let args = OwnedValue::list(["x".repeat(500)]).to_bytes(serializer);
    let payload = Payload { args: Some(&args), kwargs: None };
    encode::event(serializer, &mut message, 7, 8, &[], payload);
    let mut compressed = Vec::new();
    Deflater::new(6, 15).compress_frames(&frame(framing, serializer, &message), false, &mut compressed);
    assert!(compressed.len() < 100);
    queue.append_shared(&mut Pool::default(), compressed.into());
    let mut codecs = Codecs::default();
    queue.reframe(&mut pool, (framing, serializer), |payload| codecs.decompress(payload));
    let sent = queue.take(&mut pool);
    assert_eq!(sent.segments[0].as_slice(), frame(Framing::RawSocket, serializer, &message));
}

#[test]
fn a_long_queue_is_split_between_frames() {
    let mut pool = Pool::default();
    let mut queue = Outbound::default();
    let frame = frame(Framing::RawSocket, Serializer::Json, &[b'x'; 10_000]);
    (0..100).for_each(|_| _ = queue.append(&mut pool, |out| out.extend_from_slice(&frame)));
    let all = queue.bytes();
    let mut rest = queue.split(200_000).expect("there is more");
    assert_eq!((queue.bytes() + rest.bytes(), queue.bytes() % frame.len()), (all, 0));
    assert!((200_000..300_000).contains(&queue.bytes()));
    assert!(rest.split(1 << 20).is_none() && queue.split(queue.bytes()).is_none());
    let sent: usize = [queue.take(&mut pool), rest.take(&mut pool)].iter().map(SendBuf::bytes).sum();
    assert_eq!(sent, all);
}

#[test]
fn a_queue_without_events_drops_nothing() {
    let (framing, serializer) = (Framing::WebSocket, Serializer::Json);
    let mut pool = Pool::default();
    let mut queue = Outbound::default();
    let small = frame(framing, serializer, &reply(serializer, 1));
    queue.append(&mut pool, |out| out.extend_from_slice(&small));
    assert_eq!(queue.drop_oldest_events((framing, serializer), 0), Dropped::default());
    assert_eq!(queue.bytes(), small.len());
}

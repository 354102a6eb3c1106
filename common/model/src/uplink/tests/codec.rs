use crate::security::SecurityChange;
use crate::security::order::{Asker, Order, Reply};
use crate::uplink::codec::{INCOMPLETE_MAX, ORDER_BYTES_MAX, PART_BYTES_MAX, REPLY_BYTES_MAX};
use crate::uplink::*;
use base::ids::{RealmId, ShardId};
use proptest::prelude::*;
use std::collections::VecDeque;

const SHARD: ShardId = ShardId(1);

fn ups(message: ToControl, protocol: u32) -> VecDeque<Up> {
    let mut packets = VecDeque::new();
    message.encode(protocol, &mut packets);
    packets.iter().map(|packet| Up::decode(packet).unwrap()).collect()
}

fn downs(message: ToData) -> VecDeque<Down> {
    let mut frames = VecDeque::new();
    message.encode(&mut frames);
    frames.iter().map(|frame| Down::decode(&frame.encode()).unwrap()).collect()
}

fn read_downs(frames: VecDeque<Down>) -> Vec<ToData> {
    let mut decoder = Decoder::default();
    frames.into_iter().filter_map(|frame| decoder.down(frame).unwrap()).collect()
}

fn requests(requests: Vec<Request>) -> ToControl {
    ToControl::Requests { shard: SHARD, requests }
}

fn answers(answers: Vec<Answer>) -> ToData {
    ToData::Answers { shard: SHARD, answers }
}

fn order(bytes: usize) -> Box<Order> {
    let (args, kwargs) = ("x".repeat(bytes), String::new());
    Box::new(Order { asker: Asker::default(), procedure: "p".into(), args, kwargs })
}

fn error(text: &str, details: Option<&str>) -> Answer {
    let message = ErrorMessage { text: text.into(), details: details.map(Into::into) };
    Answer::Error { id: 7, uri: "u".into(), message }
}

/// Takes the frames of several messages in turns that `picks` chooses, keeping the order of each message.
fn interleave<T>(mut queues: Vec<VecDeque<T>>, picks: &[prop::sample::Index]) -> Vec<T> {
    let count = queues.len();
    let mut frames: Vec<_> = picks.iter().filter_map(|pick| queues[pick.index(count)].pop_front()).collect();
    frames.extend(queues.into_iter().flatten());
    frames
}

fn length() -> impl Strategy<Value = usize> {
    prop_oneof![0..9_usize, PART_BYTES_MAX - 120..=PART_BYTES_MAX, 0..4 * PART_BYTES_MAX]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn long_messages_come_back_whole_when_their_parts_alternate(
        bytes in length(),
        picks in prop::collection::vec(any::<prop::sample::Index>(), 0..30),
    ) {
        let (text, reply) = (|| "x".repeat(bytes), Reply::Done { result: "y".repeat(bytes) });
        let order = order(bytes);
        let to_data = ToData::Order { id: 1, order: order.clone() };
        let up = [
            requests(vec![Request::Order { id: 1, order: order.clone() }]),
            requests(vec![Request::Order { id: 2, order: order.clone() }]),
            ToControl::Requests { shard: ShardId(0), requests: vec![Request::Order { id: 1, order }] },
            requests(vec![Request::Begin, Request::Ended { realm: text(), session: 3 }]),
            ToControl::Reply { id: 1, reply: reply.clone() },
        ];
        let mut decoder = Decoder::default();
        let frames = interleave(up.iter().map(|it| ups(it.clone(), 8)).collect(), &picks);
        let read: Vec<_> = frames.into_iter().filter_map(|frame| decoder.up(frame).unwrap()).collect();
        prop_assert!(read.len() == up.len() && up.iter().all(|it| read.contains(it)));
        let down = [
            answers(vec![Answer::Order { id: 1, reply }]),
            answers(vec![Answer::Result { id: 1, json: text() }]),
            answers(vec![Answer::Stored { ids: vec![1, 2], refusal: None }]),
            to_data,
            ToData::Security(SecurityChange::RealmGone { realm: text() }),
        ];
        let read = read_downs(interleave(down.iter().cloned().map(downs).collect(), &picks).into());
        prop_assert!(read.len() == down.len() && down.iter().all(|it| read.contains(it)));
    }

    #[test]
    fn random_parts_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..40), more: bool) {
        let mut decoder = Decoder::default();
        let _ = decoder.up(Up::Batch { shard: SHARD, bytes: bytes.clone(), more });
        let _ = decoder.down(Down::Batch { shard: SHARD, bytes, more: false });
    }
}

#[test]
fn batches_have_the_form_of_release_0_1_0() {
    let (realm, text) = (|| "r".to_owned(), str::to_owned);
    let sent = requests(vec![
        Request::Alive { realm: realm(), session: 1 },
        Request::Begin,
        Request::Call {
            id: 2,
            realm: realm(),
            session: None,
            procedure: text("p"),
            args: text("a"),
            kwargs: text("k"),
        },
        Request::Cancel { id: 3 },
        Request::Ended { realm: realm(), session: 4 },
        Request::Ping { id: 5 },
    ]);
    let bytes = b"\x96\x81\xa5Alive\x92\xa1r\x01\xa5Begin\x81\xa4Call\x96\x02\xa1r\xc0\xa1p\xa1a\xa1k\
                  \x81\xa6Cancel\x91\x03\x81\xa5Ended\x92\xa1r\x04\x81\xa4Ping\x91\x05";
    assert_eq!(ups(sent, 8), [Up::Batch { shard: SHARD, bytes: bytes.into(), more: false }]);
    let sent = answers(vec![
        Answer::Progress { id: 1, json: text("j") },
        Answer::Result { id: 2, json: text("j") },
        error("t", Some("{}")),
        Answer::Event { session: 3, topic: text("t"), json: text("j") },
    ]);
    let bytes = b"\x94\x81\xa8Progress\x92\x01\xa1j\x81\xa6Result\x92\x02\xa1j\
                  \x81\xa5Error\x93\x07\xa1u\xa4t\0{}\x81\xa5Event\x93\x03\xa1t\xa1j";
    assert_eq!(downs(sent), [Down::Batch { shard: SHARD, bytes: bytes.into(), more: false }]);
}

#[test]
fn the_text_of_an_error_cannot_pose_as_its_details() {
    for (text, details, read) in
        [("a", None, "a"), ("a\0{}", None, "a {}"), ("a\0b", Some(r#"{"k":1}"#), "a b")]
    {
        assert_eq!(
            read_downs(downs(answers(vec![error(text, details)]))),
            [answers(vec![error(read, details)])]
        );
    }
}

#[test]
fn a_store_uses_only_frames_that_the_control_plane_knows() {
    let topic = RetainedTopic { realm: RealmId(1), topic: "t".into(), age_ms: 0, bytes: vec![1] };
    let store =
        |id, published_ms| Request::Store { id, topic: Box::new(topic.clone()), published_ms, ttl_ms: 9 };
    for (protocol, id, published_ms) in [(8, 0, None), (8, 7, None), (9, 0, Some(5)), (9, 7, Some(5))] {
        let [frame] = &Vec::from(ups(requests(vec![store(id, Some(5))]), protocol))[..] else {
            panic!("one frame")
        };
        assert_eq!(matches!(frame, Up::StoreAt { .. }), protocol == 9);
        assert_eq!(matches!(frame, Up::Retain { .. }), (protocol, id) == (8, 0));
        let Ok(Some(ToControl::Requests { requests, .. })) = Decoder::default().up(frame.clone()) else {
            panic!("no request")
        };
        assert_eq!(requests, [store(id, published_ms)]);
    }
}

#[test]
fn many_answers_share_frames_and_keep_their_order() {
    let all: Vec<_> = (0..1_000).map(|id| Answer::Result { id, json: "1".into() }).collect();
    let frames = downs(answers(all.clone()));
    assert_eq!(frames.len(), 4);
    let batch = |message| if let ToData::Answers { answers, .. } = message { answers } else { vec![] };
    assert_eq!(read_downs(frames).into_iter().flat_map(batch).collect::<Vec<_>>(), all);
}

#[test]
fn a_reply_that_is_too_long_becomes_an_error() {
    let reply = Reply::Done { result: "x".repeat(REPLY_BYTES_MAX) };
    let failed =
        Reply::failed(base::uri::wamp::PAYLOAD_SIZE_EXCEEDED, "the answer is too long; ask for less");
    let read = read_downs(downs(answers(vec![Answer::Order { id: 1, reply }])));
    assert_eq!(read, [answers(vec![Answer::Order { id: 1, reply: failed }])]);
}

#[test]
fn malformed_messages_and_those_out_of_bounds_are_errors() {
    let part = |id, bytes: Vec<u8>, more| Up::Order { shard: SHARD, id, bytes, more };
    assert!(Decoder::default().up(part(1, vec![0xff; 9], false)).unwrap_err().0.contains("malformed"));
    let mut decoder = Decoder::default();
    let long = ups(requests(vec![Request::Order { id: 1, order: order(ORDER_BYTES_MAX) }]), 9);
    assert!(long.into_iter().find_map(|frame| decoder.up(frame).err()).unwrap().0.contains("longer"));
    let mut decoder = Decoder::default();
    for id in 0..INCOMPLETE_MAX as u64 {
        assert_eq!(decoder.up(part(id, vec![0], true)), Ok(None));
    }
    assert_eq!(decoder.up(part(0, vec![0], true)), Ok(None), "one that has begun may go on");
    assert!(decoder.up(part(u64::MAX, vec![0], true)).unwrap_err().0.contains("incomplete"));
}

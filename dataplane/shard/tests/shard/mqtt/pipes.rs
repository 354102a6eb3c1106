//! The pipes that carry the messages of lasting sessions between shards and control planes.

use base::pipe::{PACKET_BYTES_MAX, Pipe, WINDOW_PACKETS};
use std::collections::VecDeque;

#[test]
fn messages_arrive_whole_and_in_order_and_few_packets_are_under_way() {
    for seed in 0..8 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut ends: [(Pipe, VecDeque<Vec<u8>>, VecDeque<String>); 2] = Default::default();
        ends[0].0 = Pipe::new(seed % 2 == 0);
        for step in 0..4_000 {
            ends.swap(0, rng.usize(..2));
            let [(sender, wire, expected), (receiver, ..)] = &mut ends;
            if step < 200 {
                let message = step.to_string().repeat(rng.usize(..1 << (step % 19)));
                sender.send(&message);
                expected.push_back(message);
            }
            wire.extend(std::iter::from_fn(|| sender.next_packet()));
            assert!(wire.len() <= usize::from(WINDOW_PACKETS) + 4, "seed {seed}");
            if rng.bool()
                && let Some(packet) = wire.pop_front()
            {
                receiver.receive(&packet).unwrap();
                while let Some(message) = receiver.next_message().unwrap() {
                    assert!(Some(message) == expected.pop_front(), "seed {seed}");
                }
            }
        }
        assert!(ends.iter().all(|(_, wire, expected)| wire.is_empty() && expected.is_empty()), "seed {seed}");
    }
}

#[test]
fn an_end_answers_in_messagepack_until_it_gets_a_compact_message() {
    let (mut compact, mut other) = (Pipe::new(true), Pipe::default());
    other.send(&"a");
    assert_eq!(other.next_packet().unwrap(), [0, 2, 0, 0, 0, 0xa1, b'a']);
    compact.send(&"b");
    other.receive(&compact.next_packet().unwrap()).unwrap();
    assert_eq!(other.next_message::<String>().unwrap().unwrap(), "b");
    other.send(&"a");
    assert!(other.next_packet().unwrap().ends_with(&[2, 0, 0, 0x80, 1, b'a']));
}

#[test]
fn an_end_that_breaks_the_rules_is_refused() {
    for packet in [
        &[][..],
        &[1],
        &[0; PACKET_BYTES_MAX + 2],
        &[0, 255, 255, 255, 255],
        &[0, 1, 0, 0, 0, 0xc1],
        &[0, 1, 0, 0, 0x80, 9],
    ] {
        let mut pipe = Pipe::default();
        assert!(pipe.receive(packet).and_then(|()| pipe.next_message::<String>()).is_err());
    }
    let mut pipe = Pipe::default();
    assert_eq!((0..u8::MAX).find(|_| pipe.receive(&[0, 0]).is_err()), Some(WINDOW_PACKETS));
}

//! Tests of the retained events between data plane and store.

use super::*;
use base::limits::{LINK_FRAME_BYTES_MAX, RETAINED_BYTES_MAX};

const ME: NodeId = NodeId([1; 16]);

fn topic(name: &str, bytes: usize) -> Retain {
    let topic = RetainedTopic { realm: RealmId(7), topic: name.into(), age_ms: 0, bytes: vec![1; bytes] };
    Retain { topic, published_ms: None, ttl_ms: 0, waiter: None }
}

fn asked(number: u64, name: &str) -> Retain {
    Retain { waiter: Some((ShardId(1), number)), ..topic(name, 3) }
}

/// The next frame with results of puts.
fn answers(retained: &mut Retained) -> Vec<(Vec<u64>, Option<String>)> {
    let frames = std::iter::from_fn(|| retained.answer_frame());
    let answer = |frame| match frame {
        Down::Stored { shard: ShardId(1), numbers, refusal } => (numbers, refusal),
        other => panic!("{other:?}"),
    };
    frames.map(answer).collect()
}

fn told(retained: &mut Retained, wall_ms: u64) -> Vec<(String, u64, usize)> {
    let mut all = Vec::new();
    while let Some(frame) = retained.frame(wall_ms) {
        assert!(frame.encode().len() <= LINK_FRAME_BYTES_MAX);
        let Down::Retained { topics } = frame else { panic!("{frame:?}") };
        all.extend(topics.into_iter().map(|topic| (topic.topic, topic.age_ms, topic.bytes.len())));
    }
    all.sort();
    all
}

/// Puts go to the store and come back.
fn store(retained: &mut Retained) -> usize {
    let mut puts = 0;
    while let Some(put) = retained.take_put() {
        puts += 1;
        retained.began(Token(puts), put);
        let put = retained.ended(Token(puts)).unwrap();
        retained.stored(&put.name, put.bytes.as_deref(), 0).unwrap();
        retained.flushed(put);
    }
    puts as usize
}

#[test]
fn what_is_put_is_stored_once_and_told() {
    let mut retained = Retained::new(ME);
    retained.put(topic("a", 3), 1_000);
    retained.put(topic("a", 4), 1_001);
    retained.put(topic("b", 5), 1_001);
    assert_eq!(store(&mut retained), 2, "puts of a topic that wait are one");
    assert_eq!(told(&mut retained, 1_500), [("a".into(), 499, 4), ("b".into(), 499, 5)]);
    assert_eq!(retained.unsent(), 0);
    retained.resend_all();
    assert_eq!(told(&mut retained, 1_500).len(), 2);
    retained.delete_realm(RealmId(8));
    assert_eq!(store(&mut retained), 0);
    retained.delete_realm(RealmId(7));
    assert_eq!(store(&mut retained), 2);
    assert_eq!(told(&mut retained, 1_500), [("a".into(), 0, 0), ("b".into(), 0, 0)]);
    assert!(retained.is_empty());
}

#[test]
fn what_is_over_is_deleted_by_its_node_first() {
    let (mut here, mut there) = (Retained::new(ME), Retained::new(NodeId([2; 16])));
    here.put(Retain { ttl_ms: 5_000, ..topic("a", 3) }, 100_000);
    let Put { name, bytes, .. } = here.take_put().unwrap();
    for side in [&mut here, &mut there] {
        side.stored(&name, bytes.as_deref(), 0).unwrap();
        side.sweep(104_000);
        assert!(side.take_put().is_none());
        side.sweep(114_001);
    }
    assert_eq!(told(&mut there, 114_001), [("a".into(), 0, 0)], "it is told no more");
    let deleted = |side: &mut Retained| side.take_put().map(|put| (put.name, put.bytes));
    assert_eq!(deleted(&mut here), Some((name.clone(), None)));
    assert_eq!(deleted(&mut there), None);
    there.sweep(105_000 + OTHER_NODES_GRACE_MS);
    assert_eq!(deleted(&mut there), Some((name, None)));
}

#[test]
fn what_is_put_in_place_of_what_is_over_is_not_deleted() {
    let mut retained = Retained::new(ME);
    retained.put(Retain { ttl_ms: 5_000, ..topic("a", 3) }, 100_000);
    store(&mut retained);
    // The next event is on its way to the store.
    retained.put(topic("a", 4), 120_000);
    let next = retained.take_put().unwrap();
    retained.began(Token(9), next);
    retained.sweep(120_000);
    assert_eq!(retained.take_put(), None);
    let next = retained.ended(Token(9)).unwrap();
    // Another node's has come since the deletion was decided, and after the store refused it.
    retained.sweep(140_000);
    let deletion = retained.take_put().unwrap();
    retained.stored(&next.name, next.bytes.as_deref(), 0).unwrap();
    retained.retry(deletion, "full");
    assert_eq!((retained.take_put(), retained.len()), (None, 1));
}

#[test]
fn many_and_long_ones_are_told_in_frames_that_fit() {
    let mut retained = Retained::new(ME);
    for number in 0..300 {
        retained.put(
            topic(&format!("topic{number}"), if number % 50 == 0 { RETAINED_BYTES_MAX } else { 900 }),
            1,
        );
    }
    assert_eq!(store(&mut retained), 300);
    assert_eq!(told(&mut retained, 2).len(), 300);
    retained.reset();
    assert_eq!(told(&mut retained, 2).len(), 300);
}

#[test]
fn at_most_so_many_puts_are_under_way() {
    let mut retained = Retained::new(ME);
    for number in 0..PUTS_MAX + 9 {
        retained.put(topic(&number.to_string(), 1), 1);
    }
    for token in 0..PUTS_MAX as u64 {
        let put = retained.take_put().unwrap();
        retained.began(Token(token), put);
    }
    assert!(retained.take_put().is_none());
    assert!(retained.ended(Token(3)).is_some() && retained.ended(Token(3)).is_none());
    assert!(retained.take_put().is_some());
}

#[test]
fn what_the_store_refused_waits_again_unless_something_later_has_come() {
    let mut retained = Retained::new(ME);
    retained.put(topic("a", 3), 1_000);
    let first = retained.take_put().unwrap();
    retained.retry(first, "full");
    let first = retained.take_put().unwrap();
    retained.put(topic("a", 4), 1_001);
    retained.retry(first.clone(), "full");
    let second = retained.take_put().unwrap();
    assert_ne!(second, first, "what was put later is what counts");
    retained.began(Token(1), second);
    retained.retry(first.clone(), "full");
    assert_eq!(retained.take_put(), None, "the later one is on its way");
    let second = retained.ended(Token(1)).unwrap();
    retained.stored(&second.name, second.bytes.as_deref(), 0).unwrap();
    assert_eq!(told(&mut retained, 1_001), [("a".into(), 0, 4)]);
    retained.retry(first, "full");
    assert_eq!(retained.take_put(), None);
    assert_eq!(told(&mut retained, 1_001), [("a".into(), 0, 4)], "in place of what was put here");
}

#[test]
fn who_asked_is_answered_once_the_last_put_of_the_topic_is_flushed() {
    let mut retained = Retained::new(ME);
    retained.put(asked(1, "a"), 1);
    retained.put(topic("a", 4), 1);
    retained.put(asked(2, "a"), 1);
    let put = retained.take_put().unwrap();
    assert_eq!((retained.take_put(), answers(&mut retained)), (None, vec![]));
    retained.flushed(put);
    assert_eq!(answers(&mut retained), [(vec![2, 1], None)]);
    retained.put(asked(3, "a"), 1);
    let put = retained.take_put().unwrap();
    retained.retry(put, "full");
    assert_eq!(answers(&mut retained), [(vec![3], Some("full".into()))]);
    retained.put(asked(4, "a"), 1);
    retained.forget_waiters();
    assert_eq!((store(&mut retained), answers(&mut retained)), (1, vec![]));
}

#[test]
fn answers_fit_their_frames() {
    let mut retained = Retained::new(ME);
    let numbers = 0..2 * STORED_FRAME_MAX as u64 + 5;
    numbers.clone().for_each(|number| retained.put(asked(number, "a"), 1));
    store(&mut retained);
    let mut told = 0;
    while let Some(frame) = retained.answer_frame() {
        assert!(frame.encode().len() <= LINK_FRAME_BYTES_MAX);
        let Down::Stored { numbers, .. } = frame else { panic!("{frame:?}") };
        told += numbers.len() as u64;
    }
    assert_eq!(told, numbers.end);
}

#[test]
fn a_topic_that_is_put_all_the_time_keeps_no_other_waiting() {
    let mut retained = Retained::new(ME);
    let names = ["a", "b", "c", "d"].map(|name| key(RealmId(7), name));
    ["a", "b", "c", "d"].iter().for_each(|name| retained.put(topic(name, 1), 1));
    let mut taken = std::collections::BTreeSet::new();
    for _ in 0..names.len() {
        let put = retained.take_put().unwrap();
        let busy = names.iter().position(|name| *name == put.name).unwrap();
        taken.insert(put.name);
        retained.put(topic(["a", "b", "c", "d"][busy], 1), 1);
    }
    assert_eq!(taken.len(), names.len());
}

#[test]
fn what_is_never_stored_is_taken_back_from_the_data_plane() {
    let mut retained = Retained::new(ME);
    retained.put(topic("a", 3), 1_000);
    let put = retained.take_put().unwrap();
    retained.give_up(put.clone(), "too large");
    assert_eq!(told(&mut retained, 1_000), [("a".into(), 0, 0)]);
    retained.stored(&put.name, put.bytes.as_deref(), 0).unwrap();
    assert_eq!(told(&mut retained, 1_000).len(), 1);
    retained.give_up(put, "too large");
    assert_eq!(told(&mut retained, 1_000), [("a".into(), 0, 3)]);
}

/// Another node's value of the topic `a` arrives.
fn arrive(retained: &mut Retained, put_ms: u64, wall_ms: u64) {
    let (realm, node) = (RealmId(7), NodeId([2; 16]));
    let held = RetainedObject { realm, topic: "a".into(), node, put_ms, expires_ms: 0, events: vec![1; 9] };
    retained.stored(&key(realm, "a"), Some(&held.encode()), wall_ms).unwrap();
}

#[test]
fn a_publication_follows_only_what_was_here_before_it() {
    for (published_ms, put_ms) in [(1_001, 5_001), (999, 999)] {
        let mut retained = Retained::new(ME);
        arrive(&mut retained, 5_000, 1_000);
        retained.put(Retain { published_ms: Some(published_ms), ..topic("a", 3) }, 1_002);
        assert_eq!(retained.take_put().unwrap().held().unwrap().put_ms, put_ms);
    }
}

#[test]
fn an_earlier_value_of_another_node_does_not_replace_a_queued_one() {
    let mut retained = Retained::new(ME);
    retained.put(topic("a", 3), 1_000);
    arrive(&mut retained, 999, 1_001);
    assert_eq!(told(&mut retained, 1_001), []);
    arrive(&mut retained, 1_001, 1_002);
    assert_eq!(told(&mut retained, 1_002), [("a".into(), 1, 9)]);
}

#[test]
fn puts_without_a_waiter_share_one_write_an_interval() {
    let (mut retained, start, interval) = (Retained::new(ME), Instant::now(), Duration::from_secs(5));
    retained.set_flush_interval(interval);
    let mut step = |retain, now, may_hold| {
        retained.put(retain, 1);
        (retained.hold_puts(now, may_hold), store(&mut retained))
    };
    let end = start + interval;
    assert_eq!(step(topic("a", 1), start, true), (None, 1));
    assert_eq!(step(topic("a", 2), start, true), (Some(end), 0));
    assert_eq!(step(topic("b", 1), start, true), (Some(end), 0));
    assert_eq!(step(topic("a", 3), end, true), (None, 2));
    assert_eq!(step(topic("a", 4), end, true), (Some(end + interval), 0));
    assert_eq!(step(asked(1, "b"), end, true), (None, 2));
    assert_eq!(step(topic("a", 5), end, false), (None, 1));
}

#[test]
fn bytes_that_are_malformed_are_refused() {
    let held = RetainedObject {
        realm: RealmId(1),
        topic: "a.b".into(),
        node: ME,
        put_ms: 2,
        expires_ms: 3,
        events: vec![4; 5],
    };
    let bytes = held.encode();
    assert_eq!(RetainedObject::decode(&bytes).unwrap(), held);
    for cut in 0..bytes.len() - 5 {
        assert!(RetainedObject::decode(&bytes[..cut]).is_err());
    }
    assert!(RetainedObject::decode(&[9; 60]).is_err());
}

use crate::security::order::Order;
use crate::uplink::{Channel, Class, Failure, Pending, Request, UplinkId};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const DAY: Duration = Duration::from_secs(86_400);

#[expect(clippy::disallowed_methods, reason = "any instant will do")]
fn start() -> Instant {
    Instant::now()
}

fn linked() -> Channel<&'static str> {
    let mut channel = Channel::default();
    assert_eq!(channel.set_link(Some(UplinkId(1))).count(), 0);
    channel
}

fn ping(id: u64) -> Request {
    Request::Ping { id }
}

fn call(bytes: usize) -> impl FnOnce(u64) -> Request {
    let (realm, procedure, kwargs) = Default::default();
    move |id| Request::Call { id, realm, session: None, procedure, args: "x".repeat(bytes), kwargs }
}

fn waiters<W>(ended: impl IntoIterator<Item = Pending<W>>) -> Vec<W> {
    ended.into_iter().map(|request| request.waiter).collect()
}

#[test]
fn orders_overtake_other_requests() {
    let (mut channel, now) = (linked(), start());
    let order = |id| {
        let (asker, procedure, args, kwargs) = Default::default();
        Request::Order { id, order: Box::new(Order { asker, procedure, args, kwargs }) }
    };
    let first = channel.request(now, Class::Internal, "a", ping);
    let second = channel.request(now, Class::Admin, "b", order);
    assert_eq!((channel.take_order(), channel.take_order()), (Some(order(second)), None));
    assert_eq!(channel.take_batch(), Some(vec![ping(first)]));
}

#[test]
fn repeated_and_unknown_answers_find_nothing() {
    let mut channel = linked();
    let id = channel.request(start(), Class::Admin, "a", ping);
    assert_eq!(channel.take_batch(), Some(vec![ping(id)]));
    assert!([0, id + 1, u64::MAX].into_iter().all(|unknown| channel.close(unknown).is_none()));
    assert_eq!(waiters(channel.close(id)), ["a"]);
    assert!(channel.close(id).is_none() && channel.deadline().is_none() && channel.take_batch().is_none());
}

#[test]
fn each_class_has_its_own_bounds() {
    let (mut channel, now) = (linked(), start());
    let mut last = 0;
    for count in 0..Class::Admin.requests_max() {
        assert!(channel.has_room(Class::Admin, 1));
        assert_eq!(channel.has_room(Class::Admin, 2), count < Class::Admin.requests_max() / 2);
        last = channel.request(now, Class::Admin, "a", ping);
    }
    assert!(!channel.has_room(Class::Admin, 1) && channel.has_room(Class::Coordination, 2));
    channel.close(last);
    assert!(channel.has_room(Class::Admin, 1));
    let large = [(); 2].map(|()| channel.request(now, Class::Coordination, "c", call(16 << 20)));
    assert!(!channel.has_room(Class::Coordination, 1), "bytes count too");
    channel.close(large[0]);
    assert!(channel.has_room(Class::Coordination, 1) && !channel.has_room(Class::Coordination, 2));
}

#[test]
fn only_classes_with_a_time_limit_expire() {
    let (mut channel, now) = (linked(), start());
    let id = channel.request(now, Class::Admin, "admin", ping);
    channel.request(now, Class::Coordination, "lock", ping);
    let deadline = channel.deadline().unwrap();
    assert_eq!(deadline, now + Duration::from_secs(65));
    assert!(channel.expire(deadline - Duration::from_millis(1)).0.is_empty());
    let (expired, failure) = channel.expire(deadline);
    assert_eq!((waiters(expired), failure), (vec!["admin"], Failure::TimedOut));
    assert!(channel.close(id).is_none(), "the answer is late");
    assert!(channel.expire(now + DAY).0.is_empty());
}

#[test]
fn a_cancelled_request_counts_until_its_answer() {
    let mut channel = linked();
    let id = channel.request(start(), Class::Coordination, "a", ping);
    assert_eq!(channel.waiter(id), Some(&"a"));
    [id, id, id + 4].into_iter().for_each(|id| channel.cancel(id));
    assert_eq!(channel.take_batch(), Some(vec![ping(id), Request::Cancel { id }]));
    assert_eq!((channel.waiter(id), channel.pending(Class::Coordination).len()), (None, 1));
    assert!(channel.close(id).unwrap().is_cancelled);
}

#[test]
fn a_lost_link_fails_everything_and_the_next_carries_nothing_of_it() {
    let (mut channel, now) = (linked(), start());
    let old = channel.request(now, Class::Admin, "sent", ping);
    channel.take_batch();
    channel.request(now, Class::Internal, "queued", ping);
    assert_eq!(waiters(channel.set_link(None)), ["sent", "queued"]);
    channel.request(now, Class::Internal, "without a link", ping);
    let (expired, failure) = channel.expire(now);
    assert_eq!((waiters(expired), failure), (vec!["without a link"], Failure::LinkLost));
    channel.request(now, Class::Admin, "just before", ping);
    assert_eq!(waiters(channel.set_link(Some(UplinkId(2)))), ["just before"]);
    let new = channel.request(now, Class::Admin, "new", ping);
    assert!(channel.close(old).is_none());
    assert_eq!(channel.take_batch(), Some(vec![ping(new)]));
}

#[test]
fn small_requests_share_a_batch_and_a_long_one_ends_it() {
    let (mut channel, now) = (linked(), start());
    for bytes in [10, 10, 100_000, 100_000, 10] {
        channel.request(now, Class::Coordination, "a", call(bytes));
    }
    let lengths: Vec<_> = std::iter::from_fn(|| channel.take_batch()).map(|batch| batch.len()).collect();
    assert_eq!(lengths, [3, 1, 1]);
}

proptest! {
    #[test]
    fn every_request_ends_once_and_travels_only_on_its_own_link(
        steps in prop::collection::vec((0..8_u8, any::<prop::sample::Index>()), 0..200),
    ) {
        let (mut channel, mut now) = (Channel::<()>::default(), start());
        let (mut ids, mut ended, mut of_link) = (vec![0], vec![0], BTreeSet::new());
        let classes = [Class::Admin, Class::Coordination, Class::Meta, Class::Internal];
        for (number, (step, index)) in (0..).zip(steps) {
            match step {
                0..=2 => {
                    let id = channel.request(now, *index.get(&classes), (), ping);
                    prop_assert!(!ids.contains(&id));
                    ids.push(id);
                    of_link.extend(channel.link().map(|_| id));
                }
                3 => ended.extend(channel.close(*index.get(&ids)).map(|it| it.id)),
                4 => channel.cancel(*index.get(&ids)),
                5 => {
                    now += Duration::from_secs(20);
                    ended.extend(channel.expire(now).0.iter().map(|it| it.id));
                    prop_assert!(channel.deadline().is_none_or(|at| at > now));
                }
                6 => {
                    let link = *index.get(&[None, Some(UplinkId(number))]);
                    ended.extend(channel.set_link(link).map(|it| it.id));
                    of_link.clear();
                }
                _ => for request in channel.take_batch().unwrap_or_default() {
                    let (Request::Ping { id } | Request::Cancel { id }) = request else { unreachable!() };
                    prop_assert!(of_link.contains(&id));
                },
            }
        }
        ended.extend(channel.set_link(None).map(|it| it.id));
        ended.sort_unstable();
        prop_assert_eq!(ended, ids);
    }
}

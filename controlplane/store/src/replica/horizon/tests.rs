//! The collection horizon by itself.

use super::*;
use proptest::prelude::*;

const A: NodeId = NodeId([1; 16]);
const B: NodeId = NodeId([2; 16]);
const C: NodeId = NodeId([3; 16]);
const MINUTE_MS: u64 = 60_000;
/// Now.
const T: u64 = 1_000 * 24 * MINUTE_MS;

fn pace() -> Pace {
    Pace { grace_ms: 10 * MINUTE_MS, allowance_ms: MINUTE_MS, quantum_ms: MINUTE_MS }
}

fn of(own: NodeId, others: &[NodeId]) -> Horizon {
    let mut horizon = Horizon::new(own, pace(), None).unwrap();
    (horizon.kept.fresh, horizon.kept.unseen, horizon.dirty) = (false, [Hlc::default(); SHARDS], true);
    others.iter().for_each(|node| horizon.met(*node, Hlc::at(1)));
    horizon
}

impl Horizon {
    fn heard(&mut self, peer: NodeId, announcement: &Announcement, now: Hlc) {
        assert_eq!(self.receive(peer, &Received::decode(&announcement.full()).unwrap(), now), []);
    }

    fn take(&mut self, peer: NodeId, bytes: &[u8]) -> Vec<(NodeId, Vec<u8>)> {
        self.receive(peer, &Received::decode(bytes).unwrap(), Hlc::at(T))
    }
}

fn many(count: usize) -> Vec<NodeId> {
    (0..count as u128).map(|number| NodeId((number + 1).to_be_bytes())).collect()
}

fn marked(minutes: u64) -> Announcement {
    let marks = [Hlc::at(minutes * MINUTE_MS); SHARDS];
    let (members, forgotten) = (BTreeMap::new(), BTreeMap::new());
    Announcement { marks, horizons: [Hlc::default(); SHARDS], members, forgotten }
}

/// Synced with both others up to a minute.
fn synced(horizon: &mut Horizon, minutes: u64) {
    for shard in 0..SHARDS {
        [B, C].iter().for_each(|peer| horizon.synced(*peer, shard, Hlc::at(minutes * MINUTE_MS), Hlc(0)));
    }
    horizon.tick(Hlc::default(), T);
}

#[test]
fn the_horizon_is_the_least_of_all_marks_less_the_allowance() {
    let mut horizon = of(A, &[B, C]);
    synced(&mut horizon, 500);
    horizon.heard(B, &marked(300), Hlc::at(T));
    assert_eq!(horizon.safe(), [Hlc::default(); SHARDS], "not a word of C");
    horizon.heard(C, &marked(400), Hlc::at(T));
    assert_eq!(horizon.safe(), [Hlc::at(299 * MINUTE_MS); SHARDS]);
    assert_eq!(horizon.expired(200 * MINUTE_MS), Hlc::at(190 * MINUTE_MS), "the grace");
}

#[test]
fn it_stands_still_for_a_while_after_a_member_was_forgotten() {
    let mut horizon = of(A, &[B, C]);
    synced(&mut horizon, 500);
    horizon.heard(B, &marked(480), Hlc::at(T));
    assert!(horizon.forget(C, Hlc::at(480 * MINUTE_MS)) && !horizon.forget(C, Hlc::at(480 * MINUTE_MS)));
    assert_eq!(horizon.safe()[0], Hlc::default(), "B is not past it");
    horizon.heard(B, &marked(481), Hlc::at(T));
    assert_eq!(horizon.safe()[0], Hlc::at(480 * MINUTE_MS));
}

#[test]
fn who_was_away_is_told_whom_the_others_have_forgotten() {
    let (mut away, mut other) = (of(A, &[B, C]), of(B, &[A, C]));
    other.forget(C, Hlc::at(T));
    other.stored();
    away.heard(B, &other.stored, Hlc::at(T));
    assert!(away.is_member(B) && !away.is_member(C));
    away.met(C, Hlc::at(T + 1));
    away.heard(B, &other.stored, Hlc::at(T + 2));
    assert!(away.is_member(C), "it has come back since");
}

#[test]
fn a_mark_below_another_horizon_is_stale_unless_nothing_can_be_old() {
    let horizons = [Hlc::at(400 * MINUTE_MS); SHARDS];
    let mut horizon = of(A, &[B, C]);
    assert!(matches!(horizon.rises(&horizons, T, false), Err(Stale { shard: 0, .. })));
    assert_eq!(horizon.rises(&horizons, T, true).unwrap().len(), SHARDS, "it holds nothing");
    let fresh = Horizon::new(A, pace(), None).unwrap();
    assert_eq!(fresh.rises(&horizons, T, false).unwrap().len(), SHARDS, "it never met anybody");
    synced(&mut horizon, 400);
    assert_eq!(horizon.rises(&horizons, T, false).unwrap().len(), SHARDS);
    let future = [Hlc::at(T + 61_000); SHARDS];
    assert_eq!(horizon.rises(&future, T, false), Ok(vec![]), "a broken clock makes nobody stale");
    horizon.begin_anew(&future);
    assert_eq!(horizon.rises(&future, T, false), Ok(vec![]));
}

#[test]
fn a_joining_node_is_fresh_until_it_has_synced_and_then_has_the_marks_of_its_peer() {
    let mut horizon = Horizon::new(A, pace(), None).unwrap();
    [B, C].iter().for_each(|node| horizon.met(*node, Hlc::at(1)));
    for shard in 0..SHARDS {
        assert!(horizon.is_fresh());
        horizon.synced(B, shard, Hlc::at(500 * MINUTE_MS), Hlc::at(400 * MINUTE_MS));
    }
    assert!(!horizon.is_fresh());
    assert_eq!(horizon.marks(), &[Hlc::at(400 * MINUTE_MS); SHARDS]);
    let horizons = [Hlc::at(400 * MINUTE_MS); SHARDS];
    assert_eq!(horizon.rises(&horizons, T, false).unwrap().len(), SHARDS, "that of C may be a little higher");
}

#[test]
fn what_a_new_node_took_is_as_old_as_the_peer_it_came_from() {
    let minutes = |minutes| [Hlc::at(minutes * MINUTE_MS); SHARDS];
    let mut horizon = Horizon::new(A, pace(), None).unwrap();
    [B, C].iter().for_each(|node| horizon.met(*node, Hlc::at(1)));
    horizon.begins(B, &minutes(300), Hlc::at(500 * MINUTE_MS));
    assert_eq!(horizon.bounds(Hlc::at(T)), minutes(500), "nobody has seen what it wrote before");
    horizon.takes(B, 7);
    assert_eq!(horizon.rises(&minutes(300), T, false).unwrap().len(), SHARDS, "B was there");
    assert!(matches!(horizon.rises(&minutes(301), T, false), Err(Stale { shard: 7, .. })), "B was not");
    let mut again = Horizon::new(A, pace(), Some(&horizon.row().unwrap())).unwrap();
    assert!(again.rises(&minutes(301), T, false).is_err(), "a later life remembers");
    horizon.takes(C, 8);
    assert!(matches!(horizon.rises(&minutes(1), T, false), Err(Stale { shard: 8, .. })), "C said nothing");
    again.adopt(7, Hlc::at(400 * MINUTE_MS));
    assert_eq!(again.rises(&minutes(400), T, false).unwrap().len(), SHARDS - 1, "it held nothing then");
}

/// It was made before the node had met anybody.
#[test]
fn an_old_copy_learns_from_others_since_when_they_know_its_node() {
    let minutes = |minutes| Hlc::at(minutes * MINUTE_MS);
    let told = |members: &[(NodeId, Hlc)], forgotten: &[(NodeId, Hlc)]| {
        let mut horizon = Horizon::new(A, pace(), None).unwrap();
        let (members, forgotten) = (members.iter().copied().collect(), forgotten.iter().copied().collect());
        horizon.heard(B, &Announcement { members, forgotten, ..marked(0) }, Hlc::at(T));
        horizon.rises(&[minutes(400); SHARDS], T, false).is_ok()
    };
    assert!(told(&[(A, minutes(400))], &[]), "it is new to them");
    assert!(!told(&[(A, minutes(399))], &[]));
    assert!(!told(&[(A, minutes(400))], &[(A, minutes(399))]), "they knew it before");
    let mut other = of(B, &[A]);
    other.forget(A, minutes(300));
    other.met(A, minutes(400));
    other.stored();
    assert!(other.is_member(A) && other.stored.forgotten.contains_key(&A));
}

#[test]
fn nothing_is_announced_before_it_is_stored() {
    let mut horizon = of(A, &[B, C]);
    horizon.stored();
    assert!(horizon.announcement().is_some() && horizon.announcement().is_none());
    synced(&mut horizon, 400);
    assert!(horizon.announcement().is_none());
    let row = horizon.row().unwrap();
    horizon.stored();
    let announced = Received::decode(&horizon.announcement().unwrap().current).unwrap().announcement;
    assert_eq!(announced.marks, [Hlc::at(400 * MINUTE_MS); SHARDS]);
    assert_eq!(announced, horizon.stored);
    let again = Horizon::new(A, pace(), Some(&row)).unwrap();
    assert_eq!(again.row(), None);
    assert_eq!(again.kept, horizon.kept);
}

#[test]
fn a_mark_is_the_least_that_all_members_have_promised() {
    let mut horizon = of(A, &[B, C]);
    horizon.synced(B, 0, Hlc::at(500 * MINUTE_MS), Hlc(0));
    horizon.tick(Hlc::default(), T);
    assert_eq!(horizon.marks()[0], Hlc::default(), "nothing was heard of what C holds");
    horizon.synced(C, 0, Hlc::at(300 * MINUTE_MS), Hlc(0));
    horizon.tick(Hlc::default(), T);
    assert_eq!(horizon.marks()[0], Hlc::at(300 * MINUTE_MS));
    horizon.synced(C, 0, Hlc::at(200 * MINUTE_MS), Hlc(0));
    horizon.tick(Hlc::default(), T);
    assert_eq!(horizon.marks()[0], Hlc::at(300 * MINUTE_MS), "it never falls");
}

#[test]
fn so_many_nodes_that_were_forgotten_are_remembered_the_last_ones() {
    let node = |n: usize| {
        let mut id = [9; 16];
        id[..8].copy_from_slice(&n.to_le_bytes());
        NodeId(id)
    };
    let mut horizon = of(A, &[]);
    for n in 0..NODES_MAX + 3 {
        horizon.met(node(n), Hlc::at(n as u64));
        assert!(horizon.forget(node(n), Hlc::at(n as u64 + 1)));
    }
    let forgotten = &horizon.kept.shared.forgotten;
    assert_eq!(forgotten.len(), NODES_MAX);
    assert!((3..NODES_MAX + 3).all(|n| forgotten.contains_key(&node(n))));
    assert!(Horizon::new(A, pace(), Some(&horizon.row().unwrap())).is_ok(), "its row reads back");
}

#[test]
fn equal_lists_of_many_nodes_are_not_sent() {
    let (mut one, mut other) = (of(A, &many(300)), of(B, &many(300)));
    other.met(A, Hlc::at(1));
    other.stored();
    let greeting = other.greeting(A);
    assert!(greeting.current.len() < 1_100);
    assert_eq!(one.take(B, &greeting.current), []);
    assert!(one.heard.contains_key(&B) && one.question().is_none());
    assert_eq!(Received::decode(&greeting.released).unwrap().announcement.members.len(), 256);
}

#[test]
fn marks_stand_still_until_the_lists_of_a_peer_are_known() {
    let (mut new, mut old) =
        (of(A, &[B, C]), [B, C].map(|own| of(own, &[&many(20)[..], &[A, B, C]].concat())));
    old.iter_mut().for_each(Horizon::stored);
    let [(B, question)] = &new.take(B, &old[0].greeting(A).current)[..] else { panic!("B is asked") };
    assert_eq!(new.take(C, &old[1].greeting(A).current), [], "one at a time");
    synced(&mut new, 500);
    assert!(new.marks()[0] == Hlc::default() && new.heard.is_empty());

    let [(C, question)] = &new.take(B, &old[0].take(A, question)[0].1)[..] else { panic!("C is asked") };
    assert!(many(20).into_iter().all(|node| new.is_member(node)));
    let [(A, answer)] = &old[1].take(A, question)[..] else { panic!("C answers") };
    assert!(Received::decode(answer).unwrap().digest.is_some(), "the lists are equal by now");
    assert!(new.take(C, answer).is_empty() && new.question().is_none() && new.heard.len() == 2);
}

proptest! {
    #[test]
    fn bytes_of_any_origin_are_answered(bytes in proptest::collection::vec(any::<u8>(), 0..1_200)) {
        let bytes = [vec![1], bytes].concat();
        if let Ok(received) = Received::decode(&bytes) {
            prop_assert_eq!(received.announcement.full(), bytes.clone());
        }
        prop_assert!(Horizon::new(A, pace(), Some(&bytes)).is_err());
    }
}

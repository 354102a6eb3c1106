//! A full table of members. The seed runs no timers, so it suspects nobody.

use super::*;
use crate::swim::machine::room::{DOWN_KEPT_MIN, REFUSAL_KEPT};
use foca::Codec;
use std::ops::Range;

fn other(number: usize) -> Settings {
    let mut other = settings(1, 1, 1);
    other.identity.node = node(number);
    Settings { seeds: vec![address(0)], ..other }
}

/// Delivers the packets of `from`, and returns their number.
fn carry(now: Instant, from: &mut Swim, to: &mut Swim) -> usize {
    let mut packets = 0;
    while let Some(output) = from.poll() {
        let Output::Send { packet, .. } = output else { continue };
        to.datagram(now, from.identity().address, &packet);
        packets += 1;
    }
    packets
}

/// Lets a node ask the seed, and returns the number of answers.
fn ask(now: Instant, new: &mut Swim, seed: &mut Swim) -> usize {
    new.timeout(now);
    carry(now, new, seed);
    carry(now, seed, new)
}

fn state(seed: &Swim, number: usize) -> Option<State> {
    seed.members().find(|member| member.identity.node == node(number)).map(|member| member.state)
}

/// A node that tells the seed about others.
struct Gossiper {
    identity: Identity,
    sealer: seal::Sealer,
    to: Identity,
}

impl Gossiper {
    fn new(number: usize, to: Identity) -> Self {
        let sealer = seal::Sealer::new(Keyring::parse(KEY).unwrap(), "test", [3; 16]);
        Self { identity: other(number).identity, sealer, to }
    }

    fn tell(&mut self, now: Instant, seed: &mut Swim, numbers: Range<usize>, state: State) {
        let (src, dst) = (self.identity.clone(), self.to.clone());
        let header = foca::Header { src, src_incarnation: 0, dst, message: foca::Message::Gossip };
        let leaving = state == State::Left;
        let state = if state.is_alive() { foca::State::Alive } else { foca::State::Down };
        for numbers in Vec::from_iter(numbers).chunks(10) {
            let mut plain = vec![0];
            identity::Wire.encode_header(&header, &mut plain).unwrap();
            plain.extend((numbers.len() as u16).to_be_bytes());
            for number in numbers {
                let node = node(*number);
                let id = Identity { node, leaving, generation: leaving.into(), ..self.identity.clone() };
                identity::Wire.encode_member(&foca::Member::new(id, 0, state), &mut plain).unwrap();
            }
            seed.datagram(now, address(1), &self.sealer.seal(&plain));
        }
        while seed.poll().is_some() {}
    }
}

/// A seed with as many live members as it can have, and the first of them.
fn full(now: Instant) -> (Swim, Gossiper) {
    let mut seed = Swim::new(now, settings(0, 1, 1));
    let mut first = Gossiper::new(1, seed.identity().clone());
    first.tell(now, &mut seed, 2..MEMBERS_MAX + 10, State::Alive);
    assert_eq!(seed.members().count(), MEMBERS_MAX);
    (seed, first)
}

#[test]
fn nodes_that_have_left_make_room_oldest_first() {
    let mut now = Instant::now();
    let mut seed = Swim::new(now, settings(0, 1, 1));
    // Ids descend, so that the oldest is not the first by id.
    for number in (1..=MEMBERS_MAX + 80).rev() {
        now += Duration::from_millis(1);
        let mut new = Swim::new(now, other(number));
        ask(now, &mut new, &mut seed);
        assert_eq!((state(&seed, number), state(&new, 0)), (Some(State::Alive), Some(State::Alive)));
        new.leave(now);
        carry(now, &mut new, &mut seed);
        while seed.poll().is_some() {}
    }
    let members = seed.members().map(|member| (member.identity.node, member.state));
    assert!(members.eq((1..=MEMBERS_MAX).map(|number| (node(number), State::Left))));
}

#[test]
fn nodes_that_are_down_make_room_last_and_not_at_once() {
    let start = Instant::now();
    let (mut seed, mut first) = full(start);
    first.tell(start, &mut seed, 8..9, State::Down);
    let now = start + Duration::from_secs(1);
    first.tell(now, &mut seed, 7..8, State::Down);
    first.tell(now, &mut seed, 1_000..1_001, State::Alive);
    assert_eq!(state(&seed, 1_000), None);
    let now = now + DOWN_KEPT_MIN;
    first.tell(now, &mut seed, 9..10, State::Left);
    first.tell(now, &mut seed, 2_000..2_001, State::Down);
    assert_eq!(state(&seed, 2_000), None, "only a live node takes another's place");
    for (new, old) in [(1_000, 9), (1_001, 8), (1_002, 7)] {
        assert!(state(&seed, old).is_some());
        first.tell(now, &mut seed, new..new + 1, State::Alive);
        assert_eq!((state(&seed, new), state(&seed, old)), (Some(State::Alive), None));
    }
    // A node that was displaced joins like any other.
    first.tell(now, &mut seed, 10..11, State::Left);
    ask(now, &mut Swim::new(now, other(8)), &mut seed);
    assert_eq!((state(&seed, 8), seed.members().count()), (Some(State::Alive), MEMBERS_MAX));
}

#[test]
fn a_refused_node_knows_it_until_there_is_room() {
    let now = Instant::now();
    let (mut seed, mut first) = full(now);
    let mut new = Swim::new(now, other(1_000));
    ask(now, &mut new, &mut seed);
    assert!(new.is_refused() && new.members().next().is_none());
    assert_eq!(seed.counts().dropped[DropReason::Full as usize], 1);
    first.tell(now, &mut seed, 5..6, State::Left);
    ask(new.deadline().expect("it asks again"), &mut new, &mut seed);
    assert!(!new.is_refused() && state(&seed, 1_000) == Some(State::Alive));
}

#[test]
fn a_refusal_ends_with_its_cluster_and_is_not_sent_to_0_1_0() {
    let now = Instant::now();
    let (mut seed, _) = full(now);
    let mut new = Swim::new(now, other(1_000));
    ask(now, &mut new, &mut seed);
    new.timeout(now + REFUSAL_KEPT / 2);
    assert!(new.is_refused());
    new.timeout(now + REFUSAL_KEPT);
    assert!(!new.is_refused());
    let mut released = other(1_001);
    released.identity.about = Arc::new(About { protocol: (1, 4), ..About::default() });
    assert_eq!(ask(now, &mut Swim::new(now, released), &mut seed), 0);
}

/// As when the seed has the address of a node that another cluster still looks for.
#[test]
fn senders_that_never_become_members_take_no_room() {
    let now = Instant::now();
    let mut seed = Swim::new(now, settings(0, 1, 1));
    for number in 1..2 * MEMBERS_MAX {
        Gossiper::new(number, other(5_000).identity).tell(now, &mut seed, 3..4, State::Alive);
    }
    ask(now, &mut Swim::new(now, other(4_000)), &mut seed);
    assert_eq!((state(&seed, 4_000), seed.members().count()), (Some(State::Alive), 1));
}

//! The choice among the nodes whose callees share a procedure. Random numbers are passed in.
//!
//! For `first`, `last` and routing keys, all nodes with the same information choose alike. The other policies
//! give each node calls in proportion to its callees. The chosen node then chooses among its callees.

use crate::dealer::members::Key;
use fastrand::Rng;
use model::share::{Invoke, Share};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Host {
    /// `None` for this node.
    pub node: Option<u16>,
    /// The epoch of its data plane, which identifies it on all nodes.
    pub epoch: u64,
    pub share: Share,
}

/// Returns the index of the chosen node, or `None` if `hosts` is empty. `turn` is the number of the call.
pub(crate) fn choose(invoke: Invoke, key: Key, hosts: &[Host], turn: u32, rng: &mut Rng) -> Option<usize> {
    let all = || hosts.iter().enumerate();
    let chosen = match if key.bound { Invoke::JumpHash } else { invoke } {
        Invoke::JumpHash => all().max_by(|a, b| score(key, a.1).total_cmp(&score(key, b.1))),
        Invoke::Single | Invoke::First => all().min_by_key(|(_, host)| (host.share.first, host.epoch)),
        Invoke::Last => all().max_by_key(|(_, host)| (host.share.last, host.epoch)),
        Invoke::RoundRobin | Invoke::Random | Invoke::LeastLoaded | Invoke::LeastLoadedSample => {
            let callees: u64 = hosts.iter().map(|host| u64::from(host.share.callees)).sum();
            let mut at = match invoke {
                _ if callees == 0 => return all().next().map(|(place, _)| place),
                Invoke::RoundRobin => u64::from(turn) % callees,
                _ => rng.u64(..callees),
            };
            all().find(|(_, host)| {
                let here = at < u64::from(host.share.callees);
                at = at.saturating_sub(host.share.callees.into());
                here
            })
        }
    };
    chosen.map(|(place, _)| place)
}

/// Weighted rendezvous hashing: the node with the greatest score gets the key. If a node's number of callees
/// changes, keys move only to or from that node (Thaler and Ravishankar 1998; Schindelhauer and Schomaker
/// 2005 for weights).
fn score(key: Key, host: &Host) -> f64 {
    let mut hash = key.hash ^ host.epoch.rotate_left(17);
    for _ in 0..2 {
        hash = (hash ^ hash >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93);
    }
    hash ^= hash >> 32;
    // In (0, 1): 53 bits are exact.
    let unit = ((hash >> 11) as f64 + 0.5) / (1u64 << 53) as f64;
    -f64::from(host.share.callees.max(1)) / unit.ln()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::share::routing_key;

    const ANY: Key = Key { hash: 7, bound: false };

    fn host(node: u16, callees: u32, first: u64, last: u64) -> Host {
        let share = Share { callees, first, last, ..Share::SINGLE };
        Host { node: Some(node), epoch: u64::from(node).wrapping_mul(0x9e37_79b9_7f4a_7c15), share }
    }

    fn counts(invoke: Invoke, hosts: &[Host], calls: u32) -> Vec<u32> {
        let mut rng = Rng::with_seed(1);
        let mut counts = vec![0; hosts.len()];
        for turn in 0..calls {
            let key = Key { hash: routing_key(&turn.to_le_bytes()), bound: false };
            counts[choose(invoke, key, hosts, turn, &mut rng).expect("there are some")] += 1;
        }
        counts
    }

    #[test]
    fn nodes_get_calls_in_proportion_to_their_callees() {
        let hosts = [host(1, 1, 1, 1), host(2, 2, 2, 3), host(3, 5, 4, 9)];
        assert_eq!(counts(Invoke::RoundRobin, &hosts, 800), [100, 200, 500]);
        for invoke in [Invoke::Random, Invoke::LeastLoaded, Invoke::LeastLoadedSample, Invoke::JumpHash] {
            let counts = counts(invoke, &hosts, 80_000);
            let expected = [10_000, 20_000, 50_000];
            let close = |(found, expected): (&u32, u32)| found.abs_diff(expected) < expected / 15;
            assert!(counts.iter().zip(expected).all(close), "{invoke:?}: {counts:?}");
        }
    }

    #[test]
    fn first_and_last_consider_all_nodes() {
        let hosts = [host(1, 1, 5, 6), host(2, 2, 2, 8), host(3, 5, 4, 7)];
        let mut rng = Rng::with_seed(1);
        let mut chosen = |invoke| choose(invoke, ANY, &hosts, 0, &mut rng);
        assert_eq!((chosen(Invoke::First), chosen(Invoke::Last)), (Some(1), Some(1)));
        assert_eq!(choose(Invoke::First, ANY, &[], 0, &mut rng), None);
        // Of two at once every node finds the same one.
        let twins = [host(1, 1, 5, 5), host(2, 1, 5, 5)];
        let turned = [twins[1], twins[0]];
        for invoke in [Invoke::First, Invoke::Last] {
            let node = |hosts: &[Host]| hosts[choose(invoke, ANY, hosts, 0, &mut Rng::new()).unwrap()].node;
            assert_eq!(node(&twins), node(&turned));
        }
    }

    #[test]
    fn keys_move_only_to_or_from_a_changed_node() {
        let mut hosts: Vec<Host> = (1..=6).map(|n| host(n, 4, 1, 1)).collect();
        let mut rng = Rng::with_seed(1);
        let mut all = |hosts: &[Host]| -> Vec<u16> {
            let key = |n: u32| Key { hash: routing_key(&n.to_le_bytes()), bound: n.is_multiple_of(2) };
            let chosen = |n| choose(Invoke::JumpHash, key(n), hosts, 0, &mut rng).unwrap();
            (0..6_000).map(chosen).map(|place| hosts[place].node.unwrap()).collect()
        };
        let before = all(&hosts);
        hosts[2].share.callees = 5;
        let after = all(&hosts);
        let moved = before.iter().zip(&after).filter(|(old, new)| old != new);
        assert!(moved.clone().all(|(_, new)| *new == 3) && moved.count() < 6_000 / 15);
        hosts.remove(0);
        let last = all(&hosts);
        let stays = |(old, new): (&u16, &u16)| old == new || *old == 1;
        assert!(after.iter().zip(&last).all(stays));
    }

    #[test]
    fn extreme_callee_counts_are_safe() {
        let mut rng = Rng::with_seed(1);
        for invoke in Invoke::ALL {
            assert_eq!(choose(invoke, ANY, &[host(1, 0, 0, 0)], 3, &mut rng), Some(0), "{invoke:?}");
        }
        let vast = [host(1, u32::MAX, 0, u64::MAX), host(2, u32::MAX, 0, u64::MAX)];
        assert!(Invoke::ALL.into_iter().all(|invoke| choose(invoke, ANY, &vast, 3, &mut rng).is_some()));
    }
}

//! The balancer's steps, carried out in any order until it has no more.

use crate::each_seed;
use partitions::balancer::{Landscape, Move, Node, Partition, Policy, Step, plan};
use std::collections::BTreeSet;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(3_600);
const POLICY: Policy = Policy {
    replicas: 3,
    replace_after: Duration::from_secs(600),
    settle_time: Duration::from_secs(60),
    moves_max: 4,
};

struct Cluster {
    landscape: Landscape,
    rng: fastrand::Rng,
}

impl Cluster {
    /// It began as one node.
    fn new(seed: u64, partitions: usize, domains: &[&str]) -> Self {
        let partitions = vec![Partition { voters: vec![0], leader: Some(0), moving: None }; partitions];
        let landscape = Landscape { nodes: Vec::new(), partitions };
        let mut cluster = Self { landscape, rng: fastrand::Rng::with_seed(seed) };
        domains.iter().for_each(|domain| cluster.add(domain));
        cluster.settle();
        cluster
    }

    fn add(&mut self, domain: &str) {
        let failure_domain = domain.to_owned();
        let node = Node { failure_domain, is_up: true, since: LONG, is_leaving: false, has_room: true };
        self.landscape.nodes.push(node);
    }

    fn set_up(&mut self, node: usize, is_up: bool, since: Duration) {
        (self.landscape.nodes[node].is_up, self.landscape.nodes[node].since) = (is_up, since);
        self.elect();
    }

    fn elect(&mut self) {
        let Landscape { nodes, partitions } = &mut self.landscape;
        for Partition { voters, leader, .. } in partitions {
            let up: Vec<_> = voters.iter().copied().filter(|node| nodes[*node].is_up).collect();
            let chosen = leader.filter(|leader| up.contains(leader)).or(self.rng.choice(up.clone()));
            *leader = chosen.filter(|_| 2 * up.len() > voters.len());
        }
    }

    /// Returns the number of moves.
    fn settle(&mut self) -> usize {
        let mut moves = 0;
        for _ in 0..10_000 {
            let steps = plan(&self.landscape, &POLICY);
            let Landscape { nodes, partitions } = &mut self.landscape;
            if steps.is_empty() && partitions.iter().all(|it| it.moving.is_none()) {
                return moves;
            }
            for step in steps {
                match step {
                    Step::Move { partition, change: change @ Move { from, to } } => {
                        let it = &mut partitions[partition];
                        assert!(it.leader.is_some() && it.moving.replace(change).is_none());
                        assert!(from.is_none_or(|from| it.voters.contains(&from)));
                        let takes = |to: &Node| to.is_up && to.has_room && !to.is_leaving;
                        assert!(to.is_none_or(|to| !it.voters.contains(&to) && takes(&nodes[to])));
                        moves += 1;
                    }
                    Step::Cancel { partition } => assert!(partitions[partition].moving.take().is_some()),
                    Step::TransferLeadership { partition, to } => {
                        assert!(partitions[partition].voters.contains(&to) && nodes[to].is_up);
                        assert_ne!(partitions[partition].leader.replace(to), Some(to));
                    }
                }
            }
            assert!(partitions.iter().filter(|it| it.moving.is_some()).count() <= POLICY.moves_max);
            for it in partitions {
                if let Some(Move { from, to }) = it.moving.take_if(|_| self.rng.bool()) {
                    it.voters.extend(to);
                    it.voters.retain(|node| Some(*node) != from);
                    let up = it.voters.iter().filter(|node| nodes[**node].is_up).count();
                    assert!(2 * up > it.voters.len(), "a move has cost the majority");
                }
            }
            self.elect();
        }
        panic!("the balancer never comes to rest");
    }

    fn replicas(&self, node: usize) -> usize {
        self.landscape.partitions.iter().filter(|it| it.voters.contains(&node)).count()
    }

    fn leaders(&self, node: usize) -> usize {
        self.landscape.partitions.iter().filter(|it| it.leader == Some(node)).count()
    }

    fn staying(&self) -> Vec<usize> {
        let nodes = self.landscape.nodes.iter().enumerate();
        nodes.filter(|(_, node)| node.is_up && !node.is_leaving).map(|(at, _)| at).collect()
    }

    #[track_caller]
    fn assert_even(&self) {
        let nodes = self.staying();
        for count in [Self::replicas, Self::leaders] {
            let counts: Vec<_> = nodes.iter().map(|node| count(self, *node)).collect();
            assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
        }
        for Partition { voters, .. } in &self.landscape.partitions {
            assert!(voters.len() == nodes.len().min(3) && voters.iter().all(|node| nodes.contains(node)));
        }
    }
}

#[test]
fn three_nodes_grow_to_five_and_shrink_again_with_few_moves() {
    each_seed(20, |seed| {
        let mut cluster = Cluster::new(seed, 16, &[""; 3]);
        cluster.assert_even();
        (0..2).for_each(|_| cluster.add(""));
        assert_eq!(cluster.settle(), 18, "each new node gets 9 of 48 replicas");
        cluster.assert_even();
        let theirs = cluster.replicas(0) + cluster.replicas(1);
        (0..2).for_each(|node| cluster.landscape.nodes[node].is_leaving = true);
        assert_eq!(cluster.settle(), theirs);
        cluster.assert_even();
    });
}

#[test]
fn any_series_of_joins_leaves_and_losses_ends_even() {
    each_seed(30, |seed| {
        let mut cluster = Cluster::new(seed, [1, 5, 16, 40][seed as usize % 4], &[""]);
        for _ in 0..15 {
            let nodes = cluster.staying();
            let node = cluster.rng.choice(nodes.clone()).unwrap();
            match cluster.rng.u8(..4) {
                0 if nodes.len() > 1 => cluster.landscape.nodes[node].is_leaving = true,
                1 if nodes.len() > 3 => cluster.set_up(node, false, LONG),
                _ => cluster.add(""),
            }
            cluster.settle();
            cluster.assert_even();
        }
    });
}

#[test]
fn a_rolling_restart_moves_no_replica_and_ends_with_even_leaders() {
    let mut cluster = Cluster::new(0, 16, &[""; 5]);
    for (node, is_up) in (0..5).flat_map(|node| [(node, false), (node, true)]) {
        cluster.set_up(node, is_up, Duration::from_secs(30));
        assert_eq!(plan(&cluster.landscape, &POLICY), []);
    }
    (0..5).for_each(|node| cluster.set_up(node, true, LONG));
    assert_eq!(cluster.settle(), 0);
    cluster.assert_even();
}

#[test]
fn replicas_go_to_different_failure_domains_as_far_as_there_are_any() {
    each_seed(20, |seed| {
        let mut cluster = Cluster::new(seed, 16, &["a"; 3]);
        for (domain, expected) in [("b", 2), ("b", 2), ("c", 3), ("c", 3), ("c", 3), ("b", 3)] {
            cluster.add(domain);
            cluster.settle();
            let Landscape { nodes, partitions } = &cluster.landscape;
            for Partition { voters, .. } in partitions {
                let domains: BTreeSet<_> = voters.iter().map(|node| &nodes[*node].failure_domain).collect();
                assert_eq!(domains.len(), expected);
            }
        }
        cluster.assert_even();
    });
}

#[test]
fn a_lost_voter_stays_until_a_node_with_room_can_replace_it() {
    let mut cluster = Cluster::new(0, 16, &[""; 3]);
    cluster.set_up(0, false, LONG);
    cluster.add("");
    cluster.landscape.nodes[3].has_room = false;
    // Without this one, the two others would be no majority.
    cluster.landscape.nodes[1].is_leaving = true;
    assert_eq!((cluster.settle(), cluster.leaders(2)), (0, 16));
    (cluster.landscape.nodes[1].is_leaving, cluster.landscape.nodes[3].has_room) = (false, true);
    assert_eq!(cluster.settle(), 16);
    cluster.assert_even();
}

#[test]
fn a_partition_without_a_majority_is_left_alone_and_the_last_node_keeps_its_replicas() {
    let mut cluster = Cluster::new(0, 16, &[""; 3]);
    (0..2).for_each(|node| cluster.set_up(node, false, LONG));
    cluster.add("");
    assert_eq!(cluster.settle(), 0);

    let mut cluster = Cluster::new(0, 16, &[""]);
    cluster.landscape.nodes[0].is_leaving = true;
    assert_eq!((cluster.settle(), cluster.replicas(0)), (0, 16));
}

#[test]
fn hundreds_of_nodes_and_partitions_become_even() {
    Cluster::new(0, 256, &[""; 200]).assert_even();
}

#[test]
fn two_nodes_leave_although_one_of_them_is_dead() {
    for dead in [1, 2] {
        let mut cluster = Cluster::new(0, 16, &[""; 3]);
        cluster.set_up(dead, false, Duration::ZERO);
        (1..3).for_each(|node| cluster.landscape.nodes[node].is_leaving = true);
        cluster.settle();
        cluster.assert_even();
    }
}

#[test]
fn moves_to_a_node_that_is_lost_are_given_up() {
    let mut cluster = Cluster::new(0, 16, &[""; 3]);
    (0..2).for_each(|_| cluster.add(""));
    let moving = Some(Move { from: Some(0), to: Some(3) });
    cluster.landscape.partitions[..POLICY.moves_max].iter_mut().for_each(|it| it.moving = moving);
    cluster.set_up(3, false, LONG);
    cluster.settle();
    cluster.assert_even();
}

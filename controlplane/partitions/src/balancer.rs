//! Decides where replicas and leaders go. It is a pure function of the landscape, so any node can run it.
//!
//! In this order it completes partitions, replaces replicas that are lost or leaving, separates failure
//! domains, evens out replicas, and evens out leaders. The last three wait while a node is away or has just
//! returned, so a rolling restart moves nothing.
//!
//! Invariants: a partition has one move at a time, and none without a leader. Each step improves the
//! landscape, so a balanced cluster stays as it is.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// The index of a node in [`Landscape::nodes`].
pub type NodeIndex = usize;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Landscape {
    /// In the same order on every node.
    pub nodes: Vec<Node>,
    pub partitions: Vec<Partition>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    /// Empty if the node is a failure domain of its own.
    pub failure_domain: String,
    pub is_up: bool,
    /// For how long it has been up, or down.
    pub since: Duration,
    pub is_leaving: bool,
    /// Its disk can take another replica.
    pub has_room: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// As they were before its move, if it has one.
    pub voters: Vec<NodeIndex>,
    pub leader: Option<NodeIndex>,
    pub moving: Option<Move>,
}

/// Adds a voter on `to`, and then removes the one on `from`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Move {
    pub from: Option<NodeIndex>,
    pub to: Option<NodeIndex>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    Move {
        partition: usize,
        change: Move,
    },
    /// Gives up a move whose new voter will not come.
    Cancel {
        partition: usize,
    },
    TransferLeadership {
        partition: usize,
        to: NodeIndex,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Policy {
    /// Voters of a partition, if there are that many nodes.
    pub replicas: usize,
    /// A node that is down for this long is lost.
    pub replace_after: Duration,
    /// How long all nodes must have been up before anything moves for the sake of balance.
    pub settle_time: Duration,
    /// Moves that may be under way in the cluster.
    pub moves_max: usize,
}

/// The steps to begin now.
pub fn plan(landscape: &Landscape, policy: &Policy) -> Vec<Step> {
    let mut planner = Planner::new(landscape, policy);
    planner.cancel_futile_moves();
    planner.move_each(Planner::completion);
    planner.move_each(Planner::replacement);
    planner.relieve_leaving_leaders();
    let is_settled = |node: &Node| node.is_up && node.since >= policy.settle_time;
    if landscape.nodes.iter().all(|node| is_settled(node) || is_lost(node, policy)) {
        planner.move_each(Planner::separation);
        planner.even_out_replicas();
        if planner.moves == 0 {
            planner.even_out_leaders();
        }
    }
    planner.steps
}

fn is_lost(node: &Node, policy: &Policy) -> bool {
    !node.is_up && node.since >= policy.replace_after
}

struct Planner<'a> {
    nodes: &'a [Node],
    policy: &'a Policy,
    /// Includes the steps planned so far.
    partitions: Vec<Partition>,
    /// By node, once all moves have ended.
    replicas: Vec<usize>,
    moves: usize,
    steps: Vec<Step>,
}

impl<'a> Planner<'a> {
    fn new(Landscape { nodes, partitions }: &'a Landscape, policy: &'a Policy) -> Self {
        let mut replicas = vec![0; nodes.len()];
        for Partition { voters, moving, .. } in partitions {
            let Move { from, to } = moving.unwrap_or(Move { from: None, to: None });
            voters
                .iter()
                .chain(&to)
                .filter(|node| Some(**node) != from)
                .for_each(|node| replicas[*node] += 1);
        }
        let moves = partitions.iter().filter(|partition| partition.moving.is_some()).count();
        Self { nodes, policy, partitions: partitions.clone(), replicas, moves, steps: Vec::new() }
    }

    fn stays(&self, node: NodeIndex) -> bool {
        self.nodes[node].is_up && !self.nodes[node].is_leaving
    }

    fn may_move(&self, partition: &Partition) -> bool {
        let up = partition.voters.iter().filter(|node| self.nodes[**node].is_up).count();
        self.moves < self.policy.moves_max
            && partition.moving.is_none()
            && partition.leader.is_some()
            && 2 * up > partition.voters.len()
    }

    /// Their partitions and their places among the moves are free in the next plan.
    fn cancel_futile_moves(&mut self) {
        let is_futile = |to: &Node| is_lost(to, self.policy) || to.is_leaving || !to.has_room;
        for (partition, Partition { moving, .. }) in self.partitions.iter().enumerate() {
            if moving.and_then(|change| change.to).is_some_and(|to| is_futile(&self.nodes[to])) {
                self.steps.push(Step::Cancel { partition });
            }
        }
    }

    fn move_each(&mut self, choose: fn(&Self, &Partition) -> Option<Move>) {
        for at in 0..self.partitions.len() {
            let partition = &self.partitions[at];
            if let Some(change) = self.may_move(partition).then(|| choose(self, partition)).flatten() {
                self.begin(at, change);
            }
        }
    }

    fn begin(&mut self, partition: usize, change: Move) {
        change.from.into_iter().for_each(|node| self.replicas[node] -= 1);
        change.to.into_iter().for_each(|node| self.replicas[node] += 1);
        self.partitions[partition].moving = Some(change);
        self.moves += 1;
        self.steps.push(Step::Move { partition, change });
    }

    /// The number of failure domains among the voters after a move.
    fn domains(&self, partition: &Partition, Move { from, to }: Move) -> usize {
        let domain = |node: &NodeIndex| match self.nodes[*node].failure_domain.as_str() {
            "" => Err(*node),
            name => Ok(name),
        };
        let voters = partition.voters.iter().chain(&to).filter(|node| Some(**node) != from);
        voters.map(domain).collect::<BTreeSet<_>>().len()
    }

    /// The best move that adds a voter, in place of `from` if that is given.
    fn best_move(&self, partition: &Partition, from: Option<NodeIndex>) -> Option<Move> {
        let is_free =
            |to: &NodeIndex| self.stays(*to) && self.nodes[*to].has_room && !partition.voters.contains(to);
        let rank = |to: &NodeIndex| {
            (Reverse(self.domains(partition, Move { from, to: Some(*to) })), self.replicas[*to])
        };
        Some(Move { from, to: Some((0..self.nodes.len()).filter(is_free).min_by_key(rank)?) })
    }

    fn completion(&self, partition: &Partition) -> Option<Move> {
        (partition.voters.len() < self.policy.replicas).then(|| self.best_move(partition, None))?
    }

    /// Keeps a lost voter until it can be replaced: two voters tolerate no failure either.
    fn replacement(&self, partition: &Partition) -> Option<Move> {
        let voters = || partition.voters.iter().copied();
        let lost = voters().find(|node| is_lost(&self.nodes[*node], self.policy));
        let leaving = voters().filter(|it| self.nodes[*it].is_leaving).min_by_key(|it| self.nodes[*it].is_up);
        if voters().count() > self.policy.replicas {
            let rank = |from: &NodeIndex| {
                let domains = self.domains(partition, Move { from: Some(*from), to: None });
                (!self.nodes[*from].is_up, !self.stays(*from), domains, self.replicas[*from])
            };
            return Some(Move { from: voters().max_by_key(rank), to: None });
        }
        self.best_move(partition, Some(lost.or(leaving)?)).or_else(|| {
            // The cluster shrinks, unless another node is only away or full.
            let may_come =
                |at: &NodeIndex| !self.nodes[*at].is_leaving && !is_lost(&self.nodes[*at], self.policy);
            let has_spare = (0..self.nodes.len()).filter(may_come).any(|at| !partition.voters.contains(&at));
            let from = leaving.filter(|_| !has_spare && voters().any(|node| self.stays(node)))?;
            let up = voters().filter(|node| *node != from && self.nodes[*node].is_up).count();
            (2 * up >= voters().count()).then_some(Move { from: Some(from), to: None })
        })
    }

    fn separation(&self, partition: &Partition) -> Option<Move> {
        let before = self.domains(partition, Move { from: None, to: None });
        let moves = partition.voters.iter().filter(|_| before < partition.voters.len());
        let moves = moves.filter_map(|from| self.best_move(partition, Some(*from)));
        let better = moves.filter(|change| self.domains(partition, *change) > before);
        better.max_by_key(|change| change.from.map(|from| self.replicas[from]))
    }

    fn even_out_replicas(&mut self) {
        loop {
            let mut nodes: Vec<_> = (0..self.nodes.len()).filter(|node| self.stays(*node)).collect();
            nodes.sort_by_key(|node| self.replicas[*node]);
            let found = nodes.iter().rev().find_map(|&from| {
                let emptier = nodes.iter().take_while(|to| self.replicas[**to] + 1 < self.replicas[from]);
                emptier.filter(|to| self.nodes[**to].has_room).find_map(|to| self.movable(from, *to))
            });
            let Some((partition, change)) = found else { return };
            self.begin(partition, change);
        }
    }

    /// A partition that can go from one node to another, if possible one that does not lose its leader.
    fn movable(&self, from: NodeIndex, to: NodeIndex) -> Option<(usize, Move)> {
        let change = Move { from: Some(from), to: Some(to) };
        let fits = |it: &Partition| {
            it.voters.contains(&from)
                && !it.voters.contains(&to)
                && self.may_move(it)
                && self.domains(it, change) >= self.domains(it, Move { from: None, to: None })
        };
        let fitting = self.partitions.iter().enumerate().filter(|(_, partition)| fits(partition));
        fitting.min_by_key(|(_, partition)| partition.leader == Some(from)).map(|(at, _)| (at, change))
    }

    fn leaders(&self) -> Vec<usize> {
        let mut leaders = vec![0; self.nodes.len()];
        self.partitions.iter().filter_map(|partition| partition.leader).for_each(|node| leaders[node] += 1);
        leaders
    }

    fn relieve_leaving_leaders(&mut self) {
        for partition in 0..self.partitions.len() {
            let Partition { voters, leader, moving } = &self.partitions[partition];
            if leader.is_some_and(|leader| self.nodes[leader].is_leaving) {
                let leaders = self.leaders();
                let keeps =
                    |node: &NodeIndex| self.stays(*node) && moving.is_none_or(|it| it.from != Some(*node));
                if let Some(to) = voters.iter().copied().filter(keeps).min_by_key(|node| leaders[*node]) {
                    self.partitions[partition].leader = Some(to);
                    self.steps.push(Step::TransferLeadership { partition, to });
                }
            }
        }
    }

    /// Only a voter can lead, so relieving a node may take a chain of transfers.
    fn even_out_leaders(&mut self) {
        let before: Vec<_> = self.partitions.iter().map(|partition| partition.leader).collect();
        let mut stuck = BTreeSet::new();
        loop {
            let leaders = self.leaders();
            let open = (0..self.nodes.len()).filter(|node| leaders[*node] > 1 && !stuck.contains(node));
            let Some(from) = open.max_by_key(|node| leaders[*node]) else { break };
            match self.chain(from, &leaders) {
                Some(chain) => chain.into_iter().for_each(|(at, to)| self.partitions[at].leader = Some(to)),
                None => _ = stuck.insert(from),
            }
        }
        for (partition, (now, before)) in self.partitions.iter().zip(before).enumerate() {
            let changed = now.leader.filter(|_| now.leader != before);
            self.steps.extend(changed.map(|to| Step::TransferLeadership { partition, to }));
        }
    }

    /// The shortest chain of transfers that ends at a node with at least two leaders fewer than `from`.
    fn chain(&self, from: NodeIndex, leaders: &[usize]) -> Option<Vec<(usize, NodeIndex)>> {
        let mut reached_by: Vec<Option<usize>> = vec![None; self.nodes.len()];
        let mut queue = VecDeque::from([from]);
        while let Some(node) = queue.pop_front() {
            if leaders[node] + 1 < leaders[from] {
                let link = |node: NodeIndex| Some((reached_by[node]?, node));
                let before = |(at, _): &(usize, NodeIndex)| link(self.partitions[*at].leader?);
                return Some(std::iter::successors(link(node), before).collect());
            }
            for (at, partition) in
                self.partitions.iter().enumerate().filter(|(_, it)| it.leader == Some(node))
            {
                for &voter in &partition.voters {
                    if voter != from && self.stays(voter) && reached_by[voter].is_none() {
                        reached_by[voter] = Some(at);
                        queue.push_back(voter);
                    }
                }
            }
        }
        None
    }
}

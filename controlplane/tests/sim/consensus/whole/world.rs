//! Drives the nodes through simulated time, and stands in for their links and gossip.

use super::Bug;
use super::clients::Clients;
use super::network::{End, Network};
use super::node::Node;
use base::ids::NodeId;
use consensus::Settings;
use coordination::Output;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

pub struct World {
    pub now: Duration,
    pub random: fastrand::Rng,
    pub nodes: Vec<Node>,
    pub network: Network,
    pub clients: Clients,
    /// The leader of each term.
    pub leaders: BTreeMap<u64, NodeId>,
    bug: Option<Bug>,
    origin: Instant,
    /// Times at which a node has something to do.
    agenda: BTreeSet<(Duration, usize)>,
}

impl World {
    pub fn new(
        seed: u64,
        (count, voters_max, standbys_max): (usize, usize, usize),
        bug: Option<Bug>,
    ) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let snapshot_entries = [16, 100, 8_192][random.usize(..3)];
        let node = |index| {
            let settings = Settings {
                bootstrap_expect: count,
                priority: 100 + random.u32(..2),
                failure_domain: format!("zone{}", index % 3),
                voters_max,
                standbys_max,
                snapshot_entries,
                ..Settings::default()
            };
            Node::new(settings, &mut random)
        };
        Self {
            now: Duration::ZERO,
            nodes: (0..count).map(node).collect(),
            network: Network::default(),
            clients: Clients::new(count, random.u64(..), bug),
            leaders: BTreeMap::new(),
            bug,
            origin: Instant::now(),
            agenda: BTreeSet::new(),
            random,
        }
    }

    pub fn instant(&self) -> Instant {
        self.origin + self.now
    }

    pub fn run_for(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now + time;
        while self.now < end {
            self.keep_links();
            self.gossip();
            self.agenda.extend((0..self.nodes.len()).map(|node| (self.now, node)));
            let tick_end = end.min(self.now + TICK);
            let mut turns = 0;
            while let Some(&(time, node)) = self.agenda.first().filter(|(time, _)| *time < tick_end) {
                self.agenda.pop_first();
                self.now = self.now.max(time);
                self.turn(node)?;
                turns += 1;
                if turns > TICK_TURNS_MAX {
                    return Err(format!("node {node} never comes to rest"));
                }
            }
            self.now = tick_end;
        }
        // The Raft group repairs a replica that differs, which would hide the cause.
        let mut statuses = self.nodes.iter().filter_map(|node| node.status(self.instant()));
        match statuses
            .find(|status| status.counters.checksum_mismatches + status.counters.replicas_discarded > 0)
        {
            Some(status) if self.bug != Some(Bug::DiskLiesAboutFlush) => {
                Err(format!("a replica was found unsound: {status:?}"))
            }
            _ => Ok(()),
        }
    }

    pub fn run_until(&mut self, goal: &str, is_reached: impl Fn(&Self) -> bool) -> Result<(), String> {
        let end = self.now + PATIENCE;
        while !is_reached(self) {
            if self.now > end {
                return Err(format!("did not happen within {PATIENCE:?}: {goal}"));
            }
            self.run_for(TICK)?;
        }
        Ok(())
    }

    pub fn break_link(&mut self, from: usize, to: usize) {
        let (instant, peer) = (self.instant(), self.nodes[from].id);
        if let (Some(_), Some(machine)) = (self.network.ends.remove(&(from, to)), &mut self.nodes[to].machine)
        {
            machine.link_down(instant, peer);
        }
    }

    /// Gives a node all its inputs, then takes its outputs.
    fn turn(&mut self, index: usize) -> Result<(), String> {
        let (now, instant) = (self.now, self.instant());
        let ids: Vec<NodeId> = self.nodes.iter().map(|node| node.id).collect();
        let Node { machine: Some(machine), is_paused: false, disk, .. } = &mut self.nodes[index] else {
            return Ok(());
        };
        self.clients.act(now, instant, index, machine)?;
        for (from, id) in ids.iter().enumerate() {
            while let Some(frame) = self.network.receive(now, (from, index)) {
                machine.frame(instant, *id, &frame);
            }
        }
        if let Some((number, is_flushed)) = disk.flush(now, self.bug == Some(Bug::DiskLiesAboutFlush)) {
            machine.with_consensus(instant, |raft| raft.written(instant, number, is_flushed));
        }
        if machine.deadline().is_some_and(|deadline| deadline <= instant) {
            machine.timeout(instant);
        }
        while let Some(output) = machine.poll() {
            match output {
                Output::Send { to, frame } => {
                    let Some(to) = ids.iter().position(|id| *id == to) else { continue };
                    let arrival = self.network.send(now, (index, to), frame, &mut self.random);
                    self.agenda.extend(arrival.map(|time| (time, to)));
                }
                Output::Write(write) => {
                    let end = now + FLUSH_MIN + disk.delay_max.mul_f64(self.random.f64());
                    assert!(disk.flushing.replace((end, write)).is_none(), "one write at a time");
                    self.agenda.insert((end, index));
                }
                other => self.clients.hear(now, other)?,
            }
        }
        let deadline = machine.deadline().map(|deadline| deadline - self.origin);
        let next = deadline.into_iter().chain(self.clients.deadline(index)).min();
        self.agenda.extend(next.filter(|time| *time < now + TICK).map(|time| (time, index)));
        match machine
            .raft_group()
            .filter(|raft_group| raft_group.is_leader())
            .map(|raft_group| raft_group.term())
        {
            Some(term) if *self.leaders.entry(term).or_insert(ids[index]) != ids[index] => {
                Err(format!("term {term} has two leaders"))
            }
            _ => Ok(()),
        }
    }

    fn keep_links(&mut self) {
        let (now, instant, count) = (self.now, self.instant(), self.nodes.len());
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            if from == to || !self.nodes[to].is_running() {
                continue;
            }
            let is_open = self.network.is_open(from, to);
            let is_heard = self.nodes[from].is_running() && !self.network.cuts.contains(&(from, to));
            let has_far_end = self.network.ends.contains_key(&(to, from));
            let is_member = self.nodes[to].members.contains_key(&self.nodes[from].id);
            if let Some(end) = self.network.ends.get_mut(&(from, to)) {
                if is_heard && has_far_end {
                    end.heard = now;
                }
                if (is_open && !has_far_end) || !is_member || now > end.heard + LINK_SILENCE_MAX {
                    self.break_link(from, to);
                }
            } else if is_open && is_heard && is_member && !has_far_end && self.random.u8(..4) == 0 {
                for (from, to) in [(from, to), (to, from)] {
                    self.network.ends.insert((from, to), End { frames: VecDeque::new(), heard: now });
                    let peer = self.nodes[from].id;
                    self.nodes[to].running().expect("both run").link_up(instant, peer);
                }
            }
        }
    }

    /// A node stays a member while it can be probed, directly or through another.
    fn gossip(&mut self) {
        let (now, instant) = (self.now, self.instant());
        let running: Vec<_> = (0..self.nodes.len()).filter(|node| self.nodes[*node].is_running()).collect();
        for &index in running.iter().filter(|_| self.random.u8(..4) == 0) {
            let is_open = |one, other| self.network.is_open(one, other);
            let is_reached = |other: &&usize| {
                **other != index && running.iter().any(|via| is_open(index, *via) && is_open(*via, **other))
            };
            let news: Vec<_> =
                running.iter().filter(is_reached).map(|other| (self.nodes[*other].id, now)).collect();
            let node = &mut self.nodes[index];
            let before: Vec<_> = node.members.keys().copied().collect();
            node.members.extend(news);
            node.members.retain(|_, heard| now < *heard + DETECTION);
            let after: Vec<_> = node.members.keys().copied().collect();
            if after != before {
                node.running().expect("it runs").members(instant, &after);
            }
        }
    }
}

const TICK: Duration = Duration::from_millis(100);
const TICK_TURNS_MAX: usize = 20_000;
const FLUSH_MIN: Duration = Duration::from_micros(500);
const LINK_SILENCE_MAX: Duration = Duration::from_secs(10);
const DETECTION: Duration = Duration::from_secs(4);
const PATIENCE: Duration = Duration::from_secs(60);

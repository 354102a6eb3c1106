//! Nodes, links and disks in one thread. Checks on every step: one leader a term, one command an index, each
//! command at most once, and no answer older than one given before the request.

use base::ids::NodeId;
use consensus::{
    BadSnapshot, Consensus, Failure, Operation, Output, Read, Role, Settings, StateMachine, Status, Stored,
    Write,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Counts commands, and keeps whatever follows their id.
#[derive(Default)]
pub struct Counter {
    pub count: u64,
    pub ballast: Vec<u8>,
    applied: Vec<(u64, u64)>,
}

impl StateMachine for Counter {
    fn apply(&mut self, index: u64, _: u64, command: &[u8]) -> Vec<u8> {
        self.count += 1;
        self.ballast.extend(command.get(8..).unwrap_or_default());
        self.applied.push((index, number(command)));
        self.query(&[])
    }

    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.count.to_le_bytes().to_vec()
    }

    fn snapshot(&self) -> Vec<u8> {
        [&self.count.to_le_bytes()[..], &self.ballast].concat()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), BadSnapshot> {
        (self.count, self.ballast) = (number(snapshot), snapshot.get(8..).ok_or(BadSnapshot)?.to_vec());
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub enum Disk {
    #[default]
    Sound,
    Full,
    Hanging,
}

#[derive(Default)]
pub struct Node {
    pub raft_group: Option<Consensus<Counter>>,
    pub settings: Settings,
    pub stored: Stored,
    pub disk: Disk,
    pub wake_ups: u64,
    writing: Option<(Instant, Write)>,
    deadline: Option<Instant>,
    links: BTreeSet<usize>,
}

pub struct World {
    pub now: Instant,
    pub random: fastrand::Rng,
    pub nodes: Vec<Node>,
    /// Directions in which frames vanish.
    pub cuts: BTreeSet<(usize, usize)>,
    /// Percentage of frames that are lost, and of those that come again later.
    pub noise: u32,
    /// Changes bytes of frames, and turns the checks off.
    pub garbles: bool,
    /// The highest count that anybody was told.
    pub acknowledged: u64,
    pub answers: BTreeMap<u64, Result<u64, Failure>>,
    pub commands: BTreeMap<u64, u64>,
    pub frames: u64,
    seed: u64,
    flying: BTreeMap<(Instant, u64), (usize, usize, Vec<u8>)>,
    /// By request, the least count that it may be told.
    floors: Vec<u64>,
    indexes: BTreeMap<u64, u64>,
    leaders: BTreeMap<u64, NodeId>,
}

impl World {
    /// Nodes that have not started.
    pub fn new(seed: u64, count: usize) -> Self {
        let settings =
            Settings { bootstrap_expect: count.min(3), snapshot_entries: 32, ..Settings::default() };
        Self {
            now: Instant::now(),
            random: fastrand::Rng::with_seed(seed),
            nodes: (0..count).map(|_| Node { settings: settings.clone(), ..Node::default() }).collect(),
            cuts: BTreeSet::new(),
            noise: 0,
            garbles: false,
            acknowledged: 0,
            answers: BTreeMap::new(),
            commands: BTreeMap::new(),
            frames: 0,
            seed,
            flying: BTreeMap::new(),
            floors: vec![],
            indexes: BTreeMap::new(),
            leaders: BTreeMap::new(),
        }
    }

    pub fn formed(seed: u64, count: usize) -> Self {
        let mut world = Self::new(seed, count);
        world.heal();
        world
    }

    /// Ends all faults, and waits until the Raft group is complete and serves every node.
    pub fn heal(&mut self) {
        let count = self.nodes.len();
        self.cuts.clear();
        self.noise = 0;
        self.nodes.iter_mut().for_each(|node| node.disk = Disk::Sound);
        (0..count).for_each(|at| self.start(at));
        self.run(5_000);
        let voters = ((count - 1) | 1).min(5);
        self.await_roles([voters, count.min(9) - voters, count.saturating_sub(9)]);
        (0..count).for_each(|at| _ = self.write(at).expect("a healed core takes writes"));
        for (id, _) in self.answers.iter().filter(|(_, answer)| **answer == Err(Failure::NotDone)) {
            assert!(!self.indexes.contains_key(id), "{id} was applied after all");
        }
    }

    pub fn start(&mut self, at: usize) {
        let (node, seed) = (&mut self.nodes[at], self.random.u64(..));
        node.raft_group.get_or_insert_with(|| {
            Consensus::new(
                self.now,
                id(at),
                node.settings.clone(),
                seed,
                node.stored.clone(),
                Counter::default(),
            )
        });
        self.notice();
    }

    /// The write under way may or may not have reached the disk. Nobody notices yet.
    pub fn power_off(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if let Some((_, write)) = node.writing.take().filter(|_| self.random.bool()) {
            write.apply_to(&mut node.stored);
        }
        (node.raft_group, node.deadline) = (None, None);
        node.links.clear();
    }

    pub fn kill(&mut self, at: usize) {
        self.power_off(at);
        self.notice();
    }

    pub fn cut(&mut self, side: &[usize]) {
        for other in (0..self.nodes.len()).filter(|other| !side.contains(other)) {
            self.cuts.extend(side.iter().flat_map(|at| [(*at, other), (other, *at)]));
        }
    }

    /// Links and membership catch up with kills and network splits.
    pub fn notice(&mut self) {
        let running = self.running();
        for &at in &running {
            let is_open = |to: &usize| !self.cuts.contains(&(at, *to)) && !self.cuts.contains(&(*to, at));
            let links: BTreeSet<_> = running.iter().copied().filter(is_open).collect();
            let before = std::mem::replace(&mut self.nodes[at].links, links.clone());
            self.with(at, |raft_group, now| {
                raft_group.members(now, &links.iter().copied().map(id).collect::<Vec<_>>());
                before.difference(&links).for_each(|other| raft_group.link_down(now, id(*other)));
                links.difference(&before).for_each(|other| raft_group.link_up(now, id(*other)));
            });
        }
    }

    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|at| self.nodes[*at].raft_group.is_some()).collect()
    }

    pub fn raft_group(&self, at: usize) -> &Consensus<Counter> {
        self.nodes[at].raft_group.as_ref().expect("the node runs")
    }

    pub fn status(&self, at: usize) -> Status {
        self.raft_group(at).status(self.now)
    }

    pub fn having(&self, role: Role) -> Vec<usize> {
        self.running().into_iter().filter(|at| self.raft_group(*at).role() == role).collect()
    }

    pub fn leader(&mut self) -> usize {
        self.until(
            "one leader",
            |world| matches!(world.having(Role::Leader)[..], [at] if world.raft_group(at).is_leader()),
        );
        self.having(Role::Leader)[0]
    }

    /// Waits for these numbers of voters, standbys and clients.
    pub fn await_roles(&mut self, [voters, standbys, clients]: [usize; 3]) {
        self.until("roles", |world| {
            let roles =
                [Role::Leader, Role::Voter, Role::Standby, Role::Client].map(|role| world.having(role));
            roles.each_ref().map(Vec::len) == [1, voters - 1, standbys, clients]
                && world.status(roles[0][0]).members.len() == voters + standbys
        });
    }

    fn ask(
        &mut self,
        at: usize,
        floor: u64,
        input: impl FnOnce(&mut Consensus<Counter>, Instant, u64),
    ) -> u64 {
        let id = self.floors.len() as u64;
        self.floors.push(floor);
        self.with(at, |raft_group, now| input(raft_group, now, id));
        id
    }

    pub fn propose(&mut self, at: usize, ballast: usize) -> u64 {
        let command = |id: u64| [id.to_le_bytes().to_vec(), vec![id as u8; ballast]].concat();
        self.ask(at, self.acknowledged + 1, |raft_group, now, id| raft_group.propose(now, id, command(id)))
    }

    pub fn query(&mut self, at: usize, read: Read) -> u64 {
        let floor = if read == Read::Local { 0 } else { self.acknowledged };
        self.ask(at, floor, |raft_group, now, id| raft_group.read(now, id, vec![], read))
    }

    pub fn order(&mut self, at: usize, operation: Operation) -> u64 {
        self.ask(at, 0, |raft_group, now, id| raft_group.operate(now, id, operation))
    }

    pub fn answer(&mut self, ask: impl FnOnce(&mut Self) -> u64) -> Result<u64, Failure> {
        let id = ask(self);
        self.until("an answer", |world| world.answers.contains_key(&id));
        self.answers[&id].clone()
    }

    pub fn write(&mut self, at: usize) -> Result<u64, Failure> {
        self.answer(|world| world.propose(at, 0))
    }

    pub fn operate(&mut self, at: usize, operation: Operation) -> Result<u64, Failure> {
        self.answer(|world| world.order(at, operation))
    }

    pub fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let end = self.now + Duration::from_secs(90);
        while !holds(self) {
            assert!(self.step(end), "waited in vain for {what}");
        }
    }

    pub fn run(&mut self, millis: u64) {
        let end = self.now + Duration::from_millis(millis);
        while self.step(end) {}
    }

    fn step(&mut self, end: Instant) -> bool {
        let flush =
            |node: &Node| node.writing.as_ref().filter(|_| node.disk != Disk::Hanging).map(|write| write.0);
        let times = self.nodes.iter().flat_map(|node| [node.deadline, flush(node)]).flatten();
        let next = times.chain(self.flying.keys().next().map(|key| key.0)).min().filter(|next| *next <= end);
        self.now = self.now.max(next.unwrap_or(end));
        let mut inboxes = vec![vec![]; self.nodes.len()];
        while let Some(entry) = self.flying.first_entry().filter(|entry| entry.key().0 <= self.now) {
            let (from, to, frame) = entry.remove();
            inboxes[to].push((from, frame));
        }
        for (at, inbox) in inboxes.into_iter().enumerate() {
            let node = &mut self.nodes[at];
            let [is_due, is_written] =
                [node.deadline, flush(node)].map(|at| at.is_some_and(|at| at <= self.now));
            let (write, is_sound) = (node.writing.take_if(|_| is_written), node.disk == Disk::Sound);
            write.iter().filter(|_| is_sound).for_each(|(_, write)| write.apply_to(&mut node.stored));
            if is_due || is_written || !inbox.is_empty() {
                self.with(at, |raft_group, now| {
                    inbox.iter().for_each(|(from, frame)| raft_group.frame(now, id(*from), frame));
                    write.iter().for_each(|(_, write)| raft_group.written(now, write.number, is_sound));
                    if is_due {
                        raft_group.timeout(now);
                    }
                });
                assert!(self.nodes[at].deadline.is_none_or(|next| next > self.now), "node {at} spins");
            }
        }
        next.is_some()
    }

    pub fn with(&mut self, at: usize, input: impl FnOnce(&mut Consensus<Counter>, Instant)) {
        let node = &mut self.nodes[at];
        let Some(raft_group) = &mut node.raft_group else { return };
        input(raft_group, self.now);
        let outputs: Vec<_> = std::iter::from_fn(|| raft_group.poll()).collect();
        node.wake_ups += 1;
        node.deadline = raft_group.deadline();
        for (index, id) in raft_group.machine_mut().applied.drain(..).filter(|_| !self.garbles) {
            assert_eq!(*self.commands.entry(index).or_insert(id), id, "two commands at {index}");
            assert_eq!(*self.indexes.entry(id).or_insert(index), index, "{id} was applied twice");
        }
        outputs.into_iter().for_each(|output| self.output(at, output));
    }

    fn output(&mut self, at: usize, output: Output) {
        match output {
            Output::Send { to, frame } => self.send(at, usize::from(to.0[0]), frame),
            Output::Write(write) => {
                let millis = self.random.u64(2..=5 + u64::from(self.noise) * 5);
                assert!(
                    self.nodes[at]
                        .writing
                        .replace((self.now + Duration::from_millis(millis), write))
                        .is_none()
                );
            }
            _ if self.garbles => {}
            Output::Done(id, result) => {
                let result = result.map(|answer| number(&answer));
                if let Ok(count) = result {
                    assert!(count >= self.floors[id as usize], "request {id} missed an acknowledged write");
                    self.acknowledged = self.acknowledged.max(count);
                }
                assert!(self.answers.insert(id, result).is_none(), "{id} was answered twice");
            }
            Output::Leader { leader: Some(leader), term } => {
                assert_eq!(*self.leaders.entry(term).or_insert(leader), leader, "two leaders in term {term}");
            }
            Output::Leader { leader: None, .. } => {}
        }
    }

    fn send(&mut self, from: usize, to: usize, frame: Vec<u8>) {
        assert!(frame.len() < 1 << 20, "a link takes no frame of {} bytes", frame.len());
        let first = (self.random.u32(..100) >= self.noise).then_some(1);
        let again = (self.random.u32(..100) < self.noise).then(|| self.random.u64(1..2_000));
        for millis in first.into_iter().chain(again).filter(|_| !self.cuts.contains(&(from, to))) {
            let mut frame = frame.clone();
            if self.garbles && self.random.u8(..8) == 0 {
                let at = self.random.usize(frame.len() / 2..frame.len());
                let bytes = [0, 1, frame[at] ^ 1, frame[at].wrapping_add(1), self.random.u8(..)];
                frame[at] = bytes[self.random.usize(..bytes.len())];
            }
            self.frames += 1;
            self.flying.insert((self.now + Duration::from_millis(millis), self.frames), (from, to, frame));
        }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}", self.seed);
            for at in self.running() {
                let Status { role, term, applied_index, last_index, members, problem, .. } = self.status(at);
                let members: Vec<_> =
                    members.iter().map(|member| (member.node.0[0], member.is_voter)).collect();
                eprintln!(
                    "{at}: {role:?}, term {term}, {applied_index} of {last_index}, {members:?}, {problem:?}"
                );
            }
        }
    }
}

pub fn id(at: usize) -> NodeId {
    NodeId([at as u8; 16])
}

fn number(bytes: &[u8]) -> u64 {
    bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

//! Nodes and links. Everything in transit is delayed at random, and lost with its process or link.

use crate::node::{Node, Process};
use crate::script::{OTHER_REALM, REALM};
use base::ids::NodeId;
use fastrand::Rng;
use model::inbox::{Open, Request};
use mqtt_legacy::Inbox;
use mqtt_store::{Presence, Settings, Status};
use partitions::log::testing::SimDisk;
use partitions::{Health, Member, PartitionView};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

pub const STEP_MS: u64 = 10;
const START_MS: u64 = 1_800_000_000_000;

pub struct Cluster {
    pub now: u64,
    pub rng: Rng,
    pub settings: Settings,
    pub partition_settings: partitions::Settings,
    pub nodes: Vec<Node>,
    /// Pairs that cannot be linked, in either order.
    pub cuts: BTreeSet<(usize, usize)>,
    /// The share of the partitions' frames that is lost from the first node to the second, unnoticed.
    pub losses: BTreeMap<(usize, usize), f64>,
    /// A planted fault: a flush is reported before it is done.
    pub acknowledges_early: bool,
    started: Instant,
    /// Frames in transit, by sender and receiver.
    links: BTreeMap<(usize, usize), VecDeque<Frame>>,
    /// The first node has not yet noticed that its link to the second is broken.
    half_open: BTreeSet<(usize, usize)>,
    connection_last: u64,
}

enum Frame {
    Partitions(Vec<u8>),
    Legacy(Vec<u8>),
}

#[derive(Clone, Copy, Debug)]
pub struct Connection {
    pub node: usize,
    pub number: u64,
}

impl Cluster {
    pub fn new(seed: u64, count: usize, settings: Settings) -> Self {
        Self::prepared(seed, count, settings, |_| {})
    }

    /// Of release 0.1.0.
    pub fn old(seed: u64, count: usize, settings: Settings) -> Self {
        Self::prepared(seed, count, settings, |cluster| {
            cluster.nodes.iter_mut().for_each(|node| node.is_old = true)
        })
    }

    pub fn prepared(seed: u64, count: usize, settings: Settings, prepare: impl FnOnce(&mut Self)) -> Self {
        let mut rng = Rng::with_seed(seed);
        let nodes = (1..=count).map(|at| Node::new(NodeId([at as u8; 16]), rng.u64(..))).collect();
        let partition_settings = partitions::Settings {
            count: 4,
            election_timeout: Duration::from_millis(800),
            replace_after: Duration::from_secs(20),
            settle_time: Duration::from_secs(1),
            snapshot_bytes: 8 << 10,
            ..Default::default()
        };
        let (cuts, losses, acknowledges_early, links, half_open, connection_last) = Default::default();
        let (now, started) = (START_MS, Instant::now());
        let mut cluster = Self {
            now,
            rng,
            settings,
            partition_settings,
            nodes,
            cuts,
            losses,
            acknowledges_early,
            started,
            links,
            half_open,
            connection_last,
        };
        prepare(&mut cluster);
        (0..count).for_each(|at| cluster.start(at));
        cluster.run(1_000);
        cluster
    }

    fn instant(&self) -> Instant {
        self.started + Duration::from_millis(self.now - START_MS)
    }

    pub fn start(&mut self, at: usize) {
        if self.nodes[at].process.is_none() && !self.nodes[at].is_outside {
            let time = (self.instant(), self.now);
            self.nodes[at].start(time, (&self.settings, &self.partition_settings), self.rng.u64(..));
            self.migrate(at);
            self.tell_members();
        }
    }

    fn migrate(&mut self, at: usize) {
        if self.nodes[at].file.is_some() {
            let members: Vec<NodeId> = self.nodes.iter().map(|node| node.id).collect();
            self.nodes[at].migrate(self.now, &members);
        }
    }

    pub fn tell_members(&mut self) {
        let members: Vec<NodeId> =
            self.nodes.iter().filter(|node| !node.is_outside).map(|node| node.id).collect();
        for at in 0..self.nodes.len() {
            let own = self.nodes[at].id;
            let others =
                members.iter().filter(|node| **node != own).map(|&node| Member { node, is_replaced: false });
            self.tell(at, |process| process.gateway.partitions().set_members(others.collect()));
            self.tell_legacy(at, |inbox, now| inbox.members(now, &members));
        }
    }

    /// The node hears that the realm is bound to this tag.
    pub fn bind(&mut self, at: usize, tag: &str) {
        self.nodes[at].binding = tag.into();
        let realms = vec![(REALM, tag.into()), (OTHER_REALM, String::new())];
        self.tell(at, |process| process.gateway.set_bindings(realms));
    }

    pub fn bind_all(&mut self, tag: &str) {
        (0..self.nodes.len()).for_each(|at| self.bind(at, tag));
    }

    pub fn set_tags(&mut self, at: usize, tags: &[&str]) {
        let tags: Vec<_> = tags.iter().map(|tag| tag.to_string()).collect();
        self.nodes[at].tags.clone_from(&tags);
        self.tell(at, |process| {
            let partitions = process.gateway.partitions();
            partitions.configure(partitions::Settings { tags, ..partitions.settings().clone() });
        });
    }

    /// The tags of the sets that have the sessions of clients.
    pub fn tags_with_sessions(&mut self) -> BTreeSet<String> {
        let mut tags = BTreeSet::new();
        for partitions in self.processes().map(|process| &*process.gateway.partitions()) {
            let has_any = |id: &_| partitions.machine(*id).is_some_and(|it| it.session_count() > 0);
            tags.extend(
                partitions
                    .partition_ids()
                    .into_iter()
                    .filter(has_any)
                    .map(|id| partitions.tag_of(id).to_owned()),
            );
        }
        tags
    }

    pub fn kill_control_plane(&mut self, at: usize) {
        if self.rng.bool() {
            self.nodes[at].flush(self.now);
        }
        self.nodes[at].process = None;
        (0..self.nodes.len()).for_each(|other| self.break_link(at, other));
    }

    pub fn restart_data_plane(&mut self, at: usize) {
        let shard = &mut self.nodes[at].shard;
        shard.epoch += 1;
        shard.lines.clear();
        self.break_uplink(at);
    }

    pub fn break_uplink(&mut self, at: usize) {
        self.tell(at, |process| process.gateway.set_uplink(true));
        self.tell_legacy(at, Inbox::uplink_lost);
        self.nodes[at].shard.hello();
    }

    pub fn kill(&mut self, at: usize) {
        self.kill_control_plane(at);
        self.restart_data_plane(at);
        self.nodes[at].is_data_plane_up = false;
    }

    /// The write under way is torn.
    pub fn lose_power(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if let Some(flush) = node.process.as_mut().and_then(|process| process.flush.take()) {
            let skipped = std::mem::replace(&mut node.log.state().skips_flushes, true);
            let _ = flush.run(&mut node.log);
            node.log.state().skips_flushes = skipped;
        }
        self.kill(at);
        self.nodes[at].log.lose_power();
    }

    pub fn lose_disk(&mut self, at: usize) {
        self.kill(at);
        (self.nodes[at].log, self.nodes[at].file) = (SimDisk::new(self.rng.u64(..)), None);
    }

    /// Kills a node for good. Another one with an empty disk can start in its place.
    pub fn replace(&mut self, at: usize) -> NodeId {
        self.lose_disk(at);
        let gone = std::mem::replace(&mut self.nodes[at].id, NodeId(self.rng.u128(..).to_le_bytes()));
        let (now, has_partitions) = (self.now, !self.nodes[at].is_old);
        (0..self.nodes.len())
            .for_each(|other| self.tell(other, |it| it.set_linked(now, (gone, has_partitions), false)));
        self.half_open.retain(|(_, to)| *to != at);
        gone
    }

    pub fn break_link(&mut self, a: usize, b: usize) {
        for pair in [(a, b), (b, a)] {
            if self.links.remove(&pair).is_some() {
                self.half_open.insert(pair);
            }
        }
    }

    pub fn cut(&mut self, a: usize, b: usize) {
        self.cuts.extend([(a, b), (b, a)]);
        self.break_link(a, b);
    }

    pub fn isolate(&mut self, at: usize) {
        (0..self.nodes.len()).for_each(|other| self.cut(at, other));
    }

    pub fn heal(&mut self) {
        (self.cuts, self.losses) = Default::default();
        for at in 0..self.nodes.len() {
            let node = &mut self.nodes[at];
            (node.is_disk_stuck, node.paused_until, node.log.state().failures) = (false, 0, 0.0);
            self.start(at);
        }
    }

    pub fn tell(&mut self, at: usize, input: impl FnOnce(&mut Process)) {
        let time = (self.instant(), self.nodes[at].wall_ms(self.now));
        if let Some(process) = &mut self.nodes[at].process {
            process.gateway.partitions().set_time(time.0, time.1);
            process.has_input = true;
            input(process);
        }
    }

    pub fn tell_legacy(&mut self, at: usize, input: impl FnOnce(&mut Inbox, u64)) {
        let now = self.now;
        self.tell(at, |process| process.legacy.as_mut().map_or((), |inbox| input(inbox, now)));
    }

    pub fn process(&mut self, at: usize) -> &mut Process {
        self.tell(at, |_| {});
        self.nodes[at].process.as_mut().expect("the node runs")
    }

    pub fn view(&mut self, at: usize) -> Vec<PartitionView> {
        self.process(at).gateway.partitions().view()
    }

    pub fn is_healthy(&mut self) -> bool {
        let is_sound =
            |it: &PartitionView| it.health == Health::Healthy && it.moving_from.or(it.moving_to).is_none();
        self.processes().all(|process| process.gateway.partitions().view().iter().all(is_sound))
    }

    fn processes(&mut self) -> impl Iterator<Item = &mut Process> {
        self.nodes.iter_mut().filter_map(|node| node.process.as_mut())
    }

    pub fn open(&mut self, node: usize, open: Open) -> Connection {
        self.connection_last += 1;
        self.nodes[node].shard.open(self.connection_last, open);
        Connection { node, number: self.connection_last }
    }

    pub fn request(&mut self, connection: Connection, request: Request) {
        self.nodes[connection.node].shard.request(connection.number, request);
    }

    pub fn sum(&mut self, figure: impl Fn(Status) -> u64) -> u64 {
        self.processes().map(|process| figure(process.status())).sum()
    }

    pub fn run(&mut self, span_ms: u64) {
        (0..span_ms / STEP_MS).for_each(|_| self.step());
    }

    /// Whether the condition comes true within the time.
    pub fn run_until(&mut self, span_ms: u64, holds: impl Fn(&mut Self) -> bool) -> bool {
        (0..span_ms / STEP_MS).any(|_| {
            self.step();
            holds(self)
        })
    }

    /// Lets much time pass at once.
    pub fn skip(&mut self, span_ms: u64) {
        self.now += span_ms;
        self.run(1_500);
    }

    pub fn step(&mut self) {
        self.now += STEP_MS;
        for at in 0..self.nodes.len() {
            if self.nodes[at].paused_until <= self.now {
                (0..self.nodes.len()).filter(|&other| other != at).for_each(|other| self.carry(other, at));
                self.turn(at);
            }
        }
    }

    fn carry(&mut self, from: usize, to: usize) {
        let (sender, receiver, now) = (self.nodes[from].id, self.nodes[to].id, self.now);
        let has_partitions = !self.nodes[from].is_old && !self.nodes[to].is_old;
        if let Some(frames) = self.links.get_mut(&(from, to)) {
            for frame in arrivals(&mut self.rng, frames) {
                match frame {
                    Frame::Partitions(_)
                        if self.losses.get(&(from, to)).is_some_and(|it| self.rng.f64() < *it) => {}
                    Frame::Partitions(bytes) => {
                        self.tell(to, |it| it.gateway.partitions().frame(sender, &bytes))
                    }
                    Frame::Legacy(bytes) => {
                        self.tell_legacy(to, |inbox, now| inbox.frame(now, sender, &bytes))
                    }
                }
            }
        } else if self.rng.u8(..8) == 0 {
            if self.half_open.remove(&(to, from)) {
                self.tell(to, |it| it.set_linked(now, (sender, has_partitions), false));
            }
            let is_able =
                |at: &usize| self.nodes[*at].process.is_some() && self.nodes[*at].paused_until <= now;
            if !self.cuts.contains(&(from, to)) && [from, to].iter().all(is_able) {
                self.half_open.remove(&(from, to));
                self.links.extend([((from, to), VecDeque::new()), ((to, from), VecDeque::new())]);
                self.tell(to, |it| it.set_linked(now, (sender, has_partitions), true));
                self.tell(from, |it| it.set_linked(now, (receiver, has_partitions), true));
            }
        }
    }

    fn turn(&mut self, at: usize) {
        let (now, instant, wall_ms) = (self.now, self.instant(), self.nodes[at].wall_ms(self.now));
        let Some(process) = &mut self.nodes[at].process else { return };
        process.gateway.partitions().set_time(instant, wall_ms);
        if self.rng.bool() {
            self.nodes[at].flush(now);
        }
        self.migrate(at);
        self.describe_presence(at);
        let shard = &mut self.nodes[at].shard;
        arrivals(&mut self.rng, &mut shard.downs).into_iter().for_each(|down| shard.take(down));
        for up in arrivals(&mut self.rng, &mut shard.ups) {
            self.tell(at, |process| process.up(now, up));
        }
        // The real driver turns again at once, too.
        for _ in 0..8 {
            let Some(process) = &mut self.nodes[at].process else { return };
            let is_legacy_due =
                process.legacy.as_ref().and_then(Inbox::deadline).is_some_and(|due| due <= now);
            if !(std::mem::take(&mut process.has_input)
                || is_legacy_due
                || process.wake_at.is_some_and(|due| due <= instant))
            {
                break;
            }
            self.take_outputs(at);
        }
    }

    fn describe_presence(&mut self, at: usize) {
        let (now, node) = (self.now, &self.nodes[at]);
        let Some(process) = &node.process else { return };
        let others = self.nodes.iter().enumerate().filter(|(other, it)| *other != at && !it.is_outside);
        let reached = others.clone().filter(|(other, it)| {
            node.runs_data_plane && it.is_data_plane_up && !self.cuts.contains(&(at, *other))
        });
        let is_away =
            |it: NodeId| others.clone().any(|(_, other)| other.id == it) && !process.linked.contains(&it);
        let is_held_up = self.nodes.iter().any(|it| it.is_old)
            || process.legacy.iter().flat_map(Inbox::nodes).any(is_away);
        let has_joined = process.joins_ms <= now;
        let presence = Presence {
            has_joined,
            allows_set: has_joined
                && !is_held_up
                && (process.has_met_another || node.is_apart || others.count() == 0),
            is_legacy: process.legacy.is_some(),
            runs_no_data_plane: !node.runs_data_plane,
            alive: process.linked.clone(),
            reached: reached.map(|(_, it)| (it.id, it.shard.epoch)).collect(),
            ..process.presence.clone()
        };
        if has_joined && !process.presence.has_joined {
            self.tell_legacy(at, Inbox::joined);
        }
        if self.nodes[at].process.as_ref().is_some_and(|process| process.presence != presence) {
            self.change_presence(at, |old| *old = presence);
        }
    }

    pub fn change_presence(&mut self, at: usize, change: impl FnOnce(&mut Presence)) {
        self.tell(at, |process| {
            change(&mut process.presence);
            process.gateway.set_presence(process.presence.clone());
        });
    }

    fn take_outputs(&mut self, at: usize) {
        let ids: Vec<NodeId> = self.nodes.iter().map(|node| node.id).collect();
        let Node { process: Some(process), shard, log, .. } = &mut self.nodes[at] else { return };
        process.gateway.turn();
        shard.downs.extend(std::iter::from_fn(|| process.gateway.poll_down()).map(|(_, down)| down));
        process.gateway.partitions().transmit(|node, frame| {
            let link = ids.iter().position(|id| *id == node).and_then(|to| self.links.get_mut(&(at, to)));
            link.into_iter().for_each(|frames| frames.push_back(Frame::Partitions(frame.to_vec())));
            true
        });
        if let Some(flush) = process.gateway.partitions().poll_flush() {
            log.state().skips_flushes = self.acknowledges_early;
            assert!(process.flush.replace(flush).is_none(), "one flush is out at a time");
        }
        process.wake_at = process.gateway.deadline();
        let Some(legacy) = &mut process.legacy else { return };
        legacy.timeout(self.now);
        process.write = process.write.take().or_else(|| legacy.poll_write());
        shard.downs.extend(std::iter::from_fn(|| legacy.poll_down()).map(|(_, down)| down));
        for (&(_, to), frames) in self.links.range_mut((at, 0)..(at + 1, 0)) {
            frames.extend(std::iter::from_fn(|| legacy.poll_frame(ids[to])).map(Frame::Legacy));
        }
    }

    /// Lets all sessions expire, and checks that nothing is left in the partitions or in the shards.
    pub fn assert_empties(&mut self) {
        self.heal();
        (0..self.nodes.len()).for_each(|at| self.restart_data_plane(at));
        self.run(3_000);
        (0..4).for_each(|_| self.skip(30 * 24 * 3_600_000));
        for node in &mut self.nodes {
            let Some(process) = &mut node.process else { continue };
            assert_eq!(Status { counters: Default::default(), ..process.status() }, Status::default());
            assert!(node.file.iter().all(BTreeMap::is_empty));
            assert_eq!(node.shard.interests, BTreeSet::new());
        }
    }
}

/// The front of a queue: often all of it, sometimes nothing.
pub fn arrivals<T>(rng: &mut Rng, queue: &mut VecDeque<T>) -> Vec<T> {
    if queue.is_empty() {
        return Vec::new();
    }
    queue.drain(..rng.usize(..=4 * queue.len()).min(queue.len())).collect()
}

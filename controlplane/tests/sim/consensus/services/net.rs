//! Three voters and one node outside the Raft group, with instant links and disks.

use base::ids::NodeId;
use consensus::{Consensus, Operation, Settings, Stored};
use coordination::{Call, Coordination, Output, State};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

pub struct Net {
    pub now: Instant,
    pub nodes: Vec<Coordination>,
    pub realm: &'static str,
    /// Frames to this node are lost while its links stay up.
    pub deaf: Option<usize>,
    pub replies: BTreeMap<u64, Answer>,
    pub progress: BTreeMap<u64, Vec<Value>>,
    pub events: Vec<(Caller, Value)>,
    disks: Vec<Stored>,
    isolated: BTreeSet<usize>,
    last_id: u64,
}

/// A node and a session. Session 0 stands for an operator without one.
pub type Caller = (usize, u64);
/// A result, or the last part of an error's URI.
pub type Answer = Result<Value, String>;

impl Net {
    pub fn new() -> Self {
        let now = Instant::now();
        let mut net = Self {
            now,
            nodes: (0..NODES).map(|at| machine(now, at, at as u64, Stored::new(), &[])).collect(),
            realm: REALM,
            deaf: None,
            replies: BTreeMap::new(),
            progress: BTreeMap::new(),
            events: Vec::new(),
            disks: vec![Stored::new(); NODES],
            isolated: (0..NODES).collect(),
            last_id: NODES as u64,
        };
        (0..NODES).for_each(|at| net.connect(at));
        net.until(|net| net.nodes.iter().all(Coordination::is_synced));
        net.run(5_000);
        net
    }

    pub fn start(&mut self, (at, session): Caller, procedure: &str, kwargs: Value) -> u64 {
        self.last_id += 1;
        let call = Call {
            realm: self.realm.to_owned(),
            session: (session > 0).then_some(session),
            is_operator: session == 0,
            procedure: procedure.to_owned(),
            args: Vec::new(),
            kwargs: kwargs.as_object().expect("keywords").clone(),
        };
        self.nodes[at].call(self.now, self.last_id, call);
        self.settle();
        self.last_id
    }

    pub fn answer(&mut self, id: u64) -> Answer {
        self.until(|net| net.replies.contains_key(&id));
        self.replies[&id].clone()
    }

    pub fn call(&mut self, caller: Caller, procedure: &str, kwargs: Value) -> Answer {
        let id = self.start(caller, procedure, kwargs);
        self.answer(id)
    }

    #[track_caller]
    pub fn ok(&mut self, caller: Caller, procedure: &str, kwargs: Value) -> Value {
        self.call(caller, procedure, kwargs).expect(procedure)
    }

    #[track_caller]
    pub fn error(&mut self, caller: Caller, procedure: &str, kwargs: Value) -> String {
        self.call(caller, procedure, kwargs).expect_err(procedure)
    }

    pub fn leader(&self) -> usize {
        self.nodes
            .iter()
            .position(|node| node.raft_group().is_some_and(Consensus::is_leader))
            .expect("a leader")
    }

    pub fn elect_another(&mut self) {
        let old = self.leader();
        self.last_id += 1;
        self.nodes[old].operate(self.now, self.last_id, Operation::Transfer(None));
        self.answer(self.last_id).expect("a transfer");
        assert_ne!(self.leader(), old);
    }

    pub fn isolate(&mut self, at: usize) {
        self.isolated.insert(at);
        self.each_link(at, Coordination::link_down);
    }

    pub fn connect(&mut self, at: usize) {
        self.each_link(at, Coordination::link_up);
        self.isolated.remove(&at);
    }

    /// Replaces the control plane of an isolated node, whose data plane still has `sessions`.
    pub fn restart(&mut self, at: usize, sessions: &[u64]) {
        self.last_id += 1;
        self.nodes[at] = machine(self.now, at, self.last_id, self.disks[at].clone(), sessions);
        self.connect(at);
    }

    pub fn run(&mut self, ms: u64) {
        let end = self.now + Duration::from_millis(ms);
        self.until(|net| net.now >= end);
    }

    /// Returns the milliseconds it took.
    #[track_caller]
    pub fn until(&mut self, holds: impl Fn(&Self) -> bool) -> u64 {
        for ms in (0..200_000).step_by(10) {
            self.settle();
            if holds(self) {
                return ms;
            }
            self.now += Duration::from_millis(10);
            let is_due = |node: &&mut Coordination| node.deadline().is_some_and(|at| at <= self.now);
            self.nodes.iter_mut().filter(is_due).for_each(|node| node.timeout(self.now));
        }
        panic!("the condition never held");
    }

    fn each_link(&mut self, at: usize, input: fn(&mut Coordination, Instant, NodeId)) {
        for other in (0..NODES).filter(|other| !self.isolated.contains(other)) {
            input(&mut self.nodes[at], self.now, id(other));
            input(&mut self.nodes[other], self.now, id(at));
        }
    }

    fn settle(&mut self) {
        while let Some((at, output)) = (0..NODES).find_map(|at| Some((at, self.nodes[at].poll()?))) {
            self.deliver(at, output);
        }
        let is_overdue = |node: &Coordination| node.deadline().is_some_and(|at| at < self.now);
        assert!(!self.nodes.iter().any(is_overdue), "a deadline in the past would spin the driver");
    }

    fn deliver(&mut self, at: usize, output: Output) {
        let (now, parse) = (self.now, |json: String| json.parse::<Value>().expect("JSON"));
        match output {
            Output::Send { to, frame } => {
                let to = usize::from(to.0[0]) - 1;
                if self.deaf != Some(to) && !self.isolated.contains(&at) && !self.isolated.contains(&to) {
                    self.nodes[to].frame(now, id(at), &frame);
                }
            }
            Output::Write(write) => {
                write.apply_to(&mut self.disks[at]);
                self.nodes[at].with_consensus(now, |raft| raft.written(now, write.number, true));
            }
            Output::Reply(id, reply) => {
                let answer = match reply {
                    Ok(result) => Ok(parse(result)),
                    Err(refusal) => Err(refusal.uri.rsplit('.').next().expect("a part").to_owned()),
                };
                assert_eq!(self.replies.insert(id, answer), None, "a second reply");
            }
            Output::Progress(id, json) => self.progress.entry(id).or_default().push(parse(json)),
            other => {
                let Output::Event { session, json, .. } = other else { panic!("unexpected {other:?}") };
                self.events.push(((at, session), parse(json)));
            }
        }
    }
}

fn machine(now: Instant, at: usize, boot: u64, stored: Stored, sessions: &[u64]) -> Coordination {
    let settings = Settings { bootstrap_expect: 3, eligible: at != OUTSIDE, ..Settings::default() };
    let raft_group = Consensus::new(now, id(at), settings, boot, stored, State::default());
    let mut node = Coordination::new(now, id(at), boot, Some(raft_group));
    node.members(now, &(0..NODES).map(id).collect::<Vec<_>>());
    node.data_plane(now, 1, sessions.iter().map(|session| (REALM.to_owned(), *session)).collect());
    node
}

fn id(at: usize) -> NodeId {
    NodeId([at as u8 + 1; 16])
}

pub const NODES: usize = 4;
pub const OUTSIDE: usize = 3;
pub const REALM: &str = "shop";

//! Machines joined by instant links and disks, with shards that keep grants and marks.

use base::ids::{NodeId, RealmId};
use cluster::routes::marks::MarkChange;
use consensus::{Consensus, Settings, Stored};
use coordination::{Call, Coordination, Output, State};
use model::names::{Ended, GRANTED, Grant, RESTORE, REVOKED, Scope};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The index of a node, and a session id or [`OPERATOR`].
pub type Caller = (usize, u64);
pub const OPERATOR: u64 = 0;

pub struct World {
    now: Instant,
    has_consensus: bool,
    nodes: Vec<Node>,
    last_id: u64,
    replies: BTreeMap<u64, Value>,
    /// The reasons of all revocations.
    pub revoked: Vec<(Caller, Value)>,
    /// A node that counts as alive, and whose frames are lost.
    pub silent: Option<usize>,
}

struct Node {
    machine: Coordination,
    stored: Stored,
    reaches: BTreeSet<usize>,
    grants: BTreeMap<(u64, String, Scope), Grant>,
    marks: BTreeSet<(usize, u64, String)>,
}

pub fn node_id(at: usize) -> NodeId {
    NodeId([at as u8 + 1; 16])
}

impl World {
    /// Nodes 0 to 2 vote; 3 and 4 are outside the Raft group.
    pub fn new(has_consensus: bool) -> Self {
        let (now, nodes, replies, revoked) = (Instant::now(), Vec::new(), BTreeMap::new(), Vec::new());
        let mut world = Self { now, has_consensus, nodes, last_id: 0, replies, revoked, silent: None };
        for at in 0..NODES {
            let (stored, reaches, grants, marks) = Default::default();
            let machine = world.boot(at, Stored::new());
            world.nodes.push(Node { machine, stored, reaches, grants, marks });
            world.link_data_plane(at);
        }
        world.cut(&[]);
        world.run(15_000);
        world
    }

    fn boot(&mut self, at: usize, stored: Stored) -> Coordination {
        self.last_id += 1;
        let settings = Settings { bootstrap_expect: 3, eligible: at < 3, ..Settings::default() };
        let raft_group =
            || Consensus::new(self.now, node_id(at), settings, self.last_id, stored, State::default());
        Coordination::new(self.now, node_id(at), self.last_id, self.has_consensus.then(raft_group))
    }

    fn link_data_plane(&mut self, at: usize) {
        let grants = self.nodes[at].grants.clone();
        let sessions = grants.keys().map(|(session, ..)| (REALM.to_owned(), *session)).collect();
        self.nodes[at].machine.data_plane(self.now, 1, sessions);
        for ((session, ..), grant) in grants {
            self.begin((at, session), RESTORE, json!(grant));
        }
    }

    /// Restarts a control plane, which is then isolated. Its data plane goes on.
    pub fn restart(&mut self, at: usize) {
        self.cut(&[at]);
        self.nodes[at].machine = self.boot(at, self.nodes[at].stored.clone());
        self.nodes[at].marks.clear();
        self.link_data_plane(at);
    }

    /// Isolates these nodes from the others, and heals all other network splits.
    pub fn cut(&mut self, side: &[usize]) {
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let is_near = |other: &usize| *other != at && side.contains(other) == side.contains(&at);
            let reaches: BTreeSet<_> = (0..NODES).filter(is_near).collect();
            node.machine.members(self.now, &reaches.iter().copied().map(node_id).collect::<Vec<_>>());
            node.reaches.difference(&reaches).for_each(|it| node.machine.link_down(self.now, node_id(*it)));
            reaches.difference(&node.reaches).for_each(|it| node.machine.link_up(self.now, node_id(*it)));
            node.reaches = reaches;
        }
    }

    pub fn leader(&self) -> usize {
        self.nodes.iter().position(|node| node.machine.raft_group().unwrap().is_leader()).unwrap()
    }

    pub fn end(&mut self, (at, session): Caller) {
        self.nodes[at].grants.retain(|(other, ..), _| *other != session);
        self.nodes[at].machine.session_ended(self.now, REALM, session);
        self.settle();
    }

    pub fn begin(&mut self, (at, session): Caller, procedure: &str, kwargs: Value) -> u64 {
        self.last_id += 1;
        let call = Call {
            realm: REALM.to_owned(),
            session: (session != OPERATOR).then_some(session),
            is_operator: session == OPERATOR,
            procedure: procedure.to_owned(),
            kwargs: serde_json::from_value(kwargs).unwrap(),
            args: Vec::new(),
        };
        self.nodes[at].machine.call(self.now, self.last_id, call);
        self.last_id
    }

    /// The result, or the details of the error with the last word of its URI as `error`.
    pub fn reply(&mut self, id: u64) -> Value {
        self.settle();
        for _ in 0..30_000 / STEP_MS {
            if let Some(reply) = self.replies.remove(&id) {
                return reply;
            }
            self.run(STEP_MS);
        }
        panic!("call {id} got no reply");
    }

    pub fn call(&mut self, caller: Caller, procedure: &str, kwargs: Value) -> Value {
        let id = self.begin(caller, procedure, kwargs);
        self.reply(id)
    }

    pub fn register(&mut self, caller: Caller, name: &str, scope: &str) -> Value {
        self.call(caller, "name.register", json!({"name": name, "scope": scope}))
    }

    /// The session that each node finds under a name, or 0. No time passes.
    pub fn owners(&mut self, name: &str) -> [u64; NODES] {
        let mut lookup = |at| self.call((at, OPERATOR), "name.lookup", json!({"name": name}));
        std::array::from_fn(|at| lookup(at)["session"].as_u64().unwrap_or(0))
    }

    pub fn run(&mut self, ms: u64) {
        self.settle();
        for _ in 0..ms / STEP_MS {
            self.now += Duration::from_millis(STEP_MS);
            for node in &mut self.nodes {
                if node.machine.deadline().is_some_and(|at| at <= self.now) {
                    node.machine.timeout(self.now);
                }
            }
            self.settle();
        }
    }

    fn settle(&mut self) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for at in 0..NODES {
                self.copy_marks(at);
                while let Some(output) = self.nodes[at].machine.poll() {
                    is_busy = true;
                    self.carry(at, output);
                }
            }
        }
    }

    fn copy_marks(&mut self, at: usize) {
        let mut marks = BTreeSet::new();
        for &other in &self.nodes[at].reaches {
            let grants = self.nodes[other].grants.iter();
            marks.extend(grants.filter_map(|((session, ..), grant)| Some((other, *session, grant.mark()?))));
        }
        let node = &mut self.nodes[at];
        for mark in marks.symmetric_difference(&node.marks) {
            let ((other, session, text), is_held) = (mark.clone(), marks.contains(mark));
            let change =
                MarkChange { node: node_id(other), realm: RealmId::of(REALM), session, text, is_held };
            node.machine.marks(self.now, &[change]);
        }
        node.marks = marks;
    }

    fn carry(&mut self, at: usize, output: Output) {
        let (node, now) = (&mut self.nodes[at], self.now);
        match output {
            Output::Send { to, frame } => {
                let to = usize::from(to.0[0] - 1);
                if node.reaches.contains(&to) && self.silent.is_none_or(|it| it != at && it != to) {
                    self.nodes[to].machine.frame(now, node_id(at), &frame);
                }
            }
            Output::Write(write) => {
                write.apply_to(&mut node.stored);
                node.machine.with_consensus(now, |raft| raft.written(now, write.number, true));
            }
            Output::Reply(id, Ok(result)) => _ = self.replies.insert(id, result.parse().unwrap()),
            Output::Reply(id, Err(coordination::Refusal { uri, details, .. })) => {
                let mut error = details.unwrap_or_else(|| json!({}));
                error["error"] = json!(uri.rsplit('.').next());
                self.replies.insert(id, error);
            }
            Output::Event { session, topic, json, .. } => {
                let Ended { name, scope } = Ended::from_json(&json).unwrap();
                let key = (session, name, scope);
                node.grants.remove(&key);
                match topic {
                    GRANTED => _ = node.grants.insert(key, Grant::from_json(&json).unwrap()),
                    REVOKED => {
                        self.revoked.push(((at, session), json.parse::<Value>().unwrap()["reason"].take()))
                    }
                    _ => {}
                }
            }
            other => panic!("{other:?}"),
        }
    }
}

const NODES: usize = 5;
const REALM: &str = "realm1";
const STEP_MS: u64 = 50;

//! The interface between [`Coordination`](crate::Coordination) and its services.

use crate::arguments::Freshness;
use crate::callers::Callers;
use crate::ledger::Notice;
use crate::state::{Command, State};
use crate::values::{Call, DISABLED, Holder, Outcome, Output, Refusal, WallTime, encode};
use base::ids::NodeId;
use cluster::routes::marks::MarkChange;
use serde_json::Value;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Deref;
use std::time::Instant;

/// The part of locks, names, groups or a store that runs on each node.
pub trait Service {
    /// An error becomes the reply.
    fn call(&mut self, _cx: &mut Context, _id: u64, call: &Call) -> Result<(), Refusal> {
        Err(Refusal::no_procedure(call))
    }
    /// An open call gets no reply. Every service hears of every id.
    fn cancel(&mut self, _cx: &mut Context, _id: u64) {}
    /// Ends a proposal or barrier, once. The state includes it, and its notices came before.
    fn done(&mut self, _cx: &mut Context, _tag: u64, _outcome: Outcome) {}
    /// Notices begin with [`Notice::Reset`], once the state is known to be current.
    fn notice(&mut self, _cx: &mut Context, _notice: &Notice) {}
    fn frame(&mut self, _cx: &mut Context, _from: NodeId, _bytes: &[u8]) {}
    fn link(&mut self, _cx: &mut Context, _node: NodeId, _is_up: bool) {}
    fn members(&mut self, _cx: &mut Context) {}
    fn session_ended(&mut self, _cx: &mut Context, _holder: &Holder) {}
    /// The shards of these sessions hang. The sessions lose what they hold, and may go on later.
    fn sessions_hung(&mut self, _cx: &mut Context, _holders: &BTreeSet<Holder>) {}
    /// The data plane has told its epoch and its sessions.
    fn data_plane(&mut self, _cx: &mut Context) {}
    fn marks(&mut self, _cx: &mut Context, _changes: &[MarkChange]) {}
    /// Follows each batch of inputs.
    fn flush(&mut self, _cx: &mut Context) {}
    fn timeout(&mut self, _cx: &mut Context) {}
    fn deadline(&self) -> Option<Instant> {
        None
    }
}

/// Names a part of the machine. The number is the first byte of the frames for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Core = 0,
    Mirror = 1,
    Feed = 2,
    Holders = 3,
    Expiry = 4,
    Locks = 5,
    Kv = 6,
    Names = 7,
    Groups = 8,
    Crdt = 9,
}

/// This node's view of itself and the cluster.
#[derive(Default)]
pub struct Surroundings {
    pub node: NodeId,
    /// Differs at each start of the control plane.
    pub boot: u64,
    /// The epoch of the data plane, once it has told its sessions.
    pub epoch: Option<u64>,
    /// The latest reading of the cluster's clock.
    pub time: Option<WallTime>,
    /// A core is formed, or this node is set to form one.
    pub has_consensus: bool,
    pub is_formed: bool,
    pub has_leader: bool,
    /// The state has caught up with the core since this node started.
    pub is_synced: bool,
    /// The term, while this node is the leader.
    pub leading: Option<u64>,
    /// The other nodes that gossip takes for alive.
    pub alive: BTreeSet<NodeId>,
    pub links: BTreeSet<NodeId>,
}

impl Surroundings {
    pub fn holder(&self, call: &Call) -> Option<Holder> {
        call.session.map(|session| self.session(&call.realm, session))
    }

    /// A session of this node's data plane.
    pub fn session(&self, realm: &str, session: u64) -> Holder {
        Holder { node: self.node, epoch: self.epoch.unwrap_or(0), realm: realm.to_owned(), session }
    }

    pub fn require_consensus(&self) -> Result<(), Refusal> {
        let advice = "the consensus core is off: set consensus.bootstrap_expect to the number of first nodes";
        if self.has_consensus { Ok(()) } else { Err(Refusal::new(DISABLED, advice)) }
    }
}

/// Collects the effects of services.
#[derive(Default)]
pub(crate) struct Effects {
    pub callers: Callers,
    pub requests: Vec<(Asker, Request)>,
    pub outputs: VecDeque<Output>,
}

impl Effects {
    pub fn reply(&mut self, id: u64, outcome: Outcome) {
        if self.callers.close(id) {
            self.outputs.push_back(Output::Reply(id, outcome.map(|result| result.to_string())));
        }
    }
}

/// A service and its tag for a request.
pub(crate) type Asker = (Kind, u64);

pub(crate) enum Request {
    Propose(Vec<u8>),
    Read(Freshness),
}

pub struct Context<'a> {
    pub now: Instant,
    pub state: &'a State,
    pub(crate) kind: Kind,
    pub(crate) surroundings: &'a Surroundings,
    pub(crate) effects: &'a mut Effects,
}

impl Context<'_> {
    /// Whether the holder was a session of this node and is known to be gone.
    pub fn has_ended(&self, holder: &Holder) -> bool {
        holder.node == self.node && self.epoch.is_some() && !self.effects.callers.is_live(holder)
    }

    pub fn propose(&mut self, tag: u64, command: Command) {
        let command = match self.time {
            Some(time) => Command::Stamped(time.us(self.now), Box::new(command)),
            None => command,
        };
        self.effects.requests.push(((self.kind, tag), Request::Propose(encode(&command))));
    }

    /// Done when the state has all that was committed before now: reading it then is linearizable.
    pub fn barrier(&mut self, tag: u64) {
        self.read(tag, Freshness::default());
    }

    /// Done when the state is as current as demanded.
    pub fn read(&mut self, tag: u64, freshness: Freshness) {
        self.effects.requests.push(((self.kind, tag), Request::Read(freshness)));
    }

    /// Sends to the same service on another node. Without a link the frame is lost.
    pub fn send(&mut self, to: NodeId, bytes: &[u8]) {
        if self.links.contains(&to) {
            self.output(Output::Send { to, frame: [&[self.kind as u8], bytes].concat() });
        }
    }

    pub fn reply(&mut self, id: u64, outcome: Outcome) {
        self.effects.reply(id, outcome);
    }

    pub fn progress(&mut self, id: u64, result: &Value) {
        if self.effects.callers.is_open(id) {
            self.output(Output::Progress(id, result.to_string()));
        }
    }

    /// Tells the holder, if it is a live session of this node.
    pub fn event(&mut self, holder: &Holder, topic: &'static str, details: &Value) {
        if self.effects.callers.is_live(holder) {
            let (realm, session) = (holder.realm.clone(), holder.session);
            self.output(Output::Event { realm, session, topic, json: details.to_string() });
        }
    }

    pub fn output(&mut self, output: Output) {
        self.effects.outputs.push_back(output);
    }
}

impl Deref for Context<'_> {
    type Target = Surroundings;

    fn deref(&self) -> &Surroundings {
        self.surroundings
    }
}

//! Carries frames through a third node while the link between two live nodes is down or silent. Sans-IO.
//!
//! ```text
//! is forwarded u8 │ the far node [16] │ channel u8, or a probe or its echo │ body
//! ```
//! A detour exists while probes come through it. Its frames may be lost or overtaken, so only protocols that
//! repair this use it: Raft and its clients.

use crate::links::{Channel, FRAME_BYTES_MAX};
use base::ids::NodeId;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Detours {
    /// The live nodes without a working link, each with its helper and the time of the last proof.
    troubled: BTreeMap<NodeId, Option<(NodeId, Instant)>>,
    /// Counts rounds of probes, so that all helpers are tried in turn.
    rounds: usize,
}

pub enum Received {
    /// For the channel [`Channel::Detour`] of this node.
    Send(NodeId, Bytes),
    /// From this node.
    Deliver(NodeId, Channel, Bytes),
    Nothing,
}

impl Detours {
    /// Takes the state of the links, about every [`PROBE_PERIOD`]. Returns probes with their helpers.
    pub fn follow(&mut self, now: Instant, troubled: &[NodeId], working: &[NodeId]) -> Vec<(NodeId, Bytes)> {
        let holds = |(helper, at): &(NodeId, Instant)| working.contains(helper) && now < *at + PROOF_LIFE;
        let kept = |node: &NodeId| (*node, self.troubled.get(node).copied().flatten().filter(holds));
        self.troubled = troubled.iter().map(kept).collect();
        self.rounds += 1;
        // The helpers change only after a pass over all troubled nodes, so that each meets every helper.
        let pass = self.rounds / troubled.len().div_ceil(NODES_SOUGHT).max(1);
        let others = working.iter().cycle().skip(pass % working.len().max(1));
        let others = others.take(working.len().min(HELPERS_TRIED));
        let kept = self.troubled.iter().filter_map(|(node, proof)| Some(((*proof)?.0, *node)));
        let lacking = self.troubled.iter().filter(|(_, proof)| proof.is_none()).map(|(node, _)| *node);
        let lacking: Vec<_> = lacking.collect();
        let sought = lacking.iter().cycle().skip(self.rounds * NODES_SOUGHT % lacking.len().max(1));
        let sought = sought.take(lacking.len().min(NODES_SOUGHT));
        let tried = sought.flat_map(|node| others.clone().map(|helper| (*helper, *node)));
        kept.chain(tried).map(|(helper, node)| (helper, frame(false, node, PROBE, &[]))).collect()
    }

    pub fn receive(&mut self, now: Instant, from: NodeId, bytes: &Bytes) -> Received {
        let Some((&[is_forwarded, ref node @ .., kind], body)) = bytes.split_first_chunk::<HEAD_BYTES>()
        else {
            return Received::Nothing;
        };
        let node = NodeId(*node);
        if is_forwarded == 0 {
            return Received::Send(node, frame(true, from, kind, body));
        }
        if let (PROBE | ECHO, Some(proof)) = (kind, self.troubled.get_mut(&node))
            && proof.is_none_or(|(helper, _)| helper == from)
        {
            *proof = Some((from, now));
        }
        match Channel::from_number(kind) {
            Some(channel @ (Channel::Coordination | Channel::Partitions)) => {
                Received::Deliver(node, channel, bytes.slice(HEAD_BYTES..))
            }
            _ if kind == PROBE => Received::Send(from, frame(false, node, ECHO, &[])),
            _ => Received::Nothing,
        }
    }

    /// The helper and its frame, if `to` has a detour.
    pub fn wrap(&self, to: NodeId, channel: Channel, body: &[u8]) -> Option<(NodeId, Bytes)> {
        let (helper, _) =
            (*self.troubled.get(&to)?).filter(|_| HEAD_BYTES + body.len() <= FRAME_BYTES_MAX)?;
        Some((helper, frame(false, to, channel as u8, body)))
    }

    /// The nodes that have a detour, each with its helper.
    pub fn helpers(&self) -> BTreeMap<NodeId, NodeId> {
        self.troubled.iter().filter_map(|(node, proof)| Some((*node, (*proof)?.0))).collect()
    }
}

/// The nodes that frames reach, by a link or a detour. Each input returns the news for a protocol, if any:
/// whether the node is reached now.
#[derive(Default)]
pub struct Paths {
    linked: BTreeSet<NodeId>,
    detoured: BTreeSet<NodeId>,
}

impl Paths {
    pub fn link(&mut self, node: NodeId, is_up: bool) -> Option<bool> {
        let is_changed = if is_up { self.linked.insert(node) } else { self.linked.remove(&node) };
        (is_up || (is_changed && !self.detoured.contains(&node))).then_some(is_up)
    }

    pub fn detour(&mut self, node: NodeId, is_up: bool) -> Option<bool> {
        let is_changed = if is_up { self.detoured.insert(node) } else { self.detoured.remove(&node) };
        (is_changed && !self.linked.contains(&node)).then_some(is_up)
    }

    pub fn reaches(&self, node: NodeId) -> bool {
        self.linked.contains(&node) || self.detoured.contains(&node)
    }
}

fn frame(is_forwarded: bool, node: NodeId, kind: u8, body: &[u8]) -> Bytes {
    [&[u8::from(is_forwarded)][..], &node.0, &[kind], body].concat().into()
}

pub const PROBE_PERIOD: Duration = Duration::from_millis(250);
/// A link whose ping is unanswered for this long counts as troubled.
pub const STALL_TIME: Duration = Duration::from_millis(400);
const PROOF_LIFE: Duration = Duration::from_millis(1_500);
const HELPERS_TRIED: usize = 3;
/// Nodes for which one round seeks a detour. In an overloaded cluster all links are troubled, and probes for
/// all would keep it overloaded.
const NODES_SOUGHT: usize = 2;
const HEAD_BYTES: usize = 18;
const PROBE: u8 = 0;
const ECHO: u8 = 255;

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId([1; 16]);
    const B: NodeId = NodeId([2; 16]);
    const C: NodeId = NodeId([3; 16]);

    fn sent(received: Received) -> (NodeId, Bytes) {
        let Received::Send(to, frame) = received else { panic!("nothing is sent") };
        (to, frame)
    }

    #[test]
    fn frames_go_through_a_helper_while_probes_return() {
        let ([mut a, mut b, mut c], now) = ([(); 3].map(|()| Detours::default()), Instant::now());
        let [(C, probe)] = &a.follow(now, &[B], &[C])[..] else { panic!("one probe for the helper") };
        assert!(a.wrap(B, Channel::Partitions, b"early").is_none());
        let (B, probe) = sent(c.receive(now, A, probe)) else { panic!("it is forwarded") };
        let (C, echo) = sent(b.receive(now, C, &probe)) else { panic!("it is answered") };
        a.receive(now, C, &sent(c.receive(now, B, &echo)).1);

        let (C, frame) = a.wrap(B, Channel::Partitions, b"hello").unwrap() else { panic!("the helper") };
        let arrived = b.receive(now, C, &sent(c.receive(now, A, &frame)).1);
        assert!(matches!(arrived, Received::Deliver(A, Channel::Partitions, body) if body == "hello"));
        a.follow(now + PROOF_LIFE, &[B], &[C]);
        assert!(a.helpers().is_empty());
    }

    #[test]
    fn many_troubled_nodes_are_sought_in_turn_through_every_helper() {
        let nodes: Vec<_> = (0..50).map(|number| NodeId([number; 16])).collect();
        let ((troubled, working), mut detours) = (nodes.split_at(40), Detours::default());
        let mut tried = BTreeSet::new();
        for _ in 0..troubled.len() * working.len() / NODES_SOUGHT {
            let probes = detours.follow(Instant::now(), troubled, working);
            assert_eq!(probes.len(), NODES_SOUGHT * HELPERS_TRIED);
            tried.extend(probes);
        }
        assert_eq!(tried.len(), troubled.len() * working.len());
    }

    #[test]
    fn a_node_is_lost_only_with_its_last_path() {
        let mut paths = Paths::default();
        assert_eq!([paths.link(A, true), paths.detour(A, true)], [Some(true), None]);
        assert_eq!([paths.link(A, false), paths.detour(A, false)], [None, Some(false)]);
    }
}

//! The pipes between the inbox and those of other nodes. They also carry operators' questions about queues.

use crate::io::cluster_events::ClusterEvent;
use crate::io::inbox::shards::WAITING_BYTES_MAX;
use crate::io::links::{LinkEvent, Links};
use base::ids::{NodeId, RealmId};
use base::pipe::{Pipe, PipeError};
use bytes::Bytes;
use cluster::links::Channel;
use cluster::links::table::ConnectionId;
use cluster::swim::State;
use model::inbox::Body;
use mqtt_legacy::Inbox;
use mqtt_store::Queue;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use tokio::sync::oneshot;
use tracing::warn;

#[derive(Default)]
pub struct Peers {
    linked: BTreeMap<NodeId, Peer>,
    /// When to offer packets again that a full link has refused.
    pub retry_at: Option<u64>,
}

struct Peer {
    /// The link on which the pipe began.
    link: ConnectionId,
    pipe: Pipe,
    refused: Option<Bytes>,
    /// Answers come in the order of the questions.
    askers: VecDeque<oneshot::Sender<Queues>>,
}

/// The queue of each client that was asked for, if the node has it.
pub type Queues = Vec<Option<Queue>>;

#[derive(Serialize, Deserialize)]
enum Message {
    Frame(Body),
    Question(RealmId, Vec<String>),
    Answer(Queues),
}

impl Peers {
    pub fn take(&mut self, machine: &mut Inbox, (now, links): (u64, &Links), event: ClusterEvent) {
        match event {
            ClusterEvent::Members(view) => {
                // A node that has left or was replaced is a voter only while it has a mailbox or a copy.
                let members = view
                    .members
                    .iter()
                    .filter(|member| member.state != State::Left && !view.is_replaced(member));
                machine.members(now, &members.map(|member| member.identity.id()).collect::<Vec<_>>());
            }
            ClusterEvent::Peer(LinkEvent::Up { node, link, .. }) => {
                self.unlink(machine, now, node);
                let peer = Peer { link, pipe: Pipe::default(), refused: None, askers: VecDeque::new() };
                self.linked.insert(node, peer);
                machine.linked(now, node);
            }
            ClusterEvent::Peer(LinkEvent::Down { node, .. }) => self.unlink(machine, now, node),
            ClusterEvent::Peer(LinkEvent::Frame { node, channel: Channel::Inbox, body }) => {
                if let Some(peer) = self.linked.get_mut(&node)
                    && let Err(error) = peer.receive(machine, now, node, &body)
                {
                    warn!(%node, %error, "closing the link to a node because of its MQTT channel");
                    links.close(node);
                    self.unlink(machine, now, node);
                }
            }
            ClusterEvent::Peer(_) | ClusterEvent::Links(_) => {}
        }
    }

    pub fn send(&mut self, machine: &mut Inbox, (now, links): (u64, &Links)) {
        self.retry_at = None;
        for (node, Peer { link, pipe, refused, .. }) in &mut self.linked {
            while pipe.waiting_bytes() < WAITING_BYTES_MAX
                && let Some(frame) = machine.poll_frame(*node)
            {
                pipe.send(&Message::Frame(Body(frame.into())));
            }
            while let Some(packet) = refused.take().or_else(|| pipe.next_packet().map(Bytes::from)) {
                if !links.send_on(*node, Some(*link), Channel::Inbox, packet.clone()) {
                    (*refused, self.retry_at) = (Some(packet), Some(now + LINK_RETRY_MS));
                    break;
                }
            }
        }
    }

    /// Asks the owner of sessions for their queues. None: it is not linked, or far behind with its answers.
    pub fn ask(
        &mut self,
        owner: NodeId,
        realm: RealmId,
        clients: Vec<String>,
    ) -> Option<oneshot::Receiver<Queues>> {
        let peer = self.linked.get_mut(&owner).filter(|peer| peer.askers.len() < QUESTIONS_MAX)?;
        let (asker, answer) = oneshot::channel();
        peer.askers.push_back(asker);
        peer.pipe.send(&Message::Question(realm, clients));
        Some(answer)
    }

    pub fn has_links(&self) -> bool {
        !self.linked.is_empty()
    }

    fn unlink(&mut self, machine: &mut Inbox, now: u64, node: NodeId) {
        if self.linked.remove(&node).is_some() {
            machine.unlinked(now, node);
        }
    }
}

impl Peer {
    fn receive(
        &mut self,
        machine: &mut Inbox,
        now: u64,
        from: NodeId,
        packet: &[u8],
    ) -> Result<(), PipeError> {
        self.pipe.receive(packet)?;
        while let Some(message) = self.pipe.next_message()? {
            match message {
                Message::Frame(frame) => machine.frame(now, from, &frame.0),
                Message::Question(realm, clients) => {
                    let queues = clients.iter().map(|client| machine.session(realm, client)?.queue);
                    self.pipe.send(&Message::Answer(queues.collect()));
                }
                Message::Answer(queues) => _ = self.askers.pop_front().map(|asker| asker.send(queues)),
            }
        }
        Ok(())
    }
}

const LINK_RETRY_MS: u64 = 5;
/// Unanswered questions to one node.
const QUESTIONS_MAX: usize = 64;

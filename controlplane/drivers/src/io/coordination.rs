//! The task that owns [`Coordination`]. Other tasks use a [`CoordinationHandle`].
//!
//! ```text
//! handle, members, links ─▶ Coordination ─▶ links, deliveries
//!                              ▲     └▶ Write ─▶ disk, on another thread
//!                              └───── flushed ◀───┘
//! ```
//! A turn takes all waiting inputs before any output, so that they share frames and one flush.

mod handle;

pub use handle::{CoordinationHandle, Report};

use crate::io::cluster_events::{ClusterEvent, ClusterEvents};
use crate::io::disk::Disk;
use crate::io::driver::{next_event, sleep_until, spawn_vital};
use crate::io::links::LinkEvent;
use base::ids::NodeId;
use cluster::links::detours::Paths;
use cluster::links::{Channel, FRAME_BYTES_MAX};
use consensus::{Consensus, Role};
use coordination::{Coordination, Output, State};
use model::config::{Config, Discovery};
use model::security::order::Reply;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use store::db::{self, OpenError, consensus_log};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{error, info};

/// Starts the task. The receiver gets the outputs for clients, in order; the task waits while it is full.
pub fn start(
    config: &Config,
    node: NodeId,
    cluster: Option<ClusterEvents>,
) -> Result<(CoordinationHandle, mpsc::Receiver<Output>), OpenError> {
    let (mut log, stored) = consensus_log::open(&config.data_dir.join(db::FOLDER))?;
    let (now, (boot, seed)) = (Instant::now(), uuid::Uuid::new_v4().as_u64_pair());
    let is_expected = config.consensus.bootstrap_expect > 0;
    let raft_group = (is_expected || cluster.is_some() || !stored.is_empty())
        .then(|| Consensus::new(now, node, settings(config), seed, stored, State::default()));
    if raft_group.as_ref().is_some_and(|raft_group| raft_group.status(now).counters.replicas_discarded > 0) {
        log.set_aside();
    }
    let (sender, inputs) = mpsc::channel(INPUTS_MAX);
    let (deliveries, delivered) = mpsc::channel(DELIVERIES_MAX);
    let task = Task {
        machine: Coordination::new(now, node, boot, raft_group),
        node,
        config: config.consensus.clone(),
        inputs,
        cluster,
        paths: Paths::default(),
        disk: Disk::new(log, |log, write| consensus_log::commit(log, &write.remove, &write.put)),
        deliveries,
        operations: BTreeMap::new(),
        operation_next: OPERATION_FIRST,
        standing: watch::Sender::new(Standing { role: Role::Client, leader: None }),
    };
    spawn_vital("coordination", task.run());
    Ok((CoordinationHandle { inputs: sender }, delivered))
}

fn settings(config: &Config) -> consensus::Settings {
    let (keys, is_alone) = (&config.consensus, config.cluster.discovery == Discovery::None);
    consensus::Settings {
        bootstrap_expect: keys.bootstrap_expect.into(),
        eligible: keys.eligible && config.roles.votes(),
        priority: keys.priority,
        failure_domain: config.cluster.failure_domain.clone(),
        voters_max: keys.voters_max.into(),
        standbys_max: keys.standbys_max.into(),
        heartbeat: keys.heartbeat,
        election_timeout: keys.election_timeout,
        bootstrap_window: if is_alone { Duration::ZERO } else { keys.bootstrap_window },
        reconcile_debounce: keys.reconcile_debounce,
        request_timeout: keys.request_timeout,
        snapshot_entries: keys.snapshot_entries.into(),
    }
}

type Input = Box<dyn FnOnce(&mut Task, Instant) + Send>;

struct Task {
    machine: Coordination,
    node: NodeId,
    config: model::config::Consensus,
    inputs: mpsc::Receiver<Input>,
    /// None: the node is in no cluster.
    cluster: Option<ClusterEvents>,
    paths: Paths,
    disk: Disk<consensus::Write>,
    deliveries: mpsc::Sender<Output>,
    /// Operators that wait for an answer; the Raft group bounds their number and time.
    operations: BTreeMap<u64, oneshot::Sender<Reply>>,
    operation_next: u64,
    standing: watch::Sender<Standing>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Standing {
    role: Role,
    leader: Option<NodeId>,
}

impl Task {
    async fn run(mut self) {
        loop {
            self.drain_outputs().await;
            self.publish_standing();
            tokio::select! {
                input = self.inputs.recv() => match input {
                    Some(input) => input(&mut self, Instant::now()),
                    None => return,
                },
                event = next_event(&mut self.cluster) => self.on_cluster_event(event),
                (write, is_flushed) = self.disk.written() => {
                    let now = Instant::now();
                    self.machine.with_consensus(now, |raft| raft.written(now, write.number, is_flushed));
                }
                () = sleep_until(self.machine.deadline()) => {}
            }
            self.take_waiting();
        }
    }

    /// Timers come last, so that a heartbeat that has arrived prevents an election.
    fn take_waiting(&mut self) {
        while let Some(event) = self.cluster.as_mut().and_then(ClusterEvents::try_next) {
            self.on_cluster_event(event);
        }
        let now = Instant::now();
        for _ in 0..INPUTS_MAX {
            let Ok(input) = self.inputs.try_recv() else { break };
            input(self, now);
        }
        if self.machine.deadline().is_some_and(|deadline| deadline <= now) {
            self.machine.timeout(now);
        }
    }

    fn on_cluster_event(&mut self, event: ClusterEvent) {
        let now = Instant::now();
        match event {
            ClusterEvent::Members(members) => {
                let living: Vec<_> = members.living().map(|member| member.identity.id()).collect();
                self.machine.members(now, &living);
            }
            ClusterEvent::Peer(LinkEvent::Frame { node, body, .. }) => self.machine.frame(now, node, &body),
            ClusterEvent::Peer(event) => match event.follow(&mut self.paths) {
                Some((node, true)) => self.machine.link_up(now, node),
                Some((node, false)) => self.machine.link_down(now, node),
                None => {}
            },
            ClusterEvent::Links(_) => {}
        }
    }

    async fn drain_outputs(&mut self) {
        while let Some(output) = self.machine.poll() {
            match output {
                Output::Send { to, frame } => self.send(to, frame),
                Output::Write(write) => self.disk.write(write.into()),
                Output::Reply(id @ OPERATION_FIRST.., reply) => {
                    if let Some(operator) = self.operations.remove(&id) {
                        let _ =
                            operator.send(reply.map_or_else(Reply::from, |result| Reply::Done { result }));
                    }
                }
                // Fails only while the control plane stops.
                output => _ = self.deliveries.send(output).await,
            }
        }
    }

    /// A frame that is not queued is recovered by its protocol.
    fn send(&self, to: NodeId, frame: Vec<u8>) {
        if frame.len() > FRAME_BYTES_MAX {
            error!(node = %to, bytes = frame.len(), "a frame is too long for a link");
        } else if let Some(cluster) = self.cluster.as_ref().filter(|_| self.paths.reaches(to)) {
            cluster.links.send_any_way(to, Channel::Coordination, frame.into());
        }
    }

    fn publish_standing(&self) {
        let Some(raft_group) = self.machine.raft_group() else { return };
        let standing = Standing { role: raft_group.role(), leader: raft_group.leader() };
        if self.standing.send_if_modified(|known| std::mem::replace(known, standing) != standing) {
            let leader = standing.leader.map_or_else(|| "none".to_owned(), |node| node.to_string());
            let (role, term) = (standing.role.as_str(), raft_group.term());
            info!(role, leader, term, "the consensus core has changed");
        }
    }
}

/// Ids below it are those of calls.
const OPERATION_FIRST: u64 = 1 << 63;
/// Inputs that wait for the task; senders pause beyond it.
const INPUTS_MAX: usize = 1_024;
/// Outputs that wait for their way to clients.
const DELIVERIES_MAX: usize = 1_024;

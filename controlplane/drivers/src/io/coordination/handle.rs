//! Access to [`Coordination`] for other tasks.

use crate::io::coordination::{Input, Task};
use crate::io::disk::DiskStats;
use base::ids::NodeId;
use consensus::{Operation, Role, Status};
use coordination::names::values::NameCounts;
use coordination::{Coordination, GroupCounts};
use model::security::order::Reply;
use std::path::PathBuf;
use std::time::Instant;
use store::db::StoreError;
use tokio::sync::{mpsc, oneshot};

/// Calls return none once the task has ended.
#[derive(Clone)]
pub struct CoordinationHandle {
    pub(super) inputs: mpsc::Sender<Input>,
}

/// The state of the Raft group on this node, for operators.
pub struct Report {
    pub node: NodeId,
    /// None: the node neither knows a Raft group nor waits for one.
    pub status: Option<Status>,
    pub voters_max: u8,
    pub disk: DiskStats,
    pub names: NameCounts,
    pub groups: GroupCounts,
    pub locks: usize,
    pub keys: usize,
    pub key_bytes: usize,
}

impl CoordinationHandle {
    /// Gives the machine an input, after all earlier ones. False: the task has ended.
    pub async fn tell(&self, input: impl FnOnce(&mut Coordination, Instant) + Send + 'static) -> bool {
        self.inputs.send(Box::new(|task, now| input(&mut task.machine, now))).await.is_ok()
    }

    pub async fn report(&self) -> Option<Report> {
        self.run(|task, now| {
            let status = task.machine.raft_group().map(|raft_group| raft_group.status(now));
            let state = task.machine.state();
            Report {
                node: task.node,
                status: status
                    .filter(|status| status.raft_group.is_some() || task.config.bootstrap_expect > 0),
                voters_max: task.config.voters_max,
                disk: task.disk.stats().clone(),
                names: task.machine.name_counts(),
                groups: task.machine.group_counts(),
                locks: state.locks.count(),
                keys: state.kv.count(),
                key_bytes: state.kv.bytes(),
            }
        })
        .await
    }

    pub async fn operate(&self, operation: Operation) -> Option<Reply> {
        let (reply, answer) = oneshot::channel();
        let begun = self.run(move |task, now| {
            task.operations.insert(task.operation_next, reply);
            task.machine.operate(now, task.operation_next, operation);
            task.operation_next += 1;
        });
        begun.await?;
        answer.await.ok()
    }

    /// Before the process ends: a leader waits until another voter leads, for an election time-out at most.
    pub async fn hand_over(&self) {
        let begun = self.run(|task, now| {
            let status = task.machine.raft_group()?.status(now);
            task.machine.with_consensus(now, |raft_group| raft_group.stop(now));
            let mut others = status.members.iter().filter(|member| member.node != task.node);
            let waits = status.role == Role::Leader && others.any(|other| other.is_voter && other.is_linked);
            waits.then(|| (task.standing.subscribe(), task.config.election_timeout))
        });
        if let Some((mut standing, time_max)) = begun.await.flatten() {
            let follows = standing.wait_for(|now| now.role != Role::Leader && now.leader.is_some());
            let _ = tokio::time::timeout(time_max, follows).await;
        }
    }

    /// Adds the log to a backup of the objects.
    pub async fn back_up(&self, backup: PathBuf) -> Result<(), StoreError> {
        self.run(|task, _| task.disk.back_up(backup)).await.ok_or(StoreError::Closed)?.await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Task, Instant) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.inputs.send(Box::new(|task, now| _ = reply.send(work(task, now)))).await.ok()?;
        answer.await.ok()
    }
}

//! Access to the persistent MQTT sessions for other tasks.

use crate::io::disk::DiskStats;
use crate::io::inbox::{Input, Task};
use base::ids::{NodeId, RealmId};
use mqtt_store::{Listed, Status};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use store::db::StoreError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

/// Calls return none once the task has ended.
#[derive(Clone)]
pub struct InboxHandle {
    pub(super) inputs: mpsc::UnboundedSender<Input>,
}

/// The state of the persistent sessions on this node, for operators.
pub struct Report {
    pub status: Status,
    pub disk: DiskStats,
}

/// The sessions and messages that a leaving node could not hand over.
pub struct Kept {
    pub sessions: u64,
    pub messages: u64,
}

impl InboxHandle {
    pub async fn report(&self) -> Option<Report> {
        self.run(|task, now| {
            task.machine.timeout(now);
            let mut status = task.machine.status();
            status.counters.records_damaged += task.records_damaged as u64;
            Report { status, disk: task.disk.stats().clone() }
        })
        .await
    }

    /// The first wanted sessions of a realm whose names follow `after` and have `prefix`.
    pub async fn list(
        &self,
        realm: RealmId,
        mut after: String,
        prefix: &str,
        limit: usize,
        is_wanted: impl Fn(&Listed) -> bool,
    ) -> Option<Vec<Listed>> {
        let mut found = Vec::new();
        while found.len() < limit {
            let prefix = prefix.to_owned();
            let slice = self.run(move |task, _| {
                let is_within =
                    |session: &Listed| session.realm == realm && session.client.starts_with(&prefix);
                let sessions = task.machine.sessions(Some((realm, &after)));
                sessions.take_while(is_within).take(SLICE_SESSIONS).collect::<Vec<_>>()
            });
            let slice = slice.await?;
            let Some(last) = slice.last() else { break };
            after = last.client.clone();
            found.extend(slice.into_iter().filter(&is_wanted).take(limit - found.len()));
        }
        self.add_queues(realm, &mut found).await;
        Some(found)
    }

    /// None: no session has this name.
    pub async fn get(&self, realm: RealmId, name: String) -> Option<Listed> {
        let mut found = self.run(move |task, _| task.machine.session(realm, &name)).await??;
        self.add_queues(realm, std::slice::from_mut(&mut found)).await;
        Some(found)
    }

    /// Deletes a session and waits until it is gone. False: its owner or the disk does not answer.
    pub async fn delete(&self, realm: RealmId, client: String) -> bool {
        let name = client.clone();
        let is_begun = self.run(move |task, now| task.machine.remove(now, realm, &name)).await == Some(true);
        is_begun
            && self.until(move |task| task.machine.session(realm, &client).is_none()).await
            && self.flush().await
    }

    /// Tells the other nodes that this one is about to leave.
    pub fn announce_departure(&self) {
        self.tell(|task, now| task.machine.announce_departure(now));
    }

    /// Hands all mailboxes to the nodes that stay. Gives up after `time_max`, or when nothing moves any more.
    pub async fn depart(&self, time_max: Duration) -> Option<Kept> {
        self.tell(|task, now| task.machine.depart(now));
        let start = Instant::now();
        let (mut steps_last, mut moved) = (0, start);
        while let steps @ 1.. = self.run(|task, _| task.machine.departure_steps()).await? {
            if std::mem::replace(&mut steps_last, steps) != steps {
                moved = Instant::now();
            }
            if start.elapsed() >= time_max || moved.elapsed() >= STANDSTILL_MAX {
                break;
            }
            // Counting takes time in proportion to the mailboxes.
            sleep(POLL_INTERVAL + Duration::from_micros(steps as u64)).await;
        }
        self.flush().await;
        let status = self.report().await?.status;
        let (sessions, messages) = (status.owned, status.queued + status.forwarding);
        if sessions + messages > 0 {
            warn!(
                sessions,
                messages, "no other node took these MQTT sessions and messages; they wait for this one"
            );
        }
        Some(Kept { sessions, messages })
    }

    /// Gives up the sessions of a node that is gone for good.
    pub async fn forget(&self, node: NodeId) {
        self.run(move |task, now| task.machine.forget(now, node)).await;
        self.flush().await;
    }

    /// Before the process ends: waits a moment until messages have gone on to other nodes and all is stored.
    pub async fn settle(&self) {
        self.until(|task| !task.nodes.has_links() || task.machine.status().forwarding == 0).await;
        self.flush().await;
    }

    /// Adds the sessions to a backup of the objects.
    pub async fn back_up(&self, backup: PathBuf) -> Result<(), StoreError> {
        self.run(|task, _| task.disk.back_up(backup)).await.ok_or(StoreError::Closed)?.await
    }

    /// Fills in the queues that other nodes have, as far as they answer in time.
    async fn add_queues(&self, realm: RealmId, sessions: &mut [Listed]) {
        let mut by_owner = BTreeMap::<_, Vec<_>>::new();
        for session in sessions.iter_mut().filter(|session| session.queue.is_none()) {
            by_owner.entry(session.owner).or_default().push(session);
        }
        let (mut asked, deadline) = (Vec::new(), Instant::now() + WAIT_MAX);
        for (owner, sessions) in by_owner {
            let clients = sessions.iter().map(|session| session.client.clone()).collect();
            let answer = self.run(move |task, _| task.nodes.ask(owner, realm, clients)).await;
            asked.extend(answer.flatten().map(|answer| (sessions, answer)));
        }
        for (sessions, answer) in asked {
            if let Ok(Ok(queues)) = timeout_at(deadline, answer).await {
                sessions.into_iter().zip(queues).for_each(|(session, queue)| session.queue = queue);
            }
        }
    }

    /// Waits until the changes so far are on disk: they are in the write under way, or in the next.
    async fn flush(&self) -> bool {
        let Some(before) = self.run(|task, _| task.flushes).await else { return false };
        self.until(move |task| task.flushes >= before + 2 || task.disk.is_idle() && task.failed.is_none())
            .await
    }

    /// Whether the condition comes true within [`WAIT_MAX`].
    async fn until(&self, holds: impl Fn(&Task) -> bool + Clone + Send + 'static) -> bool {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let holds = holds.clone();
            match self.run(move |task, _| holds(task)).await {
                Some(false) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                result => return result == Some(true),
            }
        }
    }

    pub(super) fn tell(&self, work: impl FnOnce(&mut Task, u64) + Send + 'static) {
        // Fails only while the control plane stops.
        let _ = self.inputs.send(Box::new(work));
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Task, u64) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.tell(|task, now| _ = reply.send(work(task, now)));
        answer.await.ok()
    }
}

/// Sessions that a search looks at in one turn.
const SLICE_SESSIONS: usize = 256;
/// Longest wait for another node or the disk.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// Long enough to replace a missing copy, with the default of `mqtt.stand_in_after`.
const STANDSTILL_MAX: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

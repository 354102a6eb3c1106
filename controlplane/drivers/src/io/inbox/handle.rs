//! Access to the partitions' thread for other tasks: reports, and the way in which a node stops or leaves.

use crate::io::disk::DiskStats;
use crate::io::inbox::task::{Input, Task};
use base::ids::NodeId;
use mqtt_store::Status;
use partitions::PartitionView;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tracing::warn;

/// Calls return none once the thread has ended.
#[derive(Clone)]
pub struct InboxHandle {
    inputs: mpsc::UnboundedSender<Input>,
}

/// The state of the partitions and of the persistent sessions on this node, for operators.
pub struct Report {
    pub node: NodeId,
    pub status: Status,
    pub disk: DiskStats,
    pub partitions: Vec<PartitionView>,
    pub counters: partitions::Counters,
    pub log_bytes: u64,
    pub is_short_of_room: bool,
    /// Sessions of release 0.1.0 are not in the partitions yet.
    pub is_migrating: bool,
}

/// The sessions and messages that a leaving node could not hand over.
#[derive(Default)]
pub struct Kept {
    pub sessions: u64,
    pub messages: u64,
}

impl InboxHandle {
    pub(super) fn new(inputs: mpsc::UnboundedSender<Input>) -> Self {
        Self { inputs }
    }

    pub async fn report(&self) -> Option<Report> {
        self.run(|task| {
            let (mut status, mut disk) = match task.migration.legacy() {
                Some(legacy) => (legacy.machine.status(), legacy.disk.stats().clone()),
                None => (task.gateway.status(), task.disk.stats.clone()),
            };
            let partitions = task.gateway.partitions();
            status.counters.records_damaged += task.migration.records_damaged;
            disk.error = disk.error.or(partitions.disk_error().map(str::to_owned));
            disk.was_damaged = task.migration.was_damaged;
            Report {
                node: partitions.node(),
                status,
                disk,
                partitions: partitions.view(),
                counters: partitions.counters(),
                log_bytes: partitions.disk_bytes(),
                is_short_of_room: task.disk.is_short_of_room(partitions.now()),
                is_migrating: !task.migration.is_done(),
            }
        })
        .await
    }

    /// The node is about to stop, so others take over its leaders.
    pub fn announce_stop(&self) {
        self.tell(|task| task.presence().is_stopping = true);
    }

    /// The node and its data plane are about to stop.
    pub fn announce_departure(&self) {
        self.announce_stop();
        self.tell(|task| {
            task.migration.legacy().into_iter().for_each(|it| it.machine.announce_departure(it.now))
        });
    }

    /// Before the control plane ends: waits a moment until other nodes lead and all is stored.
    pub async fn settle(&self) {
        self.announce_stop();
        self.until(|task| match task.migration.legacy() {
            Some(legacy) => !legacy.peers.has_links() || legacy.machine.status().forwarding == 0,
            None => task.gateway.is_settled() && task.gateway.partitions().has_handed_over(),
        })
        .await;
        self.flush().await;
    }

    /// As [`Self::settle`], once the data plane has ended too.
    pub async fn depart(&self, time_max: Duration) {
        if self.hand_over_legacy(time_max).await.is_some() {
            return;
        }
        self.settle().await;
        if let Some(sessions @ 1..) = self.run(|task| task.gateway.sessions_needing_this_node()).await {
            warn!(sessions, "without this node, these MQTT sessions have no majority; they wait for it");
        }
    }

    /// Moves all replicas to other nodes, for as long as that makes progress.
    pub async fn leave(&self) -> Option<Kept> {
        if let Some(kept) = self.hand_over_legacy(Duration::MAX).await {
            return Some(kept);
        }
        while !self.run(|task| task.migration.is_done()).await? {
            sleep(20 * POLL_INTERVAL).await;
        }
        self.tell(|task| task.presence().is_leaving = true);
        let (mut before, mut moved) = (Vec::new(), Instant::now());
        loop {
            let (has_heir, views) = self.run(|task| task.gateway.partitions().evacuation()).await?;
            // A copy of any size may take its time; the balancer cancels a move that cannot end.
            if views != before || views.iter().any(PartitionView::is_copying) {
                moved = Instant::now();
            }
            if views.is_empty() || !has_heir || moved.elapsed() >= STANDSTILL_MAX {
                break;
            }
            before = views;
            sleep(5 * POLL_INTERVAL).await;
        }
        self.run(|task| task.gateway.unmoved()).await.map(|(sessions, messages)| kept(sessions, messages))
    }

    /// The node has left its cluster, and serves by itself.
    pub async fn left(&self) {
        self.tell(|task| {
            if task.gateway.forget_sets() {
                task.shards.renew_uplink();
                task.link(None);
            }
        });
        self.flush().await;
    }

    /// Hands the mailboxes of release 0.1.0 to the nodes that stay. None: the node does not use them.
    async fn hand_over_legacy(&self, time_max: Duration) -> Option<Kept> {
        self.run(|task| task.migration.legacy().map(|it| it.machine.depart(it.now))).await??;
        let start = Instant::now();
        let (mut steps_last, mut moved) = (0, start);
        while let steps @ 1.. =
            self.run(|task| task.migration.legacy().map(|it| it.machine.departure_steps())).await??
        {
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
        Some(kept(status.owned, status.queued + status.forwarding))
    }

    /// Declares a node gone for good.
    pub async fn forget(&self, node: NodeId) {
        self.tell(move |task| {
            task.migration.forget(node);
            task.gateway.partitions().forget(node);
        });
        self.flush().await;
    }

    /// Waits until the changes so far are on disk: they are in the write under way, or in the next.
    pub(super) async fn flush(&self) -> bool {
        let flushes = |task: &mut Task| task.migration.legacy().map_or(0, |legacy| legacy.flushes);
        let start = self.run(move |task| (flushes(task), task.gateway.partitions().log_position().end));
        let Some((before, end)) = start.await else { return false };
        self.until(move |task| match task.migration.legacy() {
            Some(legacy) => legacy.flushes >= before + 2 || legacy.is_flushed(),
            None => task.gateway.partitions().log_position().start >= end,
        })
        .await
    }

    /// Whether the condition comes true within [`WAIT_MAX`].
    pub(super) async fn until(&self, holds: impl Fn(&mut Task) -> bool + Clone + Send + 'static) -> bool {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            // So that a turn has followed the last input.
            sleep(POLL_INTERVAL).await;
            match self.run(holds.clone()).await {
                Some(false) if Instant::now() < deadline => {}
                result => return result == Some(true),
            }
        }
    }

    pub(super) fn tell(&self, work: impl FnOnce(&mut Task) + Send + 'static) {
        // Fails only while the control plane stops.
        let _ = self.inputs.send(Box::new(work));
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Task) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.tell(|task| _ = reply.send(work(task)));
        answer.await.ok()
    }
}

fn kept(sessions: u64, messages: u64) -> Kept {
    if sessions + messages > 0 {
        warn!(
            sessions,
            messages, "no other node took these MQTT sessions and messages; they wait for this one"
        );
    }
    Kept { sessions, messages }
}

/// Longest wait for another node or the disk.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(3);
/// Long enough for an election, with the default of `mqtt.stand_in_after`.
const STANDSTILL_MAX: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

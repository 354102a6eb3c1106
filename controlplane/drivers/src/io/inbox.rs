//! The task that owns the [`Inbox`] of persistent MQTT sessions. The driver uses an [`InboxFeed`], other
//! tasks an [`InboxHandle`].
//!
//! ```text
//! shards ◀─ pipes ─▶ Inbox ◀─ pipes ─▶ other nodes
//!                     ▲ └▶ Write ─▶ disk, on another thread
//!                     └─── flushed ◀──┘
//! ```
//! A turn takes all waiting inputs before any output, so that they share packets and one flush. The task
//! never waits for a receiver: outputs stay in the machine while their pipe is full.

mod clock;
mod feed;
mod handle;
mod nodes;
mod shards;

pub use feed::InboxFeed;
pub use handle::{InboxHandle, Kept, Report};

use crate::io::cluster_events::ClusterEvents;
use crate::io::disk::Disk;
use crate::io::driver::{Driver, Handle, next_event, sleep_until, spawn_vital};
use crate::io::inbox::clock::Clock;
use crate::io::inbox::nodes::Nodes;
use crate::io::inbox::shards::Shards;
use base::ids::NodeId;
use local::clock::wall_us;
use model::config::{Config, Discovery};
use mqtt_store::{Inbox, Settings, Write};
use std::sync::Arc;
use std::time::Instant;
use store::db::table_file::TableFile;
use store::db::{self, OpenError, inbox_file};
use tokio::sync::mpsc;

/// The stored sessions before their task runs.
pub struct Loaded {
    machine: Inbox,
    clock: Clock,
    file: TableFile,
    records_damaged: usize,
}

/// Blocks for as long as it takes to read all queues, so call it before the timers of membership start.
pub fn load(config: &Config, node: NodeId) -> Result<Loaded, OpenError> {
    let (file, records, records_damaged) = inbox_file::open(&config.data_dir.join(db::FOLDER))?;
    let clock = Clock::new(Instant::now(), wall_us() / 1_000);
    let seed = uuid::Uuid::new_v4().as_u64_pair().0;
    let machine = Inbox::new(clock.now(), node, seed, settings(config), records);
    Ok(Loaded { machine, clock, file, records_damaged })
}

pub fn start(
    loaded: Loaded,
    cluster: Option<ClusterEvents>,
    driver: &mut Driver,
    handle: Handle,
) -> InboxHandle {
    let Loaded { machine, clock, file, records_damaged } = loaded;
    let (sender, inputs) = mpsc::unbounded_channel();
    let task = Task {
        machine,
        clock,
        inputs,
        shards: Shards::new(handle),
        nodes: Nodes::new(cluster),
        disk: Disk::new(file, |file, write| inbox_file::commit(file, write)),
        failed: None,
        flushes: 0,
        records_damaged,
    };
    spawn_vital("the task of MQTT sessions", task.run());
    let inbox = InboxHandle { inputs: sender };
    driver.inbox = Some(InboxFeed::new(inbox.clone()));
    inbox
}

fn settings(Config { mqtt, cluster, .. }: &Config) -> Settings {
    Settings {
        copies: if cluster.discovery == Discovery::None { 1 } else { mqtt.session_copies },
        sessions_max: mqtt.sessions_max as usize,
        filters_max: mqtt.session_filters_max as usize,
        queue_messages_max: mqtt.queue_messages_max as usize,
        queue_bytes_max: mqtt.queue_bytes_max,
        total_bytes_max: mqtt.stored_bytes_max,
        queue_age_max: mqtt.queue_age_max,
        expiry_max: mqtt.session_expiry_max,
        when_full: mqtt.queue_policy,
        stand_in_after: mqtt.stand_in_after,
        owner_wait: mqtt.owner_wait,
    }
}

/// Work for the task, given the machine's time.
type Input = Box<dyn FnOnce(&mut Task, u64) + Send>;

struct Task {
    machine: Inbox,
    clock: Clock,
    /// Bounded by the windows of the shards' pipes, and by the number of operators that wait.
    inputs: mpsc::UnboundedReceiver<Input>,
    shards: Shards,
    nodes: Nodes,
    disk: Disk<Write>,
    /// A write that has failed, and when it is repeated.
    failed: Option<(Arc<Write>, u64)>,
    flushes: u64,
    /// Records that failed their checksum at this start.
    records_damaged: usize,
}

impl Task {
    async fn run(mut self) {
        loop {
            self.take_waiting();
            self.drain_outputs();
            let deadline = self.deadline().map(|at| self.clock.wake_at(at));
            tokio::select! {
                input = self.inputs.recv() => {
                    let Some(input) = input else { return };
                    self.follow_wall_clock();
                    let now = self.clock.now();
                    input(&mut self, now);
                }
                event = next_event(&mut self.nodes.cluster) => {
                    self.follow_wall_clock();
                    self.nodes.take(&mut self.machine, self.clock.now(), event);
                }
                written = self.disk.written() => match written {
                    (_, true) => {
                        self.flushes += 1;
                        self.machine.flushed(self.clock.now());
                    }
                    (write, false) => self.failed = Some((write, self.clock.now() + WRITE_RETRY_MS)),
                },
                () = sleep_until(deadline) => {}
            }
            // Lets the readers of the sockets add to this turn, and membership run between long turns.
            tokio::task::yield_now().await;
        }
    }

    fn follow_wall_clock(&mut self) {
        self.machine.set_lead(self.clock.follow(Instant::now(), wall_us() / 1_000));
    }

    fn take_waiting(&mut self) {
        self.follow_wall_clock();
        let now = self.clock.now();
        self.machine.timeout(now);
        while let Some(event) = self.nodes.cluster.as_mut().and_then(ClusterEvents::try_next) {
            self.nodes.take(&mut self.machine, now, event);
        }
        for _ in 0..TURN_INPUTS_MAX {
            let Ok(input) = self.inputs.try_recv() else { break };
            input(self, now);
        }
    }

    fn drain_outputs(&mut self) {
        let now = self.clock.now();
        let repeated = self.failed.take_if(|(_, at)| *at <= now).map(|(write, _)| write);
        if let Some(write) = self.machine.poll_write().map(Arc::new).or(repeated) {
            self.disk.write(write);
        }
        self.shards.send(&mut self.machine);
        self.shards.admit_clients(&self.machine, now, self.nodes.cluster.is_none());
        self.nodes.send(&mut self.machine, now);
    }

    fn deadline(&self) -> Option<u64> {
        let repeat_at = self.failed.as_ref().map(|(_, at)| *at);
        [self.machine.deadline(), self.shards.deadline(), self.nodes.retry_at, repeat_at]
            .into_iter()
            .flatten()
            .min()
    }
}

const TURN_INPUTS_MAX: usize = 64;
const WRITE_RETRY_MS: u64 = 500;
/// A pipe in which this much waits takes no further output. It is more than a window, so such a pipe always
/// gets a confirmation, which wakes the task.
const WAITING_BYTES_MAX: usize = 2 * base::pipe::WINDOW_PACKETS as usize * base::pipe::PACKET_BYTES_MAX;

//! The pipes between the inbox and the shards of the linked data plane.

use crate::io::driver::{Event, Handle};
use crate::io::packet::Packets;
use crate::io::uplink::send;
use crate::node::UplinkId;
use base::ids::ShardId;
use base::pipe::{PACKET_BYTES_MAX, Pipe, WINDOW_PACKETS};
use model::inbox;
use model::uplink::{Down, ToData};
use std::error::Error;
use std::sync::Weak;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tracing::warn;

pub struct Shards {
    uplink: Option<UplinkId>,
    /// By shard.
    pipes: Vec<Pipe>,
    /// Since when the data plane waits for its filters, and admits no clients.
    waits_since: Option<Instant>,
    pub joined_at: Option<Instant>,
    /// Bounded by the windows of the pipes.
    jobs: mpsc::UnboundedSender<(UplinkId, Job)>,
}

/// Work that may have to wait for the driver.
enum Job {
    Greet(u8),
    Send(Vec<Down>),
    AdmitClients,
    /// With the way in which the data plane has broken the protocol, if it has.
    Close(Option<String>),
}

impl Shards {
    /// The future must run beside them.
    pub fn new(handle: Handle) -> (Self, impl Future<Output = ()>) {
        let (jobs, queued) = mpsc::unbounded_channel();
        (
            Self { uplink: None, pipes: Vec::new(), waits_since: None, joined_at: None, jobs },
            run_jobs(handle, queued),
        )
    }

    /// Replaces the uplink. `data`: the new one, if any, its number of shards, and whether they read compact
    /// messages. Returns whether it had one.
    pub fn link(&mut self, now: Instant, data: Option<(UplinkId, u8, bool)>) -> bool {
        let had_uplink = self.uplink.take().is_some();
        (self.pipes, self.waits_since) = (Vec::new(), None);
        if let Some((uplink, shards, is_compact)) = data {
            (self.uplink, self.waits_since) = (Some(uplink), Some(now));
            self.pipes.resize_with(shards.into(), || Pipe::new(is_compact));
            self.ask(Job::Greet(shards));
        }
        had_uplink
    }

    /// Closes the uplink. On the next one the shards say hello, and repeat their unanswered requests.
    pub fn renew_uplink(&self) {
        self.ask(Job::Close(None));
    }

    /// False: the packet breaks the protocol, and the uplink is being closed.
    pub fn take(&mut self, shard: ShardId, packet: &[u8], mut take: impl FnMut(inbox::Up)) -> bool {
        let mut read = || -> Result<(), Box<dyn Error>> {
            let pipe = self.pipes.get_mut(shard.index()).ok_or("a packet of no shard")?;
            pipe.receive(packet)?;
            while let Some(message) = pipe.next_message()? {
                take(message);
            }
            Ok(())
        };
        read().map_err(|error| self.ask(Job::Close(Some(error.to_string())))).is_ok()
    }

    pub fn send(&mut self, mut poll: impl FnMut() -> Option<(ShardId, inbox::Down)>) {
        let has_room = |pipe: &Pipe| pipe.waiting_bytes() < WAITING_BYTES_MAX;
        let mut is_open = self.pipes.iter().all(has_room);
        while is_open && let Some((shard, message)) = poll() {
            if let Some(pipe) = self.pipes.get_mut(shard.index()) {
                pipe.send(&message);
                is_open = has_room(pipe);
            }
        }
        let mut packets = Vec::new();
        for (pipe, shard) in self.pipes.iter_mut().zip((0..).map(ShardId)) {
            packets.extend(
                std::iter::from_fn(|| pipe.next_packet()).map(|packet| Down::Inbox { shard, packet }),
            );
        }
        if !packets.is_empty() {
            self.ask(Job::Send(packets));
        }
    }

    /// Lets the data plane serve once its shards have the stored filters, or there can be none.
    pub fn admit_clients(&mut self, now: Instant, is_in_force: impl Fn(ShardId) -> bool) {
        let Some(deadline) = self.deadline() else { return };
        if !(0..self.pipes.len() as u8).map(ShardId).all(is_in_force) {
            if now < deadline {
                return;
            }
            warn!("clients are admitted before the filters of persistent MQTT sessions are in force");
        }
        self.waits_since = None;
        self.ask(Job::AdmitClients);
    }

    pub fn deadline(&self) -> Option<Instant> {
        Some(self.waits_since?.max(self.joined_at?) + FILTERS_WAIT)
    }

    fn ask(&self, job: Job) {
        if let Some(uplink) = self.uplink {
            // Fails only while the control plane stops.
            let _ = self.jobs.send((uplink, job));
        }
    }
}

/// Writes to the uplink's socket itself, which spares each answer a turn of the driver.
async fn run_jobs(handle: Handle, mut jobs: mpsc::UnboundedReceiver<(UplinkId, Job)>) {
    let mut socket = Weak::<Packets>::new();
    while let Some((uplink, job)) = jobs.recv().await {
        match job {
            // Through the driver, so that it follows the welcome. All later packets answer the shards.
            Job::Greet(shards) => {
                let greeting = |shard| {
                    ToData::Frame(Down::Inbox { shard: ShardId(shard), packet: Pipe::GREETING.into() })
                };
                handle.send(uplink, (0..shards).map(greeting).collect()).await;
                socket = handle.run(move |driver| driver.socket(uplink)).await.flatten().unwrap_or_default();
            }
            Job::Send(frames) => {
                let Some(socket) = socket.upgrade() else { continue };
                for frame in frames {
                    if !send(&socket, &frame.encode(), None).await {
                        break;
                    }
                }
            }
            Job::Close(Some(reason)) => _ = handle.events().send(Event::Malformed(uplink, reason)).await,
            Job::Close(None) => _ = handle.events().send(Event::Closed(uplink)).await,
            Job::AdmitClients => {
                let admitted = handle.run(move |driver| {
                    if driver.control_plane.node().uplink() == Some(uplink) {
                        driver.control_plane.await_filters(false);
                    }
                });
                admitted.await;
            }
        }
    }
}

/// Longest time for which a fault of MQTT sessions keeps all clients out.
const FILTERS_WAIT: Duration = Duration::from_secs(20);
/// A pipe in which this much waits takes no further output. It is more than a window, so such a pipe always
/// gets a confirmation, which wakes the thread.
pub const WAITING_BYTES_MAX: usize = 2 * WINDOW_PACKETS as usize * PACKET_BYTES_MAX;

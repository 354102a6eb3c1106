//! The pipes between the inbox and the shards of the linked data plane.

use crate::io::driver::{Event, Handle};
use crate::io::inbox::WAITING_BYTES_MAX;
use crate::node::UplinkId;
use base::ids::ShardId;
use base::pipe::Pipe;
use model::uplink::{Down, ToData};
use mqtt_store::Inbox;
use std::error::Error;
use tokio::sync::mpsc;
use tracing::warn;

pub struct Shards {
    uplink: Option<UplinkId>,
    /// By shard.
    pipes: Vec<Pipe>,
    /// Since when the data plane waits for its filters, and admits no clients.
    waits_since: Option<u64>,
    pub joined_at: Option<u64>,
    /// Bounded by the windows of the pipes.
    jobs: mpsc::UnboundedSender<(UplinkId, Job)>,
}

/// Work that may have to wait for the driver.
enum Job {
    Send(Vec<ToData>),
    AdmitClients,
    Close(String),
}

impl Shards {
    pub fn new(handle: Handle) -> Self {
        let (jobs, queued) = mpsc::unbounded_channel();
        tokio::spawn(run_jobs(handle, queued));
        Self { uplink: None, pipes: Vec::new(), waits_since: None, joined_at: None, jobs }
    }

    /// Replaces the uplink. `data`: the new one, if any, and its number of shards.
    pub fn link(&mut self, machine: &mut Inbox, now: u64, data: Option<(UplinkId, u8)>) {
        if self.uplink.take().is_some() {
            machine.uplink_lost(now);
        }
        (self.pipes, self.waits_since) = (Vec::new(), None);
        let Some((uplink, shards)) = data else { return };
        (self.uplink, self.waits_since) = (Some(uplink), Some(now));
        self.pipes.resize_with(shards.into(), Pipe::default);
        let greeting = |shard| message(ShardId(shard), Pipe::GREETING.into());
        self.ask(Job::Send((0..shards).map(greeting).collect()));
    }

    pub fn take(&mut self, machine: &mut Inbox, now: u64, shard: ShardId, packet: &[u8]) {
        let mut read = || -> Result<(), Box<dyn Error>> {
            let pipe = self.pipes.get_mut(shard.index()).ok_or("a packet of no shard")?;
            pipe.receive(packet)?;
            while let Some(message) = pipe.next_message()? {
                machine.up(now, shard, message);
            }
            Ok(())
        };
        if let Err(error) = read() {
            self.ask(Job::Close(error.to_string()));
            self.link(machine, now, None);
        }
    }

    pub fn send(&mut self, machine: &mut Inbox) {
        let has_room = |pipe: &Pipe| pipe.waiting_bytes() < WAITING_BYTES_MAX;
        let mut is_open = self.pipes.iter().all(has_room);
        while is_open && let Some((shard, message)) = machine.poll_down() {
            if let Some(pipe) = self.pipes.get_mut(shard.index()) {
                pipe.send(&message);
                is_open = has_room(pipe);
            }
        }
        let mut packets = Vec::new();
        for (pipe, shard) in self.pipes.iter_mut().zip((0..).map(ShardId)) {
            packets.extend(std::iter::from_fn(|| pipe.next_packet()).map(|packet| message(shard, packet)));
        }
        if !packets.is_empty() {
            self.ask(Job::Send(packets));
        }
    }

    /// Lets the data plane serve once its shards have the stored filters, or there can be none.
    pub fn admit_clients(&mut self, machine: &Inbox, now: u64, is_alone: bool) {
        let Some(deadline) = self.deadline() else { return };
        let is_in_force = (0..self.pipes.len() as u8).all(|shard| machine.is_in_force(ShardId(shard)))
            || is_alone && machine.status().sessions == 0;
        if !is_in_force {
            if now < deadline {
                return;
            }
            warn!("clients are admitted before the filters of persistent MQTT sessions are in force");
        }
        self.waits_since = None;
        self.ask(Job::AdmitClients);
    }

    pub fn deadline(&self) -> Option<u64> {
        Some(self.waits_since?.max(self.joined_at?) + FILTERS_WAIT_MS)
    }

    fn ask(&self, job: Job) {
        if let Some(uplink) = self.uplink {
            // Fails only while the control plane stops.
            let _ = self.jobs.send((uplink, job));
        }
    }
}

fn message(shard: ShardId, packet: Vec<u8>) -> ToData {
    ToData::Frame(Down::Inbox { shard, packet })
}

async fn run_jobs(handle: Handle, mut jobs: mpsc::UnboundedReceiver<(UplinkId, Job)>) {
    while let Some((uplink, job)) = jobs.recv().await {
        match job {
            Job::Send(packets) => handle.send(uplink, packets).await,
            Job::Close(reason) => _ = handle.events().send(Event::Malformed(uplink, reason)).await,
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
const FILTERS_WAIT_MS: u64 = 20_000;

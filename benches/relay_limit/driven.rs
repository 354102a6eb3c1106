//! The relay in place of a shard: it uses the data plane's loop, threads and rings, but not its protocols.

use base::ids::{BootEpoch, ShardId, ShardSet};
use benchkit::hub::Hub;
use dataplane::io::{Accepting, Features, Plan, Waker, spawn_machines};
use model::config::{Config, Listener, Transport};
use model::metrics::Metrics;
use shard::feed::{FeedDown, FeedUp};
use shard::secrets::ListenerTls;
use shard::{ConnId, Flow, Machine, Origin, Output, Segment, SendBuf};
use std::collections::VecDeque;
use std::error::Error;
use std::net::SocketAddr;
use std::time::Instant;

/// Relays until the process is killed.
///
/// # Errors
/// The address is in use or io-uring does not work.
pub fn serve(address: SocketAddr, cpu: u32) -> Result<(), Box<dyn Error>> {
    let listener = Listener {
        transport: Transport::RawSocket,
        address,
        path: String::new(),
        connections_max: 100_000,
        message_max: 1 << 20,
        backlog: 1_024,
        ..Listener::of(Transport::RawSocket)
    };
    let plan = Plan {
        descriptors: u32::MAX,
        config: Config { listeners: vec![listener], ..Config::default() },
        cores: vec![cpu],
        features: Features::probe()?,
        rings_are_charged: true,
        epoch: BootEpoch(1),
        seeds: vec![1],
        secrets: vec![[1; 32]],
        relays: vec![],
        tls: ListenerTls::default(),
        https: vec![],
        uplink_waker: Waker::new()?,
    };
    let running = spawn_machines(plan, Accepting::Yes, |_, _| Relay::default())?;
    for shard in running.shards {
        // The shard ends if its feed is dropped.
        let (_feed, thread) = (shard.feed, shard.thread);
        thread.join().map_err(|_| "the relay panicked")??;
    }
    Ok(())
}

#[derive(Default)]
struct Relay {
    hub: Hub,
    ids: Vec<ConnId>,
    outputs: VecDeque<Output>,
    metrics: Metrics,
}

impl Machine for Relay {
    type Batch = ();

    fn accept(&mut self, _: Instant, conn: ConnId, _: usize, _: Origin) -> bool {
        let slot = conn.slot.index();
        if self.ids.len() <= slot {
            self.ids.resize(slot + 1, conn);
        }
        self.ids[slot] = conn;
        self.hub.open(conn.slot.0);
        true
    }

    fn receive(&mut self, _: Instant, conn: ConnId, bytes: &mut [u8]) -> Flow {
        self.hub.receive(conn.slot.0, bytes);
        Flow::Continue
    }

    fn closed(&mut self, _: Instant, conn: ConnId) {
        self.hub.close(conn.slot.0);
        self.outputs.push_back(Output::Close(conn));
    }

    fn take_send(&mut self, conn: ConnId) -> SendBuf {
        SendBuf { segments: vec![Segment::Owned(self.hub.take(conn.slot.0))] }
    }

    fn sent(&mut self, _: Instant, conn: ConnId, mut buf: SendBuf, ok: bool) {
        if let (true, Some(Segment::Owned(bytes))) = (ok, buf.segments.pop()) {
            self.hub.sent(conn.slot.0, bytes);
        }
    }

    fn mesh_in(&mut self, _: Instant, _: ShardId, (): ()) {}

    fn mesh_ready(&self) -> ShardSet {
        ShardSet::EMPTY
    }

    fn take_batch(&mut self, _: ShardId) {}

    fn mesh_full(&mut self, _: Instant, _: ShardSet) {}

    fn feed(&mut self, _: Instant, _: FeedDown) {}

    fn take_feed(&mut self) -> Option<FeedUp> {
        None
    }

    fn poll(&mut self) -> Option<Output> {
        self.outputs
            .pop_front()
            .or_else(|| self.hub.next_to_send().map(|slot| Output::Send(self.ids[slot as usize])))
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn timeout(&mut self, _: Instant) {}

    fn metrics_mut(&mut self) -> &mut Metrics {
        &mut self.metrics
    }
}

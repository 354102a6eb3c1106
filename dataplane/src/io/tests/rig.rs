//! A machine that echoes bytes.

use crate::io::probe::Features;
use base::ids::{ShardId, ShardSet};
use identity::ConnId;
use model::config::{Config, Listener, Transport};
use model::metrics::Metrics;
use shard::Machine;
use shard::feed::{FeedDown, FeedUp};
use shard::{Flow, Origin, Output, Segment, SendBuf, ShardConfig};
use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

pub const ALL_FEATURES: Features =
    Features { multishot_accept: true, multishot_receive: true, msg_ring: true, quiet_send: true };

/// Selects how the machine responds to received bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// Sends them back.
    Echo,
    /// Sends them back in pieces of this many bytes.
    Pieces(usize),
    /// Sends them back, and pauses the connection until the next timeout after each receive.
    PauseEach,
    /// Sends them back through the next shard.
    Around,
    /// Answers with this many bytes, then shuts down writing.
    Bye(usize),
    Close,
    Refuse,
    /// Counts them. Sends back single bytes.
    Count,
}

/// Bytes that travel through the mesh.
#[derive(Debug)]
pub struct Forwarded {
    origin: ShardId,
    conn: ConnId,
    bytes: Vec<u8>,
}

#[derive(Default)]
struct RigConn {
    received: usize,
    out: Vec<u8>,
    sending: bool,
    shut_after: bool,
}

pub struct Rig {
    pub mode: Mode,
    pub config: ShardConfig,
    pub metrics: Metrics,
    pub paused: Vec<ConnId>,
    pub full: ShardSet,
    pub closed: usize,
    /// The order of inputs: `c` for a client, `m` for another shard.
    pub order: String,
    pub clock: Vec<Duration>,
    conns: HashMap<ConnId, RigConn>,
    outputs: VecDeque<Output>,
    outboxes: Vec<Vec<Forwarded>>,
    feed: VecDeque<FeedUp>,
    resume_at: Option<Instant>,
}

impl Rig {
    pub fn new(mode: Mode, config: ShardConfig) -> Self {
        Self {
            mode,
            outboxes: (0..config.shards).map(|_| Vec::new()).collect(),
            config,
            metrics: Metrics::default(),
            paused: Vec::new(),
            full: ShardSet::EMPTY,
            closed: 0,
            order: String::new(),
            clock: Vec::new(),
            conns: HashMap::new(),
            outputs: VecDeque::new(),
            feed: VecDeque::new(),
            resume_at: None,
        }
    }

    pub fn connections(&self) -> usize {
        self.conns.len()
    }

    /// Bytes received on each connection, in ascending order.
    pub fn received(&self) -> Vec<usize> {
        let mut received: Vec<_> = self.conns.values().map(|conn| conn.received).collect();
        received.sort_unstable();
        received
    }

    fn queue(&mut self, id: ConnId, bytes: &[u8]) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        conn.out.extend_from_slice(bytes);
        if !conn.sending && !conn.out.is_empty() {
            conn.sending = true;
            self.outputs.push_back(Output::Send(id));
        }
    }

    fn next_shard(&self) -> ShardId {
        ShardId(((self.config.shard.index() + 1) % self.config.shards) as u8)
    }

    fn resume_all(&mut self) {
        self.outputs.extend(self.paused.drain(..).map(Output::ResumeReads));
    }
}

impl Machine for Rig {
    type Batch = Vec<Forwarded>;

    fn accept(&mut self, _: Instant, conn: ConnId, _: usize, origin: Origin) -> bool {
        assert!(origin.is_local());
        if self.mode == Mode::Refuse {
            return false;
        }
        assert!(self.conns.insert(conn, RigConn::default()).is_none(), "ids are new");
        true
    }

    fn receive(&mut self, now: Instant, id: ConnId, bytes: &mut [u8]) -> Flow {
        assert!(self.conns.contains_key(&id) && !bytes.is_empty());
        assert!(!self.paused.contains(&id), "a paused connection receives nothing");
        self.order.push('c');
        match self.mode {
            Mode::Echo | Mode::Pieces(_) => self.queue(id, bytes),
            Mode::PauseEach => {
                self.queue(id, bytes);
                self.paused.push(id);
                self.resume_at.get_or_insert(now);
                return Flow::Pause;
            }
            Mode::Around => {
                let to = self.next_shard();
                let forwarded = Forwarded { origin: self.config.shard, conn: id, bytes: bytes.to_vec() };
                self.outboxes[to.index()].push(forwarded);
                if self.full.contains(to) {
                    self.paused.push(id);
                    return Flow::Pause;
                }
            }
            Mode::Bye(len) => {
                self.conns.get_mut(&id).expect("known").shut_after = true;
                self.queue(id, &(0..len).map(|n| n as u8).collect::<Vec<_>>());
            }
            Mode::Close => {
                self.conns.remove(&id);
                self.outputs.push_back(Output::Close(id));
            }
            Mode::Refuse => unreachable!("no connection was accepted"),
            Mode::Count if bytes.len() == 1 => self.queue(id, bytes),
            Mode::Count => self.conns.get_mut(&id).expect("known").received += bytes.len(),
        }
        Flow::Continue
    }

    fn closed(&mut self, _: Instant, conn: ConnId) {
        assert!(self.conns.remove(&conn).is_some(), "closed is called once");
        self.closed += 1;
        self.outputs.push_back(Output::Close(conn));
    }

    fn take_send(&mut self, conn: ConnId) -> SendBuf {
        let Some(state) = self.conns.get_mut(&conn) else { return SendBuf::default() };
        let bytes = std::mem::take(&mut state.out);
        let segments = match self.mode {
            Mode::Pieces(len) => {
                bytes.chunks(len).map(|piece| Segment::Shared(bytes::Bytes::copy_from_slice(piece))).collect()
            }
            _ => vec![Segment::Owned(bytes)],
        };
        SendBuf { segments }
    }

    fn sent(&mut self, _: Instant, conn: ConnId, _: SendBuf, ok: bool) {
        let Some(state) = self.conns.get_mut(&conn) else { return };
        assert!(std::mem::take(&mut state.sending));
        if !ok {
            return;
        }
        if state.shut_after {
            self.outputs.push_back(Output::ShutdownWrite(conn));
        }
        self.queue(conn, &[]);
    }

    fn mesh_in(&mut self, _: Instant, from: ShardId, batch: Vec<Forwarded>) {
        self.order.push('m');
        for forwarded in batch {
            if forwarded.origin == self.config.shard {
                self.queue(forwarded.conn, &forwarded.bytes);
            } else {
                assert_eq!(forwarded.origin, from);
                self.outboxes[forwarded.origin.index()].push(forwarded);
            }
        }
    }

    fn mesh_ready(&self) -> ShardSet {
        (0..self.outboxes.len())
            .filter(|shard| !self.outboxes[*shard].is_empty())
            .fold(ShardSet::EMPTY, |set, shard| set.with(ShardId(shard as u8)))
    }

    fn take_batch(&mut self, to: ShardId) -> Vec<Forwarded> {
        std::mem::take(&mut self.outboxes[to.index()])
    }

    fn mesh_full(&mut self, _: Instant, full: ShardSet) {
        self.full = full;
        if full.is_empty() {
            self.resume_all();
        }
    }

    fn feed(&mut self, _: Instant, down: FeedDown) {
        match down {
            FeedDown::Stats => self.feed.push_back(FeedUp::Stats {
                shard: self.config.shard,
                cpu: self.config.cpu,
                metrics: Box::new(self.metrics.clone()),
            }),
            FeedDown::Drain => {
                self.feed.push_back(FeedUp::Drained { shard: self.config.shard });
                self.outputs.extend(self.conns.drain().map(|(id, _)| Output::Close(id)));
            }
            _ => {}
        }
    }

    fn take_feed(&mut self) -> Option<FeedUp> {
        self.feed.pop_front()
    }

    fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        self.resume_at
    }

    fn timeout(&mut self, _: Instant) {
        self.resume_at = None;
        self.resume_all();
    }

    fn metrics_mut(&mut self) -> &mut Metrics {
        &mut self.metrics
    }

    fn set_clock(&mut self, _: Instant, unix: Duration) {
        self.clock.push(unix);
    }
}

/// One listener on a port chosen by the kernel, with small rings and buffers.
pub fn small_config() -> Config {
    let mut config = Config {
        listeners: vec![Listener {
            transport: Transport::RawSocket,
            address: "127.0.0.1:0".parse().expect("address"),
            path: String::new(),
            connections_max: 1_000,
            message_max: 1 << 20,
            backlog: 128,
            ..Listener::of(Transport::RawSocket)
        }],
        ..Config::default()
    };
    config.io.ring_entries = 64;
    config.io.receive_buffers = 32;
    config.io.receive_buffer_size = 4_096;
    config.io.mesh_entries = 4;
    config.io.short_wait = Duration::from_millis(1);
    config
}

//! One turn of a shard: passes input from the kernel and the other shards to the machine, and the machine's
//! outputs to the kernel, the other shards and the uplink thread.
//!
//! A turn never blocks; [`crate::io::driver`] decides when the next one runs.

mod accept;
mod connect;
mod examine;
mod neighbours;
mod transfer;

use crate::io::buffers::Buffers;
use crate::io::conns::{Conns, token};
use crate::io::listen::Bound;
use crate::io::mesh::Mesh;
use crate::io::probe::Features;
use crate::io::ring::{Completion, Ring};
use crate::io::token::Op;
use crate::io::wake::Waker;
use auth::values::Request;
use base::ids::ShardId;
use crossbeam_channel::{Receiver, Sender};
use identity::ConnId;
use model::metrics::Counter;
use rustix::time::{ClockId, clock_gettime};
use shard::Machine;
use shard::feed::{FeedDown, FeedUp};
use shard::{Output, Vitals};
use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Maximum number of completions per turn.
pub const TURN_INPUTS_MAX: usize = 256;
/// Maximum number of machine outputs per turn: a send takes the kernel some microseconds.
const TURN_OUTPUTS_MAX: usize = 128;
/// Maximum number of batches per turn from each other shard.
pub const TURN_BATCHES_MAX: usize = 64;

/// Time between attempts to write to a full channel, since the uplink thread does not report free space.
const LINK_RETRY: Duration = Duration::from_millis(1);
/// Maximum delay before the machine learns that a quiet send succeeded. It may be waiting for that, for
/// example to close the connection.
const SENT_DELAY: Duration = Duration::from_millis(5);
const CLOCK_INTERVAL: Duration = Duration::from_millis(100);

/// The state of one shard's loop.
///
/// The fields are dropped in this order: the ring must go before the memory that the kernel uses.
pub struct Turn<M: Machine> {
    pub ring: Ring,
    pub buffers: Buffers,
    pub conns: Conns,
    pub listeners: Vec<Listening>,
    pub machine: M,
    pub mesh: Mesh<M::Batch>,
    pub feed: Feed,
    pub features: Features,
    pub now: Instant,
    /// The machine has more work, even without new input.
    pub run_again: bool,
    /// The uplink thread dropped the feed, so the shard ends.
    pub stop: bool,
    completions: Vec<Completion>,
    quiet: QuietSends,
    /// Results of examinations, each with the number of reaped completions after which it is reported.
    examined: VecDeque<(u64, ConnId, Vitals)>,
    rearm: Rearm,
    dials: Vec<connect::Dialing>,
    accepting: Accepting,
    accept_retry_at: Option<Instant>,
    clock_update_at: Instant,
    /// When the loop began, and the CPU time of its thread then.
    started: (Instant, Duration),
}

/// Connections that will read again once buffers are free, in the order in which the kernel gets them.
#[derive(Default)]
struct Rearm {
    /// Connections that got no buffer. They go first because they have waited longest.
    starved: Vec<ConnId>,
    served: Vec<ConnId>,
    /// Connections that filled their buffer while buffers were scarce. Only a few of them are read in a turn,
    /// so that turns stay short for the clients that send little.
    flooding: VecDeque<ConnId>,
    /// The connection of each buffer that was filled in this turn.
    filled: Vec<ConnId>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Accepting {
    /// Not before the first snapshot.
    NotYet,
    Yes,
}

/// Sends that complete only on failure.
#[derive(Default)]
struct QuietSends {
    staged: Vec<ConnId>,
    /// Submitted sends, each with the number of reaped completions after which it has succeeded.
    left: VecDeque<(u64, ConnId)>,
}

pub struct Listening {
    /// `None` once a drain has closed it.
    socket: Option<Bound>,
    armed: bool,
    /// It is closed as soon as it is not armed.
    is_closing: bool,
}

/// The shard's ends of its channels to the uplink thread.
pub struct Feed {
    pub down: Receiver<FeedDown>,
    pub up: Sender<FeedUp>,
    pub waker: Waker,
    pub uplink_waker: Waker,
    /// Requests of clients that are logging in; `None`: nobody answers them.
    pub logins: Option<Sender<Request>>,
    /// A report that did not fit into the channel.
    unsent: Option<FeedUp>,
    /// Whether `down` may hold messages.
    woken: bool,
}

impl Feed {
    pub fn new(down: Receiver<FeedDown>, up: Sender<FeedUp>, waker: Waker, uplink_waker: Waker) -> Self {
        Self { down, up, waker, uplink_waker, logins: None, unsent: None, woken: true }
    }
}

impl<M: Machine> Turn<M> {
    pub fn new(
        (ring, buffers): (Ring, Buffers),
        sockets: Vec<Bound>,
        machine: M,
        mesh: Mesh<M::Batch>,
        feed: Feed,
        features: Features,
    ) -> io::Result<Self> {
        let listeners = sockets.into_iter().map(|socket| Listening {
            socket: Some(socket),
            armed: false,
            is_closing: false,
        });
        let now = Instant::now();
        let mut turn = Self {
            ring,
            buffers,
            conns: Conns::default(),
            listeners: listeners.collect(),
            machine,
            mesh,
            feed,
            features,
            now,
            run_again: false,
            stop: false,
            completions: Vec::with_capacity(TURN_INPUTS_MAX),
            quiet: QuietSends::default(),
            examined: VecDeque::new(),
            rearm: Rearm::default(),
            dials: Vec::new(),
            accepting: Accepting::NotYet,
            accept_retry_at: None,
            clock_update_at: now,
            started: (now, cpu_time()),
        };
        turn.watch_waker()?;
        Ok(turn)
    }

    /// Handles the available input, up to the limits, and the machine's outputs.
    pub fn run(&mut self) -> io::Result<()> {
        self.update_clock();
        let handled = self.messages();
        let inputs = self.take_completions()? + usize::from(self.take_feed()?);
        let due = self.machine.deadline().is_some_and(|deadline| deadline <= self.now);
        if due {
            self.machine.timeout(self.now);
        }
        if self.accept_retry_at.is_some_and(|at| at <= self.now) {
            self.accept_retry_at = None;
            self.arm_accepts()?;
        }
        if inputs == 0 && !due && !self.run_again {
            return Ok(());
        }
        // `take_feed` may have left messages for the next turn.
        self.run_again = self.feed.woken || !self.rearm.flooding.is_empty();
        self.handle_outputs()?;
        self.send_mesh()?;
        self.send_logins();
        self.send_feed();
        let enters = self.ring.enters;
        let messages = self.messages() - handled;
        let metrics = self.machine.metrics_mut();
        if messages > 0 {
            metrics.add_inside(messages, self.now.elapsed().as_nanos() as u64);
        }
        metrics.add(Counter::Inputs, inputs as u64);
        metrics.count(Counter::Turns);
        metrics.counters[Counter::Enters as usize] = enters;
        Ok(())
    }

    /// Messages from and to clients so far.
    fn messages(&mut self) -> u64 {
        let metrics = self.machine.metrics_mut();
        metrics.get(Counter::MessagesReceived) + metrics.get(Counter::MessagesSent)
    }

    /// Updates busy and idle time. The kernel counts CPU time anyway, so turns pay nothing for it.
    fn count_time(&mut self) {
        let (busy, all) = (cpu_time().saturating_sub(self.started.1), self.started.0.elapsed());
        let counters = &mut self.machine.metrics_mut().counters;
        for (counter, time) in [(Counter::BusyMicros, busy), (Counter::IdleMicros, all.saturating_sub(busy))]
        {
            // The two clocks differ a little, and a counter must not go back.
            counters[counter as usize] = counters[counter as usize].max(time.as_micros() as u64);
        }
    }

    /// When to run the next turn if nothing else happens.
    pub fn deadline(&self) -> Option<Instant> {
        let retry = self.waits_for_uplink().then(|| self.now + LINK_RETRY);
        let has_quiet_sends = !self.quiet.staged.is_empty() || !self.quiet.left.is_empty();
        let sent = has_quiet_sends.then(|| self.now + SENT_DELAY);
        [self.machine.deadline(), self.accept_retry_at, retry, sent].into_iter().flatten().min()
    }

    /// Whether a report waits for room in the channel. The uplink thread does not report free space.
    pub fn waits_for_uplink(&self) -> bool {
        self.feed.unsent.is_some()
    }

    /// The system clock may change at any time, for example through NTP or when a virtual machine is
    /// restored.
    fn update_clock(&mut self) {
        if self.now >= self.clock_update_at {
            self.clock_update_at = self.now + CLOCK_INTERVAL;
            let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            // The turn may have begun a while ago, and the clocks of shards order connections.
            self.machine.set_clock(Instant::now(), unix);
        }
    }

    fn take_completions(&mut self) -> io::Result<usize> {
        self.mark_quiet_sends();
        let mut completions = std::mem::take(&mut self.completions);
        self.ring.reap(&mut completions, TURN_INPUTS_MAX);
        let mut count = completions.len();
        // A client's input may depend on events from another shard, so batches from shards go first.
        count += self.take_mesh()?;
        for completion in &completions {
            if completion.token.op() == Op::Timer {
                // The timer only ends a wait; deadlines are checked anyway.
                self.ring.timer_fired();
                count -= 1;
            } else {
                self.on_completion(completion)?;
            }
        }
        count += self.settle_quiet_sends()? + self.report_examined();
        completions.clear();
        self.completions = completions;
        // Refill first: a receive fails at once if no buffer is offered.
        self.buffers.refill();
        self.rearm_reads()?;
        Ok(count)
    }

    #[inline]
    fn on_completion(&mut self, completion: &Completion) -> io::Result<()> {
        match completion.token.op() {
            Op::Receive => self.on_receive(completion),
            Op::Send => self.on_sent(completion),
            Op::Shutdown | Op::Cancel => self.on_done(completion),
            Op::Accept => self.on_accept(completion),
            Op::Connect => self.on_connected(completion),
            Op::Wake => self.on_wake(completion),
            Op::MeshFailed => {
                self.mesh.waker(ShardId(completion.token.slot() as u8)).wake();
                Ok(())
            }
            Op::Mesh | Op::Timer | Op::Nothing => Ok(()),
        }
    }

    /// Handles the machine's outputs, up to the limit.
    fn handle_outputs(&mut self) -> io::Result<()> {
        for _ in 0..TURN_OUTPUTS_MAX {
            let Some(output) = self.machine.poll() else { return Ok(()) };
            match output {
                Output::Send(id) => self.start_send(id)?,
                Output::ShutdownWrite(id) => {
                    // Kernel TLS may still hold records, which a shutdown would lose. Its alert signals the
                    // end.
                    if let Some(conn) = self.conns.get(id).filter(|conn| conn.kernel_tls.is_none()) {
                        conn.ops += 1;
                        let fd = conn.fd();
                        self.ring.shutdown_write(fd, token(Op::Shutdown, id))?;
                    }
                }
                Output::Close(id) => self.close(id)?,
                Output::Park(id) => self.park(id)?,
                Output::ResumeReads(id) => self.resume(id)?,
                Output::Examine(id) => self.examine(id),
                Output::OffloadTls(id) => self.offload_tls(id),
                Output::Connect { dial, address } => self.connect(dial, address)?,
            }
        }
        self.run_again = true;
        Ok(())
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

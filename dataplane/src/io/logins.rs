//! The thread that runs [`Auth`], and those that hash passwords for it. They run where no shard does.
//!
//! ```text
//! uplink thread ─ changes ─▶ logins ─ Output ─▶ uplink thread ─▶ shards
//! shards ─────── requests ─▶   │ ▲
//!                     passwords ▼ │ results
//!                            hashing threads
//! ```
//! Output for shards passes the uplink thread, so it keeps its order with the other messages to them.
//! Requests do not, so logins go on while the control plane hangs.
//!
//! Requests and passwords wait in queues in which addresses take turns. Those of clients that have left, or
//! whose `timeouts.login` is over, are skipped.

use crate::io::Waker;
use crate::uplink::{LoginChange, Output};
use auth::fair::FairQueue;
use auth::values::{Answer, Outcome, Refusal, Request};
use auth::{Auth, Hashing, Now, Reaction};
use base::ids::ShardId;
use crossbeam_channel::{Receiver, Sender, bounded, select, unbounded};
use model::config::Logins;
use shard::feed::FeedDown;
use std::io;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Entries of each queue; several times the default of `limits.logins_pending_max`. If a queue is full, the
/// client is told to retry.
pub const REQUESTS_MAX: usize = 1 << 17;
/// Changes at which the uplink thread reads no more from the control plane.
const CHANGES_MAX: usize = 64;
/// Answers that may wait for the uplink thread.
const OUTPUTS_MAX: usize = 1_024;
/// Passwords that are handed out for each hashing thread, so that none of them waits for the next.
const THREAD_PASSWORDS: usize = 2;
/// No further password is handed out while those under way take this much memory.
const HASHING_MEMORY_KIB: u64 = 1 << 20;
/// Nice value of the hashing threads. On a shared CPU each gets a tenth of a shard's share.
const HASHING_NICE: i32 = 10;

/// Start parameters of the login thread.
pub struct LoginsPlan {
    pub limits: Logins,
    /// See [`Auth::new`].
    pub secret: [u8; 32],
    pub seed: [u8; 32],
    /// CPUs for the threads that are not shards.
    pub cpus: usize,
    pub requests: Receiver<Request>,
    /// Used after each output.
    pub uplink_waker: Waker,
}

/// The uplink thread's ends of the channels.
pub struct LoginsEnd {
    changes: Sender<LoginChange>,
    outputs: Receiver<Output>,
}

impl LoginsEnd {
    /// Whether another frame of the control plane may be read.
    pub fn has_room(&self) -> bool {
        self.changes.len() < CHANGES_MAX
    }

    pub fn change(&self, change: LoginChange) {
        // This only fails when the process is ending.
        let _ = self.changes.send(change);
    }

    /// The next thing for the shards.
    pub fn output(&self) -> Option<Output> {
        self.outputs.try_recv().ok()
    }

    pub fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }
}

/// Starts the threads. They end when their channels are closed.
///
/// # Errors
/// A thread could not be started.
pub fn start(plan: LoginsPlan) -> io::Result<LoginsEnd> {
    let (changes, changes_taken) = unbounded();
    let (outputs, outputs_taken) = bounded(OUTPUTS_MAX);
    let (passwords, to_hash) = unbounded::<Box<Hashing>>();
    let (results, hashed) = unbounded();
    // More threads than a CPU quota covers would have the shards throttled too.
    let threads = plan.cpus.clamp(1, std::thread::available_parallelism().map_or(1, usize::from));
    for _ in 0..threads {
        let (to_hash, results) = (to_hash.clone(), results.clone());
        std::thread::Builder::new().name("passwords".to_owned()).spawn(move || {
            crate::cpus::lower_priority(HASHING_NICE, "a thread that hashes passwords");
            for hashing in to_hash {
                let is_right = hashing.is_right();
                if results.send((hashing, is_right)).is_err() {
                    return;
                }
            }
        })?;
    }
    let auth = Auth::new(&plan.limits, plan.secret, plan.seed, Instant::now());
    let (requests, waker) = (plan.requests, plan.uplink_waker);
    let hashers =
        Hashers { waiting: FairQueue::default(), passwords, room: threads * THREAD_PASSWORDS, memory_kib: 0 };
    let waiting = FairQueue::default();
    let mut login_thread =
        LoginThread { auth, changes: changes_taken, requests, waiting, hashers, hashed, outputs, waker };
    std::thread::Builder::new()
        .name("logins".to_owned())
        .spawn(move || while login_thread.serve_next().is_ok() {})?;
    Ok(LoginsEnd { changes, outputs: outputs_taken })
}

struct LoginThread {
    auth: Auth,
    changes: Receiver<LoginChange>,
    requests: Receiver<Request>,
    waiting: FairQueue<Request>,
    hashers: Hashers,
    hashed: Receiver<(Box<Hashing>, bool)>,
    outputs: Sender<Output>,
    waker: Waker,
}

/// The passwords that wait for a hashing thread, and those under way.
struct Hashers {
    waiting: FairQueue<Box<Hashing>>,
    passwords: Sender<Box<Hashing>>,
    /// How many more may be handed out.
    room: usize,
    memory_kib: u64,
}

impl Hashers {
    fn is_due(&self) -> bool {
        !self.waiting.is_empty() && self.room > 0 && self.memory_kib < HASHING_MEMORY_KIB
    }

    fn begin(&mut self, hashing: Box<Hashing>) -> Result<(), Ended> {
        self.room -= 1;
        self.memory_kib += hashing.memory_kib();
        self.passwords.send(hashing).map_err(|_| Ended)
    }

    fn end(&mut self, hashing: &Hashing) {
        self.room += 1;
        self.memory_kib -= hashing.memory_kib();
    }
}

/// The uplink thread has ended, and with it the process.
struct Ended;

impl LoginThread {
    fn serve_next(&mut self) -> Result<(), Ended> {
        if self.waiting.is_empty() && !self.hashers.is_due() {
            self.wait()?;
        }
        for request in self.requests.try_iter().take(REQUESTS_MAX - self.waiting.len()) {
            self.waiting.push(request.client().ip, request);
        }
        // A shard that knows of a change may ask at once.
        self.take_changes()?;
        while let Ok(hashed) = self.hashed.try_recv() {
            self.take_hashed(hashed)?;
        }
        if let Some(request) = self.waiting.pop().filter(|request| !request.client().has_left()) {
            self.request(request)?;
        }
        if self.hashers.is_due() { self.hash_next() } else { Ok(()) }
    }

    fn wait(&mut self) -> Result<(), Ended> {
        select! {
            recv(self.changes) -> change => self.change(change.map_err(|_| Ended)?),
            recv(self.hashed) -> hashed => {
                self.take_changes()?;
                self.take_hashed(hashed.map_err(|_| Ended)?)
            }
            recv(self.requests) -> request => {
                let request = request.map_err(|_| Ended)?;
                self.waiting.push(request.client().ip, request);
                Ok(())
            }
        }
    }

    fn take_changes(&mut self) -> Result<(), Ended> {
        while let Ok(change) = self.changes.try_recv() {
            self.change(change)?;
        }
        Ok(())
    }

    fn change(&mut self, change: LoginChange) -> Result<(), Ended> {
        match change {
            LoginChange::Security(change) => {
                let mut changes = self.auth.change(change).into_iter();
                changes.try_for_each(|users| self.put(Output::Shards(FeedDown::Users(Arc::new(users)))))
            }
            LoginChange::Confirm(barrier) => self.put(Output::Shards(FeedDown::Confirm(barrier))),
            LoginChange::Bans(bans) => {
                self.auth.set_bans(bans);
                Ok(())
            }
            LoginChange::Limits(limits) => {
                self.auth.renew(&limits);
                Ok(())
            }
        }
    }

    fn request(&mut self, request: Request) -> Result<(), Ended> {
        match self.auth.request(now(), request) {
            Reaction::Answer(shard, answer) => self.answer((shard, answer)),
            Reaction::Hash(hashing) if self.hashers.waiting.len() < REQUESTS_MAX => {
                self.hashers.waiting.push(hashing.client().ip, hashing);
                Ok(())
            }
            Reaction::Hash(hashing) => self.answer(hashing.answer(NO_ROOM)),
        }
    }

    fn hash_next(&mut self) -> Result<(), Ended> {
        let Some(hashing) = self.hashers.waiting.pop().filter(|it| !it.client().has_left()) else {
            return Ok(());
        };
        match self.auth.take_turn(now(), hashing) {
            Reaction::Answer(shard, answer) => self.answer((shard, answer)),
            Reaction::Hash(hashing) => self.hashers.begin(hashing),
        }
    }

    fn take_hashed(&mut self, (hashing, is_right): (Box<Hashing>, bool)) -> Result<(), Ended> {
        self.hashers.end(&hashing);
        let answer = self.auth.hashed(&hashing, is_right);
        self.answer(answer)
    }

    fn answer(&self, (shard, answer): (ShardId, Answer)) -> Result<(), Ended> {
        self.put(Output::Shard(shard, FeedDown::Login(Box::new(answer))))
    }

    fn put(&self, output: Output) -> Result<(), Ended> {
        self.outputs.send(output).map_err(|_| Ended)?;
        self.waker.wake();
        Ok(())
    }
}

fn now() -> Now {
    let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now { at: Instant::now(), unix_ms: unix.as_millis() as u64 }
}

/// The answer to a client whose request finds no room.
pub const NO_ROOM: Outcome = Outcome::Refused(Refusal::Busy);

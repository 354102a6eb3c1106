//! Starts the data plane and restarts it when it dies.
//!
//! The child outlives us: it is a process group of its own, gets no signal when we die, and a control plane
//! that comes back finds its lock held and lets it uplink instead of starting another.

use crate::io::driver::{Handle, UplinkState};
use crate::io::listeners::Listeners;
use crate::io::placement;
use crate::node::restart_policy::{End, RestartPolicy, Verdict};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use store::lock;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::{sleep, sleep_until, timeout};
use tracing::{error, info, warn};

/// How the data plane is started.
#[derive(Clone, Debug)]
pub struct DataCommand {
    pub program: PathBuf,
    pub arguments: Vec<OsString>,
    /// The CPUs it may run on; we may be bound to others.
    pub cpus: Vec<u32>,
    /// `<data_dir>/data.lock`
    pub lock: PathBuf,
    /// How long a drain may take, as the configuration has it now.
    pub drain_max: watch::Receiver<Duration>,
}

/// The task that keeps the data plane running.
pub struct Supervisor {
    command: DataCommand,
    uplink: watch::Receiver<UplinkState>,
    stop: watch::Receiver<Stop>,
    handle: Handle,
    policy: RestartPolicy,
    listeners: Listeners,
}

/// Whether and how to stop.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum Stop {
    #[default]
    No,
    Drain,
    /// A second signal: do not wait any longer.
    Now,
}

/// Why the supervisor ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SupervisorEnd {
    Stopped,
    /// The data plane cannot be started; its exit status, if it had one.
    GaveUp(Option<i32>),
}

impl Supervisor {
    pub fn new(
        command: DataCommand,
        uplink: watch::Receiver<UplinkState>,
        stop: watch::Receiver<Stop>,
        handle: Handle,
    ) -> Self {
        Self {
            command,
            uplink,
            stop,
            handle,
            policy: RestartPolicy::default(),
            listeners: Listeners::default(),
        }
    }

    /// Keeps a data plane running until it is told to stop, then drains it.
    pub async fn run(mut self) -> SupervisorEnd {
        if self.is_running() {
            info!("a data plane is running; it is adopted");
            if !self.watch_adopted().await {
                self.drain_adopted().await;
                return SupervisorEnd::Stopped;
            }
            warn!("the adopted data plane has ended; starting another");
        }
        let mut start_at = Instant::now();
        loop {
            tokio::select! {
                () = sleep_until(start_at.into()) => {}
                () = stopped(&mut self.stop) => return SupervisorEnd::Stopped,
            }
            let end = match self.command.start(&mut self.listeners) {
                Ok(mut child) => match self.watch_child(&mut child).await {
                    Some(end) => end,
                    None => {
                        self.drain_child(child).await;
                        return SupervisorEnd::Stopped;
                    }
                },
                Err(error) => {
                    error!(%error, program = %self.command.program.display(), "cannot start the data plane");
                    End { ran: Duration::ZERO, status: None }
                }
            };
            match self.policy.ended(Instant::now(), end) {
                Verdict::StartAt(at) => start_at = at,
                Verdict::GiveUp => return SupervisorEnd::GaveUp(end.status),
            }
            if start_at > Instant::now() + CLIENT_WAIT_MAX {
                self.listeners.release();
            }
        }
    }

    fn is_running(&self) -> bool {
        lock::is_held(&self.command.lock).unwrap_or_else(|error| {
            warn!(%error, lock = %self.command.lock.display(), "cannot look at the data plane's lock");
            false
        })
    }

    /// Waits for the end of a data plane that is not our child: its uplink goes, then its lock. False: it is
    /// to be stopped.
    async fn watch_adopted(&mut self) -> bool {
        loop {
            tokio::select! {
                () = stopped(&mut self.stop) => return false,
                () = sleep(LOCK_POLL) => {}
            }
            if self.uplink.borrow_and_update().pid.is_some() {
                self.policy.linked();
            } else if !self.is_running() {
                return true;
            }
        }
    }

    /// Waits for the end of our child. None: it is to be stopped.
    async fn watch_child(&mut self, child: &mut Child) -> Option<End> {
        let started = Instant::now();
        loop {
            tokio::select! {
                status = child.wait() => {
                    let code = status.as_ref().ok().and_then(|status| status.code());
                    let end = End { ran: started.elapsed(), status: code };
                    match status {
                        Ok(status) if status.success() => info!(ran = ?end.ran, "the data plane has ended"),
                        Ok(status) => warn!(%status, ran = ?end.ran, "the data plane has ended"),
                        Err(error) => error!(%error, "cannot wait for the data plane"),
                    }
                    return Some(end);
                }
                changed = self.uplink.changed() => {
                    changed.ok()?;
                    if self.uplink.borrow_and_update().pid.is_some() {
                        self.policy.linked();
                    }
                }
                () = stopped(&mut self.stop) => return None,
            }
        }
    }

    /// Drains it; SIGKILL follows after a time limit.
    ///
    /// The order goes over the uplink if there is one. Whoever signalled us may have signalled the child too,
    /// and a second signal would end its drain.
    async fn drain_child(&mut self, mut child: Child) {
        self.listeners.release();
        let is_linked = self.uplink.borrow().pid == child.id();
        let is_told = is_linked && self.handle.drain().await == Some(true);
        if !is_told && let Some(pid) = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())) {
            signal(pid, Signal::TERM);
        }
        let drain_max = *self.command.drain_max.borrow();
        tokio::select! {
            ended = timeout(drain_max, child.wait()) => match ended {
                Ok(_) => return,
                Err(_) => warn!("the data plane did not drain in time"),
            },
            () = hurried(&mut self.stop) => warn!("the drain is cut short"),
        }
        if let Err(error) = child.kill().await {
            error!(%error, "cannot kill the data plane");
        }
    }

    async fn drain_adopted(&mut self) {
        if self.handle.drain().await != Some(true)
            && let Some(pid) = holder(&self.command.lock)
        {
            signal(pid, Signal::TERM);
        }
        let until = Instant::now() + *self.command.drain_max.borrow();
        while self.is_running() {
            if Instant::now() >= until {
                warn!("the data plane did not drain in time; it is left alone");
                return;
            }
            tokio::select! {
                () = sleep(DRAIN_POLL) => {}
                () = hurried(&mut self.stop) => return,
            }
        }
    }
}

impl DataCommand {
    fn start(&self, listeners: &mut Listeners) -> io::Result<Child> {
        let (own, input) = (placement::allowed()?, listeners.pass_on()?);
        // A child inherits the CPUs of the thread that starts it.
        placement::bind(&self.cpus)?;
        let child = Command::new(&self.program)
            // The service manager listens to the parent only.
            .env_remove("NOTIFY_SOCKET")
            .args(&self.arguments)
            .stdin(input)
            .process_group(0)
            .kill_on_drop(false)
            .spawn();
        if let Err(error) = placement::bind(&own) {
            warn!(%error, "cannot return to the control plane's CPUs");
        }
        let child = child?;
        info!(pid = child.id(), "data plane started");
        Ok(child)
    }
}

/// This executable, or the one that has replaced it on disk.
pub fn own_program() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    if !path.exists()
        && let Some(replaced) = path.as_os_str().as_bytes().strip_suffix(b" (deleted)")
    {
        return Ok(PathBuf::from(OsString::from_vec(replaced.to_vec())));
    }
    Ok(path)
}

/// The process that holds the lock, as its file tells.
fn holder(lock: &Path) -> Option<Pid> {
    let text = std::fs::read_to_string(lock).ok()?;
    Pid::from_raw(text.trim().parse().ok().filter(|pid| *pid > 1)?)
}

pub fn signal(pid: Pid, signal: Signal) {
    if let Err(error) = kill_process(pid, signal) {
        warn!(%error, %pid, "cannot signal the data plane");
    }
}

/// Waits for the first order to stop.
pub async fn stopped(stop: &mut watch::Receiver<Stop>) {
    // A closed channel is an order to stop as well.
    let _ = stop.wait_for(|stop| *stop >= Stop::Drain).await;
}

/// Waits for the order to stop at once.
pub async fn hurried(stop: &mut watch::Receiver<Stop>) {
    let _ = stop.wait_for(|stop| *stop >= Stop::Now).await;
}

/// If the next start is further away, clients are refused, so that they try another node.
const CLIENT_WAIT_MAX: Duration = Duration::from_secs(1);
/// How often the lock of a data plane that is not our child is looked at.
const LOCK_POLL: Duration = Duration::from_millis(100);
/// The same while it drains.
const DRAIN_POLL: Duration = Duration::from_millis(20);

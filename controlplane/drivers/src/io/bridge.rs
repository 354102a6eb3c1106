//! Keeps a bridge running as a child of the control plane while the configuration needs one.

use crate::io::child::signal;
use crate::node::restart_policy::{End, RestartPolicy, Verdict};
use local::bridge_socket;
use rustix::process::{Pid, Signal, set_parent_process_death_signal};
use std::ffi::OsString;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};
use tracing::{error, info, warn};

pub struct BridgeSupervisor {
    command: Command,
    child: Option<Child>,
}

impl BridgeSupervisor {
    /// `options`: the command line after the name of the command.
    pub fn new(program: &Path, options: &[OsString]) -> Self {
        let mut command = Command::new(program);
        command.arg("bridge").args(options).env_remove("NOTIFY_SOCKET").stdin(Stdio::null());
        // In its own group it outlasts Ctrl-C, and serves until the data plane has drained.
        command.process_group(0).kill_on_drop(true);
        // SAFETY: the closure makes one system call, and neither allocates nor locks.
        unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::TERM))?)) };
        Self { command, child: None }
    }

    /// Supervises the bridge until `node` ends, then stops it.
    pub async fn beside<T>(
        mut self,
        node: impl Future<Output = T>,
        data_dir: &Path,
        mut is_needed: watch::Receiver<bool>,
    ) -> T {
        let follow = async {
            loop {
                if *is_needed.borrow_and_update() {
                    tokio::select! {
                        () = self.keep_running() => {}
                        Ok(_) = is_needed.wait_for(|is_needed| !is_needed) => {}
                    }
                    self.stop().await;
                    continue;
                }
                // The socket of a killed bridge would look like a fault.
                bridge_socket::remove(data_dir);
                if is_needed.changed().await.is_err() {
                    return std::future::pending().await;
                }
            }
        };
        let end = tokio::select! {
            end = node => end,
            never = follow => never,
        };
        self.stop().await;
        end
    }

    async fn keep_running(&mut self) {
        let mut policy = RestartPolicy::default();
        // The node serves without its bridge, so that is never given up.
        policy.linked();
        loop {
            let started = Instant::now();
            match async { self.child.insert(self.command.spawn()?).wait().await }.await {
                Ok(status) if status.success() => info!("the bridge has ended"),
                Ok(status) => warn!(%status, "the bridge has ended"),
                Err(error) => error!(%error, "cannot start the bridge"),
            }
            let end = End { ran: started.elapsed(), status: None };
            if let Verdict::StartAt(at) = policy.ended(Instant::now(), end) {
                sleep_until(at.into()).await;
            }
        }
    }

    async fn stop(&mut self) {
        if let Some(child) = &mut self.child
            && let Some(pid) = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()))
        {
            signal(pid, Signal::TERM);
            if timeout(STOP_MAX, child.wait()).await.is_err() {
                warn!("the bridge did not stop in time");
            }
        }
        self.child = None;
    }
}

const STOP_MAX: Duration = Duration::from_secs(20);

//! Runs `signalbox run` on loopback, in a temporary folder and on ports that the kernel chooses.

use crate::placement::{Placement, list};
use crate::status;
use rustix::process::{Pid, Signal};
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A running node. Dropping it ends its processes and removes its folder.
pub struct Node {
    child: Child,
    folder: tempfile::TempDir,
}

pub struct Addresses {
    pub admin: String,
    pub listener: String,
}

#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    #[error("cannot prepare a temporary folder for the node: {0}")]
    Folder(#[source] io::Error),
    #[error("cannot start {}: {source}; name the executable with --signalbox", program.display())]
    Start { program: PathBuf, source: io::Error },
    #[error("the node did not become ready; its log:\n{log}")]
    NotReady { log: String },
}

/// The `signalbox` beside this program, or else the one on the `PATH`.
pub fn signalbox() -> PathBuf {
    let beside = std::env::current_exe().map(|own| own.with_file_name(PROGRAM));
    beside.ok().filter(|path| path.is_file()).unwrap_or_else(|| PROGRAM.into())
}

impl Node {
    /// Starts a node with one listener. It also ends when the calling thread does.
    ///
    /// # Errors
    /// No process was started.
    pub fn start(program: &Path, transport: &str, placement: &Placement) -> Result<Self, LaunchError> {
        let folder = tempfile::Builder::new().prefix("loadgen-").tempdir().map_err(LaunchError::Folder)?;
        let mut command =
            prepare(program, folder.path(), transport, placement).map_err(LaunchError::Folder)?;
        let end_with_parent = || Ok(rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?);
        // SAFETY: the closure makes one system call and does not allocate.
        unsafe { command.pre_exec(end_with_parent) };
        let child =
            command.spawn().map_err(|source| LaunchError::Start { program: program.into(), source })?;
        Ok(Self { child, folder })
    }

    /// # Errors
    /// The node ended, or was not ready in time.
    pub fn await_ready(&mut self) -> Result<Addresses, LaunchError> {
        let deadline = Instant::now() + START_TIME;
        while Instant::now() < deadline && self.is_running() {
            if let Some(addresses) = self.addresses() {
                return Ok(addresses);
            }
            std::thread::sleep(POLL);
        }
        Err(LaunchError::NotReady {
            log: fs::read_to_string(self.folder.path().join(LOG)).unwrap_or_default(),
        })
    }

    fn addresses(&self) -> Option<Addresses> {
        let admin = fs::read_to_string(self.folder.path().join("data/admin.address")).ok()?.trim().to_owned();
        status::page(&admin, "ready").ok()?;
        let status: serde_json::Value = serde_json::from_str(&status::page(&admin, "status").ok()?).ok()?;
        Some(Addresses { listener: status["data_plane"]["listeners"][0]["address"].as_str()?.into(), admin })
    }

    fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if self.is_running() {
            // On SIGTERM the control plane ends the data plane too.
            let _ = rustix::process::kill_process(Pid::from_child(&self.child), Signal::TERM);
        }
        let deadline = Instant::now() + STOP_TIME;
        while self.is_running() && Instant::now() < deadline {
            std::thread::sleep(POLL);
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The configuration has only keys that every release knows.
fn prepare(program: &Path, folder: &Path, transport: &str, placement: &Placement) -> io::Result<Command> {
    let (config, log) = (folder.join("node.toml"), File::create(folder.join(LOG))?);
    // A JSON string is a TOML string too.
    let data = serde_json::to_string(&folder.join("data"))?;
    let (cores, control) = (list(&placement.node), list(&placement.load));
    let text = format!(
        "data_dir = {data}\ncores = \"{cores}\"\ncontrol.cpus = \"{control}\"\n\
         admin.address = \"127.0.0.1:0\"\n\
         [[listener]]\ntransport = \"{transport}\"\naddress = \"127.0.0.1:0\"\n"
    );
    fs::write(&config, text)?;
    let mut command = Command::new(program);
    command.args(["run", "--config"]).arg(config);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    // The settings of an installed node, and its service manager, are not meant for this one.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("SIGNALBOX_") || name == "NOTIFY_SOCKET" {
            command.env_remove(name);
        }
    }
    Ok(command)
}

const PROGRAM: &str = "signalbox";
const LOG: &str = "log";
const START_TIME: Duration = Duration::from_secs(60);
const STOP_TIME: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(20);

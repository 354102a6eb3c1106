//! The servers that benches measure, each in its own process, on loopback and pinned to their CPUs.

use rustix::process::{Pid, Signal};
use rustix::thread::CpuSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The first two CPUs that this process may use, or its only one twice.
#[derive(Clone, Copy)]
pub struct Cpus {
    pub server: u32,
    pub load: u32,
}

impl Cpus {
    pub fn allowed() -> Result<Self> {
        let set = rustix::thread::sched_getaffinity(None)?;
        let mut cpus = (0..CpuSet::MAX_CPU as u32).filter(|cpu| set.is_set(*cpu as usize));
        let server = cpus.next().ok_or("no CPU is allowed")?;
        Ok(Self { server, load: cpus.next().unwrap_or(server) })
    }
}

/// A running server. Dropping it ends the process.
pub struct Server {
    pub name: &'static str,
    pub address: SocketAddr,
    /// The options that the load generator needs for this server.
    pub extra: Vec<String>,
    /// The processes that route. Of a node, the data plane comes first.
    pub pids: Vec<u32>,
    pub child: Child,
    folder: tempfile::TempDir,
}

impl Server {
    /// Runs the command that `prepare` makes for a folder and an address, and waits until it listens there.
    pub fn start(
        name: &'static str,
        prepare: impl FnOnce(&Path, SocketAddr) -> Result<Command>,
    ) -> Result<Self> {
        let (folder, address) = (tempfile::tempdir()?, TcpListener::bind("127.0.0.1:0")?.local_addr()?);
        let mut command = prepare(folder.path(), address)?;
        let log = File::create(folder.path().join("log"))?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let end_with_bench = || Ok(rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?);
        // SAFETY: the closure makes one system call and does not allocate.
        unsafe { command.pre_exec(end_with_bench) };
        let child = command.spawn().map_err(|error| format!("{:?}: {error}", command.get_program()))?;
        let mut server = Self { name, address, extra: Vec::new(), pids: vec![child.id()], child, folder };
        server.wait_for(|| TcpStream::connect(address).ok())?;
        Ok(server)
    }

    /// This bench again, as `--serve NAME ADDRESS CPU`. `protocol` is an option of the load generator.
    pub fn relay(name: &'static str, protocol: &str, cpu: u32) -> Result<Self> {
        let mut server = Self::start(name, |_, address| {
            let mut command = Command::new(std::env::current_exe()?);
            command.args(["--serve", name, &address.to_string(), &cpu.to_string()]);
            Ok(command)
        })?;
        server.extra = vec![protocol.into(), format!("--router-pid={}", server.child.id())];
        Ok(server)
    }

    /// A node with one shard. The configuration has only keys that every release knows.
    pub fn node(name: &'static str, binary: &Path, cpus: Cpus) -> Result<Self> {
        Self::node_for("rawsocket", name, binary, cpus)
    }

    pub fn node_for(transport: &str, name: &'static str, binary: &Path, cpus: Cpus) -> Result<Self> {
        Self::node_with(transport, name, binary, (&[cpus.server], cpus.load), "")
    }

    /// A node with a shard on each of `cores`, its control plane on `control`, and further TOML `tables`.
    pub fn node_with(
        transport: &str,
        name: &'static str,
        binary: &Path,
        (cores, control): (&[u32], u32),
        tables: &str,
    ) -> Result<Self> {
        let mut server = Self::start(name, |folder, address| {
            let (config, data) = (folder.join("node.toml"), folder.join("data"));
            let cores = cores.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
            let text = format!(
                "data_dir = {data:?}\ncores = \"{cores}\"\ncontrol.cpus = \"{control}\"\n\
                 admin.address = \"127.0.0.1:0\"\n\
                 [[listener]]\ntransport = \"{transport}\"\naddress = \"{address}\"\n{tables}"
            );
            fs::write(&config, text)?;
            let mut command = Command::new(binary);
            command.args(["run", "--config"]).arg(config);
            Ok(command)
        })?;
        let file = server.folder.path().join("data/admin.address");
        let admin = server.wait_for(|| {
            let admin = fs::read_to_string(&file).ok()?.trim().parse().ok()?;
            is_ready(admin).ok()?.then_some(admin)
        })?;
        let status: serde_json::Value = serde_json::from_str(&testkit::http::get(admin, "/status")?.body)?;
        let data_plane = status["data_plane"]["pid"].as_u64().ok_or("/status names no data plane")?;
        server.pids.insert(0, data_plane.try_into()?);
        server.extra = vec!["--router-pid=auto".into(), format!("--admin={admin}")];
        Ok(server)
    }

    fn wait_for<T>(&mut self, ask: impl Fn() -> Option<T>) -> Result<T> {
        let deadline = Instant::now() + START_TIME;
        while Instant::now() < deadline && self.child.try_wait()?.is_none() {
            if let Some(answer) = ask() {
                return Ok(answer);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        let log = fs::read_to_string(self.folder.path().join("log"))?;
        Err(format!("{} did not start:\n{log}", self.name).into())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // On SIGTERM a server ends its own children too.
            let _ = rustix::process::kill_process(Pid::from_child(&self.child), Signal::TERM);
            let _ = self.child.wait();
        }
    }
}

/// The executable that `SIGNALBOX_BIN` names, or else the one built with the bench.
pub fn signalbox() -> PathBuf {
    std::env::var_os("SIGNALBOX_BIN").map_or_else(testkit::built::signalbox, PathBuf::from)
}

/// Pins the calling thread.
pub fn pin(cpu: u32) -> io::Result<()> {
    pin_to(&[cpu])
}

/// Confines the calling thread to these CPUs.
pub fn pin_to(cpus: &[u32]) -> io::Result<()> {
    let mut set = CpuSet::new();
    cpus.iter().for_each(|cpu| set.set(*cpu as usize));
    Ok(rustix::thread::sched_setaffinity(None, &set)?)
}

fn is_ready(admin: SocketAddr) -> io::Result<bool> {
    let (mut stream, mut status) = (TcpStream::connect(admin)?, [0; 12]);
    stream.set_read_timeout(Some(START_TIME))?;
    stream.write_all(format!("GET /ready HTTP/1.0\r\nHost: {admin}\r\n\r\n").as_bytes())?;
    stream.read_exact(&mut status)?;
    Ok(status.ends_with(b"200"))
}

pub const START_TIME: Duration = Duration::from_secs(120);

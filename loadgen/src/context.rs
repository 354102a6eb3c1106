//! Where and how a run was made.

use serde::Serialize;
use std::process::Command;

#[derive(Clone, Debug, Serialize)]
pub struct Context {
    host: String,
    kernel: String,
    processor: Option<String>,
    loadgen: &'static str,
    options: String,
}

impl Context {
    pub fn here() -> Self {
        let system = rustix::system::uname();
        let cpuinfo = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let model = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
        let options: Vec<String> =
            std::env::args_os().skip(1).map(|word| word.to_string_lossy().into()).collect();
        Self {
            host: system.nodename().to_string_lossy().into(),
            kernel: system.release().to_string_lossy().into(),
            processor: model.map(|(_, name)| name.into()),
            loadgen: env!("CARGO_PKG_VERSION"),
            options: options.join(" "),
        }
    }
}

/// The commit of the working directory, if that is in a Git repository.
pub fn commit() -> Option<String> {
    let output = Command::new("git").args(["rev-parse", "--short", "HEAD"]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().into())
}

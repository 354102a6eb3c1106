//! Finds the processes of a node on this host: both planes from `/status`, and the bridge from `/proc`.

use crate::process::Process;
use crate::status::{self, StatusError};
use std::fs;

/// The data plane comes first.
///
/// # Errors
/// The node did not name its data plane.
pub fn processes(admin: &str) -> Result<Vec<Process>, StatusError> {
    let (data, control) = status::pids(admin)?;
    let pids = [("data plane", Some(data)), (CONTROL_PLANE, control), ("bridge", control.and_then(bridge))];
    Ok(pids.into_iter().filter_map(|(name, pid)| Some(Process { name, pid: pid? })).collect())
}

fn bridge(control: u32) -> Option<u32> {
    let control = Started::read(control)?;
    let pids = fs::read_dir("/proc").ok()?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    pids.filter_map(Started::read).find(|it| it.is_bridge_of(&control)).map(|it| it.pid)
}

/// How a process was started.
struct Started {
    pid: u32,
    parent: u32,
    arguments: Vec<String>,
}

impl Started {
    fn read(pid: u32) -> Option<Self> {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()?;
        let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let arguments = String::from_utf8_lossy(&line).split('\0').map(String::from).collect();
        Some(Self { pid, parent, arguments })
    }

    /// `signalbox run` starts the bridge as its child. A service manager starts both, with the same file.
    fn is_bridge_of(&self, control: &Self) -> bool {
        let is_sibling = self.parent == control.parent
            && self.arguments.first() == control.arguments.first()
            && self.config() == control.config();
        self.arguments.get(1).is_some_and(|it| it == "bridge") && (self.parent == control.pid || is_sibling)
    }

    fn config(&self) -> Option<&str> {
        let separate = self.arguments.iter().skip_while(|it| *it != "--config").nth(1);
        let joined = || self.arguments.iter().find_map(|it| it.strip_prefix("--config="));
        separate.map(String::as_str).or_else(joined)
    }
}

pub const CONTROL_PLANE: &str = "control plane";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bridge_is_a_child_or_a_sibling_with_the_same_configuration() {
        let started = |pid, parent, line: &str| Started {
            pid,
            parent,
            arguments: line.split(' ').map(String::from).collect(),
        };
        let control = started(10, 1, "signalbox control --config a.toml");
        for (parent, line, is_bridge) in [
            (10, "/usr/bin/signalbox bridge", true),
            (10, "signalbox data --config a.toml", false),
            (1, "signalbox bridge --config=a.toml", true),
            (1, "signalbox bridge --config b.toml", false),
            (1, "other bridge --config a.toml", false),
            (20, "signalbox bridge --config a.toml", false),
        ] {
            assert_eq!(started(11, parent, line).is_bridge_of(&control), is_bridge, "{parent}: {line}");
        }
    }
}

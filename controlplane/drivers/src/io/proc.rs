//! Memory, CPU time and signal masks of processes, from /proc.

use rustix::process::{Pid, Signal};
use std::path::PathBuf;

/// Bytes of memory in use by a process (resident set); none when it is gone.
pub fn memory_bytes(pid: u32) -> Option<u64> {
    let statm = std::fs::read_to_string(PathBuf::from(format!("/proc/{pid}/statm"))).ok()?;
    let pages: u64 = statm.split_ascii_whitespace().nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

/// Seconds of CPU time a process has used, user and system.
pub fn cpu_seconds(pid: u32) -> Option<f64> {
    let stat = std::fs::read_to_string(PathBuf::from(format!("/proc/{pid}/stat"))).ok()?;
    // The second field is a name in parentheses that may hold anything (proc_pid_stat(5)).
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some((user + system) as f64 / rustix::param::clock_ticks_per_second() as f64)
}

/// Whether a process handles, holds back or ignores a signal, and so does not end by it.
pub fn takes(pid: Pid, signal: Signal) -> bool {
    let Ok(status) = std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())) else {
        return false;
    };
    // Bit n - 1 of each mask is signal n (proc_pid_status(5)).
    let masks = status.lines().filter_map(|line| {
        let mask = ["SigBlk:", "SigIgn:", "SigCgt:"].iter().find_map(|name| line.strip_prefix(name))?;
        u64::from_str_radix(mask.trim(), 16).ok()
    });
    masks.fold(0, |all, mask| all | mask) >> (signal.as_raw() - 1) & 1 == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rust_programs_ignore_broken_pipes_and_nobody_ignores_sigkill() {
        let own = rustix::process::getpid();
        assert!(takes(own, Signal::PIPE) && !takes(own, Signal::KILL));
    }

    #[test]
    fn we_use_memory_and_nobody_is_process_zero() {
        assert!(memory_bytes(std::process::id()).unwrap() > 100_000);
        assert!(cpu_seconds(std::process::id()).is_some());
        assert_eq!((memory_bytes(0), cpu_seconds(0)), (None, None));
    }
}

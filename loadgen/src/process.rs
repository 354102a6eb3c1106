//! Reads the CPU time of the router's processes, by process and by thread, and the memory of the first.

use serde::Serialize;
use std::fs;
use std::io;

/// The processes whose CPU time is added up. There is at least one; of a node, the data plane comes first.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RouterProcesses(Vec<Process>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Process {
    pub name: &'static str,
    pub pid: u32,
}

#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    #[error("cannot read {path}: {source}")]
    Read { path: String, source: io::Error },
    #[error("{path} is not as expected")]
    Format { path: String },
}

/// CPU time since the process started or between two measurements.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct CpuUse {
    /// Of the threads' figures: `schedstat` (nanoseconds) or `stat` (clock ticks).
    pub source: &'static str,
    pub seconds: f64,
    pub processes: Vec<ProcessUse>,
    pub threads: Vec<ThreadUse>,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct ProcessUse {
    pub pid: u32,
    pub name: &'static str,
    /// Includes threads that have ended.
    pub seconds: f64,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct ThreadUse {
    pub tid: u32,
    pub name: String,
    /// The name of its process.
    pub process: &'static str,
    pub seconds: f64,
}

impl RouterProcesses {
    /// A process that is named twice counts once. `None` if there is no process.
    pub fn new(processes: impl IntoIterator<Item = Process>) -> Option<Self> {
        let mut distinct: Vec<Process> = Vec::new();
        for process in processes {
            if distinct.iter().all(|known| known.pid != process.pid) {
                distinct.push(process);
            }
        }
        (!distinct.is_empty()).then_some(Self(distinct))
    }

    /// This program.
    pub fn own() -> Self {
        Self(vec![Process { name: "loadgen", pid: std::process::id() }])
    }

    /// The pid of the first process.
    pub fn pid(&self) -> u32 {
        self.0[0].pid
    }

    /// User and system time so far, including that of the kernel workers of io_uring.
    ///
    /// # Errors
    /// A process has ended or cannot be read.
    pub fn cpu(&self) -> Result<CpuUse, ProcessError> {
        let mut used = Self::cpu_of(self.0[0])?;
        for process in &self.0[1..] {
            let more = Self::cpu_of(*process)?;
            used.seconds += more.seconds;
            used.processes.extend(more.processes);
            used.threads.extend(more.threads);
        }
        Ok(used)
    }

    fn cpu_of(Process { name: process, pid }: Process) -> Result<CpuUse, ProcessError> {
        let folder = format!("/proc/{pid}/task");
        let entries =
            fs::read_dir(&folder).map_err(|source| ProcessError::Read { path: folder.clone(), source })?;
        let tids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok());
        let exact = fs::metadata(format!("/proc/{pid}/schedstat")).is_ok();
        let mut threads: Vec<ThreadUse> = Vec::new();
        for tid in tids {
            let read = if exact { thread_schedstat(&folder, tid) } else { thread_stat(&folder, tid) };
            match read {
                Ok((name, seconds)) => threads.push(ThreadUse { tid, name, process, seconds }),
                // The thread ended between the two reads.
                Err(ProcessError::Read { source, .. }) if is_gone(&source) => {}
                Err(error) => return Err(error),
            }
        }
        threads.sort_by_key(|thread| thread.tid);
        let seconds = clock_seconds(pid).unwrap_or_else(|| threads.iter().map(|thread| thread.seconds).sum());
        let processes = vec![ProcessUse { pid, name: process, seconds }];
        Ok(CpuUse { source: if exact { "schedstat" } else { "stat" }, seconds, processes, threads })
    }

    /// Memory of the first process in bytes (its proportional set size).
    ///
    /// # Errors
    /// The process has ended or cannot be read.
    pub fn memory_bytes(&self) -> Result<u64, ProcessError> {
        let path = format!("/proc/{}/smaps_rollup", self.pid());
        let text = read(&path)?;
        parse_pss(&text).ok_or(ProcessError::Format { path })
    }
}

impl CpuUse {
    /// CPU time used since `before`.
    #[must_use]
    pub fn since(&self, before: &Self) -> Self {
        let mut threads = self.threads.clone();
        for thread in &mut threads {
            let earlier = before.threads.iter().find(|earlier| earlier.tid == thread.tid);
            thread.seconds = (thread.seconds - earlier.map_or(0.0, |earlier| earlier.seconds)).max(0.0);
        }
        let mut processes = self.processes.clone();
        for (process, earlier) in processes.iter_mut().zip(&before.processes) {
            process.seconds = (process.seconds - earlier.seconds).max(0.0);
        }
        let seconds = processes.iter().map(|process| process.seconds).sum();
        Self { source: self.source, seconds, processes, threads }
    }
}

/// Reads the CPU clock of a process. Unlike a sum over `/proc/PID/task`, it includes threads that have ended,
/// such as the short-lived ones of `partitions.threads`.
fn clock_seconds(pid: u32) -> Option<f64> {
    let (pid, mut clock) = (pid.try_into().ok()?, 0);
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: each call writes only to the local variable that it is given.
    let is_read = unsafe {
        libc::clock_getcpuclockid(pid, &raw mut clock) == 0 && libc::clock_gettime(clock, &raw mut time) == 0
    };
    is_read.then(|| time.tv_sec as f64 + time.tv_nsec as f64 / 1e9)
}

/// Whether a file is missing, or its thread ended after it was opened.
fn is_gone(error: &io::Error) -> bool {
    let ended = rustix::io::Errno::SRCH.raw_os_error();
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(ended)
}

fn read(path: &str) -> Result<String, ProcessError> {
    fs::read_to_string(path).map_err(|source| ProcessError::Read { path: path.to_owned(), source })
}

fn thread_schedstat(folder: &str, tid: u32) -> Result<(String, f64), ProcessError> {
    let path = format!("{folder}/{tid}/schedstat");
    let seconds = parse_schedstat(&read(&path)?).ok_or(ProcessError::Format { path })?;
    let name = read(&format!("{folder}/{tid}/comm"))?.trim_end().to_owned();
    Ok((name, seconds))
}

fn thread_stat(folder: &str, tid: u32) -> Result<(String, f64), ProcessError> {
    let path = format!("{folder}/{tid}/stat");
    let ticks_per_s = rustix::param::clock_ticks_per_second();
    let (name, ticks) = parse_stat(&read(&path)?).ok_or(ProcessError::Format { path })?;
    Ok((name, ticks as f64 / ticks_per_s as f64))
}

/// The first field: CPU time in nanoseconds, converted to seconds.
fn parse_schedstat(text: &str) -> Option<f64> {
    text.split_whitespace().next()?.parse::<u64>().ok().map(|ns| ns as f64 / 1e9)
}

/// The name and utime + stime (fields 14 and 15). The name may contain spaces and parentheses.
fn parse_stat(text: &str) -> Option<(String, u64)> {
    let (start, end) = (text.find('(')?, text.rfind(')')?);
    let fields: Vec<&str> = text.get(end + 1..)?.split_whitespace().collect();
    let user: u64 = fields.get(11)?.parse().ok()?;
    let system: u64 = fields.get(12)?.parse().ok()?;
    Some((text.get(start + 1..end)?.to_owned(), user + system))
}

fn parse_pss(text: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix("Pss:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1_024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_read() {
        let stat = "12 (a b) c) S 1 12 12 0 -1 4194304 1 2 3 4 1000 250 5 6 20 0 1 0 9 0 0";
        assert_eq!(parse_stat(stat), Some(("a b) c".into(), 1_250)));
        assert_eq!(parse_stat("12 (x"), None);
        assert_eq!(parse_schedstat("1500000000 7 8\n"), Some(1.5));
        assert_eq!(parse_schedstat(""), None);
        assert_eq!(
            parse_pss("00-ff ---p 00 00:00 0 [rollup]\nRss:  9 kB\nPss:   2048 kB\n"),
            Some(2_048 * 1_024)
        );
        assert_eq!(parse_pss("Rss: 9 kB"), None);
    }

    #[test]
    fn the_current_process_can_be_measured() {
        let this = RouterProcesses::own();
        let before = this.cpu().unwrap();
        assert!(before.threads.len() > 1, "the test's own thread at least");
        assert!(this.memory_bytes().unwrap() > 4_096);
        let used = this.cpu().unwrap().since(&before);
        assert!(used.seconds >= 0.0 && used.seconds < before.seconds + 60.0);
    }

    #[test]
    fn both_errors_of_ended_threads_are_recognized() {
        let gone = |number| is_gone(&io::Error::from_raw_os_error(number));
        assert!(
            gone(rustix::io::Errno::SRCH.raw_os_error()) && gone(rustix::io::Errno::NOENT.raw_os_error())
        );
        assert!(!gone(rustix::io::Errno::ACCESS.raw_os_error()));
    }

    #[test]
    fn new_threads_count_from_zero() {
        let thread = |tid, seconds| ThreadUse { tid, name: "t".into(), process: "p", seconds };
        let cpu = |seconds, threads| {
            let processes = vec![ProcessUse { pid: 1, name: "p", seconds }];
            CpuUse { source: "stat", seconds, processes, threads }
        };
        let used = cpu(8.0, vec![thread(1, 6.0), thread(2, 2.0)]).since(&cpu(5.0, vec![thread(1, 5.0)]));
        assert_eq!((used.seconds, used.threads), (3.0, vec![thread(1, 1.0), thread(2, 2.0)]));
    }

    #[test]
    fn threads_that_have_ended_count() {
        let this = RouterProcesses::own();
        let before = this.cpu().unwrap();
        let work = || {
            let ran = || parse_schedstat(&read("/proc/thread-self/schedstat").ok()?);
            while ran().is_some_and(|seconds| seconds < 0.05) {}
            ran().unwrap_or(0.0)
        };
        let seconds = std::thread::spawn(work).join().unwrap();
        assert!(this.cpu().unwrap().since(&before).seconds >= seconds);
    }

    #[test]
    fn a_process_counts_once() {
        let twice = RouterProcesses::new([Process { name: "loadgen", pid: std::process::id() }; 2]);
        assert_eq!((twice, RouterProcesses::new([])), (Some(RouterProcesses::own()), None));
    }
}

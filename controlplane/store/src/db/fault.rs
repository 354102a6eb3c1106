//! Prints a message when the kernel kills the process because a mapped page of the store cannot be read: the
//! disk fails, or the file was damaged or truncated while open. Otherwise the process would die without a
//! reason.

use crate::db::error::ADVICE_DAMAGED;
use std::cell::Cell;
use std::path::Path;
use std::sync::OnceLock;

thread_local! {
    /// Whether this thread reads the map. Plain memory: a signal handler may look at it.
    static READS_MAP: Cell<bool> = const { Cell::new(false) };
}

/// The message to print.
static MESSAGE: OnceLock<String> = OnceLock::new();
/// The previous signal handlers.
static BEFORE: [OnceLock<libc::sigaction>; SIGNALS.len()] = [const { OnceLock::new() }; SIGNALS.len()];
const SIGNALS: [libc::c_int; 2] = [libc::SIGBUS, libc::SIGSEGV];

/// From now on a page of `file` that cannot be read ends the process with a message, if a thread that
/// [reads](reads_map) it finds it. Once in a process.
pub fn watch(file: &Path) {
    let message = format!(
        "signalbox: a part of {} cannot be read: the disk fails or is full, or the file was damaged. {}\n",
        file.display(),
        ADVICE_DAMAGED
    );
    if MESSAGE.set(message).is_err() {
        return;
    }
    for (signal, before) in SIGNALS.iter().zip(&BEFORE) {
        // SAFETY: a zeroed `sigaction` is a valid one. The handler does only what a signal handler may: it
        // reads memory that is written before it is installed, and calls `write`, `_exit` and `sigaction`.
        unsafe {
            let mut ours: libc::sigaction = std::mem::zeroed();
            ours.sa_sigaction = on_fault as extern "C" fn(libc::c_int) as usize;
            ours.sa_flags = libc::SA_ONSTACK;
            let mut old: libc::sigaction = std::mem::zeroed();
            libc::sigaction(*signal, std::ptr::null(), &mut old);
            let _ = before.set(old);
            libc::sigaction(*signal, &ours, std::ptr::null_mut());
        }
    }
}

/// Whether this thread reads the map from now on.
pub fn reads_map(reads: bool) {
    READS_MAP.set(reads);
}

extern "C" fn on_fault(signal: libc::c_int) {
    if READS_MAP.get()
        && let Some(message) = MESSAGE.get()
    {
        // SAFETY: both may be called from a signal handler, and the message is never changed.
        unsafe {
            libc::write(libc::STDERR_FILENO, message.as_ptr().cast(), message.len());
            libc::_exit(libc::EXIT_FAILURE);
        }
    }
    // Not caused by the store: restores the previous handler, which runs when the fault repeats.
    let before = SIGNALS.iter().position(|known| *known == signal).and_then(|at| BEFORE[at].get());
    if let Some(before) = before {
        // SAFETY: it is what the kernel gave us.
        unsafe { libc::sigaction(signal, before, std::ptr::null_mut()) };
    }
}

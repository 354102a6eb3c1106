//! The signal that asks a process to reload.

use std::io;
use tokio::signal::unix;

/// SIGHUPs from now on, and the one that may have come since the process was started: it was held back until
/// here.
pub fn take_hang_ups() -> io::Result<unix::Signal> {
    let hang_ups = unix::signal(unix::SignalKind::hangup())?;
    // SAFETY: `set` is initialised by sigemptyset before it is read; the other calls take valid pointers to
    // it.
    unsafe {
        let mut set = std::mem::zeroed::<libc::sigset_t>();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGHUP);
        libc::pthread_sigmask(libc::SIG_UNBLOCK, &raw const set, std::ptr::null_mut());
    }
    Ok(hang_ups)
}

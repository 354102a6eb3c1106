//! Prepares signals before the planes handle them.

/// Ignores signals without a meaning for a node, so that none ends only one of its processes. Blocks SIGHUP
/// until the plane reads it, so that one sent during the start is not lost.
///
/// Call it before starting any thread, because threads inherit both.
pub fn prepare() {
    for signal in IGNORED {
        // SAFETY: SIG_IGN is valid for these signals, and there is no earlier handler to replace.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
    // SAFETY: sigemptyset initialises `set` before it is read, and the other calls take valid pointers to it.
    unsafe {
        let mut set = std::mem::zeroed::<libc::sigset_t>();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGHUP);
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut());
    }
}

/// SIGABRT is not ignored, so it still causes a core dump.
const IGNORED: [libc::c_int; 9] = [
    libc::SIGUSR1,
    libc::SIGUSR2,
    libc::SIGQUIT,
    libc::SIGPIPE,
    libc::SIGALRM,
    libc::SIGVTALRM,
    libc::SIGPROF,
    libc::SIGWINCH,
    // A write beyond the limit on file sizes then fails as on a full disk.
    libc::SIGXFSZ,
];

//! The inputs that the executable passes to a plane, and the result that the plane returns on exit.
//!
//! Closures, because the planes neither read the configuration's file nor keep the log, and nothing here does
//! IO.

use crate::config::{Config, Log};
use std::error::Error;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

/// See [`Process::check`].
pub type Check = dyn Fn(&Config, &[SocketAddr], Starter) -> Result<(), String> + Send + Sync;

/// The party that starts the new process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Starter {
    /// This process, with the rights it has.
    Us,
    /// A service manager, which may give it other rights and folders.
    Others,
}

/// How a running plane reaches its configuration and its log. Cheap to clone.
#[derive(Clone)]
pub struct Process {
    /// The configuration as its file and the command line have it now. The error names file, line and key.
    pub read: Arc<dyn Fn() -> Result<Config, String> + Send + Sync>,
    /// Finds problems that would keep a node with this configuration from starting on this machine. The
    /// running node itself still holds the addresses.
    pub check: Arc<Check>,
    /// Applies `[log]`.
    pub log: Arc<dyn Fn(&Log) + Send + Sync>,
    /// Tells the service manager, if there is one, that the process does its work.
    pub serves: Arc<dyn Fn() + Send + Sync>,
}

impl Process {
    /// For tests: a configuration that never changes, and no log.
    pub fn fixed(config: &Config) -> Self {
        let config = config.clone();
        Self {
            read: Arc::new(move || Ok(config.clone())),
            check: Arc::new(|_, _, _| Ok(())),
            log: Arc::new(|_| {}),
            serves: Arc::new(|| {}),
        }
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Process")
    }
}

/// Why a plane ended other than by a drain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The exit status, one of [`status`].
    pub status: u8,
    pub reason: String,
}

impl Failure {
    /// The error with its causes on one line.
    pub fn new(status: u8, error: &dyn Error) -> Self {
        Self { status, reason: chain(error) }
    }
}

/// An error with its causes on one line.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(source) = cause {
        text.push_str(": ");
        text.push_str(&source.to_string());
        cause = source.source();
    }
    text
}

/// Exit statuses of a node besides 0, a finished drain. docs/operating/operations.md tells operators of them.
pub mod status {
    /// Any other failure; the message on standard error names it.
    pub const FAILED: u8 = 1;
    /// io_uring is absent, forbidden or too old here. Also a wrong command line.
    pub const NO_IO_URING: u8 = 2;
    /// An address is taken, or cannot be bound for another reason.
    pub const CANNOT_LISTEN: u8 = 3;
    /// Another process holds the data folder.
    pub const FOLDER_HELD: u8 = 4;
    /// The configuration has a mistake (`EX_CONFIG` of sysexits.h): trying again does not help.
    pub const BAD_CONFIG: u8 = 78;
}

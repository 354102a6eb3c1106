//! The control plane: realms, routes, snapshots, membership and the admin endpoint. It runs as its own
//! process and never handles requests of clients.
//!
//! This crate only starts and stops the parts: [`drivers`], [`admin`] on top of them, and the child
//! processes. The planes never name each other's crates: they meet in [`model::uplink`].

pub mod boot;

use crate::boot::{Boot, DataLaunch};
use drivers::io::child::Stop;
use model::config::Config;
use model::process::{Failure, Process};
use tokio::sync::watch;

/// Runs the control plane of a node until SIGTERM or SIGINT. With `data` it starts the data plane, keeps it
/// running and drains it at the end.
///
/// # Errors
/// Why it did not start or ended by itself, with the exit status for it: the data plane's own, when that
/// cannot be started.
pub fn run(config: Config, data: Option<DataLaunch>, process: Process) -> Result<(), Failure> {
    let (_stop, stop) = watch::channel(Stop::No);
    boot::run(Boot { config, data, stop, process }).map_err(|error| {
        let mut failure = Failure::new(error.status(), &error);
        error.advice().into_iter().for_each(|advice| failure.reason.push_str(&format!(". {advice}")));
        failure
    })
}

//! The control plane: realms, routes, snapshots, membership and the admin endpoint. It runs as its own
//! process and never handles requests of clients.
//!
//! ```text
//! data plane ◀─ uplink ─▶ io::driver ▶ ControlPlane ┬ LocalNode: realms, data plane, routes ─▶ snapshots
//! operators ◀─── HTTP ──▶ admin ────────▲           └ Coordinator: membership, claims, objects ─▶ store
//! other nodes ◀─ UDP, links ────────────┘
//! ```
//! `control_plane` and `node` are sans-IO, like the crates that they put together: events and `now` go in,
//! outputs come out. All machines are driven alike: `timeout` handles expired timers and is called at
//! `deadline`, and `poll` gives the next output until there is none. The planes never name each other's
//! crates: they meet in [`model::uplink`].

pub mod admin;
pub mod banner;
pub mod boot;
pub mod bridge;
pub mod control_plane;
pub mod io;
pub mod node;
pub mod reload;
pub mod tls;

use crate::boot::{Boot, DataLaunch};
use crate::io::child::Stop;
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

//! The control plane: realms, routes, snapshots, membership and the admin endpoint. It runs as its own
//! process and never handles requests of clients.
//!
//! ```text
//! data plane ◀─ uplink ─▶ io::driver ▶ ControlPlane ┬ LocalNode: realms, data plane, routes ─▶ snapshots
//! operators ◀─── HTTP ──▶ admin ────────▲           └ Coordinator: membership, claims, objects ─▶ store
//! other nodes ◀─ UDP, links ────────────┘
//! ```
//! `control_plane`, `node`, `cluster`, `objects` and `routes` are sans-IO: events and `now` go in, outputs
//! come out. Their machines are driven alike: `timeout` handles expired timers and is called at `deadline`,
//! and `poll` gives the next output until there is none. Exceptions are `cluster::discovery`, which looks up
//! addresses, and `objects::store`, which owns a thread and LMDB. The planes never name each other's crate:
//! they meet in [`common::uplink`].

pub mod admin;
pub mod banner;
pub mod boot;
pub mod bridge;
pub mod cluster;
pub mod codec;
pub mod consensus;
pub mod control_plane;
pub mod coordination;
pub mod inbox;
pub mod io;
mod labels;
pub mod lock;
pub mod node;
pub mod objects;
pub mod reload;
pub mod routes;
pub mod security;
pub mod tls;

use crate::boot::{Boot, DataLaunch};
use crate::io::child::Stop;
use common::config::Config;
use common::process::{Failure, Process};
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

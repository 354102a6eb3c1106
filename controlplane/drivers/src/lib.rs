//! The control plane's state machine, and the tasks that connect it with sockets, files and processes.
//!
//! ```text
//! data plane ◀─ uplink ─▶ io::driver ▶ ControlPlane ┬ LocalNode: realms, data plane, routes ─▶ snapshots
//! operators ◀─── HTTP ──▶ admin ────────▲           └ Coordinator: membership, claims, objects ─▶ store
//! other nodes ◀─ UDP, links ────────────┘
//! ```
//! `control_plane` and `node` are sans-IO, like the crates that they put together: events and `now` go in,
//! outputs come out. All machines are driven alike: `timeout` handles expired timers and is called at
//! `deadline`, and `poll` gives the next output until there is none.

mod banner;
pub mod control_plane;
pub mod io;
pub mod node;
pub mod reload;

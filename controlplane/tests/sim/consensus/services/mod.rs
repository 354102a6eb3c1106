//! Locks and the store `raft`, on machines that are driven by hand.

mod keys;
mod locks;
mod net;
mod state;

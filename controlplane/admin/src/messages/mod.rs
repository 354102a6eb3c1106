//! The messages of clients, for administrators: retained ones, queued ones, and the test client.
//!
//! Payloads are users' data. Viewers see topics and sizes only, and the audit log shows no payload.

pub(super) mod client;
mod content;
pub(super) mod queue;
pub(super) mod retained;
pub(super) mod watch;

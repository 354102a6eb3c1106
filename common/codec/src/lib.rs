//! The wire formats that clients speak: WAMP, MQTT, HTTP, WebSocket and RawSocket. No session is known here.
//!
//! No IO, clock, thread or store: everything takes its input as arguments.

pub mod http;
pub mod mqtt;
pub mod otlp;
pub mod topics;
pub mod trace;
pub mod transport;
pub mod wamp;

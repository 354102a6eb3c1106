//! Files and sockets that the control plane, the bridge and the commands share.
//!
//! They meet here so that none of them depends on another, and a change in one does not rebuild the others.

pub mod admin;
pub mod bridge_socket;
pub mod clock;
pub mod object_files;
pub mod security_files;
pub mod session;
pub mod signals;
pub mod tls;

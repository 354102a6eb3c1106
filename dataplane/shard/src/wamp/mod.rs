//! The WAMP front end: reads the messages of a client from HELLO to GOODBYE, and writes those of the router.

pub(crate) mod authenticating;
mod bursts;
pub(crate) mod clients;
pub(crate) mod ending;
pub(crate) mod login;
pub(crate) mod messages;
mod metered;
pub(crate) mod refused;
mod requests;
mod roles;
pub(crate) mod sequence;

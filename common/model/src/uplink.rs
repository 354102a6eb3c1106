//! The link between the planes: claims and measurements go up, snapshots and deltas go down, and both planes
//! make requests through a [`Channel`]. Requests, answers and long messages are [`ToControl`] and [`ToData`]
//! values, and only `codec` names their frames.

mod channel;
mod codec;
mod frames;
mod messages;

pub use channel::{Channel, Class, Failure, Pending, ReplyTo, UplinkId};
pub use codec::Decoder;
pub use frames::*;
pub use messages::{
    Answer, ErrorMessage, MESSAGE_BYTES_MAX, ORDER_ARGUMENTS_BYTES_MAX, Request, ToControl, ToData,
};

#[cfg(test)]
mod frozen;
#[cfg(test)]
mod tests;

//! MQTT 3.1, 3.1.1 and 5: packets of both directions, topics and filters. Nothing here knows a session.
//!
//! ```text
//! bytes ─▶ Frame ─┬─▶ Publish, Ack   views for the message path: no allocation
//!                 └─▶ Packet         owned values of every kind
//! ```
//!
//! Invariants: no input panics; a length is checked against the input before memory is taken; an error has
//! the reason code of MQTT 5 and an explanation for the client's author. Sections cited are those of MQTT 5.

mod ack;
mod answer;
mod connect;
mod field;
mod filter;
mod frame;
mod kind;
mod packet;
mod properties;
mod property;
mod publish;
mod reason;
mod subscribe;
pub mod upgrade;

pub use ack::Ack;
pub use answer::{Connack, Notice, Suback};
pub use connect::Connect;
pub use filter::{Filter, Group, check_topic, matches};
pub use frame::{Frame, Header, PACKET_BYTES_MAX};
pub use kind::{Kind, Qos, Version};
pub use packet::Packet;
pub use properties::{Properties, PublishProperties};
pub use publish::{Hop, Message, Publish};
pub use reason::{Error, Reason};
pub use subscribe::{Options, RetainHandling, Subscribe, Unsubscribe};

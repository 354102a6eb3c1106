//! The namespace that MQTT shares with WAMP: topics as URIs, filters as patterns, bytes as arguments.

mod format;
mod level;
mod space;

pub use format::{Format, only_binary};
pub use space::{PREFIX_BYTES_MAX, PayloadRule, Space, SpaceError, TopicError};

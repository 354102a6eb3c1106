//! Messages of bytes and the options of their subscribers, as passed between sessions and the broker.

use crate::mesh::Feeder;
use crate::values::extra::take;
/// The delivery level: at most once, at least once or exactly once.
pub use codec::mqtt::Qos;
use identity::Slot;

/// Most bytes of properties that a message passes on.
pub const PROPERTIES_BYTES_MAX: usize = 24 << 10;

#[derive(Clone, Copy, Debug, Default)]
pub struct Message<'a> {
    pub topic: &'a str,
    pub delivery: Delivery<'a>,
    pub payload: &'a [u8],
}

/// Messages that differ only in their payloads.
#[derive(Clone, Copy, Debug)]
pub struct Run<'a> {
    pub topic: &'a str,
    pub delivery: &'a Delivery<'a>,
    pub payloads: &'a [&'a [u8]],
}

/// A message with QoS 0 and nothing else.
#[derive(Clone, Copy, Debug)]
pub struct Short<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
}

/// The parts of a message beside topic and payload.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delivery<'a> {
    pub qos: Qos,
    pub retain: bool,
    /// WAMP's rules for retained events apply: the publisher is excluded, and no payload clears the topic.
    pub is_from_wamp: bool,
    /// Persistent sessions get the message from their queues, so they skip the live copy.
    pub is_deposited: bool,
    /// The properties only carry the trace context of a WAMP publication.
    pub has_only_context: bool,
    /// Milliseconds since 1970-01-01 UTC; 0 if it never expires.
    pub expires_ms: u64,
    pub source: Source,
    /// Encoded properties, without expiry, topic alias and subscription identifiers.
    pub properties: &'a [u8],
}

/// The publisher's connection, which a slow receiver holds back.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Source {
    /// The boot epoch of its data plane.
    pub epoch: u64,
    /// Its [`Feeder::name`]; 0 if it is unknown.
    pub name: u64,
}

/// The options of a subscription.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wanted {
    pub qos: Qos,
    pub no_local: bool,
    pub retain_as_published: bool,
    /// The session has a queue that gets deposited messages.
    pub is_persistent: bool,
    /// 0 if it has none.
    pub identifier: u32,
}

/// A subscription that matches a message, and the slot of its session.
#[derive(Clone, Copy, Debug)]
pub struct Receiver {
    pub slot: Slot,
    pub wanted: Wanted,
}

impl Message<'_> {
    #[inline]
    pub fn as_run(&self) -> Run<'_> {
        Run { topic: self.topic, delivery: &self.delivery, payloads: std::slice::from_ref(&self.payload) }
    }
}

impl Source {
    pub fn new(epoch: u64, feeder: Feeder) -> Self {
        Self { epoch, name: feeder.name() }
    }
}

impl<'a> Delivery<'a> {
    /// Most packed bytes beside the properties.
    pub(super) const HEAD_BYTES_MAX: usize = 1 + 3 * 8;

    /// Whether a publication without options means the same.
    #[inline]
    pub fn is_plain(&self) -> bool {
        self.flags() == 0 && self.properties.is_empty()
    }

    #[inline]
    pub(crate) fn is_retained_message(&self) -> bool {
        self.retain && !self.is_from_wamp
    }

    #[inline]
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_ms != 0 && self.expires_ms < now_ms
    }

    fn flags(&self) -> u8 {
        let set = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        self.qos as u8
            | set(self.retain, RETAIN)
            | set(self.is_from_wamp, FROM_WAMP)
            | set(self.is_deposited, DEPOSITED)
            | set(self.expires_ms != 0, EXPIRES)
            | set(self.source.name != 0, SOURCE)
    }

    /// Appends `flags u8 │ expiry u64 │ source 2 × u64 │ properties`; the flags say which numbers follow.
    pub(super) fn pack(&self, out: &mut Vec<u8>) {
        out.push(self.flags() | if self.has_only_context { ONLY_CONTEXT } else { 0 });
        if self.expires_ms != 0 {
            out.extend_from_slice(&self.expires_ms.to_le_bytes());
        }
        if self.source.name != 0 {
            out.extend_from_slice(&self.source.epoch.to_le_bytes());
            out.extend_from_slice(&self.source.name.to_le_bytes());
        }
        out.extend_from_slice(self.properties);
    }

    pub(super) fn unpack(mut bytes: &'a [u8]) -> Option<Self> {
        let [flags] = take(&mut bytes)?;
        let mut number =
            |flag: u8| if flags & flag == 0 { Some(0) } else { take(&mut bytes).map(u64::from_le_bytes) };
        Some(Self {
            qos: Qos::new(flags & QOS)?,
            retain: flags & RETAIN != 0,
            is_from_wamp: flags & FROM_WAMP != 0,
            is_deposited: flags & DEPOSITED != 0,
            has_only_context: flags & ONLY_CONTEXT != 0,
            expires_ms: number(EXPIRES)?,
            source: Source { epoch: number(SOURCE)?, name: number(SOURCE)? },
            properties: bytes,
        })
    }
}

const QOS: u8 = 0b11;
const RETAIN: u8 = 1 << 2;
const DEPOSITED: u8 = 1 << 3;
const EXPIRES: u8 = 1 << 4;
const SOURCE: u8 = 1 << 5;
const ONLY_CONTEXT: u8 = 1 << 6;
const FROM_WAMP: u8 = 1 << 7;

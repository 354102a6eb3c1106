//! PUBLISH (3.3), as a view and as a value.

use super::field::{Reader, length, put_varint, varint_size};
use super::filter::check_topic;
use super::frame::{DUP, Frame, check_size};
use super::kind::{Kind, Qos, Version};
use super::properties::Properties;
use super::property::{MESSAGE_EXPIRY, Place, SUBSCRIPTION_ID, TOPIC_ALIAS};
use super::reason::Error;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Publish<'a> {
    /// At most 65,535 bytes.
    pub topic: &'a [u8],
    pub qos: Qos,
    pub retain: bool,
    pub dup: bool,
    /// 0 at QoS 0.
    pub id: u16,
    /// Encoded, without their length. Not written before MQTT 5.
    pub properties: &'a [u8],
    pub payload: &'a [u8],
}

/// The properties of a PUBLISH that differ from receiver to receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hop<'a> {
    /// Seconds left.
    pub message_expiry: Option<u32>,
    pub topic_alias: Option<u16>,
    pub subscription_ids: &'a [u32],
}

impl<'a> Publish<'a> {
    /// Checks flags, lengths and the packet identifier. The caller, who may know the topic already, checks
    /// the rest with `check_topic` and `PublishProperties::read`.
    #[inline(always)]
    pub fn read(frame: Frame<'a>, version: Version) -> Result<Self, Error> {
        let Some(qos) = Qos::new(frame.first >> 1 & 3) else {
            return Err(Error::malformed("PUBLISH has QoS 3; use 0, 1 or 2"));
        };
        let (dup, retain) = (frame.first & DUP != 0, frame.first & 1 != 0);
        if dup && qos == Qos::Zero && version != Version::V31 {
            return Err(Error::malformed("a PUBLISH with QoS 0 cannot have the DUP flag"));
        }
        let mut reader = Reader(frame.body);
        let topic = reader.binary("topic")?;
        let id = if qos == Qos::Zero { 0 } else { reader.packet_id()? };
        let properties = if version.is_v5() { reader.properties()? } else { &[] };
        Ok(Self { topic, qos, retain, dup, id, properties, payload: reader.0 })
    }

    /// Bytes of the whole packet. The caller writes none beyond `PACKET_BYTES_MAX`.
    #[inline]
    pub fn size(&self, version: Version) -> usize {
        self.size_with(version, &Hop::default())
    }

    #[inline(always)]
    pub fn size_with(&self, version: Version, hop: &Hop<'_>) -> usize {
        let body_bytes = self.body_size(version, hop);
        1 + varint_size(body_bytes) + body_bytes
    }

    #[inline]
    pub fn write(&self, version: Version, out: &mut Vec<u8>) {
        self.write_with(version, &Hop::default(), out);
    }

    #[inline(always)]
    pub fn write_with(&self, version: Version, hop: &Hop<'_>, out: &mut Vec<u8>) {
        self.write_head(version, hop, out);
        out.extend_from_slice(self.payload);
    }

    /// Writes all but the payload.
    #[inline(always)]
    pub fn write_head(&self, version: Version, hop: &Hop<'_>, out: &mut Vec<u8>) {
        let flags = u8::from(self.dup) << 3 | (self.qos as u8) << 1 | u8::from(self.retain);
        let first = Kind::Publish.first() | flags;
        let [high, low] = (self.topic.len() as u16).to_be_bytes();
        match self.body_size(version, hop) {
            bytes @ ..0x80 => out.extend_from_slice(&[first, bytes as u8, high, low]),
            bytes => {
                out.push(first);
                put_varint(bytes, out);
                out.extend_from_slice(&[high, low]);
            }
        }
        out.extend_from_slice(self.topic);
        if self.qos != Qos::Zero {
            out.extend_from_slice(&self.id.to_be_bytes());
        }
        if version.is_v5() {
            match self.properties.len() + hop.size() {
                0 => out.push(0),
                bytes => {
                    put_varint(bytes, out);
                    hop.write(out);
                    out.extend_from_slice(self.properties);
                }
            }
        }
    }

    #[inline(always)]
    fn body_size(&self, version: Version, hop: &Hop<'_>) -> usize {
        let mut bytes = 2 + self.topic.len() + 2 * usize::from(self.qos != Qos::Zero) + self.payload.len();
        if version.is_v5() {
            let properties = self.properties.len() + hop.size();
            bytes += varint_size(properties) + properties;
        }
        bytes
    }
}

impl Hop<'_> {
    #[inline(always)]
    fn size(&self) -> usize {
        let ids: usize = self.subscription_ids.iter().map(|&id| 1 + varint_size(id as usize)).sum();
        self.message_expiry.map_or(0, |_| 5) + self.topic_alias.map_or(0, |_| 3) + ids
    }

    fn write(&self, out: &mut Vec<u8>) {
        if let Some(seconds) = self.message_expiry {
            out.push(MESSAGE_EXPIRY);
            out.extend_from_slice(&seconds.to_be_bytes());
        }
        if let Some(alias) = self.topic_alias {
            out.push(TOPIC_ALIAS);
            out.extend_from_slice(&alias.to_be_bytes());
        }
        for &id in self.subscription_ids {
            out.push(SUBSCRIPTION_ID);
            put_varint(id as usize, out);
        }
    }
}

/// A PUBLISH or a will, owned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    pub topic: String,
    pub payload: Vec<u8>,
    pub qos: Qos,
    pub retain: bool,
    pub dup: bool,
    pub id: u16,
    pub properties: Properties,
}

impl Message {
    pub fn new(topic: impl Into<String>, payload: impl AsRef<[u8]>, qos: Qos) -> Self {
        Self { topic: topic.into(), payload: payload.as_ref().to_vec(), qos, ..Self::default() }
    }

    pub(super) fn read(frame: Frame<'_>, version: Version) -> Result<Self, Error> {
        let Publish { topic, qos, retain, dup, id, properties, payload } = Publish::read(frame, version)?;
        let properties = Properties::decode(properties, Place::Packet(Kind::Publish))?;
        let topic =
            if topic.is_empty() && properties.topic_alias.is_some() { "" } else { check_topic(topic)? };
        Ok(Self { retain, dup, id, properties, ..Self::new(topic, payload, qos) })
    }

    pub(super) fn write(&self, version: Version, out: &mut Vec<u8>) -> Result<(), Error> {
        let Self { qos, retain, dup, id, ref payload, .. } = *self;
        let (topic, properties) = (self.topic.as_bytes(), &self.properties.encode());
        let publish = Publish { topic, qos, retain, dup, id, properties, payload };
        length(topic, "topic")?;
        check_size(Kind::Publish.first(), publish.size(version))?;
        publish.write(version, out);
        Ok(())
    }
}

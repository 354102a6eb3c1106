//! SUBSCRIBE (3.8) and UNSUBSCRIBE (3.10). `Filter::parse` checks each filter later, so one can fail alone.

use super::field::{Reader, put_binary};
use super::frame::Frame;
use super::kind::{Kind, Qos, Version};
use super::properties::Properties;
use super::property::Place;
use super::reason::{Error, Reason};
use serde::{Deserialize, Serialize};

/// Filters in one packet, all of which are handled in one turn.
const FILTERS_MAX: usize = 10_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscribe {
    pub id: u16,
    pub filters: Vec<(String, Options)>,
    pub properties: Properties,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unsubscribe {
    pub id: u16,
    pub filters: Vec<String>,
    pub properties: Properties,
}

/// Subscription options. Before MQTT 5 there is only the QoS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    pub qos: Qos,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub retain_handling: RetainHandling,
}

/// Decides whether a SUBSCRIBE is sent the retained messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetainHandling {
    #[default]
    Always = 0,
    IfNew = 1,
    Never = 2,
}

impl Subscribe {
    pub(super) fn read(frame: Frame<'_>, version: Version) -> Result<Self, Error> {
        let (id, properties, filters) = read_list(frame, version, |reader| {
            let filter = reader.text("topic filter")?;
            Ok((filter.into(), Options::read(reader.u8("byte of subscription options")?, version)?))
        })?;
        Ok(Self { id, filters, properties })
    }

    pub(super) fn write(&self, version: Version, out: &mut Vec<u8>) -> Result<(), Error> {
        let body = &mut self.id.to_be_bytes().to_vec();
        self.properties.write(version, body);
        for (filter, options) in &self.filters {
            put_binary(filter.as_bytes(), "topic filter", body)?;
            body.push(if version.is_v5() { options.byte() } else { options.qos as u8 });
        }
        Frame { first: Kind::Subscribe.first(), body }.write(out)
    }
}

impl Unsubscribe {
    pub(super) fn read(frame: Frame<'_>, version: Version) -> Result<Self, Error> {
        let (id, properties, filters) =
            read_list(frame, version, |reader| Ok(reader.text("topic filter")?.into()))?;
        Ok(Self { id, filters, properties })
    }

    pub(super) fn write(&self, version: Version, out: &mut Vec<u8>) -> Result<(), Error> {
        let body = &mut self.id.to_be_bytes().to_vec();
        self.properties.write(version, body);
        for filter in &self.filters {
            put_binary(filter.as_bytes(), "topic filter", body)?;
        }
        Frame { first: Kind::Unsubscribe.first(), body }.write(out)
    }
}

impl Options {
    pub fn byte(self) -> u8 {
        let flags = u8::from(self.no_local) << 2 | u8::from(self.retain_as_published) << 3;
        self.qos as u8 | flags | (self.retain_handling as u8) << 4
    }

    pub fn from_byte(byte: u8) -> Option<Self> {
        Self::read(byte, Version::V5).ok()
    }

    fn read(byte: u8, version: Version) -> Result<Self, Error> {
        if byte & if version.is_v5() { 0xC0 } else { 0xFC } != 0 {
            return Err(Error::malformed(format!("the subscription options {byte:#04X} set reserved bits")));
        }
        let qos = Qos::new(byte & 3).ok_or_else(|| Error::protocol("SUBSCRIBE has QoS 3; use 0, 1 or 2"))?;
        let retain_handling = match byte >> 4 {
            0 => RetainHandling::Always,
            1 => RetainHandling::IfNew,
            2 => RetainHandling::Never,
            _ => return Err(Error::protocol("SUBSCRIBE has Retain Handling 3; use 0, 1 or 2")),
        };
        Ok(Self { qos, no_local: byte & 4 != 0, retain_as_published: byte & 8 != 0, retain_handling })
    }
}

impl From<Qos> for Options {
    fn from(qos: Qos) -> Self {
        Self { qos, ..Self::default() }
    }
}

/// Reads a packet identifier, properties and one entry for each filter.
pub(super) fn read_list<T>(
    frame: Frame<'_>,
    version: Version,
    entry: impl Fn(&mut Reader<'_>) -> Result<T, Error>,
) -> Result<(u16, Properties, Vec<T>), Error> {
    let (name, mut reader) = (frame.kind().name(), frame.open(version)?);
    let id = reader.packet_id()?;
    let properties = Properties::read(&mut reader, version, Place::Packet(frame.kind()))?;
    if reader.is_empty() {
        return Err(Error::protocol(format!("{name} must cover at least one topic filter")));
    }
    let mut entries = Vec::new();
    while !reader.is_empty() {
        if entries.len() == FILTERS_MAX {
            let words = format!("{name} has more than {FILTERS_MAX} filters; send several packets");
            return Err(Error::new(Reason::QUOTA_EXCEEDED, words));
        }
        entries.push(entry(&mut reader)?);
    }
    Ok((id, properties, entries))
}

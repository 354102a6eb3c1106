//! PUBACK, PUBREC, PUBREL and PUBCOMP (3.4 to 3.7), which share one layout.

use super::frame::Frame;
use super::kind::{Kind, Version};
use super::properties::Properties;
use super::reason::{Error, Reason};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    pub kind: Kind,
    pub id: u16,
    /// Not written before MQTT 5.
    pub reason: Reason,
}

impl Ack {
    #[inline]
    pub fn new(kind: Kind, id: u16) -> Self {
        Self { kind, id, reason: Reason::SUCCESS }
    }

    /// Reads a frame of one of the four types. Properties are checked and dropped.
    #[inline(always)]
    pub fn read(frame: Frame<'_>, version: Version) -> Result<Self, Error> {
        let id = match *frame.body {
            [high, low] => u16::from_be_bytes([high, low]),
            [high, low, 0] | [high, low, 0, 0] if version.is_v5() => u16::from_be_bytes([high, low]),
            _ => 0,
        };
        if id != 0 && frame.first == frame.kind().first() {
            return Ok(Self::new(frame.kind(), id));
        }
        Self::read_unusual(frame, version)
    }

    #[cold]
    fn read_unusual(frame: Frame<'_>, version: Version) -> Result<Self, Error> {
        Ok(Self::read_whole(frame, version)?.0)
    }

    pub(super) fn read_whole(frame: Frame<'_>, version: Version) -> Result<(Self, Properties), Error> {
        let (kind, mut reader) = (frame.kind(), frame.open(version)?);
        let id = reader.packet_id()?;
        let (reason, properties) = Properties::read_with_reason(reader, version, kind)?;
        Ok((Self { kind, id, reason }, properties))
    }

    #[inline]
    pub fn write(&self, version: Version, out: &mut Vec<u8>) {
        let [high, low] = self.id.to_be_bytes();
        if self.reason == Reason::SUCCESS || !version.is_v5() {
            out.extend_from_slice(&[self.kind.first(), 2, high, low]);
        } else {
            out.extend_from_slice(&[self.kind.first(), 3, high, low, self.code()]);
        }
    }

    /// Adds a reason string, unless the packet would exceed `bytes_max` with it.
    pub fn write_with_words(&self, version: Version, words: &str, bytes_max: usize, out: &mut Vec<u8>) {
        let start = out.len();
        if self.write_whole(version, &Properties::words(words), out).is_err() || out.len() - start > bytes_max
        {
            out.truncate(start);
            self.write(version, out);
        }
    }

    pub(super) fn write_whole(
        &self,
        version: Version,
        properties: &Properties,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        if !version.is_v5() || *properties == Properties::default() {
            self.write(version, out);
            return Ok(());
        }
        let [high, low] = self.id.to_be_bytes();
        let mut body = vec![high, low, self.code()];
        properties.write(version, &mut body);
        Frame { first: self.kind.first(), body: &body }.write(out)
    }

    fn code(&self) -> u8 {
        let fallback = match self.kind {
            Kind::Pubrel | Kind::Pubcomp => Reason::PACKET_ID_NOT_FOUND,
            _ => Reason::UNSPECIFIED_ERROR,
        };
        self.reason.check(self.kind).unwrap_or(fallback).0
    }
}

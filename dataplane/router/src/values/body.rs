//! A publication as the inbox stores it. Bodies lie on disks, so a change needs a new [`VERSION`].
//!
//! ```text
//! version u8 │ serializer u8 │ publication u64 │ URI │ extra │ args │ kwargs      part = length u32 │ bytes
//! ```

use crate::values::Published;
use crate::values::extra::take;
use codec::wamp::{Payload, Serializer};
use model::inbox::Body;

impl<'a> Published<'a> {
    /// `buffer` is scratch space.
    pub(crate) fn to_body(self, buffer: &mut Vec<u8>) -> Body {
        buffer.clear();
        buffer.extend_from_slice(&[VERSION, self.from.index() as u8]);
        buffer.extend_from_slice(&self.publication.to_le_bytes());
        for part in [Some(self.topic.as_bytes()), Some(self.extra), self.payload.args, self.payload.kwargs] {
            let part = part.unwrap_or_default();
            buffer.extend_from_slice(&(part.len() as u32).to_le_bytes());
            buffer.extend_from_slice(part);
        }
        Body(buffer[..].into())
    }

    /// `None` if the body is malformed or of a later version.
    pub fn from_body(body: &'a Body) -> Option<Self> {
        let mut rest = &body.0[..];
        let [VERSION, from] = take(&mut rest)? else { return None };
        let publication = u64::from_le_bytes(take(&mut rest)?);
        let mut part = || {
            let length = u32::from_le_bytes(take(&mut rest)?);
            rest.split_off(..length as usize)
        };
        let (topic, extra) = (std::str::from_utf8(part()?).ok()?, part()?);
        let [args, kwargs] = [part()?, part()?].map(|part| (!part.is_empty()).then_some(part));
        let from = *Serializer::ALL.get(usize::from(from))?;
        Some(Self::new(topic, publication, extra, from, Payload { args, kwargs }))
    }
}

const VERSION: u8 = 1;

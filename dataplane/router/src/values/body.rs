//! A publication as the inbox stores it: see [`Body`].

use crate::values::Published;
use codec::wamp::Payload;
use model::inbox::Body;

impl<'a> Published<'a> {
    /// `buffer` is scratch space.
    pub(crate) fn to_body(self, buffer: &mut Vec<u8>) -> Body {
        buffer.clear();
        buffer.extend_from_slice(&[Body::VERSION, self.from.index() as u8]);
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
        let (from, publication, mut parts) = body.read()?;
        let (topic, extra) = (std::str::from_utf8(parts.next()?).ok()?, parts.next()?);
        let [args, kwargs] = [parts.next()?, parts.next()?].map(|part| (!part.is_empty()).then_some(part));
        Some(Self::new(topic, publication, extra, from, Payload { args, kwargs }))
    }
}

//! Copies of calls that wait for their callee or may be rerouted. The buffers of the latter are reused, since
//! the first callee answers most calls.

use crate::mesh::{Caller, Terms};
use crate::values::Calling;
use codec::wamp::{Payload, Serializer, utf8};

#[derive(Debug)]
pub(crate) struct CallCopy {
    terms: Terms,
    key: u64,
    serializer: Serializer,
    /// Lengths of the pieces of `bytes`, in this order.
    uri: u32,
    who: u32,
    ppt: u32,
    args: Option<u32>,
    kwargs: Option<u32>,
    bytes: Vec<u8>,
}

#[derive(Debug, Default)]
pub(crate) struct CallCopies {
    bytes: usize,
    spare: Vec<Vec<u8>>,
}

/// Longer calls are not rerouted.
const REROUTED_BYTES_MAX: usize = 64 << 10;
/// Limit on the bytes of all copies of a shard; further calls are not rerouted.
const KEPT_BYTES_MAX: usize = 16 << 20;
/// Limits on unused buffers: their number, and the size of each.
const SPARE_MAX: usize = 256;
const SPARE_BYTES_MAX: usize = 4 << 10;

impl CallCopy {
    /// Copies a call into `bytes`, which is empty.
    #[inline]
    pub fn new(uri: &str, calling: &Calling<'_>, mut bytes: Vec<u8>) -> Self {
        let Calling { terms, key, who, ppt, from: serializer, payload, .. } = *calling;
        let (args, kwargs) = (payload.args.unwrap_or_default(), payload.kwargs.unwrap_or_default());
        bytes.reserve(uri.len() + who.len() + ppt.len() + args.len() + kwargs.len());
        [uri.as_bytes(), who, ppt, args, kwargs].iter().for_each(|piece| bytes.extend_from_slice(piece));
        let piece = |piece: &[u8]| piece.len() as u32;
        let (args, kwargs) = (payload.args.map(piece), payload.kwargs.map(piece));
        let (uri, who, ppt) = (piece(uri.as_bytes()), piece(who), piece(ppt));
        Self { terms, key, serializer, uri, who, ppt, args, kwargs, bytes }
    }

    /// Restores the URI and the call, with `caller` as its caller. `payload` is the place for its payload.
    pub fn calling<'a>(&'a self, caller: Caller, payload: &'a mut Payload<'a>) -> (&'a str, Calling<'a>) {
        let mut rest = &self.bytes[..];
        let mut piece = |bytes: u32| {
            let (piece, after) = rest.split_at(bytes as usize);
            rest = after;
            piece
        };
        let uri = utf8::text(piece(self.uri)).expect("a URI was kept");
        let (who, ppt) = (piece(self.who), piece(self.ppt));
        *payload = Payload { args: self.args.map(&mut piece), kwargs: self.kwargs.map(&mut piece) };
        let (terms, key, from) = (self.terms, self.key, self.serializer);
        (uri, Calling { caller, terms, key, who, ppt, from, payload })
    }

    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.bytes.len()
    }
}

impl CallCopies {
    /// Total bytes of all copies.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Copies a call, if there is room.
    #[inline]
    pub fn keep(&mut self, uri: &str, calling: &Calling<'_>) -> Option<CallCopy> {
        let length = uri.len() + calling.who.len() + calling.ppt.len() + calling.payload.bytes_len();
        if length > REROUTED_BYTES_MAX || self.bytes + length > KEPT_BYTES_MAX {
            return None;
        }
        let kept = CallCopy::new(uri, calling, self.spare.pop().unwrap_or_default());
        self.bytes += kept.bytes();
        Some(kept)
    }

    /// Frees a copy and reuses its buffer.
    #[inline]
    pub fn give_back(&mut self, kept: CallCopy) {
        self.bytes -= kept.bytes();
        let mut bytes = kept.bytes;
        if bytes.capacity() <= SPARE_BYTES_MAX && self.spare.len() < SPARE_MAX {
            bytes.clear();
            self.spare.push(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::Owner;
    use base::ids::ShardId;
    use identity::Slot;

    fn calling<'a>(payload: &'a Payload<'a>) -> Calling<'a> {
        let owner = Owner { shard: ShardId(0), slot: Slot(1), session: 2 };
        let terms = Terms { session: 9, timeout_ms: 5, flags: Terms::KEYED };
        let caller = Caller { owner, request: 3 };
        Calling { caller, terms, key: 7, who: b"who", ppt: b"", from: Serializer::Json, payload }
    }

    #[test]
    fn copied_calls_round_trip() {
        let mut copies = CallCopies::default();
        for (args, kwargs) in [(None, None), (Some(&b"[1]"[..]), None), (Some(&b"[]"[..]), Some(&b"{}"[..]))]
        {
            let payload = Payload { args, kwargs };
            let calling = calling(&payload);
            let mut place = Payload::default();
            let kept = copies.keep("a.b", &calling).expect("room");
            let (uri, again) = kept.calling(calling.caller, &mut place);
            assert_eq!((uri, again.caller, again.terms), ("a.b", calling.caller, calling.terms));
            assert_eq!((again.key, again.who, again.ppt), (7, &b"who"[..], &b""[..]));
            assert_eq!((again.from, again.payload), (Serializer::Json, calling.payload));
            assert_eq!(copies.bytes(), kept.bytes());
            copies.give_back(kept);
            assert_eq!((copies.bytes(), copies.spare.len()), (0, 1), "the buffer is used again");
        }
    }

    #[test]
    fn call_copies_are_limited() {
        let mut copies = CallCopies::default();
        let large = vec![b'1'; REROUTED_BYTES_MAX - 6];
        let payload = Payload { args: Some(&large), kwargs: None };
        let fits = calling(&payload);
        assert!(copies.keep("a.bc", &fits).is_none(), "too long by one byte");
        let kept: Vec<CallCopy> = std::iter::from_fn(|| copies.keep("a.b", &fits)).take(300).collect();
        assert!(copies.bytes() <= KEPT_BYTES_MAX + REROUTED_BYTES_MAX && kept.len() > 200);
        kept.into_iter().for_each(|kept| copies.give_back(kept));
        assert_eq!((copies.bytes(), copies.spare.len()), (0, 0), "large buffers are not");
    }
}

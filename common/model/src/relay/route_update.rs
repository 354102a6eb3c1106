//! The content of a relay frame that tells another node about a route.
//!
//! ```text
//! flags u8 │ kind u8 │ policy u8 │ if shared: invoke u8, callees u32, first u64, last u64 │ URI
//! ```

use crate::share::{Invoke, Share};
use base::binary::Reader;
use base::ids::{Match, RouteKind};
use base::limits::URI_BYTES_MAX;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RouteUpdate<'a> {
    pub kind: RouteKind,
    pub policy: Match,
    pub uri: &'a str,
    /// False: the route was removed.
    pub wanted: bool,
    /// How the node's callees share the procedure.
    pub share: Option<Share>,
    /// A client's request waits for the acknowledgement.
    pub wants_ack: bool,
}

impl<'a> RouteUpdate<'a> {
    pub fn pack(&self) -> Vec<u8> {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let flags = flag(self.wanted, WANTED)
            | flag(self.wants_ack, WANTS_ACK)
            | self.share.map_or(0, |share| SHARED | flag(share.forced, FORCED));
        let mut packed = vec![flags, self.kind as u8, self.policy as u8];
        if let Some(share) = self.share {
            packed.push(share.invoke as u8);
            packed.extend(share.callees.to_le_bytes());
            packed.extend(share.first.to_le_bytes());
            packed.extend(share.last.to_le_bytes());
        }
        packed.extend(self.uri.as_bytes());
        packed
    }

    /// `None` if the bytes are malformed.
    pub fn unpack(packed: &'a [u8]) -> Option<Self> {
        let mut packed = Reader(packed);
        let [flags, kind, policy] = packed.array().ok()?;
        let mut share = None;
        if flags & SHARED != 0 {
            share = Some(Share {
                forced: flags & FORCED != 0,
                invoke: Invoke::from_number(packed.byte().ok()?)?,
                callees: packed.u32().ok()?,
                first: packed.u64().ok()?,
                last: packed.u64().ok()?,
            });
        }
        Some(Self {
            kind: [RouteKind::Topic, RouteKind::Procedure].into_iter().find(|it| *it as u8 == kind)?,
            policy: Match::ALL.into_iter().find(|it| *it as u8 == policy)?,
            uri: std::str::from_utf8(packed.0).ok().filter(|uri| uri.len() <= URI_BYTES_MAX)?,
            wanted: flags & WANTED != 0,
            share,
            wants_ack: flags & WANTS_ACK != 0,
        })
    }
}

const WANTED: u8 = 1;
const WANTS_ACK: u8 = 2;
const SHARED: u8 = 4;
const FORCED: u8 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_read_back_and_malformed_ones_are_refused() {
        let share = Share { invoke: Invoke::Last, forced: true, callees: 3, first: 4, last: u64::MAX };
        for (share, wanted, uri) in [(None, false, ""), (None, true, "a.b"), (Some(share), true, "é")] {
            let (kind, policy) = (RouteKind::Procedure, Match::Prefix);
            let update = RouteUpdate { kind, policy, uri, wanted, share, wants_ack: wanted };
            let packed = update.pack();
            assert_eq!(RouteUpdate::unpack(&packed), Some(update));
            assert!((0..packed.len() - uri.len()).all(|cut| RouteUpdate::unpack(&packed[..cut]).is_none()));
        }
        let long = [&[1, 0, 0][..], &[b'a'; URI_BYTES_MAX + 1]].concat();
        for bad in [&[1, 2, 0][..], &[1, 0, 3], &[1, 0, 0, 0xff], &long] {
            assert_eq!(RouteUpdate::unpack(bad), None);
        }
    }
}

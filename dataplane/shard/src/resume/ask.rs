//! The request to resume a session, as sent to the shard that holds it.
//!
//! ```text
//! session u64 │ token 16 │ realm u64 │ longest message u32
//! serializer u8 │ framing u8 │ origin u8, 16 │ who ...
//! ```
//! `who` is the result of [`Identity::pack_for_call`] for the client that asks and the session it wants.
//!
//! [`Identity::pack_for_call`]: identity::Identity::pack_for_call

use base::ids::RealmId;
use codec::transport::Framing;
use codec::wamp::Serializer;
use identity::{DISCLOSED_BYTES_MAX, Origin};
use model::resume::{ResumeToken, TOKEN_BYTES};
use router::values::extra::take;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const FRAMINGS: [Framing; 4] =
    [Framing::RawSocket, Framing::WebSocket, Framing::Batched, Framing::BatchedCan];

/// A request to resume a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ask<'a> {
    pub session: u64,
    pub token: ResumeToken,
    pub realm: RealmId,
    pub peer_message_max: u32,
    pub serializer: Serializer,
    pub framing: Framing,
    pub origin: Origin,
    pub(super) who: &'a [u8],
}

impl<'a> Ask<'a> {
    pub fn pack(&self) -> Vec<u8> {
        let framing = FRAMINGS.iter().position(|framing| *framing == self.framing).unwrap_or_default();
        let (origin, place) = pack_origin(self.origin);
        [
            &self.session.to_le_bytes()[..],
            self.token.bytes(),
            &self.realm.0.to_le_bytes(),
            &self.peer_message_max.to_le_bytes(),
            &[self.serializer.index() as u8, framing as u8, origin],
            &place,
            self.who,
        ]
        .concat()
    }

    /// `None` if the bytes are malformed.
    pub fn unpack(mut bytes: &'a [u8]) -> Option<Self> {
        let from = &mut bytes;
        let ask = Self {
            session: u64::from_le_bytes(take(from)?),
            token: ResumeToken::from_bytes(take::<TOKEN_BYTES>(from)?),
            realm: RealmId(u64::from_le_bytes(take(from)?)),
            peer_message_max: u32::from_le_bytes(take(from)?),
            serializer: *Serializer::ALL.get(usize::from(take::<1>(from)?[0]))?,
            framing: *FRAMINGS.get(usize::from(take::<1>(from)?[0]))?,
            origin: unpack_origin(take::<1>(from)?[0], take(from)?)?,
            who: from,
        };
        (ask.who.len() <= DISCLOSED_BYTES_MAX).then_some(ask)
    }
}

fn pack_origin(origin: Origin) -> (u8, [u8; 16]) {
    let mut place = [0; 16];
    match origin {
        Origin::Hidden | Origin::Page(_) => (0, place),
        Origin::Ip(IpAddr::V4(ip)) => {
            place[..4].copy_from_slice(&ip.octets());
            (1, place)
        }
        Origin::Ip(IpAddr::V6(ip)) => (2, ip.octets()),
        Origin::Unix { pid, uid, gid } => {
            for (to, number) in place.chunks_exact_mut(4).zip([pid, uid, gid]) {
                to.copy_from_slice(&number.to_le_bytes());
            }
            (3, place)
        }
    }
}

fn unpack_origin(kind: u8, place: [u8; 16]) -> Option<Origin> {
    let number = |at: usize| u32::from_le_bytes([place[at], place[at + 1], place[at + 2], place[at + 3]]);
    Some(match kind {
        0 => Origin::Hidden,
        1 => Origin::Ip(Ipv4Addr::new(place[0], place[1], place[2], place[3]).into()),
        2 => Origin::Ip(Ipv6Addr::from(place).into()),
        3 => Origin::Unix { pid: number(0), uid: number(4), gid: number(8) },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use identity::Identity;

    #[test]
    fn requests_read_back_and_malformed_ones_are_refused() {
        let known = Identity { authid: "joe".into(), user: Some(Box::default()), ..Identity::anonymous(0) };
        let who = known.pack_for_call(7);
        let origins = [
            Origin::Hidden,
            Origin::Ip(Ipv4Addr::LOCALHOST.into()),
            Origin::Ip(Ipv6Addr::LOCALHOST.into()),
            Origin::Unix { pid: 1, uid: 2, gid: 3 },
        ];
        for (origin, framing) in origins.into_iter().zip(FRAMINGS) {
            let ask = Ask {
                session: 7,
                token: ResumeToken::from_bytes([3; TOKEN_BYTES]),
                realm: RealmId(9),
                peer_message_max: 1 << 20,
                serializer: Serializer::Cbor,
                framing,
                origin,
                who: &who,
            };
            let packed = ask.pack();
            let again = Ask::unpack(&packed).expect("what was packed");
            assert_eq!((again.session, again.realm, again.peer_message_max), (7, RealmId(9), 1 << 20));
            assert_eq!((again.serializer, again.framing, again.origin), (Serializer::Cbor, framing, origin));
            assert!(again.token.is(&ask.token) && again.who == who);
            let fixed = packed.len() - who.len();
            assert!((0..fixed).all(|cut| Ask::unpack(&packed[..cut]).is_none()));
            for (at, value) in [(fixed - 17, 4), (fixed - 18, 4), (fixed - 19, 3)] {
                let mut bad = packed.clone();
                bad[at] = value;
                assert!(Ask::unpack(&bad).is_none(), "{at}");
            }
            assert!(Ask::unpack(&[&packed[..], &[0; DISCLOSED_BYTES_MAX]].concat()).is_none());
        }
    }
}

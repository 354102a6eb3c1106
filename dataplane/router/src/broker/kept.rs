//! A retained event, and the form in which those of a topic are stored.

use crate::values::Published;
use crate::values::extra::{self, Extra, take};
use codec::wamp::{Payload, Serializer};
use identity::UserName;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Kept {
    pub publication: u64,
    /// The publisher's session if it is excluded, else 0.
    pub except: u64,
    pub until: Option<Instant>,
    pub serializer: Serializer,
    /// Packed [`Extra`]: the receivers and details of the event.
    pub extra: Box<[u8]>,
    pub args: Option<Box<[u8]>>,
    pub kwargs: Option<Box<[u8]>>,
}

impl Kept {
    pub fn of(published: &Published<'_>, except: u64, until: Option<Instant>) -> Self {
        let Published { publication, from, payload, .. } = *published;
        let (args, kwargs) = (payload.args.map(Into::into), payload.kwargs.map(Into::into));
        Self { publication, except, until, serializer: from, extra: published.extra.into(), args, kwargs }
    }

    pub fn payload(&self) -> Payload<'_> {
        Payload { args: self.args.as_deref(), kwargs: self.kwargs.as_deref() }
    }

    pub fn published<'a>(&'a self, topic: &'a str) -> Published<'a> {
        Published::new(topic, self.publication, &self.extra, self.serializer, self.payload())
    }

    pub fn bytes(&self) -> usize {
        HEAD_BYTES + self.extra.len() + self.payload().bytes_len()
    }

    pub(crate) fn is_restricted(&self) -> bool {
        Extra::parse(&self.extra).is_some_and(|extra| extra.is_restricted())
    }

    /// Whether it is a retained message without payload. That is stored as an event that has expired.
    pub(crate) fn clears(&self) -> bool {
        (self.serializer, self.payload()) == (Serializer::MsgPack, NO_BYTES)
            && extra::delivery(&self.extra).is_some_and(|delivery| delivery.is_retained_message())
    }

    pub(crate) fn is_live(&self, now: Instant) -> bool {
        self.until.is_none_or(|until| until > now) && !self.clears()
    }

    /// Whether a subscriber may get it.
    pub fn admits(&self, who: &Recipient<'_>) -> bool {
        self.except != who.session
            && (self.extra.is_empty()
                || Extra::parse(&self.extra)
                    .is_some_and(|extra| extra.admits(who.session, who.user, who.authrole)))
    }
}

/// The subscriber that asks for retained events.
#[derive(Clone, Copy, Debug)]
pub struct Recipient<'a> {
    pub session: u64,
    pub user: UserName<'a>,
    pub authrole: &'a str,
}

/// Packed event: `publication u64 │ except u64 │ ttl_ms u64 │ serializer u8 │ 3 × length u32 │ extra │ args │
/// kwargs`, where the length `ABSENT` stands for a missing part. Packed topic: `count u8 │ events`.
const HEAD_BYTES: usize = 8 * 3 + 1 + 3 * 4;
pub(super) const PACK_BYTES: usize = 1;
/// One empty binary argument in MessagePack.
pub(super) const NO_BYTES: Payload<'_> = Payload { args: Some(&[0x91, 0xc4, 0]), kwargs: None };
/// How long the store keeps the mark of a cleared topic, so that it comes back as a confirmation.
const CLEARED_MS: u64 = 10_000;
const ABSENT: u32 = u32::MAX;

/// The lifetime that was left `age_ms` ago.
fn remaining_ms(until: Option<Instant>, now: Instant, age_ms: u64) -> u64 {
    let left_ms = |until: Instant| until.saturating_duration_since(now).as_millis() as u64;
    until.map_or(0, |until| left_ms(until).saturating_add(age_ms).max(1))
}

pub(super) fn ttl_ms(events: &[Kept], now: Instant, age_ms: u64) -> u64 {
    let of =
        |kept: &Kept| if kept.clears() { CLEARED_MS + age_ms } else { remaining_ms(kept.until, now, age_ms) };
    let each = || events.iter().map(of);
    if each().any(|ttl| ttl == 0) { 0 } else { each().max().unwrap_or(0) }
}

/// Packs the events of a topic as they were `age_ms` ago.
pub(super) fn pack(events: &[Kept], now: Instant, age_ms: u64) -> Vec<u8> {
    let mut out = vec![events.len() as u8];
    for kept in events {
        for number in [kept.publication, kept.except, remaining_ms(kept.until, now, age_ms)] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.push(kept.serializer.index() as u8);
        let parts = [Some(&*kept.extra), kept.args.as_deref(), kept.kwargs.as_deref()];
        for part in parts {
            out.extend_from_slice(&part.map_or(ABSENT, |part| part.len() as u32).to_le_bytes());
        }
        parts.into_iter().flatten().for_each(|part| out.extend_from_slice(part));
    }
    out
}

/// Unpacks a topic's unexpired events, packed `age_ms` ago on any node; `None` if malformed.
pub(super) fn unpack(mut from: &[u8], age_ms: u64, now: Instant) -> Option<Vec<Kept>> {
    let from = &mut from;
    let [count] = take(from)?;
    let mut events = Vec::new();
    for _ in 0..count {
        let mut number = || take(from).map(u64::from_le_bytes);
        let (publication, except, ttl) = (number()?, number()?, number()?);
        let [serializer] = take(from)?;
        let mut length = || take(from).map(u32::from_le_bytes);
        let lengths = [length()?, length()?, length()?];
        let mut part = |length: u32| match length {
            ABSENT => Some(None),
            _ => Some(Some(Box::<[u8]>::from(from.split_off(..length as usize)?))),
        };
        let (extra, args, kwargs) =
            (part(lengths[0])?.unwrap_or_default(), part(lengths[1])?, part(lengths[2])?);
        Extra::parse(&extra)?;
        let serializer = *Serializer::ALL.get(usize::from(serializer))?;
        let until = match ttl {
            0 => None,
            ttl => match ttl.checked_sub(age_ms).filter(|left| *left > 0) {
                Some(left) => now.checked_add(Duration::from_millis(left)),
                None => continue,
            },
        };
        events.push(Kept { publication, except, until, serializer, extra, args, kwargs });
    }
    events.retain(|kept| !kept.clears());
    from.is_empty().then_some(events)
}

/// A digest for comparing packed topics. It need not be stable across releases.
pub(super) fn digest(packed: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(packed)
}

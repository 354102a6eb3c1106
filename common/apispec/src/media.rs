//! Media types of bodies, and content negotiation (RFC 9110, 12).

use super::form::Form;
use base::labels;
use codec::wamp::{OwnedValue, Serializer, WireError};

labels! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Media {
        Json = "application/json",
        MsgPack = "application/msgpack",
        Cbor = "application/cbor",
        Form = "application/x-www-form-urlencoded",
    }
}

impl Media {
    /// Reads a `Content-Type`, ignoring its parameters. A type such as `application/ld+json` has the format
    /// of its suffix (RFC 6839).
    pub fn parse(content_type: &str) -> Option<Self> {
        let name = content_type.split(';').next()?.trim();
        Self::of_exact_name(name).or_else(|| match name.rsplit_once('+')?.1 {
            suffix if suffix.eq_ignore_ascii_case("json") => Some(Self::Json),
            suffix => suffix.eq_ignore_ascii_case("cbor").then_some(Self::Cbor),
        })
    }

    fn of_exact_name(name: &str) -> Option<Self> {
        let is = |other: &str| name.eq_ignore_ascii_case(other);
        let alias =
            || (is("application/x-msgpack") || is("application/vnd.msgpack")).then_some(Self::MsgPack);
        Self::ALL.into_iter().find(|media| is(media.name())).or_else(alias)
    }

    pub const fn serializer(self) -> Option<Serializer> {
        match self {
            Self::Json => Some(Serializer::Json),
            Self::MsgPack => Some(Serializer::MsgPack),
            Self::Cbor => Some(Serializer::Cbor),
            Self::Form => None,
        }
    }

    pub fn decode(self, body: &[u8]) -> Result<OwnedValue, WireError> {
        match self.serializer() {
            Some(serializer) => OwnedValue::decode(serializer, body),
            None => Ok(Form::lossy(body).with_lists()),
        }
    }
}

/// The format that an `Accept` header prefers. `None`: it accepts none of them.
pub fn negotiate(accept: Option<&str>, provides: &[Serializer]) -> Option<Serializer> {
    let Some(accept) = accept.filter(|accept| !matches!(*accept, "" | "*/*")) else {
        return provides.first().copied();
    };
    let closeness = |range: &str, offer: &Serializer| match range {
        "*/*" => Some(0),
        "application/*" => Some(1),
        _ if Media::parse(range)?.serializer() != Some(*offer) => None,
        // A type with a suffix is only related to the one that is sent.
        _ => Some(if range.contains('+') { 1 } else { 2 }),
    };
    preferred(accept, provides, closeness).copied()
}

pub(super) fn language<'a>(accept: &str, offers: &'a [String]) -> Option<&'a String> {
    preferred(accept, offers, |range, offer| {
        let is_related = range.split('-').next()?.eq_ignore_ascii_case(offer.split('-').next()?);
        is_related.then(|| range.eq_ignore_ascii_case(offer).into())
    })
}

/// Each offer has the weight of the range that matches it most closely. The first of the heaviest wins.
fn preferred<'a, T>(
    header: &str,
    offers: &'a [T],
    closeness: impl Fn(&str, &T) -> Option<u8>,
) -> Option<&'a T> {
    let weighed = offers.iter().rev().filter_map(|offer| {
        let matches = header.split(',').take(RANGES_MAX).filter_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            let closeness = closeness(parts.next()?, offer)?;
            let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok()).unwrap_or(1.0);
            Some((closeness, (weight * 1000.0) as u16))
        });
        let (closeness, weight) = matches.max()?;
        (weight > 0).then_some(((weight, closeness), offer))
    });
    weighed.max_by_key(|(rank, _)| *rank).map(|(_, offer)| offer)
}

const RANGES_MAX: usize = 32;

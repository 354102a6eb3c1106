//! The options of a publication that receivers need: its audience and the details of its EVENT.
//!
//! The shard that receives the PUBLISH packs them, and every shard and node with receivers unpacks them. They
//! are empty for a plain publication.
//! ```text
//! flags u16 │ stamp u64 │ resource key u64 │ publisher │ passthru │ exclude, eligible │ exclude_authid ...
//! publisher, passthru = length u16 │ packed     text = length u16 │ UTF-8
//! list of sessions = count u16 │ u64 ...     list of texts = count u16 │ text ...     both ascending
//! ```
//! MQTT's part follows the attributes inside `passthru`, where nodes that know no MQTT ignore it.

use crate::values::delivery::{Delivery, PROPERTIES_BYTES_MAX};
use crate::values::options::{
    BadOption, NO_KEYS, PASSTHRU_BYTES_MAX, key_hash, passthru, split_attributes, unpacked,
};
use crate::values::properties;
use base::limits::{AUDIENCE_BYTES_MAX, AUDIENCE_ENTRIES_MAX};
use codec::trace::{WAMP_PARENT, WAMP_STATE};
use codec::wamp::encode::Field;
use codec::wamp::{Dict, OwnedValue, Value};
use identity::{DISCLOSED_BYTES_MAX, Disclosed, UserName};
use model::relay::EXTRA_BYTES_MAX;
use std::cell::OnceCell;
use std::time::Duration;

/// The options of PUBLISH that its own shard needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PublishOptions {
    pub acknowledge: bool,
    pub exclude_me: bool,
    /// `Some` if the topic retains the event; contains the time limit, if there is one.
    pub retain: Option<Option<Duration>>,
    /// There are no further options; otherwise [`pack`] reads them.
    pub is_plain: bool,
    /// It has the option of a trace context, valid or not.
    pub has_context: bool,
}

impl PublishOptions {
    #[inline]
    pub fn read(dict: &Dict<'_>, strict: bool) -> Result<Self, BadOption> {
        let mut options =
            Self { acknowledge: false, exclude_me: true, retain: None, is_plain: true, has_context: false };
        if dict.is_empty() {
            return Ok(options);
        }
        for (key, value) in dict.iter() {
            match &*key {
                "acknowledge" => options.acknowledge = flag("acknowledge", &value, false, strict)?,
                "exclude_me" => options.exclude_me = flag("exclude_me", &value, true, strict)?,
                "retain" => {
                    options.retain = flag("retain", &value, false, strict)?.then_some(None);
                    options.is_plain &= options.retain.is_none();
                }
                "disclose_me" | "rkey" | properties::KEY => options.is_plain &= value.is_null(),
                WAMP_PARENT => (options.is_plain, options.has_context) = (false, true),
                key if key.starts_with("ppt_") || key.starts_with("enc_") || LISTS.contains(&key) => {
                    options.is_plain &= value.is_null()
                }
                _ => {}
            }
        }
        Ok(options)
    }
}

/// How long to retain an event (`_retained_ttl`, seconds), if stated.
pub fn retained_ttl(dict: &Dict<'_>, strict: bool) -> Result<Option<Duration>, BadOption> {
    match dict.get("_retained_ttl") {
        Some(Value::UInt(seconds)) => Ok(Some(Duration::from_secs(seconds.min(TTL_SECONDS_MAX)))),
        Some(_) if strict => Err(BadOption("PUBLISH.Options._retained_ttl must be seconds".to_owned())),
        _ => Ok(None),
    }
}

/// Maximum retention time: 100 years.
const TTL_SECONDS_MAX: u64 = 100 * 365 * 24 * 60 * 60;

fn flag(key: &str, value: &Value<'_>, default: bool, strict: bool) -> Result<bool, BadOption> {
    match value {
        Value::Bool(value) => Ok(*value),
        value if strict && !value.is_null() => {
            Err(BadOption(format!("PUBLISH.Options.{key} must be a boolean")))
        }
        _ => Ok(default),
    }
}

/// The lists that restrict the audience: two of sessions, then four of strings (WAMP, advanced profile,
/// "Subscriber Black- and Whitelisting"). Those at odd positions name who may get the event, the others who
/// may not.
pub const LISTS: [&str; 6] =
    ["exclude", "eligible", "exclude_authid", "eligible_authid", "exclude_authrole", "eligible_authrole"];
const SESSION_LISTS: usize = 2;
const EXCLUDE_AUTHROLE: usize = 4;

const DISCLOSE: u16 = 1;
const PASSTHRU: u16 = 1 << 1;
/// Flag of the first list; those of the others follow.
const LIST: u16 = 1 << 2;
/// Contains the time of the publication, because a history keeps it.
const STAMP: u16 = 1 << 8;
/// Contains a resource key: of the subscribers with node keys, only those with one chosen key get the event.
const RESOURCE_KEY: u16 = 1 << 9;
/// Only members of the topic's group get the event.
const MEMBERS: u16 = 1 << 10;
const FLAGS: u16 = (1 << 11) - 1;
/// The packed options of a broadcast to a group.
pub(crate) const FOR_MEMBERS: [u8; 2] = MEMBERS.to_le_bytes();
const NUMBERS_BYTES: usize = 2 * 8;
/// In a relay frame, the address of a member of a shared subscription may precede the options.
const ADDRESS_BYTES: usize = 2 + 3 * 8 + 2;

const _: () = assert!(
    ADDRESS_BYTES
        + 2
        + NUMBERS_BYTES
        + 2
        + DISCLOSED_BYTES_MAX
        + 2
        + PASSTHRU_BYTES_MAX
        + MQTT_BYTES_MAX
        + AUDIENCE_BYTES_MAX
        <= EXTRA_BYTES_MAX
);
/// Without properties, which take the room of the audience.
const MQTT_BYTES_MAX: usize = NO_KEYS.len() + Delivery::HEAD_BYTES_MAX;
const _: () = assert!(PROPERTIES_BYTES_MAX <= AUDIENCE_BYTES_MAX);

/// Keys that identify a publisher (WAMP, advanced profile, "Publisher Identification").
const PUBLISHER: [&str; 3] = ["publisher", "publisher_authid", "publisher_authrole"];

/// The reason to refuse a publication.
#[derive(Debug)]
pub enum Refused {
    /// A protocol violation.
    BadOption(BadOption),
    /// The lists that restrict the audience are too long.
    TooLong,
}

impl From<BadOption> for Refused {
    fn from(bad: BadOption) -> Self {
        Self::BadOption(bad)
    }
}

/// Packs the options in `dict`; empty if they turn out to be plain. Compatible realms ignore list entries
/// that cannot match any session, and accept a single entry in place of a list, so that a malformed
/// `eligible` never widens the audience.
pub fn pack(dict: &Dict<'_>, publisher: &Disclosed<'_>, strict: bool) -> Result<Vec<u8>, Refused> {
    let (mut flags, mut out) = (0, vec![0; 2]);
    if let Some(value) = dict.get("rkey") {
        if let Some(key) = key_hash(&value) {
            flags |= RESOURCE_KEY;
            out.extend_from_slice(&key.to_le_bytes());
        } else if strict {
            return Err(BadOption("PUBLISH.Options.rkey must be a string or an integer".to_owned()).into());
        }
    }
    if flag("disclose_me", &dict.get("disclose_me").unwrap_or(Value::Null), false, strict)? {
        flags |= DISCLOSE;
        put_publisher(&mut out, publisher);
    }
    let packed = passthru(dict, "PUBLISH", strict)?;
    if !packed.is_empty() {
        flags |= PASSTHRU;
        put_bytes(&mut out, &packed);
    }
    let session = |value: &Value<'_>| if strict { value.as_u64() } else { value.as_whole() };
    let (lists_at, mut entries_max) = (out.len(), AUDIENCE_ENTRIES_MAX);
    for (at, key) in LISTS.into_iter().enumerate() {
        let Some(value) = dict.get(key) else { continue };
        flags |= LIST << at;
        if at < SESSION_LISTS {
            let sessions = entries_of(key, value, strict, &mut entries_max, session)?;
            out.extend_from_slice(&(sessions.len() as u16).to_le_bytes());
            sessions.iter().for_each(|session| out.extend_from_slice(&session.to_le_bytes()));
        } else {
            put_texts(&mut out, &entries_of(key, value, strict, &mut entries_max, as_text)?);
        }
        if out.len() - lists_at > AUDIENCE_BYTES_MAX {
            return Err(Refused::TooLong);
        }
    }
    if flags == 0 {
        return Ok(Vec::new());
    }
    out[..2].copy_from_slice(&flags.to_le_bytes());
    Ok(out)
}

/// Packs options that only disclose the publisher.
pub fn pack_publisher(publisher: &Disclosed<'_>) -> Vec<u8> {
    let mut out = DISCLOSE.to_le_bytes().to_vec();
    put_publisher(&mut out, publisher);
    out
}

fn put_publisher(out: &mut Vec<u8>, publisher: &Disclosed<'_>) {
    let mut packed = Vec::new();
    publisher.pack(&mut packed);
    put_bytes(out, &packed);
}

/// Packs an audience without sessions of these roles, which must be sorted. Empty if there are no roles.
pub(crate) fn pack_without_roles(roles: &[String]) -> Vec<u8> {
    if roles.is_empty() {
        return Vec::new();
    }
    let mut out = (LIST << EXCLUDE_AUTHROLE).to_le_bytes().to_vec();
    put_texts(&mut out, roles);
    out
}

/// Adds the time of the publication to packed options.
pub(crate) fn with_stamp(packed: &[u8], stamp: u64) -> Vec<u8> {
    let (flags, rest) = packed.split_first_chunk::<2>().unwrap_or((&[0; 2], &[]));
    let flags = u16::from_le_bytes(*flags) | STAMP;
    [&flags.to_le_bytes()[..], &stamp.to_le_bytes(), rest].concat()
}

/// Writes packed options to `out`, with `delivery` as MQTT's part.
pub fn with_delivery(packed: &[u8], delivery: &Delivery<'_>, out: &mut Vec<u8>) {
    out.clear();
    if packed.is_empty() && delivery.is_plain() {
        return;
    }
    let (flags, [before, attributes, after]) = around_passthru(packed).unwrap_or_default();
    let (keys, missing, _) = split_attributes(attributes);
    out.extend_from_slice(&(flags | PASSTHRU).to_le_bytes());
    out.extend_from_slice(before);
    out.extend_from_slice(&[0; 2]);
    let start = out.len();
    out.extend_from_slice(keys);
    out.extend_from_slice(missing);
    delivery.pack(out);
    let length = (out.len() - start) as u16;
    out[start - 2..start].copy_from_slice(&length.to_le_bytes());
    out.extend_from_slice(after);
}

/// MQTT's part of packed options.
pub fn delivery(packed: &[u8]) -> Option<Delivery<'_>> {
    let (_, [_, attributes, _]) = around_passthru(packed)?;
    Delivery::unpack(split_attributes(attributes).2)
}

/// The flags of packed options, and the bytes before, of and after the passthru attributes.
fn around_passthru(mut packed: &[u8]) -> Option<(u16, [&[u8]; 3])> {
    let flags = u16::from_le_bytes(take(&mut packed)?);
    let mut rest = packed.get(8 * (flags & (STAMP | RESOURCE_KEY)).count_ones() as usize..)?;
    if flags & DISCLOSE != 0 {
        take_bytes(&mut rest)?;
    }
    let before = &packed[..packed.len() - rest.len()];
    let attributes = if flags & PASSTHRU == 0 { &[] } else { take_bytes(&mut rest)? };
    Some((flags, [before, attributes, rest]))
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u16).to_le_bytes());
    out.extend_from_slice(bytes);
}

fn as_text(value: &Value<'_>) -> Option<String> {
    value.as_str().filter(|text| text.len() <= AUDIENCE_BYTES_MAX).map(str::to_owned)
}

/// The entries of a list, sorted and without duplicates. `entries_max`: how many all lists may still have.
fn entries_of<T: Ord>(
    key: &str,
    value: Value<'_>,
    strict: bool,
    entries_max: &mut usize,
    read: impl Fn(&Value<'_>) -> Option<T>,
) -> Result<Vec<T>, Refused> {
    let bad =
        || Refused::BadOption(BadOption(format!("PUBLISH.Options.{key} must be a list of ids or strings")));
    let mut entries = Vec::new();
    match &value {
        Value::List(list) => {
            for value in list.iter() {
                match read(&value) {
                    Some(_) if entries.len() >= *entries_max => return Err(Refused::TooLong),
                    Some(entry) => entries.push(entry),
                    None if strict => return Err(bad()),
                    None => {}
                }
            }
        }
        _ if strict => return Err(bad()),
        value => entries.extend(read(value)),
    }
    entries.sort_unstable();
    entries.dedup();
    *entries_max = entries_max.saturating_sub(entries.len());
    Ok(entries)
}

fn put_texts(out: &mut Vec<u8>, texts: &[String]) {
    out.extend_from_slice(&(texts.len() as u16).to_le_bytes());
    texts.iter().for_each(|text| put_bytes(out, text.as_bytes()));
}

/// Unpacked options of a publication.
#[derive(Debug, Default)]
pub struct Extra<'a> {
    pub publisher: Option<Disclosed<'a>>,
    /// Time of the publication if a history keeps it; see `broker::history`.
    pub(crate) stamp: Option<u64>,
    /// See `broker::keys`.
    pub(crate) resource_key: Option<u64>,
    /// See `broker::memberships`.
    pub(crate) is_for_members: bool,
    /// Packed attributes of payload passthru mode and payload codecs.
    pub ppt: &'a [u8],
    pub delivery: Option<Delivery<'a>>,
    /// Its properties as a detail, once a WAMP subscriber has needed them.
    properties: OnceCell<Option<Box<OwnedValue>>>,
    sessions: [Option<Sessions<'a>>; SESSION_LISTS],
    texts: [Option<Vec<&'a str>>; LISTS.len() - SESSION_LISTS],
}

/// Session ids in ascending order.
#[derive(Clone, Copy, Debug)]
struct Sessions<'a>(&'a [[u8; 8]]);

impl Sessions<'_> {
    fn contains(self, session: u64) -> bool {
        self.0.binary_search_by_key(&session, |bytes| u64::from_le_bytes(*bytes)).is_ok()
    }
}

impl<'a> Extra<'a> {
    /// Unpacks the result of [`pack`], which may come from another node. `None` if it is malformed.
    pub fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        if bytes.is_empty() {
            return Some(Self::default());
        }
        let from = &mut bytes;
        let flags = u16::from_le_bytes(take(from)?);
        if flags & !FLAGS != 0 {
            return None;
        }
        let mut extra = Self { is_for_members: flags & MEMBERS != 0, ..Self::default() };
        if flags & STAMP != 0 {
            extra.stamp = Some(u64::from_le_bytes(take(from)?));
        }
        if flags & RESOURCE_KEY != 0 {
            extra.resource_key = Some(u64::from_le_bytes(take(from)?));
        }
        if flags & DISCLOSE != 0 {
            extra.publisher = Some(Disclosed::unpack(take_bytes(from)?)?);
        }
        if flags & PASSTHRU != 0 {
            let (keys, _, rest) = split_attributes(take_bytes(from)?);
            (extra.ppt, extra.delivery) = (keys, Delivery::unpack(rest));
        }
        for at in (0..LISTS.len()).filter(|at| flags & LIST << at != 0) {
            let count = usize::from(u16::from_le_bytes(take(from)?));
            if count > AUDIENCE_ENTRIES_MAX {
                return None;
            }
            if at < SESSION_LISTS {
                extra.sessions[at] = Some(Sessions(from.split_off(..count * 8)?.as_chunks().0));
            } else {
                let texts = (0..count).map(|_| std::str::from_utf8(take_bytes(from)?).ok());
                let texts = extra.texts[at - SESSION_LISTS].insert(texts.collect::<Option<_>>()?);
                if LISTS[at].ends_with("authid") {
                    UserName::sort(texts);
                }
            }
        }
        from.is_empty().then_some(extra)
    }

    /// Whether the event has details.
    pub(crate) fn has_details(&self) -> bool {
        self.publisher.is_some()
            || !self.ppt.is_empty()
            || self.delivery.is_some_and(|it| !it.properties.is_empty())
    }

    /// The details of the event, by key.
    pub fn details(&self) -> Vec<(&'static str, Field<'_>)> {
        let mut details = Vec::new();
        details.extend(self.publisher.iter().flat_map(|publisher| publisher.fields(PUBLISHER)));
        details.extend(unpacked(self.ppt));
        if let Some(context) = self.delivery.and_then(|it| properties::context_of(it.properties)) {
            let texts = context.named([WAMP_PARENT, WAMP_STATE]);
            details.extend(texts.map(|(key, text)| (key, Field::Str(text))));
        }
        if let Some(delivery) = self.delivery.as_ref().filter(|it| !it.has_only_context) {
            let detail = self.properties.get_or_init(|| properties::detail(delivery).map(Box::new));
            details.extend(detail.as_deref().map(|detail| (properties::KEY, Field::Value(detail))));
        }
        details
    }

    /// Whether the audience is restricted.
    pub(crate) fn is_restricted(&self) -> bool {
        self.is_for_sessions() || self.texts.iter().any(Option::is_some)
    }

    /// Whether the audience depends on session ids.
    pub(crate) fn is_for_sessions(&self) -> bool {
        self.is_for_members || self.sessions.iter().any(Option::is_some)
    }

    /// Whether a subscriber may get the event: it is in every eligible list and in no exclude list.
    pub fn admits(&self, session: u64, user: UserName<'_>, authrole: &str) -> bool {
        let [exclude, eligible] = &self.sessions;
        let [exclude_authid, eligible_authid, exclude_authrole, eligible_authrole] = &self.texts;
        let has = |list: &Vec<&str>, text: &str| list.binary_search(&text).is_ok();
        exclude.is_none_or(|list| !list.contains(session))
            && eligible.is_none_or(|list| list.contains(session))
            && exclude_authid.as_ref().is_none_or(|list| !user.is_in(list))
            && eligible_authid.as_ref().is_none_or(|list| user.is_in(list))
            && exclude_authrole.as_ref().is_none_or(|list| !has(list, authrole))
            && eligible_authrole.as_ref().is_none_or(|list| has(list, authrole))
    }
}

pub fn take<const N: usize>(from: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = from.split_first_chunk::<N>()?;
    *from = rest;
    Some(*taken)
}

fn take_bytes<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u16::from_le_bytes(take(from)?);
    from.split_off(..usize::from(length))
}

#[cfg(test)]
mod tests {
    use super::*;
    use codec::wamp::{Message, Serializer, decode};
    use model::share::routing_key;
    use proptest::prelude::*;

    const ME: Disclosed<'static> =
        Disclosed { session: 9, authid: std::borrow::Cow::Borrowed("joe"), authrole: "admin" };

    fn with<T>(options: &str, read: impl FnOnce(&Dict<'_>) -> T) -> T {
        let publish = format!("[16, 1, {options}, \"a.b\"]");
        match decode(Serializer::Json, publish.as_bytes()).expect("a message") {
            Message::Publish { options, .. } => read(&options),
            other => panic!("{other:?}"),
        }
    }

    fn packed(options: &str, strict: bool) -> Result<Vec<u8>, Refused> {
        with(options, |dict| pack(dict, &ME, strict))
    }

    #[test]
    fn only_acknowledge_and_exclude_me_are_plain_options() {
        let read = |options: &str, strict| with(options, |dict| PublishOptions::read(dict, strict));
        let plain = PublishOptions { acknowledge: true, exclude_me: false, ..read("{}", true).unwrap() };
        assert!(plain.is_plain && plain.retain.is_none());
        let text = r#"{"acknowledge": true, "exclude_me": false, "eligible": null, "other": 1}"#;
        assert_eq!(read(text, true).unwrap(), plain);
        for option in
            [r#""disclose_me": true"#, r#""retain": true"#, r#""eligible": []"#, r#""ppt_scheme": "x""#]
        {
            assert!(!read(&format!("{{{option}}}"), true).unwrap().is_plain, "{option}");
        }
        assert!(read(r#"{"acknowledge": 1}"#, true).is_err());
        assert!(!read(r#"{"acknowledge": 1}"#, false).unwrap().acknowledge);
    }

    #[test]
    fn event_details_read_back() {
        let text = r#"{"disclose_me": true, "ppt_scheme": "mqtt", "ppt_keyid": "k"}"#;
        let bytes = packed(text, true).unwrap();
        let extra = Extra::parse(&bytes).unwrap();
        assert_eq!(extra.publisher, Some(ME));
        let keys: Vec<_> = extra.details().iter().map(|(key, _)| *key).collect();
        assert_eq!(keys, ["publisher", "publisher_authid", "publisher_authrole", "ppt_scheme", "ppt_keyid"]);
        assert!(extra.has_details() && !extra.is_restricted());
        assert!(packed(r#"{"disclose_me": false}"#, true).unwrap().is_empty());
        assert!(packed(r#"{"disclose_me": 1}"#, true).is_err());
        assert!(packed(r#"{"disclose_me": 1}"#, false).unwrap().is_empty());
    }

    #[test]
    fn resource_keys_are_texts_or_integers() {
        let key = |options: &str, strict| {
            packed(options, strict).map(|bytes| Extra::parse(&bytes).unwrap().resource_key)
        };
        assert_eq!(key(r#"{"rkey": "7"}"#, true).unwrap(), Some(routing_key(b"7")));
        assert_eq!(key(r#"{"rkey": 7}"#, true).unwrap(), Some(routing_key(b"7")));
        assert_eq!(key(r#"{"rkey": [7]}"#, false).unwrap(), None);
        assert!(key(r#"{"rkey": [7]}"#, true).is_err());
        assert_eq!(key(r#"{"rkey": null}"#, true).unwrap(), None);
    }

    #[test]
    fn a_stamp_changes_nothing_else() {
        for options in ["{}", r#"{"disclose_me": true, "eligible": [7], "rkey": "a"}"#] {
            let bytes = packed(options, true).unwrap();
            let stamped = with_stamp(&bytes, 5 << 16);
            let (plain, extra) = (Extra::parse(&bytes).unwrap(), Extra::parse(&stamped).unwrap());
            assert_eq!((plain.stamp, extra.stamp), (None, Some(5 << 16)));
            assert_eq!(
                plain.admits(7, UserName { authid: "a", is_stored: true }, "b"),
                extra.admits(7, UserName { authid: "a", is_stored: true }, "b")
            );
            assert_eq!(plain.is_restricted(), extra.is_restricted());
            assert_eq!(plain.resource_key, extra.resource_key);
            assert_eq!(plain.publisher, extra.publisher);
        }
    }

    #[test]
    fn the_mqtt_part_changes_nothing_else_even_for_older_nodes() {
        let delivery = Delivery { expires_ms: 9, properties: b"\x01\x01", ..Delivery::default() };
        for options in ["{}", r#"{"disclose_me": true, "eligible": [7], "rkey": "a", "ppt_scheme": "x"}"#] {
            let (bytes, mut first, mut second) = (packed(options, true).unwrap(), Vec::new(), Vec::new());
            with_delivery(&bytes, &Delivery { retain: true, ..delivery }, &mut first);
            with_delivery(&with_stamp(&first, 5), &delivery, &mut second);
            let (plain, extra) = (Extra::parse(&bytes).unwrap(), Extra::parse(&second).unwrap());
            let read = extra.delivery.unwrap();
            assert_eq!((read.retain, read.expires_ms, read.properties), (false, 9, delivery.properties));
            assert_eq!(
                plain.admits(8, UserName { authid: "a", is_stored: true }, "b"),
                extra.admits(8, UserName { authid: "a", is_stored: true }, "b")
            );
            let (_, [_, as_older_nodes_see_it, _]) = around_passthru(&second).unwrap();
            assert!(unpacked(as_older_nodes_see_it).eq(unpacked(plain.ppt)));
            assert_eq!(plain.publisher, extra.publisher);
        }
    }

    #[test]
    fn every_list_must_agree() {
        let admits = |options: &str| {
            let bytes = packed(options, true).unwrap();
            Extra::parse(&bytes).unwrap().admits(7, UserName { authid: "joe", is_stored: true }, "user")
        };
        for yes in [
            "{}",
            r#"{"exclude": [6, 8], "eligible": [8, 7, 7]}"#,
            r#"{"eligible_authid": ["ann", "joe"], "exclude_authrole": ["admin"]}"#,
            r#"{"exclude": [], "exclude_authid": []}"#,
        ] {
            assert!(admits(yes), "{yes}");
        }
        for no in [
            r#"{"exclude": [7]}"#,
            r#"{"eligible": []}"#,
            r#"{"eligible": [7], "exclude_authrole": ["user"]}"#,
            r#"{"eligible": [7], "eligible_authrole": ["admin"]}"#,
            r#"{"exclude_authid": ["joe"]}"#,
            r#"{"eligible_authid": ["joey", "jo"]}"#,
        ] {
            assert!(!admits(no), "{no}");
        }
    }

    #[test]
    fn invalid_entries_never_widen_the_audience() {
        for wrong in [r#"{"eligible": ["joe"]}"#, r#"{"eligible": {}}"#, r#"{"eligible_authid": 5}"#] {
            assert!(packed(wrong, true).is_err(), "{wrong}");
            let bytes = packed(wrong, false).unwrap();
            assert!(
                !Extra::parse(&bytes).unwrap().admits(7, UserName { authid: "joe", is_stored: true }, "user"),
                "{wrong}"
            );
        }
        let bytes = packed(r#"{"eligible": 7, "eligible_authrole": "user"}"#, false).unwrap();
        assert!(Extra::parse(&bytes).unwrap().admits(7, UserName { authid: "joe", is_stored: true }, "user"));
    }

    #[test]
    fn lists_are_bounded() {
        let list = |entries: usize| {
            let ids: Vec<String> = (1..=entries).map(|id| id.to_string()).collect();
            format!(r#"{{"exclude": [{}]}}"#, ids.join(","))
        };
        assert!(packed(&list(AUDIENCE_ENTRIES_MAX), true).unwrap().len() <= EXTRA_BYTES_MAX);
        assert!(matches!(packed(&list(AUDIENCE_ENTRIES_MAX + 1), true), Err(Refused::TooLong)));
        let text = "x".repeat(1_000);
        let texts: Vec<String> = (0..30).map(|n| format!("\"{n}{text}\"")).collect();
        let long = format!(r#"{{"exclude_authid": [{}]}}"#, texts.join(","));
        assert!(matches!(packed(&long, false), Err(Refused::TooLong)));
    }

    proptest! {
        #[test]
        fn lists_come_back_as_they_were_read(
            exclude in proptest::collection::vec(any::<u64>(), 0..9),
            eligible in proptest::collection::vec("[a-z]{0,3}", 0..9),
            session: u64, authid in "[a-z]{0,2}",
        ) {
            let (ids, names) = (format!("{exclude:?}"), format!("{eligible:?}"));
            let options = format!(r#"{{"exclude": {ids}, "eligible_authid": {names}}}"#);
            let bytes = packed(&options, true).unwrap();
            let user = UserName { authid: &authid, is_stored: true };
            let expected = !exclude.contains(&session) && eligible.contains(&authid);
            let extra = Extra::parse(&bytes).unwrap();
            prop_assert_eq!(extra.admits(session, user, "x"), expected);
            for id in exclude {
                prop_assert!(!extra.admits(id, user, "x"));
            }
            for cut in 1..bytes.len() {
                prop_assert!(Extra::parse(&bytes[..cut]).is_none());
            }
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            if let Some(extra) = Extra::parse(&bytes) {
                extra.admits(1, UserName { authid: "a", is_stored: true }, "b");
                extra.details();
            }
        }
    }
}

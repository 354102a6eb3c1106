//! The survey of live topics: one level of their tree, or those that a search finds.

use crate::dispatch::Router;
use crate::env::traffic::table::{Entry, Last};
use crate::meta::query::Part;
use crate::meta::spelling::{Sought, as_mqtt};
use crate::meta::survey::Survey;
use crate::meta::traffic::{ENTRY_NS, TOPICS};
use crate::sessions::SessionTable;
use crate::values::RealmIndex;
use base::ids::Match;
use codec::topics::Format;
use codec::wamp::{OwnedValue, Payload, Serializer, transcode};
use std::collections::BTreeMap;

/// A topic together with all topics below it.
#[derive(Default)]
struct Branch<'a> {
    messages: f64,
    bytes: f64,
    counted: u64,
    is_mqtt: bool,
    has_children: bool,
    /// The topic itself.
    own: Option<&'a Entry>,
}

/// The children of the option `under`. Rows have payloads if the option `reader` may see them.
pub(super) fn topics(router: &mut Router<impl SessionTable>, realm: RealmIndex, survey: Survey<'_>) -> Part {
    let (mut part, env, realm) = (Part::default(), &mut router.cx.env, &router.cx.routes.realms[realm]);
    let Some(sampler) = env.sampler.as_deref() else { return part };
    let Some(watch) = sampler.watched(realm.id) else { return part };
    let (space, under) = (realm.rules.space(), survey.text("under"));
    let sought = (!survey.search.is_empty()).then(|| Sought::new(space, survey.search));
    let mut branches = BTreeMap::<&str, Branch<'_>>::new();
    for entry in TOPICS.iter().flat_map(|kind| sampler.entries(*kind)) {
        part.count += 1;
        let is_live = entry.realm == realm.id && entry.last.at_ms.is_some();
        let uri = child(under, &entry.name).filter(|_| is_live).and_then(|child| match &sought {
            Some(sought) => sought.finds((Match::Exact, &entry.name)).then_some(entry.name.as_str()),
            None => Some(child),
        });
        let Some(uri) = uri.filter(|uri| *uri > survey.cursor) else { continue };
        branches.entry(uri).or_default().add(uri, entry);
        // One row above the limit shows that there are more.
        if branches.len() > survey.limit() + 1 {
            branches.pop_last();
        }
    }
    let factor = sampler.to_rate(env.now, watch);
    let shows_values = !watch.values_left(env.now, survey.text("reader")).is_zero();
    for (uri, branch) in branches {
        let sums = OwnedValue::dict([
            ("rate", OwnedValue::Float(branch.messages * factor)),
            ("bytes_rate", OwnedValue::Float(branch.bytes * factor)),
            ("messages", branch.counted.into()),
        ]);
        // A field that one shard lacks is taken from another.
        let mut row = vec![("uri", OwnedValue::from(uri)), ("sums", sums)];
        row.extend(branch.is_mqtt.then(|| as_mqtt(space, uri)).flatten().map(|it| ("mqtt", it.into())));
        row.extend(branch.has_children.then_some(("has_children", OwnedValue::Bool(true))));
        row.extend(branch.own.map(|entry| ("last", last(entry, shows_values))));
        part.add_row(uri.to_owned(), OwnedValue::dict(row), survey.limit());
    }
    env.budget.spend(part.count as usize * ENTRY_NS);
    part
}

impl<'a> Branch<'a> {
    fn add(&mut self, uri: &str, entry: &'a Entry) {
        self.messages += entry.sums.messages;
        self.bytes += entry.sums.bytes;
        self.counted += entry.sums.counted[0];
        self.is_mqtt |= entry.is_mqtt;
        if entry.name.len() > uri.len() {
            self.has_children = true;
        } else if self.own.is_none_or(|own| own.last.at_ms <= entry.last.at_ms) {
            self.own = Some(entry);
        }
    }
}

/// The beginning of a URI that has one component more than `under`, if the URI lies below that.
fn child<'a>(under: &str, uri: &'a str) -> Option<&'a str> {
    let rest = if under.is_empty() { uri } else { uri.strip_prefix(under)?.strip_prefix('.')? };
    Some(&uri[..uri.len() - rest.len() + rest.find('.').unwrap_or(rest.len())])
}

fn last(Entry { last, session, .. }: &Entry, shows_values: bool) -> OwnedValue {
    let mut fields = vec![
        ("at_ms", OwnedValue::from(last.at_ms.unwrap_or(0))),
        ("bytes", last.bytes.into()),
        ("session", (*session).into()),
    ];
    if shows_values && last.has_value {
        let (bytes, is_cut) = (readable(last), last.value.len() < last.bytes);
        let (encoding, value) = match text(&bytes, is_cut) {
            Some(text) => ("text", text.to_owned()),
            None => ("hex", base::hex::encode(&bytes)),
        };
        fields.extend([("value", value.into()), ("encoding", encoding.into()), ("cut", is_cut.into())]);
    }
    OwnedValue::dict(fields)
}

/// A payload as an MQTT client would get it. Of a cut one, the beginning of its arguments in JSON.
fn readable(last: &Last) -> Vec<u8> {
    let Some((from, kwargs_at)) = last.form else { return last.value.clone() };
    let (args, kwargs) = last.value.split_at(kwargs_at.min(last.value.len()));
    let [args, kwargs] = [args, kwargs].map(|part| Some(part).filter(|part| !part.is_empty()));
    let mut out = Vec::new();
    if last.value.len() == last.bytes {
        let bytes = Format::Bytes.bytes(from, Payload { args, kwargs }, &mut out);
        return bytes.unwrap_or(&last.value).to_vec();
    }
    for part in [args, kwargs].into_iter().flatten() {
        _ = transcode::value(from, part, Serializer::Json, &mut out);
    }
    // Nothing is written of a string that is cut.
    if out.len() < last.value.len() / 2 { last.value.clone() } else { out }
}

/// The bytes as text, if they are UTF-8 without control characters. A cut may divide the last character.
fn text(bytes: &[u8], is_cut: bool) -> Option<&str> {
    let text = match std::str::from_utf8(bytes) {
        Err(error) if is_cut && error.error_len().is_none() => {
            std::str::from_utf8(&bytes[..error.valid_up_to()])
        }
        whole => whole,
    };
    text.ok().filter(|text| text.chars().all(|char| !char.is_control() || "\t\r\n".contains(char)))
}

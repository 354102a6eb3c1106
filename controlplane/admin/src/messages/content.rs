//! Translates topics and payloads between their forms in WAMP, in MQTT and in answers.

use crate::reply::{Stopping, invalid};
use base::ids::Match;
use base::uri::wamp;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use codec::topics::{Space, only_binary};
use codec::wamp::{OwnedValue, Payload, Serializer, transcode};
use drivers::io::driver::Handle;
use model::security::order::Reply;
use procedures::table::Topics;
use procedures::types::Message;
use serde_json::{Value, json};

/// The topics that a request is about.
pub struct Selection {
    pub policy: Match,
    pub uri: String,
    /// They were named as in MQTT.
    pub is_mqtt: bool,
}

impl Selection {
    /// `None`: the request names no topics.
    pub fn read(space: &Space, Topics { topic, uri, r#match }: Topics) -> Result<Option<Self>, Reply> {
        let mut room = String::new();
        Ok(match (topic, uri, r#match) {
            (None, None, None) => None,
            (Some(topic), None, None) => {
                let (policy, uri) = space.pattern(&topic, &mut room).map_err(|it| invalid(it.to_string()))?;
                Some(Self { policy, uri: uri.to_owned(), is_mqtt: true })
            }
            (None, Some(uri), policy) => {
                let policy = policy.map_or(Some(Match::Exact), |name| Match::from_name(&name));
                let policy = policy.ok_or_else(|| invalid("match must be exact, prefix or wildcard"))?;
                Some(Self { policy, uri, is_mqtt: false })
            }
            _ => return Err(invalid("give either topic, or uri and perhaps match")),
        })
    }

    pub fn required(space: &Space, topics: Topics) -> Result<Self, Reply> {
        Self::read(space, topics)?.ok_or_else(|| invalid("give topic or uri"))
    }
}

/// How a realm maps MQTT's topics and payloads.
pub async fn space_of(handle: &Handle, realm: &str) -> Result<Space, Reply> {
    let realm = realm.to_owned();
    let space = handle.view(move |view| Some(view.node.catalog().get(&realm)?.config.rules.mqtt().clone()));
    space.await.ok_or(Stopping)?.ok_or_else(|| Reply::failed(wamp::NO_SUCH_REALM, "there is no such realm"))
}

/// A message without its content. `as_mqtt`: its topic is written as in MQTT, if it has such a name.
pub fn named(space: &Space, uri: &str, as_mqtt: bool, bytes: usize) -> Message {
    let mut room = String::new();
    let topic = space.topic(uri, &mut room).filter(|_| as_mqtt);
    let (mqtt, topic) = (topic.is_some(), topic.unwrap_or(uri).to_owned());
    Message { topic, mqtt, uri: uri.to_owned(), bytes, ..Message::default() }
}

/// Sets the size of a message, and its content if that has at most `bytes_max`.
pub fn fill(
    message: &mut Message,
    space: &Space,
    (from, payload): (Serializer, Payload<'_>),
    bytes_max: Option<usize>,
) {
    let mut room = Vec::new();
    let bytes = space.format(&message.uri).bytes(from, payload, &mut room);
    message.bytes = bytes.map_or(payload.bytes_len(), <[u8]>::len);
    if bytes_max.is_none_or(|bytes_max| message.bytes > bytes_max) {
        return;
    }
    match bytes.map(|bytes| str::from_utf8(bytes).map_err(|_| STANDARD.encode(bytes))) {
        Some(Ok(text)) => message.payload = Some(text.to_owned()),
        Some(Err(base64)) => message.payload_base64 = Some(base64),
        None => {}
    }
    if only_binary(from, payload).is_none() {
        let as_json = |part: Option<&[u8]>, absent: Value| {
            let Some(part) = part else { return Some(absent) };
            let mut text = Vec::new();
            transcode::value(from, part, Serializer::Json, &mut text).ok()?;
            serde_json::from_slice(&text).ok()
        };
        (message.args, message.kwargs) =
            (as_json(payload.args, json!([])), as_json(payload.kwargs, json!({})));
    }
}

/// Binary data takes the form that it has in WAMP's JSON.
pub fn json_of(value: &OwnedValue) -> Value {
    serde_json::from_slice(&value.to_bytes(Serializer::Json)).unwrap_or_default()
}

/// Stored arguments, in which a part without bytes is absent.
pub fn payload_of<'a>(args: &'a [u8], kwargs: &'a [u8]) -> Payload<'a> {
    let [args, kwargs] = [args, kwargs].map(|part| Some(part).filter(|part| !part.is_empty()));
    Payload { args, kwargs }
}

/// The longest payload that a list shows.
pub const LISTED_BYTES_MAX: usize = 2 << 10;
pub const ROWS_DEFAULT: usize = 100;

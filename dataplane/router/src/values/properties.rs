//! The properties of MQTT messages for WAMP clients: `_mqtt` in the details of EVENT and options of PUBLISH.
//!
//! The trace context of every publication travels as user properties, whichever protocol it came by.

use crate::values::delivery::Delivery;
use codec::mqtt::{Properties, PublishProperties, Qos, check_topic};
use codec::trace::{Context, PARENT, STATE};
use codec::wamp::{OwnedValue, Value};

pub const KEY: &str = "_mqtt";

/// The detail of an event; `None` if the message has no properties.
pub(super) fn detail(delivery: &Delivery<'_>) -> Option<OwnedValue> {
    let read =
        PublishProperties::read(delivery.properties).ok().filter(|_| !delivery.properties.is_empty())?;
    let user: Vec<_> = read.user().map(|(name, value)| OwnedValue::list([name, value])).collect();
    let entries = [
        ("qos", Some(OwnedValue::UInt(delivery.qos as u64))),
        ("utf8", read.utf8.then_some(true.into())),
        ("content_type", read.content_type.map(Into::into)),
        ("response_topic", read.response_topic.map(Into::into)),
        ("correlation_data", read.correlation_data.map(|data| OwnedValue::Bin(data.to_vec()))),
        ("user_properties", (!user.is_empty()).then_some(OwnedValue::List(user))),
    ];
    Some(OwnedValue::dict(entries.into_iter().filter_map(|(key, value)| Some((key, value?)))))
}

/// The trace context in encoded properties.
pub fn context_of(properties: &[u8]) -> Option<Context<'_>> {
    Context::among(PublishProperties::read(properties).ok()?.user())
}

/// Whether encoded properties have a `traceparent`, valid or not.
pub fn has_parent(properties: &[u8]) -> bool {
    PublishProperties::read(properties).is_ok_and(|read| read.user().any(|(name, _)| name == PARENT))
}

/// Appends a trace context to encoded properties. Tabs become spaces; see [`text`].
pub fn with_context(properties: &[u8], context: &Context<'_>) -> Vec<u8> {
    let user = context.named([PARENT, STATE]).map(|(name, text)| (name.into(), text.replace('\t', " ")));
    [properties, &Properties { user: user.collect(), ..Properties::default() }.encode()].concat()
}

/// The option of a publication.
#[derive(Default)]
pub struct MqttOption {
    pub qos: Option<Qos>,
    pub expiry_s: Option<u32>,
    pub properties: Properties,
}

impl MqttOption {
    /// # Errors
    /// An explanation for the publisher.
    pub fn read(option: &Value<'_>) -> Result<Self, String> {
        let dict = option.as_dict().ok_or_else(|| format!("PUBLISH.Options.{KEY} must be a dictionary"))?;
        let mut this = Self::default();
        for (key, value) in dict.iter().filter(|(_, value)| !value.is_null()) {
            this.set(&key, &value)
                .ok_or_else(|| format!("PUBLISH.Options.{KEY}.{key} is not valid in MQTT"))?;
        }
        Ok(this)
    }

    fn set(&mut self, key: &str, value: &Value<'_>) -> Option<()> {
        let properties = &mut self.properties;
        match key {
            "qos" => self.qos = Some(Qos::new(value.as_whole()?.try_into().ok()?)?),
            "expiry" => self.expiry_s = Some(value.as_whole()?.try_into().ok()?),
            "utf8" => properties.utf8 = Some(value.as_bool()?),
            "content_type" => properties.content_type = Some(text(value)?),
            "response_topic" => {
                properties.response_topic = Some(text(value).filter(|it| check_topic(it.as_bytes()).is_ok())?)
            }
            "correlation_data" => {
                properties.correlation_data = Some(match value {
                    Value::Bin(data) if data.len() <= FIELD_BYTES_MAX => data.to_vec(),
                    _ => text(value)?.into_bytes(),
                });
            }
            "user_properties" => properties.user = pairs(value)?,
            _ => {}
        }
        Some(())
    }
}

/// A dictionary, or a list of pairs, in which names may repeat.
fn pairs(value: &Value<'_>) -> Option<Vec<(String, String)>> {
    if let Some(dict) = value.as_dict() {
        return dict.iter().map(|(name, value)| text(&Value::Str(name)).zip(text(&value))).collect();
    }
    let pair = |pair: Value<'_>| {
        let mut parts = pair.as_list()?.iter();
        text(&parts.next()?).zip(text(&parts.next()?)).filter(|_| parts.next().is_none())
    };
    value.as_list()?.iter().map(pair).collect()
}

/// MQTT clients may disconnect over control characters (MQTT 5, 1.5.4).
fn text(value: &Value<'_>) -> Option<String> {
    value
        .as_str()
        .filter(|text| text.len() <= FIELD_BYTES_MAX && !text.contains(char::is_control))
        .map(str::to_owned)
}

const FIELD_BYTES_MAX: usize = u16::MAX as usize;

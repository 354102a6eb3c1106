//! The part of a WAMP publication that only MQTT subscribers see.

use crate::session::rules::is_set;
use codec::mqtt::Qos;
use codec::wamp::Dict;
use router::values::delivery::{Delivery, PROPERTIES_BYTES_MAX};
use router::values::extra::{PublishOptions, with_delivery};
use router::values::properties::{KEY, MqttOption};
use std::time::Duration;

/// The option by which MQTT's rules for retained messages apply: an empty payload clears the topic.
pub(crate) const AS_MQTT: &str = "_as_mqtt";

/// Adds QoS, retain flag, expiry and properties to packed options. An expiry also ends the retention.
///
/// # Errors
/// Words for the publisher.
pub(crate) fn pack(
    packed: Vec<u8>,
    asked: &mut PublishOptions,
    options: &Dict<'_>,
    now_ms: u64,
) -> Result<Vec<u8>, String> {
    let option = match options.get(KEY) {
        Some(option) => MqttOption::read(&option)?,
        None if asked.retain.is_some() => MqttOption::default(),
        None => return Ok(packed),
    };
    let properties = option.properties.encode();
    if !properties.is_empty() && packed.len() + properties.len() > PROPERTIES_BYTES_MAX {
        return Err(format!("options with {KEY} may take {PROPERTIES_BYTES_MAX} bytes"));
    }
    let expiry_ms = option.expiry_s.map(|seconds| (u64::from(seconds) * 1_000).max(1));
    asked.retain = asked.retain.map(|ttl| ttl.or(expiry_ms.map(Duration::from_millis)));
    let delivery = Delivery {
        qos: option.qos.unwrap_or(if asked.acknowledge { Qos::One } else { Qos::Zero }),
        retain: asked.retain.is_some(),
        is_from_wamp: !is_set(options, AS_MQTT),
        expires_ms: expiry_ms.map_or(0, |ms| now_ms + ms),
        properties: &properties,
        ..Delivery::default()
    };
    let mut out = Vec::new();
    with_delivery(&packed, &delivery, &mut out);
    Ok(out)
}

//! Recognises the WebSocket upgrade of an MQTT client by its subprotocol (MQTT 5, 6), whatever its path.

pub const MQTT_SUBPROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];

/// Whether the head of an HTTP request, as far as it has come, offers a subprotocol of MQTT.
pub fn offers_mqtt(head: &[u8]) -> bool {
    const NAME: &[u8] = b"sec-websocket-protocol:";
    let is_mqtt = |name: &[u8]| MQTT_SUBPROTOCOLS.iter().any(|known| known.as_bytes() == name.trim_ascii());
    let lines = head.split(|octet| *octet == b'\n').take_while(|line| !line.trim_ascii().is_empty());
    lines.filter_map(|line| line.split_at_checked(NAME.len())).any(|(name, value)| {
        name.eq_ignore_ascii_case(NAME) && value.split(|octet| *octet == b',').any(is_mqtt)
    })
}

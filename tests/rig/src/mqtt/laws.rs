//! Laws of the codec that hold for any bytes. The fuzz target `mqtt_packet` checks them too.

use codec::mqtt::*;

/// Reads the first packet of `bytes`, if it is whole and valid.
pub fn check(bytes: &[u8], version: Version) -> Option<Packet> {
    let (frame, used) = Frame::read(bytes, PACKET_BYTES_MAX).ok()??;
    assert_eq!(Frame::read(&bytes[..used - 1], used), Ok(None));
    assert!(Frame::read(&bytes[..used.min(5)], used - 1).is_err(), "the header alone fails the limit");
    let packet = Packet::read(frame, version);
    if matches!(frame.kind(), Kind::Puback | Kind::Pubrec | Kind::Pubrel | Kind::Pubcomp) {
        match (Ack::read(frame, version), &packet) {
            (Ok(quick), Ok(Packet::Ack(whole, _))) => assert_eq!(quick, *whole),
            (quick, whole) => assert_eq!(quick.err(), whole.clone().err()),
        }
    }
    let packet = packet.inspect_err(|error| assert!(error.reason.is_error(), "{error:?}")).ok()?;
    let mut written = Vec::new();
    packet.write(version, &mut written).expect("a packet that was read can be written");
    assert_eq!(read(&written, version).as_ref(), Ok(&packet));
    match &packet {
        Packet::Publish(message) => check_forwarding(frame, version, message),
        Packet::Subscribe(subscribe) => {
            for Filter { filter, .. } in subscribe.filters.iter().flat_map(|(text, _)| Filter::parse(text)) {
                assert!(matches(filter, &filter.replace('+', "a").replace('#', "b/c")), "{filter}");
            }
        }
        _ => {}
    }
    Some(packet)
}

/// Reads exactly one packet.
pub fn read(bytes: &[u8], version: Version) -> Result<Packet, Error> {
    let (frame, used) = Frame::read(bytes, PACKET_BYTES_MAX)?.expect("a whole packet");
    assert_eq!(used, bytes.len());
    Packet::read(frame, version)
}

/// A message that is taken apart and put together by the views, as a router does it, stays the same.
fn check_forwarding(frame: Frame<'_>, version: Version, message: &Message) {
    let publish = Publish::read(frame, version).expect("the value was valid");
    let properties = PublishProperties::read(publish.properties).expect("the value was valid");
    assert!(properties.user().eq(message.properties.user.iter().map(|(name, value)| (&**name, &**value))));
    assert_eq!(properties.response_topic, message.properties.response_topic.as_deref());
    assert_eq!(properties.correlation_data, message.properties.correlation_data.as_deref());
    let PublishProperties { message_expiry, topic_alias, .. } = properties;
    let hop = Hop { message_expiry, topic_alias, subscription_ids: &message.properties.subscription_ids };
    let (mut forwarded, mut written) = (Vec::new(), Vec::new());
    properties.forward(&mut forwarded);
    let publish = Publish { properties: &forwarded, ..publish };
    publish.write_with(version, &hop, &mut written);
    assert_eq!(written.len(), publish.size_with(version, &hop));
    assert_eq!(read(&written, version), Ok(Packet::Publish(message.clone())));
}

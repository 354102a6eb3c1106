//! Any packet as an owned value.

use super::ack::Ack;
use super::answer::{Connack, Notice, Suback};
use super::connect::Connect;
use super::frame::Frame;
use super::kind::{Kind, Version};
use super::properties::Properties;
use super::publish::Message;
use super::reason::Error;
use super::subscribe::{Subscribe, Unsubscribe};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    Connect(Box<Connect>),
    Connack(Connack),
    Publish(Message),
    Ack(Ack, Properties),
    Subscribe(Subscribe),
    Suback(Suback),
    Unsubscribe(Unsubscribe),
    Unsuback(Suback),
    Pingreq,
    Pingresp,
    Disconnect(Notice),
    Auth(Notice),
}

impl Packet {
    /// Reads a packet of either direction. CONNECT names its own version.
    pub fn read(frame: Frame<'_>, version: Version) -> Result<Self, Error> {
        let empty = |packet| frame.open(version)?.end(frame.kind().name()).map(|()| packet);
        match frame.kind() {
            Kind::Connect => Connect::read(frame).map(Box::new).map(Self::Connect),
            Kind::Connack => Connack::read(frame, version).map(Self::Connack),
            Kind::Publish => Message::read(frame, version).map(Self::Publish),
            Kind::Puback | Kind::Pubrec | Kind::Pubrel | Kind::Pubcomp => {
                Ack::read_whole(frame, version).map(|(ack, properties)| Self::Ack(ack, properties))
            }
            Kind::Subscribe => Subscribe::read(frame, version).map(Self::Subscribe),
            Kind::Suback => Suback::read(frame, version).map(Self::Suback),
            Kind::Unsubscribe => Unsubscribe::read(frame, version).map(Self::Unsubscribe),
            Kind::Unsuback => Suback::read(frame, version).map(Self::Unsuback),
            Kind::Pingreq => empty(Self::Pingreq),
            Kind::Pingresp => empty(Self::Pingresp),
            Kind::Disconnect => Notice::read(frame, version).map(Self::Disconnect),
            Kind::Auth => Notice::read(frame, version).map(Self::Auth),
        }
    }

    /// Appends the packet, without what `version` cannot express. An error leaves `out` as it was.
    pub fn write(&self, version: Version, out: &mut Vec<u8>) -> Result<(), Error> {
        let built = match self {
            Self::Connect(connect) => return connect.write(out),
            Self::Publish(message) => return message.write(version, out),
            Self::Ack(ack, properties) => return ack.write_whole(version, properties, out),
            Self::Subscribe(subscribe) => return subscribe.write(version, out),
            Self::Unsubscribe(unsubscribe) => return unsubscribe.write(version, out),
            Self::Pingreq => return Frame { first: Kind::Pingreq.first(), body: &[] }.write(out),
            Self::Pingresp => return Frame { first: Kind::Pingresp.first(), body: &[] }.write(out),
            Self::Connack(connack) => connack.build(version),
            Self::Suback(suback) => suback.build_suback(version),
            Self::Unsuback(unsuback) => unsuback.build_unsuback(version),
            Self::Disconnect(notice) => notice.build_disconnect(version),
            Self::Auth(notice) => notice.build_auth(version),
        };
        let invalid = |error| Error::protocol(format!("MQTT {} has no such packet: {error}", version.name()));
        out.extend(built.map_err(invalid)?);
        Ok(())
    }

    /// Keeps to the receiver's Maximum Packet Size, for which an answer gives up its reason string and user
    /// properties. False if nothing was written.
    pub fn write_within(&self, version: Version, bytes_max: usize, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        let mut fits = |packet: &Self| {
            let fits = packet.write(version, out).is_ok() && out.len() - start <= bytes_max;
            if !fits {
                out.truncate(start);
            }
            fits
        };
        fits(self) || fits(&self.clone().without_diagnostics())
    }

    fn without_diagnostics(mut self) -> Self {
        if let Self::Connack(Connack { properties, .. })
        | Self::Ack(_, properties)
        | Self::Suback(Suback { properties, .. })
        | Self::Unsuback(Suback { properties, .. })
        | Self::Disconnect(Notice { properties, .. })
        | Self::Auth(Notice { properties, .. }) = &mut self
        {
            properties.reason_string = None;
            properties.user.clear();
        }
        self
    }
}

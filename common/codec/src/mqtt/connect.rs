//! CONNECT (3.1).

use super::field::{Reader, put_binary};
use super::filter::WILDCARDS;
use super::frame::Frame;
use super::kind::{Kind, Qos, Version};
use super::properties::Properties;
use super::property::Place;
use super::publish::Message;
use super::reason::{Error, Reason};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connect {
    pub version: Version,
    /// The client is another broker and signals it as Mosquitto does before MQTT 5.
    pub is_bridge: bool,
    pub client_id: String,
    /// Clean Session before MQTT 5.
    pub clean_start: bool,
    /// Seconds; 0 turns it off.
    pub keep_alive: u16,
    pub user_name: Option<String>,
    pub password: Option<Vec<u8>>,
    pub will: Option<Message>,
    pub properties: Properties,
}

impl Connect {
    /// The version in which to answer, even if the rest of the packet is broken.
    pub fn version(frame: Frame<'_>) -> Result<Version, Error> {
        if frame.kind() != Kind::Connect {
            let name = frame.kind().name();
            return Err(Error::protocol(format!("the first packet must be CONNECT, not {name}")));
        }
        read_version(&mut Reader(frame.body)).map(|(version, _)| version)
    }

    pub fn read(frame: Frame<'_>) -> Result<Self, Error> {
        let mut reader = frame.open(Self::version(frame)?)?;
        let (version, is_bridge) = read_version(&mut reader)?;
        let flags = reader.u8("byte of connect flags")?;
        check_flags(flags, version)?;
        let keep_alive = reader.u16("keep alive")?;
        let properties = Properties::read(&mut reader, version, Place::Packet(Kind::Connect))?;
        let client_id = reader.text("client identifier")?.into();
        let will = (flags & WILL != 0).then(|| read_will(&mut reader, flags, version)).transpose()?;
        // In MQTT 3.1 the packet's length takes precedence over these two flags.
        let has =
            |flag, reader: Reader<'_>| flags & flag != 0 && !(version == Version::V31 && reader.is_empty());
        let user_name = if has(USER_NAME, reader) { Some(reader.text("user name")?.into()) } else { None };
        let password = if has(PASSWORD, reader) { Some(reader.binary("password")?.into()) } else { None };
        reader.end("CONNECT")?;
        let clean_start = flags & CLEAN_START != 0;
        Ok(Self {
            version,
            is_bridge,
            client_id,
            clean_start,
            keep_alive,
            user_name,
            password,
            will,
            properties,
        })
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        let flag = |set, flag| if set { flag } else { 0 };
        let will_flags = |will: &Message| WILL | (will.qos as u8) << 3 | flag(will.retain, WILL_RETAIN);
        let flags = flag(self.clean_start, CLEAN_START)
            | flag(self.user_name.is_some(), USER_NAME)
            | flag(self.password.is_some(), PASSWORD)
            | self.will.as_ref().map_or(0, will_flags);
        let body = &mut Vec::new();
        put_binary(if self.version == Version::V31 { b"MQIsdp" } else { b"MQTT" }, "protocol name", body)?;
        body.extend([self.version as u8 | flag(self.is_bridge, BRIDGE), flags]);
        body.extend(self.keep_alive.to_be_bytes());
        self.properties.write(self.version, body);
        put_binary(self.client_id.as_bytes(), "client identifier", body)?;
        if let Some(will) = &self.will {
            will.properties.write(self.version, body);
            put_binary(will.topic.as_bytes(), "will topic", body)?;
            put_binary(&will.payload, "will payload", body)?;
        }
        if let Some(name) = &self.user_name {
            put_binary(name.as_bytes(), "user name", body)?;
        }
        if let Some(password) = &self.password {
            put_binary(password, "password", body)?;
        }
        Frame { first: Kind::Connect.first(), body }.write(out)
    }
}

/// The version, and whether the client is a bridge.
fn read_version(reader: &mut Reader<'_>) -> Result<(Version, bool), Error> {
    match (reader.binary("protocol name")?, reader.u8("protocol level")?) {
        (b"MQIsdp", level @ (3 | 0x83)) => Ok((Version::V31, level & BRIDGE != 0)),
        (b"MQTT", level @ (4 | 0x84)) => Ok((Version::V311, level & BRIDGE != 0)),
        (b"MQTT", 5) => Ok((Version::V5, false)),
        (name, level) => {
            let name = name[..name.len().min(16)].escape_ascii();
            let words = format!("protocol \"{name}\" level {level} is unknown; use MQTT 3.1, 3.1.1 or 5");
            Err(Error::new(Reason::UNSUPPORTED_PROTOCOL_VERSION, words))
        }
    }
}

fn check_flags(flags: u8, version: Version) -> Result<(), Error> {
    // MQTT 3.1 ignores the flags that it does not use.
    let strict = version != Version::V31;
    if strict && flags & RESERVED != 0 {
        return Err(Error::malformed("the reserved connect flag (bit 0) must be 0"));
    }
    if strict && flags & WILL == 0 && flags & (WILL_QOS | WILL_RETAIN) != 0 {
        return Err(Error::malformed("Will QoS and Will Retain must be 0 without a will"));
    }
    if !version.is_v5() && flags & (USER_NAME | PASSWORD) == PASSWORD {
        return Err(Error::malformed("a password needs a user name before MQTT 5"));
    }
    Ok(())
}

fn read_will(reader: &mut Reader<'_>, flags: u8, version: Version) -> Result<Message, Error> {
    let Some(qos) = Qos::new((flags & WILL_QOS) >> 3) else {
        return Err(Error::malformed("the will has QoS 3; use 0, 1 or 2"));
    };
    let properties = Properties::read(reader, version, Place::Will)?;
    let (topic, payload) = (reader.text("will topic")?, reader.binary("will payload")?);
    if topic.is_empty() || topic.contains(WILDCARDS) {
        let words = "the will topic cannot be empty or contain + or #";
        return Err(Error::new(Reason::TOPIC_NAME_INVALID, words));
    }
    Ok(Message { retain: flags & WILL_RETAIN != 0, properties, ..Message::new(topic, payload, qos) })
}

/// A bit of the protocol level.
const BRIDGE: u8 = 0x80;

const RESERVED: u8 = 0x01;
const CLEAN_START: u8 = 0x02;
const WILL: u8 = 0x04;
const WILL_QOS: u8 = 0x18;
const WILL_RETAIN: u8 = 0x20;
const PASSWORD: u8 = 0x40;
const USER_NAME: u8 = 0x80;

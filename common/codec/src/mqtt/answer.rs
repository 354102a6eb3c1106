//! CONNACK, SUBACK, UNSUBACK, DISCONNECT and AUTH. The packet library builds them, and so refuses one that
//! the standard does not allow.

use super::frame::{Frame, PACKET_BYTES_MAX};
use super::kind::{Kind, Version};
use super::properties::Properties;
use super::property::Place;
use super::reason::{Error, Reason};
use super::subscribe::read_list;
use mqtt_protocol_core::mqtt::packet::{PropertiesParse, Property, v3_1_1, v5_0};
use mqtt_protocol_core::mqtt::result_code::{ConnectReturnCode, MqttError};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connack {
    /// Not available in MQTT 3.1.
    pub session_present: bool,
    pub reason: Reason,
    pub properties: Properties,
}

/// SUBACK or UNSUBACK.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Suback {
    pub id: u16,
    /// One for each filter. UNSUBACK has none before MQTT 5.
    pub reasons: Vec<Reason>,
    pub properties: Properties,
}

/// DISCONNECT or AUTH.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notice {
    pub reason: Reason,
    pub properties: Properties,
}

pub(super) type Built = Result<Vec<u8>, MqttError>;

impl Connack {
    pub(super) fn read(frame: Frame<'_>, version: Version) -> Result<Self, Error> {
        let mut reader = frame.open(version)?;
        let [flags, code] = reader.array("reason code")?;
        let reason = match RETURN_CODES.get(usize::from(code)) {
            _ if version.is_v5() => Reason(code).check(Kind::Connack)?,
            Some(reason) => *reason,
            None => return Err(Error::protocol(format!("CONNACK has the unknown return code {code}"))),
        };
        let session_present = match flags {
            _ if version == Version::V31 => false,
            0 => false,
            1 if !reason.is_error() => true,
            1 => return Err(Error::protocol("a CONNACK that refuses cannot have Session Present")),
            _ => return Err(Error::malformed("the reserved flags of CONNACK must be 0")),
        };
        let properties = Properties::read(&mut reader, version, Place::Packet(Kind::Connack))?;
        reader.end("CONNACK")?;
        Ok(Self { session_present, reason, properties })
    }

    pub(super) fn build(&self, version: Version) -> Built {
        let present = self.session_present && self.reason == Reason::SUCCESS && version != Version::V31;
        if version.is_v5() {
            let packet = v5_0::Connack::builder().session_present(present).reason_code(code(self.reason)?);
            return Ok(packet.props(list(&self.properties)?).build()?.to_continuous_buffer());
        }
        let nearest = match self.reason {
            Reason::BANNED | Reason::BAD_AUTHENTICATION_METHOD => Reason::NOT_AUTHORIZED,
            reason => reason,
        };
        let index = RETURN_CODES.iter().position(|reason| *reason == nearest);
        let code = index.and_then(|index| (index as u8).try_into().ok());
        let packet =
            v3_1_1::Connack::builder().return_code(code.unwrap_or(ConnectReturnCode::ServerUnavailable));
        Ok(packet.session_present(present).build()?.to_continuous_buffer())
    }
}

impl Suback {
    pub(super) fn read(frame: Frame<'_>, version: Version) -> Result<Self, Error> {
        if frame.kind() == Kind::Unsuback && !version.is_v5() {
            let mut reader = frame.open(version)?;
            let id = reader.packet_id()?;
            return reader.end("UNSUBACK").map(|()| Self { id, ..Self::default() });
        }
        let (id, properties, reasons) =
            read_list(frame, version, |reader| match reader.u8("reason code")? {
                0x81.. if !version.is_v5() => Err(Error::protocol("SUBACK refuses with 0x80 before MQTT 5")),
                code => Reason(code).check(frame.kind()),
            })?;
        Ok(Self { id, reasons, properties })
    }

    pub(super) fn build_suback(&self, version: Version) -> Built {
        if !version.is_v5() {
            let packet = v3_1_1::Suback::builder().packet_id(self.id).return_codes(self.codes()?);
            return Ok(packet.build()?.to_continuous_buffer());
        }
        let packet = v5_0::Suback::builder().packet_id(self.id).reason_codes(self.codes()?);
        Ok(packet.props(list(&self.properties)?).build()?.to_continuous_buffer())
    }

    pub(super) fn build_unsuback(&self, version: Version) -> Built {
        if !version.is_v5() {
            return Ok(v3_1_1::Unsuback::builder().packet_id(self.id).build()?.to_continuous_buffer());
        }
        let packet = v5_0::Unsuback::builder().packet_id(self.id).reason_codes(self.codes()?);
        Ok(packet.props(list(&self.properties)?).build()?.to_continuous_buffer())
    }

    fn codes<T: TryFrom<u8>>(&self) -> Result<Vec<T>, MqttError> {
        self.reasons.iter().copied().map(code).collect()
    }
}

impl Notice {
    pub fn new(reason: Reason, words: &str) -> Self {
        Self { reason, properties: Properties::words(words) }
    }

    pub(super) fn read(frame: Frame<'_>, version: Version) -> Result<Self, Error> {
        let is_auth = frame.kind() == Kind::Auth;
        if is_auth && !version.is_v5() {
            return Err(Error::malformed("AUTH needs MQTT 5"));
        }
        let (reason, properties) = Properties::read_with_reason(frame.open(version)?, version, frame.kind())?;
        if is_auth && reason != Reason::SUCCESS && properties.auth_method.is_none() {
            return Err(Error::protocol("AUTH needs an Authentication Method"));
        }
        Ok(Self { reason, properties })
    }

    pub(super) fn build_disconnect(&self, version: Version) -> Built {
        if !version.is_v5() {
            return Ok(v3_1_1::Disconnect::builder().build()?.to_continuous_buffer());
        }
        let packet = v5_0::Disconnect::builder().reason_code(code(self.reason)?);
        Ok(packet.props(list(&self.properties)?).build()?.to_continuous_buffer())
    }

    pub(super) fn build_auth(&self, version: Version) -> Built {
        if !version.is_v5() {
            return Err(MqttError::UnsupportedProtocolVersion);
        }
        let packet = v5_0::Auth::builder().reason_code(code(self.reason)?);
        Ok(packet.props(list(&self.properties)?).build()?.to_continuous_buffer())
    }
}

/// The library's code for one packet type; 0x80 if that type lacks `reason`.
fn code<T: TryFrom<u8>>(reason: Reason) -> Result<T, MqttError> {
    T::try_from(reason.0).or(T::try_from(Reason::UNSPECIFIED_ERROR.0)).or(Err(MqttError::ProtocolError))
}

fn list(properties: &Properties) -> Result<Vec<Property>, MqttError> {
    let mut encoded = Vec::new();
    properties.write(Version::V5, &mut encoded);
    // The library panics when it builds a packet that is too long for the fixed header.
    if encoded.len() > PACKET_BYTES_MAX / 2 {
        return Err(MqttError::PacketTooLarge);
    }
    Ok(Vec::parse(&encoded)?.0)
}

/// The meanings of CONNACK's return codes 0 to 5 before MQTT 5.
const RETURN_CODES: [Reason; 6] = [
    Reason::SUCCESS,
    Reason::UNSUPPORTED_PROTOCOL_VERSION,
    Reason::CLIENT_ID_NOT_VALID,
    Reason::SERVER_UNAVAILABLE,
    Reason::BAD_USER_NAME_OR_PASSWORD,
    Reason::NOT_AUTHORIZED,
];

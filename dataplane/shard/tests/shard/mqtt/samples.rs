//! Random valid packets.

use codec::mqtt::*;

pub struct Samples {
    pub rng: fastrand::Rng,
    pub version: Version,
}

impl Samples {
    pub fn new(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        Self { version: [Version::V31, Version::V311, Version::V5, Version::V5][rng.usize(..4)], rng }
    }

    pub fn packet(&mut self) -> Packet {
        let id = self.rng.u16(1..);
        match self.rng.u8(..14) {
            0 | 1 => Packet::Connect(Box::new(self.connect())),
            2 => Packet::Connack(self.connack()),
            3 => {
                let (kind, code) = self.one_of(&[
                    (Kind::Puback, 0x10),
                    (Kind::Pubrec, 0x97),
                    (Kind::Pubrel, 0x92),
                    (Kind::Pubcomp, 0x92),
                ]);
                Packet::Ack(Ack { kind, id, reason: self.reason(&[0, code]) }, self.diagnostics())
            }
            4 => {
                let subscription_ids = self.property(Self::identifier).into_iter().collect();
                let filters = self.several(|it| (it.text(), it.options()));
                Packet::Subscribe(Subscribe {
                    id,
                    filters,
                    properties: Properties { subscription_ids, ..self.user() },
                })
            }
            5 => {
                let reasons = self.several(|it| Reason(it.one_of(&[0, 1, 2, 0x80])));
                Packet::Suback(Suback { id, reasons, properties: self.diagnostics() })
            }
            6 => Packet::Unsubscribe(Unsubscribe {
                id,
                filters: self.several(Self::text),
                properties: self.user(),
            }),
            7 => {
                let mut reasons = self.several(|it| it.reason(&[0, 0x11, 0x8F]));
                reasons.retain(|_| self.version.is_v5());
                Packet::Unsuback(Suback { id, reasons, properties: self.diagnostics() })
            }
            8 => self.one_of(&[Packet::Pingreq, Packet::Pingresp]),
            9 => Packet::Disconnect(Notice {
                reason: self.reason(&[0, 4, 0x8E]),
                properties: self.diagnostics(),
            }),
            10 if self.version.is_v5() => {
                let (auth_method, auth_data) = (Some(self.text()), self.property(Self::bytes));
                let properties = Properties { auth_method, auth_data, ..self.diagnostics() };
                Packet::Auth(Notice { reason: self.reason(&[0, 0x18, 0x19]), properties })
            }
            _ => Packet::Publish(self.publish()),
        }
    }

    pub fn publish(&mut self) -> Message {
        let mut message = self.message();
        if message.qos != Qos::Zero {
            (message.id, message.dup) = (self.rng.u16(1..), self.rng.bool());
        }
        message.properties.topic_alias = self.property(|it| it.rng.u16(1..));
        message.properties.subscription_ids =
            self.property(|it| it.several(Self::identifier)).unwrap_or_default();
        message
    }

    fn message(&mut self) -> Message {
        let properties = Properties {
            utf8: self.flag(),
            message_expiry: self.seconds(),
            content_type: self.property(Self::text),
            response_topic: self.property(Self::text),
            correlation_data: self.property(Self::bytes),
            ..self.user()
        };
        let message = Message::new(self.text(), self.bytes(), self.one_of(&Qos::ALL));
        Message { retain: self.rng.bool(), properties, ..message }
    }

    fn connect(&mut self) -> Connect {
        let mut will = self.message();
        will.properties.will_delay = self.seconds();
        let credentials = self.rng.u8(..3);
        Connect {
            version: self.version,
            is_bridge: false,
            client_id: self.text(),
            clean_start: self.rng.bool(),
            keep_alive: self.rng.u16(..),
            user_name: (credentials > 0).then(|| self.text()),
            password: (credentials > 1).then(|| self.bytes()),
            will: self.rng.bool().then_some(will),
            properties: Properties {
                request_problem_information: self.flag(),
                request_response_information: self.flag(),
                ..self.limits()
            },
        }
    }

    fn connack(&mut self) -> Connack {
        let reason = Reason(self.one_of(&[0, 0, 0x84, 0x85, 0x86, 0x87, 0x88]));
        let properties = Properties {
            assigned_client_id: self.property(Self::text),
            server_keep_alive: self.property(|it| it.rng.u16(..)),
            response_information: self.property(Self::text),
            server_reference: self.property(Self::text),
            maximum_qos: self.flag().map(u8::from),
            retain_available: self.flag(),
            wildcards_available: self.flag(),
            subscription_ids_available: self.flag(),
            shared_available: self.flag(),
            ..self.limits()
        };
        let session_present = !reason.is_error() && self.version != Version::V31 && self.rng.bool();
        Connack { session_present, reason, properties }
    }

    fn limits(&mut self) -> Properties {
        Properties {
            session_expiry: self.seconds(),
            receive_maximum: self.property(|it| it.rng.u16(1..)),
            topic_alias_maximum: self.property(|it| it.rng.u16(..)),
            maximum_packet_size: self.property(|it| it.rng.u32(1..)),
            ..self.user()
        }
    }

    fn diagnostics(&mut self) -> Properties {
        Properties { reason_string: self.property(Self::text), ..self.user() }
    }

    fn user(&mut self) -> Properties {
        let user = self.property(|it| it.several(|it| (it.text(), it.text()))).unwrap_or_default();
        Properties { user, ..Properties::default() }
    }

    fn options(&mut self) -> Options {
        let options = self.property(|it| Options::from_byte(it.rng.u8(..0x30))).flatten();
        options.unwrap_or(self.one_of(&Qos::ALL).into())
    }

    fn reason(&mut self, codes: &[u8]) -> Reason {
        Reason(self.property(|it| it.one_of(codes)).unwrap_or(0))
    }

    fn identifier(&mut self) -> u32 {
        self.one_of(&[1, 127, 128, 16_383, 16_384, 2_097_151, 2_097_152, 268_435_455])
    }

    fn flag(&mut self) -> Option<bool> {
        self.property(|it| it.rng.bool())
    }

    fn seconds(&mut self) -> Option<u32> {
        self.property(|it| it.rng.u32(..))
    }

    fn text(&mut self) -> String {
        self.several(|it| it.one_of(&["a", "/", "é", "\u{FEFF}", "🚂", " ", "level"])).concat()
    }

    fn bytes(&mut self) -> Vec<u8> {
        vec![self.rng.u8(..); self.one_of(&[0, 0, 0, 0, 100, 110, 16_365]) + self.rng.usize(..16)]
    }

    fn property<T>(&mut self, make: impl Fn(&mut Self) -> T) -> Option<T> {
        (self.version.is_v5() && self.rng.bool()).then(|| make(self))
    }

    fn several<T>(&mut self, make: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..self.rng.u8(1..4)).map(|_| make(self)).collect()
    }

    pub fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())].clone()
    }
}

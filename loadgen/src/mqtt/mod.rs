//! The session of an MQTT client, from CONNECT to DISCONNECT. It does no IO.
//!
//! Messages carry the bare payload. A refused publication ends the run.

pub mod options;
pub mod publisher;
mod stream;

use crate::client::{ClientError, Result, Step};
use codec::mqtt::{
    Ack, Connect, Frame, Kind, Notice, Packet, Properties, Publish, Qos, Reason, Subscribe, Version,
};
use codec::transport::Framing;
use publisher::Publisher;
use stream::{Input, Output};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MqttPlan {
    pub version: Version,
    pub qos: Qos,
    pub is_persistent: bool,
    pub client_id: String,
    pub user_name: Option<String>,
    pub filters: Vec<String>,
    /// The topics to publish to, in turn.
    pub topics: Vec<String>,
    pub payload_bytes: usize,
    /// Host and path of a WebSocket upgrade.
    pub upgrade: (String, String),
}

#[derive(Debug)]
pub struct MqttSession {
    input: Input,
    state: State,
}

#[derive(Debug)]
struct State {
    plan: MqttPlan,
    output: Output,
    receive_max: u16,
    is_leaving: bool,
}

impl MqttSession {
    /// Starts a session on an open transport and appends CONNECT to `out`.
    pub fn open(plan: MqttPlan, framing: Framing, out: &mut Vec<u8>) -> Self {
        let connect = Connect {
            version: plan.version,
            client_id: plan.client_id.clone(),
            clean_start: true,
            // Some brokers refuse a client without one.
            keep_alive: u16::MAX,
            user_name: plan.user_name.clone(),
            properties: expiry(plan.is_persistent.then_some(SESSION_EXPIRY_S)),
            ..Connect::default()
        };
        let mut state =
            State { plan, output: Output::new(framing), receive_max: u16::MAX, is_leaving: false };
        state.send(&Packet::Connect(connect.into()), out);
        Self { input: Input::new(framing), state }
    }

    /// The publishing side of a session that is ready.
    pub fn publisher(&self, framing: Framing) -> Publisher {
        Publisher::new(&self.state.plan, framing, self.state.receive_max)
    }

    /// Handles the next packet and advances `chunk` past it.
    #[inline]
    pub fn step<'b, 'c: 'b>(&'b mut self, chunk: &mut &'c mut [u8], out: &mut Vec<u8>) -> Result<Step<'b>> {
        if self.state.is_leaving {
            return Ok(Step::NeedsInput);
        }
        match self.input.next(chunk, out)? {
            Some(frame) => self.state.handle(frame, out),
            None => Ok(Step::NeedsInput),
        }
    }

    /// Sends DISCONNECT, which ends a persistent session too. The broker then closes the connection.
    pub fn leave(&mut self, out: &mut Vec<u8>) {
        let properties = expiry(self.state.plan.is_persistent.then_some(0));
        self.state.send(&Packet::Disconnect(Notice { reason: Reason::SUCCESS, properties }), out);
        self.state.is_leaving = true;
    }
}

impl State {
    #[inline]
    fn handle<'b>(&mut self, frame: Frame<'b>, out: &mut Vec<u8>) -> Result<Step<'b>> {
        let version = self.plan.version;
        let mut answer = |kind, id| self.output.packet(out, |out| Ack::new(kind, id).write(version, out));
        match frame.kind() {
            Kind::Publish => {
                let publish = Publish::read(frame, version)?;
                match publish.qos {
                    Qos::Zero => {}
                    Qos::One => answer(Kind::Puback, publish.id),
                    Qos::Two => answer(Kind::Pubrec, publish.id),
                }
                Ok(Step::Message(publish.payload))
            }
            Kind::Puback | Kind::Pubrec | Kind::Pubrel | Kind::Pubcomp => {
                let ack = Ack::read(frame, version)?;
                match ack.kind {
                    _ if ack.reason.is_error() => return self.handle_rare(frame, out),
                    Kind::Pubrec => answer(Kind::Pubrel, ack.id),
                    Kind::Pubrel => answer(Kind::Pubcomp, ack.id),
                    _ => return Ok(Step::Acknowledged),
                }
                Ok(Step::Progress)
            }
            _ => self.handle_rare(frame, out),
        }
    }

    #[cold]
    fn handle_rare(&mut self, frame: Frame<'_>, out: &mut Vec<u8>) -> Result<Step<'static>> {
        let granted = Reason::granted(self.plan.qos);
        let (reason, properties) = match Packet::read(frame, self.plan.version)? {
            Packet::Connack(connack) if !connack.reason.is_error() => {
                self.receive_max = connack.properties.receive_maximum.unwrap_or(u16::MAX);
                return Ok(self.subscribe(out));
            }
            Packet::Suback(suback) => match suback.reasons.iter().find(|reason| **reason != granted) {
                Some(reason) => (*reason, suback.properties),
                None => return Ok(self.subscribe(out)),
            },
            Packet::Connack(connack) => (connack.reason, connack.properties),
            Packet::Ack(ack, properties) => (ack.reason, properties),
            Packet::Disconnect(notice) => (notice.reason, notice.properties),
            _ => return Err(ClientError::Peer(frame.kind().name().into())),
        };
        let words = properties.reason_string.map(|words| format!(": {}", words.escape_debug()));
        Err(ClientError::Peer(format!("{} with {reason}{}", frame.kind().name(), words.unwrap_or_default())))
    }

    /// Asks for the next filters. The session is ready when none are left.
    fn subscribe(&mut self, out: &mut Vec<u8>) -> Step<'static> {
        let MqttPlan { filters, qos, .. } = &mut self.plan;
        if filters.is_empty() {
            return Step::Ready;
        }
        let next = filters.drain(filters.len().saturating_sub(PACKET_FILTERS_MAX)..);
        let filters = next.map(|filter| (filter, (*qos).into())).collect();
        self.send(&Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() }), out);
        Step::Progress
    }

    fn send(&mut self, packet: &Packet, out: &mut Vec<u8>) {
        self.output
            .packet(out, |out| packet.write(self.plan.version, out).expect("the options were checked"));
    }
}

impl From<codec::mqtt::Error> for ClientError {
    fn from(error: codec::mqtt::Error) -> Self {
        Self::Peer(format!("a bad packet: {}", error.words))
    }
}

fn expiry(session_expiry: Option<u32>) -> Properties {
    Properties { session_expiry, ..Properties::default() }
}

/// The sessions of a run that was killed stay this long.
const SESSION_EXPIRY_S: u32 = 60;
const PACKET_FILTERS_MAX: usize = 50;

#[cfg(test)]
mod tests {
    use super::*;

    fn plan() -> MqttPlan {
        MqttPlan {
            version: Version::V311,
            qos: Qos::One,
            is_persistent: false,
            client_id: "c".into(),
            user_name: None,
            filters: vec!["t".into()],
            topics: vec!["a".into(), "b".into()],
            payload_bytes: 1,
            upgrade: Default::default(),
        }
    }

    /// The payloads that arrive, and the bytes that the session sends.
    fn run(framing: Framing, pieces: Vec<Vec<u8>>) -> Result<(Vec<u8>, Vec<u8>)> {
        let (mut payloads, mut out) = (Vec::new(), Vec::new());
        let mut session = MqttSession::open(plan(), framing, &mut out);
        for mut piece in pieces {
            let mut piece = &mut piece[..];
            loop {
                match session.step(&mut piece, &mut out)? {
                    Step::NeedsInput => break,
                    Step::Message(payload) => payloads.extend_from_slice(payload),
                    _ => {}
                }
            }
        }
        Ok((payloads, out))
    }

    #[test]
    fn packets_may_be_cut_anywhere() {
        let input = b"\x20\x02\0\0\x90\x03\0\x01\x01\x30\x05\0\x01tab\x32\x07\0\x01t\0\x09cd";
        for piece_bytes in 1..=input.len() {
            let pieces = || input.chunks(piece_bytes);
            let (payloads, out) = run(Framing::RawSocket, pieces().map(Vec::from).collect()).unwrap();
            assert_eq!(payloads, b"abcd");
            assert!(out.ends_with(b"\x40\x02\0\x09"));
            let frames = pieces().map(|piece| [&[0x82, piece.len() as u8], piece].concat());
            assert_eq!(run(Framing::WebSocket, frames.collect()).unwrap().0, b"abcd");
        }
    }

    #[test]
    fn a_refusal_or_a_lower_qos_ends_the_run() {
        for (input, packet) in
            [(&b"\x20\x02\0\x05"[..], "CONNACK"), (b"\x20\x02\0\0\x90\x03\0\x01\0", "SUBACK")]
        {
            let error = run(Framing::RawSocket, vec![input.into()]).unwrap_err().to_string();
            assert!(error.starts_with(&format!("the broker sent {packet} with")), "{error}");
        }
    }

    #[test]
    fn publications_beyond_the_receive_maximum_wait() {
        let (mut publisher, mut out) = (Publisher::new(&plan(), Framing::RawSocket, 1), Vec::new());
        publisher.write(b"x", &mut out);
        publisher.write(b"y", &mut out);
        assert_eq!(std::mem::take(&mut out), b"\x32\x06\0\x01a\0\x01x");
        publisher.acknowledged(&mut out);
        assert_eq!(out, b"\x32\x06\0\x01b\0\x02y");
        assert!(!publisher.has_room());
    }
}

//! Enough of NATS and Redis to put the same loads on other brokers. It does no IO.
//!
//! A connection has one subscription at most, and publishes without acknowledgements. Messages carry the bare
//! payload.

use crate::client::{ClientError, Result, Step, take};
use crate::topics::Rotation;
use std::ops::Range;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    Nats,
    Redis,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerPlan {
    pub protocol: Protocol,
    pub subscribe: Option<String>,
    pub publish: Option<Envelope>,
}

/// The bytes around each payload that a connection publishes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Envelope {
    head: Vec<u8>,
    payload_bytes: usize,
    rotation: Option<Rotation>,
}

impl Envelope {
    pub fn new(protocol: Protocol, topic: &str, payload_bytes: usize) -> Self {
        let head = match protocol {
            Protocol::Nats => format!("PUB {topic} {payload_bytes}\r\n").into(),
            Protocol::Redis => {
                format!("*3\r\n$7\r\nPUBLISH\r\n${}\r\n{topic}\r\n${payload_bytes}\r\n", topic.len()).into()
            }
        };
        Self { head, payload_bytes, rotation: None }
    }

    /// For NATS: publishes to the `count` topics of a publisher in turn, of which `first` is one.
    pub fn in_turn(first: &str, count: u32, payload_bytes: usize) -> Self {
        let rotation = Rotation::new(count, format!(" {payload_bytes}\r\n").len());
        Self { rotation: Some(rotation), ..Self::new(Protocol::Nats, first, payload_bytes) }
    }

    /// Publishes the payload of a workload's WAMP message. In MessagePack that is the end of the message.
    #[inline]
    pub fn write(&mut self, message: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(&self.head);
        if let Some(rotation) = &mut self.rotation {
            rotation.write(out);
        }
        out.extend_from_slice(&message[message.len() - self.payload_bytes..]);
        out.extend_from_slice(b"\r\n");
    }
}

#[derive(Debug)]
pub struct PeerSession {
    protocol: Protocol,
    /// Acknowledgements still due before the session is ready.
    pending: usize,
    /// A packet that arrived in pieces.
    held: Vec<u8>,
    held_is_done: bool,
}

impl PeerSession {
    /// Starts a session and appends its first bytes to `out`.
    pub fn open(plan: &PeerPlan, out: &mut Vec<u8>) -> Self {
        out.extend_from_slice(match plan.protocol {
            Protocol::Nats => b"CONNECT {\"verbose\":false}\r\nPING\r\n",
            Protocol::Redis => b"PING\r\n",
        });
        if let Some(topic) = &plan.subscribe {
            out.append(&mut match plan.protocol {
                Protocol::Nats => format!("SUB {topic} 1\r\nPING\r\n").into(),
                Protocol::Redis => format!("*2\r\n$9\r\nSUBSCRIBE\r\n${}\r\n{topic}\r\n", topic.len()).into(),
            });
        }
        let pending = 1 + usize::from(plan.subscribe.is_some());
        Self { protocol: plan.protocol, pending, held: Vec::new(), held_is_done: false }
    }

    /// Handles the next packet and advances `chunk` past it.
    pub fn step<'b, 'c: 'b>(&'b mut self, chunk: &mut &'c mut [u8], out: &mut Vec<u8>) -> Result<Step<'b>> {
        if std::mem::take(&mut self.held_is_done) {
            self.held.clear();
        }
        let (packet, bytes): (_, &[u8]) = loop {
            if chunk.is_empty() && self.held.is_empty() {
                return Ok(Step::NeedsInput);
            }
            let mut reader = Reader { bytes: if self.held.is_empty() { chunk } else { &self.held }, at: 0 };
            let read = match self.protocol {
                Protocol::Nats => reader.nats(),
                Protocol::Redis => reader.redis(),
            };
            let length = reader.at;
            match read {
                Ok(packet) if self.held.is_empty() => break (packet, take(chunk, length)),
                Ok(packet) => {
                    self.held_is_done = true;
                    break (packet, &self.held);
                }
                Err(Stop::Needs(_)) if chunk.is_empty() => return Ok(Step::NeedsInput),
                Err(Stop::Needs(total)) => self.held.extend_from_slice(take(chunk, total - self.held.len())),
                Err(Stop::Unexpected) => {
                    let start = &reader.bytes[..reader.bytes.len().min(QUOTED_BYTES_MAX)];
                    return Err(ClientError::Peer(start.escape_ascii().to_string()));
                }
            }
        };
        Ok(match packet {
            Packet::Payload(range) => Step::Message(&bytes[range]),
            Packet::Acknowledgement if self.pending > 0 => {
                self.pending -= 1;
                if self.pending == 0 { Step::Ready } else { Step::Progress }
            }
            Packet::Ping => {
                out.extend_from_slice(b"PONG\r\n");
                Step::Progress
            }
            Packet::Acknowledgement | Packet::Ignored => Step::Progress,
        })
    }
}

enum Packet {
    Payload(Range<usize>),
    Acknowledgement,
    Ping,
    Ignored,
}

enum Stop {
    /// The packet has at least this many bytes.
    Needs(usize),
    Unexpected,
}

/// Reads one packet from the start of `bytes`.
struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn nats(&mut self) -> Result<Packet, Stop> {
        match self.line()? {
            [b'M', b'S', b'G', rest @ ..] => self
                .counted(rest.rsplit(|byte| *byte == b' ').next().unwrap_or_default())
                .map(Packet::Payload),
            b"PONG" => Ok(Packet::Acknowledgement),
            b"PING" => Ok(Packet::Ping),
            line if line.starts_with(b"INFO") => Ok(Packet::Ignored),
            _ => Err(Stop::Unexpected),
        }
    }

    fn redis(&mut self) -> Result<Packet, Stop> {
        match self.line()? {
            [b':', ..] => Ok(Packet::Ignored),
            b"+PONG" => Ok(Packet::Acknowledgement),
            b"*3" => {
                let (kind, _topic) = (self.bulk_string()?, self.bulk_string()?);
                match &self.bytes[kind] {
                    b"message" => self.bulk_string().map(Packet::Payload),
                    _ => self.line().map(|_| Packet::Acknowledgement),
                }
            }
            _ => Err(Stop::Unexpected),
        }
    }

    fn bulk_string(&mut self) -> Result<Range<usize>, Stop> {
        let digits = self.line()?.strip_prefix(b"$").ok_or(Stop::Unexpected)?;
        self.counted(digits)
    }

    /// As many bytes as `digits` says, followed by a line end.
    fn counted(&mut self, digits: &[u8]) -> Result<Range<usize>, Stop> {
        let count = str::from_utf8(digits).ok().and_then(|digits| digits.parse::<u32>().ok());
        let range = self.skip(count.ok_or(Stop::Unexpected)? as usize + 2)?;
        Ok(range.start..range.end - 2)
    }

    fn line(&mut self) -> Result<&'a [u8], Stop> {
        let rest = &self.bytes[self.at..];
        let end = rest.iter().position(|byte| *byte == b'\n').ok_or(Stop::Needs(self.bytes.len() + 1))?;
        self.at += end + 1;
        Ok(rest[..end].trim_ascii_end())
    }

    fn skip(&mut self, count: usize) -> Result<Range<usize>, Stop> {
        self.at += count;
        if self.at <= self.bytes.len() { Ok(self.at - count..self.at) } else { Err(Stop::Needs(self.at)) }
    }
}

const QUOTED_BYTES_MAX: usize = 80;

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(protocol: Protocol, input: &[u8], piece_bytes: usize) -> Result<Vec<String>> {
        let (mut out, mut steps) = (Vec::new(), Vec::new());
        let plan = PeerPlan { protocol, subscribe: Some("t".into()), publish: None };
        let mut session = PeerSession::open(&plan, &mut out);
        for mut piece in input.to_vec().chunks_mut(piece_bytes) {
            loop {
                match session.step(&mut piece, &mut out)? {
                    Step::NeedsInput => break,
                    Step::Message(payload) => steps.push(String::from_utf8_lossy(payload).into()),
                    Step::Ready => steps.push("ready".into()),
                    Step::Progress | Step::Acknowledged | Step::Gone => {}
                }
            }
        }
        Ok(steps)
    }

    #[test]
    fn packets_may_be_cut_anywhere() {
        let cases: [(_, &[u8], &[u8]); 2] = [
            (Protocol::Nats, b"INFO {}\r\nPONG\r\nPONG\r\nPING\r\n", b"MSG t 1 3\r\na\nb\r\n"),
            (
                Protocol::Redis,
                b"+PONG\r\n*3\r\n$9\r\nsubscribe\r\n$1\r\nt\r\n:1\r\n",
                b"*3\r\n$7\r\nmessage\r\n$1\r\nt\r\n$3\r\na\nb\r\n",
            ),
        ];
        for (protocol, opening, message) in cases {
            let input = [opening, message, message].concat();
            for piece_bytes in 1..=input.len() {
                assert_eq!(steps(protocol, &input, piece_bytes).unwrap(), ["ready", "a\nb", "a\nb"]);
            }
        }
    }

    #[test]
    fn an_envelope_uses_its_topics_in_turn() {
        let (mut envelope, mut out) = (Envelope::in_turn("t.0", 2, 1), Vec::new());
        (0..3).for_each(|_| envelope.write(b"x", &mut out));
        assert_eq!(out, b"PUB t.0 1\r\nx\r\nPUB t.1 1\r\nx\r\nPUB t.0 1\r\nx\r\n");
    }

    #[test]
    fn refusals_are_quoted() {
        for (protocol, input) in [(Protocol::Nats, "-ERR no\r\n"), (Protocol::Redis, "-NOAUTH\r\n")] {
            let quoted = input.as_bytes().escape_ascii().to_string();
            assert_eq!(steps(protocol, input.as_bytes(), 64), Err(ClientError::Peer(quoted)));
        }
    }
}

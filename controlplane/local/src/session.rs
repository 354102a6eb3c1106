//! A WAMP session of the bridge or of the test client: RawSocket on the data plane's private socket.

use crate::bridge_socket::SocketPath;
use bytes::BytesMut;
use codec::transport::rawsocket::{self, Handshake, PREFIX_BYTES};
use codec::wamp::message::code;
use codec::wamp::{OwnedValue, Serializer};
use model::config::Outbound;
use std::io;
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

pub struct Session {
    stream: UnixStream,
    serializer: Serializer,
    input: BytesMut,
    output: BytesMut,
    /// The longest message that the router accepts.
    message_bytes_max: usize,
    last_request: u64,
}

/// The elements of a received message.
pub struct Received(Vec<OwnedValue>);

pub const EMPTY: OwnedValue = OwnedValue::Dict(Vec::new());

impl Session {
    pub async fn join(data_dir: &Path, realm: &str, serializer: Serializer) -> io::Result<Self> {
        let mut stream = UnixStream::connect(&SocketPath::new(data_dir, Outbound::SOCKET)?).await?;
        let mut octets = rawsocket::write(Handshake { serializer, message_bytes_max: 1 << 24 });
        stream.write_all(&octets).await?;
        stream.read_exact(&mut octets).await?;
        let answer = rawsocket::parse_answer(octets).map_err(|code| {
            io::Error::other(format!("the router refuses the connection with code {code}"))
        })?;
        let message_bytes_max = answer.message_bytes_max.min(LENGTH_MASK as usize);
        let (input, output) = Default::default();
        let mut session = Self { stream, serializer, input, output, message_bytes_max, last_request: 0 };
        let role = |features: &[&str]| {
            OwnedValue::dict([("features", OwnedValue::dict(features.iter().map(|name| (*name, true))))])
        };
        let roles = OwnedValue::dict([
            ("callee", role(&["call_canceling", "shared_registration", "registration_revocation"])),
            ("caller", role(&[])),
            ("publisher", role(&[])),
            ("subscriber", role(&["pattern_based_subscription", "subscription_revocation"])),
        ]);
        session.send([code::HELLO.into(), realm.into(), OwnedValue::dict([("roles", roles)])]);
        session.receive().await?;
        Ok(session)
    }

    /// Queues a message, which [`Session::receive`] sends. Returns false if it is too long.
    pub fn send(&mut self, message: impl IntoIterator<Item = OwnedValue>) -> bool {
        self.send_encoded(&OwnedValue::list(message).to_bytes(self.serializer))
    }

    /// As [`Session::send`], for a message in the session's serializer.
    pub fn send_encoded(&mut self, bytes: &[u8]) -> bool {
        let fits = bytes.len() <= self.message_bytes_max;
        if fits {
            self.queue(MESSAGE, bytes);
        }
        fits
    }

    /// Queues REGISTER or SUBSCRIBE with one option, and returns its request id.
    pub fn request(&mut self, code: u64, option: (&str, &str), uri: &str) -> u64 {
        self.last_request += 1;
        self.send([code.into(), self.last_request.into(), OwnedValue::dict([option]), uri.into()]);
        self.last_request
    }

    fn queue(&mut self, kind: u32, bytes: &[u8]) {
        self.output.extend_from_slice(&(kind << 24 | bytes.len() as u32).to_be_bytes());
        self.output.extend_from_slice(bytes);
    }

    /// Sends queued bytes and waits for a message. The end of the session is an error. Cancel safe.
    pub async fn receive(&mut self) -> io::Result<Received> {
        loop {
            if let Some(mut message) = self.take_message() {
                if matches!(message.number(0), code::ABORT | code::GOODBYE) {
                    return Err(io::Error::other(message.text(2)));
                }
                return Ok(message);
            }
            self.input.reserve(READ_BYTES);
            // Further calls must wait until the router has read earlier answers.
            let is_congested = self.output.len() > OUTPUT_BYTES_MAX;
            let (mut reader, mut writer) = self.stream.split();
            let moved = tokio::select! {
                read = reader.read_buf(&mut self.input), if !is_congested => read?,
                written = writer.write_buf(&mut self.output), if !self.output.is_empty() => written?,
            };
            if moved == 0 {
                return Err(io::Error::other("the router has closed the connection"));
            }
        }
    }

    fn take_message(&mut self) -> Option<Received> {
        loop {
            let prefix = u32::from_be_bytes(*self.input.first_chunk()?);
            // Bit 27 is the 25th bit of the length.
            let end = PREFIX_BYTES + (prefix & LENGTH_MASK | (prefix >> 27 & 1) << 24) as usize;
            let frame = (self.input.len() >= end).then(|| self.input.split_to(end))?;
            match prefix >> 24 & 7 {
                PING => self.queue(PONG, &frame[PREFIX_BYTES..]),
                MESSAGE => return Some(Received::decode(self.serializer, &frame[PREFIX_BYTES..])),
                _ => {}
            }
        }
    }
}

impl Received {
    /// Stands for the arguments of a message whose payload has no JSON form.
    const UNREADABLE: OwnedValue = OwnedValue::Bool(false);

    fn decode(serializer: Serializer, bytes: &[u8]) -> Self {
        use codec::wamp::Message::{Event, Invocation};
        if let Ok(OwnedValue::List(elements)) = OwnedValue::decode(serializer, bytes) {
            return Self(elements);
        }
        let head = match codec::wamp::decode(serializer, bytes) {
            Ok(Invocation { request, registration, .. }) => [code::INVOCATION, request, registration],
            Ok(Event { subscription, publication, .. }) => [code::EVENT, subscription, publication],
            _ => return Self(Vec::new()),
        };
        Self(head.into_iter().map(OwnedValue::from).chain([EMPTY, Self::UNREADABLE]).collect())
    }

    pub fn number(&self, index: usize) -> u64 {
        self.0.get(index).and_then(OwnedValue::as_u64).unwrap_or_default()
    }

    pub fn text(&mut self, index: usize) -> String {
        if let Some(OwnedValue::Str(text)) = self.take(index) { text } else { String::new() }
    }

    pub fn take(&mut self, index: usize) -> Option<OwnedValue> {
        self.0.get_mut(index).map(|element| std::mem::replace(element, OwnedValue::Null))
    }

    /// The arguments and keywords of EVENT or INVOCATION; `None` if they have no JSON form.
    pub fn payload(&mut self) -> Option<(OwnedValue, OwnedValue)> {
        let args = self.take(4).unwrap_or(OwnedValue::List(Vec::new()));
        (args != Self::UNREADABLE).then(|| (args, self.take(5).unwrap_or(EMPTY)))
    }
}

const MESSAGE: u32 = 0;
const PING: u32 = 1;
const PONG: u32 = 2;
const LENGTH_MASK: u32 = (1 << 24) - 1;
const READ_BYTES: usize = 16 << 10;
const OUTPUT_BYTES_MAX: usize = 16 << 20;

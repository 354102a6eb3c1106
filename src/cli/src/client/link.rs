//! A connection that carries whole WAMP messages or MQTT packets, and notices a peer that has vanished.

use super::failure::{Failure, Result, Status};
use crate::address::{Address, Protocol, authority};
use base::limits::MESSAGE_BYTES_MAX;
use codec::mqtt::{Header, Packet, Version};
use codec::transport::{Frame, FrameKind, Framer, Framing, Role, rawsocket, upgrade, write_client_frame};
use codec::wamp::Serializer;
use http_client::Tls;
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::VecDeque;
use std::fmt::Display;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::{Instant, sleep_until};

pub struct Link {
    reader: ReadHalf<Box<dyn Stream>>,
    writer: WriteHalf<Box<dyn Stream>>,
    /// `None`: MQTT, whose packets need no frames.
    frames: Option<(Framing, Framer)>,
    input: Vec<u8>,
    received: VecDeque<Vec<u8>>,
    output: Vec<u8>,
    /// TLS may hold back bytes that it has taken.
    is_flushed: bool,
    next_ping: Instant,
    /// Pings since the peer was last heard.
    pings: u32,
    ping_interval: Duration,
    /// The longest message that the peer takes, as far as it says.
    pub message_bytes_max: usize,
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

impl Link {
    pub async fn open(address: &Address, tls: Option<&Tls>) -> io::Result<Self> {
        let (mut stream, mut input) = (connect(address, tls).await?, Vec::new());
        let mut message_bytes_max = MESSAGE_BYTES_MAX;
        let framing = match address.protocol {
            Protocol::WebSocket => {
                input = open_websocket(&mut stream, address).await?;
                Some(Framing::WebSocket)
            }
            Protocol::RawSocket => {
                message_bytes_max = open_rawsocket(&mut stream).await?;
                Some(Framing::RawSocket)
            }
            Protocol::Mqtt | Protocol::Admin => None,
        };
        let (reader, writer) = tokio::io::split(stream);
        Ok(Self {
            reader,
            writer,
            frames: framing.map(|it| (it, Framer::new(it, Role::Client, SERIALIZER, MESSAGE_BYTES_MAX))),
            input,
            received: VecDeque::new(),
            output: Vec::new(),
            is_flushed: true,
            next_ping: Instant::now() + PING_INTERVAL,
            pings: 0,
            ping_interval: PING_INTERVAL,
            message_bytes_max,
        })
    }

    /// Queues a message, which [`Link::step`] sends.
    pub fn send(&mut self, message: &[u8]) -> Result {
        let (bytes, bytes_max) = (message.len(), self.message_bytes_max);
        if bytes > bytes_max {
            let text =
                format!("the message has {bytes} bytes, and the listener's message_max is {bytes_max}");
            return Err(Status::Refused.because(text));
        }
        match &self.frames {
            Some((framing, _)) => write_frame(*framing, FrameKind::Message, message, &mut self.output),
            None => self.output.extend_from_slice(message),
        }
        Ok(())
    }

    /// Whether to wait with further messages.
    pub fn is_congested(&self) -> bool {
        self.output.len() > CONGESTED_BYTES
    }

    pub fn has_sent_all(&self) -> bool {
        self.output.is_empty() && self.is_flushed
    }

    /// Sends or receives some bytes, and returns a message if there is one. Cancel safe.
    pub async fn step(&mut self) -> Result<Option<Vec<u8>>> {
        if self.received.is_empty() {
            self.transfer().await?;
        }
        Ok(self.received.pop_front())
    }

    /// Says goodbye to the transport and waits for the peer to close, so that it reads all that was sent.
    pub async fn close(&mut self) {
        if let Some((Framing::WebSocket, _)) = self.frames {
            write_frame(Framing::WebSocket, FrameKind::Close, &CLOSE_NORMAL.to_be_bytes(), &mut self.output);
        }
        let _ = self.writer.write_all(&self.output).await;
        let _ = self.writer.shutdown().await;
        let _ = tokio::io::copy(&mut self.reader, &mut tokio::io::sink()).await;
    }

    async fn transfer(&mut self) -> Result {
        let (is_writing, is_reading) = (!self.has_sent_all(), self.output.len() <= OUTPUT_BYTES_MAX);
        self.input.reserve(READ_BYTES);
        let (writer, output) = (&mut self.writer, &self.output);
        let write = async {
            if output.is_empty() { writer.flush().await.map(|()| 0) } else { writer.write(output).await }
        };
        // Reading comes first: a peer that closes says why before a write fails.
        tokio::select! {
            biased;
            read = self.reader.read_buf(&mut self.input), if is_reading => {
                if read.map_err(lost)? == 0 {
                    return Err(lost("the node has closed it"));
                }
                self.pings = 0;
                self.split()?;
            }
            written = write, if is_writing => {
                let written = written.map_err(lost)?;
                self.is_flushed = written == 0;
                self.output.drain(..written);
            }
            () = sleep_until(self.next_ping) => {}
        }
        self.ping()
    }

    fn ping(&mut self) -> Result {
        let now = Instant::now();
        if now < self.next_ping {
            return Ok(());
        }
        if self.pings == PINGS_MAX {
            return Err(lost("the node does not answer"));
        }
        (self.pings, self.next_ping) = (self.pings + 1, now + self.ping_interval);
        match &self.frames {
            Some((framing, _)) => write_frame(*framing, FrameKind::Ping, b"?", &mut self.output),
            None => Packet::Pingreq.write(Version::V5, &mut self.output).map_err(Failure::local)?,
        }
        Ok(())
    }

    /// Pings at least this often from now on.
    pub fn ping_within(&mut self, interval: Duration) {
        self.ping_interval = self.ping_interval.min(interval);
        self.next_ping = Instant::now() + self.ping_interval;
    }

    /// Moves the whole messages of `input` to `received`.
    fn split(&mut self) -> Result {
        let Some((framing, framer)) = &mut self.frames else {
            let mut rest = &self.input[..];
            while let Some(header) = Header::read(rest, PACKET_BYTES_MAX).map_err(lost)?
                && let Some((packet, later)) = rest.split_at_checked(header.packet_bytes)
            {
                self.received.push_back(packet.to_vec());
                rest = later;
            }
            let used = self.input.len() - rest.len();
            self.input.drain(..used);
            return Ok(());
        };
        let mut chunk = &mut self.input[..];
        while let Some(frame) = framer.next(&mut chunk).map_err(lost)? {
            match frame {
                Frame::Message(message) => self.received.push_back(message.to_vec()),
                Frame::Ping(payload) => write_frame(*framing, FrameKind::Pong, payload, &mut self.output),
                // The last message says why.
                Frame::Close { .. } if !self.received.is_empty() => break,
                Frame::Close { code } => return Err(closed(code)),
                _ => {}
            }
        }
        self.input.clear();
        Ok(())
    }
}

async fn connect(address: &Address, tls: Option<&Tls>) -> io::Result<Box<dyn Stream>> {
    let stream: Box<dyn Stream> = match &address.socket {
        Some(path) => Box::new(UnixStream::connect(path).await?),
        None => {
            let stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
            stream.set_nodelay(true)?;
            Box::new(stream)
        }
    };
    Ok(match tls {
        Some(tls) => Box::new(tls.connect(&address.host, stream).await?),
        None => stream,
    })
}

/// Returns the bytes that came after the answer.
async fn open_websocket(stream: &mut Box<dyn Stream>, address: &Address) -> io::Result<Vec<u8>> {
    let (key, mut request, mut answer) = (random(), Vec::new(), Vec::new());
    upgrade::write_request(
        &authority(&address.host, address.port),
        &address.path,
        SERIALIZER,
        key,
        &mut request,
    );
    stream.write_all(&request).await?;
    stream.flush().await?;
    while stream.read_buf(&mut answer).await? > 0 {
        if let Some(head_bytes) = upgrade::parse_answer(&answer, SERIALIZER, key).map_err(io::Error::other)? {
            return Ok(answer.split_off(head_bytes));
        }
    }
    Err(io::Error::other("it does not answer as a WebSocket listener"))
}

/// Returns the length of the longest message that the router takes.
async fn open_rawsocket(stream: &mut Box<dyn Stream>) -> io::Result<usize> {
    let ours = rawsocket::Handshake { serializer: SERIALIZER, message_bytes_max: MESSAGE_BYTES_MAX };
    let mut octets = rawsocket::write(ours);
    stream.write_all(&octets).await?;
    stream.flush().await?;
    stream.read_exact(&mut octets).await?;
    rawsocket::parse_answer(octets).map(|theirs| theirs.message_bytes_max).map_err(|code| match code {
        0 => io::Error::other("it does not answer as a RawSocket listener"),
        4 => io::Error::other("it has too many connections"),
        code => io::Error::other(format!("it refuses the RawSocket handshake with error {code}")),
    })
}

fn write_frame(framing: Framing, kind: FrameKind, payload: &[u8], out: &mut Vec<u8>) {
    let mask = if framing.is_websocket() { random() } else { [0; 4] };
    write_client_frame(framing, SERIALIZER, kind, payload, mask, out);
}

pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("Linux has getrandom");
    bytes
}

pub fn lost(cause: impl Display) -> Failure {
    Status::NoConnection.because(format_args!("the connection is lost: {cause}"))
}

/// RFC 6455, 7.4.1.
fn closed(code: u16) -> Failure {
    match code {
        1009 => Status::Refused.because("the message is longer than the listener's message_max"),
        1013 => lost("the node is busy, or has seen too many failed logins; try again later"),
        _ => lost(format_args!("the node has closed it with code {code}")),
    }
}

/// It carries binary data as it is.
pub const SERIALIZER: Serializer = Serializer::MsgPack;
pub const PING_INTERVAL: Duration = Duration::from_secs(20);
const PINGS_MAX: u32 = 2;
const CLOSE_NORMAL: u16 = 1_000;
const READ_BYTES: usize = 64 << 10;
/// The longest payload, with room for its topic and properties.
const PACKET_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;
const CONGESTED_BYTES: usize = 1 << 20;
/// With more to send, nothing is read that would need an answer.
const OUTPUT_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;

//! Pairs of a publisher and a subscriber that cost this process nothing for each message.
//!
//! Publishers write one encoded block again and again. Subscribers let the kernel discard what arrives and
//! count its bytes. So one CPU outruns the router even if this code is not optimised.

use benchkit::servers::{Result, START_TIME};
use codec::wamp::message::code;
use codec::wamp::{OwnedValue, Payload, Serializer, encode};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send, sockopt};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

pub const PAYLOAD_BYTES: u8 = 16;
const BLOCK_MESSAGES: usize = 4_096;
const MSGPACK: Serializer = Serializer::MsgPack;

pub struct Flood {
    pairs: Vec<Pair>,
    /// Never written to: `recv` only needs it for its length.
    sink: Vec<u8>,
}

struct Pair {
    publisher: TcpStream,
    subscriber: TcpStream,
    block: Vec<u8>,
    event_bytes: usize,
    sent_bytes: usize,
    received_bytes: usize,
}

/// Messages per second.
pub struct Rates {
    pub written: f64,
    pub delivered: f64,
}

impl Flood {
    /// Pairs of sessions, each with its own topics. Publishers use theirs in turn.
    pub fn through(router: SocketAddr, pairs: usize, topics: usize) -> Result<Self> {
        Self::new(pairs, topics, |topics, publish| {
            let (mut publisher, mut subscriber) = (join(router)?, join(router)?);
            for topic in topics {
                subscriber.write_all(&frame(|out| {
                    encode::id_dict_uri(MSGPACK, out, code::SUBSCRIBE, 1, &[], topic)
                }))?;
                expect(&mut subscriber, code::SUBSCRIBED)?;
            }
            publisher.write_all(&publish.repeat(2))?;
            // All events of a topic have one size, but for a rare publication id that is short.
            let event_bytes =
                expect(&mut subscriber, code::EVENT)?.max(expect(&mut subscriber, code::EVENT)?);
            Ok((publisher, subscriber, event_bytes))
        })
    }

    /// Pairs without a router between them, which show how much the publishers can offer.
    pub fn direct(pairs: usize) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        Self::new(pairs, 1, |_, publish| {
            Ok((TcpStream::connect(listener.local_addr()?)?, listener.accept()?.0, publish.len()))
        })
    }

    fn new(
        pairs: usize,
        topics: usize,
        connect: impl Fn(&[String], &[u8]) -> Result<(TcpStream, TcpStream, usize)>,
    ) -> Result<Self> {
        // A list with one byte string.
        let args = [&[0x91, 0xc4, PAYLOAD_BYTES][..], &[7; PAYLOAD_BYTES as usize]].concat();
        let pair = |index| {
            let topics: Vec<_> = (0..topics).map(|topic| format!("f{topic}.{index}")).collect();
            let payload = Payload { args: Some(&args), kwargs: None };
            let publish = |topic: &String| frame(|out| encode::publish(MSGPACK, out, 1, &[], topic, payload));
            let publishes: Vec<_> = topics.iter().map(publish).collect();
            let (publisher, subscriber, event_bytes) = connect(&topics, &publishes[0])?;
            publisher.set_nodelay(true)?;
            // Closing discards the backlog.
            sockopt::set_socket_linger(&publisher, Some(Duration::ZERO))?;
            let block = publishes.concat().repeat(BLOCK_MESSAGES / topics.len());
            Ok(Pair { publisher, subscriber, block, event_bytes, sent_bytes: 0, received_bytes: 0 })
        };
        Ok(Self { pairs: (0..pairs).map(pair).collect::<Result<_>>()?, sink: vec![0; 4 << 20] })
    }

    /// Publishes until `is_over` and an event has arrived. Each pair has `window` messages in flight, or else
    /// as many as its socket takes.
    pub fn run(&mut self, window: Option<usize>, is_over: impl Fn(Duration) -> bool) -> Result<Rates> {
        let (start, written, delivered) =
            (Instant::now(), self.sum(Pair::written), self.sum(Pair::delivered));
        while !is_over(start.elapsed()) || self.sum(Pair::delivered) == delivered {
            if start.elapsed() > START_TIME && self.sum(Pair::delivered) == delivered {
                return Err("no event arrives".into());
            }
            self.turn(window)?;
        }
        let rate = |count: usize| count as f64 / start.elapsed().as_secs_f64();
        Ok(Rates {
            written: rate(self.sum(Pair::written) - written),
            delivered: rate(self.sum(Pair::delivered) - delivered),
        })
    }

    fn turn(&mut self, window: Option<usize>) -> Result<()> {
        let mut sockets = Vec::with_capacity(2 * self.pairs.len());
        for pair in &self.pairs {
            let wanted = if pair.due(window).is_empty() { PollFlags::empty() } else { PollFlags::OUT };
            sockets.push(PollFd::new(&pair.subscriber, PollFlags::IN));
            sockets.push(PollFd::new(&pair.publisher, wanted));
        }
        rustix::io::retry_on_intr(|| poll(&mut sockets, Some(&Timespec { tv_sec: 0, tv_nsec: 10_000_000 })))?;
        let ready: Vec<_> = sockets.iter().map(|socket| !socket.revents().is_empty()).collect();
        for (pair, [is_readable, is_writable]) in self.pairs.iter_mut().zip(ready.as_chunks().0) {
            if *is_readable {
                match recv(&pair.subscriber, &mut self.sink[..], RecvFlags::TRUNC)? {
                    (_, 0) => return Err("the router closed a subscriber".into()),
                    (_, count) => pair.received_bytes += count,
                }
            }
            // Received events open the window at once.
            if *is_writable || *is_readable && window.is_some() {
                match send(&pair.publisher, pair.due(window), SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                    Err(Errno::AGAIN) => {}
                    count => pair.sent_bytes += count?,
                }
            }
        }
        Ok(())
    }

    fn sum(&self, count: fn(&Pair) -> usize) -> usize {
        self.pairs.iter().map(count).sum()
    }
}

impl Pair {
    fn publish_bytes(&self) -> usize {
        self.block.len() / BLOCK_MESSAGES
    }

    fn written(&self) -> usize {
        self.sent_bytes / self.publish_bytes()
    }

    fn delivered(&self) -> usize {
        self.received_bytes / self.event_bytes
    }

    /// The bytes to write next.
    fn due(&self, window: Option<usize>) -> &[u8] {
        let rest = &self.block[self.sent_bytes % self.publish_bytes()..];
        let allowed = window.map_or(usize::MAX, |window| (self.delivered() + window) * self.publish_bytes());
        &rest[..rest.len().min(allowed - self.sent_bytes)]
    }
}

fn join(router: SocketAddr) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(router)?;
    stream.set_read_timeout(Some(START_TIME))?;
    // RawSocket with MessagePack.
    stream.write_all(&[0x7f, 0xf2, 0, 0])?;
    stream.read_exact(&mut [0; 4])?;
    let roles = ["publisher", "subscriber"].map(|role| (role.to_owned(), OwnedValue::Dict(Vec::new())));
    let roles = OwnedValue::Dict(roles.into());
    let details = [("roles", encode::Field::Value(&roles))];
    stream.write_all(&frame(|out| encode::uri_dict(MSGPACK, out, code::HELLO, "realm1", &details)))?;
    expect(&mut stream, code::WELCOME)?;
    Ok(stream)
}

fn frame(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut message = Vec::new();
    write(&mut message);
    [&(message.len() as u32).to_be_bytes(), &message[..]].concat()
}

/// Reads a message with this code and returns the size of its frame.
fn expect(stream: &mut TcpStream, code: u64) -> Result<usize> {
    let mut head = [0; 4];
    stream.read_exact(&mut head)?;
    let mut message = vec![0; u32::from_be_bytes(head) as usize];
    stream.read_exact(&mut message)?;
    if message.get(1) != Some(&(code as u8)) {
        return Err(format!("expected message {code}, got {}", message.escape_ascii()).into());
    }
    Ok(head.len() + message.len())
}

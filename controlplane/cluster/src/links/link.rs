//! One connection between two control planes: handshake, frames, pings. Sans-IO.
//!
//! ```text
//! dial ─▶ handshake ─▶ Event::Hello ─▶ (the table admits it) ─▶ frames, pings ─▶ End
//! accept ─▶ handshake ─▶ proof ─┘                            └─▶ goodbye
//! ```
//! The driver passes received bytes to [`Link::receive`], asks [`Link::poll`] for events until there is none,
//! writes the output of [`Link::transmit`], and calls [`Link::timeout`] at [`Link::deadline`]. After an
//! [`End`] it writes [`Link::closing_notice`], which tells the peer the reason, and closes the connection.
//!
//! Control pieces: `1 number u64` ping, `2 number u64` pong, `3 refusal u8` goodbye, `4 u64` after each pong:
//! the sender's clock, milliseconds since 1970.

use crate::links::channel::Channel;
use crate::links::hello::Hello;
use crate::links::pieces::{Assembled, Assembly, CONTROL, Queue, put_piece};
use crate::links::refusal::{DownReason, Refusal};
use base::ids::NodeId;
use bytes::{Buf, Bytes};
use model::noise::{self, Handshake, Progress, RECORD_PLAIN_BYTES_MAX, Terms, Transport};
use std::time::{Duration, Instant};

/// This node's identity and keys, for all links.
#[derive(Clone, Debug)]
pub struct LinkConfig {
    pub terms: Terms,
    /// Its `attempt` is ignored.
    pub hello: Hello,
}

/// Events of a link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// The peer is authenticated. Comes once, before any frame.
    Hello(Hello),
    Frame(Channel, Bytes),
}

/// Why a connection has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    /// This node refuses it; `detail` may be empty.
    Refused {
        reason: Refusal,
        detail: String,
    },
    /// The peer refuses it. During the handshake the refusal is not authenticated.
    RefusedByPeer(Refusal),
    Down(DownReason),
}

pub struct Link {
    stage: Stage,
    own: Hello,
    /// The dialled node; none: the connection was accepted.
    expected: Option<NodeId>,
    peer: Option<Hello>,
    /// The peer's hello is to be reported.
    is_hello_due: bool,
    /// Handshake bytes to be sent.
    raw: Vec<u8>,
    assembly: Assembly,
    queue: Queue,
    goodbye: Option<Refusal>,
    pings: Pings,
    began: Instant,
    plain: Vec<u8>,
}

enum Stage {
    Handshake(Handshake),
    Open(Transport),
    Over,
}

/// Keep-alive state of a link.
struct Pings {
    /// Of the last one.
    number: u64,
    /// To be sent.
    ping: bool,
    /// The answer to the peer's last ping, to be sent.
    pong: Option<u64>,
    /// When the oldest unanswered ping was sent.
    asked_at: Option<Instant>,
    /// When the last one was sent; none: the first is due.
    sent_at: Option<Instant>,
    /// A frame was queued since the last one.
    is_used: bool,
    /// The time between two while no frame is sent.
    idle_period: Duration,
    /// When the peer was last heard, or this process last stalled.
    heard_at: Instant,
    /// The driver is not reading, so silence proves nothing.
    reading_paused: bool,
    rtt: Option<Duration>,
    /// Of the last ping.
    rtt_last: Duration,
    /// Our clock, milliseconds since 1970, sent with pongs; and the peer's clock with the time of its
    /// reading.
    clock_ms: Option<u64>,
    peer_clock: Option<(Instant, u64)>,
}

impl Link {
    /// Begins a connection to `expected`. `entropy` is secret, random and used once; `attempt` grows with
    /// each call.
    pub fn dial(
        now: Instant,
        config: &LinkConfig,
        entropy: [u8; 32],
        expected: NodeId,
        attempt: u64,
    ) -> Self {
        let own = Hello { attempt, ..config.hello.clone() };
        let mut raw = vec![];
        let handshake = Handshake::initiator(config.terms.clone(), entropy, &own.encode(), &mut raw);
        Self { expected: Some(expected), raw, ..Self::new(now, own, handshake) }
    }

    /// Begins an accepted connection. `entropy` as for [`Link::dial`].
    pub fn accept(now: Instant, config: &LinkConfig, entropy: [u8; 32]) -> Self {
        Self::new(now, config.hello.clone(), Handshake::responder(config.terms.clone(), entropy))
    }

    fn new(now: Instant, own: Hello, handshake: Handshake) -> Self {
        Self {
            stage: Stage::Handshake(handshake),
            own,
            expected: None,
            peer: None,
            is_hello_due: false,
            raw: vec![],
            assembly: Assembly::default(),
            queue: Queue::default(),
            goodbye: None,
            pings: Pings {
                number: 0,
                ping: false,
                pong: None,
                asked_at: None,
                sent_at: None,
                is_used: false,
                idle_period: PING_PERIOD,
                heard_at: now,
                reading_paused: false,
                rtt: None,
                rtt_last: Duration::ZERO,
                clock_ms: None,
                peer_clock: None,
            },
            began: now,
            plain: vec![],
        }
    }

    /// How many bytes to read at a time.
    pub fn read_bytes_max(&self) -> usize {
        if matches!(self.stage, Stage::Open(_)) { READ_BYTES } else { READ_EARLY_BYTES }
    }

    /// Handles received bytes, at most [`Link::read_bytes_max`]. Call [`Link::poll`] afterwards until it
    /// returns none.
    ///
    /// # Errors
    /// The connection has ended.
    pub fn receive(&mut self, now: Instant, mut bytes: &[u8]) -> Result<(), End> {
        while let Stage::Handshake(handshake) = &mut self.stage {
            match handshake.receive(&mut bytes) {
                Ok(Progress::More) => return Ok(()),
                Ok(Progress::Hello(hello)) => self.hello_received(now, &hello)?,
                Ok(Progress::Done(transport)) => self.open(now, transport),
                Err(error) => return Err(self.reject(error)),
            }
        }
        let Stage::Open(transport) = &mut self.stage else { return Ok(()) };
        self.plain.clear();
        if transport.open(bytes, &mut self.plain).is_err() {
            return Err(self.violation("a record that is not authentic"));
        }
        if !self.plain.is_empty() {
            self.pings.heard_at = now;
            self.assembly.take(&self.plain);
        }
        Ok(())
    }

    fn hello_received(&mut self, now: Instant, bytes: &[u8]) -> Result<(), End> {
        let Ok(mut hello) = Hello::decode(bytes) else {
            return Err(self.refused(Refusal::Malformed, String::new()));
        };
        let judged = self.judge(&hello);
        match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Handshake(handshake) if self.expected.is_some() => {
                judged?;
                hello.attempt = self.own.attempt;
                self.peer = Some(hello);
                let transport = handshake.confirm(&mut self.raw);
                self.open(now, transport);
            }
            Stage::Handshake(mut handshake) => {
                // The answer is sent even when the peer is refused, so that it can log the details too.
                handshake.answer(&self.own.encode(), &mut self.raw);
                judged?;
                self.peer = Some(hello);
                self.stage = Stage::Handshake(handshake);
            }
            Stage::Open(_) | Stage::Over => unreachable!("hellos are part of the handshake"),
        }
        Ok(())
    }

    fn judge(&self, hello: &Hello) -> Result<(), End> {
        let refuse = |reason, detail| Err(End::Refused { reason, detail });
        hello.check_protocol(&self.own).or_else(|detail| refuse(Refusal::Incompatible, detail))?;
        if hello.node == self.own.node {
            return refuse(Refusal::Own, String::new());
        }
        match self.expected {
            Some(expected) if expected != hello.node => {
                refuse(Refusal::Stranger, format!("{} answers instead of {expected}", hello.node))
            }
            None if hello.node > self.own.node => refuse(Refusal::Turn, hello.node.to_string()),
            _ => Ok(()),
        }
    }

    fn open(&mut self, now: Instant, transport: Transport) {
        self.stage = Stage::Open(transport);
        self.is_hello_due = true;
        self.pings.heard_at = now;
    }

    /// Ends a failed handshake, with a refusal for the peer where the protocol allows one.
    fn reject(&mut self, error: noise::NoiseError) -> End {
        self.stage = Stage::Over;
        if let noise::NoiseError::Refused(_) = error {
            return End::RefusedByPeer(error.into());
        }
        if let Some(refusal) = error.refusal().filter(|_| self.expected.is_none()) {
            self.raw.extend_from_slice(&refusal.bytes());
        }
        End::Refused { reason: error.into(), detail: error.to_string() }
    }

    fn refused(&mut self, reason: Refusal, detail: String) -> End {
        self.stage = Stage::Over;
        End::Refused { reason, detail }
    }

    fn violation(&mut self, what: &'static str) -> End {
        self.stage = Stage::Over;
        End::Down(DownReason::Violation(what))
    }

    /// The driver stops or resumes reading. While it does not read, the peer's silence is not held against
    /// it.
    pub fn set_reading_paused(&mut self, now: Instant, reading_paused: bool) {
        self.pings.reading_paused = reading_paused;
        self.pings.heard_at = now;
    }

    /// The next event, none when more bytes are needed.
    ///
    /// # Errors
    /// The connection has ended.
    pub fn poll(&mut self, now: Instant) -> Result<Option<Event>, End> {
        if std::mem::take(&mut self.is_hello_due) {
            return Ok(self.peer.clone().map(Event::Hello));
        }
        loop {
            match self.assembly.poll() {
                Ok(None) => return Ok(None),
                Ok(Some(Assembled::Frame(channel, body))) => return Ok(Some(Event::Frame(channel, body))),
                Ok(Some(Assembled::Control(body))) => self.control(now, body)?,
                Err(what) => return Err(self.violation(what)),
            }
        }
    }

    fn control(&mut self, now: Instant, mut body: Bytes) -> Result<(), End> {
        match (body.try_get_u8(), body.len()) {
            (Ok(PING), 8) => self.pings.pong = Some(body.get_u64()),
            (Ok(PONG), 8) => self.pings.answered(now, body.get_u64()),
            (Ok(CLOCK), 8) => {
                let sent_at = now.checked_sub(self.pings.rtt_last / 2).unwrap_or(now);
                self.pings.peer_clock = Some((sent_at, body.get_u64()));
            }
            (Ok(GOODBYE), 1) => {
                let reason = Refusal::ALL.get(usize::from(body[0])).copied();
                self.stage = Stage::Over;
                return Err(reason.map_or(End::Down(DownReason::Closed), End::RefusedByPeer));
            }
            // Sent by a later version.
            (Ok(kind), _) if kind > CLOCK => {}
            _ => return Err(self.violation("a control message of no use")),
        }
        Ok(())
    }

    /// Handles expired timers.
    ///
    /// # Errors
    /// The connection has ended: the peer was too slow or silent for too long.
    pub fn timeout(&mut self, now: Instant) -> Result<(), End> {
        match self.stage {
            Stage::Handshake(_) if now >= self.began + HANDSHAKE_MAX => {
                Err(self.refused(Refusal::Slow, String::new()))
            }
            Stage::Open(_) => {
                if self.pings.timeout(now) {
                    self.stage = Stage::Over;
                    return Err(End::Down(DownReason::Silent));
                }
                Ok(())
            }
            Stage::Handshake(_) | Stage::Over => Ok(()),
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        match self.stage {
            Stage::Handshake(_) => Some(self.began + HANDSHAKE_MAX),
            Stage::Open(_) => Some(self.pings.deadline()),
            Stage::Over => None,
        }
    }

    /// Queues a frame. False: the queue is full or the connection has ended, and the frame is not sent.
    ///
    /// # Panics
    /// When `body` is longer than [`super::channel::FRAME_BYTES_MAX`].
    pub fn send(&mut self, channel: Channel, body: Bytes) -> bool {
        self.pings.is_used = true;
        matches!(self.stage, Stage::Open(_)) && self.goodbye.is_none() && self.queue.push(channel, body)
    }

    /// Takes the number of this node's links. Idle links are pinged less often as it grows, so that an idle
    /// node of a large cluster costs no more than one of a small cluster.
    pub fn set_links(&mut self, links: usize) {
        self.pings.idle_period = PING_PERIOD * links.div_ceil(IDLE_PINGS_MAX).max(1) as u32;
    }

    /// Refuses the peer after the handshake; [`Link::closing_notice`] has the reason.
    pub fn refuse(&mut self, reason: Refusal) {
        self.goodbye = Some(reason);
    }

    /// Appends pending output, at most one record.
    pub fn transmit(&mut self, out: &mut Vec<u8>) {
        out.append(&mut self.raw);
        let Stage::Open(transport) = &mut self.stage else { return };
        self.plain.clear();
        let pings = &mut self.pings;
        if let Some(number) = pings.pong.take() {
            put_numbered(PONG, number, &mut self.plain);
            pings.clock_ms.into_iter().for_each(|clock_ms| put_numbered(CLOCK, clock_ms, &mut self.plain));
        }
        if std::mem::take(&mut pings.ping) {
            put_numbered(PING, pings.number, &mut self.plain);
        }
        self.queue.fill(&mut self.plain, RECORD_PLAIN_BYTES_MAX);
        transport.seal(&self.plain, out);
    }

    /// Ends the connection. Appends the refusal for the peer, if there is one.
    pub fn closing_notice(&mut self, out: &mut Vec<u8>) {
        out.append(&mut self.raw);
        let stage = std::mem::replace(&mut self.stage, Stage::Over);
        if let (Stage::Open(mut transport), Some(reason)) = (stage, self.goodbye) {
            let mut plain = vec![];
            put_piece(CONTROL, &[GOODBYE, reason as u8], &mut plain);
            transport.seal(&plain, out);
        }
    }

    /// Sets our clock, milliseconds since 1970, which is sent with the next pong.
    pub fn set_clock(&mut self, wall_ms: u64) {
        self.pings.clock_ms = Some(wall_ms);
    }

    /// How far the peer's clock is ahead of ours, which shows `wall_ms`; none: unknown.
    pub fn clock_ahead_ms(&self, now: Instant, wall_ms: u64) -> Option<i64> {
        let (at, peer_ms) = self.pings.peer_clock?;
        let since_ms = now.saturating_duration_since(at).as_millis() as u64;
        Some(peer_ms.saturating_add(since_ms).wrapping_sub(wall_ms).cast_signed())
    }

    /// Whether the peer has been silent for `patience` although an answer is due.
    pub fn is_stalled(&self, now: Instant, patience: Duration) -> bool {
        self.pings.silent_at().is_some_and(|at| at + patience <= now + SILENCE_MAX)
    }

    /// Smoothed round-trip time; none before the first answer.
    pub fn rtt(&self) -> Option<Duration> {
        self.pings.rtt
    }

    /// Queued bytes, overhead included.
    pub fn queued_bytes(&self) -> usize {
        self.queue.bytes()
    }

    /// Buffered bytes of incomplete input.
    pub fn held_bytes(&self) -> usize {
        let stream = match &self.stage {
            Stage::Handshake(handshake) => handshake.held_bytes(),
            Stage::Open(transport) => transport.held_bytes(),
            Stage::Over => 0,
        };
        stream + self.assembly.held_bytes()
    }
}

impl Pings {
    fn answered(&mut self, now: Instant, number: u64) {
        if number != self.number {
            return;
        }
        let Some(asked_at) = self.asked_at.take() else { return };
        let sample = now.saturating_duration_since(asked_at);
        self.rtt_last = sample;
        // RFC 6298, section 2: alpha is 1/8.
        self.rtt = Some(self.rtt.map_or(sample, |rtt| (rtt * 7 + sample) / 8));
    }

    /// True when the peer was silent for too long.
    fn timeout(&mut self, now: Instant) -> bool {
        // After a stall of this process the peer gets more time: its data still waits in the socket.
        if now.saturating_duration_since(self.deadline()) > STALL_MIN {
            self.heard_at = now;
        }
        if self.silent_at().is_some_and(|at| at <= now) {
            return true;
        }
        if self.next_at() <= now {
            (self.sent_at, self.is_used) = (Some(now), false);
            // Also while one is unanswered, so that a busy peer still hears from this node.
            self.ping = true;
            if self.asked_at.is_none() {
                self.number += 1;
                self.asked_at = Some(now);
            }
        }
        false
    }

    fn silent_at(&self) -> Option<Instant> {
        let asked_at = self.asked_at.filter(|_| !self.reading_paused)?;
        Some(asked_at.max(self.heard_at) + SILENCE_MAX)
    }

    fn next_at(&self) -> Instant {
        let is_idle = !self.is_used && self.asked_at.is_none();
        self.sent_at.map_or(self.heard_at, |at| at + if is_idle { self.idle_period } else { PING_PERIOD })
    }

    fn deadline(&self) -> Instant {
        self.silent_at().map_or(self.next_at(), |at| at.min(self.next_at()))
    }
}

fn put_numbered(kind: u8, number: u64, out: &mut Vec<u8>) {
    let mut body = [kind; 9];
    body[1..].copy_from_slice(&number.to_be_bytes());
    put_piece(CONTROL, &body, out);
}

const PING: u8 = 1;
const PONG: u8 = 2;
const GOODBYE: u8 = 3;
const CLOCK: u8 = 4;
/// A deadline missed by more than this means that this process stalled.
const STALL_MIN: Duration = Duration::from_secs(1);
/// How long a handshake may take.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// A link that carries frames is pinged this often.
pub const PING_PERIOD: Duration = Duration::from_secs(1);
/// Pings of all idle links of a node in that period.
const IDLE_PINGS_MAX: usize = 4;
/// A link is given up when nothing was heard for this long although an answer is due. Longer than any pause
/// that membership lets pass.
pub const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Bytes read at a time from a peer that has not proved anything yet ...
pub const READ_EARLY_BYTES: usize = 1 << 10;
/// ... and from one that has.
pub const READ_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests;

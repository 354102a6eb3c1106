//! Numbered messages between persistent clients that lose their connections and come back to any node.
//!
//! A client keeps across connections only what MQTT asks it to keep: its open packets. Subscribers check each
//! message as it comes: none is missing or out of order, and none with QoS 2 comes twice.

use crate::mqtt::{Client, persistent};
use codec::mqtt::{Ack, Kind, Message, Packet, Properties, Qos, Reason, Version};
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Load {
    nodes: Vec<SocketAddr>,
    seed: u64,
    /// A connection ends after a random number of packets up to this.
    packets_max: u32,
    /// The number of messages that each publisher may have sent.
    allowed: AtomicU32,
    received: AtomicU32,
    pub reconnects: AtomicU32,
    is_over: AtomicBool,
}

/// One for each version and QoS.
const PUBLISHERS: u32 = 4;
const WINDOW: usize = 256;
const POLL: Duration = Duration::from_millis(20);
const STANDSTILL_MAX: Duration = Duration::from_secs(60);

impl Load {
    pub fn new(nodes: Vec<SocketAddr>, seed: u64, packets_max: u32) -> Self {
        Self { nodes, seed, packets_max, ..Self::default() }
    }

    /// Runs the clients while `faults` does, and until all messages that it has allowed have arrived.
    pub fn run(&self, faults: impl FnOnce()) {
        std::thread::scope(|scope| {
            let _end = End(self);
            for (from, to) in [(Version::V5, Version::V311), (Version::V311, Version::V5)] {
                let name = from.name();
                let (mut client, _) =
                    self.connect(to, name, &mut fastrand::Rng::with_seed(self.seed)).expect("a node");
                assert_eq!(client.subscribe(&format!("{name}/+"), Qos::Two), Reason::GRANTED_QOS_2);
                scope.spawn(move || self.serve(to, name, Subscriber::default()));
                for qos in [Qos::One, Qos::Two] {
                    let topic = format!("{name}/{}", qos as u8);
                    let publisher = Publisher { topic: topic.clone(), qos, ..Publisher::default() };
                    scope.spawn(move || self.serve(from, &topic, publisher));
                }
            }
            faults();
            self.await_received(self.allowed.load(Relaxed) * PUBLISHERS);
        });
    }

    /// Lets the publishers go on until they have sent this many messages together.
    pub fn allow(&self, messages: u32) {
        self.allowed.store(messages.div_ceil(PUBLISHERS), Relaxed);
    }

    /// Returns the number of all messages that are allowed now.
    pub fn allow_more(&self, messages: u32) -> u32 {
        self.allowed.fetch_add(messages.div_ceil(PUBLISHERS), Relaxed);
        self.allowed.load(Relaxed) * PUBLISHERS
    }

    pub fn await_received(&self, messages: u32) {
        let (mut received, mut since) = (0, Instant::now());
        while received < messages {
            assert!(!self.is_over.load(Relaxed), "a client has failed");
            assert!(since.elapsed() < STANDSTILL_MAX, "only {received} of {messages} messages have arrived");
            std::thread::sleep(Duration::from_millis(2));
            if std::mem::replace(&mut received, self.received.load(Relaxed)) != received {
                since = Instant::now();
            }
        }
    }

    fn serve(&self, version: Version, id: &str, mut role: impl Role) {
        let _end = End(self);
        let seed = id.bytes().fold(self.seed, |seed, byte| seed.rotate_left(8) ^ u64::from(byte));
        let (mut rng, mut is_known, mut _abandoned) = (fastrand::Rng::with_seed(seed), false, None);
        while let Some((mut client, is_present)) = self.connect(version, id, &mut rng) {
            assert!(is_present || !is_known, "the session of {id} is gone");
            self.reconnects.fetch_add(std::mem::replace(&mut is_known, true).into(), Relaxed);
            let is_open = self.converse(&mut client, &mut role, rng.u32(1..=self.packets_max)).is_ok();
            // The socket of a killed process is closed. That of a dead machine stays until it is taken over.
            _abandoned = (rng.bool() && is_open).then_some(client);
        }
    }

    fn connect(&self, version: Version, id: &str, rng: &mut fastrand::Rng) -> Option<(Client, bool)> {
        let since = Instant::now();
        while !self.is_over.load(Relaxed) {
            match Client::try_connect(self.nodes[rng.usize(..self.nodes.len())], persistent(version, id)) {
                Ok((client, ack)) if ack.reason == Reason::SUCCESS => {
                    return Some((client, ack.session_present));
                }
                other => assert!(since.elapsed() < STANDSTILL_MAX, "{id}: {:?}", other.map(|(_, ack)| ack)),
            }
            std::thread::sleep(POLL);
        }
        None
    }

    fn converse(&self, client: &mut Client, role: &mut impl Role, mut packets: u32) -> io::Result<()> {
        role.repeat().iter().try_for_each(|packet| client.try_send(packet))?;
        while packets > 0 && !self.is_over.load(Relaxed) {
            std::iter::from_fn(|| role.next(self)).try_for_each(|packet| client.try_send(&packet))?;
            let answer = match client.try_receive(POLL)? {
                None => continue,
                Some(Packet::Disconnect(notice)) => {
                    let is_expected =
                        [Reason::SERVER_BUSY, Reason::SERVER_SHUTTING_DOWN, Reason::SESSION_TAKEN_OVER]
                            .contains(&notice.reason);
                    assert!(is_expected, "{notice:?}");
                    break;
                }
                Some(packet) => role.take(self, packet),
            };
            packets -= 1;
            if let Some(ack) = answer.filter(|_| packets > 0) {
                client.try_send(&Packet::Ack(ack, Properties::default()))?;
            }
        }
        Ok(())
    }
}

/// Stops all clients when one thread ends, also by a panic.
struct End<'a>(&'a Load);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Relaxed);
    }
}

trait Role {
    /// The packets with which a new connection begins.
    fn repeat(&self) -> Vec<Packet> {
        Vec::new()
    }

    fn next(&mut self, _load: &Load) -> Option<Packet> {
        None
    }

    fn take(&mut self, load: &Load, packet: Packet) -> Option<Ack>;
}

#[derive(Default)]
struct Publisher {
    topic: String,
    qos: Qos,
    sent: u32,
    /// Numbers that await PUBACK or PUBREC, and those that await PUBCOMP.
    published: VecDeque<u32>,
    released: VecDeque<u32>,
}

impl Publisher {
    fn packet(&self, number: u32, dup: bool) -> Packet {
        Packet::Publish(Message {
            id: id_of(number),
            dup,
            ..Message::new(&self.topic, number.to_le_bytes(), self.qos)
        })
    }
}

/// Ids are used again as soon as they are free, so one that the node keeps too long costs a message.
fn id_of(number: u32) -> u16 {
    (number as usize % WINDOW) as u16 + 1
}

impl Role for Publisher {
    fn repeat(&self) -> Vec<Packet> {
        let release =
            |number: &u32| Packet::Ack(Ack::new(Kind::Pubrel, id_of(*number)), Properties::default());
        self.released
            .iter()
            .map(release)
            .chain(self.published.iter().map(|it| self.packet(*it, true)))
            .collect()
    }

    fn next(&mut self, load: &Load) -> Option<Packet> {
        if self.published.len() + self.released.len() == WINDOW || self.sent >= load.allowed.load(Relaxed) {
            return None;
        }
        self.published.push_back(self.sent);
        self.sent += 1;
        Some(self.packet(self.sent - 1, false))
    }

    fn take(&mut self, _: &Load, packet: Packet) -> Option<Ack> {
        let Packet::Ack(Ack { kind, id, reason }, _) = packet else { panic!("{packet:?}") };
        assert!(kind == Kind::Pubcomp || !reason.is_error(), "{packet:?}");
        let oldest =
            if kind == Kind::Pubcomp { self.released.pop_front() } else { self.published.pop_front() };
        assert_eq!(oldest.map(id_of), Some(id), "{}: {kind:?} out of order", self.topic);
        (kind == Kind::Pubrec).then(|| {
            self.released.extend(oldest);
            Ack::new(Kind::Pubrel, id)
        })
    }
}

#[derive(Default)]
struct Subscriber {
    /// The next number, by QoS.
    expected: [u32; 3],
    unreleased: BTreeSet<u16>,
}

impl Role for Subscriber {
    fn take(&mut self, load: &Load, packet: Packet) -> Option<Ack> {
        let Message { topic, payload, qos, id, .. } = match packet {
            Packet::Publish(message) => message,
            Packet::Ack(Ack { kind: Kind::Pubrel, id, .. }, _) => {
                self.unreleased.remove(&id);
                return Some(Ack::new(Kind::Pubcomp, id));
            }
            other => panic!("{other:?}"),
        };
        let number = u32::from_le_bytes(payload.try_into().expect("a number"));
        let expected = &mut self.expected[qos as usize];
        let is_new = if qos == Qos::Two { self.unreleased.insert(id) } else { number >= *expected };
        if is_new {
            assert_eq!(number, *expected, "{topic}: a message is lost or doubled at packet {id}");
            *expected += 1;
            load.received.fetch_add(1, Relaxed);
        }
        Some(Ack::new(if qos == Qos::Two { Kind::Pubrec } else { Kind::Puback }, id))
    }
}

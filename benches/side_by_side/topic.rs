//! A relay that routes each message by its topic and does nothing else: one thread with epoll.
//!
//! It speaks the part of MQTT that the load generator uses, because that framing is the cheapest to parse.
//! A message costs one hash lookup and one copy for each subscriber. A turn reads each ready socket once and
//! then writes once to each receiver. It trusts its clients: their windows bound its queues.

use rustix::event::epoll::{self, EventData, EventFlags};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;

/// Relays until the process ends.
pub fn relay(listener: &TcpListener) -> io::Result<()> {
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    epoll::add(&epoll, listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
    let mut relay = Relay { epoll, connections: Vec::new(), topics: Topics::default(), dirty: Vec::new() };
    let (mut events, mut buffer) = (Vec::with_capacity(256), vec![0; BUFFER_BYTES]);
    loop {
        rustix::io::retry_on_intr(|| {
            epoll::wait(&relay.epoll, rustix::buffer::spare_capacity(&mut events), None)
        })?;
        for epoll::Event { flags, data } in events.drain(..) {
            if data.u64() == LISTENER {
                relay.open(listener.accept()?.0)?;
                continue;
            }
            let slot = data.u64() as usize;
            if flags.contains(EventFlags::OUT) {
                relay.dirty.push(slot);
            }
            if flags != EventFlags::OUT && relay.receive(slot, &mut buffer).is_err() {
                relay.close(slot);
            }
        }
        while let Some(slot) = relay.dirty.pop() {
            if relay.send(slot).is_err() {
                relay.close(slot);
            }
        }
    }
}

type Topics = foldhash::HashMap<Box<[u8]>, Vec<usize>>;

struct Relay {
    epoll: OwnedFd,
    connections: Vec<Connection>,
    topics: Topics,
    /// Connections to write to at the end of this turn.
    dirty: Vec<usize>,
}

#[derive(Default)]
struct Connection {
    socket: Option<TcpStream>,
    /// The start of an incomplete packet.
    held: Vec<u8>,
    queue: Vec<u8>,
    is_blocked: bool,
}

impl Relay {
    fn open(&mut self, socket: TcpStream) -> io::Result<()> {
        socket.set_nodelay(true)?;
        socket.set_nonblocking(true)?;
        let free = self.connections.iter().position(|connection| connection.socket.is_none());
        let slot = free.unwrap_or_else(|| {
            self.connections.push(Connection::default());
            self.connections.len() - 1
        });
        epoll::add(&self.epoll, &socket, EventData::new_u64(slot as u64), EventFlags::IN)?;
        self.connections[slot].socket = Some(socket);
        Ok(())
    }

    fn close(&mut self, slot: usize) {
        self.connections[slot] = Connection::default();
        self.topics.values_mut().for_each(|slots| slots.retain(|other| *other != slot));
    }

    fn receive(&mut self, slot: usize, buffer: &mut [u8]) -> io::Result<()> {
        let Connection { socket: Some(socket), held, .. } = &mut self.connections[slot] else {
            return Ok(());
        };
        let count = match socket.read(&mut buffer[held.len()..]) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            count => count?,
        };
        buffer[..held.len()].copy_from_slice(held);
        let mut rest = &buffer[..held.len() + count];
        while let Some((packet, body)) = first_packet(rest) {
            self.handle(slot, packet, body).ok_or(ErrorKind::InvalidData)?;
            rest = &rest[packet.len()..];
        }
        rest.clone_into(&mut self.connections[slot].held);
        Ok(())
    }

    #[inline]
    fn handle(&mut self, slot: usize, packet: &[u8], body: &[u8]) -> Option<()> {
        let mut queue = |slot: usize, bytes: &[u8]| {
            let queue = &mut self.connections[slot].queue;
            if queue.is_empty() {
                self.dirty.push(slot);
            }
            queue.extend_from_slice(bytes);
        };
        match (packet[0], body) {
            (PUBLISH, _) => {
                if let Some(receivers) = self.topics.get(string(body)?) {
                    receivers.iter().for_each(|receiver| queue(*receiver, packet));
                }
            }
            (CONNECT, _) => queue(slot, &[CONNACK, 2, 0, 0]),
            (SUBSCRIBE, [high, low, filter @ ..]) => {
                self.topics.entry(string(filter)?.into()).or_default().push(slot);
                queue(slot, &[SUBACK, 3, *high, *low, 0]);
            }
            _ => return None,
        }
        Some(())
    }

    fn send(&mut self, slot: usize) -> io::Result<()> {
        let Connection { socket: Some(socket), queue, is_blocked, .. } = &mut self.connections[slot] else {
            return Ok(());
        };
        let count = match socket.write(queue) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
            count => count?,
        };
        queue.drain(..count);
        let was_blocked = std::mem::replace(is_blocked, !queue.is_empty());
        if was_blocked != *is_blocked {
            let flags = if *is_blocked { EventFlags::IN | EventFlags::OUT } else { EventFlags::IN };
            epoll::modify(&self.epoll, socket, EventData::new_u64(slot as u64), flags)?;
        }
        Ok(())
    }
}

/// The first packet and its body, if it is complete. Bodies have less than 16 KiB.
#[inline]
fn first_packet(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (head, body) = match *bytes {
        [_, length @ ..0x80, ..] => (2, usize::from(length)),
        [_, low, high @ ..0x80, ..] => (3, usize::from(low & 0x7f) | (usize::from(high) << 7)),
        _ => return None,
    };
    bytes.get(..head + body).map(|packet| (packet, &packet[head..]))
}

#[inline]
fn string(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.get(..usize::from(u16::from_be_bytes(*length)))
}

const LISTENER: u64 = u64::MAX;
const BUFFER_BYTES: usize = 256 << 10;
const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;

//! A blocking MQTT client that sends exactly what a test says. Methods without `try_` panic on a surprise.

use codec::mqtt::{
    Ack, Connack, Connect, Frame, Kind, Message, Notice, Options, PACKET_BYTES_MAX, Packet, Properties, Qos,
    Reason, Subscribe, Unsubscribe, Version,
};
pub use rig::mqtt::hello;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

/// The CONNECT of a session that outlives its connection.
pub fn persistent(version: Version, client_id: &str) -> Connect {
    let properties = Properties { session_expiry: Some(3600), ..Properties::default() };
    Connect { clean_start: false, properties, ..hello(version, client_id) }
}

pub struct Client {
    pub stream: TcpStream,
    pub version: Version,
    input: Vec<u8>,
    /// Packets that arrived while the client waited for another.
    skipped: VecDeque<Packet>,
    last_id: u16,
}

impl Client {
    /// Opens a connection and sends nothing.
    #[track_caller]
    pub fn open(address: impl ToSocketAddrs, version: Version) -> Self {
        Self::try_open(address, version).expect("the node listens")
    }

    fn try_open(address: impl ToSocketAddrs, version: Version) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(PATIENCE))?;
        Ok(Self { stream, version, input: Vec::new(), skipped: VecDeque::new(), last_id: 0 })
    }

    #[track_caller]
    pub fn connect(address: impl ToSocketAddrs, version: Version, client_id: &str) -> Self {
        let (client, connack) = Self::connect_with(address, hello(version, client_id));
        assert_eq!(connack.reason, Reason::SUCCESS, "{connack:?}");
        client
    }

    #[track_caller]
    pub fn connect_with(address: impl ToSocketAddrs, connect: Connect) -> (Self, Connack) {
        Self::try_connect(address, connect).expect("a CONNACK")
    }

    pub fn try_connect(address: impl ToSocketAddrs, connect: Connect) -> io::Result<(Self, Connack)> {
        let mut client = Self::try_open(address, connect.version)?;
        client.try_send(&Packet::Connect(Box::new(connect)))?;
        match client.read(PATIENCE)? {
            Some(Packet::Connack(connack)) => Ok((client, connack)),
            other => Err(io::Error::other(format!("{other:?} instead of CONNACK"))),
        }
    }

    #[track_caller]
    pub fn send(&mut self, packet: &Packet) {
        self.try_send(packet).expect("the connection is open");
    }

    pub fn try_send(&mut self, packet: &Packet) -> io::Result<()> {
        let mut bytes = Vec::new();
        packet.write(self.version, &mut bytes).expect("a packet that can be written");
        self.stream.write_all(&bytes)
    }

    #[track_caller]
    pub fn send_bytes(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("the connection is open");
    }

    #[track_caller]
    pub fn receive(&mut self) -> Packet {
        self.wait_for("a packet", |packet| Some(packet.clone()))
    }

    /// `None` after `timeout`; an error once the connection is closed.
    pub fn try_receive(&mut self, timeout: Duration) -> io::Result<Option<Packet>> {
        self.skipped.pop_front().map_or_else(|| self.read(timeout), |packet| Ok(Some(packet)))
    }

    #[track_caller]
    pub fn subscribe(&mut self, filter: &str, options: impl Into<Options>) -> Reason {
        let (id, filters) = (self.next_id(), vec![(filter.into(), options.into())]);
        self.send(&Packet::Subscribe(Subscribe { id, filters, ..Subscribe::default() }));
        self.wait_for("SUBACK", |packet| match packet {
            Packet::Suback(ack) if ack.id == id => Some(ack.reasons[0]),
            _ => None,
        })
    }

    #[track_caller]
    pub fn unsubscribe(&mut self, filter: &str) -> Reason {
        let (id, filters) = (self.next_id(), vec![filter.into()]);
        self.send(&Packet::Unsubscribe(Unsubscribe { id, filters, ..Unsubscribe::default() }));
        self.wait_for("UNSUBACK", |packet| match packet {
            Packet::Unsuback(ack) if ack.id == id => Some(ack.reasons.first().copied().unwrap_or_default()),
            _ => None,
        })
    }

    #[track_caller]
    pub fn publish(&mut self, topic: &str, payload: impl AsRef<[u8]>, qos: Qos) -> Reason {
        self.publish_message(Message::new(topic, payload, qos))
    }

    /// Goes through the whole handshake; returns the reason of PUBACK or PUBREC.
    #[track_caller]
    pub fn publish_message(&mut self, message: Message) -> Reason {
        let (qos, id) = (message.qos, if message.id == 0 { self.next_id() } else { message.id });
        self.send(&Packet::Publish(Message { id, ..message }));
        let reason = match qos {
            Qos::Zero => Reason::SUCCESS,
            Qos::One => self.wait_for_ack(Kind::Puback, id),
            Qos::Two => self.wait_for_ack(Kind::Pubrec, id),
        };
        if qos == Qos::Two && !reason.is_error() {
            self.send_ack(Kind::Pubrel, id);
            assert_eq!(self.wait_for_ack(Kind::Pubcomp, id), Reason::SUCCESS);
        }
        reason
    }

    /// The next message, acknowledged.
    #[track_caller]
    pub fn message(&mut self) -> Message {
        let message = self.unacknowledged();
        self.acknowledge(&message);
        message
    }

    #[track_caller]
    pub fn unacknowledged(&mut self) -> Message {
        self.wait_for("PUBLISH", |packet| match packet {
            Packet::Publish(message) => Some(message.clone()),
            _ => None,
        })
    }

    #[track_caller]
    pub fn acknowledge(&mut self, message: &Message) {
        match message.qos {
            Qos::Zero => {}
            Qos::One => self.send_ack(Kind::Puback, message.id),
            Qos::Two => {
                self.send_ack(Kind::Pubrec, message.id);
                self.wait_for_ack(Kind::Pubrel, message.id);
                self.send_ack(Kind::Pubcomp, message.id);
            }
        }
    }

    #[track_caller]
    pub fn send_ack(&mut self, kind: Kind, id: u16) {
        self.send(&Packet::Ack(Ack::new(kind, id), Properties::default()));
    }

    #[track_caller]
    pub fn wait_for_ack(&mut self, kind: Kind, id: u16) -> Reason {
        self.wait_for(kind.name(), |packet| match packet {
            Packet::Ack(ack, _) if (ack.kind, ack.id) == (kind, id) => Some(ack.reason),
            _ => None,
        })
    }

    #[track_caller]
    pub fn ping(&mut self) {
        self.send(&Packet::Pingreq);
        self.wait_for("PINGRESP", |packet| matches!(packet, Packet::Pingresp).then_some(()));
    }

    /// The messages that arrive before the answer to a ping, acknowledged.
    #[track_caller]
    pub fn arrived(&mut self) -> Vec<Message> {
        self.ping();
        let count = self.skipped.iter().filter(|packet| matches!(packet, Packet::Publish(_))).count();
        (0..count).map(|_| self.message()).collect()
    }

    /// Leaves in good order and waits until the node has closed the connection.
    #[track_caller]
    pub fn disconnect(&mut self) {
        self.send(&Packet::Disconnect(Notice::default()));
        self.ended();
    }

    /// Waits until the node closes the connection; returns its DISCONNECT.
    #[track_caller]
    pub fn ended(&mut self) -> Option<Notice> {
        let mut last = None;
        while let Ok(packet) = self.try_receive(PATIENCE) {
            if let Packet::Disconnect(notice) = packet.expect("the node closes the connection") {
                last = Some(notice);
            }
        }
        last
    }

    fn next_id(&mut self) -> u16 {
        self.last_id = self.last_id.checked_add(1).unwrap_or(1);
        self.last_id
    }

    #[track_caller]
    fn wait_for<T>(&mut self, name: &str, pick: impl Fn(&Packet) -> Option<T>) -> T {
        let mut index = 0;
        loop {
            if index == self.skipped.len() {
                match self.read(PATIENCE) {
                    Ok(Some(packet)) => self.skipped.push_back(packet),
                    end => panic!("waited for {name}: {end:?}, after {:?}", self.skipped.back()),
                }
            }
            if let Some(picked) = pick(&self.skipped[index]) {
                self.skipped.remove(index);
                return picked;
            }
            index += 1;
        }
    }

    fn read(&mut self, timeout: Duration) -> io::Result<Option<Packet>> {
        loop {
            if let Some((frame, used)) = Frame::read(&self.input, PACKET_BYTES_MAX).expect("a valid header") {
                let packet = Packet::read(frame, self.version).expect("a valid packet");
                self.input.drain(..used);
                return Ok(Some(packet));
            }
            self.stream.set_read_timeout(Some(timeout.max(Duration::from_micros(1))))?;
            let mut chunk = [0; 8192];
            match self.stream.read(&mut chunk) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.input.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

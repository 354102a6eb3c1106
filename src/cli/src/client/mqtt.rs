//! An MQTT 5 connection, from CONNECT to DISCONNECT. It has no persistent session.

use super::failure::{Failure, Result, Status};
use super::link::{Link, PING_INTERVAL, lost};
use super::route::Route;
use codec::mqtt::{Connect, Frame, Notice, Packet, Properties, Reason, Version};
use std::time::Duration;

pub struct Mqtt {
    pub link: Link,
    /// Messages that may wait for their acknowledgement.
    pub receive_max: u16,
}

impl Mqtt {
    pub async fn join(link: Link, route: &Route) -> Result<Self> {
        let (login, mut session) = (&route.login, Self { link, receive_max: u16::MAX });
        if login.key.is_some() || login.method.as_deref().is_some_and(|method| method != "trust") {
            return Err(
                Status::Usage.because("--method and --key-file are for WAMP; use a ws:// or rs:// URL")
            );
        }
        let in_realm = |realm: &String| format!("{realm}/{}", login.user.as_deref().unwrap_or_default());
        session.send(&Packet::Connect(Box::new(Connect {
            version: Version::V5,
            clean_start: true,
            keep_alive: 3 * PING_INTERVAL.as_secs() as u16,
            user_name: route.realm.as_ref().map(in_realm).or_else(|| login.user.clone()),
            password: login.ticket.clone().or_else(|| login.password.clone()).map(String::into_bytes),
            client_id: route.client_id.clone(),
            ..Connect::default()
        })))?;
        let Packet::Connack(connack) = session.receive().await? else {
            return Err(lost("the broker has sent no CONNACK"));
        };
        check(connack.reason, &connack.properties)?;
        let Properties { receive_maximum, maximum_packet_size, server_keep_alive, .. } = connack.properties;
        session.receive_max = receive_maximum.unwrap_or(u16::MAX);
        if let Some(bytes) = maximum_packet_size {
            session.link.message_bytes_max = bytes as usize;
        }
        if let Some(seconds @ 1..) = server_keep_alive {
            session.link.ping_within(Duration::from_secs(seconds.into()));
        }
        Ok(session)
    }

    pub fn send(&mut self, packet: &Packet) -> Result {
        let mut bytes = Vec::new();
        packet.write(Version::V5, &mut bytes).map_err(|error| Status::Usage.because(error))?;
        self.link.send(&bytes)
    }

    pub async fn receive(&mut self) -> Result<Packet> {
        loop {
            if let Some(packet) = self.step().await? {
                return Ok(packet);
            }
        }
    }

    /// As [`Link::step`]. DISCONNECT is an error.
    pub async fn step(&mut self) -> Result<Option<Packet>> {
        let Some(bytes) = self.link.step().await? else { return Ok(None) };
        let Some((frame, _)) = Frame::read(&bytes, bytes.len()).map_err(lost)? else { return Ok(None) };
        match Packet::read(frame, Version::V5).map_err(lost)? {
            Packet::Disconnect(Notice { reason, properties }) => Err(failure(reason, &properties)),
            packet => Ok(Some(packet)),
        }
    }

    pub async fn leave(&mut self) {
        let _ = self.send(&Packet::Disconnect(Notice::default()));
        self.link.close().await;
    }
}

pub fn check(reason: Reason, properties: &Properties) -> Result {
    if reason.is_error() { Err(failure(reason, properties)) } else { Ok(()) }
}

fn failure(reason: Reason, properties: &Properties) -> Failure {
    let status = if TEMPORARY.contains(&reason) { Status::NoConnection } else { Status::Refused };
    let words = properties.reason_string.as_ref().map(|words| format!(": {words}")).unwrap_or_default();
    status.because(format_args!("MQTT reason {reason}{words}"))
}

const TEMPORARY: [Reason; 6] = [
    Reason::SERVER_UNAVAILABLE,
    Reason::SERVER_BUSY,
    Reason::SERVER_SHUTTING_DOWN,
    Reason::KEEP_ALIVE_TIMEOUT,
    Reason::USE_ANOTHER_SERVER,
    Reason::CONNECTION_RATE_EXCEEDED,
];

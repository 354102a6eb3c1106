//! Splits received bytes into packets and hands each to its handler.
//!
//! Whole packets are handled where they were received. While a client is held, its input is kept and its
//! socket is not read, so even the end of the stream waits behind its packets.

use crate::conn::mqtt::{CONNECT, Input, Stage};
use crate::wamp::Sessions;
use base::limits::LOGIN_MESSAGE_BYTES_MAX;
use codec::mqtt::{Error, Frame, Header, Kind, Packet, Reason};
use codec::transport::{self, FrameError, FrameKind, Framer};
use model::metrics::Counter;

impl Sessions {
    /// Handles received bytes, if the connection speaks MQTT.
    #[inline(never)]
    pub(crate) fn receive_mqtt(&mut self, slot: u32, mut chunk: &mut [u8]) {
        let clients = &mut self.router.cx.clients;
        let conn = clients.at(slot);
        let Some(mqtt) = &mut conn.mqtt else { return };
        if mqtt.holds > 0 || conn.postpone.is_some() {
            return clients.keep_input(slot, chunk);
        }
        let mut input = mqtt.input.take().or_else(|| self.mqtt.spare_input.take()).unwrap_or_default();
        let Input { framer, bytes } = &mut *input;
        match framer {
            Some(framer) => self.mqtt_frames(slot, framer, bytes, &mut chunk),
            None => self.mqtt_stream(slot, bytes, &*std::mem::take(&mut chunk)),
        }
        let cx = &mut self.router.cx;
        let mqtt = cx.clients.mqtt(slot);
        if mqtt.stage == Stage::Ended {
            return;
        }
        let has_rest = !bytes.is_empty() || !chunk.is_empty();
        if has_rest || framer.is_some() {
            mqtt.input = Some(input);
        } else {
            self.mqtt.spare_input = Some(input);
        }
        if has_rest && mqtt.holds > 0 {
            cx.clients.keep_input(slot, chunk);
        }
    }

    /// Lets the packets behind the current one wait until [`Sessions::release_mqtt`] was called as often.
    pub(crate) fn hold_mqtt(&mut self, slot: u32) {
        self.router.cx.clients.mqtt(slot).holds += 1;
    }

    pub(crate) fn release_mqtt(&mut self, slot: u32) {
        let cx = &mut self.router.cx;
        let mqtt = cx.clients.mqtt(slot);
        mqtt.holds = mqtt.holds.saturating_sub(1);
        if mqtt.holds == 0 {
            cx.clients.wake_input(slot);
        }
    }

    /// The longest packet that the client may send now; `None` if its packets are not handled now.
    #[inline]
    pub(super) fn packet_max(&mut self, slot: u32) -> Option<usize> {
        let cx = &mut self.router.cx;
        let bytes_max = cx.clients.listener(slot).message_max as usize;
        let conn = cx.clients.at(slot);
        match conn.mqtt.as_ref().filter(|mqtt| mqtt.holds == 0)?.stage {
            Stage::Connected => Some(bytes_max),
            Stage::Ended => None,
            _ => Some(LOGIN_MESSAGE_BYTES_MAX),
        }
    }

    /// Takes the stream out of WebSocket messages, whose borders mean nothing (MQTT 5, 6).
    fn mqtt_frames(&mut self, slot: u32, framer: &mut Framer, kept: &mut Vec<u8>, chunk: &mut &mut [u8]) {
        use transport::Frame::{Close, Message, Ping, TooLarge};
        self.mqtt_stream(slot, kept, &[]);
        while let Some(bytes_max) = self.packet_max(slot) {
            let cx = &mut self.router.cx;
            match cx.clients.mqtt(slot).stage {
                Stage::Connected => framer.set_message_bytes_max(bytes_max + MESSAGE_SLACK_BYTES),
                Stage::Connect => framer.skip_too_large(true),
                _ => {}
            }
            match framer.next(chunk) {
                Ok(Some(Message(bytes))) => {
                    self.mqtt_stream(slot, kept, bytes);
                    framer.skip_too_large(false);
                }
                Ok(Some(TooLarge(beginning))) => {
                    let words = format!("the message that carries CONNECT may have {bytes_max} bytes");
                    let error = Error::new(Reason::PACKET_TOO_LARGE, words);
                    if !self.refuse_long_connect(slot, &[kept, beginning].concat(), &error) {
                        self.bad_packet(slot, &error);
                    }
                }
                Ok(Some(Ping(payload))) => {
                    cx.clients.push_control(&mut cx.core, slot, FrameKind::Pong, payload)
                }
                Ok(Some(Close { .. })) => self.hang_up(slot, 1000),
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(error @ FrameError::TooLarge { .. }) => {
                    self.bad_packet(slot, &Error::new(Reason::PACKET_TOO_LARGE, error.to_string()));
                }
                Err(error) => self.bad_frame(slot, &error),
            }
        }
        framer.give_back(&mut self.router.cx.core.pool.spares);
    }

    /// Handles the packets in `kept` followed by `bytes`, and leaves the rest in `kept`.
    #[inline]
    fn mqtt_stream(&mut self, slot: u32, kept: &mut Vec<u8>, mut bytes: &[u8]) {
        while !kept.is_empty() {
            let used = self.mqtt_packets(slot, kept);
            kept.drain(..used);
            if kept.is_empty() {
                self.router.cx.core.pool.spares.keep(std::mem::take(kept));
                break;
            }
            let Some(bytes_max) = self.packet_max(slot).filter(|_| !bytes.is_empty()) else {
                return kept.extend_from_slice(bytes);
            };
            let header = Header::read(kept, bytes_max).ok().flatten();
            let missing = header.map_or(1, |header| header.packet_bytes - kept.len());
            let (part, rest) = bytes.split_at(missing.min(bytes.len()));
            self.router.cx.core.pool.spares.reserve(kept, part.len());
            // Beyond the spares, memory grows with the bytes that have come, and no further than the packet.
            if kept.len() + part.len() > kept.capacity() {
                kept.reserve_exact(kept.len().clamp(part.len(), missing));
            }
            kept.extend_from_slice(part);
            bytes = rest;
        }
        let used = self.mqtt_packets(slot, bytes);
        if used < bytes.len() {
            self.router.cx.core.pool.spares.reserve(kept, bytes.len() - used);
            kept.extend_from_slice(&bytes[used..]);
        }
    }

    /// Handles whole packets until the client is held or has ended. Returns their length.
    fn mqtt_packets(&mut self, slot: u32, bytes: &[u8]) -> usize {
        use Kind::{Puback, Pubcomp, Publish, Pubrec, Pubrel, Subscribe, Unsubscribe};
        let mut rest = bytes;
        while let Some(&first) = rest.first()
            && let Some(bytes_max) = self.packet_max(slot)
        {
            let stage = self.router.cx.clients.mqtt(slot).stage;
            let read = match stage == Stage::Connect && first != CONNECT {
                true => Err(Error::protocol("it does not begin with the CONNECT of MQTT")),
                false => Frame::read(rest, bytes_max),
            };
            let (frame, mut used) = match read {
                Ok(Some(found)) => found,
                Ok(None) => break,
                Err(error) if stage == Stage::Connect && error.reason == Reason::PACKET_TOO_LARGE => {
                    self.refuse_long_connect(slot, rest, &error);
                    break;
                }
                Err(error) => {
                    self.bad_packet(slot, &error);
                    break;
                }
            };
            let is_traffic = matches!(
                frame.kind(),
                Publish | Puback | Pubrec | Pubrel | Pubcomp | Subscribe | Unsubscribe
            );
            if is_traffic && stage == Stage::Connected {
                used = self.mqtt_traffic(slot, rest, frame, used);
            } else if let Err(error) = self.rare_packet(slot, stage, frame) {
                self.bad_packet(slot, &error);
            }
            self.settle();
            rest = &rest[used..];
        }
        bytes.len() - rest.len()
    }

    #[inline(never)]
    fn rare_packet(&mut self, slot: u32, stage: Stage, frame: Frame<'_>) -> Result<(), Error> {
        let cx = &mut self.router.cx;
        cx.core.metrics.count(Counter::MessagesReceived);
        if stage == Stage::Connect {
            return self.connect(slot, frame);
        }
        let unexpected =
            || Err(Error::protocol(format!("a client may not send {} here", frame.kind().name())));
        if !matches!(frame.kind(), Kind::Pingreq | Kind::Disconnect | Kind::Auth) {
            return unexpected();
        }
        match Packet::read(frame, cx.clients.mqtt(slot).version)? {
            Packet::Pingreq if stage == Stage::Connected => {
                cx.clients.send_packet(&mut cx.core, slot, &Packet::Pingresp);
                Ok(())
            }
            Packet::Disconnect(notice) => self.disconnect(slot, &notice),
            Packet::Auth(notice) => self.auth(slot, notice),
            _ => unexpected(),
        }
    }

    /// Ends the connection of a client that has broken the protocol.
    #[cold]
    pub(super) fn bad_packet(&mut self, slot: u32, error: &Error) {
        self.router.cx.core.metrics.count(Counter::ProtocolViolations);
        self.end_mqtt(slot, error.reason, &error.words);
    }
}

/// A WebSocket message may have several packets, so it may be this much longer than one.
const MESSAGE_SLACK_BYTES: usize = 1 << 20;

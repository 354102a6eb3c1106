//! Splits received bytes into packets and hands each to its handler.
//!
//! Whole packets are handled where they were received. While a client is held, its input is kept and its
//! socket is not read, so even the end of the stream waits behind its packets.

use crate::conn::conns::Conns;
use crate::conn::mqtt::{CONNECT, Input, Stage};
use crate::mqtt::{WithMqtt, authenticating, client_of, connect, ending, traffic};
use crate::service::Sessions;
use base::limits::LOGIN_MESSAGE_BYTES_MAX;
use codec::mqtt::{Error, Frame, Header, Kind, Packet, Reason};
use codec::transport::{self, FrameError, FrameKind, Framer};
use identity::Slot;
use model::metrics::Counter;
use router::context::Context;

/// Handles received bytes, if the connection speaks MQTT.
#[inline(never)]
pub(crate) fn receive(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, mut chunk: &mut [u8]) {
    let clients = &mut sessions.router.cx.clients;
    let conn = clients.at(slot);
    let Some(mqtt) = &mut conn.mqtt else { return };
    if mqtt.holds > 0 || conn.postpone.is_some() {
        return clients.keep_input(slot, chunk);
    }
    let mut input =
        mqtt.input.take().or_else(|| sessions.frontends.mqtt().spare_input.take()).unwrap_or_default();
    let Input { framer, bytes } = &mut *input;
    match framer {
        Some(framer) => take_frames(sessions, slot, framer, bytes, &mut chunk),
        None => take_stream(sessions, slot, bytes, &*std::mem::take(&mut chunk)),
    }
    let cx = &mut sessions.router.cx;
    let mqtt = cx.clients.mqtt(slot);
    if mqtt.stage == Stage::Ended {
        return;
    }
    let has_rest = !bytes.is_empty() || !chunk.is_empty();
    if has_rest || framer.is_some() {
        mqtt.input = Some(input);
    } else {
        sessions.frontends.mqtt().spare_input = Some(input);
    }
    if has_rest && mqtt.holds > 0 {
        cx.clients.keep_input(slot, chunk);
    }
}

/// Lets the packets behind the current one wait until [`release`] was called as often.
pub(super) fn hold(cx: &mut Context<Conns>, slot: Slot) {
    cx.clients.mqtt(slot).holds += 1;
}

pub(super) fn release(cx: &mut Context<Conns>, slot: Slot) {
    let mqtt = cx.clients.mqtt(slot);
    mqtt.holds = mqtt.holds.saturating_sub(1);
    if mqtt.holds == 0 {
        cx.clients.wake_input(slot);
    }
}

/// The longest packet that the client may send now; `None` if its packets are not handled now.
#[inline]
pub(super) fn packet_max(cx: &mut Context<Conns>, slot: Slot) -> Option<usize> {
    let bytes_max = cx.clients.listener(slot).message_max as usize;
    let conn = cx.clients.at(slot);
    match conn.mqtt.as_ref().filter(|mqtt| mqtt.holds == 0)?.stage {
        Stage::Connected => Some(bytes_max),
        Stage::Ended => None,
        _ => Some(LOGIN_MESSAGE_BYTES_MAX),
    }
}

/// Takes the stream out of WebSocket messages, whose borders mean nothing (MQTT 5, 6).
fn take_frames(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    framer: &mut Framer,
    kept: &mut Vec<u8>,
    chunk: &mut &mut [u8],
) {
    use transport::Frame::{Close, Message, Ping, TooLarge};
    take_stream(sessions, slot, kept, &[]);
    while let Some(bytes_max) = packet_max(&mut sessions.router.cx, slot) {
        let cx = &mut sessions.router.cx;
        match cx.clients.mqtt(slot).stage {
            Stage::Connected => framer.set_message_bytes_max(bytes_max + MESSAGE_SLACK_BYTES),
            Stage::Connect => framer.skip_too_large(true),
            _ => {}
        }
        match framer.next(chunk) {
            Ok(Some(Message(bytes))) => {
                take_stream(sessions, slot, kept, bytes);
                framer.skip_too_large(false);
            }
            Ok(Some(TooLarge(beginning))) => {
                let words = format!("the message that carries CONNECT may have {bytes_max} bytes");
                let error = Error::new(Reason::PACKET_TOO_LARGE, words);
                if !connect::refuse_long_connect(sessions, slot, &[kept, beginning].concat(), &error) {
                    bad_packet(sessions, slot, &error);
                }
            }
            Ok(Some(Ping(payload))) => cx.clients.push_control(&mut cx.env, slot, FrameKind::Pong, payload),
            Ok(Some(Close { .. })) => sessions.hang_up(slot, 1000),
            Ok(Some(_)) => {}
            Ok(None) => break,
            Err(error @ FrameError::TooLarge { .. }) => {
                bad_packet(sessions, slot, &Error::new(Reason::PACKET_TOO_LARGE, error.to_string()));
            }
            Err(error) => sessions.bad_frame(slot, &error),
        }
    }
    framer.give_back(&mut sessions.router.cx.env.pool.spares);
}

/// Handles the packets in `kept` followed by `bytes`, and leaves the rest in `kept`.
#[inline]
fn take_stream(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, kept: &mut Vec<u8>, mut bytes: &[u8]) {
    while !kept.is_empty() {
        let used = take_packets(sessions, slot, kept);
        kept.drain(..used);
        if kept.is_empty() {
            sessions.router.cx.env.pool.spares.keep(std::mem::take(kept));
            break;
        }
        let Some(bytes_max) = packet_max(&mut sessions.router.cx, slot).filter(|_| !bytes.is_empty()) else {
            return kept.extend_from_slice(bytes);
        };
        let header = Header::read(kept, bytes_max).ok().flatten();
        let missing = header.map_or(1, |header| header.packet_bytes - kept.len());
        let (part, rest) = bytes.split_at(missing.min(bytes.len()));
        sessions.router.cx.env.pool.spares.reserve(kept, part.len());
        // Beyond the spares, memory grows with the bytes that have come, and no further than the packet.
        if kept.len() + part.len() > kept.capacity() {
            kept.reserve_exact(kept.len().clamp(part.len(), missing));
        }
        kept.extend_from_slice(part);
        bytes = rest;
    }
    let used = take_packets(sessions, slot, bytes);
    if used < bytes.len() {
        sessions.router.cx.env.pool.spares.reserve(kept, bytes.len() - used);
        kept.extend_from_slice(&bytes[used..]);
    }
}

/// Handles whole packets until the client is held or has ended. Returns their length.
fn take_packets(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, bytes: &[u8]) -> usize {
    use Kind::{Puback, Pubcomp, Publish, Pubrec, Pubrel, Subscribe, Unsubscribe};
    let mut rest = bytes;
    while let Some(&first) = rest.first()
        && let Some(bytes_max) = packet_max(&mut sessions.router.cx, slot)
    {
        let stage = client_of(sessions, slot).stage;
        let read = match stage == Stage::Connect && first != CONNECT {
            true => Err(Error::protocol("it does not begin with the CONNECT of MQTT")),
            false => Frame::read(rest, bytes_max),
        };
        let (frame, mut used) = match read {
            Ok(Some(found)) => found,
            Ok(None) => break,
            Err(error) if stage == Stage::Connect && error.reason == Reason::PACKET_TOO_LARGE => {
                connect::refuse_long_connect(sessions, slot, rest, &error);
                break;
            }
            Err(error) => {
                bad_packet(sessions, slot, &error);
                break;
            }
        };
        let is_traffic =
            matches!(frame.kind(), Publish | Puback | Pubrec | Pubrel | Pubcomp | Subscribe | Unsubscribe);
        if is_traffic && stage == Stage::Connected {
            used = traffic::handle_traffic(sessions, slot, rest, frame, used);
        } else if let Err(error) = rare_packet(sessions, slot, stage, frame) {
            bad_packet(sessions, slot, &error);
        }
        sessions.settle();
        rest = &rest[used..];
    }
    bytes.len() - rest.len()
}

#[inline(never)]
fn rare_packet(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    stage: Stage,
    frame: Frame<'_>,
) -> Result<(), Error> {
    let cx = &mut sessions.router.cx;
    cx.env.metrics.count(Counter::MessagesReceived);
    if stage == Stage::Connect {
        return connect::handle_connect(sessions, slot, frame);
    }
    let unexpected = || Err(Error::protocol(format!("a client may not send {} here", frame.kind().name())));
    if !matches!(frame.kind(), Kind::Pingreq | Kind::Disconnect | Kind::Auth) {
        return unexpected();
    }
    match Packet::read(frame, cx.clients.mqtt(slot).version)? {
        Packet::Pingreq if stage == Stage::Connected => {
            cx.clients.send_packet(&mut cx.env, slot, &Packet::Pingresp);
            Ok(())
        }
        Packet::Disconnect(notice) => ending::handle_disconnect(sessions, slot, &notice),
        Packet::Auth(notice) => authenticating::handle_auth(sessions, slot, notice),
        _ => unexpected(),
    }
}

/// Ends the connection of a client that has broken the protocol.
#[cold]
pub(super) fn bad_packet(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, error: &Error) {
    sessions.count(Counter::ProtocolViolations);
    ending::close(sessions, slot, error.reason, &error.words);
}

/// A WebSocket message may have several packets, so it may be this much longer than one.
const MESSAGE_SLACK_BYTES: usize = 1 << 20;

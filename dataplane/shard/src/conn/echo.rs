//! Listeners that echo every WebSocket message (`listener.echo`), for test suites that do not speak WAMP.
//! Such a connection uses the same code as any other, except for the session.

use crate::conn::Phase;
use crate::conn::conns::Conns;
use crate::conn::queues::Class;
use codec::transport::{Frame, FrameKind};
use codec::wamp::Serializer;
use identity::Slot;
use model::metrics::Counter;
use router::env::ShardEnv;

/// Starts echoing after the upgrade.
pub(crate) fn begin_echo(conns: &mut Conns, env: &ShardEnv, slot: Slot) {
    conns.logged_in(env, slot, Phase::Echo);
    if let Some(framer) = &mut conns.at(slot).framer {
        framer.accept_any_type();
    }
}

/// Echoes the messages in received bytes.
#[cold]
pub(crate) fn echo(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, mut chunk: &mut [u8]) {
    let Some(mut framer) = conns.at(slot).framer.take() else { return };
    let id = conns.at(slot).id;
    loop {
        // The payload is copied so that the framer can be asked for the frame's type.
        let (mut message, is_compressed) = match framer.next(&mut chunk) {
            Ok(Some(Frame::Message(payload))) => (payload.to_vec(), false),
            Ok(Some(Frame::Compressed(payload))) => (payload.to_vec(), true),
            Ok(Some(Frame::Ping(payload))) => {
                conns.push_control(env, slot, FrameKind::Pong, payload);
                continue;
            }
            Ok(Some(Frame::Pong(_))) => continue,
            // Only reported after `Framer::skip_too_large`.
            Ok(Some(Frame::TooLarge(_))) => return conns.close(env, slot, 1009),
            Ok(Some(Frame::Close { code })) => {
                return conns.close(env, slot, if code == 1005 { 1000 } else { code });
            }
            Ok(None) => break,
            Err(error) => return conns.close(env, slot, error.close_code()),
        };
        env.metrics.count(Counter::MessagesReceived);
        let message_max = conns.listener(slot).message_max as usize;
        let conn = conns.at(slot);
        // The serializer determines whether messages are text or binary.
        conn.serializer = if framer.is_text() { Serializer::Json } else { Serializer::Cbor };
        if is_compressed {
            let payload = std::mem::take(&mut message);
            if let Err(error) = conns.inflate(slot, &payload, message_max, &mut message) {
                return conns.close(env, slot, error.close_code());
            }
        }
        conns.push(env, slot, Class::Reply, |_, out| out.extend_from_slice(&message));
        if !conns.is_read(id) {
            return;
        }
    }
    conns.at(slot).framer = Some(framer);
}

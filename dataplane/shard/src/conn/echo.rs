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

impl Conns {
    /// Starts echoing after the upgrade.
    pub(crate) fn begin_echo(&mut self, env: &ShardEnv, slot: Slot) {
        self.logged_in(env, slot, Phase::Echo);
        if let Some(framer) = &mut self.at(slot).framer {
            framer.accept_any_type();
        }
    }

    /// Echoes the messages in received bytes.
    #[cold]
    pub(crate) fn echo(&mut self, env: &mut ShardEnv, slot: Slot, mut chunk: &mut [u8]) {
        let Some(mut framer) = self.at(slot).framer.take() else { return };
        let id = self.at(slot).id;
        loop {
            // The payload is copied so that the framer can be asked for the frame's type.
            let (mut message, is_compressed) = match framer.next(&mut chunk) {
                Ok(Some(Frame::Message(payload))) => (payload.to_vec(), false),
                Ok(Some(Frame::Compressed(payload))) => (payload.to_vec(), true),
                Ok(Some(Frame::Ping(payload))) => {
                    self.push_control(env, slot, FrameKind::Pong, payload);
                    continue;
                }
                Ok(Some(Frame::Pong(_))) => continue,
                // Only reported after `Framer::skip_too_large`.
                Ok(Some(Frame::TooLarge(_))) => return self.close(env, slot, 1009),
                Ok(Some(Frame::Close { code })) => {
                    return self.close(env, slot, if code == 1005 { 1000 } else { code });
                }
                Ok(None) => break,
                Err(error) => return self.close(env, slot, error.close_code()),
            };
            env.metrics.count(Counter::MessagesReceived);
            let message_max = self.listener(slot).message_max as usize;
            let conn = self.at(slot);
            // The serializer determines whether messages are text or binary.
            conn.serializer = if framer.is_text() { Serializer::Json } else { Serializer::Cbor };
            if is_compressed {
                let payload = std::mem::take(&mut message);
                if let Err(error) = self.inflate(slot, &payload, message_max, &mut message) {
                    return self.close(env, slot, error.close_code());
                }
            }
            self.push(env, slot, Class::Reply, |_, out| out.extend_from_slice(&message));
            if !self.is_read(id) {
                return;
            }
        }
        self.at(slot).framer = Some(framer);
    }
}

//! Limits for incoming messages.

use crate::conn::Phase;
use crate::conn::conns::Conns;
use base::limits::LOGIN_MESSAGE_BYTES_MAX;
use codec::transport::Framer;
use identity::Slot;
use router::env::ShardEnv;

/// Limits that hold for a connection from now on.
#[derive(Clone, Copy, Debug)]
pub(super) struct MessageBound {
    /// Longest message, in bytes.
    message_max: usize,
    /// Longer messages are skipped and answered with an error instead of closing the connection.
    skips: bool,
}

impl MessageBound {
    fn hold(self, framer: &mut Framer) {
        framer.set_message_bytes_max(self.message_max);
        framer.skip_too_large(self.skips);
    }
}

impl Conns {
    /// Ends a successful login: the connection begins to serve its client.
    pub(crate) fn logged_in(&mut self, env: &ShardEnv, slot: Slot, phase: Phase) {
        self.at(slot).phase = phase;
        self.uncount_login(slot);
        self.set_deadline(env, slot, self.config.timeouts.ping_interval);
        self.bound_messages(slot);
    }

    /// Sets the maximum message length from now on, even while the framer is in use.
    pub(super) fn bound_messages(&mut self, slot: Slot) {
        let listener_max = self.listener(slot).message_max as usize;
        let conn = self.at(slot);
        // Only sessions get an error for messages that are too long.
        let skips = matches!(conn.phase, Phase::Open | Phase::Carrying);
        let message_max = match skips || conn.phase == Phase::Echo {
            true => listener_max,
            false => LOGIN_MESSAGE_BYTES_MAX,
        };
        let bound = MessageBound { message_max, skips };
        match &mut conn.framer {
            Some(framer) => bound.hold(framer),
            None if conn.mqtt.is_some() => {}
            None => self.new_bound = Some(bound),
        }
    }

    /// Applies limits that have changed while a framer is in use.
    #[inline]
    pub fn update_framer(&mut self, framer: &mut Framer) {
        if let Some(bound) = self.new_bound.take() {
            bound.hold(framer);
        }
    }
}

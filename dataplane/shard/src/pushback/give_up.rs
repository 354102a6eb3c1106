//! Gives up a receiver that would otherwise keep its senders from serving other clients.

use crate::conn::conns::Conns;
use crate::pushback::Pushback;
use identity::ConnId;
use model::metrics::Counter;
use router::Router;
use router::error::RouterError;

impl Pushback {
    /// Ends the open calls of a WAMP session, and the connection of an MQTT client.
    pub(super) fn give_up(&mut self, Router { cx, dealer, .. }: &mut Router<Conns>, id: ConnId) {
        let Some(conn) = cx.clients.get(id).filter(|conn| conn.session.is_some()) else { return };
        let (client, session) = (conn.origin, conn.session.as_ref().map(|session| session.id));
        let outcome = if conn.mqtt.is_some() {
            cx.clients.overflow(id);
            "disconnected a client"
        } else {
            let text = "this session reads its results too slowly (slow_receiver.hold_max)";
            let calls = dealer.give_up_calls(cx, id.slot, RouterError::Unavailable, text);
            if calls == 0 {
                return;
            }
            cx.env.metrics.add(Counter::CallsOfSlowCallers, calls as u64);
            "ended the calls of a client"
        };
        if self.log_limiter.admit(cx.env.now, 0).is_some() {
            tracing::warn!(
                %client,
                session,
                "{outcome} that reads too slowly; raise slow_receiver.hold_max to let its senders wait longer"
            );
        }
    }
}

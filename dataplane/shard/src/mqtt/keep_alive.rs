//! Ends connections that stay silent for one and a half times their keep-alive (MQTT 5, 3.1.2.10).
//!
//! Only input counts: the kernel takes output for a dead peer too. A client that is not read is not silent.

use crate::conn::mqtt::Stage;
use crate::conn::vitals::{EXAMINE_NS, Vitals};
use crate::output::Output;
use crate::wamp::Sessions;
use codec::mqtt::Reason;
use identity::ConnId;
use model::metrics::Counter;
use router::core::timers::{TICK, Tick, ticks};
use std::time::Duration;

impl Sessions {
    /// Handles the timer of a connection with a session.
    pub(crate) fn check_mqtt(&mut self, id: ConnId) {
        self.end_late_round(id.slot);
        let clients = &mut self.router.cx.clients;
        if clients.mqtt(id.slot).stage == Stage::Ended {
            let deadline = clients.at(id.slot).deadline;
            return clients.schedule(id.slot, deadline);
        }
        let left = self.silence_left(id.slot);
        let cx = &mut self.router.cx;
        // Clients without a keep-alive are watched like those of WAMP.
        let Some(left) = left else { return cx.clients.check_idle(&mut cx.core, id) };
        if left == 0 {
            cx.core.budget.spend(EXAMINE_NS);
            cx.clients.outputs.push_back(Output::Examine(id));
        }
        cx.clients.at(id.slot).scheduled = Tick::MAX;
        cx.clients.set_deadline(&cx.core, id.slot, TICK * left);
    }

    /// Takes what the kernel knows of a connection with a session.
    pub(crate) fn mqtt_examined(&mut self, id: ConnId, vitals: Vitals) {
        if self.end_if_heard_out(id.slot, vitals) {
            return;
        }
        let cx = &mut self.router.cx;
        if cx.clients.mqtt(id.slot).keep_alive_s > 0 {
            self.end_if_silent(id.slot, vitals);
        } else if cx.clients.is_dead(&mut cx.core, id, vitals) {
            let cause = "it neither answers nor takes data (timeouts.ping_timeout)";
            cx.clients.log_end(&cx.core, id.slot, Reason::KEEP_ALIVE_TIMEOUT, cause);
            self.forget(id.slot);
        }
    }

    /// Ends a connection whose time is over, unless the kernel has input of it.
    fn end_if_silent(&mut self, slot: u32, vitals: Vitals) {
        if vitals.unread {
            self.router.cx.clients.at(slot).last_heard = self.router.cx.core.tick;
        } else if self.silence_left(slot) == Some(0) {
            let cx = &mut self.router.cx;
            cx.core.metrics.count(Counter::PingTimeouts);
            let seconds = cx.clients.mqtt(slot).keep_alive_s;
            let words = format!("nothing arrived for one and a half times the keep-alive of {seconds} s");
            self.end_mqtt(slot, Reason::KEEP_ALIVE_TIMEOUT, &words);
        }
    }

    pub(super) fn begin_keep_alive(&mut self, slot: u32) {
        self.router.cx.clients.at(slot).last_heard = self.router.cx.core.tick;
        if let Some(left) = self.silence_left(slot) {
            self.router.cx.clients.set_deadline(&self.router.cx.core, slot, TICK * left);
        }
    }

    /// How much longer the client may stay silent; `None` without a keep-alive.
    fn silence_left(&mut self, slot: u32) -> Option<Tick> {
        let (tick, conn) = (self.router.cx.core.tick, self.router.cx.clients.at(slot));
        let mqtt = conn.mqtt.as_ref().filter(|mqtt| mqtt.keep_alive_s > 0)?;
        if conn.paused || mqtt.stage != Stage::Connected {
            conn.last_heard = tick;
        }
        // The last input may have come at the end of its tick.
        let patience = ticks(Duration::from_secs(mqtt.keep_alive_s.into()) * 3 / 2) + 1;
        Some((conn.last_heard + patience).saturating_sub(tick))
    }
}

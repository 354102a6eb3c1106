//! Ends connections that stay silent for one and a half times their keep-alive (MQTT 5, 3.1.2.10).
//!
//! Only input counts: the kernel takes output for a dead peer too. A client that is not read is not silent.

use crate::conn::conns::Conns;
use crate::conn::mqtt::{Stage, log};
use crate::conn::vitals::{self, EXAMINE_NS, Vitals};
use crate::mqtt::persistent::guards;
use crate::mqtt::{WithMqtt, ending, outranked, takeover};
use crate::output::Output;
use crate::service::{Sessions, presence};
use codec::mqtt::Reason;
use identity::{ConnId, Slot};
use model::metrics::Counter;
use router::context::Context;
use router::env::timers::{TICK, Tick, ticks};
use std::time::Duration;

/// Handles the timer of a connection with a session.
pub(crate) fn check(sessions: &mut Sessions<impl WithMqtt>, id: ConnId) {
    guards::stop_waiting(sessions, id.slot);
    takeover::end_late_round(sessions, id.slot);
    let clients = &mut sessions.router.cx.clients;
    if clients.mqtt(id.slot).stage == Stage::Ended {
        let deadline = clients.at(id.slot).deadline;
        return clients.schedule(id.slot, deadline);
    }
    let left = silence_left(&mut sessions.router.cx, id.slot);
    let cx = &mut sessions.router.cx;
    // Clients without a keep-alive are watched like those of WAMP.
    let Some(left) = left else { return vitals::check_idle(&mut cx.clients, &mut cx.env, id) };
    if left == 0 {
        cx.env.budget.spend(EXAMINE_NS);
        cx.clients.ask_driver(Output::Examine(id));
    }
    cx.clients.at(id.slot).scheduled = Tick::MAX;
    cx.clients.set_deadline(&cx.env, id.slot, TICK * left);
}

/// Takes what the kernel knows of a connection with a session.
pub(crate) fn examined(sessions: &mut Sessions<impl WithMqtt>, id: ConnId, vitals: Vitals) {
    if outranked::end_if_all_is_read(sessions, id.slot, vitals) {
        return;
    }
    let cx = &mut sessions.router.cx;
    if cx.clients.mqtt(id.slot).keep_alive_s > 0 {
        end_if_silent(sessions, id.slot, vitals);
    } else if vitals::is_dead(&mut cx.clients, &mut cx.env, id, vitals) {
        let cause = "it neither answers nor takes data (timeouts.ping_timeout)";
        log::end(&mut cx.clients, &cx.env, id.slot, Reason::KEEP_ALIVE_TIMEOUT, cause);
        presence::note_reason(sessions, id.slot, presence::Reason::Silent);
        sessions.forget(id.slot);
    }
}

/// Ends a connection whose time is over, unless the kernel has input of it.
fn end_if_silent(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, vitals: Vitals) {
    if vitals.unread {
        sessions.conn(slot).last_heard = sessions.router.cx.env.tick;
    } else if silence_left(&mut sessions.router.cx, slot) == Some(0) {
        let cx = &mut sessions.router.cx;
        cx.env.metrics.count(Counter::PingTimeouts);
        let seconds = cx.clients.mqtt(slot).keep_alive_s;
        let words = format!("nothing arrived for one and a half times the keep-alive of {seconds} s");
        ending::close(sessions, slot, Reason::KEEP_ALIVE_TIMEOUT, &words);
    }
}

pub(super) fn begin_keep_alive(cx: &mut Context<Conns>, slot: Slot) {
    cx.clients.at(slot).last_heard = cx.env.tick;
    if let Some(left) = silence_left(cx, slot) {
        cx.clients.set_deadline(&cx.env, slot, TICK * left);
    }
}

/// How much longer the client may stay silent; `None` without a keep-alive.
fn silence_left(cx: &mut Context<Conns>, slot: Slot) -> Option<Tick> {
    let (tick, conn) = (cx.env.tick, cx.clients.at(slot));
    let mqtt = conn.mqtt.as_ref().filter(|mqtt| mqtt.keep_alive_s > 0)?;
    if conn.paused || mqtt.stage != Stage::Connected {
        conn.last_heard = tick;
    }
    // The last input may have come at the end of its tick.
    let patience = ticks(Duration::from_secs(mqtt.keep_alive_s.into()) * 3 / 2) + 1;
    Some((conn.last_heard + patience).saturating_sub(tick))
}

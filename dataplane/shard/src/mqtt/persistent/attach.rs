//! Joins a connection to its stored session, and parts them (MQTT 5, 3.1.2.4 and 3.1.2.11.2).

use crate::conn::conns::Conns;
use crate::conn::mqtt::outbox;
use crate::mqtt::persistent::filters::wanted_of;
use crate::mqtt::persistent::{Restoring, guards, stored_wills};
use crate::mqtt::{WithMqtt, client_of, connect, ending, subscribe, wills};
use crate::service::Sessions;
use codec::mqtt::Reason;
use identity::Slot;
use model::inbox::{Open, Opened, Request, client_key};
use router::context::Context;
use router::env::lines::Continuation;

/// Most messages that are on their way to one client.
const WINDOW_MAX: u16 = 1_024;

/// Goes on with a client that has logged in. Only one that has or wants a stored session needs the inbox.
pub(crate) fn attach_session(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    let (client, user) =
        (stored_name(&mut sessions.router.cx, slot), connect::user_of(&mut sessions.router.cx, slot));
    let cx = &mut sessions.router.cx;
    let realm = cx.routes.realms[cx.clients.session(slot).realm].id;
    let mqtt = cx.clients.mqtt(slot);
    let (clean_start, expiry_s) = (mqtt.clean_start, mqtt.session_expiry_s);
    if expiry_s == 0 && !cx.routes.interests.has_client(|| client_key(realm, &client)) {
        return guards::accept_guarded(sessions, slot);
    }
    if !cx.env.lines.channel.is_linked() || cx.env.lines.is_full() {
        let words = "this node's control plane, which stores sessions, is away or busy; try again";
        return ending::close(sessions, slot, Reason::SERVER_UNAVAILABLE, words);
    }
    let will = mqtt.will.as_deref().filter(|_| expiry_s > 0 || !clean_start).map(stored_wills::stored);
    // The backlog keeps to `mqtt.inflight_max`. As the inbox's window it would cost a flush for so few.
    let window = if mqtt.version.is_v5() { mqtt.receive_max.min(WINDOW_MAX) } else { WINDOW_MAX };
    cx.env.lines.open(Some(slot), Open { realm, client, user, clean_start, expiry_s, window, will });
    guards::report_return(cx, slot);
}

/// The name of a client's session in the inbox. Each user has client ids of its own.
pub(crate) fn stored_name(cx: &mut Context<Conns>, slot: Slot) -> String {
    let user = connect::user_of(cx, slot);
    let id = &cx.clients.mqtt(slot).client_id;
    if user.is_empty() { id.to_string() } else { format!("{id}\0{user}") }
}

pub(super) fn restore_session(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, opened: Opened) {
    let Opened { is_present, expiry_s, filters, held, sent } = opened;
    let cx = &mut sessions.router.cx;
    let mqtt = cx.clients.mqtt(slot);
    if let (Some(line), 0, true) = (cx.env.lines.of_slot(slot), mqtt.session_expiry_s, mqtt.clean_start) {
        // The line has only discarded the stored session.
        cx.env.lines.close(line, None, false);
        return guards::accept_guarded(sessions, slot);
    }
    if let Some(greeting) = mqtt.greeting.as_mut().filter(|_| expiry_s < mqtt.session_expiry_s) {
        (mqtt.session_expiry_s, greeting.answer.session_expiry) = (expiry_s, Some(expiry_s));
    }
    mqtt.receive_max = mqtt.receive_max.min(WINDOW_MAX);
    mqtt.flow.resume(held, sent);
    let wanted = filters.iter().map(|filter| (filter.text.clone(), wanted_of(filter))).collect();
    sessions
        .frontends
        .mqtt()
        .persistent
        .restoring
        .insert(slot, Restoring { is_present, filters, early: Vec::new(), has_long_backlog: false });
    subscribe::restore_filters(sessions, slot, wanted);
}

/// Leaves the session of an ending connection to the inbox, with its will if that has a delay. Other
/// wills are published here, so they precede whatever the client's next connection publishes.
pub(crate) fn detach_session(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    sessions.frontends.mqtt().persistent.restoring.remove(&slot);
    sessions.router.cx.env.lines.end_guard(slot);
    let Some(line) = sessions.router.cx.env.lines.of_slot(slot) else { return };
    let mqtt = client_of(sessions, slot);
    let expiry_s = mqtt.session_expiry_s;
    let with_will = match mqtt.will.take() {
        Some(will) if will.delay_s.min(expiry_s) > 0 => wills::may_publish_will(sessions, slot, &will),
        Some(will) => {
            wills::publish_will(sessions, slot, &will);
            false
        }
        None => false,
    };
    let cx = &mut sessions.router.cx;
    if cx.env.lines.is_of_member(line) {
        let unfinished = Request::Unfinished(outbox::unfinished_ids(&mut cx.clients, slot));
        cx.env.lines.request(line, unfinished, Continuation::Nothing);
    }
    cx.env.lines.close(line, Some(expiry_s), with_will);
}

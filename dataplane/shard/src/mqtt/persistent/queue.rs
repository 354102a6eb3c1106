//! Sends a client the messages of its queue, and stores its acknowledgements (MQTT 5, 4.3 and 4.4).

use crate::conn::conns::Conns;
use crate::conn::mqtt::flow::Step;
use crate::conn::mqtt::outlet::Sending;
use crate::conn::mqtt::{answers, outbox};
use crate::mqtt::{WithMqtt, ending, publish};
use crate::service::Sessions;
use base::ids::Match;
use codec::mqtt::{Frame, Kind, PACKET_BYTES_MAX, Publish, Qos, Reason, Version};
use identity::Slot;
use model::inbox::{Body, Delivery, Down, PACKET_ID_MAX, Request};
use model::security::{Coverage, Permission};
use router::broker::deposits::INBOX;
use router::context::Context;
use router::env::lines::Continuation;
use router::values::Published;
use router::values::delivery::{self, Message};
use router::values::extra::Extra;

/// Handles [`Down::Deliver`] or [`Down::Release`].
pub(super) fn take_queued(sessions: &mut Sessions<impl WithMqtt>, line: u64, sequence: u64, down: Down) {
    let cx = &mut sessions.router.cx;
    let Some(slot) = cx.env.lines.delivered(line, sequence) else { return };
    if let Some(restoring) = sessions.frontends.mqtt().persistent.restoring.get_mut(&slot) {
        return restoring.early.push(down);
    }
    match down {
        Down::Release { packet, .. } => outbox::resend_release(&mut cx.clients, &mut cx.env, slot, packet),
        Down::Deliver { delivery, .. } => match send_queued(sessions, slot, &delivery) {
            Some(()) => {}
            // The client may hold the id, and would take the next message with it for a repetition.
            None if delivery.is_duplicate && delivery.qos == Qos::Two as u8 => {
                store_step(sessions, slot, delivery.packet, Step::Received);
            }
            None => sessions.router.cx.env.lines.request(
                line,
                Request::Skipped(delivery.packet),
                Continuation::Nothing,
            ),
        },
        _ => {}
    }
}

/// `None`: the client may not get the message, or it has no form in MQTT.
fn send_queued(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, queued: &Delivery) -> Option<()> {
    let (cx, name, mut converted) =
        (&mut sessions.router.cx, &mut sessions.frontends.mqtt().persistent.topic, Vec::new());
    let session = cx.clients.session(slot);
    let (realm, who) = (session.realm, &session.identity);
    let space = cx.routes.realms[realm].rules.space();
    let (uri, message) = if queued.packet > PACKET_ID_MAX {
        let message = sent_before(&queued.body)?;
        (space.uri(message.topic, name).ok()?, message)
    } else {
        let published @ Published { topic: uri, extra, from, payload, .. } =
            Published::from_body(&queued.body)?;
        Extra::parse(extra).filter(|extra| extra.admits(session.id, who.name(), &who.authrole))?;
        let payload = space.format(uri).bytes(from, payload, &mut converted)?;
        (uri, Message { topic: space.topic(uri, name)?, delivery: published.delivery(), payload })
    };
    if cx.coverage(slot, realm, Permission::Subscribe, (Match::Exact, uri)) != Coverage::Whole {
        return None;
    }
    let Delivery { packet: id, qos, is_duplicate: dup, retain, ref identifiers, .. } = *queued;
    let sending = Sending { qos: Qos::new(qos)?, retain, identifiers, id, dup, ..Sending::default() };
    outbox::send_message(&mut cx.clients, &mut cx.env, slot, &message, &sending);
    Some(())
}

/// Answers the client's PUBREL once the id is free on disk: the client may then use it for a new message.
pub(crate) fn store_release(cx: &mut Context<Conns>, slot: Slot, line: u64, id: u16) {
    cx.env.lines.request(
        line,
        Request::Free(id),
        Continuation::Owed(answers::owe(&mut cx.clients, slot, Kind::Pubcomp, id)),
    );
    publish::bound_answers(cx, slot);
}

pub(crate) fn store_step(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, id: u16, step: Step) {
    let (request, continuation) = match step {
        Step::Received => (Request::Received(id), Continuation::Release(id)),
        Step::Done => (Request::Acknowledged(id), Continuation::Nothing),
    };
    let env = &mut sessions.router.cx.env;
    env.lines.request_for(slot, request, continuation);
    // The inbox sets the pace of its own messages, but not of the others.
    if id > PACKET_ID_MAX && env.lines.is_full() {
        ending::close(
            sessions,
            slot,
            Reason::SERVER_BUSY,
            "too much waits to be stored for lasting sessions",
        );
    } else if id > PACKET_ID_MAX && env.lines.is_crowded() {
        env.crowded(INBOX);
    }
}

/// Reads the packet of a [`Request::Sent`].
fn sent_before(body: &Body) -> Option<Message<'_>> {
    let (frame, _) = Frame::read(&body.0, PACKET_BYTES_MAX).ok()??;
    let Publish { topic, properties, payload, .. } = Publish::read(frame, Version::V5).ok()?;
    let delivery = delivery::Delivery { properties, ..delivery::Delivery::default() };
    Some(Message { topic: str::from_utf8(topic).ok()?, delivery, payload })
}

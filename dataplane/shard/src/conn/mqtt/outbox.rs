//! Delivers messages to the MQTT clients of a shard, and takes their acknowledgements.

use crate::conn::conns::Conns;
use crate::conn::delivery::RECEIVER_NS;
use crate::conn::mqtt::answers;
use crate::conn::mqtt::flow::{Notice, Step};
use crate::conn::mqtt::outlet::{Outlet, PreparedRun, PreparedSeries, Sending};
use codec::mqtt::{Ack, Error, Kind, Qos, Reason};
use identity::Slot;
use model::metrics::Counter;
use router::env::ShardEnv;
use router::values::delivery::{Delivery, Message, Receiver, Run, Short};
use std::collections::BTreeSet;

/// A client with fewer queued bytes has room for messages that can wait elsewhere.
pub(crate) const ROOMY_BYTES: usize = 256 << 10;

/// See [`Clients::messages`](router::context::Clients::messages).
#[inline(always)]
pub(crate) fn deliver_run<const RETAINED: bool>(
    conns: &mut Conns,
    env: &mut ShardEnv,
    run: &Run<'_>,
    receivers: &[Receiver],
) {
    let prepared = PreparedRun::new(env, run, receivers.len() > 1);
    let (mut identifiers, mut clients) = (std::mem::take(&mut conns.post.identifiers), 0);
    for matching in receivers.chunk_by(|one, other| one.slot == other.slot) {
        let (mut qos, mut retain) = (Qos::Zero, RETAINED);
        identifiers.clear();
        for Receiver { wanted, .. } in matching {
            qos = qos.max(wanted.qos.min(run.delivery.qos));
            retain |= run.delivery.retain && wanted.retain_as_published;
            if wanted.identifier != 0 {
                identifiers.push(wanted.identifier);
            }
        }
        let Receiver { slot, wanted } = matching[0];
        let has_queue = || matching.iter().any(|it| it.wanted.qos != Qos::Zero);
        if run.delivery.is_deposited && wanted.is_persistent && !RETAINED && has_queue() {
            continue;
        }
        let sending = Sending { qos, retain, identifiers: &identifiers, ..Sending::default() };
        with_outlet(
            conns,
            env,
            slot,
            #[inline(always)]
            |outlet| {
                if RETAINED {
                    outlet.send_retained(&prepared, &sending);
                } else {
                    outlet.send(&prepared, &sending);
                }
                clients += 1;
            },
        );
    }
    conns.post.identifiers = identifiers;
    conns.post.encodings.clear(&mut env.pool);
    let counter = if RETAINED { Counter::EventsReplayed } else { Counter::Events };
    env.metrics.add(counter, (clients * run.payloads.len()) as u64);
    env.budget.spend((clients + run.payloads.len()) * RECEIVER_NS);
}

/// See [`Clients::series`](router::context::Clients::series).
pub(crate) fn deliver_series(
    conns: &mut Conns,
    env: &mut ShardEnv,
    series: &[Short<'_>],
    receivers: &[Receiver],
) {
    let (mut prepared, mut clients) = (PreparedSeries::new(series, receivers.len() > 1), 0);
    for matching in receivers.chunk_by(|one, other| one.slot == other.slot) {
        let mut is_sent = false;
        if matching.iter().all(|receiver| receiver.wanted.identifier == 0) {
            with_outlet(conns, env, matching[0].slot, |outlet| is_sent = outlet.send_series(&mut prepared));
        }
        clients += usize::from(is_sent);
        for &Short { topic, payload } in if is_sent { &[] } else { series } {
            let run = Run { topic, delivery: &Delivery::default(), payloads: &[payload] };
            deliver_run::<false>(conns, env, &run, matching);
        }
    }
    prepared.end(&mut env.pool);
    for counter in [Counter::Events, Counter::MessagesSent, Counter::MqttSent0] {
        env.metrics.add(counter, (clients * series.len()) as u64);
    }
    env.budget.spend((clients + series.len()) * RECEIVER_NS);
}

/// See [`Clients::shared_message`](router::context::Clients::shared_message).
pub(crate) fn deliver_shared(
    conns: &mut Conns,
    env: &mut ShardEnv,
    message: &Message<'_>,
    member: Receiver,
    token: u64,
) {
    let (Receiver { slot, wanted }, delivery) = (member, &message.delivery);
    let (qos, retain) = (wanted.qos.min(delivery.qos), delivery.retain && wanted.retain_as_published);
    let identifier = (wanted.identifier != 0).then_some(wanted.identifier);
    let sending = Sending { qos, retain, identifiers: identifier.as_slice(), token, ..Sending::default() };
    send_message(conns, env, slot, message, &sending);
}

/// The tokens of the messages that a client has been sent and has not acknowledged.
pub(crate) fn sent_tokens(conns: &mut Conns, slot: Slot) -> BTreeSet<u64> {
    conns.mqtt(slot).flow.busy.iter().flat_map(|busy| busy.window.tokens.values().copied()).collect()
}

/// See [`Request::Unfinished`](model::inbox::Request::Unfinished).
pub(crate) fn unfinished_ids(conns: &mut Conns, slot: Slot) -> Vec<u16> {
    conns.mqtt(slot).flow.busy.iter().flat_map(|busy| busy.window.unfinished()).collect()
}

/// Sends one message to one client, now or when it has room.
pub(crate) fn send_message(
    conns: &mut Conns,
    env: &mut ShardEnv,
    slot: Slot,
    message: &Message<'_>,
    sending: &Sending<'_>,
) {
    env.budget.spend(RECEIVER_NS);
    with_outlet(conns, env, slot, |outlet| {
        if message.delivery.has_expired(outlet.env.unix_ms()) && !sending.dup {
            return outlet.discard(sending, Counter::DroppedExpired);
        }
        outlet.env.metrics.count(Counter::Events);
        outlet.send(&PreparedRun::new(outlet.env, &message.as_run(), false), sending);
    });
}

/// Sends PUBREL for a message of a persistent session, which may be of an earlier connection.
pub(crate) fn resend_release(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, id: u16) {
    conns.mqtt(slot).flow.busy().window.open_stored(id, Kind::Pubcomp);
    answers::push_ack(conns, env, slot, Ack::new(Kind::Pubrel, id), "");
}

/// Whether few messages wait ahead of a further page of retained ones. If not, [`Notice::Room`] follows
/// when that is so. The first pages may wait behind their SUBACK.
pub(crate) fn has_page_room(conns: &mut Conns, slot: Slot) -> bool {
    let queued = conns.at(slot).out.bytes();
    let flow = &mut conns.mqtt(slot).flow;
    let ahead = flow.busy.as_ref().and_then(|busy| busy.open_replay_bytes()).unwrap_or(flow.backlog_bytes());
    let has_room = queued + ahead < ROOMY_BYTES && (ahead == 0 || flow.filters.is_some());
    flow.wants_room |= !has_room;
    has_room
}

/// See [`Clients::expect_pages`](router::context::Clients::expect_pages).
pub(crate) fn set_replay(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, is_open: bool) {
    with_outlet(conns, env, slot, |outlet| {
        if is_open {
            outlet.open_replay();
        } else {
            outlet.close_replay();
            outlet.client.flow.shrink();
        }
    });
}

/// Goes on with the messages that wait for a client.
pub(crate) fn refill(conns: &mut Conns, env: &mut ShardEnv, slot: Slot) {
    if conns.at(slot).backlog_bytes() > 0 {
        with_outlet(conns, env, slot, |outlet| outlet.refill());
    }
    if std::mem::take(&mut conns.mqtt(slot).flow.wants_room) && has_page_room(conns, slot) {
        notify(conns, slot, Notice::Room);
    }
}

/// Takes the PUBACKs at the start of `bytes` that need no closer look. Returns how many they are.
#[inline]
pub(crate) fn take_pubacks(conns: &mut Conns, slot: Slot, bytes: &[u8]) -> usize {
    conns.mqtt(slot).flow.busy().window.take_pubacks(bytes)
}

/// Handles PUBACK, PUBREC or PUBCOMP. Those for unknown ids may be of an earlier session.
pub(crate) fn take_ack(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, ack: Ack) -> Result<(), Error> {
    let (Ack { kind, id, reason }, is_persistent) = (ack, conns.mqtt(slot).flow.is_persistent);
    let window = &mut conns.mqtt(slot).flow.busy().window;
    let goes_on = kind == Kind::Pubrec && !reason.is_error();
    let mut release = Ack::new(Kind::Pubrel, id);
    match window.awaited(id) {
        // A queue sends its own PUBREL, once the first PUBREC is stored.
        None | Some(Kind::Pubcomp) if goes_on && is_persistent => return Ok(()),
        None => release.reason = Reason::PACKET_ID_NOT_FOUND,
        Some(awaited) if awaited == kind || goes_on && awaited == Kind::Pubcomp => {
            window.advance(id, goes_on.then_some(Kind::Pubcomp));
            if let Some(token) = window.tokens.remove(&id) {
                notify(conns, slot, Notice::Ended { token });
            }
            if is_persistent {
                let step = if goes_on { Step::Received } else { Step::Done };
                notify(conns, slot, Notice::Stored { id, step });
                return Ok(());
            }
        }
        Some(awaited) => {
            let words = format!("packet {id} awaits {}, not {}", awaited.name(), kind.name());
            return Err(Error::protocol(words));
        }
    }
    if goes_on {
        answers::push_ack(conns, env, slot, release, "");
    }
    Ok(())
}

pub(crate) fn notify(conns: &mut Conns, slot: Slot, notice: Notice) {
    let id = conns.at(slot).id;
    conns.post.notices.push((id, notice));
}

/// Drops the state of a client whose session has ended.
pub(crate) fn end_flow(conns: &mut Conns, env: &mut ShardEnv, slot: Slot) {
    let flow = std::mem::take(&mut conns.mqtt(slot).flow);
    conns.queued_bytes -= flow.backlog_bytes();
    env.metrics.add(Counter::DroppedSlow, flow.busy.map_or(0, |busy| busy.backlog.len() as u64));
}

/// Calls `act` unless the session has ended, and accounts for the bytes that it queues.
#[inline(always)]
fn with_outlet(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, act: impl FnOnce(&mut Outlet<'_>)) {
    let Some(Some(conn)) = conns.slots.get_mut(slot.index()) else { return };
    let (Some(client), Some(_)) = (&mut conn.mqtt, &conn.session) else { return };
    let mut outlet = Outlet {
        env,
        post: &mut conns.post,
        overflowed: &mut conns.overflowed,
        id: conn.id,
        client,
        out: &mut conn.out,
        packet_max: conn.peer_message_max as usize,
    };
    let before = outlet.bytes();
    act(&mut outlet);
    conns.queued_bytes = conns.queued_bytes + outlet.bytes() - before;
    if !conn.dirty && !conn.out.is_empty() {
        conn.dirty = true;
        conns.ready.push(slot);
    }
}

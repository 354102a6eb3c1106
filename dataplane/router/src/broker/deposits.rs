//! Hands publications to the inbox, which stores them for persistent subscribers.
//!
//! A deposited publication is still routed to all other receivers. Its live copy carries a mark, by which
//! persistent sessions skip it. Invariant: its publisher is acknowledged only after the inbox has stored it.

use crate::broker::Broker;
use crate::broker::publish::Publish;
use crate::context::{self, Clients, Context};
use crate::env::ShardEnv;
use crate::env::lines::{Continuation, Lines};
use crate::error::RouterError;
use crate::values::Published;
use crate::values::delivery::{Delivery, Qos, Source};
use crate::values::extra::with_delivery;
use base::ids::RealmId;
use identity::Slot;
use model::inbox::{Deposit, Request};
use model::metrics::Counter;

/// Stands for the inbox among the slots of crowded connections.
pub const INBOX: Slot = Slot::NONE;

/// Estimated cost of a deposit, besides a nanosecond per byte.
const DEPOSIT_NS: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Deposited {
    No,
    Timed,
    /// The publisher waits for the inbox without a time limit, and for no other node: after an error it would
    /// give up a message that is stored, or send it as a new one.
    Untimed,
    /// Too much waits for the inbox, so the publisher got an error. The publication must not be routed.
    Refused,
}

impl Broker {
    /// Stores a publication as far as persistent sessions need it: the message for those that get it, the
    /// packet id for one that sends it with QoS 2. `marked` has the options of the live copy, where they
    /// differ from the publisher's.
    #[inline(never)]
    pub(super) fn deposit(
        &mut self,
        cx: &mut Context<impl Clients>,
        publish: &Publish<'_>,
        published: Published<'_>,
        marked: &mut Vec<u8>,
    ) -> Deposited {
        let Publish { publisher: slot, realm, route: at, request, .. } = *publish;
        let Published { topic, publication, extra, is_acknowledged: is_awaited, .. } = published;
        let delivery = published.delivery();
        let (has_persistent, shares) = (cx.routes.cache.at(at).has_persistent, self.shared.take_deposits());
        let is_mqtt = delivery.source != Source::default();
        if has_persistent && delivery.qos != Qos::Zero {
            cx.env.lines.note_deposited(slot, topic);
        }
        let is_queued = |lines: &Lines| delivery.qos != Qos::Zero || lines.follows_deposits(slot, topic);
        let is_wanted = has_persistent && is_queued(&cx.env.lines) || !shares.is_empty();
        let is_held = delivery.qos == Qos::Two && cx.env.lines.of_slot(slot).is_some();
        let packet = request.filter(|_| is_held).map(|request| request as u16);
        if !is_wanted && packet.is_none() {
            return Deposited::No;
        }
        if cx.env.lines.is_full() {
            cx.env.metrics.count(Counter::LimitReached);
            // A will cannot be retried, so at least the connected clients get it.
            let Some(request) = request else { return Deposited::No };
            let text = "too many messages wait to be stored for persistent MQTT sessions";
            cx.refuse(slot, context::Request::Publish, request, RouterError::Unavailable, text);
            return Deposited::Refused;
        }
        let request = match packet {
            Some(packet) if !is_wanted => Request::Hold(packet),
            _ => {
                let stamped = std::mem::take(marked);
                let live = if stamped.is_empty() { extra } else { &stamped };
                with_delivery(live, &Delivery { is_deposited: has_persistent, ..delivery }, marked);
                let deposit = deposit_of(&mut cx.env, cx.routes.realms[realm].id, &published);
                Request::Deposit(Deposit {
                    uri: has_persistent.then(|| topic.to_owned()),
                    shares,
                    packet,
                    ..deposit
                })
            }
        };
        let line = cx.env.lines.of_slot(slot).unwrap_or_else(|| cx.env.lines.common());
        let continuation =
            if is_awaited { Continuation::Publication(publication) } else { Continuation::Nothing };
        cx.env.lines.request(line, request, continuation);
        if (is_awaited || delivery.qos == Qos::Zero) && cx.env.lines.is_crowded() {
            cx.env.crowded(INBOX);
        }
        if is_mqtt { Deposited::Untimed } else { Deposited::Timed }
    }
}

/// The deposit of a publication, still without receivers.
pub(super) fn deposit_of(env: &mut ShardEnv, realm: RealmId, published: &Published<'_>) -> Deposit {
    let (delivery, mut extra, mut buffer) = (published.delivery(), env.pool.buffer(), env.pool.buffer());
    with_delivery(published.extra, &Delivery { source: Source::default(), ..delivery }, &mut extra);
    let body = Published { extra: &extra, ..*published }.to_body(&mut buffer);
    env.pool.put_back(buffer);
    env.pool.put_back(extra);
    env.budget.spend(DEPOSIT_NS + body.0.len());
    let Delivery { qos, retain, expires_ms, .. } = delivery;
    let expires_ms = (expires_ms != 0).then_some(expires_ms);
    Deposit { realm, uri: None, shares: Vec::new(), qos: qos as u8, retain, expires_ms, packet: None, body }
}

//! SUBSCRIBE and UNSUBSCRIBE, filter by filter.
//!
//! A filter may wait for the authorizer or for other shards. The client's later packets wait with it, so they
//! find its subscriptions as it has asked for them. The SUBACK then waits for the other nodes; SUBSCRIBE
//! packets that arrived together share that wait.

use crate::conn::conns::Conns;
use crate::conn::mqtt::flow::{AskedFilter, Filters};
use crate::conn::mqtt::outbox;
use crate::mqtt::persistent::{attach, filters};
use crate::mqtt::screening::{self, Passage, Screened, Turn};
use crate::mqtt::{WithMqtt, client_of, input, traffic};
use crate::service::{Sessions, authorizer};
use base::ids::{Match, RouteKind, route_id};
use codec::mqtt::{
    Error, Filter, Frame, Kind, Options, Packet, Properties, Qos, Reason, RetainHandling, Suback,
};
use identity::Slot;
use model::features::Feature;
use model::inbox::client_key;
use model::metrics::Counter;
use model::security::{Coverage, Permission};
use router::Router;
use router::broker::shared::members::{Joining, member_id};
use router::broker::subscribe::Subscribe;
use router::context::{Context, Request};
use router::routes::groups::Member;
use router::values::delivery::Wanted;

/// Estimated cost of a filter.
const FILTER_NS: usize = 3_000;
/// Filters that are handled together even if the turn's budget is spent.
const SLICE_FILTERS: usize = 64;
/// No further packet is joined to this many filters, because messages for the client wait behind them.
const JOINED_FILTERS: usize = 256;

/// Handles a packet, and in a cluster the SUBSCRIBE packets that follow it at the start of `rest`.
pub(super) fn handle_filters(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    frame: Frame<'_>,
    rest: &mut &[u8],
) -> Result<(), Error> {
    let cx = &mut sessions.router.cx;
    let (mut filters, env) = (read_filters(cx, slot, frame)?, &cx.env);
    let joins = !env.nodes.live().is_empty() && env.lines.of_slot(slot).is_none() && !filters.unsubscribes();
    while joins
        && filters.asked.len() < JOINED_FILTERS
        && let Some(Ok(Some((next, length)))) = input::packet_max(cx, slot).map(|max| Frame::read(rest, max))
        && next.kind() == Kind::Subscribe
        && let Ok(Filters { answer: Some((_, id)), asked, .. }) = read_filters(cx, slot, next)
    {
        cx.env.metrics.count(Counter::MessagesReceived);
        filters.later.push((id, filters.asked.len()));
        filters.asked.extend(asked);
        *rest = &rest[length..];
    }
    begin_filters(sessions, slot, filters);
    Ok(())
}

fn read_filters(cx: &mut Context<Conns>, slot: Slot, frame: Frame<'_>) -> Result<Filters, Error> {
    let client = cx.clients.mqtt(slot);
    let is_persistent = cx.env.lines.of_slot(slot).is_some();
    let ask = |filter: String, options, identifier| {
        let Options { qos, no_local, retain_as_published, retain_handling } = options;
        let no_local =
            no_local || client.is_bridge && Filter::parse(&filter).is_ok_and(|it| it.group.is_none());
        let retain_as_published = retain_as_published || client.is_bridge;
        let wanted = Wanted { qos, no_local, retain_as_published, is_persistent, identifier };
        AskedFilter { filter, wanted, retain_handling }
    };
    let (answer, asked) = match Packet::read(frame, client.version)? {
        Packet::Subscribe(packet) => {
            let identifier = packet.properties.subscription_ids.first().copied().unwrap_or(0);
            let asked = packet.filters.into_iter().map(|(filter, options)| ask(filter, options, identifier));
            ((Kind::Suback, packet.id), asked.collect::<Vec<_>>())
        }
        Packet::Unsubscribe(packet) => {
            let asked = packet.filters.into_iter().map(|filter| ask(filter, Qos::Zero.into(), 0));
            ((Kind::Unsuback, packet.id), asked.collect())
        }
        _ => return Err(Error::protocol("a packet with filters was expected")),
    };
    for AskedFilter { filter, wanted, .. } in &asked {
        if Filter::parse(filter)?.group.is_some() && wanted.no_local {
            return Err(Error::protocol("a shared subscription may not have the option No Local"));
        }
    }
    Ok(Filters { answer: Some(answer), asked, ..Filters::default() })
}

/// Subscribes to the filters of a stored session, with the usual checks.
pub(super) fn restore_filters(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    filters: Vec<(String, Wanted)>,
) {
    let ask = |(filter, wanted)| AskedFilter { filter, wanted, retain_handling: RetainHandling::Never };
    let asked = filters.into_iter().map(ask).collect();
    begin_filters(sessions, slot, Filters { asked, ..Filters::default() });
}

fn begin_filters(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, filters: Filters) {
    client_of(sessions, slot).flow.filters = Some(Box::new(filters));
    continue_filters(sessions, slot, Turn::First);
}

pub(super) fn filters_of(cx: &mut Context<Conns>, slot: Slot) -> Option<&mut Filters> {
    cx.clients.mqtt(slot).flow.filters.as_deref_mut()
}

/// Goes on with the current filter, whose turn this is.
pub(super) fn continue_filters(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, mut turn: Turn) {
    for count in 0.. {
        let Some(filters) = filters_of(&mut sessions.router.cx, slot) else { return };
        let Some(asked) = filters.current().cloned() else { return conclude(sessions, slot) };
        let (decided, unsubscribes) = (filters.reasons.len(), filters.unsubscribes());
        if filters.answer.is_none() && matches!(turn, Turn::First) {
            // A restored filter is no request, so no rate limit takes it away.
            turn = Turn::Again(None);
            sessions.renew_rules(slot);
        }
        if count >= SLICE_FILTERS && sessions.is_budget_spent() {
            input::hold(&mut sessions.router.cx, slot);
            return authorizer::defer(sessions, slot);
        }
        sessions.spend(FILTER_NS);
        match take_filter(sessions, slot, &asked, unsubscribes, std::mem::replace(&mut turn, Turn::First)) {
            Ok(Passage::Waits) => return,
            Ok(_) => {}
            Err(error) => traffic::decide_filter(&mut sessions.router.cx.clients, slot, Err(error)),
        }
        if let Some(filters) =
            filters_of(&mut sessions.router.cx, slot).filter(|it| it.reasons.len() == decided)
        {
            filters.awaits_broker = true;
            return input::hold(&mut sessions.router.cx, slot);
        }
    }
}

/// Hands a filter to the broker, unless it is refused or must wait.
fn take_filter(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    asked: &AskedFilter,
    unsubscribes: bool,
    turn: Turn,
) -> Result<Passage, Error> {
    let (filter, mut uri) = (Filter::parse(&asked.filter)?, String::new());
    let cx = &mut sessions.router.cx;
    let space = cx.routes.realms[cx.clients.session(slot).realm].rules.space();
    let pattern @ (policy, uri) = space
        .pattern(filter.filter, &mut uri)
        .map_err(|error| Error::new(Reason::TOPIC_FILTER_INVALID, error.to_string()))?;
    let shared = filter.group.map(|_| membership(&mut sessions.router.cx, slot, asked));
    let subscription =
        shared.map_or_else(|| subscription_of(&mut sessions.router.cx, slot, pattern), |it| it.member.id);
    if unsubscribes {
        sessions.router.broker.unsubscribe(&mut sessions.router.cx, slot, 0, subscription);
        return Ok(Passage::ByGrants);
    }
    if asked.wanted.is_persistent {
        filters::check_room_to_store(sessions, slot, subscription)?;
    }
    let request =
        Screened { what: Request::Subscribe, policy, uri, retain: false, payload: &[], frame: None };
    let passage = screening::screen(sessions, slot, &request, turn)?;
    if shared.is_some() {
        check_member(&mut sessions.router.cx, slot, pattern)?;
    }
    if passage != Passage::Waits && sessions.permits_holding(slot, 0, RouteKind::Topic, pattern) {
        subscribe_filter(&mut sessions.router, slot, asked, pattern, shared);
    }
    Ok(passage)
}

/// Refuses a member that is wider than its grants, before any publisher can choose it.
fn check_member(cx: &mut Context<Conns>, slot: Slot, pattern: (Match, &str)) -> Result<(), Error> {
    let realm = cx.clients.session(slot).realm;
    if cx.coverage(slot, realm, Permission::Subscribe, pattern) != Coverage::Wider {
        return Ok(());
    }
    cx.env.metrics.count(Counter::ForbiddenSubscribes);
    Err(Error::new(
        Reason::NOT_AUTHORIZED,
        "a shared subscription needs a grant that covers its whole filter",
    ))
}

fn subscribe_filter(
    router: &mut Router<Conns>,
    slot: Slot,
    asked: &AskedFilter,
    (policy, uri): (Match, &str),
    shared: Option<Joining<'_>>,
) {
    let subscription = subscription_of(&mut router.cx, slot, (policy, uri));
    let session = router.cx.clients.session(slot);
    let mut get_retained = match asked.retain_handling {
        _ if shared.is_some() || session.rules.off.has(Feature::EventRetention) => false,
        RetainHandling::Always => true,
        RetainHandling::IfNew => !router.broker.is_subscribed(slot, subscription),
        RetainHandling::Never => false,
    };
    let (realm, options) = (session.realm, Some(asked.wanted));
    if asked.wanted.is_persistent
        && std::mem::take(&mut get_retained)
        && let Some(filters) = filters_of(&mut router.cx, slot)
    {
        filters.replays.push(subscription);
    }
    let wanted =
        Subscribe { realm, policy, uri, may_be_filter: true, get_retained, node_key: None, options, shared };
    router.broker.subscribe(&mut router.cx, slot, 0, &wanted);
}

fn membership<'a>(
    cx: &mut Context<Conns>,
    slot: Slot,
    AskedFilter { filter: text, wanted, .. }: &'a AskedFilter,
) -> Joining<'a> {
    let session = cx.clients.session(slot);
    let realm = cx.routes.realms[session.realm].id;
    let id = member_id(realm, session.id, text);
    let client = (wanted.is_persistent && wanted.qos != Qos::Zero)
        .then(|| client_key(realm, &attach::stored_name(cx, slot)));
    Joining { text, member: Member { id, client, is_busy: false } }
}

fn subscription_of(cx: &mut Context<Conns>, slot: Slot, (policy, uri): (Match, &str)) -> u64 {
    route_id(cx.routes.realms[cx.clients.session(slot).realm].id, RouteKind::Topic, policy, uri)
}

/// All filters have their outcomes.
fn conclude(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    if sessions.router.broker.awaits_nodes(&sessions.router.cx, slot)
        && let Some(filters) = filters_of(&mut sessions.router.cx, slot)
    {
        filters.awaits_broker = true;
        return input::hold(&mut sessions.router.cx, slot);
    }
    match sessions.router.cx.env.lines.of_slot(slot) {
        Some(_) => filters::store_filters(sessions, slot),
        None => answer_filters(&mut sessions.router.cx, slot),
    }
}

/// Sends SUBACK or UNSUBACK, and then the messages that have waited for it.
pub(super) fn answer_filters(cx: &mut Context<Conns>, slot: Slot) {
    let bytes_max = cx.clients.at(slot).peer_message_max as usize;
    let client = cx.clients.mqtt(slot);
    let Some(filters) = client.flow.filters.take() else { return };
    if let Filters { answer: Some((kind, id)), later, reasons, mut words, .. } = *filters {
        let (version, wants_problems) = (client.version, client.wants_problems);
        let ends = later.iter().map(|(_, start)| *start).chain([reasons.len()]);
        for ((id, start), end) in [(id, 0)].into_iter().chain(later.iter().copied()).zip(ends) {
            let reasons = reasons[start..end].to_vec();
            let is_refused = later.is_empty() || reasons.iter().any(|reason| reason.is_error());
            let words = if is_refused && wants_problems { std::mem::take(&mut words) } else { String::new() };
            let properties = if words.is_empty() { Properties::default() } else { Properties::words(&words) };
            let answer = Suback { id, reasons, properties };
            let packet = if kind == Kind::Suback { Packet::Suback(answer) } else { Packet::Unsuback(answer) };
            cx.clients.push_packet(&mut cx.env, slot, |out| _ = packet.write_within(version, bytes_max, out));
        }
    }
    outbox::refill(&mut cx.clients, &mut cx.env, slot);
}

//! Keeps the stored filters of a session equal to its subscriptions in the broker.

use crate::conn::mqtt::flow::AskedFilter;
use crate::mqtt::persistent::{self, Restoring};
use crate::mqtt::{WithMqtt, connect, ending, input, subscribe};
use crate::service::Sessions;
use codec::mqtt::{self, Error, Qos, Reason};
use codec::topics::Space;
use identity::Slot;
use model::inbox::{Filter, Request};
use model::metrics::Counter;
use router::env::lines::Continuation;
use router::values::delivery::Wanted;

/// Refuses a new filter beyond the limit. Stored ones stay even if the limit was lowered.
pub(crate) fn check_room_to_store(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    subscription: u64,
) -> Result<(), Error> {
    let (broker, env) = (&sessions.router.broker, &mut sessions.router.cx.env);
    let filters_max = sessions.router.cx.clients.config.mqtt.session_filters_max as usize;
    if broker.subscriptions_held(slot) < filters_max
        || broker.is_subscribed(slot, subscription)
        || sessions.frontends.mqtt().persistent.restoring.contains_key(&slot)
    {
        return Ok(());
    }
    env.metrics.count(Counter::LimitReached);
    let words = format!("a lasting session may have {filters_max} filters (mqtt.session_filters_max)");
    Err(Error::new(Reason::QUOTA_EXCEEDED, words))
}

/// Goes on when all filters of a persistent session's packet, or all restored ones, have their outcomes.
pub(crate) fn store_filters(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    let cx = &mut sessions.router.cx;
    let space = cx.routes.realms[cx.clients.session(slot).realm].rules.space();
    let Some(filters) = cx.clients.mqtt(slot).flow.filters.as_deref() else { return };
    let outcomes = filters.asked.iter().zip(&filters.reasons);
    let granted = outcomes.map(|(asked, reason)| stored(space, asked).filter(|_| !reason.is_error()));
    if let Some(restoring) = sessions.frontends.mqtt().persistent.restoring.remove(&slot) {
        // A limit or a failed authorizer may pass, so it must not cost the session its messages.
        if filters.reasons.iter().any(|it| matches!(*it, Reason::QUOTA_EXCEEDED | Reason::UNSPECIFIED_ERROR))
        {
            let words = format!("a subscription of the session cannot be restored: {}", filters.words);
            return ending::close(sessions, slot, Reason::SERVER_UNAVAILABLE, &words);
        }
        let granted = granted.collect();
        return filters_restored(sessions, slot, restoring, granted);
    }
    let request = match filters.unsubscribes() {
        true => Request::Unsubscribe(granted.flatten().map(|filter| filter.text).collect()),
        false => Request::Subscribe(granted.flatten().collect()),
    };
    cx.env.lines.request_for(slot, request, Continuation::Filters);
    input::hold(&mut sessions.router.cx, slot);
}

/// Answers the client's packet. Retained messages are read only now that the queue gets all later ones.
pub(super) fn filters_stored(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, is_stored: bool) {
    if !is_stored {
        let words = "the session would have more subscriptions than can be stored for it";
        return ending::close(sessions, slot, Reason::QUOTA_EXCEEDED, words);
    }
    let replays = subscribe::filters_of(&mut sessions.router.cx, slot)
        .map(|filters| std::mem::take(&mut filters.replays));
    for subscription in replays.unwrap_or_default() {
        sessions.router.broker.replay_subscription(&mut sessions.router.cx, slot, subscription);
    }
    subscribe::answer_filters(&mut sessions.router.cx, slot);
    input::release(&mut sessions.router.cx, slot);
}

/// Accepts the client. `granted` has each stored filter as today's permissions and topic rule make it.
fn filters_restored(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    restoring: Restoring,
    granted: Vec<Option<Filter>>,
) {
    let (mut refused, mut changed) = (Vec::new(), Vec::new());
    for (old, new) in restoring.filters.into_iter().zip(granted) {
        match new {
            None => refused.push(old.text),
            Some(new) if new != old => changed.push(new),
            Some(_) => {}
        }
    }
    let lines = &mut sessions.router.cx.env.lines;
    if !refused.is_empty() {
        lines.request_for(slot, Request::Unsubscribe(refused), Continuation::Nothing);
    }
    if !changed.is_empty() {
        lines.request_for(slot, Request::Subscribe(changed), Continuation::Nothing);
    }
    sessions.router.broker.set_backlog(&mut sessions.router.cx, slot, restoring.has_long_backlog);
    connect::accept(sessions, slot, restoring.is_present);
    subscribe::answer_filters(&mut sessions.router.cx, slot);
    restoring.early.into_iter().for_each(|down| persistent::take_down(sessions, down));
}

pub(super) fn wanted_of(filter: &Filter) -> Wanted {
    let Filter { qos, no_local, retain_as_published, identifier, .. } = *filter;
    Wanted {
        qos: Qos::new(qos).unwrap_or_default(),
        no_local,
        retain_as_published,
        is_persistent: true,
        identifier,
    }
}

fn stored(space: &Space, asked: &AskedFilter) -> Option<Filter> {
    let (parsed, mut buffer) = (mqtt::Filter::parse(&asked.filter).ok()?, String::new());
    let (policy, pattern) = space.pattern(parsed.filter, &mut buffer).ok()?;
    let Wanted { qos, no_local, retain_as_published, identifier, .. } = asked.wanted;
    let (text, pattern, is_shared) = (asked.filter.clone(), pattern.to_owned(), parsed.group.is_some());
    Some(Filter {
        text,
        policy,
        pattern,
        is_shared,
        qos: qos as u8,
        no_local,
        retain_as_published,
        identifier,
    })
}

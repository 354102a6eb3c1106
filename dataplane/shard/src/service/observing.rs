//! Reports the requests of sessions and the output to them to traces and to the sampling of traffic.
//!
//! Sessions that are observed have left the fast path, so nothing here runs for the others.

use crate::conn::conns::Conns;
use crate::conn::outgoing::Outgoing;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::session::Session;
use crate::session::request::{Request, Verb};
use base::ids::RouteKind;
use codec::wamp::Plain;
use identity::Slot;
use model::metrics::Counter;
use router::Router;
use router::context::{Context, Violation};
use router::dealer::Dealer;
use router::env::traffic::{Client, Tally};
use router::routes::Routes;

/// Flipped in `Session::unrestricted_at` if the session's traffic is sampled, and at most rate limits
/// restrict it.
pub(super) const SAMPLED: u32 = 1 << 30;
/// Estimated cost of decoding a message for a trace.
const DECODE_NS: usize = 500;

/// Whether the traffic of a session is sampled.
#[inline]
pub(crate) fn is_sampled<F>(sessions: &Sessions<F>, slot: Slot) -> bool {
    let cx = &sessions.router.cx;
    cx.env.sampler.as_ref().is_some_and(|sampler| {
        client(&cx.clients, &cx.routes, slot).is_some_and(|it| sampler.watched(it.realm).is_some())
    })
}

/// Whether a session that needs checks needs only sampling, and perhaps rate limits.
#[inline]
pub(crate) fn is_only_sampled(sessions: &mut Sessions<impl Frontends>, slot: Slot) -> bool {
    let Session { realm, unrestricted_at, .. } = *sessions.session(slot);
    unrestricted_at != 0 && unrestricted_at ^ SAMPLED == sessions.router.cx.routes.realms[realm].rules.version
}

/// Counts what `count` reports, if the session still exists and is sampled.
pub(crate) fn tally<F>(sessions: &mut Sessions<F>, slot: Slot, count: impl FnOnce(&mut Tally, &mut Dealer)) {
    let Router { cx: Context { env, clients, routes, .. }, dealer, .. } = &mut sessions.router;
    let time = (env.now, env.unix_ms());
    if let Some((sampler, client)) = env.sampler.as_mut().zip(client(clients, routes, slot)) {
        sampler.count(time, client, |tally| count(tally, dealer));
    }
}

/// Publishes or calls, and counts that.
#[inline(never)]
pub(crate) fn route_sampled(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    request: &Request<'_>,
) -> Result<(), Violation> {
    let Request { id, uri, payload, .. } = *request;
    if request.verb == Verb::Call {
        let calls = (uri, &[id][..], payload.bytes_len());
        return call_sampled(sessions, slot, calls, |it| it.handle_call(slot, request));
    }
    let before = counter(sessions, Counter::Publishes);
    sessions.handle_publish(slot, request)?;
    let published = counter(sessions, Counter::Publishes) - before;
    count_publications(sessions, slot, &[Plain { id, uri, payload: *payload }], published);
    Ok(())
}

/// Has `call` make calls of one procedure, and counts them: their requests, and the bytes of all.
pub(crate) fn call_sampled<F, T>(
    sessions: &mut Sessions<F>,
    slot: Slot,
    (uri, requests, bytes): (&str, &[u64], usize),
    call: impl FnOnce(&mut Sessions<F>) -> T,
) -> T {
    let before = counter(sessions, Counter::CallsFailed);
    let outcome = call(sessions);
    let failed = (counter(sessions, Counter::CallsFailed) - before).min(requests.len());
    tally(sessions, slot, |tally, dealer| {
        tally.calls(uri, requests, (bytes, failed), |request| dealer.watch_call(slot, request));
    });
    outcome
}

/// Counts publications of a WAMP or HTTP session, of which the broker has taken `published`.
pub(crate) fn count_publications(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    burst: &[Plain<'_>],
    published: usize,
) {
    let Some(conn) = sessions.router.cx.clients.find(slot).filter(|it| it.session.is_some()) else { return };
    let from = Some(conn.serializer);
    let runs = || burst.chunk_by(|one, next| one.uri == next.uri);
    let add = |tally: &mut Tally, run: &[Plain<'_>], is_published: bool| {
        let bytes = run.iter().map(|plain| plain.payload.bytes_len()).sum();
        let last = run.last().filter(|_| is_published).map(|plain| (from, plain.payload));
        tally.topic(run[0].uri, (run.len(), bytes), last);
    };
    if published == 0 || published >= burst.len() {
        return tally(sessions, slot, |tally, _| runs().for_each(|run| add(tally, run, published > 0)));
    }
    // A burst has no options, so only its topics can be the reason.
    for run in runs() {
        let (uri, realm) = (run[0].uri, sessions.session(slot).realm);
        let is_allowed = !sessions.is_guarded(slot) || sessions.may_use(slot, RouteKind::Topic, uri);
        let cx = &mut sessions.router.cx;
        let is_published = is_allowed && cx.routes.topic(&mut cx.env, realm, uri).is_some();
        tally(sessions, slot, |tally, _| add(tally, run, is_published));
    }
}

/// Counts a request that limits, rules or the authorizer have refused.
#[cold]
pub(crate) fn count_refused<F>(
    sessions: &mut Sessions<F>,
    slot: Slot,
    (verb, uri): (Verb, &str),
    bytes: usize,
) {
    match verb {
        Verb::Publish => tally(sessions, slot, |tally, _| tally.topic(uri, (1, bytes), None)),
        Verb::Call => tally(sessions, slot, |tally, _| tally.calls(uri, &[0], (bytes, 1), |_| false)),
        _ => {}
    }
}

pub(crate) fn counter<F>(sessions: &Sessions<F>, counter: Counter) -> usize {
    sessions.router.cx.env.metrics.get(counter) as usize
}

/// Reports the output that is about to be taken from a connection's queue, or `taken` from it already.
#[cold]
pub(crate) fn output<F>(sessions: &mut Sessions<F>, slot: Slot, taken: Option<&[u8]>) {
    let Sessions { router, meta, .. } = sessions;
    let Context { env, clients, routes, .. } = &mut router.cx;
    let Some(client) = client(clients, routes, slot) else { return };
    let bytes = taken.map_or_else(|| clients.peek(slot).next_send().map(<[u8]>::len).sum(), <[u8]>::len);
    if let Some(sampler) = env.sampler.as_mut().filter(|_| bytes > 0) {
        sampler.count_sent(env.now, client, bytes);
    }
    if meta.traces.screens(client.session) {
        let messages = clients.outgoing(slot, taken);
        env.budget.spend(messages.len() * DECODE_NS);
        for Outgoing { kind, about, bytes } in messages {
            meta.traces.record_sent(router, slot, (kind, about), bytes);
        }
    }
}

fn client<'a>(clients: &'a Conns, routes: &Routes, slot: Slot) -> Option<Client<'a>> {
    let conn = clients.find(slot)?;
    let session = conn.session.as_deref()?;
    let (realm, authid) = (routes.realms[session.realm].id, &*session.identity.authid);
    Some(Client { realm, session: session.id, authid, has_levels: conn.has_levels() })
}

//! Requests that the realm's authorizer decides.
//!
//! ```text
//! request ─▶ granted or denied? ─ no ─▶ cached? ─ no ─▶ waits in its queue ─▶ authorizer
//!                  │                      │                                      │
//!                  └──▶ the usual checks ◀┴─────────── approval ◀────────────────┘
//! ```
//! A session has one question open at a time, and its later requests wait behind it. Its answers to calls do
//! not, since the authorizer may need them.

use crate::conn::conns::Conns;
use crate::conn::pipelines::Kind;
use crate::service::frontends::Frontends;
use crate::service::held::{Fate, Held, HoldQueue, Verdict};
use crate::service::procedures::testaments;
use crate::service::{Sessions, questions};
use crate::session::errors::Cause;
use crate::session::request::{OwnedRequest, Request, Verb};
use auth::values::{Decision, Question};
use base::ids::{Match, RouteKind, route_id};
use codec::wamp::{OwnedValue, Serializer};
use identity::Slot;
use model::metrics::Counter;
use model::rules::Bound;
use model::security::{AuthCallback, Permission, PermissionSet};
use router::Router;
use router::context::{Context, Violation};
use router::dealer::calls::CallState;
use router::error::{Refused, RouterError};
use router::meta::procedures::Arguments;
use router::rights::approvals::Action;
use router::rights::forbidden;
use router::sessions::SessionTable;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The outcome of an action that is the authorizer's to decide.
pub(crate) enum Ruling {
    /// `disclose`: its receivers learn who sent it.
    Allowed { disclose: bool },
    /// The request is to be answered with this error.
    Refused(Refused),
    /// The request must wait in its hold queue.
    Asked,
}

/// Routes a request, or has it wait. `fresh`: the verdict that it has waited for.
pub(super) fn authorize(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    request: &Request<'_>,
    fresh: Option<Verdict>,
) -> Result<(), Violation> {
    let Some((action, is_kept)) = undecided(&mut sessions.router, slot, request) else {
        return sessions.route(slot, request);
    };
    let bytes_max = if is_kept { HELD_OPTIONS_BYTES_MAX } else { OPTIONS_BYTES_MAX };
    if action.options.len() > bytes_max {
        let text = format!("the authoriser takes options of at most {bytes_max} bytes");
        return sessions.refuse(slot, request, (RouterError::InvalidArgument, text));
    }
    let permission = action.permission;
    match rule_on(sessions, slot, action, is_kept, fresh) {
        Ruling::Allowed { disclose } => pass(sessions, slot, request, permission, disclose),
        Ruling::Refused(refusal) => sessions.refuse(slot, request, refusal),
        Ruling::Asked => {
            hold(sessions, slot, Held::Request { request: OwnedRequest::of(request), is_asked: true });
            Ok(())
        }
    }
}

/// Applies a fresh or cached verdict to an action, or asks for one. `is_kept`: an approval is kept.
pub(crate) fn rule_on(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    action: Action,
    is_kept: bool,
    fresh: Option<Verdict>,
) -> Ruling {
    let now = sessions.now();
    if let Some(verdict @ Verdict::Given { cache: true, .. }) = fresh {
        let ms = authorizer_of(&mut sessions.router.cx, slot).map_or(0, |it| it.cache_ms.into());
        queue_of(sessions, slot).cache(action.clone(), verdict, now + Duration::from_millis(ms));
    }
    let (name, counter) = describe(action.permission);
    let refusal = match fresh.or_else(|| queue_of(sessions, slot).cached(&action, now)) {
        None => {
            ask_authorizer(sessions, slot, &action);
            return Ruling::Asked;
        }
        Some(Verdict::Given { allow: true, disclose, .. }) => {
            if !is_kept || approve(sessions, slot, action) {
                return Ruling::Allowed { disclose };
            }
            (RouterError::Unavailable, "this session holds too much that the authoriser has allowed".into())
        }
        Some(Verdict::Given { .. }) => (RouterError::NotAuthorized, forbidden(name, &action.uri)),
        Some(Verdict::Absent) => (RouterError::AuthorizationFailed, "the authoriser gave no answer".into()),
        Some(Verdict::Failed) => (RouterError::AuthorizationFailed, "the authoriser has failed".to_owned()),
    };
    sessions.count(counter);
    Ruling::Refused(refusal)
}

/// The action to ask the authorizer about, unless there is none or grants and denials decide.
pub(crate) fn undecided_action(
    cx: &Context<Conns>,
    slot: Slot,
    permission: Permission,
    policy: Match,
    uri: &str,
    options: &[u8],
) -> Option<Action> {
    let session = cx.clients.find(slot)?.session.as_ref()?;
    let rights = session.rights.as_ref().filter(|rights| rights.approvals.is_some())?;
    let realm = &cx.routes.realms[session.realm].rights;
    let is_open = realm.may_approve(permission, policy, uri) && rights.is_undecided(permission, policy, uri);
    is_open.then(|| Action { permission, policy, uri: uri.to_owned(), options: options.to_vec() })
}

/// Routes a request that the authorizer has allowed. `disclose`: its receivers learn who sent it.
fn pass(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    request: &Request<'_>,
    permission: Permission,
    disclose: bool,
) -> Result<(), Violation> {
    let disclosure = match (request.verb, permission) {
        (Verb::Publish, _) => Permission::DisclosePublisher,
        (Verb::Call, Permission::Call) => Permission::DiscloseCaller,
        (Verb::Call, _) if disclose => {
            let count = sessions.session(slot).testaments.len();
            sessions.route(slot, request)?;
            testaments::disclose_testament(&mut sessions.router.cx, slot, count);
            return Ok(());
        }
        _ => return sessions.route(slot, request),
    };
    let rights = sessions.session(slot).rights.clone();
    let set_passing =
        |passing| rights.iter().flat_map(|it| &it.approvals).for_each(|it| it.borrow_mut().passing = passing);
    set_passing(PermissionSet::of([permission, disclosure]));
    let mut route = |request: &Request<'_>| sessions.route(slot, request);
    let outcome = if disclose { request.disclosed(route) } else { route(request) };
    set_passing(PermissionSet::default());
    outcome
}

/// Records an approval for later checks. Returns false if the session has too many.
fn approve(sessions: &mut Sessions<impl Frontends>, slot: Slot, action: Action) -> bool {
    let count = sessions.session(slot).approvals().map_or(0, |it| it.borrow().len());
    let now = sessions.now();
    let bounds = sessions.session(slot).rules.bounds;
    let held = [Bound::Subscriptions, Bound::Registrations, Bound::CallsPending];
    let count_max = held.into_iter().map(|bound| bounds.get(bound) as usize).sum::<usize>() + UNUSED_MAX;
    let queue = queue_of(sessions, slot);
    if count > UNUSED_MAX && queue.swept_at.is_none_or(|at| at + GRACE_TIME <= now) {
        queue.swept_at = Some(now);
        drop_unused_approvals(sessions, slot);
    }
    let approvals = sessions.session(slot).approvals().filter(|it| it.borrow().len() < count_max);
    approvals.map(|it| it.borrow_mut().insert(action, now)).is_some()
}

fn drop_unused_approvals<F: Frontends>(sessions: &mut Sessions<F>, slot: Slot) {
    let (cx, broker, dealer) = (&mut sessions.router.cx, &sessions.router.broker, &sessions.router.dealer);
    let has_will = F::has_will(cx.clients.at(slot));
    let session = cx.clients.session(slot);
    let Some(approvals) = session.approvals() else { return };
    let realm = cx.routes.realms[session.realm].id;
    cx.env.budget.spend(approvals.borrow().len() * APPROVAL_NS);
    approvals.borrow_mut().retain(|permission, policy, uri, at| {
        let id = |kind| route_id(realm, kind, policy, uri);
        match permission {
            _ if cx.env.now < at + GRACE_TIME => true,
            Permission::Subscribe => {
                broker.is_subscribed(slot, id(RouteKind::Topic))
                    || broker.is_in_group(slot, id(RouteKind::Topic))
            }
            Permission::Register => dealer.is_callee(slot, id(RouteKind::Procedure)),
            Permission::Publish => has_will || !session.testaments.is_empty(),
            _ => dealer.has_calls(slot),
        }
    });
}

fn queue_of(sessions: &mut Sessions<impl Frontends>, slot: Slot) -> &mut HoldQueue {
    sessions.holds.get_or_make(slot, sessions.router.cx.clients.session(slot).realm)
}

fn authorizer_of(cx: &mut Context<Conns>, slot: Slot) -> Option<&AuthCallback> {
    cx.routes.realms[cx.clients.session(slot).realm].rights.authorizer().map(|it| &it.callback)
}

fn ask_authorizer(sessions: &mut Sessions<impl Frontends>, slot: Slot, action: &Action) {
    let Some(callback) = authorizer_of(&mut sessions.router.cx, slot).cloned() else {
        return take_verdict(sessions, slot, &Decision::Unavailable);
    };
    let cx = &mut sessions.router.cx;
    let conn = cx.clients.peek(slot);
    let Some(session) = &conn.session else { return };
    let entries = |serializer, bytes: &[u8]| match OwnedValue::decode(serializer, bytes) {
        Ok(OwnedValue::Dict(entries)) => entries,
        _ => Vec::new(),
    };
    let realm = cx.routes.realms[session.realm].settings.as_ref().map_or("", |it| &it.name);
    let mut details = cx.clients.describe(slot);
    set(&mut details, "authextra", session.identity.authextra());
    set(&mut details, "realm", realm.into());
    // As the router reads them: of a key that comes twice the last counts, and null is no value.
    let options: BTreeMap<_, _> = entries(conn.serializer, &action.options).into_iter().collect();
    let mut options: Vec<_> = options.into_iter().filter(|(_, value)| !value.is_null()).collect();
    if matches!(action.permission, Permission::Subscribe | Permission::Register) {
        set(&mut options, "match", action.policy.name().into());
    }
    let name = action.permission.name().trim_start_matches("wamp.");
    let args =
        OwnedValue::List(vec![details.into(), action.uri.as_str().into(), name.into(), options.into()]);
    queue_of(sessions, slot).is_asking = true;
    questions::ask(sessions, slot, Question { callback, args: args.to_bytes(Serializer::MsgPack) }, None);
}

pub(super) fn take_verdict(sessions: &mut Sessions<impl Frontends>, slot: Slot, decision: &Decision) {
    let Some(queue) = sessions.holds.get(slot) else { return };
    queue.is_asking = false;
    queue.verdict = Some(match decision {
        Decision::Answer(answer) => Verdict::read(answer),
        Decision::Error => Verdict::Failed,
        Decision::Unavailable => Verdict::Absent,
    });
    sessions.holds.ready.push_back(slot);
}

/// Keeps input until its turn, which is [`Frontends::release`].
pub(crate) fn hold_back(sessions: &mut Sessions<impl Frontends>, slot: Slot, bytes: &[u8], fate: Fate) {
    hold(sessions, slot, Held::Input(bytes.to_vec(), fate));
}

/// A client that is far ahead is read no further.
fn hold(sessions: &mut Sessions<impl Frontends>, slot: Slot, held: Held) {
    let (size, queue) = (held.size(), queue_of(sessions, slot));
    queue.held_bytes += size;
    let held_bytes = queue.held_bytes;
    if matches!(held, Held::Input(_, Fate::Asked) | Held::Request { is_asked: true, .. }) {
        queue.held.push_front(held)
    } else {
        queue.held.push_back(held)
    }
    let env = &mut sessions.router.cx.env;
    env.partial_bytes += size;
    if held_bytes > env.replies_max() || env.partial_bytes as u64 > env.config.memory_max / 2 {
        env.metrics.count(Counter::LimitReached);
        sessions.abort(slot, Cause::Unavailable, "too many requests wait for earlier ones");
    } else if held_bytes > PAUSE_BYTES + queue_of(sessions, slot).held.front().map_or(0, Held::size) {
        set_paused(sessions, slot, true);
    }
}

/// Has a long request go on in a later turn.
pub(crate) fn defer(sessions: &mut Sessions<impl Frontends>, slot: Slot) {
    hold_back(sessions, slot, &[], Fate::Unchecked);
    sessions.holds.ready.push_back(slot);
}

fn set_paused(sessions: &mut Sessions<impl Frontends>, slot: Slot, on: bool) {
    let cx = &mut sessions.router.cx;
    let feeder = cx.env.feeder_of(cx.clients.at(slot).id);
    queue_of(sessions, slot).is_paused = on;
    sessions.pushback.hold_feeder(&mut sessions.router.cx, feeder, on);
}

/// Goes on with the sessions that wait for no verdict, one step of each in turn.
pub(crate) fn release_ready(sessions: &mut Sessions<impl Frontends>) {
    while !sessions.is_budget_spent()
        && let Some(slot) = sessions.holds.ready.pop_front()
    {
        sessions.spend(STEP_NS);
        if !sessions.holds.is_busy(slot) {
            continue;
        }
        sessions.renew_rules(slot);
        if std::mem::take(&mut queue_of(sessions, slot).is_outdated) {
            begin_reviews(sessions, slot);
        }
        match queue_of(sessions, slot) {
            queue if queue.waits() => {}
            queue if queue.reviews.is_empty() => release(sessions, slot),
            _ => review(sessions, slot),
        }
        match sessions.holds.get(slot) {
            Some(queue) if queue.waits() => {}
            Some(queue) if queue.is_busy() => sessions.holds.ready.push_back(slot),
            Some(queue) if queue.is_paused => set_paused(sessions, slot, false),
            _ => {}
        }
        resume_quick_path(sessions, slot);
    }
}

/// Forgets all verdicts. The session keeps what it holds until the authorizer has been asked again.
fn begin_reviews(sessions: &mut Sessions<impl Frontends>, slot: Slot) {
    questions::withdraw_question(sessions, slot);
    drop_unused_approvals(sessions, slot);
    let approvals = sessions.session(slot).approvals();
    let reviews = approvals.map(|it| it.borrow().actions().collect()).unwrap_or_default();
    let queue = queue_of(sessions, slot);
    (queue.reviews, queue.is_asking, queue.verdict) = (reviews, false, None);
    queue.clear_cache();
    if std::mem::take(&mut queue.has_losses) {
        sessions.groups_changed(slot);
    }
}

fn review(sessions: &mut Sessions<impl Frontends>, slot: Slot) {
    let queue = queue_of(sessions, slot);
    let Some(action) = queue.reviews.last().cloned() else { return };
    let lost = match queue.verdict.take() {
        None => return ask_authorizer(sessions, slot, &action),
        Some(Verdict::Given { allow, .. }) => queue.reviews.pop().filter(|_| !allow).into_iter().collect(),
        Some(Verdict::Failed) => queue.reviews.pop().into_iter().collect(),
        // Else each of them would stay for one more time-out.
        Some(Verdict::Absent) => std::mem::take(&mut queue.reviews),
    };
    queue.has_losses |= !lost.is_empty();
    let must_recheck = queue.reviews.is_empty() && std::mem::take(&mut queue.has_losses);
    if let Some(approvals) = sessions.session(slot).approvals() {
        lost.iter().for_each(|action| approvals.borrow_mut().remove(action));
    }
    if must_recheck {
        sessions.groups_changed(slot);
    }
}

/// Handles the oldest message of a hold queue.
fn release<F: Frontends>(sessions: &mut Sessions<F>, slot: Slot) {
    let queue = queue_of(sessions, slot);
    let Some(held) = queue.held.pop_front() else { return };
    let verdict = queue.verdict.take();
    queue.held_bytes -= held.size();
    let cx = &mut sessions.router.cx;
    cx.env.partial_bytes -= held.size();
    cx.env.budget.spend(held.size());
    sessions.holds.releasing = Some(slot);
    let outcome = match held {
        Held::Input(bytes, fate) => F::release(sessions, slot, (&bytes, fate), verdict),
        Held::Request { request, is_asked: true } => {
            request.borrowed(|it| authorize(sessions, slot, it, verdict))
        }
        Held::Request { request, .. } => request.borrowed(|it| sessions.screen(slot, it)),
    };
    sessions.holds.releasing = None;
    sessions.end_request(slot, outcome);
}

/// Drops the messages of a session that has ended.
pub(super) fn close_queue(sessions: &mut Sessions<impl Frontends>, slot: Slot) {
    let Some(queue) = sessions.holds.remove(slot) else { return };
    let cx = &mut sessions.router.cx;
    cx.env.partial_bytes -= queue.held_bytes;
    if queue.is_paused {
        let feeder = cx.env.feeder_of(cx.clients.at(slot).id);
        sessions.pushback.hold_feeder(cx, feeder, false);
    }
}

/// Holds a message back if it must wait for earlier ones. Returns whether it did.
pub(crate) fn holds_back(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    kind: Kind,
    held: impl FnOnce() -> Held,
) -> bool {
    let is_first = !sessions.holds.is_busy(slot);
    if is_first && sessions.router.cx.clients.pipelines.admits(slot, kind) {
        return false;
    }
    hold(sessions, slot, held());
    if let Some(queue) = sessions.holds.get(slot).filter(|_| is_first) {
        queue.held.rotate_right(1);
        queue.next_in_line = Some(kind);
    }
    true
}

pub(crate) fn has_authorizer(cx: &mut Context<Conns>, slot: Slot) -> bool {
    cx.clients.session(slot).approvals().is_some()
}

/// Returns a session to the quick path if nothing of it waits any more.
fn resume_quick_path(sessions: &mut Sessions<impl Frontends>, slot: Slot) {
    let cx = &mut sessions.router.cx;
    if !cx.clients.has_session(slot) || sessions.holds.is_busy(slot) || has_authorizer(cx, slot) {
        return;
    }
    close_queue(sessions, slot);
    let session = sessions.session(slot);
    session.apply_rules(session.rules.clone(), session.rules_at);
    sessions.restrict_if_screened(slot);
}

/// Goes on with the held messages of a session after an earlier request was answered.
pub(crate) fn pipeline_advanced(sessions: &mut Sessions<impl Frontends>, slot: Slot) {
    let pipelines = &sessions.router.cx.clients.pipelines;
    let is_admitted = |kind: &mut Kind| pipelines.admits(slot, *kind);
    if sessions.holds.get(slot).is_some_and(|queue| queue.next_in_line.take_if(is_admitted).is_some()) {
        sessions.holds.ready.push_back(slot);
        release_ready(sessions);
    } else {
        resume_quick_path(sessions, slot);
    }
}

/// Takes all held messages of a session.
pub(crate) fn take_held(sessions: &mut Sessions<impl Frontends>, slot: Slot) -> VecDeque<Held> {
    let held = sessions.holds.get(slot).map(|queue| std::mem::take(&mut queue.held)).unwrap_or_default();
    close_queue(sessions, slot);
    held
}

/// Whether a new message of the session must wait behind held ones.
pub(crate) fn is_holding(sessions: &Sessions<impl Frontends>, slot: Slot) -> bool {
    sessions.holds.is_busy(slot)
}

pub(crate) fn has_ready_queues(sessions: &Sessions<impl Frontends>) -> bool {
    !sessions.holds.ready.is_empty()
}

/// The action to ask the authorizer about, and whether the request has effects that last.
fn undecided(router: &mut Router<Conns>, slot: Slot, request: &Request<'_>) -> Option<(Action, bool)> {
    let (Request { verb, id, uri, payload, .. }, options) = (*request, request.original_options());
    let session = router.cx.clients.session(slot);
    let strict = session.approvals().map(|_| session.strict)?;
    let (permission, policy, is_kept) = match verb {
        Verb::Subscribe => (Permission::Subscribe, request.policy(strict).ok()?, true),
        Verb::Register => (Permission::Register, request.policy(strict).ok()?, true),
        Verb::Publish => (Permission::Publish, Match::Exact, false),
        Verb::Call if router.dealer.state_of(slot, id) != CallState::New => return None,
        Verb::Call if uri == "wamp.session.add_testament" => {
            let given = Arguments::read(options.serializer(), *payload).ok()?;
            let options = given.named("publish_options").map(|it| it.to_bytes(options.serializer()));
            let (topic, options) = (given.at(0)?.as_str()?, options.unwrap_or_default());
            let action =
                undecided_action(&router.cx, slot, Permission::Publish, Match::Exact, topic, &options);
            return Some((action?, true));
        }
        Verb::Call => (Permission::Call, Match::Exact, request.is_progressive()),
        Verb::Unsubscribe | Verb::Unregister => return None,
    };
    Some((undecided_action(&router.cx, slot, permission, policy, uri, &request.untraced_options())?, is_kept))
}

fn set(entries: &mut Vec<(String, OwnedValue)>, key: &str, value: OwnedValue) {
    entries.retain(|(other, _)| other != key);
    entries.push((key.to_owned(), value));
}

/// The words and the counter for a refusal.
pub(super) fn describe(permission: Permission) -> (&'static str, Counter) {
    match permission {
        Permission::Publish => ("publish to", Counter::ForbiddenPublishes),
        Permission::Subscribe => ("subscribe to", Counter::ForbiddenSubscribes),
        Permission::Register => ("register", Counter::ForbiddenRegisters),
        _ => ("call", Counter::ForbiddenCalls),
    }
}

/// Longest options of a request, and of one whose approval is kept with them.
const OPTIONS_BYTES_MAX: usize = 64 << 10;
const HELD_OPTIONS_BYTES_MAX: usize = 1 << 10;
/// Bytes of held messages behind the first at which their client is read no further.
const PAUSE_BYTES: usize = 64 << 10;
/// Fewer unused approvals are kept.
const UNUSED_MAX: usize = 64;
/// A new approval is kept so long, since its request may still wait for other shards.
const GRACE_TIME: Duration = Duration::from_secs(10);
/// Estimated cost of a step, and of looking at an approval.
const STEP_NS: usize = 5_000;
const APPROVAL_NS: usize = 200;

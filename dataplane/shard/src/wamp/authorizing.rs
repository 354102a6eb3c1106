//! Requests that the realm's authoriser decides.
//!
//! ```text
//! request ─▶ granted or denied? ─ no ─▶ cached? ─ no ─▶ waits at its gate ─▶ authoriser
//!                  │                      │                                     │
//!                  └──▶ the usual checks ◀┴─────────── approval ◀───────────────┘
//! ```
//! A session has one question open at a time, and its later requests wait behind it. Its answers to calls do
//! not, since the authoriser may need them.

use crate::session::rules::is_set;
use crate::wamp::Sessions;
use crate::wamp::gates::{Fate, Gate, Held, Verdict};
use crate::wamp::options::policy;
use auth::values::{Decision, Question};
use base::ids::{Match, RouteKind, route_id};
use base::uri::wamp;
use codec::wamp::{Dict, Message, OwnedValue, Serializer, decode};
use model::metrics::Counter;
use model::rules::Bound;
use model::security::{Decider, Permission, PermissionSet};
use router::context::Violation;
use router::dealer::calls::CallState;
use router::meta::procedures::Arguments;
use router::rights::approvals::Action;
use router::rights::forbidden;
use router::sessions::SessionTable;
use std::collections::BTreeMap;
use std::time::Duration;

/// The outcome of an action that is the authoriser's to decide.
pub(crate) enum Ruling {
    Allowed {
        disclose: bool,
    },
    /// With error URI and text.
    Refused(&'static str, String),
    /// The request must wait at its gate.
    Asked,
}

impl Sessions {
    /// Handles a new message of a screened session. One that is held back passes here only once.
    pub(super) fn screened_arrival(
        &mut self,
        slot: u32,
        bytes: &[u8],
        message: &Message<'_>,
    ) -> Result<(), Violation> {
        self.meta.traces.record(&mut self.router, slot, message, bytes.len());
        self.screened_request(slot, bytes, message)
    }

    /// Handles a message of a session whose rules have changed or restrict it.
    fn screened_request(&mut self, slot: u32, bytes: &[u8], message: &Message<'_>) -> Result<(), Violation> {
        self.renew_rules(slot);
        if self.waits_its_turn(slot, bytes, message) {
            return Ok(());
        }
        if self.admit_request(slot, message)? { self.authorize(slot, bytes, message, None) } else { Ok(()) }
    }

    /// Handles a request, or has it wait. `fresh`: the verdict that it has waited for.
    fn authorize(
        &mut self,
        slot: u32,
        bytes: &[u8],
        message: &Message<'_>,
        fresh: Option<Verdict>,
    ) -> Result<(), Violation> {
        let Some((action, is_lasting)) = self.undecided(slot, message) else {
            return self.request(slot, message);
        };
        let bytes_max = if is_lasting { HELD_OPTIONS_BYTES_MAX } else { OPTIONS_BYTES_MAX };
        if action.options.len() > bytes_max {
            let text = format!("the authoriser takes options of at most {bytes_max} bytes");
            return self.refuse_any(slot, message, wamp::INVALID_ARGUMENT, &text);
        }
        let permission = action.permission;
        match self.rule_on(slot, action, is_lasting, fresh) {
            Ruling::Allowed { disclose } => self.pass(slot, message, permission, disclose),
            Ruling::Refused(uri, text) => self.refuse_any(slot, message, uri, &text),
            Ruling::Asked => {
                self.hold_back(slot, bytes, Fate::Asked);
                Ok(())
            }
        }
    }

    /// Applies a fresh or cached verdict to an action, or asks for one. `is_lasting`: an approval is kept.
    pub(crate) fn rule_on(
        &mut self,
        slot: u32,
        action: Action,
        is_lasting: bool,
        fresh: Option<Verdict>,
    ) -> Ruling {
        let now = self.router.cx.core.now;
        if let Some(verdict @ Verdict::Given { cache: true, .. }) = fresh {
            let time = Duration::from_millis(self.decider(slot).map_or(0, |it| it.cache_ms.into()));
            self.gate(slot).cache(action.clone(), verdict, now + time);
        }
        let (name, counter) = describe(action.permission);
        let (uri, text) = match fresh.or_else(|| self.gate(slot).cached(&action, now)) {
            None => {
                self.ask_authorizer(slot, &action);
                return Ruling::Asked;
            }
            Some(Verdict::Given { allow: true, disclose, .. }) => {
                if !is_lasting || self.approve(slot, action) {
                    return Ruling::Allowed { disclose };
                }
                (wamp::UNAVAILABLE, "this session holds too much that the authoriser has allowed".to_owned())
            }
            Some(Verdict::Given { .. }) => (wamp::NOT_AUTHORIZED, forbidden(name, &action.uri)),
            Some(Verdict::Absent) => (wamp::AUTHORIZATION_FAILED, "the authoriser gave no answer".to_owned()),
            Some(Verdict::Failed) => (wamp::AUTHORIZATION_FAILED, "the authoriser has failed".to_owned()),
        };
        self.router.cx.core.metrics.count(counter);
        Ruling::Refused(uri, text)
    }

    /// The action to ask the authoriser about, unless there is none or grants and denials decide.
    pub(crate) fn undecided_action(
        &self,
        slot: u32,
        permission: Permission,
        policy: Match,
        uri: &str,
        options: &[u8],
    ) -> Option<Action> {
        let cx = &self.router.cx;
        let session = cx.clients.slots[slot as usize].as_ref()?.session.as_ref()?;
        let rights = session.rights.as_ref().filter(|rights| rights.approvals.is_some())?;
        let realm = &cx.routes.realms[session.realm as usize].rights;
        let is_open =
            realm.may_approve(permission, policy, uri) && rights.is_undecided(permission, policy, uri);
        is_open.then(|| Action { permission, policy, uri: uri.to_owned(), options: options.to_vec() })
    }

    /// What the authoriser must be asked about a message, and whether it has effects that last.
    fn undecided(&mut self, slot: u32, message: &Message<'_>) -> Option<(Action, bool)> {
        let session = self.router.cx.clients.session(slot);
        let strict = session.approvals().map(|_| session.strict)?;
        let action = |permission, policy, uri: &str, options: &[u8]| {
            self.undecided_action(slot, permission, policy, uri, options)
        };
        let held = |permission, uri: &str, options: &Dict<'_>| {
            Some((action(permission, policy(options, "", strict).ok()?, uri, options.bytes())?, true))
        };
        match message {
            Message::Subscribe { options, topic, .. } => held(Permission::Subscribe, topic, options),
            Message::Register { options, procedure, .. } => held(Permission::Register, procedure, options),
            Message::Publish { options, topic, .. } => {
                Some((action(Permission::Publish, Match::Exact, topic, options.bytes())?, false))
            }
            Message::Call { request, .. }
                if self.router.dealer.state_of(slot, *request) != CallState::New =>
            {
                None
            }
            Message::Call { options, procedure, payload, .. }
                if **procedure == *"wamp.session.add_testament" =>
            {
                let given = Arguments::read(options.serializer(), *payload).ok()?;
                let options = given.named("publish_options").map(|it| it.to_bytes(options.serializer()));
                let topic = given.at(0)?.as_str()?;
                Some((action(Permission::Publish, Match::Exact, topic, &options.unwrap_or_default())?, true))
            }
            Message::Call { options, procedure, .. } => {
                let is_lasting = is_set(options, "progress") || is_set(options, "receive_progress");
                Some((action(Permission::Call, Match::Exact, procedure, options.bytes())?, is_lasting))
            }
            _ => None,
        }
    }

    /// Handles a request that the authoriser has allowed. `disclose`: its receivers learn who sent it.
    fn pass(
        &mut self,
        slot: u32,
        message: &Message<'_>,
        permission: Permission,
        disclose: bool,
    ) -> Result<(), Violation> {
        let (mut bytes, mut message) = (Vec::new(), message.clone());
        let (options, disclosure) = match (&mut message, permission) {
            (Message::Publish { options, .. }, _) => (options, Permission::DisclosePublisher),
            (Message::Call { options, .. }, Permission::Call) => (options, Permission::DiscloseCaller),
            (Message::Call { .. }, _) if disclose => {
                let count = self.router.cx.clients.session(slot).testaments.len();
                return self.request(slot, &message).map(|()| self.disclose_testament(slot, count));
            }
            _ => return self.request(slot, &message),
        };
        if disclose {
            *options = options.with_flag("disclose_me", &mut bytes);
        }
        let rights = self.router.cx.clients.session(slot).rights.clone();
        let set_passing = |passing| {
            rights.iter().flat_map(|it| &it.approvals).for_each(|it| it.borrow_mut().passing = passing)
        };
        set_passing(PermissionSet::of([permission, disclosure]));
        let outcome = self.request(slot, &message);
        set_passing(PermissionSet::default());
        outcome
    }

    /// Records an approval for later checks. Returns false if the session has too many.
    fn approve(&mut self, slot: u32, action: Action) -> bool {
        let count = self.router.cx.clients.session(slot).approvals().map_or(0, |it| it.borrow().len());
        let now = self.router.cx.core.now;
        let bounds = self.router.cx.clients.session(slot).rules.bounds;
        let held = [Bound::Subscriptions, Bound::Registrations, Bound::CallsPending];
        let count_max = held.into_iter().map(|bound| bounds.get(bound) as usize).sum::<usize>() + UNUSED_MAX;
        let gate = self.gate(slot);
        if count > UNUSED_MAX && gate.swept_at.is_none_or(|at| at + GRACE_TIME <= now) {
            gate.swept_at = Some(now);
            self.drop_unused_approvals(slot);
        }
        let approvals = self.router.cx.clients.session(slot).approvals();
        approvals
            .filter(|it| it.borrow().len() < count_max)
            .map(|it| it.borrow_mut().insert(action, now))
            .is_some()
    }

    fn drop_unused_approvals(&mut self, slot: u32) {
        let (cx, broker, dealer) = (&mut self.router.cx, &self.router.broker, &self.router.dealer);
        let has_will = cx.clients.at(slot).mqtt.as_ref().is_some_and(|mqtt| mqtt.will.is_some());
        let session = cx.clients.session(slot);
        let Some(approvals) = session.approvals() else { return };
        let realm = cx.routes.realms[session.realm as usize].id;
        cx.core.budget.spend(approvals.borrow().len() * APPROVAL_NS);
        approvals.borrow_mut().retain(|permission, policy, uri, at| {
            let id = |kind| route_id(realm, kind, policy, uri);
            match permission {
                _ if cx.core.now < at + GRACE_TIME => true,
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

    fn gate(&mut self, slot: u32) -> &mut Gate {
        self.gates.get_or_make(slot, self.router.cx.clients.session(slot).realm)
    }

    fn decider(&mut self, slot: u32) -> Option<&Decider> {
        let cx = &mut self.router.cx;
        cx.routes.realms[cx.clients.session(slot).realm as usize].rights.authorizer().map(|it| &it.decider)
    }

    fn ask_authorizer(&mut self, slot: u32, action: &Action) {
        let Some(decider) = self.decider(slot).cloned() else {
            return self.take_verdict(slot, &Decision::Unavailable);
        };
        let cx = &mut self.router.cx;
        let conn = cx.clients.peek(slot);
        let Some(session) = &conn.session else { return };
        let entries = |serializer, bytes: &[u8]| match OwnedValue::decode(serializer, bytes) {
            Ok(OwnedValue::Dict(entries)) => entries,
            _ => Vec::new(),
        };
        let realm = cx.routes.realms[session.realm as usize].settings.as_ref().map_or("", |it| &it.name);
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
        self.gate(slot).is_asking = true;
        self.ask(slot, Question { decider, args: args.to_bytes(Serializer::MsgPack) }, None);
    }

    pub(super) fn take_verdict(&mut self, slot: u32, decision: &Decision) {
        let Some(gate) = self.gates.get(slot) else { return };
        gate.is_asking = false;
        gate.verdict = Some(match decision {
            Decision::Answer(answer) => Verdict::read(answer),
            Decision::Error => Verdict::Failed,
            Decision::Unavailable => Verdict::Absent,
        });
        self.gates.ready.push_back(slot);
    }

    /// Keeps a message until its turn. A client that is far ahead is read no further.
    pub(crate) fn hold_back(&mut self, slot: u32, bytes: &[u8], fate: Fate) {
        let held = Held { bytes: bytes.to_vec(), fate };
        let (size, gate) = (held.size(), self.gate(slot));
        gate.held_bytes += size;
        let (held_bytes, is_first) = (gate.held_bytes, matches!(held.fate, Fate::Asked));
        if is_first {
            gate.held.push_front(held)
        } else {
            gate.held.push_back(held)
        }
        let core = &mut self.router.cx.core;
        core.partial_bytes += size;
        if held_bytes > core.replies_max() || core.partial_bytes as u64 > core.config.memory_max / 2 {
            core.metrics.count(Counter::LimitReached);
            self.abort(slot, wamp::UNAVAILABLE, "too many requests wait for earlier ones");
        } else if held_bytes > PAUSE_BYTES + self.gate(slot).held.front().map_or(0, Held::size) {
            self.pause_for_gate(slot, true);
        }
    }

    /// Has the long request of an MQTT client go on in a later turn.
    pub(crate) fn yield_at_gate(&mut self, slot: u32) {
        self.hold_back(slot, &[], Fate::Unchecked);
        self.gates.ready.push_back(slot);
    }

    fn pause_for_gate(&mut self, slot: u32, on: bool) {
        let cx = &mut self.router.cx;
        let feeder = cx.core.feeder_of(cx.clients.at(slot).id);
        self.gate(slot).is_paused = on;
        self.pushback.hold_feeder(&mut self.router.cx, feeder, on);
    }

    /// Goes on with the sessions that wait for no verdict, one step of each in turn.
    pub(crate) fn open_gates(&mut self) {
        while !self.router.cx.core.budget.is_spent()
            && let Some(slot) = self.gates.ready.pop_front()
        {
            self.router.cx.core.budget.spend(STEP_NS);
            if !self.gates.is_busy(slot) {
                continue;
            }
            self.renew_rules(slot);
            if std::mem::take(&mut self.gate(slot).is_outdated) {
                self.begin_reviews(slot);
            }
            match self.gate(slot) {
                gate if gate.waits() => {}
                gate if gate.reviews.is_empty() => self.release(slot),
                _ => self.review(slot),
            }
            match self.gates.get(slot) {
                Some(gate) if gate.waits() => {}
                Some(gate) if gate.is_busy() => self.gates.ready.push_back(slot),
                Some(gate) if gate.is_paused => self.pause_for_gate(slot, false),
                _ => {}
            }
            self.resume_quick_path(slot);
        }
    }

    /// Forgets all verdicts. The session keeps what it holds until the authoriser has been asked again.
    fn begin_reviews(&mut self, slot: u32) {
        self.withdraw_question(slot);
        self.drop_unused_approvals(slot);
        let approvals = self.router.cx.clients.session(slot).approvals();
        let reviews = approvals.map(|it| it.borrow().actions().collect()).unwrap_or_default();
        let gate = self.gate(slot);
        (gate.reviews, gate.is_asking, gate.verdict) = (reviews, false, None);
        gate.clear_cache();
        if std::mem::take(&mut gate.has_losses) {
            self.groups_changed(slot);
        }
    }

    fn review(&mut self, slot: u32) {
        let gate = self.gate(slot);
        let Some(action) = gate.reviews.last().cloned() else { return };
        let lost = match gate.verdict.take() {
            None => return self.ask_authorizer(slot, &action),
            Some(Verdict::Given { allow, .. }) => gate.reviews.pop().filter(|_| !allow).into_iter().collect(),
            Some(Verdict::Failed) => gate.reviews.pop().into_iter().collect(),
            // Else each of them would stay for one more time-out.
            Some(Verdict::Absent) => std::mem::take(&mut gate.reviews),
        };
        gate.has_losses |= !lost.is_empty();
        let must_recheck = gate.reviews.is_empty() && std::mem::take(&mut gate.has_losses);
        if let Some(approvals) = self.router.cx.clients.session(slot).approvals() {
            lost.iter().for_each(|action| approvals.borrow_mut().remove(action));
        }
        if must_recheck {
            self.groups_changed(slot);
        }
    }

    /// Handles the oldest message of a gate.
    fn release(&mut self, slot: u32) {
        let gate = self.gate(slot);
        let Some(held) = gate.held.pop_front() else { return };
        let verdict = gate.verdict.take();
        gate.held_bytes -= held.size();
        let cx = &mut self.router.cx;
        cx.core.partial_bytes -= held.size();
        cx.core.budget.spend(held.size());
        self.gates.releasing = Some(slot);
        let Held { bytes, fate } = held;
        if cx.clients.at(slot).mqtt.is_some() {
            self.mqtt_released(slot, &bytes, verdict);
            self.gates.releasing = None;
            return self.settle();
        }
        let outcome = match (fate, decode(cx.clients.at(slot).serializer, &bytes)) {
            (Fate::Refused(uri, text), _) => match self.refuse_message(slot, &bytes, uri, &text) {
                Ok(false) => Err(Violation::new(text)),
                refused => refused.map(drop),
            },
            (Fate::Unchecked, Ok(message)) => self.screened_request(slot, &bytes, &message),
            (Fate::Asked, Ok(message)) => self.authorize(slot, &bytes, &message, verdict),
            (_, Err(error)) => Err(Violation::new(error.to_string())),
        };
        self.gates.releasing = None;
        self.end_request(slot, outcome);
    }

    /// Drops the messages of a session that has ended.
    pub(super) fn close_gate(&mut self, slot: u32) {
        let Some(gate) = self.gates.remove(slot) else { return };
        let cx = &mut self.router.cx;
        cx.core.partial_bytes -= gate.held_bytes;
        if gate.is_paused {
            let feeder = cx.core.feeder_of(cx.clients.at(slot).id);
            self.pushback.hold_feeder(cx, feeder, false);
        }
    }
}

fn set(entries: &mut Vec<(String, OwnedValue)>, key: &str, value: OwnedValue) {
    entries.retain(|(other, _)| other != key);
    entries.push((key.to_owned(), value));
}

/// The words and the counter for a refusal.
fn describe(permission: Permission) -> (&'static str, Counter) {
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

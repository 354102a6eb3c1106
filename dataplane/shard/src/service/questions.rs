//! Calls of the procedures that decide over logins and permissions.
//!
//! Invariant: a question that is not withdrawn gets one [`Decision`], within the time-out of its procedure.

use crate::service::frontends::Frontends;
use crate::service::held::Verdict;
use crate::service::{Sessions, authorizer};
use auth::values::{Challenge, Decision, Question, Step};
use base::deadlines::Deadlines;
use base::ids::RealmId;
use base::log_limiter::LogLimiter;
use base::uri::wamp;
use identity::Slot;
use model::metrics::Counter;
use router::env::text::shown;
use router::error::RouterError;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The open questions of a shard, for each slot at most one about a login and one about a request.
#[derive(Debug, Default)]
pub(crate) struct Questions {
    open: BTreeMap<u64, Open>,
    by_slot: BTreeMap<(Slot, bool), u64>,
    /// When each is due, with its token.
    timers: Deadlines<u64>,
    log_limiter: LogLimiter<1>,
}

#[derive(Debug)]
struct Open {
    slot: Slot,
    question: Question,
    /// The login that waits; `None` for a question to the authorizer.
    login: Option<Box<Challenge>>,
    until: Instant,
    /// `until`, or when to call again.
    due: Instant,
}

impl Questions {
    pub fn deadline(&self) -> Option<Instant> {
        self.timers.earliest()
    }

    pub fn len(&self) -> usize {
        self.open.len()
    }

    fn insert(&mut self, token: u64, open: Open) {
        self.by_slot.insert((open.slot, open.login.is_some()), token);
        self.timers.insert(open.due, token);
        self.open.insert(token, open);
    }

    fn remove(&mut self, token: u64) -> Option<Open> {
        let open = self.open.remove(&token)?;
        self.by_slot.remove(&(open.slot, open.login.is_some()));
        self.timers.remove(open.due, token);
        Some(open)
    }
}

pub(crate) fn ask(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    question: Question,
    login: Option<Box<Challenge>>,
) {
    let until = sessions.now() + Duration::from_millis(question.callback.timeout_ms.into());
    call_procedure(sessions, Open { slot, question, login, until, due: until });
}

fn call_procedure(sessions: &mut Sessions<impl Frontends>, open: Open) {
    let Question { callback, args } = &open.question;
    let cx = &mut sessions.router.cx;
    let (token, realm) = (cx.env.token(), cx.routes.realm_of(RealmId::of(&callback.realm)));
    sessions.router.dealer.call_own(cx, token, realm, &callback.procedure, args);
    sessions.questions.insert(token, Open { due: open.until, ..open });
}

/// Cancels a slot's question to the authorizer, if it has one.
pub(super) fn withdraw_question(sessions: &mut Sessions<impl Frontends>, slot: Slot) {
    withdraw(sessions, (slot, false));
}

/// Cancels a slot's question to the authenticator, if it has one.
pub(super) fn withdraw_login(sessions: &mut Sessions<impl Frontends>, slot: Slot) {
    withdraw(sessions, (slot, true));
}

fn withdraw(sessions: &mut Sessions<impl Frontends>, key: (Slot, bool)) {
    if let Some(&token) = sessions.questions.by_slot.get(&key) {
        sessions.questions.remove(token);
        sessions.router.dealer.cancel_own(&mut sessions.router.cx, token);
    }
}

pub(crate) fn has_decisions(sessions: &Sessions<impl Frontends>) -> bool {
    sessions.router.dealer.own.has_answers()
        || sessions.questions.deadline().is_some_and(|at| at <= sessions.now())
}

/// Handles answers and expired timers.
pub(crate) fn take_decisions(sessions: &mut Sessions<impl Frontends>) {
    while !sessions.is_budget_spent() && has_decisions(sessions) {
        sessions.spend(DECISION_NS);
        let now = sessions.now();
        let (token, answer) =
            match (sessions.router.dealer.own.take_answer(), sessions.questions.timers.peek_due(now)) {
                (Some((token, answer)), _) => (token, Some(answer)),
                (None, Some(token)) => (*token, None),
                (None, None) => return,
            };
        let Some(open) = sessions.questions.remove(token) else { continue };
        match answer {
            Some(Ok(value)) if open.login.is_none() && Verdict::read(&value) == Verdict::Failed => {
                give_up_question(sessions, open, "its result has no boolean `allow`", Decision::Error);
            }
            Some(Ok(value)) => decide(sessions, open, Decision::Answer(value)),
            // After a restart, clients may be back before their authenticator is.
            Some(Err(RouterError::NoSuchProcedure))
                if open.login.is_some() && now + RETRY_TIME < open.until =>
            {
                sessions.questions.insert(token, Open { due: now + RETRY_TIME, ..open });
            }
            Some(Err(error)) if UNANSWERED.contains(&error) => {
                give_up_question(sessions, open, error.uri(), Decision::Unavailable)
            }
            Some(Err(error)) if open.login.is_none() => {
                give_up_question(sessions, open, error.uri(), Decision::Error)
            }
            Some(Err(_)) => decide(sessions, open, Decision::Error),
            None if now < open.until => call_procedure(sessions, open),
            None => {
                sessions.router.dealer.cancel_own(&mut sessions.router.cx, token);
                give_up_question(sessions, open, wamp::TIMEOUT, Decision::Unavailable);
            }
        }
    }
}

fn give_up_question(sessions: &mut Sessions<impl Frontends>, open: Open, error: &str, decision: Decision) {
    if sessions.questions.log_limiter.admit(sessions.now(), 0).is_some() {
        let callback = &open.question.callback;
        let [realm, procedure, error] = [&callback.realm, &callback.procedure, error].map(shown);
        tracing::warn!(%realm, %procedure, %error, "a deciding procedure has failed");
    }
    decide(sessions, open, decision);
}

fn decide(sessions: &mut Sessions<impl Frontends>, Open { slot, login, .. }: Open, decision: Decision) {
    sessions.count(match decision {
        Decision::Answer(_) => Counter::DecisionsAnswered,
        Decision::Error => Counter::DecisionsFailed,
        Decision::Unavailable => Counter::DecisionsMissing,
    });
    match login {
        Some(login) => sessions.request_login(slot, Step::Decided(login, decision)),
        None => authorizer::take_verdict(sessions, slot, &decision),
    }
}

/// Errors that say that the call or its answer did not arrive.
const UNANSWERED: [RouterError<String>; 7] = [
    RouterError::NoSuchProcedure,
    RouterError::NoAvailableCallee,
    RouterError::Unavailable,
    RouterError::Canceled,
    RouterError::Timeout,
    RouterError::SessionUnattached,
    RouterError::PayloadTooLarge,
];
const RETRY_TIME: Duration = Duration::from_millis(200);
/// Estimated cost of handling an answer.
const DECISION_NS: usize = 3_000;

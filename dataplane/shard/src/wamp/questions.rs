//! Calls of the procedures that decide over logins and permissions.
//!
//! Invariant: a question that is not withdrawn gets one [`Decision`], within the time-out of its procedure.

use crate::wamp::Sessions;
use crate::wamp::gates::Verdict;
use auth::values::{Challenge, Decision, Question, Step};
use base::deadlines::Deadlines;
use base::ids::RealmId;
use base::log_limiter::LogLimiter;
use base::uri::wamp;
use model::metrics::Counter;
use router::core::text::shown;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The open questions of a shard, for each slot at most one about a login and one about a request.
#[derive(Debug, Default)]
pub(crate) struct Questions {
    open: BTreeMap<u64, Open>,
    by_slot: BTreeMap<(u32, bool), u64>,
    /// When each is due, with its token.
    timers: Deadlines<u64>,
    log_limiter: LogLimiter<1>,
}

#[derive(Debug)]
struct Open {
    slot: u32,
    question: Question,
    /// The login that waits; `None` for a question to the authoriser.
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

impl Sessions {
    pub(crate) fn ask(&mut self, slot: u32, question: Question, login: Option<Box<Challenge>>) {
        let until = self.router.cx.core.now + Duration::from_millis(question.decider.timeout_ms.into());
        self.call_decider(Open { slot, question, login, until, due: until });
    }

    fn call_decider(&mut self, open: Open) {
        let Question { decider, args } = &open.question;
        let cx = &mut self.router.cx;
        let (token, realm) = (cx.core.token(), cx.routes.realm_of(RealmId::of(&decider.realm)));
        self.router.dealer.call_own(cx, token, realm, &decider.procedure, args);
        self.questions.insert(token, Open { due: open.until, ..open });
    }

    /// Cancels a slot's question to the authoriser, if it has one.
    pub(super) fn withdraw_question(&mut self, slot: u32) {
        self.withdraw((slot, false));
    }

    /// Cancels a slot's question to the authenticator, if it has one.
    pub(super) fn withdraw_login(&mut self, slot: u32) {
        self.withdraw((slot, true));
    }

    fn withdraw(&mut self, key: (u32, bool)) {
        if let Some(&token) = self.questions.by_slot.get(&key) {
            self.questions.remove(token);
            self.router.dealer.cancel_own(&mut self.router.cx, token);
        }
    }

    pub(crate) fn has_decisions(&self) -> bool {
        self.router.dealer.own.has_answers()
            || self.questions.deadline().is_some_and(|at| at <= self.router.cx.core.now)
    }

    /// Handles answers and expired timers.
    pub(crate) fn take_decisions(&mut self) {
        while !self.router.cx.core.budget.is_spent() && self.has_decisions() {
            self.router.cx.core.budget.spend(DECISION_NS);
            let now = self.router.cx.core.now;
            let (token, answer) =
                match (self.router.dealer.own.take_answer(), self.questions.timers.peek_due(now)) {
                    (Some((token, answer)), _) => (token, Some(answer)),
                    (None, Some(token)) => (*token, None),
                    (None, None) => return,
                };
            let Some(open) = self.questions.remove(token) else { continue };
            match answer {
                Some(Ok(value)) if open.login.is_none() && Verdict::read(&value) == Verdict::Failed => {
                    self.give_up_question(open, "its result has no boolean `allow`", Decision::Error);
                }
                Some(Ok(value)) => self.decide(open, Decision::Answer(value)),
                // After a restart, clients may be back before their authenticator is.
                Some(Err(uri))
                    if uri == wamp::NO_SUCH_PROCEDURE
                        && open.login.is_some()
                        && now + RETRY_TIME < open.until =>
                {
                    self.questions.insert(token, Open { due: now + RETRY_TIME, ..open });
                }
                Some(Err(uri)) if UNANSWERED.contains(&uri.as_str()) => {
                    self.give_up_question(open, &uri, Decision::Unavailable)
                }
                Some(Err(uri)) if open.login.is_none() => self.give_up_question(open, &uri, Decision::Error),
                Some(Err(_)) => self.decide(open, Decision::Error),
                None if now < open.until => self.call_decider(open),
                None => {
                    self.router.dealer.cancel_own(&mut self.router.cx, token);
                    self.give_up_question(open, wamp::TIMEOUT, Decision::Unavailable);
                }
            }
        }
    }

    fn give_up_question(&mut self, open: Open, error: &str, decision: Decision) {
        if self.questions.log_limiter.admit(self.router.cx.core.now, 0).is_some() {
            let decider = &open.question.decider;
            let [realm, procedure, error] = [&decider.realm, &decider.procedure, error].map(shown);
            tracing::warn!(%realm, %procedure, %error, "a deciding procedure has failed");
        }
        self.decide(open, decision);
    }

    fn decide(&mut self, Open { slot, login, .. }: Open, decision: Decision) {
        self.router.cx.core.metrics.count(match decision {
            Decision::Answer(_) => Counter::DecisionsAnswered,
            Decision::Error => Counter::DecisionsFailed,
            Decision::Unavailable => Counter::DecisionsMissing,
        });
        match login {
            Some(login) => self.request_login(slot, Step::Decided(login, decision)),
            None => self.take_verdict(slot, &decision),
        }
    }
}

/// Errors that say that the call or its answer did not arrive.
const UNANSWERED: [&str; 7] = [
    wamp::NO_SUCH_PROCEDURE,
    wamp::NO_AVAILABLE_CALLEE,
    wamp::UNAVAILABLE,
    wamp::CANCELED,
    wamp::TIMEOUT,
    wamp::SESSION_UNATTACHED,
    wamp::PAYLOAD_SIZE_EXCEEDED,
];
const RETRY_TIME: Duration = Duration::from_millis(200);
/// Estimated cost of handling an answer.
const DECISION_NS: usize = 3_000;

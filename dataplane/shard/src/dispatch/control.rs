//! Passes the end of each request to the control plane on to whoever waits for it.

use crate::service::procedures::{coordination, orders};
use crate::{Shard, mqtt};
use base::uri::wamp;
use model::security::order::Reply;
use model::uplink::{Answer, ErrorMessage, Failure, Pending, UplinkId};
use router::uplink::{Outcome, Waiter};

impl Shard {
    /// Replaces the uplink. Everything that belongs to the old one ends before the new one is used.
    pub(crate) fn set_link(&mut self, link: Option<UplinkId>) {
        let cx = self.cx();
        if cx.env.control.link().is_some() {
            cx.coordination.link_lost(cx.env.now);
        }
        let lost = cx.env.control.set_link(link);
        let had_inbox = std::mem::take(&mut cx.env.lines.channel).is_linked();
        if link.is_some() {
            cx.coordination.linked(&mut cx.env.control);
        }
        lost.for_each(|request| self.request_ended(request, Err(Failure::LinkLost)));
        if had_inbox {
            mqtt::persistent::inbox_lost(&mut self.sessions);
        }
        if link.is_some() {
            self.sessions.router.restart_reports();
            coordination::restore(&mut self.sessions.router);
        }
    }

    pub(crate) fn take_answers(&mut self, answers: &[Answer]) {
        answers.iter().for_each(|answer| self.take_answer(answer));
        let cx = self.cx();
        cx.coordination.release_abandoned(&mut cx.env);
    }

    pub(crate) fn expire_requests(&mut self) {
        let env = &mut self.cx().env;
        if env.control.deadline().is_some() {
            let (expired, failure) = env.control.expire(env.now);
            expired.into_iter().for_each(|request| self.request_ended(request, Err(failure)));
        }
    }

    fn take_answer(&mut self, answer: &Answer) {
        let router = &mut self.sessions.router;
        // Orders and stores are served by other tasks, so they do not show that locks are watched.
        if !matches!(answer, Answer::Order { .. } | Answer::Stored { .. }) {
            router.cx.coordination.heard();
        }
        let refused = |uri, text, details| Err(Failure::Refused { uri, text, details });
        match answer {
            Answer::Progress { id, json } => coordination::continue_stream(router, *id, json),
            Answer::Event { session, topic, json } => coordination::take_event(router, *session, topic, json),
            Answer::Result { id, json } | Answer::Order { id, reply: Reply::Done { result: json } } => {
                self.close_request(*id, Ok(json));
            }
            Answer::Error { id, uri, message: ErrorMessage { text, details } } => {
                self.close_request(*id, refused(uri, text, details.as_deref()));
            }
            Answer::Order { id, reply: Reply::Failed { uri, text } } => {
                self.close_request(*id, refused(uri, text, None));
            }
            Answer::Stored { ids, refusal } => {
                let outcome =
                    refusal.as_ref().map_or(Ok("null"), |text| refused(wamp::UNAVAILABLE, text, None));
                ids.iter().for_each(|id| self.close_request(*id, outcome));
            }
        }
    }

    fn close_request(&mut self, id: u64, outcome: Outcome<'_>) {
        if let Some(request) = self.cx().env.control.close(id) {
            self.request_ended(request, outcome);
        }
    }

    fn request_ended(&mut self, request: Pending<Waiter>, outcome: Outcome<'_>) {
        let router = &mut self.sessions.router;
        match request.waiter {
            Waiter::Admin(_) if request.is_cancelled => {}
            Waiter::Admin(caller) => orders::order_ended(router, caller, outcome),
            Waiter::Endpoint(number) => {
                self.gateway.endpoint_answered(&mut self.sessions, number, outcome.ok())
            }
            Waiter::KeyLookup => self.sessions.key_lookup_ended(request.id),
            Waiter::Coordination(call) => {
                coordination::call_ended(router, request.id, call, request.is_cancelled, outcome);
            }
            Waiter::Ping if outcome.is_ok() => router.cx.coordination.synced(),
            Waiter::Ping => {}
            Waiter::Store(..) | Waiter::StorePiece => {
                router.broker.store_ended(&mut router.cx, request, outcome)
            }
        }
    }
}

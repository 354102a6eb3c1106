//! Bursts: messages of one session that came together and differ only in id and payload.
//!
//! Invariant: clients get what they would get if the messages were handled one by one. They are, wherever
//! anything is unusual.

use crate::wamp::Sessions;
use base::ids::RouteKind;
use codec::wamp::message::code;
use codec::wamp::{Dict, Plain};
use model::metrics::Counter;

impl Sessions {
    pub(super) fn burst(&mut self, slot: u32, code: u64, uri: &str, burst: &mut [Plain<'_>]) {
        let cx = &mut self.router.cx;
        cx.core.metrics.add(Counter::MessagesReceived, burst.len() as u64);
        let from = cx.clients.at(slot).serializer;
        let done = match code {
            code::PUBLISH => self.request_burst(slot, RouteKind::Topic, uri, burst),
            code::CALL => self.request_burst(slot, RouteKind::Procedure, uri, burst),
            _ => self.router.dealer.answer_burst(cx, slot, from, burst),
        };
        let options = &Dict::empty(from);
        for Plain { id, payload } in &burst[done..] {
            if !self.router.cx.clients.has_session(slot) {
                return;
            }
            let outcome = match code {
                code::PUBLISH => self.handle_publish(slot, *id, options, uri, payload),
                code::CALL => self.handle_call(slot, *id, options, uri, payload),
                _ => self.handle_yield(slot, *id, options, payload),
            };
            self.end_request(slot, outcome);
        }
        self.settle();
    }

    /// Returns how many requests were handled: all or none.
    fn request_burst(&mut self, slot: u32, kind: RouteKind, uri: &str, burst: &mut [Plain<'_>]) -> usize {
        if !self.may_use(slot, kind, uri) {
            return 0;
        }
        let cx = &mut self.router.cx;
        let from = cx.clients.at(slot).serializer;
        let session = cx.clients.session(slot);
        let (realm, strict, last) = (session.realm, session.strict, session.last_request);
        if strict && (session.may_skip_ids || burst.iter().zip(last + 1..).any(|(plain, id)| plain.id != id))
        {
            return 0;
        }
        let mut near = if kind == RouteKind::Topic { session.last_topic } else { session.last_procedure };
        let is_done = match kind {
            RouteKind::Topic => {
                self.router.broker.publish_burst(cx, (slot, from), (realm, uri), burst, &mut near)
            }
            RouteKind::Procedure => {
                self.router.dealer.call_burst(cx, (slot, from), (realm, uri), burst, &mut near)
            }
        };
        if !is_done {
            return 0;
        }
        if strict {
            cx.clients.session(slot).last_request += burst.len() as u64;
        }
        self.note_use(slot, kind, uri, near);
        burst.len()
    }
}

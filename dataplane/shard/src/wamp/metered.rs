//! The fast path of sessions that only rate limits restrict: counts their requests, and then handles them
//! like those of any other session.

use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::session::request::{Request, Verb};
use crate::wamp::messages::Unrestricted;
use codec::wamp::message::code;
use codec::wamp::{Dict, Payload, Plain, Serializer, Traffic, take_traffic};
use identity::Slot;
use model::metrics::Counter;

/// As [`take_traffic`]. Returns 0 if more than rate limits restricts the session.
#[inline(never)]
pub(super) fn take_metered(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    serializer: Serializer,
    batch: &[&[u8]],
) -> usize {
    if !sessions.is_metered(slot) {
        return 0;
    }
    take_traffic(serializer, batch, Metered { sessions, slot })
}

struct Metered<'s, F> {
    sessions: &'s mut Sessions<F>,
    slot: Slot,
}

impl<F: Frontends> Metered<'_, F> {
    #[inline(always)]
    fn unrestricted(&mut self) -> Unrestricted<'_, F> {
        Unrestricted { sessions: self.sessions, slot: self.slot }
    }

    /// Counts a request, and then handles or refuses it.
    #[inline(always)]
    fn request(&mut self, verb: Verb, id: u64, options: &Dict<'_>, uri: &str, payload: &Payload<'_>) {
        match self.sessions.admit_request(self.slot, &Request::new(verb, id, options, uri, payload)) {
            Ok(true) if verb == Verb::Publish => self.unrestricted().publish(id, options, uri, payload),
            Ok(true) => self.unrestricted().call(id, options, uri, payload),
            refused => {
                self.sessions.count(Counter::MessagesReceived);
                self.sessions.end_request(self.slot, refused.map(drop));
            }
        }
    }

    /// Handles the part of a burst that is over a limit.
    #[cold]
    fn one_by_one(&mut self, verb: Verb, rest: &[Plain<'_>]) {
        for Plain { id, uri, payload } in rest {
            if !self.sessions.router.cx.clients.has_session(self.slot) {
                return;
            }
            let options = &Dict::empty(self.sessions.conn(self.slot).serializer);
            self.request(verb, *id, options, uri, payload);
        }
    }
}

impl<F: Frontends> Traffic for Metered<'_, F> {
    fn burst(mut self, code: u64, burst: &mut [Plain<'_>]) {
        let verb = match code {
            code::PUBLISH => Verb::Publish,
            code::CALL => Verb::Call,
            _ => return self.unrestricted().burst(code, burst),
        };
        let count = self.sessions.admit_burst(self.slot, (verb, burst[0].uri), burst.len());
        let (admitted, rest) = burst.split_at_mut(count);
        if !admitted.is_empty() {
            self.unrestricted().burst(code, admitted);
        }
        if !rest.is_empty() {
            self.one_by_one(verb, rest);
        }
    }

    #[inline]
    fn publish(mut self, request: u64, options: &Dict<'_>, topic: &str, payload: &Payload<'_>) {
        self.request(Verb::Publish, request, options, topic, payload);
    }

    #[inline]
    fn call(mut self, request: u64, options: &Dict<'_>, procedure: &str, payload: &Payload<'_>) {
        self.request(Verb::Call, request, options, procedure, payload);
    }

    #[inline]
    fn answer(mut self, request: u64, options: &Dict<'_>, payload: &Payload<'_>) {
        self.unrestricted().answer(request, options, payload);
    }
}

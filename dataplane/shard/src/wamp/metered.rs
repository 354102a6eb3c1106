//! The fast path of sessions that only rate limits restrict, or whose traffic is sampled: counts their
//! requests, and handles them like those of any other session.

use crate::service::frontends::Frontends;
use crate::service::{Sessions, observing};
use crate::session::request::{Request, Verb};
use crate::wamp::messages::Unrestricted;
use arrayvec::ArrayVec;
use codec::wamp::message::code;
use codec::wamp::{BURST_MAX, Dict, Payload, Plain, Serializer, Traffic, take_traffic};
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
        return if observing::is_only_sampled(sessions, slot) {
            take_sampled(sessions, slot, serializer, batch)
        } else {
            0
        };
    }
    take_traffic(serializer, batch, Metered::<_, false> { sessions, slot })
}

#[inline(never)]
fn take_sampled(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    serializer: Serializer,
    batch: &[&[u8]],
) -> usize {
    take_traffic(serializer, batch, Metered::<_, true> { sessions, slot })
}

struct Metered<'s, F, const IS_SAMPLED: bool> {
    sessions: &'s mut Sessions<F>,
    slot: Slot,
}

impl<F: Frontends, const IS_SAMPLED: bool> Metered<'_, F, IS_SAMPLED> {
    #[inline(always)]
    fn unrestricted(&mut self) -> Unrestricted<'_, F> {
        Unrestricted { sessions: self.sessions, slot: self.slot }
    }

    /// Counts a request, and then handles or refuses it.
    #[inline(always)]
    fn request(&mut self, verb: Verb, id: u64, options: &Dict<'_>, uri: &str, payload: &Payload<'_>) {
        let request = &Request::new(verb, id, options, uri, payload);
        match self.sessions.admit_request(self.slot, request) {
            Ok(true) if IS_SAMPLED => {
                self.sessions.count(Counter::MessagesReceived);
                let outcome = observing::route_sampled(self.sessions, self.slot, request);
                self.sessions.end_request(self.slot, outcome);
            }
            Ok(true) if verb == Verb::Publish => self.unrestricted().publish(id, options, uri, payload),
            Ok(true) => self.unrestricted().call(id, options, uri, payload),
            refused => {
                self.sessions.count(Counter::MessagesReceived);
                self.sessions.end_request(self.slot, refused.map(drop));
            }
        }
    }

    /// Handles publications or calls, and counts them as traffic.
    fn sampled_burst(&mut self, code: u64, burst: &mut [Plain<'_>]) {
        let slot = self.slot;
        if code == code::PUBLISH {
            let before = observing::counter(self.sessions, Counter::Publishes);
            self.unrestricted().burst(code, burst);
            let published = observing::counter(self.sessions, Counter::Publishes) - before;
            return observing::count_publications(self.sessions, slot, burst, published);
        }
        // The dealer replaces the ids.
        let requests: ArrayVec<_, BURST_MAX> = burst.iter().map(|plain| plain.id).collect();
        let bytes: usize = burst.iter().map(|plain| plain.payload.bytes_len()).sum();
        let calls = (burst[0].uri, &requests[..], bytes);
        observing::call_sampled(self.sessions, slot, calls, |sessions| {
            Unrestricted { sessions, slot }.burst(code, burst);
        });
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

impl<F: Frontends, const IS_SAMPLED: bool> Traffic for Metered<'_, F, IS_SAMPLED> {
    fn burst(mut self, code: u64, burst: &mut [Plain<'_>]) {
        let verb = match code {
            code::PUBLISH => Verb::Publish,
            code::CALL => Verb::Call,
            _ => return self.unrestricted().burst(code, burst),
        };
        let count = self.sessions.admit_burst(self.slot, (verb, burst[0].uri), burst.len());
        let (admitted, rest) = burst.split_at_mut(count);
        match admitted.is_empty() {
            true => {}
            false if IS_SAMPLED => self.sampled_burst(code, admitted),
            false => self.unrestricted().burst(code, admitted),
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

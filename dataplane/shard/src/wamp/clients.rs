//! Implements [`Clients`] for WAMP sessions: encodes the broker's and dealer's values as messages.

use crate::conn::bursts::Size;
use crate::conn::conns::Conns;
use crate::conn::pipelines::Outcome;
use crate::conn::queues::{Class, Queued};
use crate::session::features::Features;
use base::ids::{Match, RouteKind};
use base::uri::wamp;
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use codec::wamp::{Burst, Payload, Plain, Serializer};
use identity::Disclosed;
use model::security::{Coverage, Permission};
use router::context::{Clients, Invocation, Request, RouterError, Sent, Tell};
use router::core::Core;
use router::rights::RealmRights;
use router::values::TRUST;
use router::values::delivery::{Message, Receiver, Run};
use router::values::details::Details;
use router::values::options::unpacked;
use router::values::{Answer, Answering, Event};

impl Clients for Conns {
    #[inline]
    fn event(&mut self, core: &mut Core, event: &Event<'_>, slots: &[u32], except: u32) {
        self.deliver(core, event, slots, except);
    }

    #[inline]
    fn invocation(&mut self, core: &mut Core, slot: u32, invocation: &Invocation<'_>) -> Sent {
        let Invocation { request, registration, ref details, more, from, payload } = *invocation;
        let mut send = |fields: &[(&str, Field<'_>)]| {
            self.pass_payload(core, slot, Class::Invocation, from, payload, |to, out, payload| {
                encode::invocation(to, out, request, registration, fields, *payload);
            })
        };
        match details {
            None => send(&[]),
            Some(details) => with_details(details, more, send),
        }
    }

    #[inline]
    fn answer(&mut self, core: &mut Core, slot: u32, request: u64, answering: &Answering<'_>) -> Sent {
        if self.at(slot).mqtt.is_some() {
            return self.answer_mqtt(slot, request, answering);
        }
        let Answering { kind, ppt, from, payload } = *answering;
        let mut details = Vec::new();
        if !ppt.is_empty() || kind == Answer::Progress {
            details.extend(unpacked(ppt));
            details.extend((kind == Answer::Progress).then_some(("progress", Field::Bool(true))));
        }
        self.pass_payload(core, slot, Class::Reply, from, payload, |to, out, payload| match kind {
            Answer::Progress | Answer::Result => encode::result(to, out, request, &details, *payload),
            Answer::Error(uri) => encode::error(to, out, code::CALL, request, &details, uri, *payload),
        })
    }

    fn events(
        &mut self,
        core: &mut Core,
        of: (u64, Serializer),
        burst: &[Plain<'_>],
        slots: &[u32],
        except: u32,
    ) {
        self.deliver_burst(core, of, burst, slots, except);
    }

    fn messages(&mut self, core: &mut Core, run: &Run<'_>, receivers: &[Receiver], retained: bool) {
        self.deliver_run(core, run, receivers, retained);
    }

    fn expect_pages(&mut self, core: &mut Core, slot: u32, more: bool) {
        self.set_replay(core, slot, more);
    }

    fn has_room(&mut self, slot: u32) -> bool {
        self.has_page_room(slot)
    }

    fn shared_message(&mut self, core: &mut Core, message: &Message<'_>, member: Receiver, token: u64) {
        self.deliver_shared(core, message, member, token);
    }

    fn takes_burst(&mut self, core: &Core, slot: u32, from: Serializer, burst: &[Plain<'_>]) -> bool {
        let conn = self.at(slot);
        conn.mqtt.is_none() && conn.takes_burst(core, from, Size::of(burst))
    }

    fn send_burst(&mut self, core: &mut Core, slot: u32, registration: Option<u64>, messages: &[Plain<'_>]) {
        let code = if registration.is_some() { code::INVOCATION } else { code::RESULT };
        let serializer = self.at(slot).serializer;
        self.push_burst(core, slot, &Burst { serializer, code, before: None, after: registration, messages });
    }

    fn tell(&mut self, core: &mut Core, slot: u32, message: Tell<'_>) {
        if self.at(slot).mqtt.is_some() {
            return self.tell_mqtt(core, slot, message);
        }
        match message {
            Tell::Ended { request, .. } if self.pipelines.keeps(slot, request, || Outcome::Ended) => return,
            Tell::Subscribed { request, .. }
            | Tell::Registered { request, .. }
            | Tell::Ended { request, .. } => {
                self.pipelines.answered(slot, request);
            }
            _ => {}
        }
        let mut ids = |code, ids: &[u64]| {
            self.reply(core, slot, |serializer, out| encode::ids(serializer, out, code, ids));
        };
        match message {
            Tell::Subscribed { request, subscription } => ids(code::SUBSCRIBED, &[request, subscription]),
            Tell::Registered { request, registration } => ids(code::REGISTERED, &[request, registration]),
            Tell::Published { request, publication } => ids(code::PUBLISHED, &[request, publication]),
            Tell::Ended { kind: RouteKind::Topic, request } => ids(code::UNSUBSCRIBED, &[request]),
            Tell::Ended { kind: RouteKind::Procedure, request } => ids(code::UNREGISTERED, &[request]),
            Tell::Refused { what, request, error, text } => {
                self.error(core, slot, code_of(what), request, uri_of(error), text);
            }
            Tell::CallFailed { request, uri, text } => self.error(core, slot, code::CALL, request, uri, text),
            Tell::Unsubscribed { subscription, reason } => {
                if self.session(slot).features.has(Features::SUBSCRIBER_REVOCATION) {
                    let details =
                        [("subscription", Field::UInt(subscription)), ("reason", Field::Str(reason))];
                    self.reply(core, slot, |serializer, out| {
                        encode::id_dict(serializer, out, code::UNSUBSCRIBED, 0, &details);
                    });
                }
            }
            // `reason` must be a URI, because clients end their sessions over anything else.
            Tell::Unregistered { registration, reason, message } => {
                if self.session(slot).features.has(Features::CALLEE_REVOCATION) {
                    let details = [
                        ("registration", Field::UInt(registration)),
                        ("reason", Field::Str(reason)),
                        ("message", Field::Str(message)),
                    ];
                    let details = if message.is_empty() { &details[..2] } else { &details[..] };
                    self.reply(core, slot, |serializer, out| {
                        encode::id_dict(serializer, out, code::UNREGISTERED, 0, details);
                    });
                }
            }
            Tell::Missed(events) => self.at(slot).add_losses(events),
            Tell::Interrupt { request, mode, timeout } => {
                let reason = if timeout { wamp::TIMEOUT } else { wamp::CANCELED };
                let options = [("mode", Field::Str(mode.name())), ("reason", Field::Str(reason))];
                self.push(core, slot, Class::Invocation, |serializer, out| {
                    encode::id_dict(serializer, out, code::INTERRUPT, request, &options);
                });
            }
        }
    }

    fn defers(&mut self, slot: u32, request: u64, handle: u64) -> bool {
        self.pipelines.keeps(slot, request, || Outcome::Deferred(handle))
    }

    fn coverage(
        &mut self,
        realm: &mut RealmRights,
        slot: u32,
        permission: Permission,
        (policy, uri): (Match, &str),
    ) -> Coverage {
        let conn = self.slots.get_mut(slot as usize).and_then(Option::as_mut);
        let Some(session) = conn.and_then(|conn| conn.session.as_mut()) else { return Coverage::None };
        session.renew_rights(realm);
        session.rights.as_ref().map_or(Coverage::Whole, |rights| rights.coverage(permission, policy, uri))
    }
}

impl Conns {
    /// Queues a message, transcoding its payload for the receiver if necessary. `write` is not an `FnOnce`,
    /// because moving it would copy what it captures.
    #[inline]
    fn pass_payload(
        &mut self,
        core: &mut Core,
        slot: u32,
        class: Class,
        from: Serializer,
        payload: &Payload<'_>,
        write: impl Fn(Serializer, &mut Vec<u8>, &Payload<'_>),
    ) -> Sent {
        let to = self.at(slot).serializer;
        let queued = if to == from {
            self.push(core, slot, class, |to, out| write(to, out, payload))
        } else {
            let mut transcoded = std::mem::take(self.scratch.payload(to));
            transcoded.reset();
            let queued = match transcoded.fill(from, to, *payload) {
                Some(payload) => self.push(core, slot, class, |to, out| write(to, out, &payload)),
                None => Queued::Untranslatable,
            };
            core.budget.spend(transcoded.take_cost());
            transcoded.reset();
            *self.scratch.payload(to) = transcoded;
            queued
        };
        match queued {
            Queued::Yes => Sent::Yes,
            Queued::Full | Queued::Overflow => Sent::Full,
            Queued::TooLarge => Sent::TooLong(self.at(slot).peer_message_max),
            Queued::Untranslatable => Sent::Untranslatable,
        }
    }
}

const fn uri_of(error: RouterError) -> &'static str {
    match error {
        RouterError::InvalidUri => wamp::INVALID_URI,
        RouterError::NotAuthorized => wamp::NOT_AUTHORIZED,
        RouterError::Unavailable | RouterError::RetainLimit => wamp::UNAVAILABLE,
        RouterError::NoSuchSubscription => wamp::NO_SUCH_SUBSCRIPTION,
        RouterError::NoSuchRegistration => wamp::NO_SUCH_REGISTRATION,
        RouterError::ProcedureExists => wamp::PROCEDURE_ALREADY_EXISTS,
    }
}

const fn code_of(request: Request) -> u64 {
    match request {
        Request::Publish => code::PUBLISH,
        Request::Subscribe => code::SUBSCRIBE,
        Request::Unsubscribe => code::UNSUBSCRIBE,
        Request::Register => code::REGISTER,
        Request::Unregister => code::UNREGISTER,
        Request::Call => code::CALL,
    }
}

/// Calls `send` with INVOCATION.Details. `more`: further parts follow.
fn with_details<T>(told: &Details<'_>, more: bool, send: impl FnOnce(&[(&str, Field<'_>)]) -> T) -> T {
    let mut details = Vec::new();
    details.extend(told.procedure.map(|procedure| ("procedure", Field::Str(procedure))));
    details.extend(told.receive_progress.then_some(("receive_progress", Field::Bool(true))));
    details.extend(more.then_some(("progress", Field::Bool(true))));
    // Callers are anonymous, so nothing is known about them.
    details.extend(told.trustlevel.then_some(TRUST));
    details.extend((told.timeout_ms > 0).then_some(("timeout", Field::UInt(told.timeout_ms.into()))));
    let disclosed = told.caller.map(|(session, who)| Disclosed::of_caller(session, who));
    if let Some(disclosed) = &disclosed {
        details.extend(disclosed.fields(identity::CALLER));
    }
    details.extend(unpacked(told.ppt));
    send(&details)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invocations_have_the_requested_details() {
        let all = Details {
            procedure: Some("a.b"),
            receive_progress: true,
            trustlevel: true,
            timeout_ms: 5,
            caller: Some((7, &[])),
            ppt: &[1, 0, b'x', 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
        };
        let names = |told: &Details<'_>, more| {
            with_details(told, more, |details| {
                details.iter().map(|(key, _)| key.to_string()).collect::<Vec<_>>()
            })
        };
        let keys = ["procedure", "receive_progress", "progress", "trustlevel", "timeout"];
        let keys = keys.into_iter().chain(identity::CALLER).chain(["ppt_scheme"]);
        assert_eq!(names(&all, true), keys.collect::<Vec<_>>());
        let none = Details {
            procedure: None,
            receive_progress: false,
            trustlevel: false,
            timeout_ms: 0,
            caller: None,
            ppt: &[],
        };
        assert_eq!(names(&none, false), [""; 0]);
    }
}

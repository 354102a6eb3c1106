//! Dispatches the messages of a client.

use crate::conn::{Conn, Phase};
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::service::held::Fate;
use crate::service::presence::{self, Reason};
use crate::session::request::{Request, Verb};
use crate::wamp::{authenticating, bursts, ending, login, metered, refused, requests, sequence};
use base::uri::wamp;
use codec::wamp::{Dict, Message, Payload, Plain, Traffic, decode, take_traffic};
use identity::Slot;
use model::metrics::Counter;
use router::context::Violation;

#[inline]
pub(crate) fn handle_message(sessions: &mut Sessions<impl Frontends>, slot: Slot, bytes: &[u8]) {
    handle_messages(sessions, slot, &[bytes]);
}

/// Handles the first message, or the burst that begins with it. Returns how many these are.
#[inline]
pub(crate) fn handle_messages(sessions: &mut Sessions<impl Frontends>, slot: Slot, batch: &[&[u8]]) -> usize {
    let Conn { phase, serializer, .. } = *sessions.conn(slot);
    if phase == Phase::Open
        && let count @ 1.. = match sessions.needs_check(slot) {
            false => take_traffic(serializer, batch, Unrestricted { sessions, slot }),
            true => metered::take_metered(sessions, slot, serializer, batch),
        }
    {
        return count;
    }
    other_message(sessions, slot, batch[0]);
    1
}

/// Handles any message in any phase.
fn other_message(sessions: &mut Sessions<impl Frontends>, slot: Slot, bytes: &[u8]) {
    let Conn { phase, serializer, .. } = *sessions.conn(slot);
    let message = match decode(serializer, bytes) {
        Ok(message) => message,
        Err(error) => return refused::undecodable(sessions, slot, bytes, error),
    };
    sessions.count(Counter::MessagesReceived);
    match phase {
        Phase::Open => {
            let outcome = match sessions.needs_check(slot) {
                true => {
                    sessions.trace(slot, (message.name(), traced_uri(&message)), bytes.len());
                    screened_message(sessions, slot, bytes, &message)
                }
                false => session_message(sessions, slot, &message),
            };
            sessions.end_request(slot, outcome);
        }
        Phase::Login => login_message(sessions, slot, &message),
        Phase::Resuming => sessions.violation(slot, "a message before WELCOME"),
        // After the router's GOODBYE everything but the client's is ignored.
        Phase::Leaving if matches!(message, Message::Goodbye { .. }) => sessions.hang_up(slot, 1000),
        _ => {}
    }
}

fn traced_uri<'a>(message: &'a Message<'a>) -> Option<&'a str> {
    match message {
        Message::Error { error, .. } => Some(error),
        other => Request::of(other).map(|request| request.uri),
    }
}

fn login_message(sessions: &mut Sessions<impl Frontends>, slot: Slot, message: &Message<'_>) {
    let is_logging_in = sessions.conn(slot).login.is_some();
    match message {
        Message::Hello { realm, details } if !is_logging_in => login::begin(sessions, slot, realm, details),
        Message::Abort { .. } => sessions.hang_up(slot, 1000),
        Message::Authenticate { signature, extra } if is_logging_in => {
            authenticating::prove(sessions, slot, signature, extra);
        }
        other if is_logging_in => {
            sessions.violation(slot, &format!("{} where the login expects none", other.name()));
        }
        other => {
            let text = format!("{} before a session is established; HELLO must come first", other.name());
            sessions.violation(slot, &text);
        }
    }
}

/// Handles a message of a session whose rules have changed or restrict it.
fn screened_message(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    bytes: &[u8],
    message: &Message<'_>,
) -> Result<(), Violation> {
    sessions.renew_rules(slot);
    if sequence::waits_its_turn(sessions, slot, bytes, message) {
        return Ok(());
    }
    match Request::of(message) {
        Some(request) => sessions.screen(slot, &request),
        None => session_message(sessions, slot, message),
    }
}

/// Handles a held message whose turn has come.
pub(crate) fn release_held(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    (bytes, fate): (&[u8], Fate),
) -> Result<(), Violation> {
    match (fate, decode(sessions.conn(slot).serializer, bytes)) {
        (Fate::Refused((error, text)), _) => {
            match refused::refuse_message(sessions, slot, bytes, error, &text)? {
                true => Ok(()),
                false => Err(Violation::new(text)),
            }
        }
        (_, Ok(message)) => screened_message(sessions, slot, bytes, &message),
        (_, Err(error)) => Err(Violation::new(error.to_string())),
    }
}

/// Handles a message of an established session.
pub(super) fn session_message(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    message: &Message<'_>,
) -> Result<(), Violation> {
    if let Some(request) = Request::of(message) {
        return sessions.route(slot, &request);
    }
    match message {
        Message::Yield { .. } | Message::Error { .. }
            if sessions.needs_check(slot) && !requests::allows_answer(sessions, slot, message)? =>
        {
            Ok(())
        }
        Message::Yield { request, options, payload } => {
            requests::handle_yield(&mut sessions.router, slot, *request, options, payload)
        }
        Message::Error { kind, request, details, error, payload } => {
            requests::handle_error(&mut sessions.router, slot, (*kind, *request), details, error, payload)
        }
        other => rare_request(sessions, slot, other),
    }
}

fn rare_request(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    message: &Message<'_>,
) -> Result<(), Violation> {
    sessions.renew_rules(slot);
    match message {
        Message::Unsubscribe { request, subscription } => {
            sessions.pipelined(slot, (Verb::Unsubscribe, *request), |it| {
                it.router.broker.unsubscribe(&mut it.router.cx, slot, *request, *subscription);
                Ok(())
            })?
        }
        Message::Unregister { request, registration } => {
            sessions.pipelined(slot, (Verb::Unregister, *request), |it| {
                it.router.dealer.unregister(&mut it.router.cx, slot, *request, *registration);
                Ok(())
            })?
        }
        Message::Goodbye { .. } => {
            presence::note_reason(sessions, slot, Reason::Normal);
            sessions.end_session(slot);
            ending::push_goodbye(&mut sessions.router.cx, slot, wamp::GOODBYE_AND_OUT, "");
            login::await_reuse(sessions, slot);
        }
        Message::Abort { .. } => sessions.hang_up(slot, 1000),
        Message::Cancel { request, options } => {
            requests::cancel(&mut sessions.router, slot, *request, options)?
        }
        Message::Hello { .. } => return Err(Violation::new("HELLO after the session was established")),
        other => {
            let text = format!("{} is not a message a client may send here", other.name());
            return Err(Violation::new(text));
        }
    }
    Ok(())
}

/// The established session in `slot`, whose rules restrict none of these messages.
pub(super) struct Unrestricted<'s, F> {
    pub sessions: &'s mut Sessions<F>,
    pub slot: Slot,
}

impl<F: Frontends> Traffic for Unrestricted<'_, F> {
    fn burst(self, code: u64, burst: &mut [Plain<'_>]) {
        bursts::handle_burst(self.sessions, self.slot, code, burst);
    }

    #[inline]
    fn publish(self, request: u64, options: &Dict<'_>, topic: &str, payload: &Payload<'_>) {
        let Self { sessions, slot } = self;
        sessions.count(Counter::MessagesReceived);
        let outcome =
            sessions.handle_publish(slot, &Request::new(Verb::Publish, request, options, topic, payload));
        sessions.end_request(slot, outcome);
    }

    #[inline]
    fn call(self, request: u64, options: &Dict<'_>, procedure: &str, payload: &Payload<'_>) {
        let Self { sessions, slot } = self;
        sessions.count(Counter::MessagesReceived);
        let outcome =
            sessions.handle_call(slot, &Request::new(Verb::Call, request, options, procedure, payload));
        sessions.end_request(slot, outcome);
    }

    #[inline]
    fn answer(self, request: u64, options: &Dict<'_>, payload: &Payload<'_>) {
        let Self { sessions, slot } = self;
        sessions.count(Counter::MessagesReceived);
        let outcome = requests::handle_yield(&mut sessions.router, slot, request, options, payload);
        sessions.end_request(slot, outcome);
    }
}

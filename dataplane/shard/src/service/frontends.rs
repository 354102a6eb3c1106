//! The calls from the session service to the front end of a client.

use crate::conn::Conn;
use crate::service::Sessions;
use crate::service::held::{Fate, Verdict};
use crate::session::errors::Cause;
use crate::session::joining::Joining;
use auth::values::Refusal;
use codec::wamp::OwnedValue;
use identity::Slot;
use router::context::Violation;
use router::mesh::Owner;

/// Hands each call to the front end of the connection in `slot`. A front end may call the service again.
pub(crate) trait Frontends: Sized {
    /// Sends a challenge that the client must answer to log in.
    fn challenge(sessions: &mut Sessions<Self>, slot: Slot, method: &str, extra: &OwnedValue);

    /// Tells a client that has joined through [`Sessions::join`] about its new session.
    fn welcome(sessions: &mut Sessions<Self>, slot: Slot, joining: &Joining);

    /// Handles held input whose turn has come. `verdict`: the authorizer's, if it was asked.
    fn release(
        sessions: &mut Sessions<Self>,
        slot: Slot,
        input: (&[u8], Fate),
        verdict: Option<Verdict>,
    ) -> Result<(), Violation>;

    /// Handles held messages at once, because the connection ends. Returns whether that ended the session.
    fn finish_held(sessions: &mut Sessions<Self>, slot: Slot) -> bool;

    /// Ends the session, if any, and tells the client why.
    fn end(sessions: &mut Sessions<Self>, slot: Slot, end: End<'_>);

    /// Runs first at the end of a connection or of a session without testaments, while the session exists.
    fn ending(sessions: &mut Sessions<Self>, slot: Slot);

    /// Runs when a session has left broker and dealer.
    fn ended(sessions: &mut Sessions<Self>, owner: Owner);

    /// Whether the front end keeps a message to publish when the connection ends.
    fn has_will(conn: &Conn) -> bool;

    /// Discards that message. `ends_stored`: a persistent session ends with the connection too.
    fn discard_will(conn: &mut Conn, ends_stored: bool);

    /// Whether the client depends on how its realm maps topics to URIs.
    fn maps_topics(conn: &Conn) -> bool;
}

/// Why the service ends a session or a login.
#[derive(Clone, Copy)]
pub(crate) enum End<'a> {
    /// A fault. The service closes the connection afterwards. `logged` is the text for the log.
    Abort { cause: Cause<'a>, message: &'a str, logged: &'a str },
    /// An orderly end, which the client may acknowledge.
    Leave { cause: Cause<'a>, message: &'a str },
    /// The front end closes the connection, for example with [`Sessions::close_login`].
    LoginRefused { refusal: Refusal, message: &'a str },
    /// The credentials of the session have expired.
    Expired(&'a str),
    /// Its login would be refused now.
    Revoked(&'a str),
    /// The client reads too slowly. Its queue is discarded.
    Slow(&'a str),
}

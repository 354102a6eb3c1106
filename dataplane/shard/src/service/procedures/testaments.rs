//! Testaments: events published when a session ends (WAMP, advanced profile, "Testament").
//!
//! A testament is stored as an encoded PUBLISH in the serializer of its connection. Testaments of scope
//! `detached` are published once, when the session is detached. When the session ends, all remaining ones are
//! published, `detached` first.

use crate::conn::conns::Conns;
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::session::features::Features;
use crate::session::request::Request;
use base::uri::{is_reserved, is_valid};
use codec::wamp::message::code;
use codec::wamp::{OwnedValue, decode};
use identity::Slot;
use model::metrics::Counter;
use model::security::Permission;
use router::context::Context;
use router::env::text::shorten;
use router::error::{Refused, RouterError, refuse};
use router::meta::procedures::Arguments;
use router::rights::forbidden;
use router::values::extra::{self, Refused as Unpublishable};

/// Maximum number of testaments of a session.
const TESTAMENTS_MAX: usize = 64;
/// Maximum total size of a session's testaments.
const TESTAMENTS_BYTES_MAX: usize = 256 << 10;
/// Estimated cost of publishing a testament, plus one nanosecond per byte.
const TESTAMENT_NS: usize = 4_000;
/// Options without meaning for a testament: nobody waits for an answer, and the publisher is gone.
const IGNORED_OPTIONS: [&str; 2] = ["acknowledge", "exclude_me"];

const SCOPES: [&str; 2] = ["detached", "destroyed"];

/// The scope that a call names; `destroyed` by default.
pub(crate) fn scope(given: &Arguments) -> Result<usize, Refused> {
    let Some(scope) = given.named("scope") else { return Ok(1) };
    let place = SCOPES.iter().position(|name| scope.as_str() == Some(name));
    place.ok_or_else(|| {
        (RouterError::InvalidArgument, "scope must be \"detached\" or \"destroyed\"".to_owned())
    })
}

/// `wamp.session.add_testament`.
pub(super) fn add_testament(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    given: &Arguments,
) -> Result<(), Refused> {
    let topic = given.text(0, "a topic")?;
    let scope = scope(given)?;
    let (args, kwargs) = (given.at(1), given.at(2));
    if args.is_some_and(|args| args.as_list().is_none()) {
        return refuse(RouterError::InvalidArgument, "argument 1 must be a list");
    }
    if kwargs.is_some_and(|kwargs| kwargs.as_dict().is_none()) {
        return refuse(RouterError::InvalidArgument, "argument 2 must be a dictionary");
    }
    let options = match given.named("publish_options").map(OwnedValue::as_dict) {
        None => &[],
        Some(Some(options)) => options,
        Some(None) => return refuse(RouterError::InvalidArgument, "publish_options must be a dictionary"),
    };
    let cx = &mut sessions.router.cx;
    let session = cx.clients.session(slot);
    let realm = session.realm;
    let rule = cx.routes.realms[realm].settings.as_ref().map_or_else(Default::default, |set| set.uri_rule);
    if is_reserved(topic) || !is_valid(topic, rule) {
        let text = format!("topic {:?} cannot be published to", shorten(topic));
        return refuse(RouterError::InvalidUri, text);
    }
    let used_options = options.iter().filter(|(key, _)| !IGNORED_OPTIONS.contains(&&**key)).cloned();
    let mut publish =
        vec![code::PUBLISH.into(), 1_u64.into(), OwnedValue::Dict(used_options.collect()), topic.into()];
    if args.is_some() || kwargs.is_some() {
        publish.push(args.cloned().unwrap_or_else(|| OwnedValue::List(Vec::new())));
    }
    publish.extend(kwargs.cloned());
    let publish = OwnedValue::List(publish).to_bytes(cx.clients.at(slot).serializer);
    check_publish(sessions, slot, &publish)?;
    let testaments = &mut sessions.session(slot).testaments;
    let bytes = testaments.iter().map(|(_, publish)| publish.len()).sum::<usize>() + publish.len();
    if testaments.len() >= TESTAMENTS_MAX || bytes > TESTAMENTS_BYTES_MAX {
        sessions.count(Counter::LimitReached);
        let text = format!("a session may have {TESTAMENTS_MAX} testaments of {TESTAMENTS_BYTES_MAX} bytes");
        return refuse(RouterError::Unavailable, text);
    }
    testaments.push((scope, publish));
    Ok(())
}

/// Makes the testament at this place, if there is one, tell who its publisher is.
pub(crate) fn disclose_testament(cx: &mut Context<Conns>, slot: Slot, at: usize) {
    let conn = cx.clients.at(slot);
    let Some((_, publish)) = conn.session.as_mut().and_then(|it| it.testaments.get_mut(at)) else {
        return;
    };
    if let Ok(OwnedValue::List(mut parts)) = OwnedValue::decode(conn.serializer, publish)
        && let Some(OwnedValue::Dict(options)) = parts.get_mut(2)
    {
        options.retain(|(key, _)| key != "disclose_me");
        options.push(("disclose_me".to_owned(), true.into()));
        *publish = OwnedValue::List(parts).to_bytes(conn.serializer);
    }
}

/// Checks that the session may publish the testament, since an error could not be reported later.
fn check_publish(sessions: &mut Sessions<impl Frontends>, slot: Slot, publish: &[u8]) -> Result<(), Refused> {
    let serializer = sessions.conn(slot).serializer;
    let message =
        decode(serializer, publish).map_err(|error| (RouterError::InvalidArgument, error.to_string()))?;
    let request = Request::of(&message).expect("a testament is a PUBLISH");
    let (session, options) = (sessions.session(slot), request.original_options());
    if session.rights.as_ref().is_some_and(|rights| !rights.allows(Permission::Publish, request.uri)) {
        sessions.count(Counter::ForbiddenPublishes);
        return refuse(RouterError::NotAuthorized, forbidden("publish to", request.uri));
    }
    if let Some((error, text)) = session.rules.refusal(request.features(), request.uri, *request.payload) {
        sessions.count_refusal(error);
        return refuse(error, text);
    }
    if session.strict && !session.features.has(Features::PASSTHRU) && options.get("ppt_scheme").is_some() {
        return refuse(RouterError::InvalidArgument, "this client did not announce payload_passthru_mode");
    }
    let bad = request.publish_options(true).err().map(Unpublishable::BadOption);
    match bad.or_else(|| extra::pack(options, &session.identity.disclosed(session.id), true).err()) {
        None => Ok(()),
        Some(Unpublishable::BadOption(bad)) => refuse(RouterError::InvalidArgument, bad.0),
        Some(Unpublishable::TooLong) => {
            refuse(RouterError::InvalidArgument, "publish_options has too long lists of receivers")
        }
    }
}

/// Publishes the testaments of a session that is about to end, or only those of scope `detached` if it is
/// about to be detached.
#[cold]
pub(crate) fn publish_testaments(sessions: &mut Sessions<impl Frontends>, slot: Slot, is_ending: bool) {
    sessions.renew_rules(slot);
    let conn = sessions.conn(slot);
    let (serializer, scopes) = (conn.serializer, if is_ending { SCOPES.len() } else { 1 });
    let session = sessions.session(slot);
    let testaments = std::mem::take(&mut session.testaments).into_iter();
    let (mut due, later): (Vec<_>, _) = testaments.partition(|(scope, _)| *scope < scopes);
    session.testaments = later;
    due.sort_by_key(|(scope, _)| *scope);
    for (_, publish) in due {
        sessions.spend(TESTAMENT_NS + publish.len());
        // A refused publication may end the session.
        if sessions.conn(slot).session.is_none() {
            return;
        }
        if let Ok(message) = decode(serializer, &publish)
            && let Some(request) = Request::of(&message)
            && let Err(violation) = sessions.publish(slot, &request)
        {
            sessions.report_violation(slot, violation);
        }
    }
}

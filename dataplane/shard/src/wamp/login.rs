//! WAMP login: from HELLO to WELCOME.

use crate::conn::conns::Conns;
use crate::conn::queues::{Class, Queued};
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::service::joining::check_anonymous;
use crate::session::errors::{Cause, JoinError};
use crate::session::features::Features;
use crate::session::joining::{Former, Joining};
use crate::wamp::{authenticating, roles};
use base::ids::is_wamp_id;
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use codec::wamp::{Dict, OwnedValue, Value};
use identity::Slot;
use model::resume::ResumeToken;
use router::context::Context;
use router::env::text::shorten;
use router::routes::realm::Settings;
use router::values::options::is_text;
use std::time::Duration;

/// How long a connection may stay open without a session after GOODBYE.
const REUSE_TIME: Duration = Duration::from_secs(2);

const AGENT: &str = concat!("Signalbox-", env!("CARGO_PKG_VERSION"));

/// Handles HELLO (WAMP, basic profile, "Session Establishment"). Opens a new session or resumes the one
/// that HELLO names, in realms with users after a login.
pub(super) fn begin(sessions: &mut Sessions<impl Frontends>, slot: Slot, realm: &str, details: &Dict<'_>) {
    sessions.finish_leaving(slot);
    match admit(sessions, slot, realm, details) {
        Ok((joining, former)) if sessions.needs_login(joining.realm) && joining.user.is_none() => {
            authenticating::begin_login(sessions, slot, details, joining, former);
        }
        Ok((joining, former)) => sessions.join(slot, joining, former),
        Err((cause, text)) => sessions.abort(slot, cause, &text),
    }
}

/// Queues WELCOME. `resumed`: whether the session was resumed; `None` leaves resumption out.
pub(crate) fn push_welcome(
    cx: &mut Context<Conns>,
    slot: Slot,
    resumed: Option<bool>,
    authextra: &[(String, OwnedValue)],
) {
    let session = cx.clients.session(slot);
    let rules = session.rules.clone();
    let (id, realm, identity, token) = (session.id, session.realm, session.identity.clone(), session.token);
    let token = token.map(|token| token.text());
    let settings = cx.routes.realms[realm].settings.as_ref();
    let name = settings.map_or_else(Box::default, |settings| settings.name.clone());
    let mut details = vec![
        ("roles", Field::Value(rules.announced.get_or_init(|| roles::roles(rules.off)))),
        ("realm", Field::Str(&name)),
        ("authid", Field::Str(identity.shown_authid())),
        ("authrole", Field::Str(&identity.authrole)),
        ("authmethod", Field::Str(identity.authmethod())),
        ("authprovider", Field::Str(identity.authprovider())),
        ("agent", Field::Str(AGENT)),
    ];
    let authextra = OwnedValue::Dict(authextra.to_vec());
    if authextra.as_dict().is_some_and(|entries| !entries.is_empty()) {
        details.push(("authextra", Field::Value(&authextra)));
    }
    if let Some(resumed) = resumed {
        details.push(("resumed", Field::Bool(resumed)));
        details.push(("resumable", Field::Bool(token.is_some())));
        if let Some(token) = &token {
            // The specification uses a hyphen, clients an underscore.
            details.extend(["resume-token", "resume_token"].map(|key| (key, Field::Str(token))));
        }
    }
    // Details are left out for clients that only accept short messages.
    let bare = OwnedValue::dict(["broker", "dealer"].map(|role| (role, Vec::<(String, OwnedValue)>::new())));
    for attempt in 0..3 {
        match attempt {
            0 => {}
            1 => details[0].1 = Field::Value(&bare),
            _ => details.truncate(1),
        }
        let queued = cx.clients.push(&mut cx.env, slot, Class::Reply, |serializer, out| {
            encode::id_dict(serializer, out, code::WELCOME, id, &details);
        });
        if queued != Queued::TooLarge {
            return;
        }
    }
}

/// Allows another session on the connection after GOODBYE (WAMP, basic profile, "Session Closing").
pub(super) fn await_reuse(sessions: &mut Sessions<impl Frontends>, slot: Slot) {
    if sessions.conn(slot).away.is_some() {
        return sessions.hang_up(slot, 1000);
    }
    sessions.router.cx.clients.await_next_login(&sessions.router.cx.env, slot, REUSE_TIME);
}

/// Checks HELLO.
fn admit(
    sessions: &mut Sessions<impl Frontends>,
    slot: Slot,
    realm: &str,
    details: &Dict<'_>,
) -> Result<(Joining, Former), JoinError> {
    sessions.check_realm_name(realm)?;
    check_roles(details)?;
    let (index, settings) = sessions.find_realm(realm)?;
    sessions.check_node(slot, index)?;
    if settings.strict {
        check_types(details)?;
    }
    if sessions.is_anonymous_in(slot, index) {
        check_auth(settings, details, sessions.router.cx.clients.peek(slot).origin.is_local())?;
    }
    let (resumable, former) = resumption(details, settings.strict)?;
    let features = Features::announced(details);
    Ok((Joining { features, resumable, ..sessions.new_joining(slot, index) }, former))
}

fn bad_detail<T>(key: &str, allowed: &str) -> Result<T, JoinError> {
    Err((Cause::Violation, format!("HELLO.Details.{key} must be {allowed}")))
}

/// Checks that HELLO announces at least one client role.
fn check_roles(details: &Dict<'_>) -> Result<(), JoinError> {
    const CLIENT_ROLES: [&str; 4] = ["publisher", "subscriber", "caller", "callee"];
    let roles = match details.get("roles") {
        Some(Value::Dict(roles)) => roles,
        Some(_) => return bad_detail("roles", "a dictionary"),
        None => return Err((Cause::Violation, "HELLO.Details.roles is missing".to_owned())),
    };
    if !roles.iter().any(|(role, _)| CLIENT_ROLES.contains(&&*role)) {
        let text = "HELLO.Details.roles must name at least one of publisher, subscriber, caller, callee";
        return Err((Cause::Violation, text.to_owned()));
    }
    if roles.iter().any(|(_, value)| !matches!(value, Value::Dict(_) | Value::Null)) {
        let text = "every role in HELLO.Details.roles must be a dictionary";
        return Err((Cause::Violation, text.to_owned()));
    }
    Ok(())
}

/// Checks the types of HELLO's details in a strict realm. Compatible realms ignore details of the wrong type.
fn check_types(details: &Dict<'_>) -> Result<(), JoinError> {
    for key in ["agent", "authid", "authrole"] {
        if !matches!(details.get(key), None | Some(Value::Str(_))) {
            return bad_detail(key, "a string");
        }
    }
    if !matches!(details.get("authextra"), None | Some(Value::Dict(_))) {
        return bad_detail("authextra", "a dictionary");
    }
    let Some(Value::Dict(roles)) = details.get("roles") else { return Ok(()) };
    for (role, value) in roles.iter() {
        let Value::Dict(role_details) = value else { continue };
        let is_right = match role_details.get("features") {
            None => true,
            Some(Value::Dict(features)) => {
                features.iter().all(|(_, value)| matches!(value, Value::Bool(_) | Value::Null))
            }
            Some(_) => false,
        };
        if !is_right {
            let key = format!("roles.{}.features", shorten(&role));
            return bad_detail(&key, "a dictionary of booleans");
        }
    }
    Ok(())
}

/// Checks that client and realm accept anonymous authentication, the only method of realms without users.
fn check_auth(settings: &Settings, details: &Dict<'_>, loopback: bool) -> Result<(), JoinError> {
    let offered = match details.get("authmethods") {
        Some(Value::List(methods)) => {
            let mut methods = methods.iter().peekable();
            methods.peek().is_none() || methods.any(|method| is_text(&method, "anonymous"))
        }
        Some(_) => return bad_detail("authmethods", "a list"),
        None => true,
    };
    let name = &settings.name;
    if !offered {
        let text = format!("realm {name} offers the authentication method anonymous only");
        return Err((Cause::NoMethod, text));
    }
    check_anonymous(settings, loopback)
}

/// The wishes for resumption in HELLO: whether the client wants a resumable session, `None` if it does not
/// mention resumption, and the session to resume. Accepts keys with a hyphen, as in the specification, and
/// with an underscore, as sent by clients.
fn resumption(details: &Dict<'_>, strict: bool) -> Result<(Option<bool>, Former), JoinError> {
    let either = |names: [&str; 2]| names.into_iter().find_map(|name| details.get(name));
    let resumable = match details.get("resumable") {
        Some(Value::Bool(resumable)) => Some(resumable),
        Some(_) if strict => return bad_detail("resumable", "a boolean"),
        _ => None,
    };
    let session = either(["resume-session", "resume_session"]);
    let id = session.as_ref().and_then(Value::as_u64).filter(|id| is_wamp_id(*id));
    if strict && session.is_some() && id.is_none() {
        return bad_detail("resume-session", "the id of a session");
    }
    let token = match either(["resume-token", "resume_token"]) {
        Some(Value::Str(text)) => ResumeToken::parse(&text),
        Some(_) if strict => return bad_detail("resume-token", "a string"),
        _ => None,
    };
    let former = id.zip(token);
    Ok((resumable.or(former.map(|_| false)), former))
}

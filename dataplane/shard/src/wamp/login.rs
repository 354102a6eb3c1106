//! WAMP login: from HELLO to WELCOME.

use crate::conn::Phase;
use crate::conn::queues::{Class, Queued};
use crate::session::Session;
use crate::session::features::Features;
use crate::session::joining::{Former, Joining};
use crate::wamp::Sessions;
use auth::values::Refusal;
use base::ids::{RealmId, is_wamp_id};
use base::uri::{UriRule, is_valid, wamp};
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use codec::wamp::{Dict, OwnedValue, Value};
use identity::Identity;
use model::features::Feature;
use model::metrics::Counter;
use model::resume::ResumeToken;
use model::rules::Bound;
use model::snapshot::Anonymous;
use model::uplink::Claim;
use router::core::text::shorten;
use router::meta::procedures::{Refused, refuse};
use router::routes::realm::Settings;
use router::values::options::is_text;
use std::rc::Rc;
use std::time::Duration;

/// How long a connection may stay open without a session after GOODBYE.
const REUSE_TIME: Duration = Duration::from_secs(2);

pub(crate) const SHUTTING_DOWN: &str = "the node is shutting down";
const AGENT: &str = concat!("Signalbox-", env!("CARGO_PKG_VERSION"));

/// A request to resume a session. The client gets a new one if the old one cannot be found.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    pub slot: u32,
    pub joining: Joining,
    pub session: u64,
    pub token: ResumeToken,
}

impl Sessions {
    /// Handles HELLO (WAMP, basic profile, "Session Establishment"). Opens a new session or resumes the one
    /// that HELLO names, in realms with users after a login.
    pub(crate) fn hello(&mut self, slot: u32, realm: &str, details: &Dict<'_>) {
        self.finish_leaving(slot);
        match self.admit(slot, realm, details) {
            Ok((joining, former)) => {
                let needs_login = self.router.cx.routes.realms[joining.realm as usize].needs_login;
                match needs_login && joining.user.is_none() {
                    true => self.begin_login(slot, realm, details, joining, former),
                    false => self.join(slot, joining, former),
                }
            }
            Err((reason, text)) => self.abort(slot, reason, &text),
        }
    }

    /// Opens a new session, or looks for the one to resume.
    pub(crate) fn join(&mut self, slot: u32, joining: Joining, former: Former) {
        match former {
            None => self.welcome(slot, joining),
            Some((session, token)) if self.can_resume(slot) => {
                self.wanted = Some(Wanted { slot, joining, session, token });
            }
            Some(_) => {
                self.router.cx.core.metrics.count(Counter::ResumptionsRefused);
                self.welcome(slot, joining);
            }
        }
    }

    /// Whether sessions on this connection can be resumed. HTTP transports already outlive connections.
    fn can_resume(&mut self, slot: u32) -> bool {
        !self.router.cx.clients.config.resume.window.is_zero()
            && self.router.cx.clients.at(slot).transport_kind().is_none()
    }

    /// Opens a new session because the requested one cannot be resumed.
    pub(crate) fn welcome_new_session(&mut self, slot: u32, joining: Joining) {
        self.router.cx.clients.at(slot).phase = Phase::Login;
        if self.router.cx.core.draining {
            self.abort(slot, wamp::SYSTEM_SHUTDOWN, SHUTTING_DOWN);
        } else if self.router.cx.routes.realms[joining.realm as usize].settings.is_none() {
            self.abort(slot, wamp::NO_SUCH_REALM, "the realm was removed");
        } else if self.is_barred(slot, &joining) {
            self.refuse_login(slot, Refusal::Failed);
        } else {
            self.welcome(slot, joining);
        }
    }

    /// Checks HELLO.
    pub(super) fn admit(
        &mut self,
        slot: u32,
        realm: &str,
        details: &Dict<'_>,
    ) -> Result<(Joining, Former), Refused> {
        let cx = &mut self.router.cx;
        if cx.core.draining {
            return refuse(wamp::SYSTEM_SHUTDOWN, SHUTTING_DOWN);
        }
        if !is_valid(realm, UriRule::Loose) {
            let text = format!("HELLO.Realm {:?} is not a valid URI", shorten(realm));
            return refuse(wamp::INVALID_URI, text);
        }
        check_roles(details)?;
        let index = cx.routes.find(RealmId::of(realm));
        let settings = index.and_then(|index| cx.routes.realms[index as usize].settings.as_ref());
        let (Some(index), Some(settings)) = (index, settings.filter(|settings| *settings.name == *realm))
        else {
            return refuse(wamp::NO_SUCH_REALM, format!("there is no realm {:?} here", shorten(realm)));
        };
        if settings.strict {
            check_types(details)?;
        }
        let is_bridge = cx.clients.listener(slot).is_of_bridge();
        if !is_bridge && !cx.routes.realms[index as usize].needs_login {
            check_auth(settings, details, cx.clients.at(slot).origin.is_local())?;
        }
        let (resumable, former) = resumption(details, settings.strict)?;
        let joining = Joining {
            id: cx.core.global_id(),
            realm: index,
            features: Features::announced(details),
            resumable,
            user: is_bridge.then(|| Rc::new(Identity::bridge())),
            authextra: Vec::new(),
            is_barred: false,
        };
        Ok((joining, former))
    }

    fn welcome(&mut self, slot: u32, joining: Joining) {
        let identity = joining.identity();
        if self.admit_session(slot, joining.realm, &identity) {
            self.open_session(slot, &joining, identity);
            self.push_welcome(slot, joining.resumable.map(|_| false), &joining.authextra);
            self.meta.joined(&mut self.router, slot);
        }
    }

    /// Makes the session of a client of any protocol. The caller tells the client and the meta API.
    pub(crate) fn open_session(&mut self, slot: u32, joining: &Joining, identity: Rc<Identity>) {
        let Joining { id, realm, features, resumable, .. } = *joining;
        debug_assert!(is_wamp_id(id));
        let strict = self.router.cx.routes.realms[realm as usize]
            .settings
            .as_ref()
            .is_some_and(|settings| settings.strict);
        let (rules, version) = self.rules_of(realm, &identity.authrole);
        let is_off = rules.off.has(Feature::SessionResumption);
        let mut session = Session::new(id, identity, realm, strict, features, (rules, version));
        session.join_order = self.router.cx.core.token();
        session.renew_rights(&mut self.router.cx.routes.realms[realm as usize].rights);
        if resumable == Some(true) && !is_off && self.can_resume(slot) {
            session.token = Some(self.router.cx.clients.config.resume_token());
        }
        let cx = &mut self.router.cx;
        let conn = cx.clients.at(slot);
        conn.wants_trust_level = session.features.has(Features::SUBSCRIBER_TRUST);
        self.router.dealer.join(slot, id, session.abilities());
        let subscriptions_max = session.rules.bounds.get(Bound::Subscriptions);
        self.router.broker.join(slot, (id, realm), session.identity.clone(), subscriptions_max);
        conn.session = Some(Box::new(session));
        self.index_user(slot);
        self.restrict_if_screened(slot);
        let cx = &mut self.router.cx;
        cx.clients.logged_in(&cx.core, slot, Phase::Open);
        cx.clients.sessions += 1;
        cx.core.metrics.count(Counter::SessionsOpened);
        let joined = &mut cx.routes.realms[realm as usize];
        joined.sessions += 1;
        cx.core.claims.push(Claim::Joined { session: id, realm: joined.id }, &mut cx.core.metrics);
        cx.clients.ids.insert(id, slot);
    }

    /// Queues WELCOME. `resumed`: whether the session was resumed; `None` leaves resumption out.
    pub(crate) fn push_welcome(
        &mut self,
        slot: u32,
        resumed: Option<bool>,
        authextra: &[(String, OwnedValue)],
    ) {
        let cx = &mut self.router.cx;
        let session = cx.clients.session(slot);
        let rules = session.rules.clone();
        let (id, realm, identity, token) =
            (session.id, session.realm, session.identity.clone(), session.token);
        let token = token.map(|token| token.text());
        let settings = cx.routes.realms[realm as usize].settings.as_ref();
        let name = settings.map_or_else(Box::default, |settings| settings.name.clone());
        let mut details = vec![
            ("roles", Field::Value(rules.announced.get_or_init(|| crate::session::roles::roles(rules.off)))),
            ("realm", Field::Str(&name)),
            ("authid", Field::Str(&identity.authid)),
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
        let bare =
            OwnedValue::dict(["broker", "dealer"].map(|role| (role, Vec::<(String, OwnedValue)>::new())));
        for attempt in 0..3 {
            match attempt {
                0 => {}
                1 => details[0].1 = Field::Value(&bare),
                _ => details.truncate(1),
            }
            let queued = cx.clients.push(&mut cx.core, slot, Class::Reply, |serializer, out| {
                encode::id_dict(serializer, out, code::WELCOME, id, &details);
            });
            if queued != Queued::TooLarge {
                return;
            }
        }
    }

    /// Allows another session on the connection after GOODBYE (WAMP, basic profile, "Session Closing").
    pub(crate) fn await_reuse(&mut self, slot: u32) {
        if self.router.cx.clients.at(slot).away.is_some() {
            return self.hang_up(slot, 1000);
        }
        let cx = &mut self.router.cx;
        cx.clients.bound_messages(slot);
        let conn = cx.clients.at(slot);
        conn.phase = Phase::Login;
        conn.served = true;
        cx.clients.logins += 1;
        cx.clients.set_deadline(&cx.core, slot, REUSE_TIME);
    }
}

fn bad_detail<T>(key: &str, allowed: &str) -> Result<T, Refused> {
    refuse(wamp::PROTOCOL_VIOLATION, format!("HELLO.Details.{key} must be {allowed}"))
}

/// Checks that HELLO announces at least one client role.
fn check_roles(details: &Dict<'_>) -> Result<(), Refused> {
    const CLIENT_ROLES: [&str; 4] = ["publisher", "subscriber", "caller", "callee"];
    let roles = match details.get("roles") {
        Some(Value::Dict(roles)) => roles,
        Some(_) => return bad_detail("roles", "a dictionary"),
        None => return refuse(wamp::PROTOCOL_VIOLATION, "HELLO.Details.roles is missing"),
    };
    if !roles.iter().any(|(role, _)| CLIENT_ROLES.contains(&&*role)) {
        let text = "HELLO.Details.roles must name at least one of publisher, subscriber, caller, callee";
        return refuse(wamp::PROTOCOL_VIOLATION, text);
    }
    if roles.iter().any(|(_, value)| !matches!(value, Value::Dict(_) | Value::Null)) {
        let text = "every role in HELLO.Details.roles must be a dictionary";
        return refuse(wamp::PROTOCOL_VIOLATION, text);
    }
    Ok(())
}

/// Checks the types of HELLO's details in a strict realm. Compatible realms ignore details of the wrong type.
fn check_types(details: &Dict<'_>) -> Result<(), Refused> {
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
fn check_auth(settings: &Settings, details: &Dict<'_>, loopback: bool) -> Result<(), Refused> {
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
        return refuse(wamp::NO_MATCHING_AUTH_METHOD, text);
    }
    check_anonymous(settings, loopback)
}

/// Checks that a realm without users admits a client.
pub(crate) fn check_anonymous(settings: &Settings, loopback: bool) -> Result<(), Refused> {
    let name = &settings.name;
    match settings.anonymous {
        Anonymous::Nobody => {
            let text = format!("realm {name} admits no anonymous sessions");
            refuse(wamp::NO_MATCHING_AUTH_METHOD, text)
        }
        Anonymous::Loopback if !loopback => {
            let text = format!(
                "realm {name} admits anonymous sessions from loopback addresses only, and web pages only \
                 from localhost or listener.origins"
            );
            refuse(wamp::NOT_AUTHORIZED, text)
        }
        _ => Ok(()),
    }
}

/// The wishes for resumption in HELLO: whether the client wants a resumable session, `None` if it does not
/// mention resumption, and the session to resume. Accepts keys with a hyphen, as in the specification, and
/// with an underscore, as sent by clients.
fn resumption(details: &Dict<'_>, strict: bool) -> Result<(Option<bool>, Former), Refused> {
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

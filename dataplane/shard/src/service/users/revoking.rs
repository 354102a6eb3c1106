//! Ends sessions whose login would be refused now. Their wills and testaments are not published.

use crate::service::frontends::{End, Frontends};
use crate::service::logins::{admits_anonymous, client};
use crate::service::{Sessions, endings, users};
use crate::session::joining::Joining;
use auth::standing::Login;
use identity::{Evidence, Identity, Origin, Revocation, Slot};
use model::security::Method;
use router::meta::endings::SessionFilter;
use router::sessions::SessionTable;
use router::values::RealmIndex;
use std::rc::Rc;

/// Procedures with which a session can replace or revoke the secret of its own login.
const CHANGING_SECRETS: [&str; 4] =
    ["user.change_password", "user.update", "ticket.revoke", "ticket.revoke_all"];
/// How long after such a call its session outlives the secret, so that it gets the answer.
const ANSWER_MS: u64 = 5_000;

/// Checks all sessions of a realm, in this and later turns.
pub(crate) fn recheck_logins(sessions: &mut Sessions<impl Frontends>, realm: RealmIndex) {
    endings::end_in_realm(sessions, realm, SessionFilter::Refused, ("", ""));
}

/// Ends a session if its realm would refuse its login.
pub(crate) fn recheck_login(sessions: &mut Sessions<impl Frontends>, slot: Slot) {
    let conn = sessions.conn(slot);
    let Some(session) = &conn.session else { return };
    let (realm, identity, origin) = (session.realm, session.identity.clone(), conn.origin);
    let client_id = sessions.router.cx.clients.joined(slot).client_id;
    let has_other_id = client_id.is_some_and(|id| !identity.name().is(id));
    if let Err(cause) = check_login(sessions, realm, Some(&identity), origin) {
        revoke(sessions, slot, cause);
    } else if has_other_id && binds_client_id(sessions, realm, &identity) {
        revoke(sessions, slot, Revocation::Method);
    }
}

/// Whether an MQTT client must use the name of its certificate as its client id.
pub(crate) fn binds_client_id(
    sessions: &Sessions<impl Frontends>,
    realm: RealmIndex,
    who: &Identity,
) -> bool {
    let rules = sessions.users.rules.get(&sessions.router.cx.routes.realms[realm].id);
    let settings = rules.and_then(|rules| rules.certificates.as_ref());
    settings.is_some_and(|it| it.bind_client_id) && who.authmethod() == Method::Tls.name()
}

/// Whether the user or the realm has changed for the worse while a login was under way.
pub(crate) fn is_barred(sessions: &mut Sessions<impl Frontends>, slot: Slot, joining: &Joining) -> bool {
    let origin = sessions.conn(slot).origin;
    joining.is_barred || check_login(sessions, joining.realm, joining.user.as_deref(), origin).is_err()
}

fn check_login(
    sessions: &Sessions<impl Frontends>,
    realm: RealmIndex,
    identity: Option<&Identity>,
    origin: Origin,
) -> Result<(), Revocation> {
    let realm = &sessions.router.cx.routes.realms[realm];
    // The sessions of a removed realm end with another reason.
    if realm.settings.is_none() || identity.is_some_and(Identity::is_bridge) {
        return Ok(());
    }
    let user = identity.and_then(|identity| Some((&*identity.authid, identity.user.as_deref()?)));
    let method = user.and_then(|(_, user)| Method::named(user.authmethod)).unwrap_or(Method::Anonymous);
    if method == Method::Anonymous && !admits_anonymous(realm, origin) {
        return Err(Revocation::Anonymous);
    }
    let Some(rules) = sessions.users.rules.get(&realm.id).filter(|_| realm.needs_login) else {
        return if user.is_none() || realm.needs_login { Ok(()) } else { Err(Revocation::Method) };
    };
    let ip = client(origin, None).ip;
    let Some((authid, user)) = user else {
        let user = ("anonymous", &["anonymous".to_owned()][..]);
        return match (Login { method, user, ip, evidence: &Evidence::Name }).check_realm(rules) {
            Err(Revocation::Method) => Err(Revocation::Anonymous),
            checked => checked,
        };
    };
    let groups = if user.all_groups.is_empty() { &user.groups } else { &user.all_groups };
    Login { method, user: (authid, groups), ip, evidence: &user.evidence }.check_realm(rules)
}

/// Notes that a session calls a procedure of the control plane.
pub(crate) fn note_order(sessions: &mut Sessions<impl Frontends>, slot: Slot, procedure: &str) {
    let cx = &mut sessions.router.cx;
    let session = cx.clients.session(slot);
    if CHANGING_SECRETS.contains(&procedure) && !session.identity.is_anonymous() {
        sessions.users.answers_due.insert(session.id, cx.env.unix_ms() + ANSWER_MS);
    }
}

pub(super) fn revoke<F: Frontends>(sessions: &mut Sessions<F>, slot: Slot, cause: Revocation) {
    if cause == Revocation::Secret && sessions.users.spares_old_secrets {
        return;
    }
    let cx = &mut sessions.router.cx;
    F::discard_will(cx.clients.at(slot), cause.ends_stored_session());
    let session = cx.clients.session(slot);
    session.testaments = Vec::new();
    match sessions.users.answers_due.get(&session.id) {
        Some(&due_ms) if cause == Revocation::Secret && cx.env.unix_ms() < due_ms => {
            expire_by(sessions, slot, due_ms);
        }
        _ => users::end_login(sessions, slot, End::Revoked(&cause.to_string())),
    }
}

fn expire_by(sessions: &mut Sessions<impl Frontends>, slot: Slot, at_ms: u64) {
    let session = sessions.router.cx.clients.session(slot);
    let mut identity = Identity::clone(&session.identity);
    let Some(user) = identity.user.as_mut().filter(|user| user.expires_ms.is_none_or(|ms| at_ms < ms)) else {
        return;
    };
    sessions.users.expiries.reschedule(session.id, user.expires_ms.replace(at_ms), Some(at_ms));
    users::set_identity(sessions, slot, Rc::new(identity));
}

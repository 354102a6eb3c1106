//! Sessions of users: they end with their user or their token, and follow a change of its groups.

pub(crate) mod certificates;
pub(crate) mod revoking;

use crate::conn::conns::Conns;
use crate::service::Sessions;
use crate::service::frontends::{End, Frontends};
use crate::service::logins::client;
use auth::values::{Hello, LoginRules, Outcome, Proof, Step, UserChanges};
use base::deadlines::Deadlines;
use base::ids::RealmId;
use certificates::Certificates;
use identity::{AdmittedUser, Identity, Slot};
use model::metrics::Counter;
use model::security::{Method, RealmSecurity, User, folded};
use router::context::Context;
use router::error::{Refused, RouterError, refuse};
use router::mesh::Caller;
use router::meta::Meta;
use router::meta::procedures::Arguments;
use router::meta::query::Part;
use router::sessions::SessionTable;
use router::values::RealmIndex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Estimated cost of looking for a session.
const LOOK_NS: usize = 300;

#[derive(Debug, Default)]
pub(crate) struct Users {
    /// The ids of their sessions, by a hash of realm and authid.
    sessions: BTreeSet<(u64, u64)>,
    /// When sessions end, in milliseconds since 1970-01-01 UTC, and their ids.
    expiries: Deadlines<u64, u64>,
    /// Changes that sessions still have to follow.
    changes: VecDeque<Following>,
    /// Calls of `wamp.session.renew_token` whose token is being checked, by session.
    renewals: BTreeMap<u64, Caller>,
    /// How clients log in to the realms that have users.
    rules: BTreeMap<RealmId, Arc<RealmSecurity>>,
    /// See [`UserChanges::spares_old_secrets`].
    spares_old_secrets: bool,
    /// Sessions that may be changing their own secret, and until when they may wait for the answer.
    answers_due: BTreeMap<u64, u64>,
    certificates: Certificates,
}

/// How far the sessions have followed some changes.
#[derive(Debug)]
struct Following {
    changes: Arc<UserChanges>,
    user: usize,
    /// Sessions of this user up to this id have.
    after: u64,
}

fn user_key(cx: &Context<Conns>, realm: RealmIndex, authid: &str) -> u64 {
    cx.env.hasher.hash_one((realm, folded(authid)))
}

/// Makes the new session of a user known here.
pub(super) fn index_user(sessions: &mut Sessions<impl Frontends>, slot: Slot) {
    sessions.users.certificates.joined(sessions.router.cx.clients.at(slot));
    let session = sessions.router.cx.clients.session(slot);
    let (id, realm, identity) = (session.id, session.realm, session.identity.clone());
    if let Some(user) = &identity.user {
        sessions.users.sessions.insert((user_key(&sessions.router.cx, realm, &identity.authid), id));
        sessions.users.expiries.reschedule(id, None, user.expires_ms);
    }
}

pub(super) fn forget_user(sessions: &mut Sessions<impl Frontends>, session: &crate::session::Session) {
    sessions.users.certificates.left(session.id);
    if let Some(user) = &session.identity.user {
        sessions.users.answers_due.remove(&session.id);
        let key = user_key(&sessions.router.cx, session.realm, &session.identity.authid);
        sessions.users.sessions.remove(&(key, session.id));
        sessions.users.renewals.remove(&session.id);
        if let Some(at) = user.expires_ms {
            sessions.users.expiries.remove(at, session.id);
        }
    }
}

/// Ends sessions or renews their groups, as far as this turn's budget allows; the rest in later turns.
pub(crate) fn follow_users(sessions: &mut Sessions<impl Frontends>, changes: Arc<UserChanges>) {
    sessions.users.spares_old_secrets = changes.spares_old_secrets;
    if let Some(rules) = &changes.rules {
        match rules {
            LoginRules::Of(rules) => sessions.users.rules.insert(changes.realm, rules.clone()),
            LoginRules::None => sessions.users.rules.remove(&changes.realm),
        };
        if let Some(realm) = sessions.router.cx.routes.find(changes.realm) {
            revoking::recheck_logins(sessions, realm);
        }
    }
    sessions.users.changes.push_back(Following { changes, user: 0, after: 0 });
    follow_more_users(sessions);
}

pub(crate) fn has_users_to_follow(sessions: &Sessions<impl Frontends>) -> bool {
    !sessions.users.changes.is_empty() || sessions.users.certificates.is_checking()
}

pub(crate) fn follow_more_users(sessions: &mut Sessions<impl Frontends>) {
    while !sessions.is_budget_spent()
        && let Some(mut following) = sessions.users.changes.pop_front()
    {
        if !follow(sessions, &mut following) {
            sessions.users.changes.push_front(following);
        }
    }
}

/// Returns true when all sessions have followed.
fn follow(sessions: &mut Sessions<impl Frontends>, following: &mut Following) -> bool {
    let changes = following.changes.clone();
    let Some(realm) = sessions.router.cx.routes.find(changes.realm) else { return true };
    while let Some((authid, record)) = changes.users.get(following.user) {
        if sessions.is_budget_spent() {
            return false;
        }
        sessions.spend(LOOK_NS);
        let key = user_key(&sessions.router.cx, realm, authid);
        let mut later = sessions.users.sessions.range((key, following.after + 1)..=(key, u64::MAX));
        let Some(&(_, id)) = later.next() else {
            (following.user, following.after) = (following.user + 1, 0);
            continue;
        };
        following.after = id;
        let Some(&slot) = sessions.router.cx.clients.ids().get(&id) else { continue };
        let session = sessions.session(slot);
        if session.realm == realm && folded(&session.identity.authid) == *authid {
            follow_record(sessions, slot, authid, record.as_deref());
        }
    }
    true
}

/// The session's authid is `name`, or a subject of an issuer that differs from it in case.
fn follow_record(sessions: &mut Sessions<impl Frontends>, slot: Slot, name: &str, record: Option<&User>) {
    let identity = sessions.session(slot).identity.clone();
    if let Err(cause) = identity.check_record(name, record) {
        revoking::revoke(sessions, slot, cause);
    }
    let clients = &mut sessions.router.cx.clients;
    if let Some(user) = record.filter(|_| *identity.authid == *name && clients.has_session(slot)) {
        let identity = clients.session(slot).identity.with_groups(&user.groups.as_slice().into());
        set_identity(sessions, slot, Rc::new(identity));
        // Sources may be for groups.
        revoking::recheck_login(sessions, slot);
    }
}

fn set_identity(sessions: &mut Sessions<impl Frontends>, slot: Slot, identity: Rc<Identity>) {
    let session = sessions.router.cx.clients.session(slot);
    let [old, new] = [&session.identity, &identity].map(|it| it.user.as_ref().map(|user| &user.groups));
    if old != new {
        sessions.holds.outdate(slot);
    }
    session.identity = identity.clone();
    // The rules of its role are made again before the next message.
    (session.rules_at, session.unrestricted_at) = (0, 0);
    sessions.router.broker.set_identity(slot, identity);
    sessions.groups_changed(slot);
}

/// Handles a call of `wamp.session.renew_token`: has its token checked like that of a login.
pub(super) fn renew_login(
    sessions: &mut Sessions<impl Frontends>,
    caller: Caller,
    given: &Arguments,
) -> Result<(), Refused> {
    let signature = given.text(0, "a ticket or token")?.to_owned();
    let (cx, slot) = (&mut sessions.router.cx, caller.owner.slot);
    let client = client(cx.clients.at(slot).origin, None);
    let session = cx.clients.session(slot);
    let Some(user) = session.identity.user.as_ref().filter(|user| user.expires_ms.is_some()) else {
        return refuse(RouterError::InvalidArgument, "this session did not log in with a ticket or token");
    };
    if sessions.users.renewals.contains_key(&session.id) {
        return refuse(RouterError::Unavailable, "another token of this session is being checked");
    }
    let settings = cx.routes.realms[session.realm].settings.as_ref();
    let hello = Hello {
        realm: settings.map_or_else(String::new, |settings| settings.name.to_string()),
        session: session.id,
        authid: Some(session.identity.authid.to_string()),
        authrole: (!user.all_groups.is_empty()).then(|| session.identity.authrole.to_string()),
        methods: Method::named(user.authmethod).into_iter().collect(),
        client,
        ..Hello::default()
    };
    sessions.users.renewals.insert(session.id, caller);
    sessions.request_login(slot, Step::Renew(Box::new(hello), Proof { signature, ..Proof::default() }));
    Ok(())
}

/// Gives a session the time and the groups of its new token, and answers its call.
pub(super) fn take_renewal(sessions: &mut Sessions<impl Frontends>, slot: Slot, outcome: Outcome) {
    let session = sessions.session(slot);
    let id = session.id;
    let renewed = match outcome {
        Outcome::Renewed { session: other, .. } if other != id => return,
        Outcome::Renewed { user, .. } => user
            .filter(|user| *user.authid == *session.identity.authid)
            .ok_or((RouterError::AuthenticationFailed, "this is no valid token of the session's user")),
        _ => Err((RouterError::Unavailable, "too many logins wait")),
    };
    let Some(caller) = sessions.users.renewals.remove(&id) else { return };
    match renewed {
        Ok(user) => {
            renew_user(sessions, slot, *user);
            Meta::answer_value(&mut sessions.router, caller, None, &Part::default());
        }
        Err((error, text)) => {
            sessions.router.dealer.answer_error(&mut sessions.router.cx, caller, error, text)
        }
    }
}

/// Gives a session the time and the groups of a later login of its user.
pub(crate) fn renew_user(sessions: &mut Sessions<impl Frontends>, slot: Slot, user: AdmittedUser) {
    let session = sessions.session(slot);
    let id = session.id;
    let before = session.identity.user.as_ref().and_then(|user| user.expires_ms);
    sessions.users.expiries.reschedule(id, before, user.expires_ms);
    set_identity(sessions, slot, Rc::new(Identity::of_user(user)));
}

/// When the next login expires.
pub(super) fn next_expiry(sessions: &Sessions<impl Frontends>) -> Option<Instant> {
    let at = sessions.users.expiries.earliest()?;
    let env = &sessions.router.cx.env;
    Some(env.now + Duration::from_millis(at.saturating_sub(env.unix_ms())))
}

pub(crate) fn has_expired_logins(sessions: &Sessions<impl Frontends>) -> bool {
    next_expiry(sessions).is_some_and(|at| at <= sessions.now())
}

pub(crate) fn end_expired_logins(sessions: &mut Sessions<impl Frontends>) {
    while !sessions.is_budget_spent() && has_expired_logins(sessions) {
        let Some((id, ())) = sessions.users.expiries.pop_due(u64::MAX) else { return };
        if let Some(&slot) = sessions.router.cx.clients.ids().get(&id) {
            end_login(sessions, slot, End::Expired("the ticket, token or password has expired"));
        }
    }
}

fn end_login<F: Frontends>(sessions: &mut Sessions<F>, slot: Slot, end: End<'_>) {
    sessions.count(Counter::KilledUser);
    F::end(sessions, slot, end);
}

/// Table sizes for the leak check.
pub(super) fn user_remains(sessions: &Sessions<impl Frontends>) -> [(&'static str, usize); 2] {
    let users = &sessions.users;
    [("sessions of users", users.sessions.len()), ("logins that expire", users.expiries.len())]
}

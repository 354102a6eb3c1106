//! Sessions of users: they end with their user or their token, and follow a change of its groups.

mod certificates;
mod revoking;

use crate::wamp::Sessions;
use crate::wamp::authenticating::client;
use crate::wamp::endings::GOODBYE_TIME;
use auth::values::{Hello, LoginRules, Outcome, Proof, Step, UserChanges};
use base::deadlines::Deadlines;
use base::ids::RealmId;
use base::uri::wamp;
use certificates::Certificates;
use codec::mqtt::Reason;
use identity::AdmittedUser;
use identity::Identity;
use model::metrics::Counter;
use model::security::{Method, RealmSecurity, User, folded};
use router::mesh::Caller;
use router::meta::Meta;
use router::meta::procedures::{Arguments, Refused, refuse};
use router::meta::query::Part;
use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Estimated cost of looking for a session.
const LOOK_NS: usize = 300;

#[derive(Debug, Default)]
pub(crate) struct Users {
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

impl Sessions {
    fn user_key(&self, realm: u32, authid: &str) -> u64 {
        self.router.cx.core.hasher.hash_one((realm, folded(authid)))
    }

    /// Makes the new session of a user known here.
    pub(crate) fn index_user(&mut self, slot: u32) {
        self.users.certificates.joined(self.router.cx.clients.at(slot));
        let session = self.router.cx.clients.session(slot);
        let (id, realm, identity) = (session.id, session.realm, session.identity.clone());
        if let Some(user) = &identity.user {
            self.router.cx.clients.users.insert((self.user_key(realm, &identity.authid), id));
            self.users.expiries.reschedule(id, None, user.expires_ms);
        }
    }

    pub(crate) fn forget_user(&mut self, session: &crate::session::Session) {
        self.users.certificates.left(session.id);
        if let Some(user) = &session.identity.user {
            self.users.answers_due.remove(&session.id);
            let key = self.user_key(session.realm, &session.identity.authid);
            self.router.cx.clients.users.remove(&(key, session.id));
            self.users.renewals.remove(&session.id);
            if let Some(at) = user.expires_ms {
                self.users.expiries.remove(at, session.id);
            }
        }
    }

    /// Ends sessions or renews their groups, as far as this turn's budget allows; the rest in later turns.
    pub(crate) fn follow_users(&mut self, changes: Arc<UserChanges>) {
        self.users.spares_old_secrets = changes.spares_old_secrets;
        if let Some(rules) = &changes.rules {
            match rules {
                LoginRules::Of(rules) => self.users.rules.insert(changes.realm, rules.clone()),
                LoginRules::None => self.users.rules.remove(&changes.realm),
            };
            if let Some(realm) = self.router.cx.routes.find(changes.realm) {
                self.recheck_logins(realm);
            }
        }
        self.users.changes.push_back(Following { changes, user: 0, after: 0 });
        self.follow_more_users();
    }

    pub(crate) fn has_users_to_follow(&self) -> bool {
        !self.users.changes.is_empty() || self.users.certificates.is_checking()
    }

    pub(crate) fn follow_more_users(&mut self) {
        while !self.router.cx.core.budget.is_spent()
            && let Some(mut following) = self.users.changes.pop_front()
        {
            if !self.follow(&mut following) {
                self.users.changes.push_front(following);
            }
        }
    }

    /// Returns true when all sessions have followed.
    fn follow(&mut self, following: &mut Following) -> bool {
        let changes = following.changes.clone();
        let Some(realm) = self.router.cx.routes.find(changes.realm) else { return true };
        while let Some((authid, record)) = changes.users.get(following.user) {
            if self.router.cx.core.budget.is_spent() {
                return false;
            }
            self.router.cx.core.budget.spend(LOOK_NS);
            let key = self.user_key(realm, authid);
            let mut later = self.router.cx.clients.users.range((key, following.after + 1)..=(key, u64::MAX));
            let Some(&(_, id)) = later.next() else {
                (following.user, following.after) = (following.user + 1, 0);
                continue;
            };
            following.after = id;
            let Some(&slot) = self.router.cx.clients.ids.get(&id) else { continue };
            let session = self.router.cx.clients.session(slot);
            if session.realm == realm && folded(&session.identity.authid) == *authid {
                self.follow_record(slot, authid, record.as_deref());
            }
        }
        true
    }

    /// The session's authid is `name`, or a subject of an issuer that differs from it in case.
    fn follow_record(&mut self, slot: u32, name: &str, record: Option<&User>) {
        let identity = self.router.cx.clients.session(slot).identity.clone();
        if let Err(cause) = identity.check_record(name, record) {
            self.revoke(slot, cause);
        }
        let clients = &mut self.router.cx.clients;
        if let Some(user) = record.filter(|_| *identity.authid == *name && clients.has_session(slot)) {
            let identity = clients.session(slot).identity.with_groups(&user.groups.as_slice().into());
            self.set_identity(slot, Rc::new(identity));
            // Sources may be for groups.
            self.recheck_login(slot);
        }
    }

    fn set_identity(&mut self, slot: u32, identity: Rc<Identity>) {
        let session = self.router.cx.clients.session(slot);
        let [old, new] = [&session.identity, &identity].map(|it| it.user.as_ref().map(|user| &user.groups));
        if old != new {
            self.gates.outdate(slot);
        }
        session.identity = identity.clone();
        // The rules of its role are made again before the next message.
        (session.rules_at, session.unrestricted_at) = (0, 0);
        self.router.broker.set_identity(slot, identity);
        self.groups_changed(slot);
    }

    /// Handles a call of `wamp.session.renew_token`: has its token checked like that of a login.
    pub(super) fn renew_login(&mut self, caller: Caller, given: &Arguments) -> Result<(), Refused> {
        let signature = given.text(0, "a ticket or token")?.to_owned();
        let (cx, slot) = (&mut self.router.cx, caller.owner.slot);
        let client = client(cx.clients.at(slot).origin, None);
        let session = cx.clients.session(slot);
        let Some(user) = session.identity.user.as_ref().filter(|user| user.expires_ms.is_some()) else {
            return refuse(wamp::INVALID_ARGUMENT, "this session did not log in with a ticket or token");
        };
        if self.users.renewals.contains_key(&session.id) {
            return refuse(wamp::UNAVAILABLE, "another token of this session is being checked");
        }
        let settings = cx.routes.realms[session.realm as usize].settings.as_ref();
        let hello = Hello {
            realm: settings.map_or_else(String::new, |settings| settings.name.to_string()),
            session: session.id,
            authid: Some(session.identity.authid.to_string()),
            authrole: (!user.all_groups.is_empty()).then(|| session.identity.authrole.to_string()),
            methods: Method::named(user.authmethod).into_iter().collect(),
            client,
            ..Hello::default()
        };
        self.users.renewals.insert(session.id, caller);
        self.request_login(slot, Step::Renew(Box::new(hello), Proof { signature, ..Proof::default() }));
        Ok(())
    }

    /// Gives a session the time and the groups of its new token, and answers its call.
    pub(super) fn take_renewal(&mut self, slot: u32, outcome: Outcome) {
        let session = self.router.cx.clients.session(slot);
        let id = session.id;
        let renewed = match outcome {
            Outcome::Renewed { session: other, .. } if other != id => return,
            Outcome::Renewed { user, .. } => user
                .filter(|user| *user.authid == *session.identity.authid)
                .ok_or((wamp::AUTHENTICATION_FAILED, "this is no valid token of the session's user")),
            _ => Err((wamp::UNAVAILABLE, "too many logins wait")),
        };
        let Some(caller) = self.users.renewals.remove(&id) else { return };
        let user = match renewed {
            Ok(user) => *user,
            Err((uri, text)) => {
                return self.router.dealer.answer_error(&mut self.router.cx, caller, uri, text);
            }
        };
        self.renew_user(slot, user);
        Meta::answer_value(&mut self.router, caller, None, &Part::default());
    }

    /// Gives a session the time and the groups of a later login of its user.
    pub(crate) fn renew_user(&mut self, slot: u32, user: AdmittedUser) {
        let session = self.router.cx.clients.session(slot);
        let id = session.id;
        let before = session.identity.user.as_ref().and_then(|user| user.expires_ms);
        self.users.expiries.reschedule(id, before, user.expires_ms);
        self.set_identity(slot, Rc::new(Identity::of_user(user)));
    }

    /// When the next login expires.
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        let at = self.users.expiries.earliest()?;
        let core = &self.router.cx.core;
        Some(core.now + Duration::from_millis(at.saturating_sub(core.unix_ms())))
    }

    pub(crate) fn has_expired_logins(&self) -> bool {
        self.next_expiry().is_some_and(|at| at <= self.router.cx.core.now)
    }

    pub(crate) fn end_expired_logins(&mut self) {
        while !self.router.cx.core.budget.is_spent() && self.has_expired_logins() {
            let Some((id, ())) = self.users.expiries.pop_due(u64::MAX) else { return };
            if let Some(&slot) = self.router.cx.clients.ids.get(&id) {
                self.end_login(
                    slot,
                    Reason::MAXIMUM_CONNECT_TIME,
                    "the ticket, token or password has expired",
                );
            }
        }
    }

    fn end_login(&mut self, slot: u32, reason: Reason, text: &str) {
        self.router.cx.core.metrics.count(Counter::KilledUser);
        if self.router.cx.clients.is_mqtt(slot) {
            return self.end_mqtt(slot, reason, text);
        }
        self.leave(slot, wamp::KILLED, text);
        self.router.cx.clients.set_deadline(&self.router.cx.core, slot, GOODBYE_TIME);
    }

    /// Table sizes for the leak check.
    pub(crate) fn user_remains(&self) -> [(&'static str, usize); 2] {
        [
            ("sessions of users", self.router.cx.clients.users.len()),
            ("logins that expire", self.users.expiries.len()),
        ]
    }
}

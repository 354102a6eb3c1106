//! Opens sessions.

use crate::conn::Phase;
use crate::service::frontends::Frontends;
use crate::service::users::{self, revoking};
use crate::service::{Sessions, bans, presence};
use crate::session::Session;
use crate::session::errors::{Cause, JoinError};
use crate::session::joining::{Former, Joining};
use auth::values::Refusal;
use base::ids::{RealmId, is_wamp_id};
use base::uri::{UriRule, is_valid};
use identity::{Identity, Origin, Slot};
use model::features::Feature;
use model::metrics::Counter;
use model::resume::ResumeToken;
use model::rules::Bound;
use model::snapshot::Anonymous;
use model::uplink::Claim;
use router::env::text::shorten;
use router::routes::realm::Settings;
use router::values::RealmIndex;
use std::rc::Rc;

pub(crate) const SHUTTING_DOWN: &str = "the node is shutting down";

/// A request to resume a session. The client gets a new one if the old one cannot be found.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    pub slot: Slot,
    pub joining: Joining,
    pub session: u64,
    pub token: ResumeToken,
}

impl<F: Frontends> Sessions<F> {
    /// Checks that the node takes new sessions, and that a realm could have this name.
    pub(crate) fn check_realm_name(&self, name: &str) -> Result<(), JoinError> {
        if self.router.cx.env.draining {
            return Err((Cause::ShuttingDown, SHUTTING_DOWN.to_owned()));
        }
        if !is_valid(name, UriRule::Loose) {
            let text = format!("HELLO.Realm {:?} is not a valid URI", shorten(name));
            return Err((Cause::InvalidRealmName, text));
        }
        Ok(())
    }

    /// The index and the settings of an open realm.
    pub(crate) fn find_realm(&self, name: &str) -> Result<(RealmIndex, &Settings), JoinError> {
        let routes = &self.router.cx.routes;
        let open = |index: RealmIndex| Some((index, routes.realms[index].settings.as_ref()?));
        let found = routes.find(RealmId::of(name)).and_then(open).filter(|(_, it)| *it.name == *name);
        found.ok_or_else(|| (Cause::NoSuchRealm, format!("there is no realm {:?} here", shorten(name))))
    }

    pub(crate) fn needs_login(&self, realm: RealmIndex) -> bool {
        self.router.cx.routes.realms[realm].needs_login
    }

    /// Draws the id of a new session. The listener of the bridge vouches for its clients.
    pub(crate) fn new_joining(&mut self, slot: Slot, realm: RealmIndex) -> Joining {
        let user = self.router.cx.clients.listener(slot).is_of_bridge().then(|| Rc::new(Identity::bridge()));
        Joining { id: self.router.cx.env.global_id(), realm, user, ..Joining::default() }
    }

    /// Whether a client can only join a realm anonymously.
    pub(crate) fn is_anonymous_in(&self, slot: Slot, realm: RealmIndex) -> bool {
        !self.router.cx.clients.listener(slot).is_of_bridge() && !self.needs_login(realm)
    }

    /// Takes the request to resume a session that [`Self::join`] has left.
    pub(crate) fn take_wanted(&mut self) -> Option<Wanted> {
        self.wanted.take()
    }

    /// Opens a new session, or looks for the one to resume.
    pub(crate) fn join(&mut self, slot: Slot, joining: Joining, former: Former) {
        if !self.admit_to_node(slot, joining.realm) || bans::refuses(self, slot, &joining) {
            return;
        }
        match former {
            None => self.welcome(slot, joining),
            Some((session, token)) if self.can_resume(slot) => {
                self.wanted = Some(Wanted { slot, joining, session, token });
            }
            Some(_) => {
                self.count(Counter::ResumptionsRefused);
                self.welcome(slot, joining);
            }
        }
    }

    /// Whether sessions on this connection can be resumed. HTTP transports already outlive connections.
    fn can_resume(&mut self, slot: Slot) -> bool {
        !self.router.cx.clients.config.resume.window.is_zero() && self.conn(slot).transport_kind().is_none()
    }

    /// Opens a new session because the requested one cannot be resumed.
    pub(crate) fn welcome_new_session(&mut self, slot: Slot, joining: Joining) {
        self.conn(slot).phase = Phase::Login;
        if self.router.cx.env.draining {
            self.abort(slot, Cause::ShuttingDown, SHUTTING_DOWN);
        } else if self.router.cx.routes.realms[joining.realm].settings.is_none() {
            self.abort(slot, Cause::NoSuchRealm, "the realm was removed");
        } else if revoking::is_barred(self, slot, &joining) {
            self.refuse_login(slot, Refusal::Failed);
        } else if self.admit_to_node(slot, joining.realm) && !bans::refuses(self, slot, &joining) {
            self.welcome(slot, joining);
        }
    }

    fn welcome(&mut self, slot: Slot, joining: Joining) {
        let identity = joining.identity();
        if self.admit_session(slot, joining.realm, &identity) {
            self.open_session(slot, &joining, identity);
            F::welcome(self, slot, &joining);
            self.announce_session(slot);
            let order = self.router.cx.env.unix_us();
            presence::connected(self, slot, order);
        }
    }

    /// Publishes the meta event of a new session.
    pub(crate) fn announce_session(&mut self, slot: Slot) {
        self.meta.joined(&mut self.router, slot);
    }

    /// Makes the session of a client of any protocol. The caller tells the client and the meta API.
    pub(crate) fn open_session(&mut self, slot: Slot, joining: &Joining, identity: Rc<Identity>) {
        let Joining { id, realm, resumable, .. } = *joining;
        debug_assert!(is_wamp_id(id));
        let strict =
            self.router.cx.routes.realms[realm].settings.as_ref().is_some_and(|settings| settings.strict);
        let (rules, version) = self.rules_of(realm, &identity.authrole);
        let is_off = rules.off.has(Feature::SessionResumption);
        let mut session = Session::new(joining, identity, strict, (rules, version));
        session.join_order = self.router.cx.env.token();
        let conn = self.router.cx.clients.peek(slot);
        session.is_movable = !conn.is_hosted() && !matches!(conn.origin, Origin::Unix { .. });
        self.router.cx.routes.realms[realm].movable += u32::from(session.is_movable);
        if resumable == Some(true) && !is_off && self.can_resume(slot) {
            session.token = Some(self.router.cx.clients.config.resume_token());
        }
        self.router.dealer.join(slot, id, session.abilities());
        let subscriptions_max = session.rules.bounds.get(Bound::Subscriptions);
        self.router.broker.join(slot, (id, realm), session.identity.clone(), subscriptions_max);
        self.router.cx.clients.attach_session(&self.router.cx.env, slot, session);
        self.router.cx.clients.renew_rights(slot, &mut self.router.cx.routes.realms[realm].rights);
        users::index_user(self, slot);
        self.restrict_if_screened(slot);
        let cx = &mut self.router.cx;
        cx.env.metrics.count(Counter::SessionsOpened);
        let joined = &mut cx.routes.realms[realm];
        joined.sessions += 1;
        cx.env.claims.push(Claim::Joined { session: id, realm: joined.id }, &mut cx.env.metrics);
    }
}

/// Checks that a realm without users admits a client.
pub(crate) fn check_anonymous(settings: &Settings, loopback: bool) -> Result<(), JoinError> {
    let name = &settings.name;
    match settings.anonymous {
        Anonymous::Nobody => Err((Cause::NoMethod, format!("realm {name} admits no anonymous sessions"))),
        Anonymous::Loopback if !loopback => {
            let text = format!(
                "realm {name} admits anonymous sessions from loopback addresses only, and web pages only \
                 from localhost or listener.origins"
            );
            Err((Cause::NotAuthorized, text))
        }
        _ => Ok(()),
    }
}

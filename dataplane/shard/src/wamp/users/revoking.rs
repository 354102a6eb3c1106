//! Ends sessions whose login would be refused now. Their wills and testaments are not published.

use crate::session::joining::Joining;
use crate::wamp::Sessions;
use crate::wamp::authenticating::{admits_anonymous, client};
use auth::standing::Login;
use codec::mqtt::Reason;
use identity::Identity;
use identity::Origin;
use identity::{Evidence, Revocation};
use model::security::Method;
use router::meta::endings::{Ending, SessionFilter};
use std::rc::Rc;

/// Procedures with which a session can replace or revoke the secret of its own login.
const CHANGING_SECRETS: [&str; 4] =
    ["user.change_password", "user.update", "ticket.revoke", "ticket.revoke_all"];
/// How long after such a call its session outlives the secret, so that it gets the answer.
const ANSWER_MS: u64 = 5_000;

impl Sessions {
    /// Checks all sessions of a realm, in this and later turns.
    pub(crate) fn recheck_logins(&mut self, realm: u32) {
        if self.router.cx.routes.realms[realm as usize].sessions > 0 {
            self.meta.endings.push(Ending {
                realm,
                whom: SessionFilter::Refused,
                except: 0,
                reason: String::new(),
                message: String::new(),
                silent: false,
                counter: None,
                limit: 0,
                asker: None,
            });
        }
    }

    /// Ends a session if its realm would refuse its login.
    pub(crate) fn recheck_login(&mut self, slot: u32) {
        let conn = self.router.cx.clients.at(slot);
        let Some(session) = &conn.session else { return };
        let (realm, identity, origin) = (session.realm, session.identity.clone(), conn.origin);
        if let Err(cause) = self.check_login(realm, Some(&identity), origin) {
            self.revoke(slot, cause);
        }
    }

    /// Whether the user or the realm has changed for the worse while a login was under way.
    pub(crate) fn is_barred(&mut self, slot: u32, joining: &Joining) -> bool {
        let origin = self.router.cx.clients.at(slot).origin;
        joining.is_barred || self.check_login(joining.realm, joining.user.as_deref(), origin).is_err()
    }

    fn check_login(&self, realm: u32, identity: Option<&Identity>, origin: Origin) -> Result<(), Revocation> {
        let realm = &self.router.cx.routes.realms[realm as usize];
        // The sessions of a removed realm end with another reason.
        if realm.settings.is_none() || identity.is_some_and(Identity::is_bridge) {
            return Ok(());
        }
        let user = identity.and_then(|identity| Some((&*identity.authid, identity.user.as_deref()?)));
        let method = user.and_then(|(_, user)| Method::named(user.authmethod)).unwrap_or(Method::Anonymous);
        if method == Method::Anonymous && !admits_anonymous(realm, origin) {
            return Err(Revocation::Anonymous);
        }
        let Some(rules) = self.users.rules.get(&realm.id).filter(|_| realm.needs_login) else {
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
    pub(crate) fn note_order(&mut self, slot: u32, procedure: &str) {
        let cx = &mut self.router.cx;
        let session = cx.clients.session(slot);
        if CHANGING_SECRETS.contains(&procedure) && !session.identity.is_anonymous() {
            self.users.answers_due.insert(session.id, cx.core.unix_ms() + ANSWER_MS);
        }
    }

    pub(super) fn revoke(&mut self, slot: u32, cause: Revocation) {
        if cause == Revocation::Secret && self.users.spares_old_secrets {
            return;
        }
        let cx = &mut self.router.cx;
        if let Some(mqtt) = &mut cx.clients.at(slot).mqtt {
            mqtt.will = None;
            if cause.ends_stored_session() {
                mqtt.session_expiry_s = 0;
            }
        }
        let session = cx.clients.session(slot);
        session.testaments = Vec::new();
        match self.users.answers_due.get(&session.id) {
            Some(&due_ms) if cause == Revocation::Secret && cx.core.unix_ms() < due_ms => {
                self.expire_by(slot, due_ms);
            }
            _ => self.end_login(slot, Reason::NOT_AUTHORIZED, &cause.to_string()),
        }
    }

    fn expire_by(&mut self, slot: u32, at_ms: u64) {
        let session = self.router.cx.clients.session(slot);
        let mut identity = Identity::clone(&session.identity);
        let Some(user) = identity.user.as_mut().filter(|user| user.expires_ms.is_none_or(|ms| at_ms < ms))
        else {
            return;
        };
        self.users.expiries.reschedule(session.id, user.expires_ms.replace(at_ms), Some(at_ms));
        self.set_identity(slot, Rc::new(identity));
    }
}

//! Logins of users. [`auth`] decides; a connection keeps the challenge that it must give back.

use crate::conn::Phase;
use crate::service::frontends::{End, Frontends};
use crate::service::users::{self, revoking};
use crate::service::{Sessions, questions};
use crate::session::joining::LoggingIn;
use crate::tls::client::TlsIdentity;
use auth::values::{Admitted, Answer, Client, Outcome, Refusal, Request, Step};
use base::uri::wamp;
use identity::{Identity, Origin, Slot};
use model::metrics::Counter;
use model::snapshot::Anonymous;
use router::routes::realm::Realm;
use std::net::Ipv4Addr;
use std::rc::Rc;

/// Close code 1013, "try again later". Clients take ABORT for final.
pub(crate) const LATER_CODE: u16 = 1_013;

impl<F: Frontends> Sessions<F> {
    pub(crate) fn request_login(&mut self, slot: Slot, step: Step) {
        let cx = &mut self.router.cx;
        let (shard, conn) = (cx.env.me, cx.clients.at(slot).id);
        self.rotations.submit(cx, Request { shard, conn, step });
    }

    /// Handles the answer to a request, unless the client has gone.
    pub(crate) fn take_login(&mut self, answer: Answer) {
        let Answer { conn: id, outcome } = answer;
        let cx = &mut self.router.cx;

        if cx.clients.get(id).is_some_and(|conn| conn.phase == Phase::Open) {
            return users::take_renewal(self, id.slot, outcome);
        }
        let Some(conn) = cx.clients.get(id).filter(|conn| conn.phase == Phase::Login) else { return };
        let Some(login) = conn.login.as_mut().filter(|login| login.challenge.is_none()) else { return };
        match outcome {
            Outcome::Challenge { extra, challenge } => {
                let method = challenge.method().name();
                login.challenge = Some(challenge);
                F::challenge(self, id.slot, method, &extra);
            }
            Outcome::Ask { question, challenge } => questions::ask(self, id.slot, *question, Some(challenge)),
            Outcome::Welcome(admitted) => {
                let login = conn.login.take().expect("it was there");
                self.admit_user(id.slot, *login, *admitted);
            }
            Outcome::Refused(refusal) => self.refuse_login(id.slot, refusal),
            // It is for an earlier session of this connection.
            Outcome::Renewed { .. } => {}
        }
    }

    fn admit_user(&mut self, slot: Slot, login: LoggingIn, admitted: Admitted) {
        let LoggingIn { mut joining, former, .. } = login;
        let Admitted { user, authextra } = admitted;
        self.count(Counter::LoginsAccepted);
        joining.user = user.map(|user| Rc::new(Identity::of_user(user)));
        joining.authextra = authextra;
        // The node drains, or the realm was removed or closed, since HELLO.
        if self.router.cx.env.draining
            || revoking::is_barred(self, slot, &joining)
            || self.router.cx.routes.realms[joining.realm].settings.is_none()
        {
            return self.welcome_new_session(slot, joining);
        }
        self.join(slot, joining, former);
    }

    pub(crate) fn refuse_login(&mut self, slot: Slot, refusal: Refusal) {
        let (counter, reason, text) = match refusal {
            Refusal::Failed | Refusal::Disallowed(_) => {
                let text = "the login failed: there is no such user, or the proof is wrong";
                (Counter::LoginsFailed, wamp::AUTHENTICATION_FAILED, text)
            }
            Refusal::NoMethod => {
                let text = "the realm offers this client none of these methods of authentication";
                (Counter::LoginsWithoutMethod, wamp::NO_MATCHING_AUTH_METHOD, text)
            }
            Refusal::NoRole => {
                let text = "HELLO.Details.authrole is no group of this user";
                (Counter::LoginsWithoutRole, wamp::NO_SUCH_ROLE, text)
            }
            Refusal::Closed => (Counter::LoginsClosed, wamp::NOT_AUTHORIZED, "the realm admits nobody"),
            Refusal::Limited => (Counter::LoginsLimited, "", "too many logins have failed"),
            Refusal::Undecided => (Counter::LoginsBusy, "", "the authenticator gave no answer"),
            Refusal::Busy => (Counter::LoginsBusy, "", "too many logins wait"),
        };
        self.count(counter);
        if refusal == Refusal::Limited {
            self.conn(slot).note_limited();
        }
        F::end(self, slot, End::LoginRefused { refusal, reason, message: text });
    }
}

pub(crate) fn client(origin: Origin, tls: Option<TlsIdentity>) -> Client {
    let ip = match origin {
        Origin::Ip(ip) => Some(ip),
        Origin::Unix { .. } => Some(Ipv4Addr::LOCALHOST.into()),
        Origin::Hidden | Origin::Page(_) => None,
    };
    let Some(TlsIdentity { certificates, exporter, .. }) = tls else {
        return Client { ip, ..Client::default() };
    };
    Client { ip, exporter, certificate: certificates.into_iter().next(), ..Client::default() }
}

pub(crate) fn admits_anonymous(realm: &Realm, origin: Origin) -> bool {
    match realm.settings.as_ref().map(|settings| settings.anonymous) {
        Some(Anonymous::Anybody) => true,
        Some(Anonymous::Loopback) => origin.is_local(),
        Some(Anonymous::Nobody) | None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_of_this_machine_have_a_loopback_address() {
        assert_eq!(
            client(Origin::Unix { pid: 1, uid: 2, gid: 3 }, None).ip,
            Some(Ipv4Addr::LOCALHOST.into())
        );
        assert_eq!(client(Origin::Hidden, None).ip, None);
    }
}

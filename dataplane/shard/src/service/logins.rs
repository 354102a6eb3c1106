//! Logins of users. [`auth`] decides; a connection keeps the challenge that it must give back.

use crate::conn::Phase;
use crate::conn::table::transport_details;
use crate::service::bans::BANNED;
use crate::service::frontends::{End, Frontends};
use crate::service::users::{self, revoking};
use crate::service::{Sessions, questions};
use crate::session::errors::Cause;
use crate::session::joining::{Former, Joining, LoggingIn};
use crate::tls::client::TlsIdentity;
use auth::values::{Admitted, Answer, Client, Hello, Outcome, Refusal, Request, Step};
use codec::wamp::{OwnedValue, Serializer};
use identity::{Identity, Origin, Slot};
use model::metrics::Counter;
use model::snapshot::Anonymous;
use router::env::text::shorten;
use router::routes::realm::Realm;
use router::sessions::Claimed;
use router::values::RealmIndex;
use std::net::Ipv4Addr;
use std::rc::Rc;

/// Close code 1013, "try again later". Clients take ABORT for final.
const LATER_CODE: u16 = 1_013;

impl<F: Frontends> Sessions<F> {
    /// Notes that a client logs in as `authid`, which is kept for the log.
    pub(crate) fn begin_login(&mut self, slot: Slot, joining: Joining, former: Former, authid: &str) {
        let settings = self.router.cx.routes.realms[joining.realm].settings.as_ref();
        let [realm, authid] =
            [settings.map_or("", |it| &it.name), authid].map(|name| shorten(name).to_owned());
        self.conn(slot).login = Some(LoggingIn::new(joining, former, Claimed { realm, authid }));
    }

    /// The parts of a login request that follow from its realm and its connection.
    pub(crate) fn hello(
        &self,
        slot: Slot,
        (realm, session): (RealmIndex, u64),
        tls: Option<TlsIdentity>,
    ) -> Box<Hello> {
        let (conn, realm) = (self.router.cx.clients.peek(slot), &self.router.cx.routes.realms[realm]);
        Box::new(Hello {
            realm: realm.settings.as_ref().map_or_else(String::new, |settings| settings.name.to_string()),
            session,
            authextra: Some(OwnedValue::Dict(Vec::new()).to_bytes(Serializer::MsgPack)),
            client: Client {
                transport: transport_details(conn),
                presence: conn.login.as_ref().map(|login| login.presence()),
                ..client(conn.origin, tls)
            },
            admits_anonymous: admits_anonymous(realm, conn.origin),
            ..Hello::default()
        })
    }

    pub(crate) fn request_login(&mut self, slot: Slot, step: Step) {
        let cx = &mut self.router.cx;
        let (shard, conn) = (cx.env.me, cx.clients.at(slot).id);
        self.rotations.submit(&mut cx.env, Request { shard, conn, step });
    }

    /// The next request for the logins thread.
    pub(crate) fn take_login_request(&mut self) -> Option<Request> {
        self.rotations.take_ready()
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
        let Admitted { user, authextra, realm, anonymous } = admitted;
        match realm.map(|name| self.find_realm(&name).map(|(index, _)| index)) {
            Some(Ok(chosen)) => joining.realm = chosen,
            Some(Err((cause, text))) => return self.abort(slot, cause, &text),
            None => {}
        }
        joining.anonymous = anonymous.map(Rc::new);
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
        let (counter, message) = match refusal {
            Refusal::Failed | Refusal::Disallowed(_) => {
                (Counter::LoginsFailed, "the login failed: there is no such user, or the proof is wrong")
            }
            Refusal::NoMethod => {
                let text = "the realm offers this client none of these methods of authentication";
                (Counter::LoginsWithoutMethod, text)
            }
            Refusal::NoRole => {
                (Counter::LoginsWithoutRole, "HELLO.Details.authrole is no group of this user")
            }
            Refusal::Closed => (Counter::LoginsClosed, "the realm admits nobody"),
            Refusal::Banned => (Counter::LoginsBanned, BANNED),
            Refusal::Limited => (Counter::LoginsLimited, "too many logins have failed"),
            Refusal::Undecided => (Counter::LoginsBusy, "the authenticator gave no answer"),
            Refusal::Busy => (Counter::LoginsBusy, "too many logins wait"),
        };
        self.count(counter);
        F::end(self, slot, End::LoginRefused { refusal, message });
    }

    /// Aborts a refused login. If the client should try again later, its connection just closes.
    pub(crate) fn close_login(&mut self, slot: Slot, refusal: Refusal, message: &str) {
        match refusal {
            Refusal::Disallowed(ban) => self.abort_for(slot, Cause::LoginFailed, message, &ban.to_string()),
            Refusal::Failed => self.abort(slot, Cause::LoginFailed, message),
            Refusal::NoMethod => self.abort(slot, Cause::NoMethod, message),
            Refusal::NoRole => self.abort(slot, Cause::NoSuchRole, message),
            Refusal::Closed | Refusal::Banned => self.abort(slot, Cause::NotAuthorized, message),
            Refusal::Limited | Refusal::Undecided | Refusal::Busy => {
                self.router.cx.clients.refused(&self.router.cx.env, slot, &message);
                self.hang_up(slot, LATER_CODE);
            }
        }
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

pub(super) fn admits_anonymous(realm: &Realm, origin: Origin) -> bool {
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

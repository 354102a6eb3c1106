//! Logins of users, between HELLO and WELCOME. [`auth`] decides; a connection keeps what it must
//! give back.

use crate::conn::Phase;
use crate::conn::table::transport_details;
use crate::session::joining::{Former, Joining, LoggingIn};
use crate::tls::client::TlsIdentity;
use crate::wamp::Sessions;
use auth::cryptosign::unhex;
use auth::values::{Admitted, Answer, Client, Hello, Outcome, Presented, Proof, Refusal, Request, Step};
use base::uri::wamp;
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use codec::wamp::{Dict, OwnedValue, Serializer, Value};
use identity::Origin;
use identity::{Identity, NAME_BYTES_MAX};
use model::metrics::Counter;
use model::security::{Method, opaque};
use model::snapshot::Anonymous;
use router::core::text::shorten;
use router::routes::realm::Realm;
use router::sessions::Claimed;
use std::net::Ipv4Addr;
use std::rc::Rc;

/// Methods that a client can offer; more are ignored.
const METHODS_MAX: usize = 32;
/// Longest `authextra` that an authenticator is told.
const AUTHEXTRA_BYTES_MAX: usize = 4 << 10;
/// Close code 1013, "try again later". Clients take ABORT for final.
pub(crate) const LATER_CODE: u16 = 1_013;
/// What HELLO says instead of a role that it wants.
const ALL_ROLES: [&str; 3] = ["", "all", "default"];

impl Sessions {
    /// Asks whether the client may log in.
    pub(crate) fn begin_login(
        &mut self,
        slot: u32,
        realm: &str,
        details: &Dict<'_>,
        joining: Joining,
        former: Former,
    ) {
        let text = |dict: &Dict<'_>, key: &str| match dict.get(key) {
            Some(Value::Str(text)) => Some(text.to_string()),
            _ => None,
        };
        let methods = match details.get("authmethods") {
            Some(Value::List(methods)) => {
                let named = |method: Value<'_>| method.as_str().and_then(Method::named);
                let mut offered = methods.iter().take(METHODS_MAX).peekable();
                let is_empty = offered.peek().is_none();
                let mut known = Vec::new();
                for method in offered.filter_map(named) {
                    // Each is looked for in all sources of the realm.
                    if !known.contains(&method) {
                        known.push(method);
                    }
                }
                if known.is_empty() && !is_empty {
                    return self.refuse_login(slot, Refusal::NoMethod);
                }
                known
            }
            _ => Vec::new(),
        };
        let none = Dict::empty(details.serializer());
        let extra = match details.get("authextra") {
            Some(Value::Dict(extra)) => extra,
            _ => none,
        };
        // They are kept until the client answers, so strangers could fill the memory with long ones.
        let texts = [
            ("authid", text(details, "authid")),
            ("authrole", text(details, "authrole")),
            ("authextra.nonce", text(&extra, "nonce")),
            ("authextra.channel_binding", text(&extra, "channel_binding")),
        ];
        let is_long = |text: &Option<String>| text.as_ref().is_some_and(|text| text.len() > NAME_BYTES_MAX);
        if let Some((key, _)) = texts.iter().find(|(_, text)| is_long(text)) {
            let text = format!("HELLO.Details.{key} may have {NAME_BYTES_MAX} bytes");
            return self.abort(slot, wamp::PROTOCOL_VIOLATION, &text);
        }
        let [authid, authrole, nonce, channel_binding] = texts.map(|(_, text)| text);
        let cx = &mut self.router.cx;
        let credentials = cx.clients.credentials.remove(&slot);
        let conn = cx.clients.at(slot);
        let mut hello = Hello {
            realm: realm.to_owned(),
            session: joining.id,
            authid: authid.filter(|authid| !authid.is_empty()),
            authrole: authrole.filter(|role| !ALL_ROLES.contains(&role.as_str())),
            methods,
            pubkey: text(&extra, "pubkey").and_then(|key| unhex(&key)?.try_into().ok()),
            nonce,
            channel_binding,
            sasl: None,
            authextra: (extra.bytes().len() <= AUTHEXTRA_BYTES_MAX)
                .then(|| extra.to_owned().to_bytes(Serializer::MsgPack)),
            client: Client {
                credentials,
                transport: transport_details(conn),
                ..client(conn.origin, conn.tls_identity())
            },
            admits_anonymous: admits_anonymous(&cx.routes.realms[joining.realm as usize], conn.origin),
        };
        let [realm, authid] =
            [realm, hello.authid.as_deref().unwrap_or_default()].map(|name| shorten(name).to_owned());
        let login = conn.login.insert(LoggingIn::new(joining, former, Claimed { realm, authid }));
        hello.client.presence = Some(login.presence());
        self.request_login(slot, Step::Hello(Box::new(hello)));
    }

    /// Asks whether the client of a hosted session may log in with the credentials that it has sent.
    pub(super) fn begin_hosted_login(
        &mut self,
        slot: u32,
        realm: &str,
        joining: Joining,
        presented: Presented,
        tls: Option<TlsIdentity>,
    ) {
        let cx = &mut self.router.cx;
        let conn = cx.clients.at(slot);
        let mut hello = Hello {
            realm: realm.to_owned(),
            session: joining.id,
            authextra: Some(OwnedValue::Dict(Vec::new()).to_bytes(Serializer::MsgPack)),
            client: Client { transport: transport_details(conn), ..client(conn.origin, tls) },
            admits_anonymous: admits_anonymous(&cx.routes.realms[joining.realm as usize], conn.origin),
            ..Hello::default()
        };
        let authid = match &presented {
            Presented::Basic { user, .. } => user.clone(),
            Presented::Bearer(key) | Presented::ApiKey(key) => {
                opaque::split(opaque::API_KEY, key).map(|(user, _)| user).unwrap_or_default()
            }
            Presented::Nothing | Presented::Cookie(_) => String::new(),
        };
        let [realm, authid] = [realm, &authid].map(|name| shorten(name).to_owned());
        let login = conn.login.insert(LoggingIn::new(joining, None, Claimed { realm, authid }));
        hello.client.presence = Some(login.presence());
        self.request_login(slot, Step::Request(Box::new(hello), presented));
    }

    pub(crate) fn request_login(&mut self, slot: u32, step: Step) {
        let cx = &mut self.router.cx;
        let (shard, conn) = (cx.core.me, cx.clients.at(slot).id);
        self.rotations.submit(cx, Request { shard, conn, step });
    }

    /// Passes on the answer to a challenge, which can be answered once.
    pub(crate) fn authenticate(&mut self, slot: u32, signature: &str, extra: &Dict<'_>) {
        let login = self.router.cx.clients.at(slot).login.as_mut();
        let Some(challenge) = login.and_then(|login| login.challenge.take()) else {
            return self.violation(slot, "AUTHENTICATE without a CHALLENGE");
        };
        let text = |key: &str| match extra.get(key) {
            Some(Value::Str(text)) => Some(text.to_string()),
            _ => None,
        };
        let proof = Proof {
            signature: signature.to_owned(),
            nonce: text("nonce"),
            channel_binding: text("channel_binding"),
            cbind_data: text("cbind_data"),
        };
        self.request_login(slot, Step::Authenticate(challenge, proof));
    }

    /// Handles the answer to a request, unless the client has gone.
    pub(crate) fn take_login(&mut self, answer: Answer) {
        let Answer { conn: id, outcome } = answer;
        let cx = &mut self.router.cx;
        if cx.clients.get(id).is_some_and(|conn| conn.mqtt.is_some()) {
            return self.take_mqtt_login(id.slot, outcome);
        }
        if cx.clients.get(id).is_some_and(|conn| conn.phase == Phase::Open) {
            return self.take_renewal(id.slot, outcome);
        }
        let Some(conn) = cx.clients.get(id).filter(|conn| conn.phase == Phase::Login) else { return };
        let Some(login) = conn.login.as_mut().filter(|login| login.challenge.is_none()) else { return };
        match outcome {
            Outcome::Challenge { extra, challenge } => {
                let method = challenge.method().name();
                login.challenge = Some(challenge);
                let entries = extra.as_dict().unwrap_or_default();
                let fields: Vec<_> =
                    entries.iter().map(|(key, value)| (key.as_str(), Field::Value(value))).collect();
                cx.clients.reply(&mut cx.core, id.slot, |serializer, out| {
                    encode::uri_dict(serializer, out, code::CHALLENGE, method, &fields);
                });
            }
            Outcome::Ask { question, challenge } => self.ask(id.slot, *question, Some(challenge)),
            Outcome::Welcome(admitted) => {
                let login = conn.login.take().expect("it was there");
                self.admit_user(id.slot, *login, *admitted);
            }
            Outcome::Refused(refusal) => self.refuse_login(id.slot, refusal),
            // It is for an earlier session of this connection.
            Outcome::Renewed { .. } => {}
        }
    }

    fn admit_user(&mut self, slot: u32, login: LoggingIn, admitted: Admitted) {
        let LoggingIn { mut joining, former, .. } = login;
        let Admitted { user, authextra } = admitted;
        self.router.cx.core.metrics.count(Counter::LoginsAccepted);
        joining.user = user.map(|user| Rc::new(Identity::of_user(user)));
        joining.authextra = authextra;
        // The node drains, or the realm was removed or closed, since HELLO.
        if self.router.cx.core.draining
            || self.is_barred(slot, &joining)
            || self.router.cx.routes.realms[joining.realm as usize].settings.is_none()
        {
            return self.welcome_new_session(slot, joining);
        }
        self.join(slot, joining, former);
    }

    pub(crate) fn refuse_login(&mut self, slot: u32, refusal: Refusal) {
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
        self.router.cx.core.metrics.count(counter);
        if refusal == Refusal::Limited {
            self.router.cx.clients.at(slot).note_limited();
        }
        if self.router.cx.clients.is_mqtt(slot) {
            return self.refuse_mqtt_login(slot, refusal, text);
        }
        if reason.is_empty() {
            self.router.cx.clients.refused(&self.router.cx.core, slot, &text);
            return self.hang_up(slot, LATER_CODE);
        }
        match refusal {
            Refusal::Disallowed(ban) => self.abort_for(slot, reason, text, &ban.to_string()),
            _ => self.abort(slot, reason, text),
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

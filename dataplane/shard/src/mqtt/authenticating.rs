//! Finds the realm of a client and has [`auth`] check its credentials, at CONNECT and whenever it
//! authenticates again (MQTT 5, 4.12).

use crate::conn::mqtt::{AuthMethod, Stage};
use crate::mqtt::{WithMqtt, client_of, connect, ending, input};
use crate::service::joining::check_anonymous;
use crate::service::users::{self, revoking};
use crate::service::{Sessions, questions};
use crate::session::joining::Joining;
use auth::sasl::{self, ClientFirst};
use auth::values::{Admitted, Outcome, Password, Proof, Refusal, Step};
use codec::mqtt::{Connect, Error, Notice, Packet, Properties, Reason};
use codec::wamp::OwnedValue;
use identity::{Identity, NAME_BYTES_MAX, Slot};
use model::metrics::Counter;
use model::security::Method;
use model::security::token::TOKEN_BYTES_MAX;
use router::values::RealmIndex;
use std::rc::Rc;

/// The proof that a client offers first.
enum Offer {
    Nothing,
    Password(String),
    Bearer(String),
    Scram(ClientFirst),
}

/// Begins the login of CONNECT.
pub(super) fn log_in(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    connect: Connect,
) -> Result<(), Error> {
    let method = connect.properties.auth_method.as_deref().map(method_named).transpose()?;
    let offer = match (method, connect.password.filter(|password| !password.is_empty())) {
        (Some(method), _) => Offer::of(method, connect.properties.auth_data)?,
        (None, Some(password)) => Offer::Password(secret(password)),
        (None, None) => Offer::Nothing,
    };
    let user_name = match &offer {
        Offer::Scram(first) => first.user.clone(),
        _ => connect.user_name.unwrap_or_default(),
    };
    let (name, user) = realm_and_user(sessions, slot, &user_name);
    let refused = |words: String| Error::new(Reason::NOT_AUTHORIZED, words);
    let (realm, _) = sessions.find_realm(&name).map_err(|(_, words)| refused(words))?;
    let cx = &mut sessions.router.cx;
    cx.clients.mqtt(slot).auth_method = method;
    let id = cx.env.global_id();
    sessions.begin_login(slot, Joining { id, realm, ..Joining::default() }, None, user);
    if !sessions.admit_to_node(slot, realm) {
        return Ok(());
    }
    let (conn, state) = (sessions.router.cx.clients.peek(slot), &sessions.router.cx.routes.realms[realm]);
    let Some(settings) = state.settings.as_ref().filter(|_| !state.needs_login) else {
        return check_offer(sessions, slot, (realm, id), user, offer);
    };
    if method.is_some() {
        return Err(Error::new(Reason::BAD_AUTHENTICATION_METHOD, format!("realm {name} has no users")));
    }
    check_anonymous(settings, conn.origin.is_local()).map_err(|(_, words)| refused(words))?;
    admit(sessions, slot, Admitted::default());
    Ok(())
}

/// The realm is that of the listener, of a user name `REALM/user`, of TLS, or of the configuration.
fn realm_and_user<'n>(sessions: &Sessions<impl WithMqtt>, slot: Slot, given: &'n str) -> (String, &'n str) {
    let server_name = sessions.router.cx.clients.peek(slot).tls_identity().and_then(|tls| tls.server_name);
    let fixed = &sessions.router.cx.clients.listener(slot).mqtt_realm;
    let may_be =
        |name: &str| if fixed.is_empty() { sessions.find_realm(name).is_ok() } else { name == fixed };
    if let Some((realm, user)) = given.split_once('/').filter(|(realm, _)| may_be(realm)) {
        return (realm.to_owned(), user);
    }
    let default = if fixed.is_empty() { &sessions.router.cx.clients.config.mqtt.realm } else { fixed };
    (server_name.filter(|name| may_be(name)).unwrap_or_else(|| default.clone()), given)
}

fn check_offer(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    (realm, session): (RealmIndex, u64),
    user: &str,
    offer: Offer,
) -> Result<(), Error> {
    if user.len() > NAME_BYTES_MAX {
        let words = format!("a user name may have {NAME_BYTES_MAX} bytes");
        return Err(Error::new(Reason::NOT_AUTHORIZED, words));
    }
    let tls = sessions.conn(slot).tls_identity();
    let mut hello = sessions.hello(slot, (realm, session), tls);
    hello.authid = (!user.is_empty() && !matches!(offer, Offer::Bearer(_))).then(|| user.to_owned());
    let step = match offer {
        Offer::Nothing => {
            hello.methods = vec![Method::Tls, Method::Trust, Method::Anonymous];
            Step::Hello(hello)
        }
        Offer::Password(text) | Offer::Bearer(text) => {
            Step::Connect(hello, Password { text, unescaped: None })
        }
        Offer::Scram(first) => {
            (hello.methods, hello.sasl) = (vec![Method::WampScram, Method::Scram], Some(Box::new(first)));
            Step::Hello(hello)
        }
    };
    sessions.request_login(slot, step);
    Ok(())
}

/// Handles AUTH. Other packets wait while the router checks it.
pub(super) fn handle_auth(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    Notice { reason, properties }: Notice,
) -> Result<(), Error> {
    let mqtt = client_of(sessions, slot);
    let method = mqtt.auth_method.filter(|own| properties.auth_method.as_deref() == Some(own.name()));
    let method = method.ok_or_else(|| Error::protocol("AUTH must name the method that CONNECT had"))?;
    match (reason, mqtt.greeting.as_mut().map(|greeting| greeting.challenge.take())) {
        (Reason::CONTINUE_AUTHENTICATION, Some(Some(challenge))) => {
            let proof =
                Proof { signature: secret(properties.auth_data.unwrap_or_default()), ..Proof::default() };
            sessions.request_login(slot, Step::Authenticate(challenge, proof));
        }
        (Reason::REAUTHENTICATE, None) => {
            mqtt.greeting.insert(Box::default()).answer.auth_method = properties.auth_method;
            let offer = Offer::of(method, properties.auth_data)?;
            let user = match &offer {
                Offer::Scram(first) => realm_and_user(sessions, slot, &first.user).1.to_owned(),
                _ => String::new(),
            };
            let session = sessions.session(slot);
            let session = (session.realm, session.id);
            check_offer(sessions, slot, session, &user, offer)?;
        }
        _ => return Err(Error::protocol("this AUTH neither answers a challenge nor begins a new exchange")),
    }
    input::hold(&mut sessions.router.cx, slot);
    Ok(())
}

/// Handles an answer of [`auth`], unless the connection has ended.
pub(crate) fn take_login(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, outcome: Outcome) {
    let cx = &mut sessions.router.cx;
    let mqtt = cx.clients.mqtt(slot);
    let Some(greeting) = &mut mqtt.greeting else { return };
    let is_scram = mqtt.auth_method == Some(AuthMethod::Scram);
    match outcome {
        Outcome::Challenge { extra, challenge } if is_scram => {
            greeting.challenge = Some(challenge);
            let properties = Properties {
                auth_method: greeting.answer.auth_method.clone(),
                auth_data: sasl_data(extra.as_dict().unwrap_or_default()),
                ..Properties::default()
            };
            send_auth(sessions, slot, Notice { reason: Reason::CONTINUE_AUTHENTICATION, properties });
        }
        Outcome::Ask { question, challenge } => questions::ask(sessions, slot, *question, Some(challenge)),
        Outcome::Welcome(admitted) => {
            cx.env.metrics.count(Counter::LoginsAccepted);
            greeting.answer.auth_data = sasl_data(&admitted.authextra).filter(|_| is_scram);
            admit(sessions, slot, *admitted);
        }
        Outcome::Refused(refusal) => sessions.refuse_login(slot, refusal),
        Outcome::Challenge { .. } | Outcome::Renewed { .. } => sessions.refuse_login(slot, Refusal::NoMethod),
    }
}

fn admit(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, Admitted { user, .. }: Admitted) {
    let clients = &mut sessions.router.cx.clients;
    if let Some(login) = clients.at(slot).login.take() {
        let user = user.map(|user| Rc::new(Identity::of_user(user)));
        let joining = Joining { user, ..login.joining };
        if revoking::is_barred(sessions, slot, &joining) {
            return sessions.refuse_login(slot, Refusal::Failed);
        }
        return connect::join(sessions, slot, &joining);
    }
    let Some(user) = user.filter(|user| *user.authid == *clients.session(slot).identity.authid) else {
        return ending::close(sessions, slot, Reason::NOT_AUTHORIZED, "a connection cannot change its user");
    };
    let properties = clients.mqtt(slot).greeting.take().unwrap_or_default().answer;
    users::renew_user(sessions, slot, user);
    send_auth(sessions, slot, Notice { reason: Reason::SUCCESS, properties });
}

fn send_auth(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, notice: Notice) {
    if sessions.router.cx.clients.send_packet(&mut sessions.router.cx.env, slot, &Packet::Auth(notice)) {
        input::release(&mut sessions.router.cx, slot);
    } else {
        let words = "AUTH exceeds the client's maximum packet size";
        ending::close(sessions, slot, Reason::PACKET_TOO_LARGE, words);
    }
}

pub(super) fn refuse(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, refusal: Refusal, words: &str) {
    let mqtt = client_of(sessions, slot);
    // Some libraries try again after a lost connection, but never after a CONNACK that refuses them.
    if refusal == Refusal::Busy && mqtt.stage == Stage::Login {
        return sessions.close_login(slot, refusal, words);
    }
    let (reason, words) = match refusal {
        Refusal::Limited => (Reason::CONNECTION_RATE_EXCEEDED, words),
        Refusal::Busy | Refusal::Undecided => (Reason::SERVER_BUSY, words),
        _ if mqtt.stage == Stage::Connected => (Reason::NOT_AUTHORIZED, words),
        Refusal::Banned => (Reason::BANNED, words),
        Refusal::Failed | Refusal::Disallowed(_) => (Reason::BAD_USER_NAME_OR_PASSWORD, words),
        Refusal::NoMethod if mqtt.auth_method.is_some() => (Reason::BAD_AUTHENTICATION_METHOD, words),
        Refusal::NoMethod if mqtt.greeting.as_ref().is_some_and(|greeting| greeting.has_password) => {
            (Reason::NOT_AUTHORIZED, "the realm takes no passwords: its authmethods lack password")
        }
        Refusal::NoMethod => (Reason::NOT_AUTHORIZED, "the realm needs a password, a token or a certificate"),
        Refusal::NoRole | Refusal::Closed => (Reason::NOT_AUTHORIZED, words),
    };
    let cause = if let Refusal::Disallowed(ban) = refusal { &ban.to_string() } else { words };
    ending::end_with(sessions, slot, Notice::new(reason, words), cause);
}

impl Offer {
    fn of(method: AuthMethod, data: Option<Vec<u8>>) -> Result<Self, Error> {
        let data = data.unwrap_or_default();
        match method {
            AuthMethod::Bearer => Ok(Self::Bearer(secret(data))),
            AuthMethod::Scram => ClientFirst::read(&data).map(Self::Scram).ok_or_else(|| {
                Error::new(Reason::NOT_AUTHORIZED, "the authentication data must be n,,n=USER,r=NONCE")
            }),
        }
    }
}

fn method_named(name: &str) -> Result<AuthMethod, Error> {
    AuthMethod::ALL.into_iter().find(|method| method.name() == name).ok_or_else(|| {
        let known = AuthMethod::ALL.map(AuthMethod::name).join(" or ");
        Error::new(Reason::BAD_AUTHENTICATION_METHOD, format!("the authentication method must be {known}"))
    })
}

/// A secret as text: UTF-8, or else ISO 8859-1. One that is too long is cut, but stays too long.
fn secret(mut bytes: Vec<u8>) -> String {
    bytes.truncate(TOKEN_BYTES_MAX + 1);
    bytes.shrink_to_fit();
    String::from_utf8(bytes).unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect())
}

fn sasl_data(entries: &[(String, OwnedValue)]) -> Option<Vec<u8>> {
    entries.iter().find(|(key, _)| key == sasl::DATA)?.1.as_str().map(Vec::from)
}

//! A WAMP session, from HELLO to GOODBYE.

use super::failure::{Failure, Result, Status};
use super::link::{Link, SERIALIZER, lost, random};
use super::login::Authenticator;
use super::route::Route;
use super::values::Arguments;
use crate::commands::DEFAULT_REALM;
use base::uri::wamp;
use codec::wamp::message::code;
use codec::wamp::{Dict, Message, OwnedValue, decode};

pub struct Wamp {
    pub link: Link,
    /// The details of WELCOME.
    welcome: OwnedValue,
    last_request: u64,
    is_open: bool,
}

/// A message of the router.
pub struct Received {
    pub code: u64,
    /// The request; of EVENT, the subscription.
    pub id: u64,
    /// The id that PUBLISHED, SUBSCRIBED or EVENT brings besides.
    pub second_id: u64,
    pub details: OwnedValue,
    /// The error, the reason, or the method.
    pub uri: String,
    pub arguments: Arguments,
}

pub type Options = Vec<(&'static str, OwnedValue)>;

impl Wamp {
    pub async fn join(link: Link, route: &Route) -> Result<Self> {
        let mut session = Self { link, welcome: OwnedValue::Null, last_request: 0, is_open: false };
        let mut authenticator = Authenticator::new(&route.login, route.address.is_private(), random())?;
        let features = |names: &[&str]| {
            OwnedValue::dict([("features", OwnedValue::dict(names.iter().map(|name| (*name, true))))])
        };
        let mut details = authenticator.hello();
        details.push(("roles", OwnedValue::dict(ROLES.map(|(role, names)| (role, features(names))))));
        details.push(("agent", concat!("signalbox/", env!("CARGO_PKG_VERSION")).into()));
        let realm = route.realm.as_deref().unwrap_or(DEFAULT_REALM);
        session.send([code::HELLO.into(), realm.into(), OwnedValue::dict(details)])?;
        let mut message = session.receive().await?;
        if message.code == code::CHALLENGE {
            let (signature, extra) = authenticator.answer(&message.uri, &message.details)?;
            session.send([code::AUTHENTICATE.into(), signature.into(), extra])?;
            message = session.receive().await?;
        }
        if message.code != code::WELCOME {
            return Err(lost("the router has sent no WELCOME"));
        }
        authenticator.check_welcome(&message.details)?;
        Ok(Self { welcome: message.details, is_open: true, ..session })
    }

    /// Whether the session may use a feature of the `broker` or the `dealer`.
    pub fn has(&self, role: &str, feature: &str) -> bool {
        let flag = ["roles", role, "features", feature].into_iter().try_fold(&self.welcome, OwnedValue::get);
        flag.and_then(OwnedValue::as_bool) == Some(true)
    }

    pub fn send(&mut self, message: impl IntoIterator<Item = OwnedValue>) -> Result {
        self.link.send(&OwnedValue::list(message).to_bytes(SERIALIZER))
    }

    /// Sends PUBLISH, SUBSCRIBE, CALL or REGISTER, and returns its id.
    pub fn request(&mut self, code: u64, options: Options, uri: &str, arguments: Arguments) -> Result<u64> {
        self.last_request += 1;
        let head = [code.into(), self.last_request.into(), OwnedValue::dict(options), uri.into()];
        self.send(head.into_iter().chain(arguments.elements()))?;
        Ok(self.last_request)
    }

    pub async fn receive(&mut self) -> Result<Received> {
        loop {
            if let Some(message) = self.step().await? {
                return Ok(message);
            }
        }
    }

    /// As [`Link::step`]. The end of the session, or of a subscription or registration, is an error.
    pub async fn step(&mut self) -> Result<Option<Received>> {
        let Some(bytes) = self.link.step().await? else { return Ok(None) };
        let message = Received::of(decode(SERIALIZER, &bytes).map_err(lost)?);
        match message.code {
            code::ABORT | code::GOODBYE => {
                if std::mem::take(&mut self.is_open) && message.code == code::GOODBYE {
                    self.send_goodbye(wamp::GOODBYE_AND_OUT);
                }
                Err(message.ending())
            }
            code::UNSUBSCRIBED | code::UNREGISTERED => {
                let reason = message.text("reason").unwrap_or_default();
                Err(Status::Refused.because(format_args!("the router has revoked it: {reason}")))
            }
            _ => Ok(Some(message)),
        }
    }

    pub async fn leave(&mut self) {
        if std::mem::take(&mut self.is_open) {
            self.send_goodbye(wamp::CLOSE_REALM);
            while self.step().await.is_ok() {}
        }
        self.link.close().await;
    }

    fn send_goodbye(&mut self, reason: &str) {
        let _ = self.send([code::GOODBYE.into(), OwnedValue::Dict(Vec::new()), reason.into()]);
    }
}

impl Received {
    fn of(message: Message<'_>) -> Self {
        let (code, arguments) = (message.code(), Arguments::of(SERIALIZER, message.payload()));
        let (id, second_id, details, uri): (_, _, Option<Dict<'_>>, _) = match message {
            Message::Welcome { details, .. } => (0, 0, Some(details), None),
            Message::Challenge { method, extra } => (0, 0, Some(extra), Some(method)),
            Message::Abort { details, reason, .. } | Message::Goodbye { details, reason } => {
                (0, 0, Some(details), Some(reason))
            }
            Message::Error { request, details, error, .. } => (request, 0, Some(details), Some(error)),
            Message::Published { request, publication: id }
            | Message::Subscribed { request, subscription: id } => (request, id, None, None),
            Message::Unsubscribed { details, .. } | Message::Unregistered { details, .. } => {
                (0, 0, details, None)
            }
            Message::Event { subscription, publication, details, .. } => {
                (subscription, publication, Some(details), None)
            }
            Message::Result { request, details, .. }
            | Message::Invocation { request, details, .. }
            | Message::Interrupt { request, options: details } => (request, 0, Some(details), None),
            _ => (0, 0, None, None),
        };
        let details = details.map_or(OwnedValue::Null, |details| details.to_owned());
        Self { code, id, second_id, details, uri: uri.unwrap_or_default().into_owned(), arguments }
    }

    pub fn text(&self, detail: &str) -> Option<&str> {
        self.details.get(detail)?.as_str()
    }

    pub fn flag(&self, detail: &str) -> bool {
        self.details.get(detail).and_then(OwnedValue::as_bool) == Some(true)
    }

    /// An ERROR or ABORT, with all that it says.
    pub fn failure(&self, status: Status) -> Failure {
        let words = self.arguments.text(false);
        match if words.is_empty() { self.text("message") } else { Some(&*words) } {
            Some(words) => status.because(format_args!("{}: {words}", self.uri)),
            None => status.because(&self.uri),
        }
    }

    fn ending(&self) -> Failure {
        let (status, advice) = match &*self.uri {
            wamp::SYSTEM_SHUTDOWN | wamp::UNAVAILABLE => (Status::NoConnection, ""),
            wamp::NO_SUCH_REALM => (Status::Refused, "; name another with --realm"),
            wamp::NO_MATCHING_AUTH_METHOD => (Status::Refused, "; see the login options in --help"),
            _ => (Status::Refused, ""),
        };
        status.because(self.failure(status).text + advice)
    }
}

const ROLES: [(&str, &[&str]); 4] = [
    ("publisher", &[]),
    ("subscriber", &["pattern_based_subscription", "subscription_revocation"]),
    ("caller", &["call_canceling", "call_timeout", "progressive_call_results"]),
    (
        "callee",
        &[
            "call_canceling",
            "call_reroute",
            "pattern_based_registration",
            "progressive_call_results",
            "registration_revocation",
            "shared_registration",
        ],
    ),
];

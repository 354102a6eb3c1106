//! `signalbox sub`

use super::failure::{Result, Status};
use super::mqtt::{Mqtt, check};
use super::printer::{Form, Printer};
use super::route::Route;
use super::session::Session;
use super::values::{Arguments, escaped};
use super::wamp::{Received, Wamp};
use crate::grammar::messaging::Sub;
use crate::grammar::messaging::pattern;
use crate::print_message;
use base::ids::Match;
use base::uri::{OPEN_END, is_reserved, split_end};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use codec::mqtt::{Ack, Kind, Options, Packet, Properties, Qos, RetainHandling, Subscribe, matches};
use codec::topics::{Format, Space};
use codec::wamp::OwnedValue;
use codec::wamp::message::code;
use std::cell::Cell;

/// Counts across sessions.
pub struct Subscriber<'a> {
    args: &'a Sub,
    count: Cell<u64>,
}

/// A WAMP subscription.
struct Wanted<'a> {
    policy: Match,
    uri: String,
    /// The MQTT filter that it stands for.
    filter: Option<&'a str>,
    /// `a/#` matches `a` too, which a grant need not cover.
    is_optional: bool,
    request: u64,
    subscription: u64,
}

enum Body {
    Wamp(Arguments),
    Mqtt(Vec<u8>),
}

impl<'a> Subscriber<'a> {
    pub const fn new(args: &'a Sub) -> Self {
        Self { args, count: Cell::new(0) }
    }

    pub async fn run(&self, session: &mut Session, route: &Route, printer: &Printer) -> Result {
        match session {
            Session::Wamp(session) => self.by_wamp(session, &route.space, printer).await,
            Session::Mqtt(session) => self.by_mqtt(session, printer).await,
        }
    }

    /// The outcome when `--timeout` is over.
    pub fn expired(&self) -> Result {
        match self.args.count {
            None if self.count.get() > 0 => Ok(()),
            _ => {
                Err(Status::Timeout
                    .because(format_args!("time is up; messages received: {}", self.count.get())))
            }
        }
    }

    async fn by_mqtt(&self, session: &mut Mqtt, printer: &Printer) -> Result {
        let retain_handling =
            if self.args.no_retained { RetainHandling::Never } else { RetainHandling::Always };
        let qos = Qos::new(self.args.qos).unwrap_or_default();
        let ack = |kind, id| Packet::Ack(Ack::new(kind, id), Properties::default());
        let options = Options { qos, retain_handling, ..Options::default() };
        let filters = self.args.topics.iter().map(|filter| (filter.clone(), options)).collect();
        session.send(&Packet::Subscribe(Subscribe { id: 1, filters, ..Subscribe::default() }))?;
        while self.wants_more() {
            match session.receive().await? {
                Packet::Suback(suback) => {
                    suback.reasons.iter().try_for_each(|reason| check(*reason, &suback.properties))?;
                    self.announce();
                }
                Packet::Publish(it) => {
                    self.show(printer, &it.topic, Body::Mqtt(it.payload), it.retain).await?;
                    match it.qos {
                        Qos::Zero => {}
                        Qos::One => session.send(&ack(Kind::Puback, it.id))?,
                        Qos::Two => session.send(&ack(Kind::Pubrec, it.id))?,
                    }
                }
                Packet::Ack(it, _) if it.kind == Kind::Pubrel => session.send(&ack(Kind::Pubcomp, it.id))?,
                _ => {}
            }
        }
        Ok(())
    }

    async fn by_wamp(&self, session: &mut Wamp, space: &Space, printer: &Printer) -> Result {
        let (args, mut all) = (self.args, Vec::new());
        for topic in &args.topics {
            match args.policy {
                None if args.spelling.is_mqtt(topic) => all.extend(Wanted::of_filter(topic, space)?),
                policy => all.push(Wanted::new(pattern(topic, policy), None)),
            }
        }
        let gets_retained = !args.no_retained && session.has("broker", "event_retention");
        for wanted in &mut all {
            let mut options = vec![("match", wanted.policy.name().into())];
            options.extend(gets_retained.then(|| ("get_retained", true.into())));
            wanted.request = session.request(code::SUBSCRIBE, options, &wanted.uri, Arguments::default())?;
        }
        let mut unanswered = all.len();
        while self.wants_more() {
            let message = session.receive().await?;
            if message.code == code::EVENT {
                self.show_event(printer, &all, space, message).await?;
            } else if let Some(wanted) = all.iter_mut().find(|it| it.request == message.id) {
                if message.code == code::ERROR && !wanted.is_optional {
                    return Err(message.failure(Status::Refused));
                }
                (wanted.subscription, wanted.request) = (message.second_id, u64::MAX);
                unanswered -= 1;
                if unanswered == 0 {
                    self.announce();
                }
            }
        }
        Ok(())
    }

    async fn show_event(
        &self,
        printer: &Printer,
        all: &[Wanted<'_>],
        space: &Space,
        event: Received,
    ) -> Result {
        let is_retained = event.flag("retained");
        // Several filters may stand behind one subscription.
        for wanted in all.iter().filter(|it| it.subscription == event.id) {
            let (uri, mut topic) = (event.text("topic").unwrap_or(&wanted.uri).to_owned(), String::new());
            // The router's meta events would drown the rest.
            if wanted.uri.is_empty() && is_reserved(&uri) {
                continue;
            }
            let Some(filter) = wanted.filter else {
                return self.show(printer, &uri, Body::Wamp(event.arguments), is_retained).await;
            };
            if let Some(topic) = space.topic(&uri, &mut topic).filter(|topic| matches(filter, topic)) {
                let payload = event.arguments.payload(space.format(&uri));
                return self.show(printer, topic, Body::Mqtt(payload), is_retained).await;
            }
        }
        Ok(())
    }

    async fn show(&self, printer: &Printer, topic: &str, body: Body, is_retained: bool) -> Result {
        self.count.update(|count| count + 1);
        match printer.form {
            Form::Text => {
                let text = match body {
                    Body::Wamp(arguments) => arguments.text(false),
                    Body::Mqtt(payload) => escaped(&payload, false),
                };
                let space = if text.is_empty() { "" } else { " " };
                printer.line(format!("{}{space}{text}", escaped(topic.as_bytes(), false))).await
            }
            Form::Json => {
                let mut fields: Vec<(_, OwnedValue)> = vec![("topic", topic.into())];
                match body {
                    Body::Wamp(arguments) => fields.extend(arguments.fields()),
                    Body::Mqtt(payload) => fields.push(match str::from_utf8(&payload) {
                        Ok(text) if !text.starts_with('\0') => ("payload", text.into()),
                        _ => ("payload_base64", BASE64_STANDARD.encode(&payload).into()),
                    }),
                }
                fields.push(("retained", is_retained.into()));
                printer.object(fields).await
            }
            Form::Raw => {
                let mut bytes = match body {
                    Body::Wamp(arguments) => arguments.payload(Format::Bytes),
                    Body::Mqtt(payload) => payload,
                };
                bytes.extend((self.args.count != Some(1)).then_some(b'\n'));
                printer.print(bytes).await
            }
        }
    }

    fn wants_more(&self) -> bool {
        self.args.count.is_none_or(|count| self.count.get() < count)
    }

    /// Scripts may wait for this line.
    fn announce(&self) {
        print_message(&format!("subscribed to {}", escaped(self.args.topics.join(" ").as_bytes(), false)));
    }
}

impl<'a> Wanted<'a> {
    fn new((policy, uri): (Match, String), filter: Option<&'a str>) -> Self {
        Self { policy, uri, filter, is_optional: false, request: 0, subscription: 0 }
    }

    /// WAMP has no `#`. The prefix before the first wildcard stands in for it, and events are filtered here.
    fn of_filter(filter: &'a str, space: &Space) -> Result<Vec<Self>> {
        if filter.starts_with("$share/") || filter.starts_with("$oshare/") {
            return Err(Status::Usage.because("a shared subscription needs MQTT; use an mqtt:// URL"));
        }
        let mut uri = String::new();
        let (policy, uri) = space.pattern(filter, &mut uri).map_err(|error| Status::Usage.because(error))?;
        let (body, end) = split_end(uri);
        if end != Some(OPEN_END) {
            return Ok(vec![Self::new((policy, body.to_owned()), Some(filter))]);
        }
        let prefix: String =
            body.split('.').take_while(|it| !it.is_empty()).flat_map(|it| [it, "."]).collect();
        let parent = Self { is_optional: true, ..Self::new((Match::Exact, body.to_owned()), Some(filter)) };
        let has_parent = filter != "#" && !filter.contains('+');
        Ok(has_parent
            .then_some(parent)
            .into_iter()
            .chain([Self::new((Match::Prefix, prefix), Some(filter))])
            .collect())
    }
}

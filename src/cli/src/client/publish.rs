//! `signalbox pub`: succeeds when the node has acknowledged every message.

use super::failure::{Result, Status, expiry};
use super::input::{Input, Piece};
use super::mqtt::check;
use super::printer::{Form, Printer};
use super::route::Route;
use super::session::Session;
use super::values::Arguments;
use crate::grammar::messaging::Pub;
use codec::mqtt::{Ack, Kind, Message, Packet, Properties, Qos, check_topic};
use codec::wamp::OwnedValue;
use codec::wamp::message::code;
use std::io::{self, IsTerminal};
use tokio::time::Instant;

pub async fn run(args: &Pub, session: &mut Session, route: &Route, printer: &Printer) -> Result {
    let (is_mqtt, window) = match session {
        Session::Wamp(_) => (args.spelling.is_mqtt(&args.topic), UNACKNOWLEDGED_MAX),
        Session::Mqtt(session) => (true, session.receive_max.min(UNACKNOWLEDGED_MAX)),
    };
    if is_mqtt {
        check_topic(args.topic.as_bytes()).map_err(|error| Status::Usage.because(error))?;
        if !args.content.keywords.is_empty() {
            return Err(Status::Usage.because("an MQTT message has no keyword arguments"));
        }
    }
    let reads_stdin = args.content.reads_stdin() || args.content.is_empty() && !io::stdin().is_terminal();
    let (mut input, mut has_more) = (Input::start(reads_stdin, args.lines), true);
    let (mut open, mut last_id, mut waiting_since) = (0, 0, Instant::now());
    while has_more || open > 0 || !session.link().has_sent_all() {
        let has_room = open < window && !session.link().is_congested();
        let done = tokio::select! {
            piece = input.next(), if has_more && has_room => {
                let Some(piece) = piece? else {
                    has_more = false;
                    continue;
                };
                if open == 0 {
                    waiting_since = Instant::now();
                }
                last_id = last_id % u16::MAX + 1;
                send(args, session, route, &piece, last_id)?;
                let is_acknowledged = args.qos > 0 || matches!(session, Session::Wamp(_));
                open += u16::from(is_acknowledged);
                (!is_acknowledged).then_some(OwnedValue::Null)
            }
            done = acknowledged(session) => done?.inspect(|_| {
                (open, waiting_since) = (open.saturating_sub(1), Instant::now());
            }),
            () = expiry(waiting_since, args.timeout), if open > 0 => {
                let cause = format!("messages not acknowledged in time: {open}");
                return Err(Status::Timeout.because(cause));
            }
        };
        if let Some(publication) = done.filter(|_| printer.form == Form::Json) {
            // All messages go out even if nobody reads the receipts.
            let _ = printer
                .object([("topic", args.topic.as_str().into()), ("publication_id", publication)])
                .await;
        }
    }
    Ok(())
}

fn send(args: &Pub, session: &mut Session, route: &Route, piece: &Piece, id: u16) -> Result {
    let session = match session {
        Session::Wamp(session) => session,
        Session::Mqtt(session) => {
            let qos = Qos::new(args.qos).unwrap_or_default();
            let message = Message::new(args.topic.as_str(), args.content.payload(piece), qos);
            let id = if qos == Qos::Zero { 0 } else { id };
            return session.send(&Packet::Publish(Message { id, retain: args.retain, ..message }));
        }
    };
    let mut options = vec![("acknowledge", true.into())];
    options.extend(args.retain.then(|| ("retain", true.into())));
    if !args.spelling.is_mqtt(&args.topic) {
        return session.request(code::PUBLISH, options, &args.topic, args.content.arguments(piece)).map(drop);
    }
    // Maps the MQTT message to a WAMP publication, as the node would.
    let (mut uri, mut wrapped, bytes) = (String::new(), Vec::new(), args.content.payload(piece));
    let uri = route.space.uri(&args.topic, &mut uri).map_err(|error| Status::Usage.because(error))?;
    let (serializer, payload) = route.space.format(uri).payload(&bytes, &mut wrapped);
    options.push(("_mqtt", OwnedValue::dict([("qos", args.qos)])));
    options.extend(args.retain.then(|| ("_as_mqtt", true.into())));
    session.request(code::PUBLISH, options, uri, Arguments::of(serializer, payload)).map(drop)
}

/// One step. Returns the id of a publication that is complete; MQTT has none. Cancel safe.
async fn acknowledged(session: &mut Session) -> Result<Option<OwnedValue>> {
    match session {
        Session::Wamp(session) => match session.step().await? {
            Some(error) if error.code == code::ERROR => Err(error.failure(Status::Refused)),
            message => Ok(message.filter(|it| it.code == code::PUBLISHED).map(|it| it.second_id.into())),
        },
        Session::Mqtt(session) => {
            let Some(Packet::Ack(ack, properties)) = session.step().await? else { return Ok(None) };
            check(ack.reason, &properties)?;
            if ack.kind == Kind::Pubrec {
                session.send(&Packet::Ack(Ack::new(Kind::Pubrel, ack.id), Properties::default()))?;
            }
            Ok((ack.kind != Kind::Pubrec).then_some(OwnedValue::Null))
        }
    }
}

const UNACKNOWLEDGED_MAX: u16 = 256;

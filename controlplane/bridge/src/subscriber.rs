//! The session of a webhook: subscribes, and finds out whether this node is the one that sends.
//!
//! The bridges of all nodes try to register one procedure, which the cluster grants to one callee. The others
//! keep the latest events, so the one that takes over can send those published during the change.

use crate::failed::Delivery;
use crate::headers;
use crate::session::{Received, Session};
use crate::webhook::{Queue, Role, Webhook};
use base::time::iso_8601;
use base::uri::wamp;
use codec::wamp::message::code;
use codec::wamp::{OwnedValue, Serializer};
use local::clock::wall_us;
use model::config::{self, Outbound};
use std::convert::Infallible;
use std::io;
use std::time::Duration;

pub async fn serve(mut session: Session, webhook: &Webhook) -> io::Result<Infallible> {
    let config = webhook.receiver().config.clone();
    // Digits are valid under the strict rule for URIs too.
    let lease =
        format!("{}webhook.{:.16}", Outbound::PROCEDURES, blake3::hash(config.name.as_bytes()).to_hex());
    session.request(code::SUBSCRIBE, ("match", &config.policy), &config.topic);
    let (mut recent, mut may_ask) = (Queue::default(), false);
    let mut tick = tokio::time::interval(LEASE_POLL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let mut message = tokio::select! {
            message = session.receive() => message?,
            _ = tick.tick(), if may_ask => {
                session.request(code::REGISTER, ("invoke", "single"), &lease);
                may_ask = false;
                continue;
            }
        };
        match message.number(0) {
            code::EVENT => match delivery(&config, webhook.next_id(), message) {
                None => webhook.count_dropped(1, "a payload has no JSON form"),
                Some(delivery) if webhook.role.get() == Role::Sending => webhook.accept(delivery),
                Some(delivery) => {
                    recent.trim(|_, bytes| bytes >= config.queue_max);
                    recent.push(delivery);
                }
            },
            code::SUBSCRIBED => may_ask = true,
            code::REGISTERED => {
                webhook.role.set(Role::Sending);
                std::iter::from_fn(|| recent.pop()).for_each(|delivery| webhook.accept(delivery));
            }
            kind @ (code::ERROR | code::UNREGISTERED) => {
                let reason = message.text(4);
                if kind == code::ERROR && reason != wamp::PROCEDURE_ALREADY_EXISTS {
                    return Err(io::Error::other(reason));
                }
                webhook.role.set(Role::Standby);
                may_ask = true;
                let sent_elsewhere = wall_us().saturating_sub(OVERLAP_US);
                recent.trim(|oldest, _| oldest.id < sent_elsewhere);
            }
            code::UNSUBSCRIBED => return Err(io::Error::other("the subscription was revoked")),
            _ => {}
        }
    }
}

fn delivery(config: &config::Webhook, id: u64, mut event: Received) -> Option<Delivery> {
    let (publication, details, (args, kwargs)) = (event.number(2), event.take(3)?, event.payload()?);
    let topic = details.get("topic").and_then(OwnedValue::as_str).unwrap_or(&config.topic);
    let data = OwnedValue::dict([
        ("realm", config.realm.as_str().into()),
        ("publication", publication.into()),
        ("args", args),
        ("kwargs", kwargs),
    ]);
    let body = [("type", topic.into()), ("timestamp", iso_8601(id / 1_000).into()), ("data", data)];
    Some(Delivery {
        id,
        message_id: format!("msg_{}_{publication}", config.name),
        topic: topic.to_owned(),
        body: String::from_utf8(OwnedValue::dict(body).to_bytes(Serializer::Json)).ok()?,
        context: headers::of_context(&details),
        status: None,
        error: String::new(),
        attempts: Vec::new(),
    })
}

const LEASE_POLL: Duration = Duration::from_millis(250);
/// The time that a node may need to hear that the sender's session has ended.
const OVERLAP_US: u64 = 500_000;

//! The subscription of the test client, as server-sent events: `subscribed`, each `message`, and `end`.
//!
//! The control plane has one thread, so a stream ends if its topics are too busy.

use crate::access::{self, Gate};
use crate::console::events::{STREAM_LIFE, TOKEN_PERIOD, event, respond};
use crate::messages::client::{REQUEST, TestClient, confirmation};
use crate::messages::content::{Selection, fill, json_of, named};
use crate::request::Client;
use axum::http::HeaderMap;
use axum::response::Response;
use base::leaky_bucket::LeakyBucket;
use bytes::Bytes;
use codec::topics::{Space, only_binary};
use codec::wamp::message::code;
use codec::wamp::{OwnedValue, Payload, Serializer};
use local::session::{Received, Session};
use model::security::order::{Asker, Reply};
use procedures::table::TestSubscribe;
use procedures::types::Message;
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::time::sleep;

pub async fn subscribe(
    test_client: &TestClient,
    gate: Gate,
    (asker, client, headers): (Asker, Client, HeaderMap),
    it: TestSubscribe,
) -> Result<Response, Reply> {
    let name = it.topics.topic.as_ref().or(it.topics.uri.as_ref()).map_or("", String::as_str);
    let (space, place) = test_client.admit(&asker, "client.subscribe", &it.realm, name).await?;
    let topics = Selection::required(&space, it.topics)?;
    let options: [(_, OwnedValue); 2] =
        [("match", topics.policy.name().into()), ("get_retained", (it.retained == Some(true)).into())];
    let request =
        [code::SUBSCRIBE.into(), REQUEST.into(), OwnedValue::dict(options), topics.uri.as_str().into()];
    let request = OwnedValue::List(request.into()).to_bytes(SERIALIZER);
    let mut session = test_client.send(&it.realm, SERIALIZER, &request).await?;
    confirmation(&mut session).await?;
    let (viewer, queued) = mpsc::channel(EVENTS_MAX);
    let _ = viewer.try_send(event("subscribed", &json!({})));
    tokio::spawn(async move {
        let (message, reconnect) = tokio::select! {
            message = forward(session, &space, &topics, &viewer) => (message, false),
            () = await_void_token(&gate, client, &headers, &viewer) => (VOID_TOKEN.into(), false),
            () = sleep(STREAM_LIFE) => ("the time of this stream is over".into(), true),
            () = viewer.closed() => return,
        };
        let _ = viewer.send(event("end", &json!({ "message": message, "reconnect": reconnect }))).await;
    });
    Ok(respond(queued, place))
}

/// Returns why it has ended. While the viewer lags, events wait in the data plane as for any slow receiver.
async fn forward(
    mut session: Session,
    space: &Space,
    topics: &Selection,
    viewer: &mpsc::Sender<Bytes>,
) -> String {
    let mut load = LeakyBucket { empty_at: Instant::now() };
    loop {
        let received = match session.receive().await {
            Ok(received) if received.number(0) == code::EVENT => received,
            Ok(_) => return "the subscription was revoked".to_owned(),
            Err(cause) => return format!("the session has ended: {cause}"),
        };
        if load.empty_at > Instant::now() + BURST_TIME {
            return TOO_BUSY.to_owned();
        }
        let message = show(received, space, topics);
        load = load.charge(Instant::now(), MESSAGE_TIME + BYTE_TIME * message.bytes as u32);
        let _ = viewer.send(event("message", &message)).await;
    }
}

fn show(mut received: Received, space: &Space, topics: &Selection) -> Message {
    let mut details = received.take(3).map(|details| json_of(&details)).unwrap_or_default();
    let [topic, retained] = ["topic", "retained"].map(|key| details.as_object_mut()?.remove(key));
    let uri = topic.as_ref().and_then(|topic| topic.as_str()).unwrap_or(&topics.uri);
    let mut message = named(space, uri, topics.is_mqtt, 0);
    if let Some((args, kwargs)) = received.payload() {
        let has_kwargs = kwargs.as_dict().is_some_and(|entries| !entries.is_empty());
        let (args, kwargs) = (args.to_bytes(SERIALIZER), has_kwargs.then(|| kwargs.to_bytes(SERIALIZER)));
        let payload = Payload { args: Some(&args), kwargs: kwargs.as_deref() };
        message.bytes = only_binary(SERIALIZER, payload).map_or(payload.bytes_len(), <[u8]>::len);
        if message.bytes <= SHOWN_BYTES_MAX {
            fill(&mut message, space, (SERIALIZER, payload), Some(SHOWN_BYTES_MAX));
        }
    }
    let details = Some(details).filter(|details| *details != json!({}));
    Message { retained: retained.and_then(|flag| flag.as_bool()), details, ..message }
}

/// Sends a keep-alive comment after each check.
async fn await_void_token(gate: &Gate, client: Client, headers: &HeaderMap, viewer: &mpsc::Sender<Bytes>) {
    loop {
        sleep(TOKEN_PERIOD).await;
        if !matches!(access::asker(gate, client, headers).await, Ok(Some(asker)) if !asker.is_viewer) {
            return;
        }
        let _ = viewer.try_send(Bytes::from_static(codec::http::answer::COMMENT));
    }
}

const VOID_TOKEN: &str = "the token is no longer valid";
const TOO_BUSY: &str = "too many messages for the test client; choose fewer topics, or use `signalbox sub`";
const SERIALIZER: Serializer = Serializer::MsgPack;
/// Events that may wait for the viewer.
const EVENTS_MAX: usize = 16;
const SHOWN_BYTES_MAX: usize = 64 << 10;
/// 500 messages or 4 MB a second, and four times as much at once.
const MESSAGE_TIME: Duration = Duration::from_millis(2);
const BYTE_TIME: Duration = Duration::from_nanos(250);
const BURST_TIME: Duration = Duration::from_secs(4);

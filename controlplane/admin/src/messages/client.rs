//! The test client: publishes and calls for an administrator.
//!
//! Each request has a WAMP session of its own on the socket of the bridge. So it reaches the whole cluster
//! like any client, grants do not apply to it, and nothing is left when it ends.

use crate::audit::Entry;
use crate::messages::content::{Selection, json_of, space_of};
use crate::orders::Orders;
use crate::reply::invalid;
use base::ids::Match;
use base::uri::wamp;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use codec::topics::Space;
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use codec::wamp::{OwnedValue, Payload, Serializer};
use local::session::{Received, Session};
use model::coordination::BUSY;
use model::security::json;
use model::security::order::{ADMIN_REALM, Asker, Reply};
use procedures::table::Topics;
use procedures::types::{TestCall, TestPublication, TestPublished, TestResult};
use serde_json::{Value, json};
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

pub struct TestClient {
    orders: Orders,
    operator_places: Arc<Semaphore>,
    /// Counted apart, so that tenants cannot lock operators out.
    realm_places: Arc<Semaphore>,
}

impl TestClient {
    pub fn new(orders: Orders) -> Self {
        let [operator_places, realm_places] = [(); 2].map(|()| Arc::new(Semaphore::new(SESSIONS_MAX)));
        Self { orders, operator_places, realm_places }
    }

    pub async fn publish(&self, asker: &Asker, body: &[u8]) -> Result<TestPublished, Reply> {
        let it: TestPublication = json::parse(body).map_err(|error| invalid(format!("the body: {error}")))?;
        let name = it.topic.as_ref().or(it.uri.as_ref()).map_or("", String::as_str);
        let (space, _place) = self.admit(asker, "client.publish", &it.realm, name).await?;
        let to = Selection::required(&space, Topics { topic: it.topic, uri: it.uri, r#match: None })?;
        if to.policy != Match::Exact {
            return Err(invalid("+ and # belong in filters only"));
        }
        let bytes = match (it.payload, it.payload_base64, it.args.is_some() || it.kwargs.is_some()) {
            (None, None, _) => None,
            (Some(text), None, false) => Some(text.into_bytes()),
            (None, Some(text), false) => {
                Some(STANDARD.decode(text).map_err(|_| invalid("payload_base64 is no Base64"))?)
            }
            _ => return Err(invalid("give only one of payload, payload_base64 and arguments")),
        };
        let (mut room, [args, kwargs]) = (Vec::new(), arguments(it.args, it.kwargs)?);
        let (serializer, payload) = match &bytes {
            Some(bytes) => space.format(&to.uri).payload(bytes, &mut room),
            None => (Serializer::Json, Payload { args: args.as_deref(), kwargs: kwargs.as_deref() }),
        };
        let qos = OwnedValue::dict([("qos", it.qos.unwrap_or(1))]);
        let options = [
            ("acknowledge", Field::Bool(true)),
            ("retain", Field::Bool(it.retain == Some(true))),
            ("_as_mqtt", Field::Bool(to.is_mqtt || bytes.is_some())),
            ("_mqtt", Field::Value(&qos)),
        ];
        let mut request = Vec::new();
        encode::publish(serializer, &mut request, REQUEST, &options, &to.uri, payload);
        let mut session = self.send(&it.realm, serializer, &request).await?;
        Ok(TestPublished { publication_id: confirmation(&mut session).await?.number(2) })
    }

    pub async fn call(&self, asker: &Asker, body: &[u8]) -> Result<TestResult, Reply> {
        let it: TestCall = json::parse(body).map_err(|error| invalid(format!("the body: {error}")))?;
        let (_, _place) = self.admit(asker, "client.call", &it.realm, &it.procedure).await?;
        let time = it.timeout_ms.map_or(ANSWER_TIME, Duration::from_millis).min(CALL_TIME_MAX);
        let (mut request, [args, kwargs]) = (Vec::new(), arguments(it.args, it.kwargs)?);
        let payload = Payload { args: args.as_deref(), kwargs: kwargs.as_deref() };
        encode::call(Serializer::Json, &mut request, REQUEST, &[], &it.procedure, payload);
        let (mut session, started) =
            (self.send(&it.realm, Serializer::Json, &request).await?, Instant::now());
        let answer = timeout(time, session.receive()).await;
        let took_us = started.elapsed().as_micros() as u64;
        let Ok(answer) = answer else {
            let (args, error) = (json!(["there was no answer in time"]), Some(wamp::TIMEOUT.to_owned()));
            return Ok(TestResult { args, kwargs: json!({}), error, took_us });
        };
        let mut answer = answer.map_err(ended)?;
        let (error, args_at) =
            if answer.number(0) == code::ERROR { (Some(answer.text(4)), 5) } else { (None, 3) };
        let args = answer.take(args_at).map_or(json!([]), |args| json_of(&args));
        let kwargs = answer.take(args_at + 1).map_or(json!({}), |kwargs| json_of(&kwargs));
        Ok(TestResult { args, kwargs, error, took_us })
    }

    /// Checks the asker, and writes the audit log before anything is sent: the asker may hang up later.
    pub(super) async fn admit(
        &self,
        asker: &Asker,
        action: &str,
        realm: &str,
        name: &str,
    ) -> Result<(Space, OwnedSemaphorePermit), Reply> {
        let admitted = self.check(asker, realm).await;
        let about = [realm, name].map(|text| text.chars().take(AUDITED_CHARS_MAX).collect::<String>().into());
        let outcome = admitted.as_ref().map_or_else(crate::audit::outcome, |_| Ok(()));
        self.orders.audit.write(Entry::new(asker, action, about.into()), outcome).await;
        admitted
    }

    async fn check(&self, asker: &Asker, realm: &str) -> Result<(Space, OwnedSemaphorePermit), Reply> {
        let forbid = |text: &str| Err(Reply::failed(wamp::NOT_AUTHORIZED, text));
        let places = match () {
            () if asker.is_viewer => return forbid("the test client is for administrators"),
            () if realm == ADMIN_REALM => return forbid("the test client does not serve this realm"),
            () if asker.is_operator => &self.operator_places,
            () if realm == asker.realm => &self.realm_places,
            () => return forbid("you may administer your own realm only"),
        };
        let full = |_| Reply::failed(BUSY, format!("{SESSIONS_MAX} test clients use this node already"));
        let place = Arc::clone(places).try_acquire_owned().map_err(full)?;
        Ok((space_of(&self.orders.handle, realm).await?, place))
    }

    /// Opens a session, and queues its only request.
    pub(super) async fn send(
        &self,
        realm: &str,
        serializer: Serializer,
        request: &[u8],
    ) -> Result<Session, Reply> {
        let unavailable = |cause: &dyn Display| {
            Reply::failed(wamp::UNAVAILABLE, format!("this node's data plane gives no session: {cause}"))
        };
        let session = timeout(ANSWER_TIME, Session::join(&self.orders.data_dir, realm, serializer)).await;
        let mut session = session.map_err(|it| unavailable(&it))?.map_err(|it| unavailable(&it))?;
        match session.send_encoded(request) {
            true => Ok(session),
            false => {
                Err(Reply::failed(wamp::PAYLOAD_SIZE_EXCEEDED, "it is longer than listener.message_max"))
            }
        }
    }
}

/// Waits for PUBLISHED or SUBSCRIBED.
pub(super) async fn confirmation(session: &mut Session) -> Result<Received, Reply> {
    let late = |_| Reply::failed(wamp::UNAVAILABLE, "the router has not answered in time");
    let mut answer = timeout(ANSWER_TIME, session.receive()).await.map_err(late)?.map_err(ended)?;
    if answer.number(0) != code::ERROR {
        return Ok(answer);
    }
    let args = answer.take(5).map(|args| json_of(&args)).unwrap_or_default();
    Err(Reply::failed(&answer.text(4), args[0].as_str().unwrap_or("the router has refused it")))
}

fn ended(cause: std::io::Error) -> Reply {
    Reply::failed(wamp::UNAVAILABLE, format!("the session has ended: {cause}"))
}

/// As in a WAMP message, keyword arguments follow positional ones.
fn arguments(args: Option<Vec<Value>>, kwargs: Option<Value>) -> Result<[Option<Vec<u8>>; 2], Reply> {
    if kwargs.as_ref().is_some_and(|kwargs| !kwargs.is_object()) {
        return Err(invalid("kwargs must be an object"));
    }
    let kwargs = kwargs.filter(|kwargs| *kwargs != json!({}));
    Ok([Some(args.unwrap_or_default().into()), kwargs]
        .map(|part: Option<Value>| Some(part?.to_string().into())))
}

/// The id of a session's request.
pub(super) const REQUEST: u64 = 1;
/// Sessions of operators at a time, and as many of realms' administrators.
const SESSIONS_MAX: usize = 32;
const ANSWER_TIME: Duration = Duration::from_secs(10);
const CALL_TIME_MAX: Duration = Duration::from_secs(60);
const AUDITED_CHARS_MAX: usize = 256;

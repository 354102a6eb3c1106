//! Lists, shows and removes retained messages. This node's shards have them all, and check a slice of their
//! topics for each question.

use crate::messages::content::{
    LISTED_BYTES_MAX, ROWS_DEFAULT, Selection, fill, named, payload_of, space_of,
};
use crate::reply::invalid;
use crate::sessions::ask_router;
use base::ids::Match;
use base::uri::wamp;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use codec::topics::Space;
use codec::wamp::Serializer;
use drivers::io::driver::Handle;
use local::clock::wall_us;
use model::security::order::Reply;
use procedures::table::{RetainedDelete, RetainedList, Topics};
use procedures::types::{Message, RetainedRemoved, Rows};
use procedures::{Call, RESULT_BYTES_MAX};
use security::refusal::Refusal;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// A retained event, as `router::meta::retained` writes it.
#[derive(Deserialize)]
struct Row {
    publication: u64,
    serializer: usize,
    args_bytes: usize,
    kwargs_bytes: usize,
    bytes: usize,
    qos: u8,
    mqtt: bool,
    restricted: bool,
    left_ms: Option<u64>,
    details: Option<Value>,
    /// Binary data in WAMP's JSON.
    data: Option<String>,
}

/// The answer of all shards, as far as it is complete.
struct Slice {
    rows: Vec<(String, Row)>,
    /// The last topic of the slice, if others follow.
    next: Option<String>,
    count: u64,
}

pub async fn list(handle: &Handle, call: &Call, it: RetainedList) -> Result<Rows<Message>, Reply> {
    let space = space_of(handle, &call.realm).await?;
    let selection = Selection::read(&space, it.topics)?;
    let as_mqtt = selection.as_ref().map(|selection| selection.is_mqtt);
    let selection =
        selection.unwrap_or(Selection { policy: Match::Prefix, uri: String::new(), is_mqtt: false });
    let bytes_max = (!call.asker.is_viewer).then_some(LISTED_BYTES_MAX);
    let (limit, started) = (it.limit.unwrap_or(ROWS_DEFAULT), Instant::now());
    let (mut rows, mut next, mut bytes) = (Vec::new(), it.after, 0);
    loop {
        // Stored arguments are longer than the payload that they stand for.
        let (left, longest) = (limit - rows.len(), 2 * LISTED_BYTES_MAX);
        let terms = json!({ "search": it.search, "after": next, "limit": left, "bytes": longest });
        let slice = ask(handle, &call.realm, "list", &selection, terms).await?;
        for (uri, row) in slice.rows {
            let data = row.data();
            bytes += uri.len() + data.as_ref().map_or(0, Vec::len);
            rows.push(row.into_message(&space, (&uri, as_mqtt), data, bytes_max));
        }
        next = slice.next;
        if next.is_none()
            || rows.len() >= limit
            || bytes > RESULT_BYTES_MAX
            || started.elapsed() > SEARCH_TIME
        {
            return Ok(Rows { rows, next, partial: false, checked: None });
        }
    }
}

pub async fn get(handle: &Handle, call: &Call, topics: Topics) -> Result<Message, Reply> {
    if call.asker.is_viewer {
        return Err(Reply::failed(wamp::NOT_AUTHORIZED, "payloads are for administrators"));
    }
    let space = space_of(handle, &call.realm).await?;
    let selection = Selection::required(&space, topics)?;
    if selection.policy != Match::Exact {
        return Err(invalid("name one topic, and no filter or pattern"));
    }
    let (mut data, mut publication) = (Vec::new(), None);
    loop {
        let mut slice = ask(handle, &call.realm, "get", &selection, json!({ "bytes": data.len() })).await?;
        let (uri, row) =
            slice.rows.pop().ok_or_else(|| Refusal::not_found("this topic retains no message"))?;
        if *publication.get_or_insert(row.publication) != row.publication {
            return Err(Reply::failed(
                wamp::UNAVAILABLE,
                "the message was replaced while it was read; try again",
            ));
        }
        let piece = row.data().unwrap_or_default();
        data.extend_from_slice(&piece);
        if piece.is_empty() || data.len() >= row.args_bytes + row.kwargs_bytes {
            let as_mqtt = selection.is_mqtt.then_some(true);
            return Ok(row.into_message(&space, (&uri, as_mqtt), Some(data), Some(usize::MAX)));
        }
    }
}

/// Each slice is stored before the next is removed, so the store is never flooded.
pub async fn delete(handle: &Handle, realm: &str, it: RetainedDelete) -> Result<RetainedRemoved, Reply> {
    let selection = Selection::required(&space_of(handle, realm).await?, it.topics)?;
    let (mut removed, mut next, started) = (0, it.after, Instant::now());
    loop {
        let (terms, deadline) = (json!({ "after": next }), Instant::now() + STORE_TIME);
        let slice = ask(handle, realm, "remove", &selection, terms.clone()).await?;
        while slice.count > 0 && ask(handle, realm, "unstored", &selection, terms.clone()).await?.count > 0 {
            if Instant::now() > deadline {
                let text = "this node has removed the messages, but could not store that yet; see its log";
                return Err(Reply::failed(wamp::UNAVAILABLE, text));
            }
            sleep(STORE_POLL).await;
        }
        (removed, next) = (removed + slice.count, slice.next);
        if next.is_none() || started.elapsed() > SEARCH_TIME {
            return Ok(RetainedRemoved { removed, next });
        }
    }
}

async fn ask(
    handle: &Handle,
    realm: &str,
    action: &str,
    of: &Selection,
    mut terms: Value,
) -> Result<Slice, Reply> {
    terms["match"] = of.policy.name().into();
    terms["uri"] = of.uri.as_str().into();
    let unavailable = |text: &str| Err(Reply::failed(wamp::UNAVAILABLE, text));
    let mut answer = match ask_router(handle, realm, format!("retained.{action}"), json!([]), terms).await {
        Err(Reply::Failed { uri, .. }) if uri == wamp::NO_SUCH_PROCEDURE => {
            return unavailable("the data plane is too old for this; restart it");
        }
        Ok(answer) if answer["partial"] == true => return unavailable("a shard has not answered in time"),
        answer => answer?,
    };
    let count = answer["value"]["checked"].as_u64().unwrap_or(0);
    let (mut slice, mut has_more) = (Slice { rows: Vec::new(), next: None, count }, answer["more"] == true);
    for (uri, row) in answer["value"]["rows"].as_object_mut().map(std::mem::take).unwrap_or_default() {
        let is_last = row["stop"] == true;
        slice.rows.extend(serde_json::from_value(row).ok().map(|row| (uri.clone(), row)));
        slice.next = Some(uri);
        if is_last {
            has_more = true;
            break;
        }
    }
    Ok(Slice { next: slice.next.filter(|_| has_more), ..slice })
}

impl Row {
    fn data(&self) -> Option<Vec<u8>> {
        STANDARD.decode(self.data.as_ref()?.strip_prefix('\0')?).ok()
    }

    /// Without `as_mqtt`, the topic is written as its publisher wrote it.
    fn into_message(
        self,
        space: &Space,
        (uri, as_mqtt): (&str, Option<bool>),
        data: Option<Vec<u8>>,
        bytes_max: Option<usize>,
    ) -> Message {
        let mut message = named(space, uri, as_mqtt.unwrap_or(self.mqtt), self.bytes);
        if let Some((args, kwargs)) = data.as_ref().and_then(|data| data.split_at_checked(self.args_bytes))
            && let Some(from) = Serializer::ALL.get(self.serializer)
        {
            fill(&mut message, space, (*from, payload_of(args, kwargs)), bytes_max);
        }
        Message {
            qos: Some(self.qos),
            restricted: self.restricted.then_some(true),
            expires_ms: self.left_ms.map(|left_ms| wall_us() / 1_000 + left_ms),
            details: self.details,
            ..message
        }
    }
}

/// After this time a request ends with what it has. The caller continues with `after`.
const SEARCH_TIME: Duration = Duration::from_secs(2);
const STORE_TIME: Duration = Duration::from_secs(20);
const STORE_POLL: Duration = Duration::from_millis(10);

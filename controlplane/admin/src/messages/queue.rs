//! Shows the messages that wait for a stored MQTT session.

use crate::messages::content::{LISTED_BYTES_MAX, ROWS_DEFAULT, fill, named, payload_of, space_of};
use crate::mqtt::{find, silent};
use codec::topics::Space;
use drivers::io::driver::Handle;
use drivers::io::inbox::InboxHandle;
use model::security::order::Reply;
use mqtt_store::Queued;
use procedures::Call;
use procedures::table::MqttQueueList;
use procedures::types::{Items, Message};

pub async fn list(
    handle: &Handle,
    inbox: &InboxHandle,
    call: &Call,
    it: MqttQueueList,
) -> Result<Items<Message, u64>, Reply> {
    let (session, after) = (find(handle, inbox, &call.realm, it.session).await?, it.after.unwrap_or(0));
    let page = inbox.peek(session.realm, session.client, after as usize, it.limit.unwrap_or(ROWS_DEFAULT));
    let page = page.await.ok_or_else(silent)?;
    // Sessions outlive a realm that was taken out of the configuration.
    let space = space_of(handle, &call.realm).await.unwrap_or_default();
    let bytes_max = (!call.asker.is_viewer).then_some(LISTED_BYTES_MAX);
    let items = page.messages.iter().enumerate().map(|(at, queued)| Message {
        position: Some(after + at as u64 + 1),
        sent: Some(queued.is_sent),
        qos: Some(queued.qos),
        expires_ms: Some(queued.expires_ms),
        ..show(queued, &space, bytes_max).unwrap_or_default()
    });
    let items: Vec<_> = items.collect();
    Ok(Items { next: page.has_more.then(|| after + items.len() as u64), items, revision: None })
}

/// `None`: the body is lost. One that was cut has a size that includes its properties.
fn show(queued: &Queued, space: &Space, bytes_max: Option<usize>) -> Option<Message> {
    let (from, _, mut parts) = queued.body.read()?;
    let uri = str::from_utf8(parts.next()?).ok()?;
    let mut message = named(space, uri, true, (queued.bytes as usize).saturating_sub(uri.len()));
    if let Some((args, kwargs)) = parts.nth(1).zip(parts.next()) {
        fill(&mut message, space, (from, payload_of(args, kwargs)), bytes_max);
    }
    Some(message)
}

//! Lists, shows and deletes the stored MQTT sessions of the whole cluster.
//!
//! The inbox names a session by its client id, followed by NUL and the user if there is one.

use crate::reply::invalid;
use crate::sessions::UserFilter;
use base::ids::RealmId;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use drivers::io::driver::Handle;
use drivers::io::inbox::InboxHandle;
use model::security::order::Reply;
use mqtt_store::Listed;
use procedures::table::{MqttSessionList, StoredSession};
use procedures::types::{MqttSession, MqttState};
use security::refusal::Refusal;

pub async fn get(
    handle: &Handle,
    inbox: &InboxHandle,
    realm: &str,
    it: StoredSession,
) -> Result<MqttSession, Reply> {
    let session = find(handle, inbox, realm, it).await?;
    let (filters, qos) = session.filters.iter().cloned().unzip();
    Ok(MqttSession { filters: Some(filters), filter_qos: Some(qos), ..show(&session) })
}

pub async fn delete(
    handle: &Handle,
    inbox: &InboxHandle,
    realm: &str,
    it: StoredSession,
) -> Result<(), Reply> {
    let Listed { realm, client, .. } = find(handle, inbox, realm, it).await?;
    inbox.delete(realm, client).await.then_some(()).ok_or_else(silent)
}

pub fn silent() -> Reply {
    Refusal::unavailable("a partition of the sessions does not answer; see `signalbox partition list`").into()
}

pub async fn list(
    handle: &Handle,
    inbox: &InboxHandle,
    realm: &str,
    it: MqttSessionList,
) -> Result<Vec<MqttSession>, Reply> {
    let user = &UserFilter::new(handle, realm, it.user).await;
    let (page, user, realm) = (it.page, user.as_ref(), realm.to_owned());
    let after = URL_SAFE_NO_PAD.decode(page.after()).ok().and_then(|name| String::from_utf8(name).ok());
    let after = after.ok_or_else(|| invalid("after must be the id of a session"))?;
    let is_wanted = |session: &Listed| is_of(session, user) && page.finds(&session.client);
    let sessions = inbox.list(RealmId::of(&realm), (after + "\0", ""), page.limit(), is_wanted);
    let sessions = sessions.await.ok_or_else(silent)?;
    // Sessions outlive a realm that was taken out of the configuration.
    let is_unknown = handle.view(move |view| view.node.catalog().get(&realm).is_none());
    if sessions.is_empty() && is_unknown.await == Some(true) {
        return Err(Refusal::not_found("there is no such realm").into());
    }
    Ok(sessions.iter().map(show).collect())
}

pub async fn find(
    handle: &Handle,
    inbox: &InboxHandle,
    realm: &str,
    it: StoredSession,
) -> Result<Listed, Reply> {
    let user = &UserFilter::new(handle, realm, it.user).await;
    let (client_id, user) = (it.client_id.as_str(), user.as_ref());
    let (realm, prefix) = (RealmId::of(realm), format!("{client_id}\0"));
    let found = inbox.list(realm, (prefix.clone(), &prefix), 2, |session| is_of(session, user));
    let mut found = found.await.ok_or_else(silent)?;
    let first = inbox.list(realm, (client_id.to_owned(), client_id), 1, |_| true).await.ok_or_else(silent)?;
    let is_anonymous = |it: &Listed| it.client == client_id && !client_id.contains('\0') && is_of(it, user);
    found.extend(first.into_iter().filter(is_anonymous));
    if found.len() > 1 {
        return Err(invalid("several users have a session with this client id; name the user"));
    }
    found.pop().ok_or_else(|| Refusal::not_found("the realm has no such stored session").into())
}

fn is_of(session: &Listed, user: Option<&UserFilter>) -> bool {
    user.is_none_or(|user| user.is(&session.user))
}

fn show(session: &Listed) -> MqttSession {
    let queue = session.queue.as_ref();
    let state = queue.map(|queue| if queue.is_connected { MqttState::Online } else { MqttState::Offline });
    MqttSession {
        id: URL_SAFE_NO_PAD.encode(&session.client),
        client_id: session.client.split('\0').next().unwrap_or_default().to_owned(),
        user: Some(session.user.clone()).filter(|user| !user.is_empty()),
        node: session.owner.to_string(),
        copy: session.copy.map(|node| node.to_string()),
        state: state.unwrap_or(MqttState::Unreachable),
        subscriptions: session.filters.len(),
        queued: queue.map(|queue| queue.messages),
        queued_bytes: queue.map(|queue| queue.bytes),
        unacknowledged: queue.map(|queue| queue.unacknowledged),
        dropped: queue.map(|queue| queue.dropped),
        expires_ms: queue.and_then(|queue| queue.expires_ms),
        filters: None,
        filter_qos: None,
    }
}

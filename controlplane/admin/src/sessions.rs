//! Lists, traces and ends sessions of the whole cluster, by the meta API of the data plane.

use crate::reply::{invalid, value};
use drivers::io::driver::Handle;
use model::security::order::{ADMIN_REALM, Asker, Order, Reply};
use model::security::{Network, folded};
use procedures::table::{SessionFilter, SessionKill, SessionList, TicketRevokeAll};
use procedures::types::{Cursor, Ended, Raw, Session, Sessions};
use procedures::{Call, Procedure};
use security::refusal::Refusal;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use tokio::task::JoinSet;

pub async fn get(handle: &Handle, realm: &str, session: Value) -> Result<Raw<Session>, Reply> {
    Ok(ask(handle, realm, "get", json!([session]), json!({})).await?["value"].take().into())
}

/// Selects sessions by user and network.
struct Filter {
    user: Option<UserFilter>,
    network: Option<Network>,
}

/// A user as an operator names it: a stored one in any case or by an alias, all others exactly.
pub(super) struct UserFilter {
    given: String,
    stored: Option<String>,
}

impl UserFilter {
    pub async fn new(handle: &Handle, realm: &str, user: Option<String>) -> Option<Self> {
        let given = user?;
        let (realm, name) = (realm.to_owned(), folded(&given));
        let stored = handle
            .view(move |view| Some(view.control_plane.security().directory().account(&realm, &name)?.0.name));
        Some(Self { given, stored: stored.await.flatten() })
    }

    pub fn is(&self, authid: &str) -> bool {
        authid == self.given || self.stored.as_deref() == Some(authid)
    }

    /// The name for the meta API, which knows no aliases.
    fn name(&self) -> &str {
        self.stored.as_deref().filter(|name| *name != folded(&self.given)).unwrap_or(&self.given)
    }
}

impl Filter {
    async fn new(handle: &Handle, realm: &str, it: SessionFilter) -> Result<Self, Reply> {
        let network = it.address.as_deref().map(str::parse::<Network>).transpose();
        let network = network.map_err(|error| invalid(format!("address: {error}")))?;
        Ok(Self { user: UserFilter::new(handle, realm, it.user).await, network })
    }

    fn fits(&self, session: &Value) -> bool {
        let peer = session["transport"]["peer"].as_str().unwrap_or_default();
        let address = peer.parse::<SocketAddr>().map(|peer| peer.ip()).or_else(|_| peer.parse::<IpAddr>());
        self.user.as_ref().is_none_or(|user| user.is(session["authid"].as_str().unwrap_or_default()))
            && self.network.is_none_or(|network| address.is_ok_and(|address| network.contains(address)))
    }
}

pub async fn list(handle: &Handle, realm: &str, it: SessionList) -> Result<Sessions, Reply> {
    let (limit, after) = it.page.within(SESSIONS_MAX);
    find(handle, realm, &Filter::new(handle, realm, it.filter).await?, limit, after).await
}

/// Looks through the sessions of a realm in the order of their ids.
async fn find(
    handle: &Handle,
    realm: &str,
    filter: &Filter,
    limit: u64,
    mut after: u64,
) -> Result<Sessions, Reply> {
    let (mut found, mut partial) = (Vec::new(), false);
    for _ in 0..PAGES_MAX {
        let page = json!({ "limit": PAGE, "after": after });
        let mut answer = ask(handle, realm, "list", json!([]), page).await?;
        partial |= answer["partial"] == true;
        let Value::Array(ids) = answer["value"].take() else { break };
        let mut details = JoinSet::new();
        for id in &ids {
            let (handle, realm, args) = (handle.clone(), realm.to_owned(), json!([id]));
            details.spawn(async move { ask(&handle, &realm, "get", args, json!({})).await });
        }
        let mut sessions: Vec<Value> = Vec::with_capacity(ids.len());
        while let Some(session) = details.join_next().await {
            // One that has ended since is left out.
            sessions.extend(session.ok().and_then(Result::ok).map(|mut answer| answer["value"].take()));
        }
        sessions.sort_by_key(|session| session["session"].as_u64());
        for session in sessions.into_iter().filter(|session| filter.fits(session)) {
            if found.len() as u64 == limit {
                return Ok(Sessions { sessions: found, cursor: Cursor { more: true, partial, after } });
            }
            after = session["session"].as_u64().unwrap_or(after);
            found.push(session.into());
        }
        after = ids.last().and_then(Value::as_u64).unwrap_or(after);
        if answer["more"] != true {
            return Ok(Sessions { sessions: found, cursor: Cursor { more: false, partial, after } });
        }
    }
    Ok(Sessions { sessions: found, cursor: Cursor { more: true, partial, after } })
}

pub async fn kill(handle: &Handle, call: &Call, it: SessionKill) -> Result<Ended, Reply> {
    let realm = &call.realm;
    let words = [("reason", it.reason), ("message", it.message)].into_iter();
    let words: Value = words.filter_map(|(key, text)| Some((key, text?))).collect();
    match (it.session, UserFilter::new(handle, realm, it.filter.user.clone()).await, &it.filter.address) {
        (Some(id), None, None) => {
            ask(handle, realm, "kill", json!([id]), words).await?;
            Ok(Ended { ended: 1 })
        }
        (None, Some(user), None) => {
            let answer = ask(handle, realm, "kill_by_authid", json!([user.name()]), words).await;
            // This also ends the session of a client that was back at once by its cookie.
            revoke_tickets(handle, call, user.name()).await?;
            Ok(Ended { ended: answer?["value"].as_array().map_or(0, Vec::len) as u64 })
        }
        (None, None, Some(_)) => {
            let (filter, mut ended) = (Filter::new(handle, realm, it.filter).await?, 0);
            let (mut after, mut more) = (0, true);
            while more {
                let Sessions { sessions, cursor } = find(handle, realm, &filter, SESSIONS_MAX, after).await?;
                for session in sessions {
                    let killed =
                        ask(handle, realm, "kill", json!([session.0["session"]]), words.clone()).await;
                    ended += u64::from(killed.is_ok());
                }
                (more, after) = (cursor.more && cursor.after > after, cursor.after);
            }
            Ok(Ended { ended })
        }
        _ => Err(invalid("name the sessions by one of session (an id), user and address")),
    }
}

/// A user that is not stored has no tickets.
async fn revoke_tickets(handle: &Handle, call: &Call, user: &str) -> Result<(), Reply> {
    let revoke = TicketRevokeAll { user: user.to_owned() }.in_realm(&call.realm);
    match handle.order(revoke.order(call.asker.clone())).await {
        Reply::Failed { uri, text } if uri != Refusal::not_found("").uri => {
            Err(Reply::failed(&uri, format!("the sessions have ended, but the tickets still count: {text}")))
        }
        _ => Ok(()),
    }
}

async fn ask(handle: &Handle, realm: &str, name: &str, args: Value, kwargs: Value) -> Result<Value, Reply> {
    ask_router(handle, realm, format!("wamp.session.{name}"), args, kwargs).await
}

/// Calls a procedure of the meta API in a realm.
pub async fn ask_router(
    handle: &Handle,
    realm: &str,
    procedure: String,
    args: Value,
    kwargs: Value,
) -> Result<Value, Reply> {
    let asker = Asker { realm: realm.to_owned(), is_operator: true, ..Asker::default() };
    let order = Order { asker, procedure, args: args.to_string(), kwargs: kwargs.to_string() };
    value(handle.call_router(order).await)
}

/// All pages of a survey that spans the realms, and whether a node has not answered.
pub async fn all_rows<R: DeserializeOwned>(
    handle: &Handle,
    survey: &str,
) -> Result<(BTreeMap<String, R>, bool), Reply> {
    let (mut rows, mut is_partial) = (BTreeMap::<String, R>::new(), false);
    for _ in 0..PAGES_MAX {
        let after = json!({ "after": rows.keys().next_back().map_or("", String::as_str) });
        let mut page = ask_router(handle, ADMIN_REALM, survey.to_owned(), json!([]), after).await?;
        rows.append(&mut serde_json::from_value(page["value"]["rows"].take()).unwrap_or_default());
        is_partial |= page["partial"] == true;
        if page["more"] != true {
            return Ok((rows, is_partial));
        }
    }
    Ok((rows, true))
}

/// Sessions in one answer.
const SESSIONS_MAX: u64 = 1_000;
/// Sessions that are looked at together.
const PAGE: usize = 50;
/// One order looks at no more pages.
const PAGES_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_are_found_by_user_and_network() {
        let session = |authid: &str, peer: &str| json!({ "authid": authid, "transport": { "peer": peer } });
        let filter = |user: Option<&str>, network: Option<&str>| Filter {
            user: user.map(|user| UserFilter { given: user.to_owned(), stored: Some(folded(user)) }),
            network: network.map(|network| network.parse().unwrap()),
        };
        let ann = session("ann", "10.0.0.1:5");
        for (filter, fits) in [
            (filter(None, None), true),
            (filter(Some("Ann"), Some("10.0.0.0/8")), true),
            (filter(Some("bob"), None), false),
            (filter(None, Some("10.0.0.2")), false),
        ] {
            assert_eq!(filter.fits(&ann), fits);
        }
        assert!(!filter(None, Some("0.0.0.0/0")).fits(&session("ann", "unix")));
        assert!(filter(None, Some("::1")).fits(&session("ann", "[::1]:5")));
    }
}

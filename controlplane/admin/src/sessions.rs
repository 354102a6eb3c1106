//! Lists, traces and ends sessions of the whole cluster, by the meta API of the data plane.

use crate::console::trace;
use crate::orders::{Given, invalid, unknown, value};
use crate::route::{Passed, Route};
use drivers::io::driver::Handle;
use model::security::order::{Asker, Order, Reply};
use model::security::{Network, folded};
use security::refusal::Refusal;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use tokio::task::JoinSet;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::calls("GET /realms/{realm}/sessions", "session.list", Passed::Keywords, "List sessions")
            .paged_by_id()
            .query("user", "string", "Only sessions of this user")
            .query("address", "string", "Only sessions from this address or network")
            .answers("{sessions: [Session], more: boolean, partial: boolean, after: integer}"),
        Route::calls(
            "GET /realms/{realm}/sessions/{session}",
            "session.get",
            Passed::Nothing,
            "Show a session",
        )
        .answers("Session"),
        Route::calls(
            "POST /realms/{realm}/sessions/{session}/trace",
            "session.trace",
            Passed::Keywords,
            "Trace a session",
        )
        .takes("{seconds?: integer}")
        .answers("{left_ms: integer, total: integer}"),
        Route::calls("DELETE /realms/{realm}/sessions", "session.kill", Passed::Keywords, "End sessions")
            .query("session", "integer", "Only this session; give one of session, user and address")
            .query("user", "string", "Only sessions of this user")
            .query("address", "string", "Only sessions from this address or network")
            .query("reason", "string", "A URI for the clients")
            .query("message", "string", "A text for the clients")
            .answers("{ended: integer}"),
    ]
}

pub async fn perform(handle: &Handle, order: Order) -> Result<Value, Reply> {
    match order.procedure.as_str() {
        "session.list" => list(handle, &Given::read(order, 0)?).await,
        "session.get" => {
            let given = Given::read(order, 1)?;
            Ok(ask(handle, &given.realm, "get", json!([given.at(0)]), json!({})).await?["value"].take())
        }
        "session.trace" => trace::start(handle, Given::read(order, 1)?).await,
        "session.kill" => kill(handle, &Given::read(order, 0)?).await,
        other => Err(unknown(other)),
    }
}

/// Which sessions are meant.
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
    /// Reads the keyword `user`.
    pub async fn read(handle: &Handle, given: &Given) -> Result<Option<Self>, Reply> {
        let Some(user) = given.named_text("user")? else { return Ok(None) };
        let (realm, name) = (given.realm.clone(), folded(user));
        let stored = handle
            .view(move |view| Some(view.control_plane.security().directory().account(&realm, &name)?.0.name));
        Ok(Some(Self { given: user.to_owned(), stored: stored.await.flatten() }))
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
    async fn read(handle: &Handle, given: &Given) -> Result<Self, Reply> {
        let network = given.named_text("address")?.map(str::parse::<Network>).transpose();
        let network = network.map_err(|error| invalid(format!("address: {error}")))?;
        Ok(Self { user: UserFilter::read(handle, given).await?, network })
    }

    fn fits(&self, session: &Value) -> bool {
        let peer = session["transport"]["peer"].as_str().unwrap_or_default();
        let address = peer.parse::<SocketAddr>().map(|peer| peer.ip()).or_else(|_| peer.parse::<IpAddr>());
        self.user.as_ref().is_none_or(|user| user.is(session["authid"].as_str().unwrap_or_default()))
            && self.network.is_none_or(|network| address.is_ok_and(|address| network.contains(address)))
    }
}

/// Keywords: `user`, `address` (also a network), `limit` and `after` (an id).
async fn list(handle: &Handle, given: &Given) -> Result<Value, Reply> {
    let filter = Filter::read(handle, given).await?;
    let limit = given.named_number("limit")?.unwrap_or(SESSIONS_MAX).clamp(1, SESSIONS_MAX) as usize;
    let after = given.named_number("after")?.unwrap_or(0);
    let (sessions, rest) = find(handle, &given.realm, &filter, limit, after).await?;
    Ok(json!({ "sessions": sessions, "more": rest.more, "partial": rest.partial, "after": rest.after }))
}

/// The part that a search has left out.
struct Rest {
    more: bool,
    partial: bool,
    /// Where the next search begins.
    after: u64,
}

/// Looks through the sessions of a realm in the order of their ids.
async fn find(
    handle: &Handle,
    realm: &str,
    filter: &Filter,
    limit: usize,
    mut after: u64,
) -> Result<(Vec<Value>, Rest), Reply> {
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
            if found.len() == limit {
                return Ok((found, Rest { more: true, partial, after }));
            }
            after = session["session"].as_u64().unwrap_or(after);
            found.push(session);
        }
        after = ids.last().and_then(Value::as_u64).unwrap_or(after);
        if answer["more"] != true {
            return Ok((found, Rest { more: false, partial, after }));
        }
    }
    Ok((found, Rest { more: true, partial, after }))
}

/// Keywords: `session` (an id), `user` or `address`, and `reason` and `message` for the clients.
async fn kill(handle: &Handle, given: &Given) -> Result<Value, Reply> {
    let realm = &given.realm;
    let mut words = json!({});
    for key in ["reason", "message"] {
        if let Some(text) = given.named_text(key)? {
            words[key] = text.into();
        }
    }
    match (given.named_number("session")?, UserFilter::read(handle, given).await?, given.named("address")) {
        (Some(id), None, None) => {
            ask(handle, realm, "kill", json!([id]), words).await?;
            Ok(json!({ "ended": 1 }))
        }
        (None, Some(user), None) => {
            let answer = ask(handle, realm, "kill_by_authid", json!([user.name()]), words).await;
            // This also ends the session of a client that was back at once by its cookie.
            revoke_tickets(handle, given, user.name()).await?;
            Ok(json!({ "ended": answer?["value"].as_array().map_or(0, Vec::len) }))
        }
        (None, None, Some(_)) => {
            let (filter, mut ended) = (Filter::read(handle, given).await?, 0);
            let (mut after, mut more) = (0, true);
            while more {
                let (sessions, rest) = find(handle, realm, &filter, SESSIONS_MAX as usize, after).await?;
                for session in sessions {
                    let killed = ask(handle, realm, "kill", json!([session["session"]]), words.clone()).await;
                    ended += u64::from(killed.is_ok());
                }
                more = rest.more && rest.after > after;
                after = rest.after;
            }
            Ok(json!({ "ended": ended }))
        }
        _ => Err(invalid("name the sessions by one of session (an id), user and address")),
    }
}

/// A user that is not stored has no tickets.
async fn revoke_tickets(handle: &Handle, given: &Given, user: &str) -> Result<(), Reply> {
    let (asker, procedure) = (given.asker.clone(), "ticket.revoke_all".to_owned());
    let args = json!([given.realm, user]).to_string();
    match handle.order(Order { asker, procedure, args, kwargs: String::new() }).await {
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

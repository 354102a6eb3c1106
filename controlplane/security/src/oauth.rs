//! Grants (RFC 6749) and revocation (RFC 7009) of the OAuth2 server, once the data plane has checked the
//! passwords. The result of each procedure is the body of the answer, also where that is an error.
//!
//! An access token is a ticket that names its client. A refresh token is `CHAIN.NUMBER.SECRET`; each use
//! replaces it by the next one of its chain, and the use of an earlier one ends the chain (RFC 9700, 4.14.2).

use crate::data::Data;
use crate::password::Secrets;
use crate::plan::{Call, Context, Draft, Plan};
use crate::refusal::Refusal;
use crate::user::StoredUser;
use crate::{slots, ticket};
use model::security::{User, opaque, token};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// `oauth2_opts` of a realm.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct OAuthOptions {
    access_token_secs: u32,
    refresh_token_secs: u32,
    refresh_tokens_max: u32,
}

/// The refresh tokens that follow from one login, as stored with the user.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Chain {
    /// A digest of realm, client and the random name of the chain.
    id: String,
    /// Number and digest of the token that counts.
    number: u64,
    digest: String,
    /// Also that of the access token that came with it.
    issued_ms: u64,
    access_expires_ms: u64,
    expires_ms: u64,
}

/// A refresh token of a chain that this node knows.
struct Known<'a> {
    user: User,
    /// The chain's place in the user's record.
    at: u8,
    chain: &'a Chain,
    name: &'a str,
    number: u64,
}

impl OAuthOptions {
    pub fn parse(value: Value) -> Result<Self, Refusal> {
        let (mut data, mut options) = (Data::new("realm's oauth2_opts", value)?, Self::default());
        for (name, most, option) in [
            ("access_token_secs", ticket::EXPIRY_SECS_MAX, &mut options.access_token_secs),
            ("refresh_token_secs", u32::MAX, &mut options.refresh_token_secs),
            ("refresh_tokens_max", CHAINS_MAX, &mut options.refresh_tokens_max),
        ] {
            *option = data.bounded(name, 1..=most)?.unwrap_or(*option);
        }
        data.end().map(|()| options)
    }
}

impl Default for OAuthOptions {
    fn default() -> Self {
        Self { access_token_secs: 900, refresh_token_secs: 30 * 86_400, refresh_tokens_max: 25 }
    }
}

/// Keywords: those of the form, and `client` and `owner` if their passwords were right. A refresh token
/// that may still be on its way from another node is refused as not found.
pub fn token(context: Context<'_>, call: &Call, secrets: &mut Secrets) -> Result<Plan, Refusal> {
    let Some(client) = verified(context, call, "client", CLIENTS) else { return refuse(NO_CLIENT) };
    let Some(random) = secrets.random("refresh token") else { return Ok(Plan::answer(Value::Null)) };
    let new_name = opaque::digest(&random[..16]);
    let (user, next) = match (field(call, "grant_type"), field(call, "refresh_token")) {
        (Some("client_credentials"), _) => (client.clone(), None),
        (Some("password"), _) => {
            let Some(owner) = verified(context, call, "owner", OWNERS) else { return refuse(INVALID_GRANT) };
            (owner, Some((None, new_name.as_str(), 0)))
        }
        (Some("refresh_token"), Some(text)) => {
            let known = find(context, call, &client, text)?;
            if known.number < known.chain.number {
                return end_chain(context, call, &known, random[0], error(INVALID_GRANT));
            }
            let Known { user, at, chain, name, number } = known;
            let is_valid = chain.digest == opaque::digest(text) && chain.is_alive(context, &user);
            if !is_valid || !is_member(context, call, &user, OWNERS) {
                return refuse(INVALID_GRANT);
            }
            (user, Some((Some(at), name, number + 1)))
        }
        (None | Some("refresh_token"), _) => return refuse(INVALID_REQUEST),
        (Some(_), _) => return refuse(NO_GRANT_TYPE),
    };
    let (mut draft, options) = (Draft::new(context), context.directory.oauth(&call.realm));
    let signed =
        ticket::sign(&mut draft, secrets, &call.realm, &user, &client.name, options.access_token_secs)?;
    let Some((access_token, claims)) = signed else { return Ok(Plan::answer(Value::Null)) };
    let mut answer = json!({
        "token_type": "bearer", "access_token": access_token,
        "expires_in": options.access_token_secs, "scope": user.groups.join(" "),
    });
    if let Some((at, name, number)) = next {
        let text = opaque::join(
            opaque::REFRESH_TOKEN,
            &user.name,
            &format!("{name}.{number}.{}", opaque::digest(random)),
        );
        let chain = Chain {
            id: chain_id(call, &client, name),
            number,
            digest: opaque::digest(&text),
            issued_ms: claims.issued_ms,
            access_expires_ms: claims.expires_ms,
            expires_ms: claims.issued_ms + u64::from(options.refresh_token_secs) * 1_000,
        };
        answer["refresh_token"] = text.into();
        let (home, before) = context.record(&call.realm, &user.name)?;
        draft.change_user(home, before, |StoredUser { chains, .. }| {
            let at = at.or_else(|| slots::free(chains, random[31])).unwrap_or(random[31]);
            chains.retain(|other, chain| *other != at && chain.is_alive(context, &user));
            while chains.len() >= options.refresh_tokens_max as usize
                && let Some((&oldest, _)) = chains.iter().min_by_key(|(_, chain)| chain.issued_ms)
            {
                chains.remove(&oldest);
            }
            chains.insert(at, chain);
        })?;
    }
    Ok(Plan::write(draft, |_| answer))
}

/// Keywords as for [`token`]. A client revokes its own tokens only, and learns nothing about others.
pub fn revoke(context: Context<'_>, call: &Call, secrets: &mut Secrets) -> Result<Plan, Refusal> {
    let Some(client) = verified(context, call, "client", CLIENTS) else { return refuse(NO_CLIENT) };
    let Some(text) = field(call, "token") else { return refuse(INVALID_REQUEST) };
    if token::is_token(text) {
        return ticket::withdraw(context, call, secrets, text, &client.name);
    }
    let known = find(context, call, &client, text)?;
    let Some([random, ..]) = secrets.random("place") else { return Ok(Plan::answer(Value::Null)) };
    end_chain(context, call, &known, random, json!({}))
}

impl Chain {
    fn is_alive(&self, context: Context<'_>, user: &User) -> bool {
        self.issued_ms >= user.tickets_since_ms && context.wall_ms < self.expires_ms
    }
}

fn find<'a>(
    context: Context<'a>,
    call: &'a Call,
    client: &User,
    text: &'a str,
) -> Result<Known<'a>, Refusal> {
    let known = || {
        let (username, rest) = opaque::split(opaque::REFRESH_TOKEN, text)?;
        let (name, rest) = rest.split_once('.')?;
        let (id, number) = (chain_id(call, client, name), rest.split_once('.')?.0.parse().ok()?);
        let (home, stored) = context.record(&call.realm, &username).ok()?;
        let (&at, chain) =
            stored.chains.iter().find(|(_, chain)| chain.id == id && number <= chain.number)?;
        Some(Known { user: context.directory.user(home, &username)?, at, chain, name, number })
    };
    known().ok_or_else(|| Refusal::not_found("there is no such refresh token"))
}

/// Removes a chain, and makes its last access token void.
fn end_chain(
    context: Context<'_>,
    call: &Call,
    known: &Known<'_>,
    random: u8,
    answer: Value,
) -> Result<Plan, Refusal> {
    let ((home, before), mut draft) = (context.record(&call.realm, &known.user.name)?, Draft::new(context));
    draft.change_user(home, before, |stored| {
        stored.chains.remove(&known.at);
        stored.withdraw(known.chain.issued_ms..known.chain.access_expires_ms, context.wall_ms, random);
    })?;
    Ok(Plan::write(draft, |_| answer))
}

fn chain_id(call: &Call, client: &User, name: &str) -> String {
    opaque::digest(json!([call.realm, client.name, name]).to_string())
}

/// The user under this keyword, if it is in the group and its password has not changed since it was checked.
fn verified(context: Context<'_>, call: &Call, keyword: &str, group: &str) -> Option<User> {
    let checked = call.kwargs.get(keyword)?;
    let (user, _) = context.directory.account(&call.realm, checked["name"].as_str()?)?;
    (checked["since_ms"] == user.tickets_since_ms && is_member(context, call, &user, group)).then_some(user)
}

/// Whether a user is enabled and belongs to a group, perhaps by way of others.
fn is_member(context: Context<'_>, call: &Call, user: &User, group: &str) -> bool {
    let (mut seen, mut open) = (BTreeSet::new(), Vec::from_iter(&user.groups));
    while let Some(name) = open.pop() {
        let found = context.directory.group(&call.realm, name).filter(|_| seen.insert(name.as_str()));
        open.extend(found.into_iter().flat_map(|found| &found.groups));
    }
    !user.is_disabled && seen.contains(group)
}

fn field<'a>(call: &'a Call, name: &str) -> Option<&'a str> {
    call.kwargs.get(name)?.as_str()
}

pub fn error((code, text): (&str, &str)) -> Value {
    json!({ "error": code, "error_description": text })
}

fn refuse(cause: (&str, &str)) -> Result<Plan, Refusal> {
    Ok(Plan::answer(error(cause)))
}

const CLIENTS: &str = "api_clients";
const OWNERS: &str = "resource_owners";
/// The most that a realm can allow a user.
const CHAINS_MAX: u32 = 100;
pub const INVALID_GRANT: (&str, &str) =
    ("invalid_grant", "the credentials or the refresh token are not valid");
const INVALID_REQUEST: (&str, &str) = ("invalid_request", "a parameter is missing");
const NO_CLIENT: (&str, &str) = ("unauthorized_client", "the client is not in the group api_clients");
const NO_GRANT_TYPE: (&str, &str) =
    ("unsupported_grant_type", "grant_type is password, client_credentials or refresh_token");

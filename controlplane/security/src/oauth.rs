//! Grants (RFC 6749) and revocation (RFC 7009) of the OAuth2 server, once the data plane has checked the
//! passwords. The result of each procedure is the body of the answer, also where that is an error.
//!
//! An access token is a ticket that names its client. A refresh token is `CHAIN.NUMBER.SECRET`; each use
//! replaces it by the next one of its chain, and the use of an earlier one ends the chain (RFC 9700, 4.14.2).

use crate::data::Data;
use crate::plan::{Draft, Interrupt};
use crate::refusal::Refusal;
use crate::{slots, ticket};
use model::security::{User, opaque, token};
use procedures::types::{OauthBody, OauthTokens};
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
pub(crate) fn token(draft: &mut Draft<'_>) -> Result<OauthBody, Interrupt> {
    let Some(client) = verified(draft, "client", CLIENTS) else { return Ok(error(NO_CLIENT)) };
    let (random, wall_ms) = (draft.random("refresh token")?, draft.wall_ms);
    let new_name = opaque::digest(&random[..16]);
    let (user, next) = match (field(draft, "grant_type"), field(draft, "refresh_token")) {
        (Some("client_credentials"), _) => (client.clone(), None),
        (Some("password"), _) => {
            let Some(owner) = verified(draft, "owner", OWNERS) else { return Ok(error(INVALID_GRANT)) };
            (owner, Some((None, new_name.as_str(), 0)))
        }
        (Some("refresh_token"), Some(text)) => {
            let known = find(draft, &client, text)?;
            if known.number < known.chain.number {
                end_chain(draft, &known, random[0])?;
                return Ok(error(INVALID_GRANT));
            }
            let Known { user, at, chain, name, number } = known;
            let is_valid = chain.digest == opaque::digest(text) && chain.is_alive(wall_ms, &user);
            if !is_valid || !is_member(draft, &user, OWNERS) {
                return Ok(error(INVALID_GRANT));
            }
            (user, Some((Some(at), name, number + 1)))
        }
        (None | Some("refresh_token"), _) => return Ok(error(INVALID_REQUEST)),
        (Some(_), _) => return Ok(error(NO_GRANT_TYPE)),
    };
    let options = draft.directory.oauth(draft.realm);
    let (expires_in, scope, mut refresh_token) = (options.access_token_secs, user.groups.join(" "), None);
    let (access_token, claims) = ticket::sign(draft, &user, &client.name, expires_in)?;
    if let Some((at, name, number)) = next {
        let text = opaque::join(
            opaque::REFRESH_TOKEN,
            &user.name,
            &format!("{name}.{number}.{}", opaque::digest(random)),
        );
        let chain = Chain {
            id: chain_id(draft, &client, name),
            number,
            digest: opaque::digest(&text),
            issued_ms: claims.issued_ms,
            access_expires_ms: claims.expires_ms,
            expires_ms: claims.issued_ms + u64::from(options.refresh_token_secs) * 1_000,
        };
        refresh_token = Some(text);
        let (home, stored) = draft.record(draft.realm, &user.name)?;
        let mut stored = stored.clone();
        let chains = &mut stored.chains;
        let at = at.or_else(|| slots::free(chains, random[31])).unwrap_or(random[31]);
        chains.retain(|other, chain| *other != at && chain.is_alive(wall_ms, &user));
        while chains.len() >= options.refresh_tokens_max as usize
            && let Some((&oldest, _)) = chains.iter().min_by_key(|(_, chain)| chain.issued_ms)
        {
            chains.remove(&oldest);
        }
        chains.insert(at, chain);
        draft.put_user(home, &stored)?;
    }
    let tokens = OauthTokens { token_type: "bearer", access_token, expires_in, scope, refresh_token };
    Ok(OauthBody { tokens: Some(tokens), ..OauthBody::default() })
}

/// Keywords as for [`token`]. A client revokes its own tokens only, and learns nothing about others.
pub(crate) fn revoke(draft: &mut Draft<'_>) -> Result<OauthBody, Interrupt> {
    let Some(client) = verified(draft, "client", CLIENTS) else { return Ok(error(NO_CLIENT)) };
    let Some(text) = field(draft, "token") else { return Ok(error(INVALID_REQUEST)) };
    if token::is_token(text) {
        return ticket::withdraw(draft, text, &client.name);
    }
    let (known, [random, ..]) = (find(draft, &client, text)?, draft.random("place")?);
    end_chain(draft, &known, random)?;
    Ok(OauthBody::default())
}

impl Chain {
    fn is_alive(&self, wall_ms: u64, user: &User) -> bool {
        self.issued_ms >= user.tickets_since_ms && wall_ms < self.expires_ms
    }
}

fn find<'a>(draft: &Draft<'a>, client: &User, text: &'a str) -> Result<Known<'a>, Refusal> {
    let known = || {
        let (username, rest) = opaque::split(opaque::REFRESH_TOKEN, text)?;
        let (name, rest) = rest.split_once('.')?;
        let (id, number) = (chain_id(draft, client, name), rest.split_once('.')?.0.parse().ok()?);
        let (home, stored) = draft.record(draft.realm, &username).ok()?;
        let (&at, chain) =
            stored.chains.iter().find(|(_, chain)| chain.id == id && number <= chain.number)?;
        Some(Known { user: draft.directory.user(home, &username)?, at, chain, name, number })
    };
    known().ok_or_else(|| Refusal::not_found("there is no such refresh token"))
}

/// Removes a chain, and makes its last access token void.
fn end_chain(draft: &mut Draft<'_>, known: &Known<'_>, random: u8) -> Result<(), Refusal> {
    let (home, stored) = draft.record(draft.realm, &known.user.name)?;
    let mut stored = stored.clone();
    stored.chains.remove(&known.at);
    stored.withdraw(known.chain.issued_ms..known.chain.access_expires_ms, draft.wall_ms, random);
    draft.put_user(home, &stored)
}

fn chain_id(draft: &Draft<'_>, client: &User, name: &str) -> String {
    opaque::digest(json!([draft.realm, client.name, name]).to_string())
}

/// The user under this keyword, if it is in the group and its password has not changed since it was checked.
fn verified(draft: &Draft<'_>, keyword: &str, group: &str) -> Option<User> {
    let checked = draft.kwargs.get(keyword)?;
    let (user, _) = draft.directory.account(draft.realm, checked["name"].as_str()?)?;
    (checked["since_ms"] == user.tickets_since_ms && is_member(draft, &user, group)).then_some(user)
}

/// Whether a user is enabled and belongs to a group, perhaps by way of others.
fn is_member(draft: &Draft<'_>, user: &User, group: &str) -> bool {
    let (mut seen, mut open) = (BTreeSet::new(), Vec::from_iter(&user.groups));
    while let Some(name) = open.pop() {
        let found = draft.directory.group(draft.realm, name).filter(|_| seen.insert(name.as_str()));
        open.extend(found.into_iter().flat_map(|found| &found.groups));
    }
    !user.is_disabled && seen.contains(group)
}

fn field<'a>(draft: &Draft<'a>, name: &str) -> Option<&'a str> {
    draft.kwargs.get(name)?.as_str()
}

pub fn error((code, text): (&'static str, &'static str)) -> OauthBody {
    OauthBody { tokens: None, error: Some(code), error_description: Some(text) }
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

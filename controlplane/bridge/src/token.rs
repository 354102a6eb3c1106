//! Fetches and caches the token of a service. Calls that need one at the same time share one fetch.

use crate::callee::{BAD_GATEWAY, CallError};
use crate::client::{Client, HttpError, Request, Response, parse_method, parse_url};
use crate::{headers, secrets};
use base64::prelude::{BASE64_STANDARD, Engine};
use codec::wamp::{OwnedValue, Serializer};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use model::config::Service;
use serde_json::Value;
use std::cell::RefCell;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::timeout;

pub struct Tokens {
    config: Service,
    request: Request,
    /// The forms of `token_basic`, first the one that worked last.
    logins: RefCell<Vec<HeaderValue>>,
    cached: Mutex<Option<Cached>>,
}

/// A token, or the reason why there is none.
struct Cached {
    token: Result<String, String>,
    until: Instant,
}

impl Tokens {
    pub fn new(config: &Service) -> Result<Self, String> {
        let (method, url) = (parse_method(&config.token_method)?, parse_url("token_url", &config.token_url)?);
        let mut request =
            Request::new(method, url, headers::configured(&config.token_headers)?, config.timeout);
        request.headers.entry(ACCEPT).or_insert(headers::JSON);
        // The body has secrets that are for this server alone.
        request.follows_redirects = false;
        let logins = match &*config.token_basic {
            "" => Vec::new(),
            pair => basic_logins(&secrets::expand(pair)?)?,
        };
        let fields = config.token_fields.iter().filter_map(|field| field.split_once('='));
        let fields = fields.map(|(name, value)| Ok((name, secrets::expand(value)?)));
        let fields = fields.collect::<Result<Vec<_>, String>>()?;
        if request.method.is_safe() {
            request.url.query_pairs_mut().extend_pairs(fields);
        } else if config.token_encoding == "json" {
            request.headers.entry(CONTENT_TYPE).or_insert(headers::JSON);
            request.body = OwnedValue::dict(fields).to_bytes(Serializer::Json).into();
        } else {
            let form = HeaderValue::from_static("application/x-www-form-urlencoded");
            request.headers.entry(CONTENT_TYPE).or_insert(form);
            request.body =
                form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish().into();
        }
        Ok(Self { config: config.clone(), request, logins: logins.into(), cached: Mutex::default() })
    }

    /// The current token. `rejected`: one that the service has just refused.
    pub async fn get(&self, client: &Client, rejected: Option<&String>) -> Result<String, CallError> {
        let mut cached =
            timeout(self.config.timeout, self.cached.lock()).await.or(Err(HttpError::Timeout))?;
        let is_good = |it: &Cached| {
            Instant::now() < it.until && rejected.is_none_or(|rejected| it.token.as_ref() != Ok(rejected))
        };
        let failed = |reason| Cached { token: Err(reason), until: Instant::now() + FAILURE_TTL };
        let current = match cached.take().filter(is_good) {
            Some(current) => current,
            None => self.fetch(client).await.unwrap_or_else(failed),
        };
        let token = cached.insert(current).token.clone();
        token.map_err(|reason| CallError::new(BAD_GATEWAY, format!("cannot fetch a token: {reason}")))
    }

    async fn fetch(&self, client: &Client) -> Result<Cached, String> {
        let (config, started) = (&self.config, Instant::now());
        let response = self.ask(client).await;
        let response =
            response.and_then(|response| client.decompress(response)).map_err(|error| error.to_string())?;
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let at = |path: &str| path.split('.').fold(&body, |value, key| &value[key]);
        let Some(token) = at(&config.token_path).as_str().filter(|_| response.status.is_success()) else {
            let reason = at(&config.token_error_path).as_str().unwrap_or("nothing at service.token_path");
            return Err(format!("the server answers {}: {reason:.100}", response.status));
        };
        let seconds = at(&config.token_expires_path);
        let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok());
        let life = seconds.map_or(config.token_ttl, Duration::from_secs).min(LIFE_MAX);
        Ok(Cached { token: Ok(token.to_owned()), until: started + life - config.token_margin.min(life / 2) })
    }

    /// Sends the token request, with each form of the login until one is not refused.
    async fn ask(&self, client: &Client) -> Result<Response, HttpError> {
        let logins = self.logins.borrow().clone();
        let send = |login: Option<&HeaderValue>| {
            let mut request = self.request.clone();
            request.headers.extend(login.map(|login| (AUTHORIZATION, login.clone())));
            client.send(request)
        };
        let response = send(logins.first()).await?;
        if logins.len() < 2 || !matches!(response.status.as_u16(), 400 | 401 | 403) {
            return Ok(response);
        }
        let second = send(logins.last()).await?;
        if !second.status.is_success() {
            return Ok(response);
        }
        self.logins.borrow_mut().reverse();
        Ok(second)
    }

    /// A copy of the request that carries the token.
    pub fn apply(&self, token: &str, request: &Request) -> Result<Request, CallError> {
        let (name, value) = (&self.config.token_name, self.config.token_format.replace("{token}", token));
        let mut signed = request.clone();
        if self.config.token_in == "query" {
            let others = request.url.query_pairs().filter(|(key, _)| key != name);
            signed.url.query_pairs_mut().clear().extend_pairs(others).append_pair(name, &value);
        } else {
            let (name, value) =
                headers::checked(name, &value).map_err(|it| CallError::new(BAD_GATEWAY, it))?;
            signed.headers.insert(name, value);
        }
        Ok(signed)
    }
}

/// `user:password` as `Authorization`: with both parts form-encoded (RFC 6749, 2.3.1), and, if that changes
/// them, as they are, because not all servers decode them.
fn basic_logins(pair: &str) -> Result<Vec<HeaderValue>, String> {
    let parts = pair.splitn(2, ':').map(|part| form_urlencoded::byte_serialize(part.as_bytes()).collect());
    let mut pairs = vec![parts.collect::<Vec<String>>().join(":"), pair.to_owned()];
    pairs.dedup();
    let header = |pair| headers::checked("authorization", &format!("Basic {}", BASE64_STANDARD.encode(pair)));
    pairs.iter().map(|pair| Ok(header(pair)?.1)).collect()
}

/// A failed fetch is not repeated for this long, so callers cannot flood the token server.
const FAILURE_TTL: Duration = Duration::from_secs(1);
const LIFE_MAX: Duration = Duration::from_secs(30 * 86_400);

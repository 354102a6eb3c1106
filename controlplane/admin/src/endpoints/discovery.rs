//! Talks to OpenID providers: their metadata and keys, which are cached, codes and UserInfo.

use base::log_limiter::LogLimiter;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use drivers::io::fetch::{self, Content, FetchError};
use model::security::{VerifyingKey, jwks, token};
use security::issuer::Target;
use security::provider::Provider;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

#[derive(Default)]
pub struct Discovery {
    /// By issuer and file of authorities. The inner lock lets many logins share one fetch.
    cache: Mutex<BTreeMap<[String; 2], Arc<Mutex<Cached>>>>,
    log_limiter: Mutex<LogLimiter<2>>,
}

#[derive(Default)]
struct Cached {
    /// The last good one.
    metadata: Option<Arc<Metadata>>,
    until: Option<Instant>,
}

/// OpenID Connect Discovery, section 3.
#[derive(Deserialize)]
pub struct Metadata {
    issuer: String,
    pub authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    pub end_session_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    /// Each has the provider as its issuer.
    #[serde(skip)]
    pub keys: Vec<VerifyingKey>,
}

/// OpenID Connect Core, 3.1.3.3.
#[derive(Deserialize)]
pub struct Tokens {
    pub id_token: String,
    pub access_token: Option<String>,
}

impl Discovery {
    /// `is_outdated`: the provider has signed with an unknown key.
    pub async fn metadata(&self, provider: &Provider, is_outdated: bool) -> Option<Arc<Metadata>> {
        let entry = {
            let mut cache = self.cache.lock().await;
            if cache.len() >= CACHED_MAX {
                cache.pop_first();
            }
            Arc::clone(cache.entry([provider.issuer.clone(), provider.ca_file.clone()]).or_default())
        };
        let mut cached = entry.lock().await;
        if is_outdated || cached.until.is_none_or(|until| until <= Instant::now()) {
            let fetched = Metadata::fetch(provider).await;
            cached.until = Some(Instant::now() + if fetched.is_ok() { CACHE_TIME } else { RETRY_TIME });
            match fetched {
                Ok(metadata) => cached.metadata = Some(Arc::new(metadata)),
                Err(error) => self.log(provider, format!("discovery: {error}")).await,
            }
        }
        cached.metadata.clone()
    }

    /// Tells the operator the cause of a failure, which the browser does not learn.
    pub async fn log(&self, provider: &Provider, cause: String) {
        if self.log_limiter.lock().await.admit(Instant::now().into_std(), 0).is_some() {
            tracing::warn!(issuer = provider.issuer, cause, "a login by OpenID Connect failed");
        }
    }

    /// Tells the operator what a login has gone on without.
    pub async fn note(&self, provider: &Provider, lack: String) {
        if self.log_limiter.lock().await.admit(Instant::now().into_std(), 1).is_some() {
            tracing::info!(issuer = provider.issuer, lack, "a login by OpenID Connect lacks something");
        }
    }
}

impl Metadata {
    async fn fetch(provider: &Provider) -> Result<Self, FetchError> {
        let url = format!("{}/.well-known/openid-configuration", provider.issuer.trim_end_matches('/'));
        let metadata: Self = serde_json::from_slice(&request(provider, &url, Content::default()).await?)?;
        if metadata.issuer != provider.issuer {
            return Err(format!("issuer must be as the provider writes it: {:.256}", metadata.issuer).into());
        }
        for url in metadata.end_session_endpoint.iter().chain([&metadata.authorization_endpoint]) {
            target(provider, url)?;
        }
        let mut keys = jwks::parse(&request(provider, &metadata.jwks_uri, Content::default()).await?)?;
        for key in &mut keys {
            key.issuer.clone_from(&provider.issuer);
        }
        Ok(Self { keys, ..metadata })
    }

    /// Exchanges a code for tokens.
    pub async fn redeem(
        &self,
        provider: &Provider,
        code: &str,
        verifier: &str,
    ) -> Result<Tokens, FetchError> {
        let Provider { client_id, client_secret, redirect_uri, .. } = provider;
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", verifier),
        ];
        let methods = self.token_endpoint_auth_methods_supported.as_ref();
        let mut authorization = None;
        if client_secret.is_empty() {
            fields.push(("client_id", client_id));
        } else if methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic")) {
            let pair = format!("{}:{}", escaped(client_id), escaped(client_secret));
            authorization = Some(format!("Basic {}", BASE64_STANDARD.encode(pair)));
        } else {
            fields.extend([("client_id", client_id.as_str()), ("client_secret", client_secret)]);
        }
        let content = Content { form: Some(encoded(&fields)), authorization };
        let answer = request(provider, &self.token_endpoint, content).await;
        let answer = answer.map_err(|error| format!("token endpoint: {error}"))?;
        Ok(serde_json::from_slice(&answer).map_err(|_| "the token endpoint's answer has no id_token")?)
    }

    /// The claims at the UserInfo endpoint (OpenID Connect Core, 5.3), if the provider has one.
    pub async fn user_info(&self, provider: &Provider, tokens: &Tokens) -> Result<Option<Value>, FetchError> {
        let Some((url, access_token)) = self.userinfo_endpoint.as_ref().zip(tokens.access_token.as_ref())
        else {
            return Ok(None);
        };
        let content = Content { form: None, authorization: Some(format!("Bearer {access_token}")) };
        let answer = request(provider, url, content).await?;
        Ok(Some(match str::from_utf8(answer.trim_ascii()) {
            Ok(text) if !text.starts_with('{') => token::signed_claims(text, &self.keys)?,
            _ => serde_json::from_slice(&answer)?,
        }))
    }
}

/// As a form or a query.
pub fn encoded(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

fn escaped(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

async fn request(provider: &Provider, url: &str, content: Content) -> Result<Vec<u8>, FetchError> {
    let target = target(provider, url)?;
    timeout(FETCH_MAX, fetch::request(target, provider.ca_file.clone(), content, BYTES_MAX)).await?
}

/// A provider with TLS cannot direct requests to plain services of this machine.
fn target(provider: &Provider, url: &str) -> Result<Target, FetchError> {
    let needs_tls = Target::of(&provider.issuer)?.is_tls;
    let target = Target::of(url).ok().filter(|target| target.is_tls || !needs_tls);
    Ok(target.ok_or("the provider names an endpoint without https")?)
}

const CACHED_MAX: usize = 1_024;
const CACHE_TIME: Duration = Duration::from_secs(300);
const RETRY_TIME: Duration = Duration::from_secs(2);
const FETCH_MAX: Duration = Duration::from_secs(10);
const BYTES_MAX: usize = 256 << 10;

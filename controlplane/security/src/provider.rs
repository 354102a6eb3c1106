//! The OpenID providers of a realm as they are stored, asked for and shown, and the checks that follow from
//! their settings. Pure.

use crate::data::Data;
use crate::issuer::Target;
use crate::refusal::Refusal;
use crate::ticket::EXPIRY_SECS_MAX;
use model::security::token::{self, TokenError};
use model::security::{VerifyingKey, opaque};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;

pub type Providers = BTreeMap<String, Provider>;

#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct Provider {
    pub issuer: String,
    pub client_id: String,
    /// Empty: a public client.
    pub client_secret: String,
    pub redirect_uri: String,
    pub scopes: Vec<String>,
    pub ca_file: String,
    authid_claim: String,
    /// Empty: logins leave the groups of users alone.
    role_claim: String,
    role_mapping: BTreeMap<String, String>,
    redirect_origins: Vec<String>,
    pub ticket_expiry_secs: u32,
    pub cookie_domain: String,
    pub cookie_same_site: String,
}

/// A provider's claims about a user who has logged in. Sources that it has not given are null.
pub struct Identity<'p> {
    provider: &'p Provider,
    subject: String,
    id_token: Value,
    access_token: Value,
    user_info: Value,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum IdTokenError {
    #[error("the ID token does not count: {0}")]
    Token(#[from] TokenError),
    #[error("the ID token lacks the right {0}")]
    Claim(&'static str),
    #[error("neither the ID token nor UserInfo has the claim {0}; check authid_claim and scopes")]
    Nameless(String),
    #[error("its sub is not that of the ID token")]
    OtherSubject,
}

impl Provider {
    /// `before`: the stored ones, whose secrets stay where none is given.
    pub fn parse_all(value: Value, before: &Providers) -> Result<Providers, Refusal> {
        let named = match value {
            Value::Null => return Ok(Providers::new()),
            Value::Object(named) if named.len() <= PROVIDERS_MAX => named,
            _ => {
                return Err(Refusal::invalid_value(format!(
                    "oidc_providers is an object with at most {PROVIDERS_MAX} names"
                )));
            }
        };
        let parse = |(name, value): (String, Value)| {
            if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !is_plain(&name) {
                return Err(Refusal::invalid_value("the name of a provider has letters, digits, ., - and _"));
            }
            match Self::parse(value, before.get(&name)) {
                Ok(provider) => Ok((name, provider)),
                Err(refusal) => Err(Refusal { text: format!("oidc_providers.{name}: {refusal}"), ..refusal }),
            }
        };
        named.into_iter().map(parse).collect()
    }

    fn parse(value: Value, before: Option<&Self>) -> Result<Self, Refusal> {
        let mut data = Data::new("provider", value)?;
        // Only the read form has it.
        data.take("has_client_secret");
        let mut required = |name| data.required(name, TEXT_BYTES_MAX);
        let (issuer, client_id, redirect_uri) =
            (required("issuer")?, required("client_id")?, required("redirect_uri")?);
        let before = before.filter(|before| before.issuer == issuer && before.client_id == client_id);
        let mapping = data.take("role_mapping").map(serde_json::from_value).transpose();
        let mut text = |name, usual: &str| {
            data.text(name, TEXT_BYTES_MAX).map(|text| text.unwrap_or_else(|| usual.to_owned()))
        };
        let provider = Self {
            issuer,
            client_id,
            redirect_uri,
            client_secret: text("client_secret", before.map_or("", |before| &before.client_secret))?,
            ca_file: text("ca_file", "")?,
            authid_claim: text("authid_claim", "preferred_username")?,
            role_claim: text("role_claim", "roles")?,
            cookie_domain: text("cookie_domain", "")?,
            cookie_same_site: text("cookie_same_site", "lax")?,
            scopes: data.texts("scopes", LIST_MAX)?.unwrap_or_else(|| SCOPES.map(str::to_owned).into()),
            role_mapping: mapping
                .map_err(|_| Refusal::invalid_value("role_mapping names a group for each role"))?
                .unwrap_or_default(),
            redirect_origins: data.texts("redirect_origins", LIST_MAX)?.unwrap_or_default(),
            ticket_expiry_secs: data
                .bounded("ticket_expiry_secs", 1..=EXPIRY_SECS_MAX)?
                .unwrap_or(EXPIRY_SECS),
        };
        data.end()?;
        provider.mistake().map_or(Ok(provider), |text| Err(Refusal::invalid_value(text)))
    }

    fn mistake(&self) -> Option<&'static str> {
        let is_url = |url: &String| Target::of(url).is_ok();
        let rules = [
            (is_url(&self.issuer), "issuer is https://HOST/PATH; http is for loopback only"),
            (is_url(&self.redirect_uri), "redirect_uri is https://HOST/PATH; http is for loopback only"),
            (
                self.redirect_origins.iter().all(|url| is_url(url) && origin(url) == url),
                "redirect_origins are https://HOST, without a path",
            ),
            (self.scopes.iter().any(|scope| scope == "openid"), "scopes must have openid"),
            (is_plain(&self.cookie_domain), "cookie_domain is the name of a domain"),
            (
                ["lax", "strict", "none"].contains(&&*self.cookie_same_site),
                "cookie_same_site is lax, strict or none",
            ),
            (json!(self).to_string().len() <= BYTES_MAX, "a provider has at most 8 KiB"),
        ];
        rules.into_iter().find(|(holds, _)| !holds).map(|(_, text)| text)
    }

    /// It shows no secret.
    pub fn show(&self) -> Value {
        let mut shown = json!(self);
        shown.as_object_mut().and_then(|fields| fields.remove("client_secret"));
        shown["has_client_secret"] = json!(!self.client_secret.is_empty());
        shown
    }

    /// Whether browsers reach the gateway by TLS, perhaps by way of a proxy.
    pub fn is_secure(&self) -> bool {
        Target::of(&self.redirect_uri).is_ok_and(|target| target.is_tls)
    }

    /// The whole URL of a page to which a browser may be sent: of the gateway's origin or of a named one.
    pub fn landing(&self, wanted: &str) -> Option<String> {
        let own = origin(&self.redirect_uri);
        let is_path = wanted.starts_with('/') && !wanted.starts_with("//");
        let url = if is_path { format!("{own}{wanted}") } else { wanted.to_owned() };
        let is_known = origin(&url) == own || self.redirect_origins.iter().any(|named| named == origin(&url));
        let is_text =
            url.len() <= TEXT_BYTES_MAX && url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
        (is_known && is_text).then_some(url)
    }

    /// Checks an ID token (OpenID Connect Core, 3.1.3.7) with keys that have the provider as their issuer.
    pub fn identify(
        &self,
        text: &str,
        keys: &[VerifyingKey],
        nonce: &str,
        wall_ms: u64,
    ) -> Result<Identity<'_>, IdTokenError> {
        let (known, claims) = token::verify_whole(text, keys, &self.client_id, wall_ms)?;
        let is_ours = claims
            .get("azp")
            .map_or(token::texts(&claims["aud"]).count() == 1, |party| *party == self.client_id);
        let rules = [
            (claims["nonce"] == nonce, "nonce"),
            (is_ours, "azp"),
            (known.issued_ms > 0, "iat"),
            (!known.subject.is_empty(), "sub"),
        ];
        if let Some((_, claim)) = rules.into_iter().find(|(holds, _)| !holds) {
            return Err(IdTokenError::Claim(claim));
        }
        let (user_info, access_token) = (Value::Null, Value::Null);
        Ok(Identity { provider: self, subject: known.subject, id_token: claims, user_info, access_token })
    }
}

impl Identity<'_> {
    /// Adds the claims of the access token, where Keycloak puts roles. Other providers' access tokens are
    /// opaque, or signed for somebody else, and are ignored.
    pub fn add_access_token(&mut self, text: &str, keys: &[VerifyingKey]) {
        let claims = token::signed_claims(text, keys).ok().filter(|claims| claims["sub"] == self.subject);
        self.access_token = claims.unwrap_or_default();
    }

    /// Whether the tokens leave something open that the UserInfo endpoint may tell.
    pub fn needs_user_info(&self) -> bool {
        let is_address = matches!(&*self.provider.authid_claim, "email" | "phone_number");
        let flag = &self.id_token[format!("{}_verified", self.provider.authid_claim)];
        self.name().is_none() || self.missing_role_claim().is_some() || is_address && flag.is_null()
    }

    /// OpenID Connect Core, 5.3.2.
    pub fn add_user_info(&mut self, claims: Value) -> Result<(), IdTokenError> {
        if claims["sub"] != self.subject {
            return Err(IdTokenError::OtherSubject);
        }
        self.user_info = claims;
        Ok(())
    }

    /// `role_claim`, if it is set and the provider has not sent it.
    pub fn missing_role_claim(&self) -> Option<&str> {
        Some(&*self.provider.role_claim).filter(|path| !path.is_empty() && self.roles().is_none())
    }

    /// The argument of `oidc.admit`.
    pub fn admission(&self) -> Result<Value, IdTokenError> {
        let Provider { issuer, authid_claim, role_claim, role_mapping, ticket_expiry_secs, .. } =
            self.provider;
        let name = self.name().ok_or_else(|| IdTokenError::Nameless(authid_claim.clone()))?;
        if [&self.id_token, &self.user_info].iter().any(|claims| token::is_unverified(claims, authid_claim)) {
            return Err(TokenError::Unverified.into());
        }
        let groups = self.roles().into_iter().flat_map(token::texts).filter_map(|role| {
            role_mapping.get(role).map(String::as_str).or(role_mapping.is_empty().then_some(role))
        });
        Ok(json!({
            "username": name,
            "subject": opaque::digest(format!("{issuer} {}", self.subject)),
            "groups": (!role_claim.is_empty()).then(|| groups.collect::<Vec<_>>()),
            "expires_in": ticket_expiry_secs,
        }))
    }

    fn name(&self) -> Option<&str> {
        let sources = [&self.id_token, &self.user_info].into_iter();
        sources.map(|claims| token::claim(claims, &self.provider.authid_claim)).find_map(Value::as_str)
    }

    fn roles(&self) -> Option<&Value> {
        let sources = [&self.id_token, &self.access_token, &self.user_info].into_iter();
        sources.map(|claims| token::claim(claims, &self.provider.role_claim)).find(|roles| !roles.is_null())
    }
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provider").field("issuer", &self.issuer).finish_non_exhaustive()
    }
}

/// A URL without its path.
fn origin(url: &str) -> &str {
    url.match_indices('/').nth(2).map_or(url, |(at, _)| &url[..at])
}

fn is_plain(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

const SCOPES: [&str; 3] = ["openid", "profile", "email"];
const EXPIRY_SECS: u32 = 8 * 3_600;
/// Providers of one realm.
const PROVIDERS_MAX: usize = 8;
const BYTES_MAX: usize = 8 << 10;
const NAME_BYTES_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 1_024;
const LIST_MAX: usize = 32;

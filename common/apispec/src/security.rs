//! The credentials that a path asks for, and the routes that hand them out.

use super::error::SpecError;
use super::field::Field;
use super::method::Method;
use super::scope::Scope;
use super::source::hint;
use super::{headers, url};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Security {
    Open,
    Basic,
    Bearer,
    ApiKey { header: String },
    OAuth2,
    Oidc { provider: String },
}

/// A route that a kind of security adds below the base path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Endpoint {
    Token,
    Revoke,
    Jwks,
    OidcLogin { provider: String },
    OidcCallback { provider: String },
    OidcLogout { provider: String },
}

impl Endpoint {
    pub(super) fn methods(&self) -> &'static [Method] {
        match self {
            Self::Token | Self::Revoke => &[Method::Post],
            Self::Jwks | Self::OidcLogin { .. } | Self::OidcCallback { .. } => &[Method::Get],
            Self::OidcLogout { .. } => &[Method::Get, Method::Post],
        }
    }
}

/// The `security` and `schemes` of a level.
pub(super) struct Access {
    pub security: Security,
    pub schemes: Vec<Scheme>,
    /// Endpoints with their paths.
    pub endpoints: Vec<(String, Endpoint)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scheme {
    Http,
    Https,
}

impl Access {
    pub fn read(scope: &Scope<'_>) -> Result<Self, SpecError> {
        let schemes = read_schemes(scope.setting("schemes")?)?;
        let mut access = Self { security: Security::Open, schemes, endpoints: Vec::new() };
        let Some(field) = scope.setting("security")? else { return Ok(access) };
        if field.keys()?.is_empty() {
            return Ok(access);
        }
        let allowed = read_schemes(field.get("schemes"))?;
        access.schemes.retain(|scheme| allowed.contains(scheme));
        if access.schemes.is_empty() {
            return Err(field.error("has no scheme in common with its path"));
        }
        let text = |key, default: &str| field.get(key).map_or(Ok(default.to_owned()), Field::text);
        let keys: &[&str];
        (access.security, keys) = match field.require("type")?.text()?.as_str() {
            "basic" => (Security::Basic, &[][..]),
            "bearer" | "jwt" => (Security::Bearer, &[][..]),
            "api_key" => {
                let header = headers::token(&text("header_name", "authorization")?);
                let header = header.ok_or_else(|| field.error("header_name must be the name of a header"))?;
                (Security::ApiKey { header }, &["header_name"][..])
            }
            "oauth2" => {
                let flow = text("flow", "password")?;
                if !FLOWS.contains(&flow.as_str()) {
                    return Err(field.error(format!("unsupported flow {flow:?}, {}", hint(&flow, FLOWS))));
                }
                access.endpoints = vec![
                    (text("token_path", "/oauth/token")?, Endpoint::Token),
                    (text("revoke_token_path", "/oauth/revoke")?, Endpoint::Revoke),
                    ("/oauth/jwks".to_owned(), Endpoint::Jwks),
                ];
                (Security::OAuth2, &["flow", "token_path", "revoke_token_path"][..])
            }
            "oidc" => {
                let provider = field.require("provider")?.text()?;
                let callback = format!("/oidc/{}/callback", url::encode(&provider, url::is_unreserved));
                access.endpoints = vec![
                    ("/oidc/login".to_owned(), Endpoint::OidcLogin { provider: provider.clone() }),
                    (callback, Endpoint::OidcCallback { provider: provider.clone() }),
                    ("/oidc/logout".to_owned(), Endpoint::OidcLogout { provider: provider.clone() }),
                ];
                (Security::Oidc { provider }, &["provider"][..])
            }
            other => return Err(field.error(format!("unknown type {other:?}, {}", hint(other, TYPES)))),
        };
        field.allow_keys(&[&["type", "schemes"], keys])?;
        Ok(access)
    }
}

fn read_schemes(field: Option<Field>) -> Result<Vec<Scheme>, SpecError> {
    let Some(field) = field else { return Ok(vec![Scheme::Http, Scheme::Https]) };
    field.names("http, https", |name| match name {
        "http" => Some(Scheme::Http),
        "https" => Some(Scheme::Https),
        _ => None,
    })
}

const TYPES: &[&str] = &["basic", "bearer", "jwt", "api_key", "oauth2", "oidc"];
const FLOWS: &[&str] = &["password", "resource_owner_password_credentials", "client_credentials"];

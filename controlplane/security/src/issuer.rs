//! Issuers of bearer tokens that a realm trusts, read from JSON and shown as JSON.

use crate::data::Data;
use crate::refusal::Refusal;
use http::Uri;
use model::security::{VerifyingKey, jwks};
use serde_json::{Value, json};
use std::net::IpAddr;

/// The texts are those of [`VerifyingKey`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Issuer {
    pub issuer: String,
    audience: String,
    authid_claim: String,
    roles_claim: String,
    pub keys: Keys,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Keys {
    Inline(Vec<VerifyingKey>),
    /// Each node fetches them itself.
    Fetched {
        source: KeySource,
        refresh_ms: u32,
    },
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum KeySource {
    File(String),
    /// Without `ca_file`, the authorities of the system count.
    Url {
        url: String,
        ca_file: String,
    },
}

/// A URL from which keys may be fetched.
pub struct Target {
    pub uri: Uri,
    /// Without brackets.
    pub host: String,
    pub port: u16,
    pub is_tls: bool,
}

impl Issuer {
    pub fn parse_all(value: Value) -> Result<Vec<Self>, Refusal> {
        let list = match value {
            Value::Array(list) if list.len() <= ISSUERS_MAX => list,
            _ => return Err(Refusal::invalid_value(format!("issuers is a list of at most {ISSUERS_MAX}"))),
        };
        let parse = |(at, value)| Self::parse(value).map_err(|refusal| refusal.of_entry("issuers", at));
        list.into_iter().enumerate().map(parse).collect()
    }

    fn parse(value: Value) -> Result<Self, Refusal> {
        let mut data = Data::new("token issuer", value)?;
        // Only the read form has it.
        data.take("key_ids");
        let issuer = data.required("issuer", TEXT_BYTES_MAX)?;
        let refresh_ms = data.bounded("refresh_ms", REFRESH_MS_MIN..=REFRESH_MS_MAX)?.unwrap_or(REFRESH_MS);
        let inline = data.take("keys").filter(|keys| !keys.is_null());
        let mut text = |name| data.text(name, TEXT_BYTES_MAX).map(Option::unwrap_or_default);
        let (audience, authid_claim, roles_claim) =
            (text("audience")?, text("authid_claim")?, text("roles_claim")?);
        let (file, url, ca_file) = (text("keys_file")?, text("keys_url")?, text("ca_file")?);
        data.end()?;
        let keys = match (inline, file.is_empty(), url.is_empty(), ca_file.is_empty()) {
            (Some(keys), true, true, true) => {
                let text = keys.as_str().map_or_else(|| keys.to_string(), str::to_owned);
                let keys = jwks::parse(text.as_bytes());
                Keys::Inline(keys.map_err(|error| Refusal::invalid_value(format!("keys: {error}")))?)
            }
            (None, false, true, true) => Keys::Fetched { source: KeySource::File(file), refresh_ms },
            (None, true, false, _) => {
                Target::of(&url)?;
                Keys::Fetched { source: KeySource::Url { url, ca_file }, refresh_ms }
            }
            _ => {
                let text = "give one of keys, keys_file and keys_url; ca_file goes with keys_url";
                return Err(Refusal::invalid_data(text));
            }
        };
        Ok(Self { issuer, audience, authid_claim, roles_claim, keys })
    }

    pub fn show(&self) -> Value {
        let mut texts = vec![
            ("issuer", &self.issuer),
            ("audience", &self.audience),
            ("authid_claim", &self.authid_claim),
            ("roles_claim", &self.roles_claim),
        ];
        let mut shown = match &self.keys {
            Keys::Inline(keys) => json!({ "keys": jwks::show(keys) }),
            Keys::Fetched { source, refresh_ms } => {
                match source {
                    KeySource::File(file) => texts.push(("keys_file", file)),
                    KeySource::Url { url, ca_file } => {
                        texts.extend([("keys_url", url), ("ca_file", ca_file)])
                    }
                }
                json!({ "refresh_ms": refresh_ms })
            }
        };
        for (name, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            shown[name] = json!(text);
        }
        shown
    }

    /// One of its keys, with the settings for the tokens that it signs.
    pub fn verifying(&self, key: &VerifyingKey) -> VerifyingKey {
        VerifyingKey {
            issuer: self.issuer.clone(),
            audience: self.audience.clone(),
            authid_claim: self.authid_claim.clone(),
            roles_claim: self.roles_claim.clone(),
            ..key.clone()
        }
    }
}

impl Target {
    pub fn of(url: &str) -> Result<Self, Refusal> {
        let refused = || Refusal::invalid_value("keys_url is https://HOST/PATH; http is for loopback only");
        let uri: Uri = url.parse().map_err(|_| refused())?;
        let authority =
            uri.authority().filter(|authority| !authority.as_str().contains('@')).ok_or_else(refused)?;
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let (is_tls, usual_port) = match uri.scheme_str() {
            Some("https") if !host.is_empty() => (true, 443),
            Some("http") if is_loopback => (false, 80),
            _ => return Err(refused()),
        };
        let has_port = authority.as_str() != authority.host();
        let port = if has_port { authority.port_u16().ok_or_else(refused)? } else { usual_port };
        Ok(Self { uri, host, port, is_tls })
    }
}

/// Issuers of one realm.
const ISSUERS_MAX: usize = 8;
const TEXT_BYTES_MAX: usize = 1_024;
const REFRESH_MS: u32 = 300_000;
const REFRESH_MS_MIN: u32 = 1_000;
const REFRESH_MS_MAX: u32 = 86_400_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_from_one_place_that_nobody_on_the_way_can_change() {
        let parse = |url: &str| Issuer::parse(json!({ "issuer": "a", "keys_url": url }));
        for good in ["https://a.example/k?x=1", "http://127.0.0.1:1/k", "http://[::1]/", "http://localhost"] {
            assert_eq!(Issuer::parse(parse(good).unwrap().show()), parse(good));
        }
        for bad in ["", "/k", "http://a.example", "http://localhost@a.example", "https://a.example:99999"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert!(
            Issuer::parse(json!({ "issuer": "a", "keys_file": "k", "keys_url": "https://a.example" }))
                .is_err()
        );
        assert!(Issuer::parse(json!({ "issuer": "", "keys_file": "k" })).is_err());
    }
}

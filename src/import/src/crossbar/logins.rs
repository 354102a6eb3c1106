//! The ways to log in that the transports of a router offer.

use super::place::Place;
use crate::plan::{Error, Plan};
use base::hex;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use model::security::credential::Imported;
use model::security::token::is_token;
use model::security::{Authenticator, Method};
use security::password::PASSWORD_BYTES_MAX;
use serde_json::Value;
use std::net::IpAddr;

/// Finds the value of an environment variable.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

#[derive(Default)]
pub struct Logins<'a> {
    pub anonymous: Vec<Anonymous<'a>>,
    pub principals: Vec<Principal<'a>>,
    pub dynamic: Vec<Dynamic<'a>>,
}

/// Who can reach a transport.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    Anybody,
    /// One network interface, or clients with a certificate.
    Some,
    Loopback,
}

pub struct Anonymous<'a> {
    pub place: String,
    pub reach: Reach,
    pub role: &'a str,
}

pub struct Principal<'a> {
    pub place: String,
    pub reach: Reach,
    pub method: Method,
    pub name: &'a str,
    pub role: &'a str,
    /// `None`: every realm that has the role.
    pub realm: Option<&'a str>,
    /// A field of a user, and its value.
    pub credential: (&'static str, Value),
}

pub struct Dynamic<'a> {
    pub place: String,
    pub reach: Reach,
    pub method: Method,
    /// The procedure, and its realm if that is fixed.
    pub callback: (&'a str, Option<&'a str>),
}

struct Reader<'a, 'b> {
    logins: Logins<'a>,
    plan: &'b mut Plan,
    environment: Environment<'b>,
    reach: Reach,
}

pub fn read<'a>(
    transports: &Place<'a>,
    environment: Environment<'_>,
    plan: &mut Plan,
) -> Result<Logins<'a>, Error> {
    let mut reader = Reader { logins: Logins::default(), plan, environment, reach: Reach::Anybody };
    for transport in transports.list()? {
        let endpoint = transport.at("endpoint");
        reader.reach = reach(endpoint.value);
        let port =
            endpoint.value["port"].as_u64().map_or_else(String::new, |port| format!(" for port {port}"));
        reader.plan.skip(endpoint.path, format!("add a [[listener]]{port} to the node's configuration"));
        reader.service(&transport, transport.at("type").required()?)?;
    }
    Ok(reader.logins)
}

fn reach(endpoint: &Value) -> Reach {
    let interface = endpoint["interface"].as_str().unwrap_or_default();
    let address = interface.parse::<IpAddr>().ok();
    let is_any = interface.is_empty() || address.is_some_and(|it| it.is_unspecified());
    match endpoint["type"].as_str() {
        Some("unix") => Reach::Loopback,
        _ if interface == "localhost" || address.is_some_and(|it| it.is_loopback()) => Reach::Loopback,
        Some("tcp") if is_any && endpoint["tls"]["ca_certificates"].is_null() => Reach::Anybody,
        _ => Reach::Some,
    }
}

impl<'a> Reader<'a, '_> {
    /// A transport, or a path of a web transport.
    fn service(&mut self, place: &Place<'a>, kind: &str) -> Result<(), Error> {
        let hint = match kind {
            "websocket" | "rawsocket" => return self.auth(&place.at("auth")),
            "web" | "path" => {
                for (_, path) in place.at("paths").entries()? {
                    self.service(&path, path.at("type").required()?)?;
                }
                return Ok(());
            }
            "universal" => {
                for (_, path) in place.at("websocket").entries()? {
                    self.service(&path, "websocket")?;
                }
                for kind in ["rawsocket", "web", "mqtt"].into_iter().filter(|kind| place.at(kind).is_there())
                {
                    self.service(&place.at(kind), kind)?;
                }
                return Ok(());
            }
            "mqtt" => {
                "MQTT clients log in as the realm's users; the options of this transport are not imported"
            }
            "publisher" | "caller" | "webhook" => "use POST /publish or /call of the HTTP gateway, as a user",
            "longpoll" => "use a listener's /wamp/longpoll, with the realm's logins",
            _ => "this service is not imported",
        };
        self.plan.skip(&place.path, hint);
        Ok(())
    }

    fn auth(&mut self, auth: &Place<'a>) -> Result<(), Error> {
        let (methods, reach) = (auth.entries()?, self.reach);
        if methods.is_empty() {
            self.logins.anonymous.push(Anonymous { place: auth.path.clone(), reach, role: "anonymous" });
        }
        for (name, config) in methods {
            let method = Method::named(name).filter(|method| Authenticator::METHODS.contains(method));
            match (method, config.at("type").text()?) {
                (Some(method), Some("dynamic")) => {
                    config.skip_others(
                        &["type", "authenticator", "authenticator-realm", "authenticator-role"],
                        self.plan,
                    )?;
                    let callback =
                        (config.at("authenticator").required()?, config.at("authenticator-realm").text()?);
                    self.logins.dynamic.push(Dynamic { place: config.path, reach, method, callback });
                }
                (Some(Method::Anonymous), Some("static") | None) => {
                    config.skip_others(&["type", "role"], self.plan)?;
                    let role = config.at("role").text()?.unwrap_or("anonymous");
                    self.logins.anonymous.push(Anonymous { place: config.path, reach, role });
                }
                (Some(Method::Tls), Some("static")) => {
                    let text = "fingerprints are not imported; here a certificate logs in by the name in it";
                    self.plan.skip(config.path, text);
                }
                (
                    Some(method @ (Method::Ticket | Method::WampCra | Method::Scram | Method::Cryptosign)),
                    Some("static"),
                ) => {
                    self.principals(method, &config)?;
                }
                _ => self.plan.skip(config.path, "this way to log in is not imported"),
            }
        }
        Ok(())
    }

    fn principals(&mut self, method: Method, config: &Place<'a>) -> Result<(), Error> {
        let list = if method == Method::WampCra { "users" } else { "principals" };
        config.skip_others(&["type", "default-role", list], self.plan)?;
        let mut has_plain_secret = false;
        for (name, place) in config.at(list).entries()? {
            let own: &[&str] = match method {
                Method::Ticket => &["ticket"],
                Method::WampCra => &["secret", "salt", "iterations", "keylen"],
                Method::Scram => &["kdf", "iterations", "memory", "salt", "stored-key", "server-key"],
                _ => &["authorized_keys"],
            };
            place.skip_others(&[own, &["role", "realm"]].concat(), self.plan)?;
            let role = place.at("role").text()?.or(config.at("default-role").text()?);
            let role = role.ok_or_else(|| place.error("it has no role"));
            match role.and_then(|role| Ok((role, self.credential(method, &place)?))) {
                Ok((role, credential)) => {
                    has_plain_secret |= method == Method::WampCra && credential.0 == "password";
                    let (reach, realm) = (self.reach, place.at("realm").text()?);
                    let principal =
                        Principal { place: place.path, reach, method, name, role, realm, credential };
                    self.logins.principals.push(principal);
                }
                Err(error) => self.plan.skip(error.place, format!("{}, so the user is left out", error.text)),
            }
        }
        if has_plain_secret {
            let text =
                "secrets without salt get one, so clients must derive their key when CHALLENGE has `salt`";
            self.plan.remark(&config.path, text);
        }
        Ok(())
    }

    fn credential(&self, method: Method, user: &Place<'_>) -> Result<(&'static str, Value), Error> {
        let base64 = |bytes: &[u8]| BASE64_STANDARD.encode(bytes);
        let hash = match method {
            Method::Ticket => return self.password(&user.at("ticket")),
            Method::WampCra => {
                let Some(salt) = user.at("salt").text()? else { return self.password(&user.at("secret")) };
                let (key, keylen) = (self.secret(&user.at("secret"))?, user.at("keylen").number(32)?);
                if BASE64_STANDARD.decode(&key).ok().is_none_or(|key| key.len() as u64 != keylen) {
                    return Err(user.at("secret").error("with a salt it must be the derived key in Base64"));
                }
                format!("$wampcra${}${}${key}", user.at("iterations").number(1_000)?, base64(salt.as_bytes()))
            }
            Method::Scram => {
                let memory = match user.at("kdf").required()? {
                    "pbkdf2" => 0,
                    "argon2id-13" => user.at("memory").number(0)?,
                    _ => return Err(user.at("kdf").error("expected argon2id-13 or pbkdf2")),
                };
                let [salt, stored, server] = ["salt", "stored-key", "server-key"]
                    .map(|key| unhex(&user.at(key)).map(|it| base64(&it)));
                format!(
                    "$scram${}${memory}${}${}${}",
                    user.at("iterations").number(0)?,
                    salt?,
                    stored?,
                    server?
                )
            }
            _ => {
                let list = user.at("authorized_keys");
                let keys = list.list()?.iter().map(unhex).collect::<Result<Vec<_>, _>>()?;
                if !(1..=KEYS_MAX).contains(&keys.len()) || keys.iter().any(|key| key.len() != 32) {
                    return Err(list.error(format!("expected 1 to {KEYS_MAX} keys of 64 hexadecimal digits")));
                }
                return Ok(("authorized_keys", keys.iter().map(|key| hex::encode(key)).collect()));
            }
        };
        Imported::parse(&hash).map_err(|error| user.error(error.to_string()))?;
        Ok(("password_hash", hash.into()))
    }

    fn password(&self, place: &Place<'_>) -> Result<(&'static str, Value), Error> {
        let password = self.secret(place)?;
        if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) || is_token(&password) {
            return Err(place.error(format!("a password has 1 to {PASSWORD_BYTES_MAX} bytes, and is no JWT")));
        }
        Ok(("password", password.into()))
    }

    /// `${NAME}` stands for an environment variable.
    fn secret(&self, place: &Place<'_>) -> Result<String, Error> {
        let text = place.required()?;
        if text.starts_with("{{") && text.ends_with("}}") {
            return Err(place.error("it is a template"));
        }
        let Some(name) = text.strip_prefix("${").and_then(|it| it.strip_suffix('}')) else {
            return Ok(text.to_owned());
        };
        (self.environment)(name).ok_or_else(|| place.error("its environment variable is not set"))
    }
}

fn unhex(place: &Place<'_>) -> Result<Vec<u8>, Error> {
    hex::decode(&place.required()?.to_ascii_lowercase())
        .ok_or_else(|| place.error("expected hexadecimal digits"))
}

/// Of one user.
const KEYS_MAX: usize = 32;

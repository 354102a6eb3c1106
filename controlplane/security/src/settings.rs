//! The security settings of a realm as they are stored and asked for.
//!
//! Fields: `description`, `prototype`, `sso_realm` are text, `password_opts` JSON; `is_prototype`,
//! `is_sso_realm` are there or not. `security`, `connections` and `methods` are there if the realm does not
//! inherit that setting. Then `open` means that security is off, `connect` that clients may join, and
//! `method/NAME` holds the method's rank. So of two changes at once the stricter one wins.
//! Likewise `subscriptions` is there if the realm says whether they may be `wide`.
//! `authenticator`, `authorizer`, `certificates`, `issuers`, `oauth2_opts`, `oidc_providers` and `wamp_opts`
//! are JSON; `decisions` and `limit/NAME` are numbers.

use crate::certificates;
use crate::data::Data;
use crate::dynamic_auth::{parse_authenticator, parse_authorizer, show_authenticator, show_authorizer};
use crate::issuer::Issuer;
use crate::oauth::OAuthOptions;
use crate::password::{PASSWORD_BYTES_MAX, PasswordOptions};
use crate::provider::{Provider, Providers};
use crate::refusal::Refusal;
use crate::source::unknown_method;
use crate::wamp_options;
use base::limits::URI_BYTES_MAX;
use model::security::{Authenticator, Authorizer, Certificates, Method, WampOptions};
use serde_json::{Value, json};
use store::document::{Document, Fields};

/// None: as the prototype has it, or the default.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Settings {
    pub description: String,
    pub is_prototype: bool,
    /// Empty: none.
    pub prototype: String,
    pub is_sso_realm: bool,
    /// Empty: none.
    pub sso_realm: String,
    pub is_enabled: Option<bool>,
    pub allows_connections: Option<bool>,
    pub methods: Option<Vec<Method>>,
    pub passwords: Option<PasswordOptions>,
    pub authenticator: Option<Authenticator>,
    pub authorizer: Option<Authorizer>,
    pub certificates: Option<Certificates>,
    pub wide_subscriptions: Option<bool>,
    pub wamp: Option<WampOptions>,
    pub issuers: Option<Vec<Issuer>>,
    pub oauth: Option<OAuthOptions>,
    /// Never inherited: each has the callback of one realm.
    pub providers: Providers,
    /// Grows each time the cached decisions are cleared.
    pub decisions: u64,
    /// In the order of [`LIMITS`].
    pub limits: [Option<u32>; LIMITS.len()],
    /// Nothing but limits and `wamp_opts` was ever set, so security is not on by default.
    pub has_only_limits: bool,
}

impl Settings {
    pub fn read(document: &Document) -> Self {
        let methods = document.has("methods").then(|| {
            let named = |(name, rank): (&str, &[u8])| Some((rank.first().copied(), Method::named(name)?));
            let mut methods: Vec<_> = document.elements("method/").filter_map(named).collect();
            methods.sort_unstable();
            methods.into_iter().map(|(_, method)| method).collect()
        });
        let json = |name| document.get(name).and_then(|bytes| serde_json::from_slice::<Value>(bytes).ok());
        let limit = |name| document.get(&format!("limit/{name}"))?.try_into().ok().map(u32::from_le_bytes);
        Self {
            description: document.text("description"),
            is_prototype: document.has("is_prototype"),
            prototype: document.text("prototype"),
            is_sso_realm: document.has("is_sso_realm"),
            sso_realm: document.text("sso_realm"),
            is_enabled: document.has("security").then(|| !document.has("open")),
            allows_connections: document.has("connections").then(|| document.has("connect")),
            methods,
            passwords: json("password_opts").and_then(|value| PasswordOptions::default().with(value).ok()),
            authenticator: json("authenticator").and_then(|value| parse_authenticator(value).ok()),
            authorizer: json("authorizer").and_then(|value| parse_authorizer(value).ok()),
            certificates: json("certificates").and_then(|value| certificates::parse(value).ok()),
            wide_subscriptions: document.has("subscriptions").then(|| document.has("wide")),
            wamp: json("wamp_opts").and_then(|value| wamp_options::parse(value).ok()),
            issuers: json("issuers").and_then(|value| Issuer::parse_all(value).ok()),
            oauth: json("oauth2_opts").and_then(|value| OAuthOptions::parse(value).ok()),
            providers: json("oidc_providers")
                .and_then(|value| Provider::parse_all(value, &Providers::new()).ok())
                .unwrap_or_default(),
            decisions: document.number("decisions"),
            limits: LIMITS.map(limit),
            has_only_limits: document.has("only_limits"),
        }
    }

    pub fn fields(&self) -> Fields {
        let mut fields = Fields::new();
        let texts = [
            ("description", &self.description),
            ("prototype", &self.prototype),
            ("sso_realm", &self.sso_realm),
        ];
        for (name, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            fields.insert(name.to_owned(), Some(text.clone().into_bytes()));
        }
        let mut flag = |name: &str, is_there: bool| {
            fields.insert(name.to_owned(), is_there.then(Vec::new));
        };
        flag("only_limits", self.has_only_limits);
        if self.is_prototype {
            flag("is_prototype", true);
        }
        if self.is_sso_realm {
            flag("is_sso_realm", true);
        }
        if let Some(is_enabled) = self.is_enabled {
            flag("security", true);
            flag("open", !is_enabled);
        }
        if let Some(allows_connections) = self.allows_connections {
            flag("connections", true);
            flag("connect", allows_connections);
        }
        if let Some(is_wide) = self.wide_subscriptions {
            flag("subscriptions", true);
            flag("wide", is_wide);
        }
        if let Some(methods) = &self.methods {
            flag("methods", true);
            let ranked = methods.iter().enumerate();
            fields.extend(
                ranked.map(|(rank, method)| (format!("method/{}", method.name()), Some(vec![rank as u8]))),
            );
        }
        let objects = [
            ("password_opts", self.passwords.map(|options| json!(options.show()))),
            ("authenticator", self.authenticator.as_ref().map(show_authenticator)),
            ("authorizer", self.authorizer.as_ref().map(show_authorizer)),
            ("certificates", self.certificates.as_ref().map(|it| json!(it))),
            ("wamp_opts", self.wamp.as_ref().map(|options| json!(options))),
            ("oauth2_opts", self.oauth.map(|options| json!(options))),
            ("oidc_providers", (!self.providers.is_empty()).then(|| json!(self.providers))),
            ("issuers", self.issuers.as_ref().map(|issuers| issuers.iter().map(Issuer::show).collect())),
        ];
        for (name, value) in objects {
            fields.extend(value.map(|value| (name.to_owned(), Some(value.to_string().into_bytes()))));
        }
        for (name, limit) in LIMITS.into_iter().zip(self.limits) {
            fields.extend(limit.map(|limit| (format!("limit/{name}"), Some(limit.to_le_bytes().to_vec()))));
        }
        if self.decisions > 0 {
            fields.insert("decisions".to_owned(), Some(self.decisions.to_le_bytes().to_vec()));
        }
        fields
    }

    /// Takes the fields that a client has sent. `is_new`: also those that never change.
    pub fn change(&mut self, data: &mut Data, is_new: bool) -> Result<(), Refusal> {
        if let Some(description) = data.text("description", DESCRIPTION_BYTES_MAX)? {
            self.description = description;
        }
        if let Some(is_prototype) = data.flag("is_prototype")? {
            if !is_new && is_prototype != self.is_prototype {
                return Err(Refusal::invalid_value("is_prototype cannot change"));
            }
            self.is_prototype = is_prototype;
        }
        if let Some(is_sso_realm) = data.flag("is_sso_realm")? {
            self.is_sso_realm = is_sso_realm;
        }
        if let Some(prototype) = data.text("prototype_uri", URI_BYTES_MAX)? {
            self.prototype = prototype;
        }
        if let Some(sso_realm) = data.text("sso_realm_uri", URI_BYTES_MAX)? {
            self.sso_realm = sso_realm;
        }
        if let Some(is_enabled) = data.setting("security_enabled")? {
            self.is_enabled = is_enabled;
        }
        if let Some(allows_connections) = data.setting("allow_connections")? {
            self.allows_connections = allows_connections;
        }
        if let Some(is_wide) = data.setting("wide_subscriptions")? {
            self.wide_subscriptions = is_wide;
        }
        if let Some(names) = data.texts("authmethods", Method::ALL.len())? {
            let methods = names.iter().map(|name| Method::named(name).ok_or_else(|| unknown_method(name)));
            let methods = methods.collect::<Result<Vec<_>, _>>()?;
            self.methods = (!methods.is_empty()).then_some(methods);
        }
        match data.take("password_opts") {
            None => {}
            Some(Value::Null) => self.passwords = None,
            Some(wanted) => self.passwords = Some(self.passwords.unwrap_or_default().with(wanted)?),
        }
        data.replace("authenticator", &mut self.authenticator, parse_authenticator)?;
        data.replace("authorizer", &mut self.authorizer, parse_authorizer)?;
        data.replace("certificates", &mut self.certificates, certificates::parse)?;
        data.replace("wamp_opts", &mut self.wamp, wamp_options::parse)?;
        data.replace("issuers", &mut self.issuers, Issuer::parse_all)?;
        data.replace("oauth2_opts", &mut self.oauth, OAuthOptions::parse)?;
        if let Some(wanted) = data.take("oidc_providers") {
            self.providers = Provider::parse_all(wanted, &self.providers)?;
        }
        match data.take("limits") {
            None => {}
            Some(Value::Null) => self.limits = Default::default(),
            Some(wanted) => {
                let mut wanted = Data::new("realm's limits", wanted)?;
                for (name, limit) in LIMITS.into_iter().zip(&mut self.limits) {
                    if wanted.has(name) {
                        let is_length = name.ends_with("_min");
                        *limit = wanted.bounded(
                            name,
                            if is_length { 1..=PASSWORD_BYTES_MAX as u32 } else { 0..=u32::MAX },
                        )?;
                    }
                }
                wanted.end()?;
            }
        }
        Ok(())
    }
}

/// The shortest new names and passwords of a realm's users.
#[derive(Clone, Copy, Debug)]
pub struct Minimums {
    pub username_bytes: u32,
    pub password_bytes: u32,
}

impl Minimums {
    /// `limit`: the realm's value at this place of [`LIMITS`].
    pub fn of(limit: impl Fn(usize) -> Option<u32>) -> Self {
        Self { username_bytes: limit(4).unwrap_or(3), password_bytes: limit(5).unwrap_or(6) }
    }

    pub fn check_name(self, name: &str) -> Result<(), Refusal> {
        check_length("the name of a user", name.len(), self.username_bytes, LIMITS[4])
    }

    pub fn check_password(self, bytes: usize) -> Result<(), Refusal> {
        check_length("a password", bytes, self.password_bytes, LIMITS[5])
    }
}

fn check_length(what: &str, bytes: usize, min: u32, key: &str) -> Result<(), Refusal> {
    if bytes >= min as usize {
        return Ok(());
    }
    Err(Refusal::property_range_limit(format!(
        "{what} has at least {min} bytes; the realm's limits.{key} changes that"
    )))
}

pub const LIMITS: [&str; 6] = [
    "sessions_max",
    "user_sessions_max",
    "message_rate_max",
    "user_message_rate_max",
    "username_bytes_min",
    "password_bytes_min",
];
const DESCRIPTION_BYTES_MAX: usize = 512;

/// The methods of a realm that names none.
pub const METHODS: [Method; 8] = [
    Method::Cryptosign,
    Method::WampScram,
    Method::Scram,
    Method::WampCra,
    Method::Ticket,
    Method::Cookie,
    Method::Password,
    Method::Anonymous,
];

//! Users as they are stored, asked for and shown.
//!
//! Fields: `enabled`, `alias/NAME`, `group/NAME`, `key/HEX`, `ticket/MS` are there or not; `meta` is JSON,
//! `password` a credential in MessagePack, `sso_realm` text, `tickets_since` a number.
//! `api_key/NAME`, `refresh/PLACE` and `withdrawn/PLACE` are MessagePack, `oidc_subject` is text.

use crate::data::Data;
use crate::names;
use crate::oauth::Chain;
use crate::password::{PasswordOptions, Secrets};
use crate::refusal::Refusal;
use crate::slots::{self, Slots};
use base::hex;
use base::limits::URI_BYTES_MAX;
use model::security::{Credential, User};
use procedures::GROUPS_MAX;
use procedures::types::{self, Object, UserSettings};
use serde_json::{Value, json};
use std::ops::Range;
use store::document::{CHAINS, Document, Fields, TICKETS_SINCE, WITHDRAWN};

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct StoredUser {
    pub user: User,
    /// The realm that has its credentials and aliases; empty: this one.
    pub sso_realm: String,
    /// A digest of issuer and subject, if a login by OpenID Connect made it; else empty.
    pub oidc_subject: String,
    pub chains: Slots<Chain>,
    /// The lifetimes of access tokens and cookies that their holders gave back.
    pub withdrawn: Slots<Range<u64>>,
}

impl StoredUser {
    pub fn read(name: &str, document: &Document) -> Self {
        let names = |prefix| document.elements(prefix).map(|(name, _)| name.to_owned()).collect();
        let keys = document.elements("key/").filter_map(|(key, _)| hex::decode_array(key));
        let user = User {
            name: name.to_owned(),
            aliases: names("alias/"),
            is_disabled: !document.has("enabled"),
            groups: names("group/"),
            meta: document.text("meta"),
            password: document.get("password").and_then(|bytes| rmp_serde::from_slice(bytes).ok()),
            authorized_keys: keys.collect(),
            tickets_since_ms: document.number(TICKETS_SINCE),
            revoked_tickets: document.elements("ticket/").filter_map(|(ms, _)| ms.parse().ok()).collect(),
            api_keys: document
                .elements("api_key/")
                .filter_map(|(_, key)| rmp_serde::from_slice(key).ok())
                .collect(),
        };
        Self {
            user,
            sso_realm: document.text("sso_realm"),
            oidc_subject: document.text("oidc_subject"),
            chains: slots::read(document, CHAINS),
            withdrawn: slots::read(document, WITHDRAWN),
        }
    }

    /// The user, with withdrawn tickets among the revoked ones.
    pub fn resolved(&self) -> User {
        let mut user = self.user.clone();
        user.revoked_tickets.extend(self.withdrawn.values().map(|lifetime| lifetime.start));
        user
    }

    /// Makes the ticket with this lifetime void; if too many are, all of them.
    pub fn withdraw(&mut self, lifetime: Range<u64>, wall_ms: u64, random: u8) {
        if lifetime.start < self.user.tickets_since_ms
            || self.withdrawn.values().any(|other| *other == lifetime)
        {
            return;
        }
        self.withdrawn.retain(|_, other| wall_ms < other.end);
        match slots::free(&self.withdrawn, random) {
            Some(at) => _ = self.withdrawn.insert(at, lifetime),
            None => self.end_tickets(wall_ms),
        }
    }

    pub fn fields(&self) -> Fields {
        let User { aliases, groups, meta, password, authorized_keys, tickets_since_ms, .. } = &self.user;
        let mut fields = Fields::new();
        let elements = |prefix: &'static str, names: &[String]| {
            names.iter().map(|name| (format!("{prefix}{name}"), Some(Vec::new()))).collect::<Vec<_>>()
        };
        fields.insert("enabled".to_owned(), (!self.user.is_disabled).then(Vec::new));
        fields.extend(elements("alias/", aliases));
        fields.extend(elements("group/", groups));
        let keys: Vec<_> = authorized_keys.iter().map(|key| hex::encode(key)).collect();
        fields.extend(elements("key/", &keys));
        let tickets: Vec<_> = self.user.revoked_tickets.iter().map(u64::to_string).collect();
        fields.extend(elements("ticket/", &tickets));
        let api_keys = self.user.api_keys.iter();
        fields
            .extend(api_keys.map(|key| (format!("api_key/{}", key.name), rmp_serde::to_vec_named(key).ok())));
        fields.extend(slots::fields(&self.chains, CHAINS));
        fields.extend(slots::fields(&self.withdrawn, WITHDRAWN));
        let texts = [("meta", meta), ("oidc_subject", &self.oidc_subject), ("sso_realm", &self.sso_realm)];
        let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
        fields.extend(texts.map(|(name, text)| (name.to_owned(), Some(text.clone().into_bytes()))));
        if let Some(password) = password {
            let bytes = rmp_serde::to_vec_named(password).expect("numbers and texts can be written");
            fields.insert("password".to_owned(), Some(bytes));
        }
        if *tickets_since_ms > 0 {
            fields.insert(TICKETS_SINCE.to_owned(), Some(tickets_since_ms.to_le_bytes().to_vec()));
        }
        fields
    }

    /// Takes the fields that a client has sent, but not the name.
    pub fn change(
        &mut self,
        mut data: Data,
        options: PasswordOptions,
        secrets: &mut Secrets,
    ) -> Result<(), Refusal> {
        let user = &mut self.user;
        // Fields that only the read form has.
        ["has_password", "has_authorized_keys"].iter().for_each(|name| _ = data.take(name));
        if let Some(enabled) = data.flag("enabled")? {
            user.is_disabled = !enabled;
        }
        if let Some(groups) = data.texts("groups", GROUPS_MAX)? {
            user.groups = groups;
        }
        if let Some(aliases) = data.texts("aliases", ALIASES_MAX)? {
            user.aliases = aliases.iter().map(|alias| names::user(alias)).collect::<Result<_, _>>()?;
        }
        if let Some(keys) = data.texts("authorized_keys", KEYS_MAX)? {
            let keys = keys.iter().map(|key| {
                let error = || Refusal::invalid_value("a key in authorized_keys has 64 hexadecimal digits");
                hex::decode_array(key).ok_or_else(error)
            });
            user.authorized_keys = keys.collect::<Result<_, _>>()?;
            user.authorized_keys.sort_unstable();
            user.authorized_keys.dedup();
        }
        if let Some(meta) = data.take("meta") {
            user.meta = pack_meta(&meta)?;
        }
        if let Some(realm) = data.text("sso_realm_uri", URI_BYTES_MAX)? {
            self.sso_realm = realm;
        }
        let options = match data.take("password_opts") {
            Some(wanted) if !wanted.is_null() => options.with(wanted)?,
            _ => options.after(user.password.as_ref()),
        };
        if let Some(hash) = data.take("password_hash").filter(|hash| !hash.is_null()) {
            if data.has("password") {
                return Err(Refusal::invalid_value("a user has password or password_hash, not both"));
            }
            let imported = Credential::import(hash.as_str().unwrap_or_default());
            user.password = Some(imported.map_err(|error| Refusal::invalid_value(error.to_string()))?);
        }
        match data.take("password") {
            None => {}
            Some(Value::Null) => user.password = None,
            Some(Value::String(password)) => {
                // Without the outcome the order is planned again.
                user.password = secrets.derive(&user.name, password, options)?;
            }
            Some(_) => return Err(Refusal::invalid_value("password of a user must be a text")),
        }
        data.end()
    }

    /// It shows no secret.
    pub fn show(&self) -> types::User {
        let user = &self.user;
        let own_password = user.password.as_ref().filter(|password| password.imported.is_none());
        let settings = UserSettings {
            username: user.name.clone(),
            aliases: user.aliases.clone(),
            groups: user.groups.clone(),
            enabled: !user.is_disabled,
            meta: show_meta(&user.meta),
            authorized_keys: user.authorized_keys.iter().map(|key| hex::encode(key)).collect(),
            sso_realm_uri: Some(self.sso_realm.clone()).filter(|realm| !realm.is_empty()),
            password_opts: own_password.map(|password| PasswordOptions::of(password).show()),
        };
        let has_authorized_keys = !user.authorized_keys.is_empty();
        types::User { settings, has_password: user.password.is_some(), has_authorized_keys }
    }

    /// Makes all tickets void that were issued until now. They may be dated a few milliseconds ahead.
    pub fn end_tickets(&mut self, wall_ms: u64) {
        self.user.tickets_since_ms = self.user.tickets_since_ms.max(wall_ms) + TICKET_AHEAD_MS;
        self.user.revoked_tickets.clear();
        self.withdrawn.clear();
    }
}

/// Checks what a client wants to be kept with an object, and returns its text; nothing is the empty text.
pub fn pack_meta(meta: &Value) -> Result<String, Refusal> {
    match meta {
        Value::Null => Ok(String::new()),
        Value::Object(fields) if fields.is_empty() => Ok(String::new()),
        Value::Object(_) => {
            let text = meta.to_string();
            if text.len() > META_BYTES_MAX {
                return Err(Refusal::property_range_limit(format!(
                    "meta has at most {META_BYTES_MAX} bytes"
                )));
            }
            Ok(text)
        }
        _ => Err(Refusal::invalid_value("meta must be an object")),
    }
}

pub fn show_meta(meta: &str) -> Object {
    serde_json::from_str(meta).unwrap_or_else(|_| json!({})).into()
}

pub const ALIASES_MAX: usize = 5;
const KEYS_MAX: usize = 32;
const TICKET_AHEAD_MS: u64 = 10;
const META_BYTES_MAX: usize = 4_096;

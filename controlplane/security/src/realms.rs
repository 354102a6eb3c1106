//! Procedures about realms.

use crate::access::{put_grants, put_sources};
use crate::data::Data;
use crate::directory::Directory;
use crate::dynamic_auth::{show_authenticator, show_authorizer};
use crate::plan::{Draft, Later, NOBODY, Put, Write, shown};
use crate::refusal::Refusal;
use crate::roles::find_groups;
use crate::settings::Settings;
use crate::user::show_meta;
use crate::{administrators, groups, users};
use base::limits::URI_BYTES_MAX;
use model::config::RealmConfig;
use model::security::order::ADMIN_REALM;
use model::snapshot::Anonymous;
use procedures::Page;
use procedures::table::RealmLoad;
use procedures::types::{Limits, RealmLoaded, Security, Switch};
use serde_json::{Value, json};
use store::catalog::{Origin, RealmError};
use store::realm;
use store::value::Kind;

/// The rules of a realm are stored and sent before the realm, so that nobody joins it without them.
pub fn create(draft: &mut Draft<'_>, data: Value) -> Result<Later<Security>, Refusal> {
    let mut data = Data::new("realm", data)?;
    let uri = data.required("uri", URI_BYTES_MAX)?;
    let config = RealmConfig::named(&uri);
    if draft.catalog.get(&uri).is_some() {
        return Err(Refusal::already_exists(format!("there is a realm {uri:?}")));
    }
    draft.catalog.check_put(&config, 0)?;
    put(draft, &uri, data, true)?;
    draft.then.push(write(&uri, Some(realm::secured(realm::encode(&config)))));
    Ok(Box::new(move |directory| Some(show(directory, &uri))))
}

pub fn update(draft: &mut Draft<'_>, data: Value) -> Result<Later<Security>, Refusal> {
    let mut data = Data::new("realm", data)?;
    if data.text("uri", URI_BYTES_MAX)?.is_some_and(|uri| uri != draft.realm) {
        return Err(Refusal::invalid_value("the uri of a realm cannot change"));
    }
    put(draft, draft.realm, data, false)?;
    mark(draft);
    let realm = draft.realm.to_owned();
    Ok(Box::new(move |directory| Some(show(directory, &realm))))
}

/// Creates or updates a realm. Other nodes may do the same, so new objects yield to those that they have.
pub fn load(draft: &mut Draft<'_>, it: RealmLoad) -> Result<RealmLoaded, Refusal> {
    let mut data = Data::new("realm", it.realm)?;
    let uri = data.required("uri", URI_BYTES_MAX)?;
    let mut config = RealmConfig::named(&uri);
    if uri == ADMIN_REALM {
        config.anonymous = Anonymous::Nobody;
    }
    let is_new = draft.catalog.get(&uri).is_none() && it.configured != Some(true);
    draft.catalog.check_name(&uri)?;
    if is_new {
        draft.catalog.check_put(&config, 0)?;
        draft.then.push(write(&uri, Some(realm::secured(realm::initial(&config)))));
    }
    put(draft, &uri, data, is_new)?;
    mark(draft);
    draft.writes.values_mut().flatten().for_each(|patch| patch.is_initial = patch.is_new);
    Ok(RealmLoaded { uri, changed: draft.writes.len() + draft.then.len() })
}

/// Puts settings, groups, users, sources and grants of a realm. Those that are there are changed.
fn put(draft: &mut Draft<'_>, uri: &str, mut data: Data, is_new: bool) -> Result<(), Refusal> {
    // Fields that only the read form or only Bondy has.
    for name in ["security_status", "public_keys", "private_keys", "encryption_keys", "info"] {
        data.take(name);
    }
    let removable = ["authenticator", "authorizer", "issuers", "certificates", "wide_subscriptions"];
    let is_only_limits = !is_new && data.sets_only(&["limits", "wamp_opts"], &removable);
    let sets_certificates = data.has("certificates");
    let mut lists =
        ["groups", "users", "sources", "grants"].into_iter().map(|name| data.list(name, LIST_MAX));
    let mut list = || lists.next().expect("four").map(Option::unwrap_or_default);
    let (groups, users, sources, grants) = (list()?, list()?, list()?, list()?);
    drop(lists);
    let before = draft.members(uri).settings.as_ref();
    let mut settings = before.cloned().unwrap_or_default();
    settings.has_only_limits = is_only_limits && before.is_none_or(|before| before.has_only_limits);
    // Another node may have made the realm, whose settings are still on their way.
    let is_first = is_new || before.is_none() && draft.members(uri).is_secured;
    settings.change(&mut data, is_first)?;
    data.end()?;
    put_settings(draft, uri, settings.clone())?;
    // Groups may name groups that come later in the list.
    let mut groups = std::collections::VecDeque::from_iter(groups.into_iter().enumerate());
    let mut put_off = 0;
    while let Some((at, data)) = groups.pop_front() {
        match groups::put(draft, uri, data.clone(), Put::Load) {
            Err(refusal) if refusal.uri == Refusal::no_such_groups("").uri && put_off < groups.len() => {
                put_off += 1;
                groups.push_back((at, data));
            }
            Err(refusal) => return Err(refusal.of_entry("groups", at)),
            Ok(_) => put_off = 0,
        }
    }
    if let Some(certificates) = settings.certificates.as_mut().filter(|_| sets_certificates) {
        certificates.groups = find_groups(draft, uri, &certificates.groups)?;
        draft.put_settings(uri, settings)?;
    }
    for (at, data) in users.into_iter().enumerate() {
        users::put(draft, uri, data, Put::Load).map_err(|refusal| refusal.of_entry("users", at))?;
    }
    // The users are missing from the draft until their passwords are derived.
    if draft.secrets.is_waiting() {
        return Ok(());
    }
    for (at, data) in sources.into_iter().enumerate() {
        put_sources(draft, uri, data).map_err(|refusal| refusal.of_entry("sources", at))?;
    }
    for (at, data) in grants.into_iter().enumerate() {
        put_grants(draft, uri, data).map_err(|refusal| refusal.of_entry("grants", at))?;
    }
    Ok(())
}

fn put_settings(draft: &mut Draft<'_>, uri: &str, settings: Settings) -> Result<(), Refusal> {
    let directory = draft.directory;
    let before = draft.members(uri).settings.as_ref();
    if uri == ADMIN_REALM && (settings.authenticator.is_some() || settings.authorizer.is_some()) {
        let text = "administrators must get in when no procedure answers, so their realm asks none";
        return Err(Refusal::invalid_value(text));
    }
    if uri == ADMIN_REALM && settings.certificates.is_some() {
        return Err(Refusal::invalid_value("administrators must be stored users"));
    }
    let of = |realm: &str| draft.members(realm).settings.as_ref();
    let is_prototype = |realm: &str| of(realm).is_some_and(|settings| settings.is_prototype);
    if !settings.prototype.is_empty() && (settings.is_prototype || !is_prototype(&settings.prototype)) {
        let text = if settings.is_prototype {
            "a prototype has no prototype itself".to_owned()
        } else {
            format!("{:?} is no prototype", shown(&settings.prototype))
        };
        return Err(Refusal::invalid_value(text));
    }
    let is_sso_realm = |realm: &str| of(realm).is_some_and(|settings| settings.is_sso_realm);
    if !settings.sso_realm.is_empty() && (settings.sso_realm == uri || !is_sso_realm(&settings.sso_realm)) {
        let text = format!("{:?} is no other SSO realm", shown(&settings.sso_realm));
        return Err(Refusal::invalid_value(text));
    }
    let was_sso_realm = before.is_some_and(|before| before.is_sso_realm);
    if was_sso_realm && !settings.is_sso_realm && directory.dependents(uri).next().is_some() {
        return Err(Refusal::invalid_value("other realms are linked to this SSO realm"));
    }
    draft.put_settings(uri, settings)
}

/// The realm goes first, then its rules. With users left it takes `force`.
pub fn delete(draft: &mut Draft<'_>, force: bool) -> Result<(), Refusal> {
    let realm = draft.realm;
    draft.catalog.check_remove(realm)?;
    let members = draft.members(realm);
    if !members.users.is_empty() && !force {
        let text = format!("realm {realm:?} has {} users; force: true deletes them too", members.users.len());
        return Err(Refusal::active_users(text));
    }
    if let Some(other) = draft.directory.dependents(realm).next() {
        return Err(Refusal::invalid_value(format!("realm {other:?} depends on realm {realm:?}")));
    }
    (draft.whole, draft.then) = (Some(write(realm, None)), remove(draft.directory, realm));
    Ok(())
}

/// Deletes everything that belongs to a realm. Other nodes get the parts one by one, so what restricts others
/// goes after them: grants before denials, users before sources, and last the settings, without which nothing
/// is checked.
pub fn remove(directory: &Directory, realm: &str) -> Vec<Write> {
    let members = directory.get(realm).unwrap_or(&NOBODY);
    let tokens = administrators::tokens(directory).map(|(_, stored)| &stored.user);
    let tokens = tokens.filter(|user| show_meta(&user.meta).0["realm"] == realm);
    let key = |name: &String| format!("{realm} {name}");
    let grants = |denies: bool| {
        let grants = members.grants.iter().filter(move |(_, grant)| grant.denies == denies);
        grants.map(|(name, _)| (Kind::Grant, key(name)))
    };
    let users = members.users.keys().map(|name| (Kind::User, key(name)));
    let apis = directory.apis().specs().filter(|spec| spec.realm == realm);
    let names = tokens
        .map(|user| (Kind::User, format!("{ADMIN_REALM} {}", user.name)))
        .chain(apis.map(|spec| (Kind::Api, spec.id.clone())))
        .chain(users)
        .chain(grants(false))
        .chain(grants(true))
        .chain(members.groups.keys().map(|name| (Kind::Group, key(name))))
        .chain(members.sources.keys().map(|name| (Kind::Source, key(name))))
        .chain(directory.bans().keys(realm).map(|key| (crate::ban::KIND, key)))
        .chain(members.keys.keys().map(|name| (Kind::SigningKey, key(name))))
        .chain(members.settings.iter().map(|_| (Kind::Security, realm.to_owned())));
    names.map(|(kind, key)| Write { kind, key, bytes: None }).collect()
}

pub fn list(draft: &Draft<'_>, page: &Page) -> Vec<Security> {
    let realms = draft.catalog.after(page.after()).map(|entry| (&entry.config.name, entry));
    page.select(realms).map(|entry| show(draft.directory, &entry.config.name)).collect()
}

pub fn switch(draft: &mut Draft<'_>, is_enabled: bool) -> Result<(), Refusal> {
    let before = draft.members(draft.realm).settings.clone().unwrap_or_default();
    let settings = Settings { is_enabled: Some(is_enabled), has_only_limits: false, ..before };
    draft.put_settings(draft.realm, settings)?;
    mark(draft);
    Ok(())
}

/// Voids the cached answers of the realm's authenticator and authorizer.
pub fn clear_decisions(draft: &mut Draft<'_>) -> Result<(), Refusal> {
    let Some(before) = &draft.members(draft.realm).settings else { return Ok(()) };
    let decisions = before.decisions.saturating_add(1).max(draft.wall_ms);
    draft.put_settings(draft.realm, Settings { decisions, ..before.clone() })
}

pub fn status(directory: &Directory, realm: &str) -> Switch {
    if directory.is_enabled(realm) { Switch::Enabled } else { Switch::Disabled }
}

/// With what it inherits.
pub fn show(directory: &Directory, realm: &str) -> Security {
    let own = directory.get(realm).and_then(|members| members.settings.clone()).unwrap_or_default();
    let issuers = directory.issuers(realm).into_iter().map(|issuer| {
        let mut shown = issuer.show();
        shown["key_ids"] = directory.keys_of(&issuer).map(|key| key.id).collect();
        shown.into()
    });
    let providers: Value = own.providers.iter().map(|(name, it)| (name.clone(), it.show())).collect();
    let (limits, minimums) = (directory.limits(realm), directory.minimums(realm));
    Security {
        uri: realm.to_owned(),
        description: own.description,
        security_status: status(directory, realm),
        allow_connections: directory.allows_connections(realm),
        authmethods: directory.methods(realm).iter().map(|method| method.name()).collect(),
        is_prototype: own.is_prototype,
        prototype_uri: Some(own.prototype).filter(|uri| !uri.is_empty()),
        is_sso_realm: own.is_sso_realm,
        sso_realm_uri: Some(own.sso_realm).filter(|uri| !uri.is_empty()),
        password_opts: directory.passwords(realm).show(),
        authenticator: directory.authenticator(realm).map(|it| show_authenticator(&it).into()),
        authorizer: directory.authorizer(realm).map(|it| show_authorizer(&it).into()),
        issuers: issuers.collect(),
        oauth2_opts: json!(directory.oauth(realm)).into(),
        oidc_providers: providers.into(),
        limits: Limits {
            sessions_max: Some(limits.sessions_max),
            user_sessions_max: Some(limits.user_sessions_max),
            message_rate_max: Some(limits.message_rate_max),
            user_message_rate_max: Some(limits.user_message_rate_max),
            username_bytes_min: Some(minimums.username_bytes),
            password_bytes_min: Some(minimums.password_bytes),
        },
        certificates: directory.certificates(realm).map(|it| json!(it).into()),
        wide_subscriptions: directory.has_wide_subscriptions(realm),
        wamp_opts: json!(directory.wamp_options(realm)).into(),
    }
}

/// Marks a stored realm as secured when it gets its first settings.
fn mark(draft: &mut Draft<'_>) {
    let Some((uri, settings)) = &draft.settings else { return };
    let is_stored = draft.catalog.get(uri).is_some_and(|entry| entry.origin == Origin::Store);
    if is_stored && !settings.has_only_limits && !draft.members(uri).is_secured {
        draft.then.push(write(uri, Some(realm::SECURE.to_vec())));
    }
}

fn write(realm: &str, bytes: Option<Vec<u8>>) -> Write {
    Write { kind: Kind::Realm, key: realm.to_owned(), bytes }
}

impl From<RealmError> for Refusal {
    fn from(error: RealmError) -> Self {
        let text = error.to_string();
        match error {
            RealmError::Unknown { .. } => Self::not_found(text),
            RealmError::Collision { .. } => Self::already_exists(text),
            RealmError::Full { .. } => Self::property_range_limit(text),
            RealmError::Administrators
            | RealmError::Name { .. }
            | RealmError::Reserved { .. }
            | RealmError::Configured { .. }
            | RealmError::History(_) => Self::invalid_value(text),
        }
    }
}

/// Users, groups, sources or grants of one order.
const LIST_MAX: usize = 100_000;

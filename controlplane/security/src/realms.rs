//! Procedures about realms.

use crate::access::{put_grants, put_sources};
use crate::data::Data;
use crate::directory::Directory;
use crate::password::Secrets;
use crate::plan::{Call, Context, Draft, NOBODY, Plan, Put, Write, shown};
use crate::refusal::Refusal;
use crate::settings::Settings;
use crate::user::show_meta;
use crate::{administrators, dynamic_auth, groups, users};
use base::limits::URI_BYTES_MAX;
use model::config::RealmConfig;
use model::security::order::ADMIN_REALM;
use model::snapshot::Anonymous;
use procedures::Page;
use procedures::table::RealmLoad;
use serde_json::{Value, json};
use store::catalog::{Origin, RealmError};
use store::realm;
use store::value::Kind;

/// The rules of a realm are stored and sent before the realm, so that nobody joins it without them.
pub fn create(
    context: Context<'_>,
    call: &Call,
    secrets: &mut Secrets,
    data: Value,
) -> Result<Plan, Refusal> {
    let mut data = Data::new("realm", data)?;
    let uri = data.required("uri", URI_BYTES_MAX)?;
    let config = RealmConfig::named(&uri);
    if context.catalog.get(&uri).is_some() {
        return Err(Refusal::already_exists(format!("there is a realm {uri:?}")));
    }
    context.catalog.check_put(&config, 0)?;
    let mut draft = Draft::new(context);
    put(&mut draft, call, secrets, &uri, data, true)?;
    let then = vec![Write {
        kind: Kind::Realm,
        key: uri.clone(),
        bytes: Some(realm::secured(realm::encode(&config))),
    }];
    Ok(Plan { then, ..Plan::write(draft, move |directory| show(directory, &uri)) })
}

pub fn update(
    context: Context<'_>,
    call: &Call,
    secrets: &mut Secrets,
    data: Value,
) -> Result<Plan, Refusal> {
    let mut data = Data::new("realm", data)?;
    if data.text("uri", URI_BYTES_MAX)?.is_some_and(|uri| uri != call.realm) {
        return Err(Refusal::invalid_value("the uri of a realm cannot change"));
    }
    let mut draft = Draft::new(context);
    put(&mut draft, call, secrets, &call.realm, data, false)?;
    Ok(shows(draft, call))
}

/// Creates or updates a realm. Other nodes may do the same, so new objects yield to those that they have.
pub fn load(
    context: Context<'_>,
    call: &Call,
    secrets: &mut Secrets,
    it: RealmLoad,
) -> Result<Plan, Refusal> {
    let mut data = Data::new("realm", it.realm)?;
    let uri = data.required("uri", URI_BYTES_MAX)?;
    let mut config = RealmConfig::named(&uri);
    if uri == ADMIN_REALM {
        config.anonymous = Anonymous::Nobody;
    }
    let is_new = context.catalog.get(&uri).is_none() && it.configured != Some(true);
    let mut then = Vec::new();
    context.catalog.check_name(&uri)?;
    if is_new {
        context.catalog.check_put(&config, 0)?;
        then.push(Write {
            kind: Kind::Realm,
            key: uri.clone(),
            bytes: Some(realm::secured(realm::initial(&config))),
        });
    }
    let mut draft = Draft::new(context);
    put(&mut draft, call, secrets, &uri, data, is_new)?;
    then.extend(mark(&draft));
    draft.writes.values_mut().flatten().for_each(|patch| patch.is_initial = patch.is_new);
    let answer = json!({ "uri": uri, "changed": draft.writes.len() + then.len() });
    Ok(Plan { then, ..Plan::write(draft, |_| answer) })
}

/// Puts settings, groups, users, sources and grants of a realm. Those that are there are changed.
fn put(
    draft: &mut Draft<'_>,
    call: &Call,
    secrets: &mut Secrets,
    uri: &str,
    mut data: Data,
    is_new: bool,
) -> Result<(), Refusal> {
    // Fields that only the read form or only Bondy has.
    for name in ["security_status", "public_keys", "private_keys", "encryption_keys", "info"] {
        data.take(name);
    }
    let is_only_limits = !is_new && data.sets_only("limits", &["authenticator", "authorizer", "issuers"]);
    let mut lists =
        ["groups", "users", "sources", "grants"].into_iter().map(|name| data.list(name, LIST_MAX));
    let mut list = || lists.next().expect("four").map(Option::unwrap_or_default);
    let (groups, users, sources, grants) = (list()?, list()?, list()?, list()?);
    drop(lists);
    let before = draft.context.members(uri).settings.as_ref();
    let mut settings = before.cloned().unwrap_or_default();
    settings.has_only_limits = is_only_limits && before.is_none_or(|before| before.has_only_limits);
    // Another node may have made the realm, whose settings are still on their way.
    let is_first = is_new || before.is_none() && draft.context.members(uri).is_secured;
    settings.change(&mut data, is_first)?;
    data.end()?;
    put_settings(draft, uri, settings)?;
    let call = Call { realm: uri.to_owned(), args: Vec::new(), ..call.clone() };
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
    for (at, data) in users.into_iter().enumerate() {
        users::put(draft, &call, secrets, data, Put::Load)
            .map_err(|refusal| refusal.of_entry("users", at))?;
    }
    // The users are missing from the draft until their passwords are derived.
    if secrets.is_waiting() {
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
    let directory = draft.context.directory;
    let before = draft.context.members(uri).settings.as_ref();
    if uri == ADMIN_REALM && (settings.authenticator.is_some() || settings.authorizer.is_some()) {
        let text = "administrators must get in when no procedure answers, so their realm asks none";
        return Err(Refusal::invalid_value(text));
    }
    let of = |realm: &str| draft.context.members(realm).settings.as_ref();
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
    draft.put(Kind::Security, (uri, ""), before.map(Settings::fields), settings.fields())?;
    draft.settings = Some((uri.to_owned(), settings));
    Ok(())
}

/// The realm goes first, then its rules. With users left it takes `force`.
pub fn delete(context: Context<'_>, call: &Call, force: bool) -> Result<Plan, Refusal> {
    let realm = &call.realm;
    context.catalog.check_remove(realm)?;
    let members = context.members(realm);
    if !members.users.is_empty() && !force {
        let text = format!("realm {realm:?} has {} users; force: true deletes them too", members.users.len());
        return Err(Refusal::active_users(text));
    }
    if let Some(other) = context.directory.dependents(realm).next() {
        return Err(Refusal::invalid_value(format!("realm {other:?} depends on realm {realm:?}")));
    }
    let writes = vec![Write { kind: Kind::Realm, key: realm.clone(), bytes: None }];
    Ok(Plan { writes, then: remove(context.directory, realm), answer: Box::new(|_| Value::Null) })
}

/// Deletes everything that belongs to a realm. Other nodes get the parts one by one, so what restricts others
/// goes after them: grants before denials, users before sources, and last the settings, without which nothing
/// is checked.
pub fn remove(directory: &Directory, realm: &str) -> Vec<Write> {
    let members = directory.get(realm).unwrap_or(&NOBODY);
    let tokens = administrators::tokens(directory).map(|(_, stored)| &stored.user);
    let tokens = tokens.filter(|user| show_meta(&user.meta)["realm"] == realm);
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
        .chain(members.keys.keys().map(|name| (Kind::SigningKey, key(name))))
        .chain(members.settings.iter().map(|_| (Kind::Security, realm.to_owned())));
    names.map(|(kind, key)| Write { kind, key, bytes: None }).collect()
}

pub fn get(context: Context<'_>, call: &Call) -> Result<Plan, Refusal> {
    Ok(Plan::answer(show(context.directory, &call.realm)))
}

pub fn list(context: Context<'_>, page: &Page) -> Result<Plan, Refusal> {
    let realms = context.catalog.after(page.after()).map(|entry| (&entry.config.name, entry));
    Ok(Plan::answer(page.select(realms).map(|entry| show(context.directory, &entry.config.name)).collect()))
}

pub fn switch(context: Context<'_>, call: &Call, is_enabled: bool) -> Result<Plan, Refusal> {
    let before = context.members(&call.realm).settings.as_ref();
    let settings = Settings {
        is_enabled: Some(is_enabled),
        has_only_limits: false,
        ..before.cloned().unwrap_or_default()
    };
    let mut draft = Draft::new(context);
    draft.put(Kind::Security, (&call.realm, ""), before.map(Settings::fields), settings.fields())?;
    draft.settings = Some((call.realm.clone(), settings));
    Ok(Plan { then: mark(&draft), ..Plan::write(draft, |_| Value::Null) })
}

/// Voids the cached answers of the realm's authenticator and authorizer.
pub fn clear_decisions(context: Context<'_>, call: &Call) -> Result<Plan, Refusal> {
    let mut draft = Draft::new(context);
    if let Some(before) = &context.members(&call.realm).settings {
        let decisions = before.decisions.saturating_add(1).max(context.wall_ms);
        let settings = Settings { decisions, ..before.clone() };
        draft.put(Kind::Security, (&call.realm, ""), Some(before.fields()), settings.fields())?;
    }
    Ok(Plan::write(draft, |_| Value::Null))
}

pub fn status(context: Context<'_>, call: &Call) -> Result<Plan, Refusal> {
    Ok(Plan::answer(json!(security_status(context.directory, &call.realm))))
}

pub fn is_enabled(context: Context<'_>, call: &Call) -> Result<Plan, Refusal> {
    Ok(Plan::answer(json!(context.directory.is_enabled(&call.realm))))
}

fn security_status(directory: &Directory, realm: &str) -> &'static str {
    if directory.is_enabled(realm) { "enabled" } else { "disabled" }
}

/// With what it inherits.
fn show(directory: &Directory, realm: &str) -> Value {
    let settings = directory.get(realm).and_then(|members| members.settings.clone()).unwrap_or_default();
    let mut shown = settings.show();
    shown["uri"] = json!(realm);
    shown["security_status"] = json!(security_status(directory, realm));
    shown["allow_connections"] = json!(directory.allows_connections(realm));
    shown["authmethods"] = directory.methods(realm).iter().map(|method| method.name()).collect();
    shown["password_opts"] = directory.passwords(realm).show();
    shown["authenticator"] =
        directory.authenticator(realm).as_ref().map(dynamic_auth::show_authenticator).into();
    shown["authorizer"] = directory.authorizer(realm).as_ref().map(dynamic_auth::show_authorizer).into();
    let issuers = directory.issuers(realm).into_iter().map(|issuer| {
        let mut shown = issuer.show();
        shown["key_ids"] = directory.keys_of(&issuer).map(|key| key.id).collect();
        shown
    });
    shown["issuers"] = issuers.collect();
    shown["oauth2_opts"] = json!(directory.oauth(realm));
    shown["oidc_providers"] = settings.providers.iter().map(|(name, it)| (name.clone(), it.show())).collect();
    shown["limits"] = json!(directory.limits(realm));
    let minimums = directory.minimums(realm);
    shown["limits"]["username_bytes_min"] = minimums.username_bytes.into();
    shown["limits"]["password_bytes_min"] = minimums.password_bytes.into();
    shown
}

/// Marks a stored realm as secured when it gets its first settings.
fn mark(draft: &Draft<'_>) -> Vec<Write> {
    let unmarked = draft.settings.iter().filter(|(uri, settings)| {
        let is_stored = draft.context.catalog.get(uri).is_some_and(|entry| entry.origin == Origin::Store);
        is_stored && !settings.has_only_limits && !draft.context.members(uri).is_secured
    });
    unmarked
        .map(|(uri, _)| Write { kind: Kind::Realm, key: uri.clone(), bytes: Some(realm::SECURE.to_vec()) })
        .collect()
}

fn shows(draft: Draft<'_>, call: &Call) -> Plan {
    let realm = call.realm.clone();
    Plan { then: mark(&draft), ..Plan::write(draft, move |directory| show(directory, &realm)) }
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

//! Procedures about users.

use crate::data::Data;
use crate::names;
use crate::plan::{Draft, Interrupt, Later, Put, add_to, shown};
use crate::refusal::Refusal;
use crate::roles::{find_groups, grants_of, is_group, leave_groups, remove_role};
use crate::user::{ALIASES_MAX, StoredUser};
use model::security::folded;
use procedures::table::{UserChangePassword, UserList};
use procedures::types::{Grant, User};
use procedures::{GROUPS_MAX, Page};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use store::value::Kind;

pub fn add(draft: &mut Draft<'_>, data: Value) -> Result<Later<User>, Refusal> {
    put(draft, draft.realm, data, Put::Add).map(|name| shows(draft, name))
}

pub fn update(draft: &mut Draft<'_>, username: &str, mut data: Value) -> Result<Later<User>, Refusal> {
    let name = &find(draft, username)?.user.name;
    let is_its = |given: &str| draft.members(draft.realm).user_named(&folded(given)) == Some(name);
    if let Value::Object(fields) = &mut data
        && let Some(given) = fields.insert("username".to_owned(), json!(name))
        && !given.is_null()
        && !given.as_str().is_some_and(is_its)
    {
        return Err(Refusal::invalid_value("the username of a user cannot change"));
    }
    put(draft, draft.realm, data, Put::Update).map(|name| shows(draft, name))
}

/// Puts a user as `data` describes it. Returns its name.
pub fn put(draft: &mut Draft<'_>, realm: &str, data: Value, mode: Put) -> Result<String, Refusal> {
    let password_bytes = data["password"].as_str().map(str::len);
    let mut data = Data::new("user", data)?;
    let name = names::user(&data.required("username", names::BYTES_MAX)?)?;
    let members = draft.members(realm);
    let before = members.users.get(&name);
    let has_alias = members.aliases.contains_key(&name);
    if mode == Put::Add && (before.is_some() || has_alias) || before.is_none() && has_alias {
        return Err(Refusal::already_exists(format!("there is a user {name:?} in realm {realm:?}")));
    }
    if before.is_none() && is_group(draft, realm, &name) {
        return Err(Refusal::already_exists(format!("{name:?} is a group; roles need different names")));
    }
    let mut user = before.cloned().unwrap_or_default();
    user.user.name.clone_from(&name);
    // The credential may be that of the SSO realm.
    if mode == Put::Load
        && let Some(stored) = draft.directory.user(realm, &name)
    {
        draft.secrets.renew(realm, stored);
    }
    user.change(data, draft.passwords(realm), draft.secrets)?;
    let own_names: BTreeSet<_> = user.user.aliases.iter().chain([&name]).collect();
    let minimums = draft.minimums(if user.sso_realm.is_empty() { realm } else { &user.sso_realm });
    password_bytes.map(|bytes| minimums.check_password(bytes)).transpose()?;
    // Names that are there stay when the minimum rises.
    for own in own_names.iter().filter(|own| members.user_named(own).is_none()) {
        minimums.check_name(own)?;
    }
    if let Some(twice) = own_names.into_iter().find(|own| !draft.user_names.insert((*own).clone())) {
        return Err(Refusal::already_exists(format!("{twice:?} names an earlier user of the list too")));
    }
    if draft.secrets.is_waiting() {
        return Ok(name);
    }
    user.user.groups = find_groups(draft, realm, &user.user.groups)?;
    for alias in &user.user.aliases {
        check_alias(draft, realm, &name, alias)?;
    }
    if !user.sso_realm.is_empty() {
        put_in_sso_realm(draft, realm, &mut user)?;
    }
    let old = before.map(|before| &before.user);
    // A new user must not get in by the tickets of an earlier one of its name.
    let has_other_credentials = old.is_none_or(|old| {
        old.password != user.user.password || old.authorized_keys != user.user.authorized_keys
    });
    let has_other_home = before.is_some_and(|before| before.sso_realm != user.sso_realm);
    if has_other_credentials
        || has_other_home
        || user.user.is_disabled && old.is_some_and(|old| !old.is_disabled)
    {
        user.end_tickets(draft.wall_ms);
    }
    draft.put_user(realm, &user)?;
    Ok(name)
}

/// The credentials and aliases of such a user are kept in the SSO realm.
fn put_in_sso_realm(draft: &mut Draft<'_>, realm: &str, user: &mut StoredUser) -> Result<(), Refusal> {
    let (name, sso_realm) = (user.user.name.clone(), user.sso_realm.as_str());
    if draft.sso_realm(realm) != Some(sso_realm) {
        let text = format!("realm {realm:?} is not linked to an SSO realm {:?}", shown(sso_realm));
        return Err(Refusal::invalid_value(text));
    }
    let there = draft.members(sso_realm).users.get(&name);
    let password = user.user.password.take();
    let keys = std::mem::take(&mut user.user.authorized_keys);
    let aliases = std::mem::take(&mut user.user.aliases);
    let has_any = password.is_some() || !keys.is_empty() || !aliases.is_empty();
    if !has_any {
        let missing = || Refusal::no_such_users(format!("there is no user {name:?} in realm {sso_realm:?}"));
        return there.map(drop).ok_or_else(missing);
    }
    // It would give an administrator of one realm the accounts of others.
    if there.is_some() && !draft.asker.is_operator {
        let text = format!("user {name:?} exists in realm {sso_realm:?}; change its credentials there");
        return Err(Refusal::already_exists(text));
    }
    let mut wanted = there.cloned().unwrap_or_default();
    wanted.user.name.clone_from(&name);
    if password.is_some() {
        wanted.user.password = password;
    }
    if !keys.is_empty() {
        wanted.user.authorized_keys = keys;
    }
    if !aliases.is_empty() {
        wanted.user.aliases = aliases;
        for alias in &wanted.user.aliases {
            check_alias(draft, sso_realm, &name, alias)?;
        }
    }
    if there.is_none_or(|there| there.fields() != wanted.fields()) {
        wanted.end_tickets(draft.wall_ms);
    }
    draft.put_user(sso_realm, &wanted)
}

/// Whether `alias` may be another name of `name`.
fn check_alias(draft: &Draft<'_>, realm: &str, name: &str, alias: &str) -> Result<(), Refusal> {
    let holder = draft.members(realm).user_named(alias);
    if holder.is_some_and(|holder| holder != name) || alias == name || is_group(draft, realm, alias) {
        return Err(Refusal::already_exists(format!("{alias:?} is taken in realm {realm:?}")));
    }
    Ok(())
}

pub fn list(draft: &Draft<'_>, it: UserList) -> Result<Vec<User>, Refusal> {
    let UserList { page, group, enabled } = it;
    let group =
        Data::new("filter", json!({ "group": group }))?.text("group", names::BYTES_MAX)?.unwrap_or_default();
    let users = draft.members(draft.realm).users.range::<str, _>(page.range());
    let users = users.filter(|(_, StoredUser { user, .. })| {
        (group.is_empty() || user.groups.contains(&group)) && enabled != Some(user.is_disabled)
    });
    Ok(page.select(users).map(StoredUser::show).collect())
}

/// With what it has in realms that are linked to this SSO realm, or a later user of that name would have it.
pub fn delete(draft: &mut Draft<'_>, username: &str) -> Result<(), Refusal> {
    let name = &find(draft, username)?.user.name;
    draft.delete(Kind::User, draft.realm, name);
    remove_role(draft, draft.realm, name);
    let directory = draft.directory;
    for realm in directory.dependents(draft.realm) {
        match draft.members(realm).users.get(name) {
            Some(user) if user.sso_realm == draft.realm => draft.delete(Kind::User, realm, name),
            None if directory.sso_realm(realm) == Some(draft.realm) => {}
            _ => continue,
        }
        remove_role(draft, realm, name);
    }
    Ok(())
}

pub fn enable(draft: &mut Draft<'_>, username: &str, is_enabled: bool) -> Result<Later<User>, Refusal> {
    let mut user = find(draft, username)?.clone();
    user.user.is_disabled = !is_enabled;
    if !is_enabled {
        user.end_tickets(draft.wall_ms);
    }
    save(draft, user)
}

/// The old password is needed where the password counts in other realms too.
pub fn change_password(draft: &mut Draft<'_>, it: UserChangePassword) -> Result<(), Interrupt> {
    let StoredUser { user: local, sso_realm, .. } = find(draft, &it.user)?;
    let (name, realm) = (&local.name, if sso_realm.is_empty() { draft.realm } else { sso_realm });
    let missing = || Refusal::no_such_users(format!("there is no user {name:?} in realm {realm:?}"));
    let mut user = draft.members(realm).users.get(name).ok_or_else(missing)?.clone();
    let (wanted, old) = (it.new_password, it.old_password.map(Some).or(it.old));
    if realm != draft.realm && !draft.asker.is_operator && old.is_none() {
        let text =
            format!("the password counts in realm {realm:?} too; to change it here, the old one is needed");
        return Err(Refusal::missing_required_value(text).into());
    }
    if let Some(old) = old {
        let old = old.ok_or_else(|| Refusal::invalid_argument("the old password must be a text"))?;
        let wrong = || Refusal::bad_signature("the old password is wrong");
        let credential = user.user.password.as_ref().ok_or_else(wrong)?;
        if !draft.secrets.check(name, old, credential).ok_or(Interrupt::Waiting)? {
            return Err(wrong().into());
        }
    }
    draft.directory.minimums(realm).check_password(wanted.len())?;
    let options = draft.directory.passwords(realm).after(user.user.password.as_ref());
    user.user.password = draft.secrets.derive(name, wanted, options)?;
    user.end_tickets(draft.wall_ms);
    draft.put_user(realm, &user)?;
    draft.writes.values_mut().flatten().for_each(|patch| patch.is_initial = it.initial == Some(true));
    Ok(())
}

pub fn add_alias(draft: &mut Draft<'_>, username: &str, alias: &str) -> Result<Later<User>, Refusal> {
    let (mut user, alias) = (find(draft, username)?.clone(), names::user(alias)?);
    draft.directory.minimums(draft.realm).check_name(&alias)?;
    check_alias(draft, draft.realm, &user.user.name, &alias)?;
    if !user.sso_realm.is_empty() {
        let text = format!("the aliases of this user are kept in realm {:?}", user.sso_realm);
        return Err(Refusal::invalid_value(text));
    }
    add_to(&mut user.user.aliases, vec![alias], ALIASES_MAX, "aliases")?;
    save(draft, user)
}

pub fn remove_alias(draft: &mut Draft<'_>, username: &str, alias: &str) -> Result<Later<User>, Refusal> {
    let (mut user, alias) = (find(draft, username)?.clone(), folded(alias));
    user.user.aliases.retain(|other| *other != alias);
    save(draft, user)
}

pub fn join(draft: &mut Draft<'_>, username: &str, groups: &[String]) -> Result<Later<User>, Refusal> {
    let groups = find_groups(draft, draft.realm, groups)?;
    let mut user = find(draft, username)?.clone();
    add_to(&mut user.user.groups, groups, GROUPS_MAX, "groups")?;
    save(draft, user)
}

pub fn leave(draft: &mut Draft<'_>, username: &str, groups: &[String]) -> Result<Later<User>, Refusal> {
    let mut user = find(draft, username)?.clone();
    leave_groups(draft, &mut user.user.groups, groups);
    save(draft, user)
}

/// A user's permissions: its own grants, those of its groups and those of all.
pub fn grants(draft: &Draft<'_>, username: &str, page: &Page) -> Result<Vec<Grant>, Refusal> {
    let user = &find(draft, username)?.user;
    Ok(grants_of(draft, page, Some((&user.name, &user.groups))))
}

/// A user by its name or an alias.
pub fn find<'a>(draft: &Draft<'a>, username: &str) -> Result<&'a StoredUser, Refusal> {
    let (name, members) = (folded(username), draft.members(draft.realm));
    let user = members.user_named(&name).and_then(|name| members.users.get(name));
    user.ok_or_else(|| draft.missing("user", &name))
}

fn save(draft: &mut Draft<'_>, user: StoredUser) -> Result<Later<User>, Refusal> {
    draft.put_user(draft.realm, &user).map(|()| shows(draft, user.user.name))
}

fn shows(draft: &Draft<'_>, name: String) -> Later<User> {
    let realm = draft.realm.to_owned();
    Box::new(move |directory| directory.get(&realm)?.users.get(&name).map(StoredUser::show))
}

//! Procedures about users.

use crate::data::Data;
use crate::names;
use crate::password::Secrets;
use crate::plan::{Call, Context, Draft, Plan, Put, add_to, shown};
use crate::refusal::Refusal;
use crate::roles::{find_groups, grants_of, is_group, leave_groups, remove_role};
use crate::user::{ALIASES_MAX, StoredUser};
use model::security::folded;
use procedures::table::{UserChangePassword, UserList};
use procedures::{GROUPS_MAX, Page};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use store::value::Kind;

pub fn add(context: Context<'_>, call: &Call, secrets: &mut Secrets, data: Value) -> Result<Plan, Refusal> {
    let mut draft = Draft::new(context);
    let name = put(&mut draft, call, secrets, data, Put::Add)?;
    Ok(shows(draft, call, name))
}

pub fn update(
    context: Context<'_>,
    call: &Call,
    secrets: &mut Secrets,
    username: &str,
    mut data: Value,
) -> Result<Plan, Refusal> {
    let (name, _) = find(context, call, username)?;
    let is_its = |given: &str| context.members(&call.realm).user_named(&folded(given)) == Some(&name);
    if let Value::Object(fields) = &mut data
        && let Some(given) = fields.insert("username".to_owned(), json!(name))
        && !given.is_null()
        && !given.as_str().is_some_and(is_its)
    {
        return Err(Refusal::invalid_value("the username of a user cannot change"));
    }
    let mut draft = Draft::new(context);
    let name = put(&mut draft, call, secrets, data, Put::Update)?;
    Ok(shows(draft, call, name))
}

/// Puts a user of the call's realm as `data` describes it. Returns its name.
pub fn put(
    draft: &mut Draft<'_>,
    call: &Call,
    secrets: &mut Secrets,
    data: Value,
    mode: Put,
) -> Result<String, Refusal> {
    let (context, realm) = (draft.context, call.realm.as_str());
    let password_bytes = data["password"].as_str().map(str::len);
    let mut data = Data::new("user", data)?;
    let name = names::user(&data.required("username", names::BYTES_MAX)?)?;
    let members = context.members(realm);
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
    if mode == Put::Load {
        // The credential may be that of the SSO realm.
        let stored = context.directory.user(realm, &name);
        if let Some(stored) = stored {
            secrets.renew(realm, stored);
        }
    }
    user.change(data, draft.passwords(realm), secrets)?;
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
    if secrets.is_waiting() {
        return Ok(name);
    }
    user.user.groups = find_groups(draft, realm, &user.user.groups)?;
    for alias in &user.user.aliases {
        check_alias(draft, realm, &name, alias)?;
    }
    if !user.sso_realm.is_empty() {
        put_in_sso_realm(draft, call, &mut user)?;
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
        user.end_tickets(context.wall_ms);
    }
    draft.put(Kind::User, (realm, &name), before.map(StoredUser::fields), user.fields())?;
    Ok(name)
}

/// The credentials and aliases of such a user are kept in the SSO realm.
fn put_in_sso_realm(draft: &mut Draft<'_>, call: &Call, user: &mut StoredUser) -> Result<(), Refusal> {
    let (context, name) = (draft.context, user.user.name.clone());
    let sso_realm = user.sso_realm.as_str();
    if draft.sso_realm(&call.realm) != Some(sso_realm) {
        let text = format!("realm {:?} is not linked to an SSO realm {:?}", call.realm, shown(sso_realm));
        return Err(Refusal::invalid_value(text));
    }
    let there = context.members(sso_realm).users.get(&name);
    let password = user.user.password.take();
    let keys = std::mem::take(&mut user.user.authorized_keys);
    let aliases = std::mem::take(&mut user.user.aliases);
    let has_any = password.is_some() || !keys.is_empty() || !aliases.is_empty();
    if !has_any {
        let missing = || Refusal::no_such_users(format!("there is no user {name:?} in realm {sso_realm:?}"));
        return there.map(drop).ok_or_else(missing);
    }
    // It would give an administrator of one realm the accounts of others.
    if there.is_some() && !call.asker.is_operator {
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
        wanted.end_tickets(context.wall_ms);
    }
    let before = there.map(StoredUser::fields);
    draft.put(Kind::User, (sso_realm, &name), before, wanted.fields())
}

/// Whether `alias` may be another name of `name`.
fn check_alias(draft: &mut Draft<'_>, realm: &str, name: &str, alias: &str) -> Result<(), Refusal> {
    let holder = draft.context.members(realm).user_named(alias);
    if holder.is_some_and(|holder| holder != name) || alias == name || is_group(draft, realm, alias) {
        return Err(Refusal::already_exists(format!("{alias:?} is taken in realm {realm:?}")));
    }
    Ok(())
}

pub fn get(context: Context<'_>, call: &Call, username: &str) -> Result<Plan, Refusal> {
    let (_, user) = find(context, call, username)?;
    Ok(Plan::answer(user.show()))
}

pub fn list(context: Context<'_>, call: &Call, it: UserList) -> Result<Plan, Refusal> {
    let UserList { page, group, enabled } = it;
    let group =
        Data::new("filter", json!({ "group": group }))?.text("group", names::BYTES_MAX)?.unwrap_or_default();
    let users = context.members(&call.realm).users.range::<str, _>(page.range());
    let users = users.filter(|(_, StoredUser { user, .. })| {
        (group.is_empty() || user.groups.contains(&group)) && enabled != Some(user.is_disabled)
    });
    Ok(Plan::answer(page.select(users).map(StoredUser::show).collect()))
}

/// With what it has in realms that are linked to this SSO realm, or a later user of that name would have it.
pub fn delete(context: Context<'_>, call: &Call, username: &str) -> Result<Plan, Refusal> {
    let (name, _) = find(context, call, username)?;
    let mut draft = Draft::new(context);
    draft.delete(Kind::User, (&call.realm, &name));
    remove_role(&mut draft, &call.realm, &name);
    let directory = context.directory;
    for realm in directory.dependents(&call.realm) {
        match context.members(realm).users.get(&name) {
            Some(user) if user.sso_realm == call.realm => draft.delete(Kind::User, (realm, &name)),
            None if directory.sso_realm(realm) == Some(&call.realm) => {}
            _ => continue,
        }
        remove_role(&mut draft, realm, &name);
    }
    Ok(Plan::write(draft, |_| Value::Null))
}

pub fn enable(context: Context<'_>, call: &Call, username: &str) -> Result<Plan, Refusal> {
    change(context, call, username, |user| {
        user.user.is_disabled = false;
        Ok(())
    })
}

pub fn disable(context: Context<'_>, call: &Call, username: &str) -> Result<Plan, Refusal> {
    change(context, call, username, |user| {
        user.user.is_disabled = true;
        user.end_tickets(context.wall_ms);
        Ok(())
    })
}

pub fn is_enabled(context: Context<'_>, call: &Call, username: &str) -> Result<Plan, Refusal> {
    let (_, user) = find(context, call, username)?;
    Ok(Plan::answer(json!(!user.user.is_disabled)))
}

/// The old password is needed where the password counts in other realms too.
pub fn change_password(
    context: Context<'_>,
    call: &Call,
    secrets: &mut Secrets,
    it: UserChangePassword,
) -> Result<Plan, Refusal> {
    let (name, local) = find(context, call, &it.user)?;
    let realm = if local.sso_realm.is_empty() { &call.realm } else { &local.sso_realm };
    let missing = || Refusal::no_such_users(format!("there is no user {name:?} in realm {realm:?}"));
    let before = context.members(realm).users.get(&name).ok_or_else(missing)?;
    let (wanted, old) = (it.new_password, it.old_password.map(Some).or(it.old));
    let is_foreign = *realm != call.realm && !call.asker.is_operator;
    if is_foreign && old.is_none() {
        return Err(Refusal::missing_required_value(format!(
            "the password counts in realm {realm:?} too; to change it here, the old one is needed"
        )));
    }
    if let Some(old) = old {
        let old = old.ok_or_else(|| Refusal::invalid_argument("the old password must be a text"))?;
        let wrong = || Refusal::bad_signature("the old password is wrong");
        let credential = before.user.password.as_ref().ok_or_else(wrong)?;
        match secrets.check(&name, old, credential) {
            Some(false) => return Err(wrong()),
            Some(true) => {}
            None => return Ok(Plan::answer(Value::Null)),
        }
    }
    context.directory.minimums(realm).check_password(wanted.len())?;
    let mut user = before.clone();
    let options = context.directory.passwords(realm).after(before.user.password.as_ref());
    user.user.password = secrets.derive(&name, wanted, options)?;
    user.end_tickets(context.wall_ms);
    let mut draft = Draft::new(context);
    draft.put(Kind::User, (realm, &name), Some(before.fields()), user.fields())?;
    draft.writes.values_mut().flatten().for_each(|patch| patch.is_initial = it.initial == Some(true));
    Ok(Plan::write(draft, |_| Value::Null))
}

pub fn add_alias(context: Context<'_>, call: &Call, username: &str, alias: &str) -> Result<Plan, Refusal> {
    let (name, _) = find(context, call, username)?;
    let alias = names::user(alias)?;
    context.directory.minimums(&call.realm).check_name(&alias)?;
    check_alias(&mut Draft::new(context), &call.realm, &name, &alias)?;
    change(context, call, username, |user| {
        if !user.sso_realm.is_empty() {
            let text = format!("the aliases of this user are kept in realm {:?}", user.sso_realm);
            return Err(Refusal::invalid_value(text));
        }
        add_to(&mut user.user.aliases, vec![alias], ALIASES_MAX, "aliases")
    })
}

pub fn remove_alias(context: Context<'_>, call: &Call, username: &str, alias: &str) -> Result<Plan, Refusal> {
    let alias = folded(alias);
    change(context, call, username, |user| {
        user.user.aliases.retain(|other| *other != alias);
        Ok(())
    })
}

pub fn add_groups(
    context: Context<'_>,
    call: &Call,
    username: &str,
    groups: &[String],
) -> Result<Plan, Refusal> {
    let groups = find_groups(&Draft::new(context), &call.realm, groups)?;
    change(context, call, username, |user| add_to(&mut user.user.groups, groups, GROUPS_MAX, "groups"))
}

pub fn remove_groups(
    context: Context<'_>,
    call: &Call,
    username: &str,
    groups: &[String],
) -> Result<Plan, Refusal> {
    change(context, call, username, |user| {
        leave_groups(&Draft::new(context), &call.realm, &mut user.user.groups, groups);
        Ok(())
    })
}

/// A user's permissions: its own grants, those of its groups and those of all.
pub fn grants(context: Context<'_>, call: &Call, username: &str, page: &Page) -> Result<Plan, Refusal> {
    let (name, user) = find(context, call, username)?;
    grants_of(context, call, page, Some((&name, &user.user.groups)))
}

/// A user by its name or an alias, and its own name.
pub fn find<'a>(
    context: Context<'a>,
    call: &Call,
    username: &str,
) -> Result<(String, &'a StoredUser), Refusal> {
    let name = folded(username);
    let members = context.members(&call.realm);
    let user = members.user_named(&name).and_then(|name| members.users.get_key_value(name));
    let missing =
        || Refusal::not_found(format!("there is no user {:?} in realm {:?}", shown(&name), call.realm));
    user.map(|(name, user)| (name.clone(), user)).ok_or_else(missing)
}

fn change(
    context: Context<'_>,
    call: &Call,
    username: &str,
    change: impl FnOnce(&mut StoredUser) -> Result<(), Refusal>,
) -> Result<Plan, Refusal> {
    let (name, before) = find(context, call, username)?;
    let mut user = before.clone();
    change(&mut user)?;
    let mut draft = Draft::new(context);
    draft.put(Kind::User, (&call.realm, &name), Some(before.fields()), user.fields())?;
    Ok(shows(draft, call, name))
}

fn shows(draft: Draft<'_>, call: &Call, name: String) -> Plan {
    let realm = call.realm.clone();
    Plan::write(draft, move |directory| {
        directory.get(&realm).and_then(|members| members.users.get(&name)).map(StoredUser::show).into()
    })
}

//! Procedures about groups.

use crate::data::Data;
use crate::plan::{Draft, Later, Put, add_to, key};
use crate::refusal::Refusal;
use crate::roles::{find_groups, grants_of, leave_groups, remove_role};
use crate::{group, names};
use model::security::{Group, folded};
use procedures::{GROUPS_MAX, Page, types};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use store::value::Kind;

pub fn add(draft: &mut Draft<'_>, data: Value) -> Result<Later<types::Group>, Refusal> {
    put(draft, draft.realm, data, Put::Add).map(|name| shows(draft, name))
}

pub fn update(draft: &mut Draft<'_>, name: &str, mut data: Value) -> Result<Later<types::Group>, Refusal> {
    let before = find(draft, name)?;
    if let Value::Object(fields) = &mut data
        && let Some(given) = fields.insert("name".to_owned(), json!(before.name))
        && !given.is_null()
        && given.as_str().map(folded) != Some(folded(&before.name))
    {
        return Err(Refusal::invalid_value("the name of a group cannot change"));
    }
    put(draft, draft.realm, data, Put::Update).map(|name| shows(draft, name))
}

/// Puts a group as `data` describes it. Returns its name.
pub fn put(draft: &mut Draft<'_>, realm: &str, data: Value, mode: Put) -> Result<String, Refusal> {
    let mut data = Data::new("group", data)?;
    let name = data.required("name", names::BYTES_MAX)?;
    names::group(&name)?;
    let members = draft.members(realm);
    let before = members.groups.get(&name);
    if mode == Put::Add && before.is_some() {
        return Err(Refusal::already_exists(format!("there is a group {name:?} in realm {realm:?}")));
    }
    let is_user = members.user_named(&folded(&name)).is_some()
        || draft.writes.contains_key(&(Kind::User, key(realm, &folded(&name))));
    if before.is_none() && is_user {
        return Err(Refusal::already_exists(format!("{name:?} is a user; roles need different names")));
    }
    let mut wanted = before.cloned().unwrap_or(Group { name: name.clone(), ..Group::default() });
    group::change(&mut wanted, data)?;
    put_checked(draft, realm, &mut wanted)?;
    draft.group_names.insert(key(realm, &folded(&name)), name.clone());
    Ok(name)
}

/// Groups of one order may name each other in any order, so cycles are looked for in what it makes of them.
fn put_checked(draft: &mut Draft<'_>, realm: &str, wanted: &mut Group) -> Result<(), Refusal> {
    wanted.groups = find_groups(draft, realm, &wanted.groups)?;
    let name = &wanted.name;
    let (mut seen, mut open) = (BTreeSet::new(), wanted.groups.clone());
    while let Some(next) = open.pop() {
        if next == *name {
            let text = format!("group {name:?} would contain itself");
            return Err(Refusal::invalid_value(text));
        }
        if seen.insert(next.clone()) {
            open.extend(parents(draft, realm, &next));
        }
    }
    draft.put_group(realm, wanted)
}

/// The groups of a group, as this order leaves them.
fn parents(draft: &Draft<'_>, realm: &str, name: &str) -> Vec<String> {
    let stored = draft.members(realm).groups.get(name);
    let mut groups = stored.map(|group| group.groups.clone()).unwrap_or_default();
    if let Some(Some(patch)) = draft.writes.get(&(Kind::Group, key(realm, name))) {
        for (group, is_there) in patch.elements("group/") {
            groups.retain(|other| other != group);
            groups.extend(is_there.then(|| group.to_owned()));
        }
    }
    groups
}

pub fn list(draft: &Draft<'_>, page: &Page) -> Vec<types::Group> {
    page.select(draft.members(draft.realm).groups.range::<str, _>(page.range())).map(group::show).collect()
}

/// Its members leave it, or they would be members of a later group of that name. Realms that inherit it have
/// members too.
pub fn delete(draft: &mut Draft<'_>, name: &str) -> Result<(), Refusal> {
    let name = &find(draft, name)?.name;
    take_out(draft, draft.realm, name)?;
    let directory = draft.directory;
    for realm in directory.dependents(draft.realm) {
        let inherits = directory.prototype(realm).is_some_and(|(of, _)| of == draft.realm);
        if inherits && !draft.members(realm).groups.contains_key(name) {
            take_out(draft, realm, name)?;
        }
    }
    draft.delete(Kind::Group, draft.realm, name);
    Ok(())
}

/// Takes a group out of everything in a realm that names it.
fn take_out(draft: &mut Draft<'_>, realm: &str, name: &String) -> Result<(), Refusal> {
    let members = draft.members(realm);
    for mut user in members.users.values().filter(|user| user.user.groups.contains(name)).cloned() {
        user.user.groups.retain(|group| group != name);
        draft.put_user(realm, &user)?;
    }
    for mut member in members.groups.values().filter(|group| group.groups.contains(name)).cloned() {
        member.groups.retain(|group| group != name);
        draft.put_group(realm, &member)?;
    }
    remove_role(draft, realm, name);
    Ok(())
}

pub fn join(draft: &mut Draft<'_>, name: &str, more: Vec<String>) -> Result<Later<types::Group>, Refusal> {
    let mut group = find(draft, name)?.clone();
    add_to(&mut group.groups, more, GROUPS_MAX, "groups")?;
    put_checked(draft, draft.realm, &mut group).map(|()| shows(draft, group.name))
}

pub fn leave(draft: &mut Draft<'_>, name: &str, less: &[String]) -> Result<Later<types::Group>, Refusal> {
    let mut group = find(draft, name)?.clone();
    leave_groups(draft, &mut group.groups, less);
    put_checked(draft, draft.realm, &mut group).map(|()| shows(draft, group.name))
}

pub fn grants(draft: &Draft<'_>, name: &str, page: &Page) -> Result<Vec<types::Grant>, Refusal> {
    find(draft, name).map(|group| grants_of(draft, page, Some((&group.name, &group.groups))))
}

pub fn find<'a>(draft: &Draft<'a>, name: &str) -> Result<&'a Group, Refusal> {
    draft.members(draft.realm).groups.get(name).ok_or_else(|| draft.missing("group", name))
}

fn shows(draft: &Draft<'_>, name: String) -> Later<types::Group> {
    let realm = draft.realm.to_owned();
    Box::new(move |directory| directory.get(&realm)?.groups.get(&name).map(group::show))
}

//! Procedures about groups.

use crate::data::Data;
use crate::plan::{Call, Context, Draft, Plan, Put, add_to, key, shown};
use crate::refusal::Refusal;
use crate::roles::{find_groups, grants_of, leave_groups, remove_role};
use crate::{group, names};
use model::security::{Group, folded};
use procedures::{GROUPS_MAX, Page};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use store::value::Kind;

pub fn add(context: Context<'_>, call: &Call, data: Value) -> Result<Plan, Refusal> {
    let mut draft = Draft::new(context);
    let name = put(&mut draft, &call.realm, data, Put::Add)?;
    Ok(shows(draft, call, name))
}

pub fn update(context: Context<'_>, call: &Call, name: &str, mut data: Value) -> Result<Plan, Refusal> {
    let before = find(context, call, name)?;
    if let Value::Object(fields) = &mut data
        && let Some(given) = fields.insert("name".to_owned(), json!(before.name))
        && !given.is_null()
        && given.as_str().map(folded) != Some(folded(&before.name))
    {
        return Err(Refusal::invalid_value("the name of a group cannot change"));
    }
    let mut draft = Draft::new(context);
    let name = put(&mut draft, &call.realm, data, Put::Update)?;
    Ok(shows(draft, call, name))
}

/// Puts a group as `data` describes it. Returns its name.
pub fn put(draft: &mut Draft<'_>, realm: &str, data: Value, mode: Put) -> Result<String, Refusal> {
    let mut data = Data::new("group", data)?;
    let name = data.required("name", names::BYTES_MAX)?;
    names::group(&name)?;
    let members = draft.context.members(realm);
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
    put_checked(draft, realm, before, &mut wanted)?;
    draft.group_names.insert(key(realm, &folded(&name)), name.clone());
    Ok(name)
}

/// Groups of one order may name each other in any order, so cycles are looked for in what it makes of them.
fn put_checked(
    draft: &mut Draft<'_>,
    realm: &str,
    before: Option<&Group>,
    wanted: &mut Group,
) -> Result<(), Refusal> {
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
    let fields = group::fields(wanted);
    draft.put(Kind::Group, (realm, name), before.map(group::fields), fields)
}

/// The groups of a group, as this order leaves them.
fn parents(draft: &Draft<'_>, realm: &str, name: &str) -> Vec<String> {
    let stored = draft.context.members(realm).groups.get(name);
    let mut groups = stored.map(|group| group.groups.clone()).unwrap_or_default();
    if let Some(Some(patch)) = draft.writes.get(&(Kind::Group, key(realm, name))) {
        for (group, is_there) in patch.elements("group/") {
            groups.retain(|other| other != group);
            groups.extend(is_there.then(|| group.to_owned()));
        }
    }
    groups
}

pub fn get(context: Context<'_>, call: &Call, name: &str) -> Result<Plan, Refusal> {
    Ok(Plan::answer(group::show(find(context, call, name)?)))
}

pub fn list(context: Context<'_>, call: &Call, page: &Page) -> Result<Plan, Refusal> {
    let groups = context.members(&call.realm).groups.range::<str, _>(page.range());
    Ok(Plan::answer(page.select(groups).map(group::show).collect()))
}

/// Its members leave it, or they would be members of a later group of that name. Realms that inherit it have
/// members too.
pub fn delete(context: Context<'_>, call: &Call, name: &str) -> Result<Plan, Refusal> {
    let name = &find(context, call, name)?.name;
    let mut draft = Draft::new(context);
    take_out(&mut draft, &call.realm, name)?;
    let inherits = |realm: &&String| {
        let is_prototype = context.directory.prototype(realm).is_some_and(|(of, _)| of == call.realm);
        is_prototype && !context.members(realm).groups.contains_key(name)
    };
    for realm in context.directory.dependents(&call.realm).filter(inherits) {
        take_out(&mut draft, realm, name)?;
    }
    draft.delete(Kind::Group, (&call.realm, name));
    Ok(Plan::write(draft, |_| Value::Null))
}

/// Takes a group out of everything in a realm that names it.
fn take_out(draft: &mut Draft<'_>, realm: &str, name: &String) -> Result<(), Refusal> {
    let members = draft.context.members(realm);
    for (user, before) in members.users.iter().filter(|(_, user)| user.user.groups.contains(name)) {
        let mut wanted = before.clone();
        wanted.user.groups.retain(|group| group != name);
        draft.put(Kind::User, (realm, user), Some(before.fields()), wanted.fields())?;
    }
    for (other, before) in members.groups.iter().filter(|(_, group)| group.groups.contains(name)) {
        let mut wanted = before.clone();
        wanted.groups.retain(|group| group != name);
        draft.put(Kind::Group, (realm, other), Some(group::fields(before)), group::fields(&wanted))?;
    }
    remove_role(draft, realm, name);
    Ok(())
}

pub fn add_groups(context: Context<'_>, call: &Call, name: &str, more: Vec<String>) -> Result<Plan, Refusal> {
    change(context, call, name, |group| add_to(&mut group.groups, more, GROUPS_MAX, "groups"))
}

pub fn remove_groups(
    context: Context<'_>,
    call: &Call,
    name: &str,
    less: &[String],
) -> Result<Plan, Refusal> {
    change(context, call, name, |group| {
        leave_groups(&Draft::new(context), &call.realm, &mut group.groups, less);
        Ok(())
    })
}

pub fn grants(context: Context<'_>, call: &Call, name: &str, page: &Page) -> Result<Plan, Refusal> {
    let group = find(context, call, name)?;
    grants_of(context, call, page, Some((&group.name, &group.groups)))
}

fn find<'a>(context: Context<'a>, call: &Call, name: &str) -> Result<&'a Group, Refusal> {
    let missing =
        || Refusal::not_found(format!("there is no group {:?} in realm {:?}", shown(name), call.realm));
    context.members(&call.realm).groups.get(name).ok_or_else(missing)
}

fn change(
    context: Context<'_>,
    call: &Call,
    name: &str,
    change: impl FnOnce(&mut Group) -> Result<(), Refusal>,
) -> Result<Plan, Refusal> {
    let before = find(context, call, name)?;
    let mut wanted = before.clone();
    change(&mut wanted)?;
    let mut draft = Draft::new(context);
    put_checked(&mut draft, &call.realm, Some(before), &mut wanted)?;
    Ok(shows(draft, call, wanted.name))
}

fn shows(draft: Draft<'_>, call: &Call, name: String) -> Plan {
    let realm = call.realm.clone();
    Plan::write(draft, move |directory| {
        directory.get(&realm).and_then(|members| members.groups.get(&name)).map(group::show).into()
    })
}

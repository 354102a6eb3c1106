//! Names to which grants are given: users, groups, and all.

use crate::objects::value::Kind;
use crate::security::grant::StoredGrant;
use crate::security::names::{ALL, ANONYMOUS};
use crate::security::plan::{Call, Context, Draft, Plan, key, shown};
use crate::security::refusal::Refusal;
use common::security::folded;
use std::collections::BTreeSet;

/// Whether there is such a group, whatever the case of its letters. It may be the prototype's.
pub fn is_group(draft: &mut Draft<'_>, realm: &str, name: &str) -> bool {
    group_names(draft, realm).contains(&folded(name))
}

pub fn group_names<'a>(draft: &'a mut Draft<'_>, realm: &str) -> &'a mut BTreeSet<String> {
    let both = [Some(draft.context.members(realm)), draft.prototype(realm)];
    let stored = both.into_iter().flatten().flat_map(|members| members.groups.keys());
    draft.group_names.entry(realm.to_owned()).or_insert_with(|| stored.map(|name| folded(name)).collect())
}

pub fn check_groups(draft: &Draft<'_>, realm: &str, groups: &[String]) -> Result<(), Refusal> {
    let own = &draft.context.members(realm).groups;
    let inherited = draft.prototype(realm).map(|members| &members.groups);
    for name in groups {
        let is_new = || draft.writes.get(&(Kind::Group, key(realm, name))).is_some_and(Option::is_some);
        let is_known = own.contains_key(name) || inherited.is_some_and(|groups| groups.contains_key(name));
        if !is_known && !is_new() {
            let text = format!("there is no group {:?} in realm {:?}", shown(name), shown(realm));
            return Err(Refusal::no_such_groups(text));
        }
    }
    Ok(())
}

/// The name of an existing role as grants have it.
pub fn find_role(draft: &Draft<'_>, realm: &str, name: &str) -> Result<String, Refusal> {
    let user = folded(name);
    let is_new = || draft.writes.get(&(Kind::User, key(realm, &user))).is_some_and(Option::is_some);
    if [ALL, ANONYMOUS].contains(&name) || check_groups(draft, realm, &[name.to_owned()]).is_ok() {
        return Ok(name.to_owned());
    }
    let linked = draft.sso_realm(realm).map(|realm| draft.context.members(realm));
    let members = [Some(draft.context.members(realm)), linked];
    let found = members.into_iter().flatten().find_map(|members| members.user_named(&user));
    let found = found.map(str::to_owned).or_else(|| is_new().then(|| user.clone()));
    let text = || format!("there is no user or group {:?} in realm {:?}", shown(name), shown(realm));
    found.ok_or_else(|| Refusal::unknown_roles(text()))
}

/// The grants of a realm, or those that count for a role and its groups.
pub fn grants_of(
    context: Context<'_>,
    call: &Call,
    role: Option<(&str, &[String])>,
) -> Result<Plan, Refusal> {
    let page = call.page()?;
    let roles = role.map(|(name, groups)| {
        let mut roles = BTreeSet::from([ALL.to_owned(), name.to_owned()]);
        let mut open = groups.to_vec();
        while let Some(group) = open.pop() {
            if roles.insert(group.clone()) {
                open.extend(
                    context
                        .directory
                        .group(&call.realm, &group)
                        .into_iter()
                        .flat_map(|group| group.groups.clone()),
                );
            }
        }
        roles
    });
    let own = context.members(&call.realm);
    let prototype = context.directory.prototype(&call.realm).map(|(_, members)| members);
    let mut found: Vec<_> = [Some(own), prototype]
        .into_iter()
        .flatten()
        .flat_map(|members| members.grants.range::<str, _>(page.range()))
        .filter(|(_, grant)| roles.as_ref().is_none_or(|roles| roles.contains(&grant.role)))
        .filter(|(_, grant)| grant.permissions.0 != 0)
        .filter(|(_, grant)| page.finds(&grant.role) || page.finds(&grant.resource.uri))
        .collect();
    found.sort_unstable_by_key(|(id, _)| *id);
    Ok(Plan::answer(found.into_iter().take(page.limit).map(|(_, grant)| grant.show()).collect()))
}

/// Deletes what is granted to a role that goes, and from where it may log in.
pub fn remove_role(draft: &mut Draft<'_>, realm: &str, role: &str) {
    let members = draft.context.members(realm);
    let is_its = |grant: &StoredGrant| grant.role == role;
    for (name, _) in members.grants.iter().filter(|(_, grant)| is_its(grant)) {
        draft.delete(Kind::Grant, (realm, name));
    }
    for (name, _) in members.sources.iter().filter(|(_, source)| source.user == role) {
        draft.delete(Kind::Source, (realm, name));
    }
}

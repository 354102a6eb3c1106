//! Names to which grants are given: users, groups, and all.

use crate::grant::StoredGrant;
use crate::names::{ALL, ANONYMOUS};
use crate::plan::{Draft, key, shown};
use crate::refusal::Refusal;
use model::security::folded;
use procedures::Page;
use procedures::types::Grant;
use store::value::Kind;

/// Whether there is such a group, whatever the case of its letters. It may be the prototype's.
pub fn is_group(draft: &Draft<'_>, realm: &str, name: &str) -> bool {
    find_group(draft, realm, name).is_some()
}

/// The group of this name, or else one that differs in case only.
fn find_group(draft: &Draft<'_>, realm: &str, name: &str) -> Option<String> {
    let both = || [Some(draft.members(realm)), draft.prototype(realm)].into_iter().flatten();
    let is_new = draft.writes.get(&(Kind::Group, key(realm, name))).is_some_and(Option::is_some);
    if is_new || both().any(|members| members.groups.contains_key(name)) {
        return Some(name.to_owned());
    }
    let name = folded(name);
    let stored = both().find_map(|members| members.group_spellings.get(&name).next());
    draft.group_names.get(&key(realm, &name)).or(stored).cloned()
}

/// These groups as they are spelt where they are stored.
pub fn find_groups(draft: &Draft<'_>, realm: &str, groups: &[String]) -> Result<Vec<String>, Refusal> {
    let find = |name: &String| {
        let text = || format!("there is no group {:?} in realm {:?}", shown(name), shown(realm));
        find_group(draft, realm, name).ok_or_else(|| Refusal::no_such_groups(text()))
    };
    groups.iter().map(find).collect()
}

/// Takes groups out of a list, under the rule of [`find_groups`]. They may be gone already.
pub fn leave_groups(draft: &Draft<'_>, groups: &mut Vec<String>, left: &[String]) {
    let stored: Vec<_> = left.iter().filter_map(|name| find_group(draft, draft.realm, name)).collect();
    groups.retain(|group| !left.contains(group) && !stored.contains(group));
}

/// The name of an existing role as grants have it. As in Bondy, `user/` or `group/` may stand before it.
pub fn find_role(draft: &Draft<'_>, realm: &str, name: &str) -> Result<String, Refusal> {
    if [ALL, ANONYMOUS].contains(&name) {
        return Ok(name.to_owned());
    }
    let group = find_group(draft, realm, name);
    let found =
        group.clone().filter(|group| group == name).or_else(|| find_user(draft, realm, name)).or(group);
    let found = found.or_else(|| match name.split_once('/')? {
        ("user", name) => find_user(draft, realm, name),
        ("group", name) => find_group(draft, realm, name),
        _ => None,
    });
    let text = || format!("there is no user or group {:?} in realm {:?}", shown(name), shown(realm));
    found.ok_or_else(|| Refusal::unknown_roles(text()))
}

fn find_user(draft: &Draft<'_>, realm: &str, name: &str) -> Option<String> {
    let user = folded(name);
    let is_new = || draft.writes.get(&(Kind::User, key(realm, &user))).is_some_and(Option::is_some);
    let linked = draft.sso_realm(realm).map(|realm| draft.members(realm));
    let members = [Some(draft.members(realm)), linked];
    let found = members.into_iter().flatten().find_map(|members| members.user_named(&user));
    found.map(str::to_owned).or_else(|| is_new().then(|| user.clone()))
}

/// The grants of a realm, or those that count for a role and its groups.
pub fn grants_of(draft: &Draft<'_>, page: &Page, role: Option<(&str, &[String])>) -> Vec<Grant> {
    let roles = role.map(|(name, groups)| draft.directory.roles(draft.realm, name, groups));
    let is_wanted = |(id, grant): &(&String, &StoredGrant)| {
        id.as_str() > page.after()
            && grant.permissions.0 != 0
            && (page.finds(&grant.role) || page.finds(&grant.resource.written()) || page.finds(&grant.topic))
    };
    let prototype = draft.directory.prototype(draft.realm).map(|(_, members)| members);
    let mut found = Vec::new();
    for members in [Some(draft.members(draft.realm)), prototype].into_iter().flatten() {
        for role in roles.iter().flatten() {
            let grants = members.role_grants.get(role).filter_map(|id| members.grants.get_key_value(id));
            found.extend(grants.filter(is_wanted).take(page.limit()));
        }
        if roles.is_none() {
            found.extend(members.grants.range::<str, _>(page.range()).filter(is_wanted).take(page.limit()));
        }
    }
    found.sort_unstable_by_key(|(id, _)| *id);
    found.into_iter().take(page.limit()).map(|(_, grant)| grant.show()).collect()
}

/// Deletes what is granted to a role that goes, and from where it may log in.
pub fn remove_role(draft: &mut Draft<'_>, realm: &str, role: &str) {
    let members = draft.members(realm);
    for name in members.role_grants.get(role) {
        draft.delete(Kind::Grant, realm, name);
    }
    for name in members.user_sources.get(role) {
        draft.delete(Kind::Source, realm, name);
    }
}

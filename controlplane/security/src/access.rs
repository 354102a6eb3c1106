//! Procedures about sources and grants, and what these allow.

use crate::grant::{STAR, StoredGrant};
use crate::names::{ALL, ANONYMOUS};
use crate::plan::{Call, Context, Draft, Plan, key, shown};
use crate::refusal::Refusal;
use crate::roles::find_role;
use crate::source::{StoredSource, parse_network};
use crate::users;
use model::security::{Permission, PermissionSet, folded};
use procedures::Page;
use procedures::table::{Authorize, SourceDelete, SourceGet, SourceMatch};
use serde_json::{Value, json};
use std::net::IpAddr;
use store::value::Kind;

pub fn add_source(context: Context<'_>, call: &Call, data: Value) -> Result<Plan, Refusal> {
    let mut draft = Draft::new(context);
    put_sources(&mut draft, &call.realm, data)?;
    Ok(Plan::write(draft, |_| Value::Null))
}

pub fn put_sources(draft: &mut Draft<'_>, realm: &str, data: Value) -> Result<(), Refusal> {
    for mut source in StoredSource::parse(data)? {
        if source.user != ALL && source.user != ANONYMOUS {
            source.user = find_role(draft, realm, &source.user)?;
        }
        let name = source.name();
        let before = draft.context.members(realm).sources.get(&name).map(StoredSource::fields);
        draft.put(Kind::Source, (realm, &name), before, source.fields())?;
    }
    Ok(())
}

pub fn delete_source(context: Context<'_>, call: &Call, it: SourceDelete) -> Result<Plan, Refusal> {
    let found = sources_at(context, call, (&it.username, &it.cidr), it.authmethod.as_deref())?;
    let mut draft = Draft::new(context);
    found.iter().for_each(|source| draft.delete(Kind::Source, (&call.realm, &source.name())));
    Ok(Plan::write(draft, |_| Value::Null))
}

pub fn get_source(context: Context<'_>, call: &Call, it: SourceGet) -> Result<Plan, Refusal> {
    let found = sources_at(context, call, (&it.username, &it.cidr), None)?;
    Ok(Plan::answer(found.into_iter().map(StoredSource::show).collect()))
}

fn sources_at<'a>(
    context: Context<'a>,
    call: &Call,
    (role, cidr): (&str, &str),
    method: Option<&str>,
) -> Result<Vec<&'a StoredSource>, Refusal> {
    let members = context.members(&call.realm);
    // A group keeps its case.
    let user = if members.user_sources.get(role).next().is_some() { role.to_owned() } else { folded(role) };
    let network = parse_network(cidr)?;
    let is_it = |source: &&StoredSource| {
        source.network == network && method.is_none_or(|name| source.method.name() == name)
    };
    let found: Vec<_> =
        members.user_sources.get(&user).filter_map(|name| members.sources.get(name)).filter(is_it).collect();
    if found.is_empty() {
        let text = format!("there is no source of {:?} at {network} in realm {:?}", shown(&user), call.realm);
        return Err(Refusal::not_found(text));
    }
    Ok(found)
}

/// Sorted by `id`, which is the method, network and user of an entry.
pub fn list_sources(context: Context<'_>, call: &Call, page: &Page) -> Result<Plan, Refusal> {
    let sources = context.members(&call.realm).sources.range::<str, _>(page.range());
    let show = |source: &StoredSource| {
        let mut shown = source.show();
        shown["id"] = source.name().into();
        shown
    };
    Ok(Plan::answer(page.select(sources).map(show).collect()))
}

/// The sources by which a user may log in, from anywhere or from an address, the most specific first.
pub fn match_sources(context: Context<'_>, call: &Call, it: SourceMatch) -> Result<Plan, Refusal> {
    let (user, address) = (folded(&it.user), it.address.as_deref().map(str::parse::<IpAddr>).transpose());
    let address = address.map_err(|_| Refusal::invalid_value("the second argument must be an IP address"))?;
    let is_it = |source: &&StoredSource| {
        // Whoever is anonymous is not among all users.
        let is_its = source.user == user || source.user == ALL && user != ANONYMOUS;
        is_its && address.is_none_or(|address| source.network.contains(address))
    };
    let prototype = context.directory.prototype(&call.realm).map(|(_, members)| members);
    let members = [Some(context.members(&call.realm)), prototype].into_iter().flatten();
    let mut found: Vec<_> = members.flat_map(|members| members.sources.values()).filter(is_it).collect();
    found.sort_by_key(|source| std::cmp::Reverse(source.network.bits()));
    Ok(Plan::answer(found.into_iter().map(StoredSource::show).collect()))
}

pub fn create_grant(context: Context<'_>, call: &Call, data: Value) -> Result<Plan, Refusal> {
    let mut draft = Draft::new(context);
    put_grants(&mut draft, &call.realm, data)?;
    Ok(Plan::write(draft, |_| Value::Null))
}

/// Adds to what is granted already.
pub fn put_grants(draft: &mut Draft<'_>, realm: &str, data: Value) -> Result<(), Refusal> {
    for mut grant in StoredGrant::parse(data)? {
        if grant.resource.uri == STAR {
            return Err(Refusal::invalid_value(
                "uri \"*\" does not go with this match; write \"any\" for all URIs",
            ));
        }
        grant.role = find_role(draft, realm, &grant.role)?;
        let name = grant.name();
        let before = draft.context.members(realm).grants.get(&name);
        if let Some(before) = before {
            grant.permissions.0 |= before.permissions.0;
        }
        // The same order may have granted more of it already.
        if let Some(Some(patch)) = draft.writes.get(&(Kind::Grant, key(realm, &name))) {
            let granted = patch.elements("permission/").filter(|(_, is_there)| *is_there);
            grant.permissions.0 |=
                PermissionSet::of(granted.filter_map(|(name, _)| Permission::named(name))).0;
        }
        draft.put(Kind::Grant, (realm, &name), before.map(StoredGrant::fields), grant.fields())?;
    }
    Ok(())
}

/// Takes permissions away, as they were granted: the same role, resource and `deny`.
pub fn revoke_grant(context: Context<'_>, call: &Call, data: Value) -> Result<Plan, Refusal> {
    let (mut draft, realm) = (Draft::new(context), call.realm.as_str());
    let mut has_any = false;
    for mut wanted in StoredGrant::parse(data)? {
        // The role may be gone.
        wanted.role = find_role(&draft, realm, &wanted.role).unwrap_or(wanted.role);
        let name = wanted.name();
        let Some(before) = context.members(realm).grants.get(&name) else { continue };
        let left = PermissionSet(before.permissions.0 & !wanted.permissions.0);
        has_any |= left != before.permissions;
        if left == PermissionSet::default() && !before.denies {
            draft.delete(Kind::Grant, (realm, &name));
        } else {
            let left = StoredGrant { permissions: left, ..before.clone() };
            draft.put(Kind::Grant, (realm, &name), Some(before.fields()), left.fields())?;
        }
    }
    if !has_any {
        let text = "nothing was granted like that; see the grants of the realm";
        return Err(Refusal::not_found(text));
    }
    Ok(Plan::write(draft, |_| Value::Null))
}

/// Whether a user has a permission.
pub fn authorize(context: Context<'_>, call: &Call, it: Authorize) -> Result<Plan, Refusal> {
    let unknown = || Refusal::invalid_value(format!("{:?} is no permission", shown(&it.permission)));
    let permission = Permission::named(&it.permission).ok_or_else(unknown)?;
    if !context.directory.is_enabled(&call.realm) {
        return Ok(Plan::answer(json!(true)));
    }
    let (name, groups) = match it.user.as_str() {
        ANONYMOUS => (ANONYMOUS.to_owned(), vec![ANONYMOUS.to_owned()]),
        _ => {
            let (name, user) = users::find(context, call, &it.user)?;
            (name, user.user.groups.clone())
        }
    };
    let access = context.directory.access(&call.realm, &name, &groups);
    Ok(Plan::answer(json!(access.allows(permission, &it.uri))))
}

//! Procedures about sources and grants, and what these allow.

use crate::grant::{STAR, StoredGrant};
use crate::names::{ALL, ANONYMOUS};
use crate::plan::{Draft, key, shown};
use crate::refusal::Refusal;
use crate::roles::find_role;
use crate::source::{StoredSource, parse_network};
use crate::users;
use codec::topics::Space;
use model::security::{Permission, PermissionSet, folded};
use procedures::Page;
use procedures::table::{Authorize, SourceDelete, SourceGet, SourceMatch};
use procedures::types::Source;
use serde_json::Value;
use std::net::IpAddr;
use store::value::Kind;

pub fn put_sources(draft: &mut Draft<'_>, realm: &str, data: Value) -> Result<(), Refusal> {
    for mut source in StoredSource::parse(data)? {
        if source.user != ALL && source.user != ANONYMOUS {
            source.user = find_role(draft, realm, &source.user)?;
        }
        let name = source.name();
        let before = draft.members(realm).sources.get(&name).map(StoredSource::fields);
        draft.put(Kind::Source, key(realm, &name), before, source.fields())?;
    }
    Ok(())
}

pub fn delete_source(draft: &mut Draft<'_>, it: SourceDelete) -> Result<(), Refusal> {
    let found = sources_at(draft, &it.username, &it.cidr, it.authmethod.as_deref())?;
    found.iter().for_each(|source| draft.delete(Kind::Source, draft.realm, &source.name()));
    Ok(())
}

pub fn get_source(draft: &Draft<'_>, it: SourceGet) -> Result<Vec<Source>, Refusal> {
    let found = sources_at(draft, &it.username, &it.cidr, None)?;
    Ok(found.into_iter().map(StoredSource::show).collect())
}

fn sources_at<'a>(
    draft: &Draft<'a>,
    role: &str,
    cidr: &str,
    method: Option<&str>,
) -> Result<Vec<&'a StoredSource>, Refusal> {
    let members = draft.members(draft.realm);
    // A group keeps its case.
    let user = if members.user_sources.get(role).next().is_some() { role.to_owned() } else { folded(role) };
    let network = parse_network(cidr)?;
    let is_it = |source: &&StoredSource| {
        source.network == network && method.is_none_or(|name| source.method.name() == name)
    };
    let found: Vec<_> =
        members.user_sources.get(&user).filter_map(|name| members.sources.get(name)).filter(is_it).collect();
    if found.is_empty() {
        let text =
            format!("there is no source of {:?} at {network} in realm {:?}", shown(&user), draft.realm);
        return Err(Refusal::not_found(text));
    }
    Ok(found)
}

/// Sorted by `id`, which is the method, network and user of an entry.
pub fn list_sources(draft: &Draft<'_>, page: &Page) -> Vec<Source> {
    let sources = draft.members(draft.realm).sources.range::<str, _>(page.range());
    page.select(sources).map(|source| Source { id: Some(source.name()), ..source.show() }).collect()
}

/// The sources by which a user may log in, from anywhere or from an address, the most specific first.
pub fn match_sources(draft: &Draft<'_>, it: SourceMatch) -> Result<Vec<Source>, Refusal> {
    let (user, address) = (folded(&it.user), it.address.as_deref().map(str::parse::<IpAddr>).transpose());
    let address = address.map_err(|_| Refusal::invalid_value("the second argument must be an IP address"))?;
    let is_it = |source: &&StoredSource| {
        // Whoever is anonymous is not among all users.
        let is_its = source.user == user || source.user == ALL && user != ANONYMOUS;
        is_its && address.is_none_or(|address| source.network.contains(address))
    };
    let prototype = draft.directory.prototype(draft.realm).map(|(_, members)| members);
    let members = [Some(draft.members(draft.realm)), prototype].into_iter().flatten();
    let mut found: Vec<_> = members.flat_map(|members| members.sources.values()).filter(is_it).collect();
    found.sort_by_key(|source| std::cmp::Reverse(source.network.bits()));
    Ok(found.into_iter().map(StoredSource::show).collect())
}

/// How the topics of a realm map to URIs.
pub fn space_of(draft: &Draft<'_>, realm: &str) -> Space {
    draft.catalog.get(realm).map(|entry| entry.config.rules.mqtt().clone()).unwrap_or_default()
}

/// Adds to what is granted already.
pub fn put_grants(draft: &mut Draft<'_>, realm: &str, data: Value) -> Result<(), Refusal> {
    for mut grant in StoredGrant::parse(data, &space_of(draft, realm))? {
        if grant.resource.uri == STAR {
            return Err(Refusal::invalid_value(
                "uri \"*\" does not go with this match; write \"any\" for all URIs",
            ));
        }
        grant.role = find_role(draft, realm, &grant.role)?;
        let name = grant.name();
        let before = draft.members(realm).grants.get(&name);
        if let Some(before) = before {
            grant.permissions.0 |= before.permissions.0;
        }
        // The same order may have granted more of it already.
        if let Some(Some(patch)) = draft.writes.get(&(Kind::Grant, key(realm, &name))) {
            let granted = patch.elements("permission/").filter(|(_, is_there)| *is_there);
            grant.permissions.0 |=
                PermissionSet::of(granted.filter_map(|(name, _)| Permission::named(name))).0;
        }
        draft.put(Kind::Grant, key(realm, &name), before.map(StoredGrant::fields), grant.fields())?;
    }
    Ok(())
}

/// Takes permissions away, as they were granted: the same role, resource and `deny`.
pub fn revoke_grant(draft: &mut Draft<'_>, data: Value) -> Result<(), Refusal> {
    let (realm, mut has_any) = (draft.realm, false);
    for mut wanted in StoredGrant::parse(data, &space_of(draft, realm))? {
        // The role may be gone.
        wanted.role = find_role(draft, realm, &wanted.role).unwrap_or(wanted.role);
        let name = wanted.name();
        let Some(before) = draft.members(realm).grants.get(&name) else { continue };
        let left = PermissionSet(before.permissions.0 & !wanted.permissions.0);
        has_any |= left != before.permissions;
        if left == PermissionSet::default() && !before.denies {
            draft.delete(Kind::Grant, realm, &name);
        } else {
            let left = StoredGrant { permissions: left, ..before.clone() };
            draft.put(Kind::Grant, key(realm, &name), Some(before.fields()), left.fields())?;
        }
    }
    if !has_any {
        let text = "nothing was granted like that; see the grants of the realm";
        return Err(Refusal::not_found(text));
    }
    Ok(())
}

/// Whether a user has a permission.
pub fn authorize(draft: &Draft<'_>, it: Authorize) -> Result<bool, Refusal> {
    let unknown = || Refusal::invalid_value(format!("{:?} is no permission", shown(&it.permission)));
    let permission = Permission::named(&it.permission).ok_or_else(unknown)?;
    if !draft.directory.is_enabled(draft.realm) {
        return Ok(true);
    }
    let access = match it.user.as_str() {
        ANONYMOUS => draft.directory.access(draft.realm, ANONYMOUS, &[ANONYMOUS.to_owned()]),
        name => {
            let user = &users::find(draft, name)?.user;
            draft.directory.access(draft.realm, &user.name, &user.groups)
        }
    };
    Ok(access.allows(permission, &it.uri))
}

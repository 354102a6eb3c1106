//! Grants as they are stored, asked for and shown.
//!
//! Each role and resource has one object for its grants and one for its denials. Its key is `"{realm}
//! {hash}"`, made from these. Fields: `role`, `uri`, `match`, `deny`, `meta`; `permission/NAME` is there or
//! not.
//!
//! Denials are not deleted but left without permissions: a deletion would also take away what is denied at
//! the same moment on another node.

use crate::data::Data;
use crate::names::{ALL, BYTES_MAX};
use crate::refusal::Refusal;
use crate::source::{names_or_all, show_role};
use crate::user::{pack_meta, show_meta};
use base::ids::Match;
use base::limits::URI_BYTES_MAX;
use base::uri::{UriRule, is_valid_pattern, order_name};
use codec::topics::Space;
use model::security::{Permission, PermissionSet, Resource, Rule};
use procedures::types;
use serde_json::Value;
use store::document::{Document, Fields};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredGrant {
    /// `all`, or the name of a group or user.
    pub role: String,
    pub resource: Resource,
    pub denies: bool,
    pub permissions: PermissionSet,
    pub meta: String,
}

impl StoredGrant {
    pub fn read(document: &Document) -> Option<Self> {
        let policy = match_named(&document.text("match"))?;
        let permissions = document.elements("permission/").filter_map(|(name, _)| Permission::named(name));
        Some(Self {
            role: document.text("role"),
            resource: Resource { policy, uri: document.text("uri") },
            denies: document.has("deny"),
            permissions: PermissionSet::of(permissions),
            meta: document.text("meta"),
        })
    }

    /// The key without the realm.
    pub fn name(&self) -> String {
        let mut hasher = blake3::Hasher::new_derive_key("signalbox 2026 role and resource of a grant");
        for part in [&self.role, self.resource.policy.name(), &self.resource.uri] {
            hasher.update(&(part.len() as u64).to_le_bytes());
            hasher.update(part.as_bytes());
        }
        hasher.update(&[self.denies.into()]);
        hasher.finalize().to_hex()[..32].to_owned()
    }

    pub fn rule(&self) -> Rule {
        let role = (self.role != ALL).then(|| self.role.clone());
        Rule::new(role, self.resource.clone(), self.permissions, self.denies)
    }

    pub fn fields(&self) -> Fields {
        let texts = [
            ("role", self.role.as_str()),
            ("match", self.resource.policy.name()),
            ("uri", &self.resource.uri),
            ("meta", &self.meta),
        ];
        let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
        let mut fields: Fields =
            texts.map(|(name, text)| (name.to_owned(), Some(text.as_bytes().to_vec()))).collect();
        let permissions =
            self.permissions.iter().map(|permission| format!("permission/{}", permission.name()));
        fields.extend(permissions.map(|name| (name, Some(Vec::new()))));
        if self.denies {
            fields.insert("deny".to_owned(), Some(Vec::new()));
        }
        fields
    }

    /// One for each role and resource that the client names: `{"permissions", "roles": "all"|[..], "uri",
    /// "match" or "resources": [{"uri", "match"}], "deny", "meta"}`.
    pub fn parse(value: Value) -> Result<Vec<Self>, Refusal> {
        let mut data = Data::new("grant", value)?;
        let permissions = data.texts("permissions", Permission::ALL.len())?.unwrap_or_default();
        if permissions.is_empty() {
            return Err(Refusal::missing_required_value("a grant needs permissions"));
        }
        let permissions = permissions.iter().map(|name| {
            let error = || {
                let name: String = name.chars().take(BYTES_MAX).collect();
                let names = Permission::NAMES.join(", ");
                Refusal::invalid_value(format!("{name:?} is no permission; there are {names}"))
            };
            Permission::named(name).ok_or_else(error)
        });
        let permissions = PermissionSet::of(permissions.collect::<Result<Vec<_>, _>>()?);
        let roles = names_or_all(&mut data, "roles")?;
        let resources = match data.list("resources", RESOURCES_MAX)? {
            Some(resources) => resources.into_iter().map(parse_resource).collect::<Result<Vec<_>, _>>()?,
            None => vec![take_resource(&mut data)?],
        };
        let denies = data.flag("deny")?.unwrap_or(false);
        let meta = data.take("meta").map_or(Ok(String::new()), |meta| pack_meta(&meta))?;
        data.end()?;
        if resources.is_empty() {
            return Err(Refusal::missing_required_value("a grant needs resources"));
        }
        if roles.len() * resources.len() > PAIRS_MAX {
            let text = format!("roles times resources are at most {PAIRS_MAX} in one grant");
            return Err(Refusal::property_range_limit(text));
        }
        let pairs = roles.iter().flat_map(|role| resources.iter().map(move |resource| (role, resource)));
        let grants = pairs.map(|(role, resource)| {
            let (role, resource, meta) = (role.clone(), resource.clone(), meta.clone());
            Self { role, resource, denies, permissions, meta }
        });
        Ok(grants.collect())
    }

    pub fn show(&self) -> types::Grant {
        let Resource { policy, uri } = self.resource.clone();
        types::Grant {
            id: self.name(),
            roles: show_role(&self.role),
            permissions: self.permissions.iter().map(Permission::name).collect(),
            resources: vec![types::Resource { uri, r#match: policy }],
            deny: self.denies,
            meta: show_meta(&self.meta),
        }
    }
}

fn parse_resource(value: Value) -> Result<Resource, Refusal> {
    let mut data = Data::new("resource", value)?;
    let resource = take_resource(&mut data)?;
    data.end()?;
    Ok(resource)
}

fn take_resource(data: &mut Data) -> Result<Resource, Refusal> {
    let missing = || Refusal::missing_required_value("a grant needs a uri (\"any\" for all) or resources");
    let uri = data.text("uri", URI_BYTES_MAX)?.ok_or_else(missing)?;
    let policy = data.text("match", BYTES_MAX)?;
    // As in Bondy. With another match `*` is that URI, which 0.1.0 may have stored and which can be revoked.
    let is_star = uri == STAR && matches!(policy.as_deref(), None | Some("" | "prefix"));
    if uri == "any" || uri.is_empty() || is_star {
        return Ok(Resource { policy: Match::Prefix, uri: String::new() });
    }
    let policy = match policy.as_deref() {
        // As in Bondy, an empty component makes a wildcard.
        None | Some("") if is_valid_pattern(&uri, Match::Exact, UriRule::Loose) => Match::Exact,
        None | Some("") => Match::Wildcard,
        Some(name) => match_named(name)
            .ok_or_else(|| Refusal::invalid_value("match is \"exact\", \"prefix\" or \"wildcard\""))?,
    };
    if !is_valid_pattern(&uri, policy, UriRule::Loose) {
        let as_prefix =
            || uri.ends_with('.').then(|| "for all URIs below it, the match is prefix".to_owned());
        let advice =
            mqtt_advice(&uri).or_else(as_prefix).map_or_else(String::new, |advice| format!("; {advice}"));
        let text = format!("uri of a grant is no URI, or does not go with its match{advice}");
        return Err(Refusal::invalid_value(text));
    }
    Ok(Resource { policy, uri })
}

/// The right spelling of a resource that looks like an MQTT topic or filter.
pub fn mqtt_advice(uri: &str) -> Option<String> {
    // Resources of the router's own procedures end in keys and names, which may have any character.
    if order_name(uri).is_some() {
        return None;
    }
    let filter = match uri.contains('/') {
        true => uri.to_owned(),
        false if uri.split('.').any(|part| part == "+" || part == "#") => uri.replace('.', "/"),
        false => return None,
    };
    // A slash at the end is meant as a prefix.
    let filter = if filter.ends_with('/') { filter + "#" } else { filter };
    let mut buffer = String::new();
    let (policy, pattern) = Space::default().pattern(&filter, &mut buffer).ok()?;
    let spelling = match pattern.strip_suffix('#') {
        Some("") => "`any`".to_owned(),
        Some(_) if filter.contains('+') => "a prefix, or one wildcard pattern for each depth".to_owned(),
        Some(prefix) => format!("`{prefix} --match prefix`"),
        None if policy == Match::Exact => format!("`{pattern}`"),
        None => format!("`{} --match wildcard`", pattern.split(".#").next()?),
    };
    Some(format!(
        "grants name URIs: for MQTT's {filter} write {spelling}, after the realm's mqtt_prefix if any"
    ))
}

fn match_named(name: &str) -> Option<Match> {
    Match::ALL.into_iter().find(|policy| policy.name() == name)
}

/// All URIs, in files of Bondy.
pub const STAR: &str = "*";
const RESOURCES_MAX: usize = 4_096;
/// Objects that one grant makes.
const PAIRS_MAX: usize = 16_384;

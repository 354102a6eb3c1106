//! Grants as they are stored, asked for and shown.
//!
//! Each role and resource has one object for its grants and one for its denials. Its key is `"{realm}
//! {hash}"`, made from these. Fields: `role`, `uri`, `match`, `topic`, `deny`, `meta`; `permission/NAME` is
//! there or not.
//!
//! A denial with placeholders has its resource in `own_uri` and `own_match`. In `uri` and `match` a node of
//! 0.1.0 finds the same denial for all names.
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
use base::uri::{UriRule, is_valid_filter, is_valid_pattern, order_name};
use codec::mqtt::Filter;
use codec::topics::Space;
use model::security::{Permission, PermissionSet, Resource, Rule, placeholder};
use procedures::types;
use serde_json::Value;
use store::document::{Document, Fields};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredGrant {
    /// `all`, or the name of a group or user.
    pub role: String,
    pub resource: Resource,
    /// The MQTT topic or filter from which the resource was made, if any. It is only shown.
    pub topic: String,
    pub denies: bool,
    pub permissions: PermissionSet,
    pub meta: String,
}

impl StoredGrant {
    /// One without permissions, whose [`StoredGrant::name`] finds the stored one.
    pub fn key(role: String, resource: Resource, denies: bool) -> Self {
        let permissions = PermissionSet::default();
        Self { role, resource, topic: String::new(), denies, permissions, meta: String::new() }
    }

    pub fn read(document: &Document) -> Option<Self> {
        let [uri, policy] = if document.has("own_uri") { ["own_uri", "own_match"] } else { ["uri", "match"] };
        let policy = Match::from_name(&document.text(policy))?;
        let permissions = document.elements("permission/").filter_map(|(name, _)| Permission::named(name));
        Some(Self {
            role: document.text("role"),
            resource: Resource { policy, uri: document.text(uri) },
            topic: document.text("topic"),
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
        let (own, wider) = (&self.resource, self.resource.for_any_name());
        let released = if self.denies { &wider } else { own };
        let mut texts = vec![
            ("role", self.role.as_str()),
            ("match", released.policy.name()),
            ("uri", &released.uri),
            ("topic", &self.topic),
            ("meta", &self.meta),
        ];
        if released != own {
            texts.extend([("own_match", own.policy.name()), ("own_uri", own.uri.as_str())]);
        }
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
    /// "match" or "resources": [{"uri", "match"}], "deny", "meta"}`. A `"topic"` of MQTT may stand for
    /// `"uri"` and `"match"`.
    pub fn parse(value: Value, space: &Space) -> Result<Vec<Self>, Refusal> {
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
            Some(list) => list.into_iter().map(|it| parse_resource(it, space)).collect::<Result<_, _>>()?,
            None => vec![take_resource(&mut data, space)?],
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
            let (role, (resource, topic), meta) = (role.clone(), resource.clone(), meta.clone());
            Self { role, resource, topic, denies, permissions, meta }
        });
        Ok(grants.collect())
    }

    pub fn show(&self) -> types::Grant {
        let (uri, topic) = (self.resource.written(), Some(self.topic.clone()).filter(|it| !it.is_empty()));
        types::Grant {
            id: self.name(),
            roles: show_role(&self.role),
            permissions: self.permissions.iter().map(Permission::name).collect(),
            resources: vec![types::Resource { uri, r#match: self.resource.policy, topic }],
            deny: self.denies,
            meta: show_meta(&self.meta),
        }
    }
}

fn parse_resource(value: Value, space: &Space) -> Result<(Resource, String), Refusal> {
    let mut data = Data::new("resource", value)?;
    let resource = take_resource(&mut data, space)?;
    data.end()?;
    Ok(resource)
}

/// The resource, and the MQTT topic from which it was made. A grant that was read back has both, and its URI
/// stays right when the realm's prefix changes.
fn take_resource(data: &mut Data, space: &Space) -> Result<(Resource, String), Refusal> {
    let (uri, policy) = (data.text("uri", URI_BYTES_MAX)?, data.text("match", BYTES_MAX)?);
    let of_topic = |topic: String| Ok::<_, Refusal>((filter_resource(&topic, space)?, topic));
    match (uri, data.text("topic", URI_BYTES_MAX)?.filter(|topic| !topic.is_empty())) {
        (Some(uri), topic) if !uri.is_empty() || topic.is_none() => {
            let resource = uri_resource(&uri, policy.as_deref())?;
            let same = topic.and_then(|topic| of_topic(topic).ok()).filter(|(its, _)| *its == resource);
            Ok(same.unwrap_or((resource, String::new())))
        }
        (_, Some(topic)) => of_topic(topic),
        (_, None) => Err(Refusal::missing_required_value(
            "a grant needs a uri (\"any\" for all), a topic or resources",
        )),
    }
}

fn uri_resource(uri: &str, policy: Option<&str>) -> Result<Resource, Refusal> {
    // As in Bondy. With another match `*` is that URI, which 0.1.0 may have stored and which can be revoked.
    let is_star = uri == STAR && matches!(policy, None | Some("" | "prefix"));
    if uri == "any" || uri.is_empty() || is_star {
        return Ok(Resource { policy: Match::Prefix, uri: String::new() });
    }
    let policy = match policy {
        // As in Bondy, an empty component makes a wildcard.
        None | Some("") if is_valid_pattern(uri, Match::Exact, UriRule::Loose) => Match::Exact,
        None | Some("") => Match::Wildcard,
        Some(name) => parse_match(name)?,
    };
    checked_resource(policy, uri)
}

fn filter_resource(filter: &str, space: &Space) -> Result<Resource, Refusal> {
    if !matches!(Filter::parse(filter), Ok(Filter { group: None, .. }) | Err(_)) {
        return Err(Refusal::invalid_value(
            "a grant names the filter of a shared subscription without its group",
        ));
    }
    let mut buffer = String::new();
    let (policy, pattern) = space.pattern(filter, &mut buffer).map_err(invalid)?;
    // It begins with `$`, but stands for a topic that does not.
    let prefix = if placeholder::leads(filter) { space.prefix() } else { "" };
    // As URIs, these two would mean all URIs when the grant is read back.
    if policy == Match::Exact && ["any", STAR].contains(&pattern) {
        return Err(Refusal::invalid_value(format!("a grant cannot name the topic {pattern:?} alone")));
    }
    checked_resource(policy, &format!("{prefix}{pattern}"))
}

fn checked_resource(policy: Match, uri: &str) -> Result<Resource, Refusal> {
    if !is_valid_filter(uri, policy, UriRule::Loose) {
        let advice = match uri.ends_with('.') {
            _ if uri.contains(['/', '#']) => format!("; {MQTT_ADVICE}"),
            true => "; for all URIs below it, the match is prefix".to_owned(),
            false => String::new(),
        };
        let text = format!("uri of a grant is no URI, or does not go with its match{advice}");
        return Err(Refusal::invalid_value(text));
    }
    Resource::read(policy, uri).map_err(invalid)
}

pub fn parse_match(name: &str) -> Result<Match, Refusal> {
    Match::from_name(name)
        .ok_or_else(|| Refusal::invalid_value("match is \"exact\", \"prefix\" or \"wildcard\""))
}

pub fn invalid(error: impl ToString) -> Refusal {
    Refusal::invalid_value(error.to_string())
}

/// Advice for a URI that looks like an MQTT topic or filter.
pub fn mqtt_advice(uri: &str) -> Option<&'static str> {
    // Resources of the router's own procedures end in keys and names, which may have any character.
    let is_topic = order_name(uri).is_none() && (uri.contains('/') || uri.split('.').any(|part| part == "+"));
    is_topic.then_some(MQTT_ADVICE)
}

const MQTT_ADVICE: &str = "write an MQTT topic or filter with slashes and `--mqtt`, or as the field `topic`";
/// All URIs, in files of Bondy.
pub const STAR: &str = "*";
const RESOURCES_MAX: usize = 4_096;
/// Objects that one grant makes.
const PAIRS_MAX: usize = 16_384;

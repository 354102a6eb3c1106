//! An immutable index of rules. A policy is a stack of them, in which a rule hides those of its role and
//! resource in older layers.

use super::cover;
use crate::security::object::Resource;
use crate::security::permission::PermissionSet;
use crate::security::rule::Rule;
use base::ids::Match;
use base::pattern::PatternMap;
use base::uri::split_end;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

#[derive(Default, Debug)]
pub(super) struct Layer {
    /// The number of each name that has rules here. It is the same in all layers of a stack.
    roles: HashMap<String, u32>,
    /// The highest number in this layer and the older ones.
    last_role: u32,
    pub resources: PatternMap<Entry>,
    /// The denials of each role.
    pub denials: HashMap<u32, Denials>,
    /// The rules of each role that have placeholders. Only here do they match anything.
    pub personal: HashMap<u32, Vec<Personal>>,
    /// Some of the resources end like MQTT filters.
    has_filters: bool,
    rules_count: usize,
}

/// A rule with placeholders, or that rule for one session.
#[derive(Clone, Debug)]
pub(super) struct Personal {
    pub resource: Resource,
    pub granted: PermissionSet,
    pub denied: PermissionSet,
}

/// A resource with the permissions of each role on it.
#[derive(Debug)]
pub(super) struct Entry {
    pub resource: Resource,
    /// By ascending role.
    pub held: Vec<Held>,
}

/// The permissions granted and denied to one role.
#[derive(Clone, Copy, Debug)]
pub(super) struct Held {
    pub role: u32,
    pub granted: PermissionSet,
    pub denied: PermissionSet,
}

/// Searched only for patterns that a denial may overlap.
#[derive(Default, Debug)]
pub(super) struct Denials {
    /// Exact URIs and prefixes, ascending.
    pub literal: Vec<Denial>,
    pub wildcard: Vec<Denial>,
}

#[derive(Debug)]
pub(super) struct Denial {
    pub resource: Resource,
    pub permissions: PermissionSet,
}

impl Layer {
    /// Rules of one role and resource add up.
    pub fn new(rules: impl Iterator<Item = Rule>, older: &[Arc<Self>]) -> Self {
        let last_role = older.last().map_or(EVERYBODY, |layer| layer.last_role);
        let mut layer = Self { last_role, ..Self::default() };
        for Rule { role, resource, granted, denied } in rules {
            let role = role.map_or(EVERYBODY, |name| layer.add_role(name, older));
            let held = Held { role, granted, denied };
            match layer.resources.get_mut(resource.policy, &resource.uri) {
                Some(entry) => entry.held.push(held),
                None => {
                    let entry = Entry { resource: resource.clone(), held: vec![held] };
                    layer.resources.insert(resource.policy, &resource.uri, entry);
                }
            }
        }
        layer.resources.retain(|policy, _, Entry { resource, held }| {
            merge(held);
            layer.rules_count += held.len();
            if resource.has_placeholders() {
                for held in held.iter_mut() {
                    let [granted, denied] = [&mut held.granted, &mut held.denied].map(std::mem::take);
                    let rule = Personal { resource: resource.clone(), granted, denied };
                    layer.personal.entry(held.role).or_default().push(rule);
                }
                return true;
            }
            layer.has_filters |= policy == Match::Wildcard && split_end(&resource.uri).1.is_some();
            for held in held.iter().filter(|held| held.denied != PermissionSet::default()) {
                let denials = layer.denials.entry(held.role).or_default();
                let list =
                    if policy == Match::Wildcard { &mut denials.wildcard } else { &mut denials.literal };
                list.push(Denial { resource: resource.clone(), permissions: held.denied });
            }
            true
        });
        for denials in layer.denials.values_mut() {
            denials.literal.sort_by(|one, other| one.resource.uri.cmp(&other.resource.uri));
        }
        layer
    }

    /// Calls `found` for the entries that include all URIs of a pattern, perhaps more than once.
    pub fn for_each_cover(&self, pattern: (Match, &str), mut found: impl FnMut(&Entry)) {
        self.resources.for_each_cover(pattern.0, pattern.1, &mut found);
        if self.has_filters && pattern.0 != Match::Exact {
            self.resources.for_each_match(cover::stem(pattern), |_, _, entry| {
                if cover::covers(&entry.resource, pattern) {
                    found(entry);
                }
            });
        }
    }

    fn add_role(&mut self, name: String, older: &[Arc<Self>]) -> u32 {
        *self.roles.entry(name).or_insert_with_key(|name| {
            role(older, name).unwrap_or_else(|| {
                self.last_role += 1;
                self.last_role
            })
        })
    }

    fn rules(&self) -> impl Iterator<Item = Rule> {
        let names: HashMap<_, _> = self.roles.iter().map(|(name, role)| (*role, name)).collect();
        let entries = self.resources.iter().map(|(_, _, it)| it).filter(|it| !it.resource.has_placeholders());
        let plain = entries.flat_map(|entry| entry.held.iter().map(move |held| (&entry.resource, *held)));
        let personal = self.personal.iter().flat_map(|(&role, rules)| {
            rules.iter().map(move |it| (&it.resource, Held { role, granted: it.granted, denied: it.denied }))
        });
        plain.chain(personal).map(move |(resource, Held { role, granted, denied })| {
            let role = names.get(&role).map(|name| (*name).clone());
            Rule { role, resource: resource.clone(), granted, denied }
        })
    }
}

/// The number of a name that has rules.
pub(super) fn role(layers: &[Arc<Layer>], name: &str) -> Option<u32> {
    layers.iter().find_map(|layer| layer.roles.get(name).copied())
}

/// Whether one of these layers has a rule of this role and resource.
#[inline]
pub(super) fn has_rule(layers: &[Arc<Layer>], role: u32, resource: &Resource) -> bool {
    let mut entries = layers.iter().filter_map(|layer| layer.resources.get(resource.policy, &resource.uri));
    entries.any(|entry| entry.held.binary_search_by_key(&role, |held| held.role).is_ok())
}

/// Puts rules on a stack. They are merged with the newest layers until the next one is more than [`GROWTH`]
/// times as large, so layers are few and a rule is rebuilt a logarithmic number of times.
pub(super) fn push(layers: &mut Vec<Arc<Layer>>, rules: Vec<Rule>) {
    if rules.is_empty() {
        return;
    }
    let (mut kept, mut count) = (layers.len(), rules.len());
    while kept > 0 && layers[kept - 1].rules_count <= GROWTH * count {
        kept -= 1;
        count += layers[kept].rules_count;
    }
    let mut newest = BTreeMap::new();
    for rule in layers.split_off(kept).iter().flat_map(|layer| layer.rules()).chain(rules) {
        newest.insert((rule.role, rule.resource), (rule.granted, rule.denied));
    }
    let hides = |rule: &Rule| {
        let role = rule.role.as_ref().map_or(Some(EVERYBODY), |name| role(layers, name));
        role.is_some_and(|role| has_rule(layers, role, &rule.resource))
    };
    let rules = newest.into_iter().map(|((role, resource), (granted, denied))| Rule {
        role,
        resource,
        granted,
        denied,
    });
    let layer = Layer::new(rules.filter(|rule| !rule.is_empty() || hides(rule)), layers);
    if layer.rules_count > 0 {
        layers.push(Arc::new(layer));
    }
}

/// Leaves one entry for each role, ascending.
fn merge(held: &mut Vec<Held>) {
    held.sort_by_key(|held| held.role);
    held.dedup_by(|later, first| {
        let is_same = later.role == first.role;
        if is_same {
            first.granted.0 |= later.granted.0;
            first.denied.0 |= later.denied.0;
        }
        is_same
    });
    held.shrink_to_fit();
}

pub(super) const EVERYBODY: u32 = 0;
const GROWTH: usize = 8;

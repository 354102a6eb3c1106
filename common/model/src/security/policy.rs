//! Decides what a user may do.
//!
//! ```text
//! URI ─▶ the patterns of grants that match it ─▶ the roles that they are for ─▶ those that the user has
//! ```
//! All users share one index of the grants. A look-up finds the few patterns that match a URI and searches
//! their sorted roles, so it takes as long with ten grants as with ten thousand. The index is a
//! stack of layers, so a changed policy shares nearly all of it with the one before.
//!
//! Rules with placeholders are not looked up there. Each session gets those of its roles, with its names
//! filled in.
//!
//! Invariants: access is denied by default; a denial overrides every grant.

pub mod builtin;
mod cover;
mod layer;

use super::object::{RealmSecurity, Resource};
use super::permission::{Permission, PermissionSet};
use super::placeholder::Names;
use super::rule::{self, Rule};
use crate::rules::ANONYMOUS;
use base::ids::Match;
use base::pattern::{literal_head, overlap};
use base::uri::{CLOSED_END, OPEN_END, matches, split_end};
use layer::{Denial, Denials, EVERYBODY, Entry, Held, Layer, Personal};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The grants of a realm.
#[derive(Clone, Default, Debug)]
pub struct Policy {
    index: Arc<Index>,
}

/// The permissions of one session.
#[derive(Clone, Default, Debug)]
pub struct Access {
    index: Arc<Index>,
    /// Ascending, each as [`in_full`] or [`denials_only`].
    roles: Box<[u32]>,
    /// The rules of these roles that have placeholders, filled.
    personal: Box<[Personal]>,
}

/// Whether a subscription or registration by pattern is allowed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Coverage {
    None,
    /// No grant covers the subscription, but the realm accepts it for the URIs that are granted.
    Wider,
    /// Some URIs of the pattern are denied.
    Part,
    Whole,
}

impl Coverage {
    /// A subscriber that `takes_share` of the events gets them in place of others. It needs a grant for its
    /// pattern, or it would be chosen for events that it may not read, and they would be lost.
    #[must_use]
    pub fn for_subscriber(self, takes_share: bool) -> Self {
        if takes_share && self == Self::Wider { Self::None } else { self }
    }
}

#[derive(Default, Debug)]
struct Index {
    security: Arc<RealmSecurity>,
    /// Where each group is in the list of them.
    groups: Arc<HashMap<String, usize>>,
    /// The oldest first.
    layers: Vec<Arc<Layer>>,
}

/// A role whose grants and denials count.
const fn in_full(role: u32) -> u32 {
    role << 1
}

/// A role whose denials alone count.
const fn denials_only(role: u32) -> u32 {
    role << 1 | 1
}

impl Policy {
    pub fn new(security: Arc<RealmSecurity>) -> Self {
        Self::of_rules(security.clone(), rule::split(&security.grants))
    }

    /// The grants of `security` are ignored. Rules of one role and resource add up.
    pub fn of_rules(security: Arc<RealmSecurity>, rules: impl Iterator<Item = Rule>) -> Self {
        let layers = vec![Arc::new(Layer::new(rules, &[]))];
        Self { index: Arc::new(Index { groups: places_of_groups(&security), security, layers }) }
    }

    /// A policy with the same settings and only these rules. Those of one role and resource add up.
    #[must_use]
    pub fn with_rules(&self, rules: impl Iterator<Item = Rule>) -> Self {
        let (security, groups) = (self.index.security.clone(), self.index.groups.clone());
        Self { index: Arc::new(Index { security, groups, layers: vec![Arc::new(Layer::new(rules, &[]))] }) }
    }

    /// A policy with other `settings`, whose grants are ignored, and with `rules` in place of those of their
    /// roles and resources. On average its cost follows the size of the change.
    #[must_use]
    pub fn changed(&self, settings: Option<Arc<RealmSecurity>>, rules: Vec<Rule>) -> Self {
        let mut layers = self.index.layers.clone();
        layer::push(&mut layers, rules);
        let (groups, security) = match settings {
            Some(security) => (places_of_groups(&security), security),
            None => (self.index.groups.clone(), self.index.security.clone()),
        };
        Self { index: Arc::new(Index { security, groups, layers }) }
    }

    /// The settings of the realm. Their `grants` do not follow changes.
    pub fn security(&self) -> &RealmSecurity {
        &self.index.security
    }

    /// The groups that a member of `groups` belongs to, with all groups of those. Groups that do not exist do
    /// not count, except [`ANONYMOUS`], which exists in every realm.
    pub fn all_groups(&self, groups: &[String]) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        let mut open: Vec<&String> = groups.iter().collect();
        while let Some(name) = open.pop() {
            let group = self.index.groups.get(name).map(|at| &self.index.security.groups[*at]);
            if (group.is_some() || name == ANONYMOUS) && all.insert(name.clone()) {
                open.extend(group.into_iter().flat_map(|group| &group.groups));
            }
        }
        all
    }

    /// Whether a member of `groups`, which need not be stored, has one of these roles; `all` is any.
    pub fn has_any_role(&self, groups: &[String], roles: &[String]) -> bool {
        let all = self.all_groups(groups);
        roles.iter().any(|role| role == "all" || all.contains(role) || groups.contains(role))
    }

    /// The permissions of a user with this name and these groups (see [`Policy::all_groups`]). A user with
    /// the same name as a group gets none of its grants, because names may come from another issuer's tokens.
    pub fn access(&self, user: &str, groups: &BTreeSet<String>) -> Access {
        self.access_within(Names { user, client_id: "" }, groups, &BTreeSet::new())
    }

    /// As [`Policy::access`], for a user who acts for only some of its groups. The denials of `all` its
    /// groups still apply, so choosing a role cannot avoid a denial.
    pub fn access_within(&self, own: Names<'_>, groups: &BTreeSet<String>, all: &BTreeSet<String>) -> Access {
        let user = if own.user == ANONYMOUS { "" } else { own.user };
        let is_own = |user: &&str| !self.index.groups.contains_key(*user);
        let number = |name: &str| layer::role(&self.index.layers, name);
        let names = groups.iter().map(String::as_str).chain(Some(user).filter(is_own));
        let mut roles: Vec<u32> = names.filter_map(number).map(in_full).collect();
        roles.extend(all.difference(groups).filter_map(|name| number(name)).map(denials_only));
        roles.push(in_full(EVERYBODY));
        roles.sort_unstable();
        roles.dedup();
        let personal = self.index.personal(&roles, Names { user, ..own });
        Access { index: self.index.clone(), roles: roles.into(), personal }
    }
}

impl Index {
    /// Each layer with the newer ones.
    #[inline]
    fn stack(&self) -> impl Iterator<Item = (&Layer, &[Arc<Layer>])> {
        self.layers.iter().enumerate().map(|(at, layer)| (&**layer, &self.layers[at + 1..]))
    }

    /// Fills the placeholders in the rules of these roles. Where the names do not fit, a grant gives nothing
    /// and a denial holds for all names.
    fn personal(&self, roles: &[u32], names: Names<'_>) -> Box<[Personal]> {
        let (none, mut all) = (PermissionSet::default(), Vec::new());
        for (layer, newer) in self.stack() {
            for &role in roles {
                for rule in layer.personal.get(&(role >> 1)).into_iter().flatten() {
                    if layer::has_rule(newer, role >> 1, &rule.resource) {
                        continue;
                    }
                    let (resource, granted) = match rule.resource.filled(names) {
                        Some(own) if role == in_full(role >> 1) => (own, rule.granted),
                        Some(own) => (own, none),
                        None => (rule.resource.for_any_name(), none),
                    };
                    if granted != none || rule.denied != none {
                        all.push(Personal { resource, granted, denied: rule.denied });
                    }
                }
            }
        }
        all.into()
    }
}

fn places_of_groups(security: &RealmSecurity) -> Arc<HashMap<String, usize>> {
    Arc::new(security.groups.iter().enumerate().map(|(at, group)| (group.name.clone(), at)).collect())
}

impl Access {
    /// Numbers of those of the user's roles that have grants. They mean the same within one policy only.
    pub fn roles(&self) -> &[u32] {
        &self.roles
    }

    /// Whether it depends on the session's names. All others are equal if their [`Access::roles`] are.
    pub fn is_personal(&self) -> bool {
        !self.personal.is_empty()
    }

    /// Whether the user may do this with this URI.
    pub fn allows(&self, permission: Permission, uri: &str) -> bool {
        self.allows_by(permission, uri, |_, _| true)
    }

    /// As [`Access::allows`], where only grants for resources that `counts` accepts count. Denials always do.
    pub fn allows_by(&self, permission: Permission, uri: &str, counts: impl Fn(Match, &str) -> bool) -> bool {
        let (mut is_granted, mut is_denied) = (false, false);
        for (layer, newer) in self.index.stack() {
            layer.resources.for_each_match(uri, |policy, resource, entry| {
                let (granted, denied) = self.own(entry, newer);
                is_granted |= granted.has(permission) && counts(policy, resource);
                is_denied |= denied.has(permission);
            });
        }
        for rule in self.personal.iter().filter(|rule| rule.resource.matches(uri)) {
            // A placeholder names no URI exactly.
            is_granted |= rule.granted.has(permission) && counts(Match::Wildcard, &rule.resource.uri);
            is_denied |= rule.denied.has(permission);
        }
        is_granted && !is_denied
    }

    /// Whether the user is denied this, whatever is granted.
    pub fn denies(&self, permission: Permission, uri: &str) -> bool {
        let mut is_denied =
            self.personal.iter().any(|it| it.denied.has(permission) && it.resource.matches(uri));
        for (layer, newer) in self.index.stack() {
            layer
                .resources
                .for_each_match(uri, |_, _, entry| is_denied |= self.own(entry, newer).1.has(permission));
        }
        is_denied
    }

    /// Whether the user may do this with all URIs that match a pattern. It takes one grant that covers them
    /// all; several that only do so together do not count.
    pub fn coverage(&self, permission: Permission, policy: Match, pattern: &str) -> Coverage {
        self.coverage_if(false, permission, policy, pattern)
    }

    /// As [`Access::coverage`], in a realm that may accept subscriptions that are wider than the grants.
    pub fn coverage_or_wider(&self, permission: Permission, policy: Match, pattern: &str) -> Coverage {
        let may_be_wider = permission == Permission::Subscribe && self.index.security.wide_subscriptions;
        match self.coverage(permission, policy, pattern) {
            Coverage::None if may_be_wider && self.leaves_open(permission, policy, pattern) => {
                Coverage::Wider
            }
            coverage => coverage,
        }
    }

    /// Whether no denial covers a pattern.
    pub fn leaves_open(&self, permission: Permission, policy: Match, pattern: &str) -> bool {
        self.coverage_if(true, permission, policy, pattern) != Coverage::None
    }

    /// As [`Access::coverage`]. `is_granted`: something else than a grant allows it, so only denials count.
    pub fn coverage_if(
        &self,
        mut is_granted: bool,
        permission: Permission,
        policy: Match,
        pattern: &str,
    ) -> Coverage {
        // The filter `a/#` is decided by the URIs below `a`, so the prefix `a.` grants or denies it.
        let (parent, end) = if policy == Match::Wildcard { split_end(pattern) } else { (pattern, None) };
        let is_open = end == Some(OPEN_END) && !parent.contains('#');
        let lacks_parent = is_open && {
            let parent = format!("{parent}.{CLOSED_END}");
            let parent = if cover::begins_with_wildcard(&parent) { &parent } else { split_end(&parent).0 };
            self.coverage_if(is_granted, permission, policy, parent) == Coverage::None
        };
        let below = is_open.then(|| format!("{parent}..{OPEN_END}"));
        let (wanted, mut is_denied) = ((policy, below.as_deref().unwrap_or(pattern)), false);
        for rule in self.personal.iter().filter(|rule| cover::covers(&rule.resource, wanted)) {
            is_granted |= rule.granted.has(permission);
            is_denied |= rule.denied.has(permission);
        }
        for (layer, newer) in self.index.stack() {
            layer.for_each_cover(wanted, |entry| {
                let (granted, denied) = self.own(entry, newer);
                is_granted |= granted.has(permission);
                is_denied |= denied.has(permission);
            });
        }
        if !is_granted || is_denied {
            Coverage::None
        } else if lacks_parent || policy != Match::Exact && self.is_cut(permission, (policy, pattern)) {
            Coverage::Part
        } else {
            Coverage::Whole
        }
    }

    /// The permissions granted and denied to the user's roles on a resource, except those that a newer layer
    /// overrides.
    #[inline]
    fn own(&self, Entry { resource, held }: &Entry, newer: &[Arc<Layer>]) -> (PermissionSet, PermissionSet) {
        let (mut granted, mut denied) = (0, 0);
        let mut add = |held: &Held, role: u32| {
            if layer::has_rule(newer, held.role, resource) {
                return;
            }
            granted |= if role == in_full(held.role) { held.granted.0 } else { 0 };
            denied |= held.denied.0;
        };
        if held.len() <= self.roles.len() {
            for held in held {
                if let Ok(at) = self.roles.binary_search_by_key(&held.role, |role| role >> 1) {
                    add(held, self.roles[at]);
                }
            }
        } else {
            for role in &self.roles {
                if let Ok(at) = held.binary_search_by_key(&(role >> 1), |held| held.role) {
                    add(&held[at], *role);
                }
            }
        }
        (PermissionSet(granted), PermissionSet(denied))
    }

    /// Whether a denial forbids some URIs of a pattern, none of which covers it.
    fn is_cut(&self, permission: Permission, pattern: (Match, &str)) -> bool {
        let head = literal_head(pattern.0, pattern.1);
        let is_cut_by = |Personal { resource, denied, .. }: &Personal| {
            denied.has(permission) && overlap((resource.policy, &resource.uri), pattern)
        };
        if self.personal.iter().any(is_cut_by) {
            return true;
        }
        self.index.stack().any(|(layer, newer)| {
            self.roles.iter().map(|role| role >> 1).any(|role| {
                let Some(Denials { literal, wildcard }) = layer.denials.get(&role) else { return false };
                let cuts = |Denial { resource, permissions }: &Denial| {
                    permissions.has(permission)
                        && overlap((resource.policy, &resource.uri), pattern)
                        && !layer::has_rule(newer, role, resource)
                };
                let first = literal.partition_point(|denial| *denial.resource.uri < *head);
                let near = literal[first..].iter().take_while(|denial| denial.resource.uri.starts_with(head));
                near.chain(wildcard).any(cuts)
            })
        })
    }
}

impl Resource {
    pub fn matches(&self, uri: &str) -> bool {
        matches(&self.uri, self.policy, uri)
    }
}

#[cfg(test)]
mod tests;

//! The permissions of a role as grants and denials.
//!
//! In Crossbar.io one permission decides about a URI: the exact one, else a wildcard, else the longest
//! prefix. Here grants add up and denials win. So a permission that takes an action away from a wider one
//! becomes a denial, and a still narrower one that gives it back is lost.

use super::place::Place;
use crate::plan::{Error, Plan};
use base::ids::Match;
use base::pattern::overlap;
use base::uri::{UriRule, is_valid_pattern, matches, order_name};
use model::security::{Permission, PermissionSet, Resource};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The grants and denials of a role.
#[derive(Default)]
pub struct Rights(BTreeMap<(bool, Resource), PermissionSet>);

struct Rule {
    place: String,
    resource: Resource,
    allowed: PermissionSet,
}

impl Rights {
    pub fn read(list: &Place<'_>, plan: &mut Plan) -> Result<Self, Error> {
        let places = list.list()?;
        if places.len() > RULES_MAX {
            return Err(list.error(format!("a role may have {RULES_MAX} permissions")));
        }
        let mut rules = Vec::<Rule>::new();
        for place in &places {
            let Some(rule) = Rule::read(place, plan)? else { continue };
            for earlier in rules.extract_if(.., |earlier| earlier.key() == rule.key()) {
                plan.skip(earlier.place, "a later permission replaces it, as in Crossbar.io");
            }
            rules.push(rule);
        }
        Ok(Self::of(&rules, plan))
    }

    /// Those of the built-in role `trusted`.
    pub fn trusted(plan: &mut Plan) -> Self {
        let resource = Resource { policy: Match::Prefix, uri: String::new() };
        Self::of(&[Rule { place: String::new(), resource, allowed: PermissionSet::of(ACTIONS) }], plan)
    }

    fn of(rules: &[Rule], plan: &mut Plan) -> Self {
        let (mut rights, mut lost, mut unclear) = (Self::default(), BTreeSet::new(), BTreeSet::new());
        for action in ACTIONS {
            let allowing = || rules.iter().filter(move |rule| rule.allowed.has(action));
            allowing().for_each(|rule| rights.add(false, rule.resource.clone(), action));
            for rule in rules {
                // Crossbar.io refuses URIs that a permission hides from a wider one but does not match.
                let reach = rule.reach();
                let reached = || allowing().filter(|it| overlaps(&reach, &it.resource));
                let is_hidden = |it: &Rule| rule.wins_over(it) && it.key().0 == rule.key().0;
                if reach != rule.resource && reached().any(is_hidden) {
                    if !rule.allowed.has(action) {
                        rights.add(true, reach.clone(), action);
                        lost.extend(
                            reached().filter(|it| !is_hidden(it)).map(|it| (&it.place, action.name())),
                        );
                        continue;
                    }
                    unclear.insert(&rule.place);
                }
                let met = || allowing().filter(|it| overlaps(&rule.resource, &it.resource));
                if !rule.allowed.has(action) && rule.is_valid() && met().any(|it| rule.wins_over(it)) {
                    rights.add(true, rule.resource.clone(), action);
                    lost.extend(met().filter(|it| !rule.wins_over(it)).map(|it| (&it.place, action.name())));
                }
            }
        }
        for procedure in CONTROLS {
            let deciding = rules.iter().filter(|rule| overlaps(&rule.reach(), &exact(procedure)));
            let deciding = deciding.reduce(|best, rule| if rule.wins_over(best) { rule } else { best });
            let allows = |it: &Rule| {
                it.allowed.has(Permission::Call) && matches(&it.resource.uri, it.resource.policy, procedure)
            };
            if deciding.is_some_and(allows) {
                rights.add(false, exact(procedure), Permission::Call);
            }
        }
        for (place, action) in lost {
            plan.skip(place, format!("{action}: another permission withholds it, and a denial always wins"));
        }
        for place in unclear {
            let text = "Crossbar.io refuses URIs that begin like this one but do not match it; here the \
                        wider permission covers them";
            plan.remark(place, text);
        }
        rights
    }

    fn add(&mut self, denies: bool, resource: Resource, permission: Permission) {
        self.0.entry((denies, resource)).or_default().0 |= PermissionSet::of([permission]).0;
    }

    pub fn grants(&self, permission: Permission) -> bool {
        self.0.iter().any(|((denies, _), permissions)| !denies && permissions.has(permission))
    }

    pub fn entries<'a>(&'a self, role: &'a str) -> impl Iterator<Item = Value> + 'a {
        self.0.iter().map(move |((denies, resource), permissions)| {
            let permissions: Vec<_> = permissions.iter().map(Permission::name).collect();
            json!({
                "roles": [role], "permissions": permissions, "deny": denies,
                "uri": resource.written(), "match": resource.policy.name(),
            })
        })
    }
}

impl Rule {
    /// `None` if it has no effect on any URI.
    fn read(place: &Place<'_>, plan: &mut Plan) -> Result<Option<Self>, Error> {
        place.skip_others(&["uri", "match", "allow", "disclose", "cache"], plan)?;
        let written = place.at("uri").required()?;
        let (policy, uri) = match place.at("match").text()? {
            Some(name) => {
                let unknown = || place.at("match").error("expected exact, prefix or wildcard");
                (Match::from_name(name).ok_or_else(unknown)?, written.to_owned())
            }
            None => match written.find('*') {
                None => (Match::Exact, written.to_owned()),
                Some(at) if at + 1 == written.len() => (Match::Prefix, written[..at].to_owned()),
                Some(_) => (Match::Wildcard, written.replace('*', "")),
            },
        };
        // Crossbar.io tells wildcards by their two dots, whatever `match` says.
        let policy = match policy {
            _ if uri.contains("..") => Match::Wildcard,
            Match::Wildcard => Match::Exact,
            other => other,
        };
        let (allow, disclose) = (place.at("allow"), place.at("disclose"));
        allow.skip_others(&["call", "register", "publish", "subscribe"], plan)?;
        disclose.skip_others(&["caller", "publisher"], plan)?;
        let (call, publish) = (allow.at("call").flag()?, allow.at("publish").flag()?);
        let flags = [
            call,
            allow.at("register").flag()?,
            publish,
            allow.at("subscribe").flag()?,
            disclose.at("caller").flag()? && call,
            disclose.at("publisher").flag()? && publish,
        ];
        let allowed =
            PermissionSet::of(ACTIONS.into_iter().zip(flags).filter_map(|(it, is)| is.then_some(it)));
        let mut rule = Self { place: place.path.clone(), resource: Resource { policy, uri }, allowed };
        let (uri, head) = (rule.resource.uri.as_str(), rule.key().1);
        // In a grant, these two mean all URIs.
        if head == "any" {
            return Err(place
                .at("uri")
                .error("a grant cannot name this URI; change or remove the permission"));
        }
        let has_effect = head != "*" && is_valid_pattern(head, Match::Prefix, UriRule::Loose);
        let cause = match has_effect && rule.is_valid() {
            false => "it matches no URI; for all URIs that begin with a text, the match is prefix",
            true if order_name(uri).is_some() || uri.starts_with("$SYS") => {
                "these URIs are the router's here"
            }
            true => return Ok(Some(rule)),
        };
        plan.skip(&place.path, cause);
        rule.allowed = PermissionSet::default();
        Ok(has_effect.then_some(rule))
    }

    fn is_valid(&self) -> bool {
        is_valid_pattern(&self.resource.uri, self.resource.policy, UriRule::Loose)
    }

    /// The key under which Crossbar.io files the permission, in one table for wildcards and one for the rest.
    fn key(&self) -> (bool, &str) {
        let uri = &self.resource.uri;
        uri.split_once("..").map_or((false, uri), |(head, _)| (true, head))
    }

    /// The URIs for which Crossbar.io looks at this permission.
    fn reach(&self) -> Resource {
        Resource { policy: Match::Prefix, uri: self.key().1.to_owned() }
    }

    /// Whether it decides about the URIs that match both.
    fn wins_over(&self, other: &Self) -> bool {
        match (self.resource.policy, other.resource.policy) {
            (Match::Exact, Match::Wildcard) | (Match::Wildcard, Match::Prefix) => true,
            (_, Match::Exact) | (Match::Prefix, Match::Wildcard) => false,
            _ => self.key().1.len() > other.key().1.len(),
        }
    }
}

fn overlaps(one: &Resource, other: &Resource) -> bool {
    overlap((one.policy, &one.uri), (other.policy, &other.uri))
}

fn exact(uri: &str) -> Resource {
    Resource { policy: Match::Exact, uri: uri.to_owned() }
}

const ACTIONS: [Permission; 6] = [
    Permission::Call,
    Permission::Register,
    Permission::Publish,
    Permission::Subscribe,
    Permission::DiscloseCaller,
    Permission::DisclosePublisher,
];
/// The procedures of Crossbar.io that need a grant for their exact URI here.
const CONTROLS: [&str; 5] = [
    "wamp.session.kill",
    "wamp.session.kill_by_authid",
    "wamp.session.kill_by_authrole",
    "wamp.registration.remove_callee",
    "wamp.subscription.remove_subscriber",
];
const RULES_MAX: usize = 4_096;

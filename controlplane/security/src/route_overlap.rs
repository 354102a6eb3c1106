//! Keeps the administrator of one realm from receiving requests that are meant for another. Pure.
//!
//! Refusing equal routes is not enough: `/users/me` takes requests from `/users/:id`, and a route of one host
//! from that of any host. So a route with a variable counts as everything below its constant beginning.

use apispec::Spec;
use std::collections::BTreeMap;

/// The beginnings of the paths that some routes match, each with a route.
struct Prefixes<'a>(BTreeMap<String, &'a str>);

/// A route of `spec` that may share requests with another realm, or with the router's own paths.
pub fn overlapping_route<'a>(spec: &'a Spec, all: impl Iterator<Item = &'a Spec>) -> Option<&'a str> {
    let patterns = |spec: &'a Spec| spec.routes.iter().map(|route| route.pattern.as_str());
    let near = all.filter(|other| may_share_host(&other.host, &spec.host));
    let (earlier, foreign): (Vec<_>, Vec<_>) = near.partition(|other| other.realm == spec.realm);
    // Release 0.1.0 did not reserve this path, so a realm that has it keeps it.
    let earlier = Prefixes::of(earlier.into_iter().filter(|it| it.host == spec.host).flat_map(patterns));
    let subscribe = earlier.overlap(&Prefixes::of([SUBSCRIBE].into_iter())).is_none().then_some(SUBSCRIBE);
    let foreign = foreign.into_iter().flat_map(patterns).chain(BUILT_IN).chain(subscribe);
    Prefixes::of(patterns(spec)).overlap(&Prefixes::of(foreign))
}

impl<'a> Prefixes<'a> {
    fn of(patterns: impl Iterator<Item = &'a str>) -> Self {
        Self(patterns.map(|pattern| (beginning(pattern), pattern)).collect())
    }

    /// One of these routes that may share requests with one of the others.
    fn overlap(&self, others: &Self) -> Option<&'a str> {
        let covering = self.0.iter().find_map(|(start, route)| others.below(start).map(|_| *route));
        covering.or_else(|| others.0.keys().find_map(|start| self.below(start)))
    }

    fn below(&self, start: &String) -> Option<&'a str> {
        let (next, route) = self.0.range::<String, _>(start..).next()?;
        next.starts_with(start).then_some(route)
    }
}

/// The constant segments, each with a slash behind it. Without a variable, a second slash ends the path.
fn beginning(pattern: &str) -> String {
    let mut start = String::new();
    for segment in pattern.split('/').filter(|segment| !segment.is_empty()) {
        if is_variable(segment) {
            return start;
        }
        start.extend([segment, "/"]);
    }
    start + "/"
}

fn may_share_host(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|host| host.rsplit('.').filter(|label| !label.is_empty()));
    let mut constant = one.zip(other).take_while(|(one, other)| !is_variable(one) && !is_variable(other));
    constant.all(|(one, other)| one.eq_ignore_ascii_case(other))
}

/// Escapes count too, since they give a segment several spellings.
fn is_variable(part: &str) -> bool {
    part == "_" || part.contains([':', '[', ']', '%']) || part.contains("...")
}

const BUILT_IN: [&str; 2] = ["/call/:procedure", "/publish/:topic"];
const SUBSCRIBE: &str = "/subscribe/:topic";

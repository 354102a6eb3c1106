//! The routes of all specifications: a tree of hosts, each with a tree of paths.
//!
//! A match takes one hash lookup a segment, however many routes there are. A literal segment is tried before
//! a binding, and a binding before `[...]`.

use super::pattern::{self, Segment};
use super::route::{Rank, Route};
use super::spec::Spec;
use std::collections::HashMap;
use std::sync::Arc;

#[derive(Default)]
pub struct Table {
    specs: Vec<Arc<Spec>>,
    hosts: Tree<Tree<Arc<Route>>>,
}

impl Table {
    /// Where specifications clash, the lowest id wins, so that all nodes choose alike.
    pub fn new(specs: impl IntoIterator<Item = Arc<Spec>>) -> Self {
        let mut table = Self { specs: specs.into_iter().collect(), hosts: Tree::default() };
        table.specs.sort_by(|one, other| one.id.cmp(&other.id));
        let mut routes: Vec<_> = table.specs.iter().flat_map(|spec| &spec.routes).collect();
        routes.sort_by_key(|route| route.rank == Rank::Document);
        for route in routes {
            let paths = table.hosts.slot(&route.host.segments).get_or_insert_default();
            paths.slot(&route.path.segments).get_or_insert_with(|| route.clone());
        }
        table
    }

    /// Sorted by id.
    pub fn specs(&self) -> &[Arc<Spec>] {
        &self.specs
    }

    pub fn is_empty(&self) -> bool {
        self.specs.is_empty()
    }

    /// The route for a `Host` header and a path in normal form.
    pub fn find(&self, host: &str, path: &str) -> Option<&Arc<Route>> {
        let host = pattern::host_name(host);
        let route =
            self.hosts.find(pattern::labels(&host), &|paths| paths.find(pattern::segments(path), &Some))?;
        let has_encoded_slash = path.contains('%') && (path.contains("%2F") || path.contains("%5C"));
        (!has_encoded_slash || route.allows_encoded_slashes).then_some(route)
    }
}

/// Shows the ids only: routes hold the values of variables, which may be secrets.
impl std::fmt::Debug for Table {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_list().entries(self.specs.iter().map(|spec| &spec.id)).finish()
    }
}

struct Tree<T> {
    here: Option<T>,
    literals: HashMap<String, Self>,
    any: Option<Box<Self>>,
    rest: Option<T>,
}

impl<T> Default for Tree<T> {
    fn default() -> Self {
        Self { here: None, literals: HashMap::new(), any: None, rest: None }
    }
}

impl<T> Tree<T> {
    fn slot(&mut self, segments: &[Segment]) -> &mut Option<T> {
        match segments {
            [] => &mut self.here,
            [Segment::Rest, ..] => &mut self.rest,
            [Segment::Any, below @ ..] => self.any.get_or_insert_default().slot(below),
            [Segment::Literal(text), below @ ..] => {
                self.literals.entry(text.clone()).or_default().slot(below)
            }
        }
    }

    /// The most specific match that `accept` takes. Visits no node twice.
    fn find<'t, 'p, R>(
        &'t self,
        mut parts: impl Iterator<Item = &'p str> + Clone,
        accept: &impl Fn(&'t T) -> Option<R>,
    ) -> Option<R> {
        let found = match parts.next() {
            None => self.here.as_ref().and_then(accept),
            Some(part) => {
                let literal = self.literals.get(part).and_then(|below| below.find(parts.clone(), accept));
                literal.or_else(|| self.any.as_ref()?.find(parts, accept))
            }
        };
        found.or_else(|| accept(self.rest.as_ref()?))
    }
}

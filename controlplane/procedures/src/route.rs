//! Where a route carries the arguments of its declaration: in the path, the query or the body.

use crate::declaration::{Declaration, Parameter, Route, Service};
use crate::kinds::Scalar;

pub struct Layout {
    /// The parts of the path, the realm included.
    pub path: Vec<Parameter>,
    pub passed: Passed,
    /// The arguments of the body if the route has one, else those of the query.
    pub rest: Vec<Parameter>,
    pub has_body: bool,
}

/// How the arguments after those of the path are passed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Passed {
    Nothing,
    /// The body is one argument.
    Body,
    /// The fields of the body, or the parameters of the query, become positional arguments.
    Positional,
    /// They become keywords.
    Keywords,
}

impl Layout {
    pub fn query(&self) -> &[Parameter] {
        if self.has_body { &[] } else { &self.rest }
    }
}

impl Declaration {
    pub fn layout(&self, route: &Route) -> Layout {
        let mut positional = self.positional().copied();
        let part = |name| {
            let argument = if self.has_realm && name == "realm" { None } else { positional.next() };
            let text = Parameter { scalar: Some(Scalar::Text), ..Parameter::default() };
            Parameter { name, ..argument.unwrap_or(text) }
        };
        let parts = route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        let path = parts.map(part).collect();
        let rest: Vec<_> = positional.collect();
        let listed = self.parameters.iter().filter(|it| !it.is_positional && !it.is_unlisted);
        let listed: Vec<_> = listed.copied().collect();
        let (passed, rest) = match rest.first().filter(|first| first.is_required) {
            Some(first) if first.is_body => (Passed::Body, rest),
            Some(_) => (Passed::Positional, rest),
            None if listed.is_empty() && self.service != Service::Coordination => (Passed::Nothing, listed),
            None => (Passed::Keywords, listed),
        };
        let has_body = passed != Passed::Nothing && matches!(route.method, "POST" | "PUT");
        Layout { path, passed, rest, has_body }
    }
}

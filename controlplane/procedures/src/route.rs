//! Where a route carries the arguments of its declaration: in the path, the query or the body.

use crate::declaration::{Declaration, Parameter, Route, Service};

pub struct Layout {
    /// The parts of the path, the realm included.
    pub path: Vec<Parameter>,
    pub passed: Passed,
    /// The positional arguments after the path that must be given.
    pub required: Vec<&'static str>,
    pub query: Vec<Parameter>,
    /// The shape of the body.
    pub body: Option<String>,
}

/// The arguments that follow the parts of the path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Passed {
    Nothing,
    /// The body.
    Body,
    /// These fields of the body. Missing ones are left out.
    Fields(Vec<&'static str>),
    /// These parameters of the query, which are required.
    Query(Vec<&'static str>),
    /// The parameters of the query, or the fields of the body, as keywords.
    Keywords,
}

impl Declaration {
    pub fn layout(&self, route: &Route) -> Layout {
        let mut positional = self.positional().copied();
        let part = |name| {
            let argument = if self.has_realm && name == "realm" { None } else { positional.next() };
            let shape = argument.map(|it| it.shape).filter(|shape| *shape == "integer").unwrap_or("string");
            Parameter { name, shape, ..Parameter::default() }
        };
        let parts = route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        let path = parts.map(part).collect();
        let rest: Vec<_> = positional.collect();
        let listed = self.parameters.iter().filter(|it| !it.is_positional && !it.is_unlisted);
        let (listed, names): (Vec<_>, _) =
            (listed.copied().collect(), rest.iter().map(|it| it.name).collect());
        let required = rest.iter().filter(|it| it.is_required).map(|it| it.name).collect();
        let has_body = matches!(route.method, "POST" | "PUT");
        let (passed, query, body) = match rest.first().filter(|first| first.is_required) {
            Some(first) if first.is_body => (Passed::Body, vec![], Some(first.shape.to_owned())),
            Some(_) if has_body => (Passed::Fields(names), vec![], Some(object(&rest))),
            Some(_) => (Passed::Query(names), rest, None),
            None if listed.is_empty() && self.service != Service::Coordination => {
                (Passed::Nothing, listed, None)
            }
            None if has_body => (Passed::Keywords, vec![], Some(object(&listed))),
            None => (Passed::Keywords, listed, None),
        };
        Layout { path, passed, required, query, body }
    }
}

/// The shape of an object with these fields.
fn object(fields: &[Parameter]) -> String {
    let field =
        |it: &Parameter| format!("{}{}: {},", it.name, if it.is_required { "" } else { "?" }, it.shape);
    format!("{{{}}}", fields.iter().map(field).collect::<String>())
}

//! One route of the admin endpoint, with its description. Shapes are in the notation of [`super::shape`].

use crate::Admin;
use crate::access::Need;
use axum::handler::Handler;
use axum::http::Method;
use axum::routing::{MethodFilter, MethodRouter, on};

pub(super) struct Route {
    pub method: Method,
    pub path: &'static str,
    /// Unique among all routes: the id of the operation is made of it.
    pub summary: &'static str,
    pub need: Need,
    pub action: Action,
    pub query: Vec<Parameter>,
    /// The shape of the request's body.
    pub body: Option<&'static str>,
    /// The media type and shape of the answer.
    pub answer: (&'static str, &'static str),
}

pub(super) enum Action {
    Procedure(&'static str, Passed),
    Handler(Box<MethodRouter<Admin>>),
}

/// The arguments that a procedure gets after the parts of the path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Passed {
    Nothing,
    /// The body.
    Body,
    /// These fields of the body. Missing ones are left out.
    Fields(&'static [&'static str]),
    /// These parameters of the query, which are required.
    Query(&'static [&'static str]),
    /// The parameters of the query, or the fields of the body, as keywords.
    Keywords,
}

/// A parameter of the query.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parameter {
    pub name: &'static str,
    pub shape: &'static str,
    pub about: &'static str,
}

impl Route {
    /// A route that calls a procedure. `request` is the method and the path: `"GET /tokens"`.
    pub fn calls(
        request: &'static str,
        procedure: &'static str,
        passed: Passed,
        summary: &'static str,
    ) -> Self {
        Self::new(request, summary, |_| Action::Procedure(procedure, passed))
    }

    pub fn handled<T: 'static>(
        request: &'static str,
        handler: impl Handler<T, Admin>,
        summary: &'static str,
    ) -> Self {
        Self::new(request, summary, |method| Action::Handler(Box::new(on(filter(method), handler))))
    }

    fn new(request: &'static str, summary: &'static str, action: impl FnOnce(&Method) -> Action) -> Self {
        let (method, path) = request.split_once(' ').expect("a route has a method and a path");
        let method = method.parse().expect("a route begins with a method");
        let (action, answer) = (action(&method), (JSON, "null"));
        Self { method, path, summary, need: Need::Token, action, query: Vec::new(), body: None, answer }
    }

    pub fn needs(self, need: Need) -> Self {
        Self { need, ..self }
    }

    pub fn query(mut self, name: &'static str, shape: &'static str, about: &'static str) -> Self {
        self.query.push(Parameter { name, shape, about });
        self
    }

    /// A list that is sorted by name: see [`Page`](security::page::Page).
    pub fn paged(mut self) -> Self {
        self.query.extend(PAGE);
        self
    }

    /// A list that is sorted by id, and whose answer says where it continues.
    pub fn paged_by_id(mut self) -> Self {
        self.query.push(LIMIT);
        self.query("after", "integer", "The `after` of the previous answer, as long as `more` is true")
    }

    pub fn takes(self, shape: &'static str) -> Self {
        Self { body: Some(shape), ..self }
    }

    /// Without this, the answer is `null`.
    pub fn answers(self, shape: &'static str) -> Self {
        Self { answer: (JSON, shape), ..self }
    }

    /// An answer that is not JSON.
    pub fn answers_as(self, media_type: &'static str) -> Self {
        Self { answer: (media_type, "string"), ..self }
    }
}

pub(super) fn filter(method: &Method) -> MethodFilter {
    method.clone().try_into().expect("routes have standard methods")
}

pub(super) const JSON: &str = "application/json";
/// The only part of a path that is a number.
pub(super) const SESSION: &str = "session";
const LIMIT: Parameter = Parameter { name: "limit", shape: "integer", about: "Most entries in the answer" };
pub(super) const PAGE: [Parameter; 3] = [
    LIMIT,
    Parameter { name: "after", shape: "string", about: "The last name or id of the previous page" },
    Parameter { name: "search", shape: "string", about: "A part of the name, in any case" },
];

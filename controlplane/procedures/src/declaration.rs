//! The declaration of a procedure or admin route.

use crate::listing::Paging;
use base::labels;

#[derive(Debug)]
pub struct Declaration {
    /// The URI after `signalbox.`; empty for a route that calls no procedure.
    pub name: &'static str,
    pub service: Service,
    pub(crate) access: Access,
    /// A realm may precede the arguments. Without it, the call is about the caller's own.
    pub has_realm: bool,
    pub is_wamp_only: bool,
    pub(crate) parameters: Vec<Parameter>,
    /// The media type and shape of the result.
    pub answer: (&'static str, &'static str),
    pub paging: Option<Paging>,
    pub routes: Vec<Route>,
    pub need: Need,
}

/// The part of the control plane that has the handler.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Service {
    Security,
    Coordination,
    Node,
    Endpoint,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Access {
    Read,
    Write,
    /// Administrators and viewers of all realms.
    ReadAll,
    /// Administrators of all realms.
    Operator,
    /// Only the API gateway; for all others the procedure does not exist.
    Gateway,
}

#[derive(Debug)]
pub struct Route {
    pub section: Section,
    pub method: &'static str,
    /// Its parts in braces are the realm, if it is named so, and the leading arguments.
    pub path: &'static str,
    /// Unique among all routes: the id of the operation is made of it.
    pub summary: &'static str,
}

labels! {
    /// The headings of the OpenAPI document, in their order.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Section {
        Node = "Node",
        Cluster = "Cluster",
        Realms = "Realms",
        Users = "Users",
        Groups = "Groups",
        Grants = "Grants",
        Sources = "Sources",
        ApiKeys = "API keys",
        Tickets = "Tickets",
        Sessions = "Sessions",
        Coordination = "Coordination",
        Apis = "API specifications",
        Console = "Console",
        Administrators = "Administrators",
        Webhooks = "Webhooks",
        Backups = "Backups",
    }
}

/// The credentials that a route needs: see [`Need::describe`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    Nothing,
    Read,
    /// The handler must keep the administrator of one realm to that realm.
    ReadRealm,
    Change,
    /// The handler or procedure must check role and realm.
    Token,
    Operator,
}

impl Need {
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Nothing => "Needs no token.",
            Self::Read => "Needs a token for all realms, or `admin.open`.",
            Self::ReadRealm => "Needs a token, or `admin.open`.",
            Self::Change => "Needs a token for all realms, or `admin.open` and a local client.",
            Self::Token => "Needs a token.",
            Self::Operator => "Needs a token for all realms.",
        }
    }

    /// Whether `admin.open` admits requests without a token.
    pub const fn may_be_open(self) -> bool {
        matches!(self, Self::Read | Self::ReadRealm | Self::Change)
    }
}

#[derive(Clone, Copy, Default, Debug)]
pub struct Parameter {
    pub name: &'static str,
    pub shape: &'static str,
    pub about: &'static str,
    /// The shape of its kind, which `shape` may refine.
    pub(crate) kind: &'static str,
    pub(crate) is_positional: bool,
    pub(crate) may_be_positional: bool,
    pub(crate) is_body: bool,
    pub(crate) is_required: bool,
    pub(crate) is_unlisted: bool,
}

/// The marks of arguments in the table.
impl Parameter {
    pub(crate) const fn positional(self) -> Self {
        Self { is_positional: true, may_be_positional: true, ..self }
    }

    /// A keyword that WAMP clients may also give by position.
    pub(crate) const fn either(self) -> Self {
        Self { may_be_positional: true, ..self }
    }

    /// The whole body of a request.
    pub(crate) const fn body(self) -> Self {
        Self { is_body: true, ..self }
    }

    /// Optional by its kind, but the handler requires it of HTTP clients.
    pub(crate) const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// Left out of the OpenAPI document.
    pub(crate) const fn unlisted(self) -> Self {
        Self { is_unlisted: true, ..self }
    }
}

pub(crate) fn procedure(name: &'static str, access: Access) -> Declaration {
    Declaration {
        name,
        service: Service::Node,
        access,
        has_realm: true,
        is_wamp_only: false,
        parameters: Vec::new(),
        answer: (JSON, "null"),
        paging: None,
        routes: Vec::new(),
        need: Need::Token,
    }
}

/// A route that calls no procedure.
pub(crate) fn endpoint(section: Section, request: &'static str, summary: &'static str) -> Declaration {
    procedure("", Access::Operator).without_realm().route(section, request, summary)
}

impl Declaration {
    pub(crate) fn without_realm(self) -> Self {
        Self { has_realm: false, ..self }
    }

    /// The admin endpoint refuses it, because it needs a session.
    pub(crate) fn wamp_only(self) -> Self {
        Self { is_wamp_only: true, ..self }
    }

    /// `request` is the method and the path: `"GET /tokens"`.
    pub(crate) fn route(mut self, section: Section, request: &'static str, summary: &'static str) -> Self {
        let (method, path) = request.split_once(' ').expect("a route has a method and a path");
        self.routes.push(Route { section, method, path, summary });
        self
    }

    pub(crate) fn needs(self, need: Need) -> Self {
        Self { need, ..self }
    }

    /// Without this, the result is `null`.
    pub(crate) fn answers(self, shape: &'static str) -> Self {
        Self { answer: (JSON, shape), ..self }
    }

    /// The result is one page of a list.
    pub(crate) fn lists(self, paging: Paging, shape: &'static str) -> Self {
        Self { paging: Some(paging), ..self.answers(shape) }
    }

    /// An answer that is not JSON.
    pub(crate) fn answers_as(self, media_type: &'static str) -> Self {
        Self { answer: (media_type, "string"), ..self }
    }

    pub(crate) fn positional(&self) -> impl Iterator<Item = &Parameter> {
        self.parameters.iter().filter(|parameter| parameter.is_positional)
    }
}

const JSON: &str = "application/json";

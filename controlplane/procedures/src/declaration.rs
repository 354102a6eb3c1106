//! The declaration of a procedure or admin route.

use crate::json::SchemaOf;
use crate::kinds::Scalar;
use base::labels;
use schemars::SchemaGenerator;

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
    pub media_type: &'static str,
    pub result: SchemaOf,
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
    /// Administrators and viewers of all realms.
    ReadAll,
    /// Administrators of all realms, and no viewers.
    ReadPrivate,
    Write(Audit),
    /// Administrators of all realms.
    Operator(Audit),
    /// Only the API gateway; for all others the procedure does not exist.
    Gateway(Audit),
}

/// The arguments of a change that the audit log may show. Any other may be a secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Audit {
    /// This many, from the first on, and no keywords.
    First(usize),
    /// All of them, and the keywords.
    Names,
    /// As `Names`, but none unless the last one is an object: a password may stand in its place.
    Document,
    /// As `Names`, but the last one only if the call succeeds: a key or ticket may stand in its place.
    LastIfDone,
    /// As `Names`, but the last one only up to its first dot: a whole token may stand in its place.
    TokenName,
    /// Realm and user, which one or two passwords follow.
    BeforePasswords,
    /// The harmless keys of an API specification, which may come as text.
    Specification,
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
        Bans = "Bans",
        Messages = "Messages",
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
    pub about: &'static str,
    /// None: that of a text.
    pub schema: Option<SchemaOf>,
    pub scalar: Option<Scalar>,
    pub(crate) is_positional: bool,
    pub(crate) may_be_positional: bool,
    pub(crate) is_body: bool,
    pub is_required: bool,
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
        media_type: "application/json",
        result: SchemaGenerator::subschema_for::<()>,
        routes: Vec::new(),
        need: Need::Token,
    }
}

/// A procedure that shards forward. Their list says whether it writes, because they check its permissions.
pub(crate) fn forwarded(name: &'static str) -> Declaration {
    let known = model::coordination::Procedure::named(name).expect("shards know every forwarded procedure");
    // The audit log shows realm and subject, but no values.
    procedure(name, if known.writes { Access::Write(Audit::First(2)) } else { Access::Read })
}

/// A route that calls no procedure.
pub(crate) fn endpoint(section: Section, request: &'static str, summary: &'static str) -> Declaration {
    procedure("", Access::Operator(Audit::First(0))).without_realm().route(section, request, summary)
}

impl Declaration {
    /// None: it changes nothing, so the audit log leaves it out.
    pub fn audit(&self) -> Option<Audit> {
        match self.access {
            Access::Read | Access::ReadAll | Access::ReadPrivate => None,
            Access::Write(audit) | Access::Operator(audit) | Access::Gateway(audit) => Some(audit),
        }
    }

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

    /// An answer that is not JSON.
    pub(crate) fn answers_as(self, media_type: &'static str) -> Self {
        Self { media_type, ..self }
    }

    pub(crate) fn positional(&self) -> impl Iterator<Item = &Parameter> {
        self.parameters.iter().filter(|parameter| parameter.is_positional)
    }
}

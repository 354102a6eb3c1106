//! A path of a specification, and the addresses at which it is served.

use super::action::Action;
use super::context::Input;
use super::error::SpecError;
use super::expr::Expr;
use super::media::{self, Media};
use super::method::Method;
use super::operation::Operation;
use super::pattern::{self, Pattern, Segment};
use super::scope::Scope;
use super::security::{Access, Scheme, Security};
use super::source::Source;
use super::url;
use codec::wamp::{OwnedValue, Serializer};
use std::ops::Deref;
use std::sync::Arc;

/// One host and one path of a resource, without optional parts.
#[derive(Debug)]
pub struct Route {
    /// The id of the specification.
    pub spec: Arc<str>,
    pub realm: Arc<str>,
    /// Such as `/v1/orders/:id`.
    pub pattern: String,
    pub resource: Arc<Resource>,
    pub(super) host: Pattern,
    pub(super) path: Pattern,
    pub(super) rank: Rank,
}

/// Among routes that match the same requests, the lowest rank is served.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Rank {
    Complete,
    /// An optional part is left out.
    Shortened,
    Document,
}

/// The segments of host and path: equal for routes that match the same requests.
pub(super) type Shape = (Arc<[Segment]>, Arc<[Segment]>);

impl Route {
    pub const FORWARD_PREFIX: &str = "wamp.forward.";

    /// The value of `request.bindings` for a request that matched this route.
    pub fn bindings(&self, host: &str, path: &str) -> OwnedValue {
        let host = pattern::host_name(host);
        // A final slash is an empty last segment of the rest.
        let segments = pattern::segments(path).chain(path.ends_with('/').then_some(""));
        OwnedValue::dict(self.host.bind(pattern::labels(&host)).chain(self.path.bind(segments)))
    }

    /// The procedure that a session must be allowed to call before its request is forwarded.
    pub fn forward_uri(&self) -> String {
        let keeps_dots = !self.spec.split('.').any(str::is_empty);
        let id = url::encode(&self.spec, |byte| url::is_unreserved(byte) && (keeps_dots || byte != b'.'));
        format!("{}{id}", Self::FORWARD_PREFIX)
    }

    pub(super) fn shape(&self) -> Shape {
        (self.host.segments.clone(), self.path.segments.clone())
    }

    /// Both are the same kind of endpoint of one realm, so either can answer.
    pub(super) fn is_same_endpoint(&self, other: &Self) -> bool {
        let kind = |route: &Self| match &route.operations().next()?.1.action {
            Action::Endpoint(endpoint) => Some(std::mem::discriminant(endpoint)),
            _ => None,
        };
        self.realm == other.realm && kind(self).is_some() && kind(self) == kind(other)
    }
}

impl Deref for Route {
    type Target = Resource;

    fn deref(&self) -> &Resource {
        &self.resource
    }
}

#[derive(Debug)]
pub struct Resource {
    pub security: Security,
    pub is_collection: bool,
    pub is_deprecated: bool,
    pub accepts: Vec<Media>,
    /// Never empty.
    pub provides: Vec<Serializer>,
    /// The value of the `Allow` header.
    pub allow: String,
    /// Headers of every answer.
    pub headers: Expr,
    pub(super) allows_encoded_slashes: bool,
    /// The place in the specification.
    pub(super) pointer: String,
    schemes: Vec<Scheme>,
    languages: Vec<String>,
    operations: [Option<Arc<Operation>>; Method::ALL.len()],
}

impl Resource {
    /// HEAD falls back to GET.
    pub fn operation(&self, method: Method) -> Option<&Arc<Operation>> {
        match &self.operations[method as usize] {
            None if method == Method::Head => self.operation(Method::Get),
            operation => operation.as_ref(),
        }
    }

    pub fn allows_scheme(&self, tls: bool) -> bool {
        self.schemes.contains(if tls { &Scheme::Https } else { &Scheme::Http })
    }

    pub fn negotiate(&self, accept: Option<&str>) -> Option<Serializer> {
        media::negotiate(accept, &self.provides)
    }

    /// The version's language that suits an `Accept-Language` header best, or else its first.
    pub fn language(&self, accept: Option<&str>) -> &str {
        let preferred = accept.and_then(|accept| media::language(accept, &self.languages));
        preferred.or(self.languages.first()).map_or("en", String::as_str)
    }

    pub(super) fn operations(&self) -> impl Iterator<Item = (Method, &Operation)> {
        Method::ALL
            .into_iter()
            .filter_map(|method| Some((method, self.operations[method as usize].as_deref()?)))
    }

    /// An open resource without operations.
    pub(super) fn open(source: &Source<'_>, access: &Access, headers: Expr) -> Self {
        Self {
            security: Security::Open,
            is_collection: false,
            is_deprecated: false,
            accepts: Media::ALL.to_vec(),
            provides: Serializer::ALL.to_vec(),
            allow: Method::Options.name().to_owned(),
            headers,
            allows_encoded_slashes: false,
            pointer: source.pointer.clone(),
            schemes: access.schemes.clone(),
            languages: Vec::new(),
            operations: Default::default(),
        }
    }

    pub(super) fn read<'a>(
        source: &Source<'a>,
        scope: &Scope<'a>,
        access: &Access,
    ) -> Result<Self, SpecError> {
        let mut resource = Self {
            security: access.security.clone(),
            is_collection: scope.flag("is_collection", false)?,
            is_deprecated: scope.flag("is_deprecated", false)?,
            allows_encoded_slashes: scope.flag("allow_encoded_slashes", false)?,
            ..Self::open(source, access, read_headers(scope)?)
        };
        if let Some(accepts) = scope.setting("accepts")? {
            resource.accepts = accepts.names(&Media::NAMES.join(", "), Media::parse)?;
        }
        if let Some(provides) = scope.setting("provides")? {
            let expected = Media::NAMES[..Serializer::ALL.len()].join(", ");
            resource.provides = provides.names(&expected, |name| Media::parse(name)?.serializer())?;
        }
        if let Some(languages) = scope.setting("languages")? {
            resource.languages = languages.names("language tags", |name| Some(name.to_owned()))?;
        }
        for method in Method::ALL {
            if let Some(written) = source.get(method.key()) {
                let operation =
                    Operation::read(&written, scope, method, &access.security, &resource.headers)?;
                resource.serve(&[method], operation);
            }
        }
        Ok(resource)
    }

    pub(super) fn serve(&mut self, methods: &[Method], operation: Operation) {
        let operation = Arc::new(operation);
        for method in methods {
            self.operations[*method as usize] = Some(operation.clone());
        }
        let is_allowed = |method: &Method| *method == Method::Options || self.operation(*method).is_some();
        self.allow =
            Method::ALL.into_iter().filter(is_allowed).map(Method::name).collect::<Vec<_>>().join(", ");
    }
}

pub(super) fn read_headers(scope: &Scope<'_>) -> Result<Expr, SpecError> {
    let Some(headers) = scope.setting("headers")? else { return Ok(Expr::empty_dict()) };
    headers.forbid(&[Input::Result, Input::Error])?;
    headers.headers()
}

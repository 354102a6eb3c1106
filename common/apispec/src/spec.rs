//! Loads a specification: its versions and paths become routes.

use super::action::{Action, Document};
use super::budget::Budget;
use super::error::SpecError;
use super::expr::Expr;
use super::method::Method;
use super::openapi::OpenApi;
use super::operation::Operation;
use super::pattern::{self, Pattern};
use super::route::{Rank, Resource, Route, Shape, read_headers};
use super::scope::{ACTION_SETTINGS, BODY_SETTINGS, LEVEL_KEYS, PATH_SETTINGS, Scope};
use super::security::{Access, Endpoint};
use super::source::{self, Source};
use super::{page, url};
use base::uri::{self, UriRule};
use std::collections::HashMap;
use std::sync::Arc;

#[derive(Debug)]
pub struct Spec {
    pub id: String,
    pub name: String,
    pub realm: String,
    pub host: String,
    /// No two of them match the same requests.
    pub routes: Vec<Arc<Route>>,
    openapi: Arc<str>,
}

impl Spec {
    pub fn parse(bytes: &[u8]) -> Result<Self, SpecError> {
        let value = source::read(bytes)?;
        let root = Source { value: &value, pointer: String::new() };
        root.allow_keys(&[SPEC_KEYS, LEVEL_KEYS])?;
        let id = read_name(&root.require("id")?, "a name", |id| !matches!(id, "." | ".."))?;
        let realm =
            read_name(&root.require("realm_uri")?, "a URI", |realm| uri::is_valid(realm, UriRule::Loose))?;
        let name = root.get("name").map_or(Ok(id), |name| name.text())?;
        let host = root.get("host").map_or(Ok("_"), |host| read_name(&host, "a host", |_| true))?;
        let hosts = Pattern::hosts(host).map_err(|cause| SpecError::new("/host", cause))?;
        let budget = Budget::new();
        let mut scope = Scope::new(&budget).enter(&root)?;
        scope.bindings.extend(hosts[0].bindings.iter().map(|(_, name)| name.clone()));
        let mut loader = Loader { id: id.into(), realm: realm.into(), hosts, ..Loader::default() };
        let mut versions = Vec::new();
        for (name, source) in root.require("versions")?.entries()? {
            let version = Version::read(name, source, &scope)?;
            loader.version(&version)?;
            versions.push(version);
        }
        versions.retain(|version| version.is_active);
        let described: Vec<_> = versions.iter().map(|version| (version.name, &version.source)).collect();
        let openapi: Arc<str> = std::mem::take(&mut loader.openapi).finish(name, &root, &described).into();
        if scope.flag("openapi", true)? {
            loader.documents(&versions, &openapi)?;
        }
        let routes = loader.routes.into_iter().map(Arc::new).collect();
        Ok(Self { id: id.into(), name: name.into(), realm: realm.into(), host: host.into(), routes, openapi })
    }

    /// A route that both serve. A specification does not clash with the one that it replaces.
    pub fn clash(&self, other: &Self) -> Option<SpecError> {
        if self.id == other.id {
            return None;
        }
        let is_exclusive = |route: &&Arc<Route>| route.rank != Rank::Document;
        let taken: HashMap<_, _> =
            other.routes.iter().filter(is_exclusive).map(|route| (route.shape(), route)).collect();
        self.routes.iter().filter(is_exclusive).find_map(|route| {
            let rival = taken.get(&route.shape()).filter(|rival| !rival.is_same_endpoint(route))?;
            let message = format!("{} is already served by the specification {:?}", rival.pattern, other.id);
            Some(SpecError::new(&route.pointer, message))
        })
    }

    pub fn forwards(&self) -> bool {
        self.actions().any(|action| matches!(action, Action::Forward(_)))
    }

    /// The OpenAPI 3.1 document, as JSON.
    pub fn openapi(&self) -> &str {
        &self.openapi
    }

    fn actions(&self) -> impl Iterator<Item = &Action> {
        self.routes.iter().flat_map(|route| route.operations()).map(|(_, operation)| &operation.action)
    }
}

fn read_name<'a>(
    source: &Source<'a>,
    expected: &str,
    is_valid: impl Fn(&str) -> bool,
) -> Result<&'a str, SpecError> {
    let text = source.text()?;
    if (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control) && is_valid(text) {
        return Ok(text);
    }
    Err(source.error(format!("must be {expected} of 1 to {NAME_BYTES_MAX} bytes")))
}

struct Version<'a> {
    name: &'a str,
    source: Source<'a>,
    scope: Scope<'a>,
    /// The forms of the base path, the complete one first.
    bases: Vec<String>,
    /// An inactive version is checked, but has no routes.
    is_active: bool,
}

impl<'a> Version<'a> {
    fn read(name: &'a str, source: Source<'a>, scope: &Scope<'a>) -> Result<Self, SpecError> {
        source.allow_keys(&[VERSION_KEYS, LEVEL_KEYS])?;
        let mut scope = scope.enter(&source)?;
        let base = source.require("base_path")?;
        let bases = read_pattern(base.text()?, &base, &mut scope)?;
        Ok(Self { name, is_active: scope.flag("is_active", true)?, source, scope, bases })
    }
}

/// Returns the forms of a pattern, and adds its bindings to the scope.
fn read_pattern(text: &str, at: &Source<'_>, scope: &mut Scope<'_>) -> Result<Vec<String>, SpecError> {
    let forms = pattern::forms(text).map_err(|cause| at.error(cause))?;
    let complete = Pattern::path(&forms[0]).map_err(|cause| at.error(cause))?;
    scope.bindings.extend(complete.bindings.iter().map(|(_, name)| name.clone()));
    Ok(forms)
}

#[derive(Default)]
struct Loader {
    id: Arc<str>,
    realm: Arc<str>,
    hosts: Vec<Pattern>,
    routes: Vec<Route>,
    indexes: HashMap<Shape, usize>,
    openapi: OpenApi,
}

impl Loader {
    fn version(&mut self, version: &Version<'_>) -> Result<(), SpecError> {
        // A version without paths still serves the logins of its default security.
        let mut known = Vec::new();
        self.endpoints(version, &version.source, &Access::read(&version.scope)?, &mut known)?;
        for (path, source) in version.source.require("paths")?.entries()? {
            source.allow_keys(&[
                Method::KEYS,
                &["is_collection"],
                LEVEL_KEYS,
                PATH_SETTINGS,
                BODY_SETTINGS,
                ACTION_SETTINGS,
            ])?;
            let mut scope = version.scope.enter(&source)?;
            let forms = read_pattern(path, &source, &mut scope)?;
            let access = Access::read(&scope)?;
            let resource = Arc::new(Resource::read(&source, &scope, &access)?);
            self.endpoints(version, &source, &access, &mut known)?;
            self.add(version, &forms, &resource, Rank::Complete)?;
            let token = access.endpoints.first().map(|(path, _)| join(&version.bases[0], path));
            for (index, form) in forms.iter().enumerate().filter(|_| version.is_active) {
                let path =
                    Pattern::path(&join(&version.bases[0], form)).map_err(|cause| source.error(cause))?;
                let bytes =
                    self.openapi.add(&path, index == 0, version.name, &source, &resource, token.as_deref());
                scope.spend(&source, bytes)?;
            }
        }
        Ok(())
    }

    /// Adds the endpoints of a level, unless they are the `last` that were added.
    fn endpoints(
        &mut self,
        version: &Version<'_>,
        at: &Source<'_>,
        access: &Access,
        last: &mut Vec<(String, Endpoint)>,
    ) -> Result<(), SpecError> {
        if access.endpoints.is_empty() || access.endpoints == *last {
            return Ok(());
        }
        last.clone_from(&access.endpoints);
        for (path, endpoint) in &access.endpoints {
            let mut resource = Resource::open(at, access, read_headers(&version.scope)?);
            resource.serve(endpoint.methods(), Operation::built_in(Action::Endpoint(endpoint.clone())));
            let forms = pattern::forms(path).map_err(|cause| at.error(cause))?;
            self.add(version, &forms, &Arc::new(resource), Rank::Complete)?;
        }
        Ok(())
    }

    /// The paths that hold the id reach each of several specifications with one base path.
    fn documents(&mut self, versions: &[Version<'_>], openapi: &Arc<str>) -> Result<(), SpecError> {
        let id = url::encode(&self.id, url::is_unreserved);
        let json = Document { content_type: "application/json", headers: Vec::new(), body: openapi.clone() };
        let documents = [
            (["openapi.json".to_owned(), format!("docs/{id}/openapi.json")], json),
            (["docs".to_owned(), format!("docs/{id}")], page::document(openapi)),
        ];
        for version in versions {
            let access = Access::read(&version.scope)?;
            for (forms, document) in &documents {
                let mut resource = Resource::open(&version.source, &access, Expr::empty_dict());
                resource.allows_encoded_slashes = true;
                resource.serve(&[Method::Get], Operation::built_in(Action::Document(document.clone())));
                self.add(version, forms, &Arc::new(resource), Rank::Document)?;
            }
        }
        Ok(())
    }

    /// Adds a route for every form of host, base path and path.
    fn add(
        &mut self,
        version: &Version<'_>,
        forms: &[String],
        resource: &Arc<Resource>,
        rank: Rank,
    ) -> Result<(), SpecError> {
        if !version.is_active {
            return Ok(());
        }
        let patterns = version.bases.iter().flat_map(|base| forms.iter().map(|form| join(base, form)));
        for (index, pattern) in patterns.enumerate() {
            let path = Pattern::path(&pattern).map_err(|cause| SpecError::new(&resource.pointer, cause))?;
            for host in self.hosts.clone() {
                version.scope.spend(&version.source, size_of::<Route>() + pattern.len())?;
                self.insert(Route {
                    spec: self.id.clone(),
                    realm: self.realm.clone(),
                    pattern: pattern.clone(),
                    resource: resource.clone(),
                    host,
                    path: path.clone(),
                    rank: if index == 0 { rank } else { rank.max(Rank::Shortened) },
                })?;
            }
        }
        Ok(())
    }

    fn insert(&mut self, route: Route) -> Result<(), SpecError> {
        let index = *self.indexes.entry(route.shape()).or_insert(self.routes.len());
        match self.routes.get_mut(index) {
            None if index == ROUTES_MAX => {
                return Err(SpecError::new(&route.pointer, format!("more than {ROUTES_MAX} routes")));
            }
            None => self.routes.push(route),
            Some(rival) if route.rank < rival.rank => *rival = route,
            Some(rival) if route.is_same_endpoint(rival) || Arc::ptr_eq(&route.resource, &rival.resource) => {
            }
            Some(rival) if route.rank == Rank::Complete => {
                let message = format!("{} is already served by {}", route.pattern, rival.pointer);
                return Err(SpecError::new(&route.pointer, message));
            }
            Some(_) => {}
        }
        Ok(())
    }
}

fn join(base: &str, path: &str) -> String {
    format!("/{}", pattern::segments(base).chain(pattern::segments(path)).collect::<Vec<_>>().join("/"))
}

const NAME_BYTES_MAX: usize = 255;
const ROUTES_MAX: usize = 20_000;
const SPEC_KEYS: &[&str] = &["id", "name", "host", "realm_uri", "versions", "openapi", "ts"];
const VERSION_KEYS: &[&str] = &["base_path", "paths", "is_active", "is_deprecated", "languages", "pool_size"];
